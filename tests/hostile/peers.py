"""An in-memory peer for testing hostile input, built on the node fuzzing harness."""

from __future__ import annotations

from collections.abc import Mapping

import numpy as np

from peer.core import events as ev
from peer.core.events import LinkId, Persist
from protocol.conformance.fixtures import STATISTICS, Kit
from protocol.exchange import combine_digests
from protocol.frames import FrameReader, encode_frame, message_frame
from protocol.messages import CHUNK_TYPE, Close, CloseCode, Commit, Message, Propose, decode_message
from protocol.tensors import chunks, digest
from tests.fuzz.node import NodeHarness, certificate, kit, member


class Peer(NodeHarness):
    """A node harness that records sent messages, persisted records and events. Links are identified
    by number and members by name.
    """

    def __init__(self) -> None:
        self.sent_messages: list[tuple[int, Message]] = []
        self.durable: list[object] = []
        self.events: list[tuple[str, Mapping[str, object]]] = []
        super().__init__()

    def record_sent_frame(self, link: int, type: int, payload: bytes) -> None:
        super().record_sent_frame(link, type, payload)
        if type != CHUNK_TYPE:
            self.sent_messages.append((link, decode_message(type, payload)))

    def apply_actions(self, actions: list[ev.Action]) -> list[ev.Train]:
        self.durable += [
            record for action in actions if isinstance(action, Persist) for record in action.records
        ]
        self.events += [
            (action.kind, action.to_json()) for action in actions if isinstance(action, ev.Notify)
        ]
        return super().apply_actions(actions)

    def accept_member(self, link: int, name: str) -> None:
        """Accept a connection from a member and complete the handshake if the node admits it."""
        self.connect(link, name)
        if link in self.open:
            self.greet(link, name)

    def dial_member(self, link: int, name: str) -> None:
        """Simulate a successful outbound connection to a member."""
        self.open.add(link)
        self.readers[link], self.xids[link] = FrameReader(), []
        self.dispatch(
            ev.Connected(LinkId(link), certificate(name), ("10.0.0.7", 8786), ("10.0.0.7", 8786))
        )

    def get_sent(self, link: int, *kinds: type[Message]) -> list[Message]:
        return [
            message
            for sent_on, message in self.sent_messages
            if sent_on == link and isinstance(message, kinds)
        ]

    def get_last_sent(self, link: int) -> list[Message]:
        return [message for sent_on, message in self.sent_messages if sent_on == link][-1:]

    def get_events(self, kind: str) -> list[Mapping[str, object]]:
        return [facts for event_kind, facts in self.events if event_kind == kind]

    def deliver_proposal(
        self, link: int, number: int, payload: bytes, **changes: object
    ) -> Propose:
        """Deliver a PROPOSE for the statistics part, without its payload, and return the
        proposal.
        """
        fields = {
            "xid": number.to_bytes(16, "big"),
            "task": self.task,
            "part": "statistics",
            "epoch": 1000 + number,
            "starter": member("ada").peer,
            "schema": kit().schema(),
            "encoding": "f64",
            "weight": 1,
            "size": len(payload),
            "digest": digest(payload),
            **changes,
        }
        proposal = Propose(**fields)  # type: ignore[arg-type]
        self.receive(link, message_frame(proposal))
        return proposal

    def run_exchange(
        self, link: int, number: int, payload: bytes, **changes: object
    ) -> list[Message]:
        """Deliver PROPOSE, the payload and COMMIT. Return a list with the node's last message if it
        concerns this exchange.
        """
        proposal = self.deliver_proposal(link, number, payload, **changes)
        for chunk in chunks(proposal.xid, payload):
            self.receive(link, encode_frame(CHUNK_TYPE, chunk))
        answered = self.digests.get(proposal.xid, bytes(32))
        self.receive(
            link,
            message_frame(
                Commit(xid=proposal.xid, digest=combine_digests(digest(payload), answered))
            ),
        )
        return [m for m in self.get_last_sent(link) if getattr(m, "xid", None) == proposal.xid]

    def get_average(self) -> dict[str, np.ndarray]:
        """Return a copy of the node's current averaged statistics."""
        mixed = self.node._tasks[self.task].statistics.mixed
        assert mixed is not None
        return {name: np.array(a) for name, a in mixed.items()}


def make_close(code: CloseCode) -> list[Message]:
    return [Close(code=int(code))]


def pack_statistics(**changes: object) -> bytes:
    """Encode the fixture's statistics, replacing the arrays named in `changes`."""
    arrays = {**Kit.statistics(), **changes}
    return b"".join(
        np.broadcast_to(np.asarray(arrays[s.name], dtype="<f8"), s.shape).tobytes()
        for s in STATISTICS.tensors
    )
