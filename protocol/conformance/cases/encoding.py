"""Cases that send malformed and non-canonical encodings of every message type (SPEC 2, 3.2.5)."""

from __future__ import annotations

from functools import partial
from typing import Final

from protocol.frames import encode_frame
from protocol.messages import CloseCode, Hello, Join, Joined, Message

from ..case import add_case, case
from ..fixtures import Kit
from ..peer_test_harness import Trial
from .dissemination import RECORDS, check_card_forwarded
from .exchange_fixtures import check_fetch_refused
from .sample_messages import iter_malformed, sample_messages

JOIN_MESSAGES = (Join, Joined)
"""Messages that members reject with BAD_STATE before decoding them."""

INVALID_TEXT: Final = {
    "a byte that is not UTF-8": b"\xff",
    "an incomplete character": b"\xe2\x82",
    "an overlong form": b"\xc1\x81",
    "a surrogate": b"\xed\xa0\x80",
    "a code point above U+10FFFF": b"\xf4\x90\x80\x80",
    **{
        f"U+{code:04X}": chr(code).encode()
        for code in (0x7F, 0x85, 0x2028, 0x2029, 0xFEFF, 0xE0001, 0x13439, 0x1343F)
    },
}
"""The ways to break UTF-8, and further characters of each forbidden category."""

UNUSUAL_TEXT: Final = " ~\u00a0\u3000ǅʰא中x\u0301\u0903\u20dd٣Ⅷ½_—「」«»€^\ud7fb\ue000\ufffd❤\ufe0f\U00013440\U0010fffd "
"""Characters of the permitted general categories, several of them next to a forbidden range."""


def _add_malformed_case(kind: type[Message], number: int, clause: str, what: str) -> None:
    def run(t: Trial) -> None:
        # Rebuild the payload with this run's keys. The index selects the same defect in every run.
        payload = list(iter_malformed(sample_messages(t.kit)[kind]))[number][2]
        wire = t.await_hello(t.borrow_member())
        if kind is not Hello:
            wire.send_messages(t.kit.hello())
        wire.send(bytes([kind.TYPE]) + len(payload).to_bytes(3, "big") + payload)
        wire.expect_close(CloseCode.PROTOCOL)

    add_case(clause, f"{kind.__name__}: {what}", run)


for _kind, _message in sample_messages(Kit(1_800_000_000, b"names")).items():
    if _kind not in JOIN_MESSAGES:
        for _number, (_clause, _what, _) in enumerate(iter_malformed(_message)):
            _add_malformed_case(_kind, _number, _clause, _what)


def refuse_text(text: bytes, t: Trial) -> None:
    placeholder = "@" * len(text)
    payload = t.kit.hello(agent=f"{placeholder}kit").encode()
    payload = payload.replace(placeholder.encode() + b"kit", text + b"kit")
    wire = t.await_hello(t.borrow_member())
    wire.expect_rejection(encode_frame(Hello.TYPE, payload), CloseCode.PROTOCOL)


for _what, _text in INVALID_TEXT.items():
    add_case("2.2.1", f"Hello: agent begins with {_what}", partial(refuse_text, _text))


@case("2.2.1", "text of every permitted category is accepted", profile=RECORDS)
def unusual_text(t: Trial) -> None:
    check_card_forwarded(t, "task", t.kit.make_task(about=UNUSUAL_TEXT)[1])


@case("2.1.2", "the target omits absent optional fields from REFUSE", profile="exchange")
@case("2.2.2", "the target encodes bytes in REFUSE without extension types", profile="exchange")
def canonical_refuse(t: Trial) -> None:
    # The kit decodes strictly, and REFUSE has both an optional field and a bytes field.
    check_fetch_refused(t, b"t" * 32, "statistics")
