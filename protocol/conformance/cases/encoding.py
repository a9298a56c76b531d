"""Cases that send malformed and non-canonical encodings of every message type (SPEC 2, 3.2.5)."""

from __future__ import annotations

from protocol.messages import CloseCode, Hello, Join, Joined, Message

from ..case import add_case, case
from ..fixtures import Kit
from ..peer_test_harness import Trial
from .exchange_fixtures import check_fetch_refused
from .sample_messages import iter_malformed, sample_messages

JOIN_MESSAGES = (Join, Joined)
"""Messages that members reject with BAD_STATE before decoding them."""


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


@case("2.1.2", "the target omits absent optional fields from REFUSE", profile="exchange")
@case("2.2.2", "the target encodes bytes in REFUSE without extension types", profile="exchange")
def canonical_refuse(t: Trial) -> None:
    # The kit decodes strictly, and REFUSE has both an optional field and a bytes field.
    check_fetch_refused(t, b"t" * 32, "statistics")
