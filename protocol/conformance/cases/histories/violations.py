"""Connections that begin legally and then break one rule (SPEC 2, 3.2 to 3.4, 6.4).

The defects come from the tables of the scripted cases. Here they follow arbitrary legal frames, are
cut at arbitrary places, and meet a peer that has a past.
"""

from __future__ import annotations

from collections import defaultdict
from typing import Final

from protocol.frames import encode_frame, message_frame
from protocol.messages import CHUNK_TYPE, MAX_CARDS, CloseCode, Hello, Ping, Pong, Records, Witness

from .. import forward_compat, peer_records, tasks
from ..dissemination import CARD_MESSAGES, wrap_card
from ..encoding import JOIN_MESSAGES
from ..framing import frame_header
from ..sample_messages import iter_malformed, sample_messages
from .history import History, Model

HARMLESS: Final = (
    message_frame(Ping()),
    encode_frame(CHUNK_TYPE, bytes(17)),
    encode_frame(Witness.TYPE, b"\xc1"),
    encode_frame(0x80, b""),
    encode_frame(0xFF, bytes(65_536)),
)
"""Frames that must not end an open connection."""

INVALID_FIELDS: Final = (
    *(("4.6.1", "task", what, fields) for what, fields in tasks.BAD.items()),
    *((clause, "task", what, fields) for what, (clause, fields) in tasks.UNFIT.items()),
    *(("2.5.4", "task", what, fields) for what, fields in forward_compat.KNOWN.items()),
    *(
        ("2.5.2", kind, f"an unknown field that {what}", {"colour": value})
        for kind, (what, value) in zip(
            [*CARD_MESSAGES] * 4, forward_compat.WRONG.items(), strict=False
        )
    ),
    *(("6.5.4", "record", what, {"addresses": [text]}) for what, text in peer_records.BAD.items()),
    *(("6.4.3", kind, "a wrong signature", {}) for kind in CARD_MESSAGES),
)
"""The clause, kind, defect and changed fields of invalid cards."""


class ViolationModel(Model):
    """The close code with which a peer must answer each kind of invalid input."""

    def __init__(self, history: History) -> None:
        super().__init__(history)
        self._malformed: dict[str, list[tuple[str, str, bytes]]] = defaultdict(list)
        for kind, message in sample_messages(self.kit).items():
            for clause, what, payload in () if kind in JOIN_MESSAGES else iter_malformed(message):
                frame = frame_header(kind.TYPE, len(payload)) + payload
                defect = clause + what.partition(" is ")[2]
                self._malformed[defect].append((clause, f"{kind.__name__}: {what}", frame))
        history.steps |= {
            self.send_malformed: len(self._malformed),
            self.send_card: len(INVALID_FIELDS),
            self.send_misplaced: 11,
        }

    def send_malformed(self) -> None:
        clause, what, frame = self.random.choice(self.draw("defect", [*self._malformed.values()]))
        self._play(clause, what, frame, CloseCode.PROTOCOL, frame[0] == Hello.TYPE)

    def send_card(self) -> None:
        clause, kind, what, fields = self.draw("card", INVALID_FIELDS)
        card = forward_compat.make_card(self.trial, kind, fields)
        if not fields:
            card = card[:-1] + bytes([card[-1] ^ 1])
        message = wrap_card(kind, card)
        if isinstance(message, Records):
            cards = [card, *[self.kit.record(self.kit.founder, expires=1)] * (MAX_CARDS - 1)]
            message = Records(tuple(self.random.sample(cards, MAX_CARDS)))
        self._play(
            clause, f"a {kind} with {what}", message_frame(message), CloseCode.PROTOCOL, False
        )

    def send_misplaced(self) -> None:
        future = message_frame(self.kit.hello(versions=(2, 255)))
        violations = [
            ("3.2.2", "a long message", frame_header(7, 65_537), CloseCode.FRAME_TOO_LARGE, False),
            (
                "3.2.2",
                "a long chunk",
                frame_header(0x30, 262_161),
                CloseCode.FRAME_TOO_LARGE,
                False,
            ),
            ("3.2.3", "an unknown type", frame_header(0x7F, 5), CloseCode.UNKNOWN_TYPE, False),
            ("4.21.1", "a bare xid", frame_header(0x30, 16) + bytes(16), CloseCode.PROTOCOL, False),
            ("4.21.1", "an empty chunk", frame_header(0x30, 0), CloseCode.PROTOCOL, False),
            ("3.4.1", "HELLO", message_frame(self.kit.hello()), CloseCode.BAD_STATE, False),
            ("3.4.1", "PING", HARMLESS[0], CloseCode.BAD_STATE, True),
            ("3.4.1", "a chunk", HARMLESS[1], CloseCode.BAD_STATE, True),
            ("2.4.1", "deep lists", encode_frame(7, b"\x91" * 60_000), CloseCode.PROTOCOL, False),
            ("3.3.4", "unknown versions", future, CloseCode.VERSION, True),
            ("3.6.1", "too many bytes", frame_header(0x80, 16_380), CloseCode.LIMIT, True),
        ]
        self._play(*self.draw("misplaced", violations))

    def _play(self, clause: str, what: str, data: bytes, code: CloseCode, is_early: bool) -> None:
        """Send legal frames and then `data`, which takes the place of HELLO if it `is_early`."""
        # A peer may refuse an offender for a while (SPEC 3.7.4), so this member is never returned.
        wire = self.trial.await_hello(self.kit.borrow_member())
        frames = [encode_frame(0x9C, bytes(self.random.choice([0, 1, 16_000])))]
        if not is_early:
            hello = self.kit.hello(
                versions=self.random.choice([(1,), (1, 2), (255, 1, 7)]),
                capabilities=("x" * self.random.randint(1, 32), "later-cards"),
            )
            frames += [message_frame(hello), *self.random.choices(HARMLESS, k=3), HARMLESS[0]]
        self.note("3.2.4", f"{len(frames)} legal frames arrive in arbitrary pieces")
        for piece in self.split(b"".join(frames)):
            wire.send(piece)
        for _ in range(frames.count(HARMLESS[0])):
            wire.expect(Pong)
        self.note(clause, f"{'before' if is_early else 'after'} HELLO follows {what}")
        wire.expect_rejection(data, code)
