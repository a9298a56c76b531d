"""The ordered log of peer events and injected faults in a simulation. The same seed always produces
the same trace.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from typing import Any, Final, TypedDict

import msgpack

CONTEXT_EVENTS: Final = 50
"""The number of preceding events reported with a violation, chosen to fit on one screen."""


class TraceEvent(TypedDict):
    """An event at the time `at`. `peer` is a peer's index, or -1 for the whole network, and the
    keys of `facts` depend on the `kind`.
    """

    at: float
    peer: int
    kind: str
    facts: Mapping[str, Any]


class Trace:
    """The chronological event log of a simulation."""

    def __init__(self) -> None:
        self.events: list[TraceEvent] = []

    def add(self, at: float, peer: int, kind: str, facts: Mapping[str, Any]) -> None:
        self.events.append({"at": round(at, 6), "peer": peer, "kind": kind, "facts": facts})

    def last(self, count: int = CONTEXT_EVENTS) -> tuple[TraceEvent, ...]:
        return tuple(self.events[-count:])


def pack_trace(events: list[TraceEvent]) -> bytes:
    """Serialize events deterministically in the format of trace.msgpack."""
    return b"".join(
        msgpack.packb({**e, "facts": {k: e["facts"][k] for k in sorted(e["facts"])}})
        for e in events
    )


def digest(events: list[TraceEvent]) -> str:
    """Return the SHA-256 hex digest of a trace, for comparing runs."""
    return hashlib.sha256(pack_trace(events)).hexdigest()
