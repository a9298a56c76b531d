"""The encoding of capabilities in HELLO (SPEC 3.3.7, 3.3.10).

Every release closes the connection if HELLO lists more than 32 capabilities. The names that HELLO
may list are therefore frozen. Each later capability is one bit of a single entry, such as
`flags-5`, which older releases ignore like any unknown name. The bits are independent, so another
implementation can support any subset, and they are known as soon as the handshake ends.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from .light_dataclasses import dataclass
from .messages import Hello

NAMED_CAPABILITIES: Final = (
    "later-cards",
    "inviter",
    "witness",
    "sums",
    "groups",
    "plans",
    "apps",
    "steps",
    "absent-devices",
    "per-site",
    "submodel-options",
    "auto-bins",
    "site-validation",
    "definitions",
    "forecasts",
    "task-notices",
    "ledger",
    "group-runs",
    "studies",
    "vertical",
    "custom",
    "releases",
    "stored-statistics",
    "membership",
    "direct-rounds",
    "restored-devices",
    "studies-2",
    "studies-3",
    "large-studies",
)
"""The capabilities that HELLO lists by name. This list never changes."""

FLAGGED_CAPABILITIES: Final[tuple[str, ...]] = (
    "studies-4",
    "training-runs",
    "control-variates",
    "away-devices",
    "settled-revocations",
    "forwarding",
    "device-counts",
    "record-offers",
    "paced-gossip",
    "media-2",
    "adaptive-clipping",
    "auto-tune",
    "single-class",
    "tail-bins",
    "precise-rounds",
    "study-units",
)
"""The later capabilities. The position of each is its bit, so new ones are appended and none is
removed.
"""

# An entry has at most 32 bytes, which leaves 26 hexadecimal digits, or 104 bits.
_FLAGS_ENTRY: Final = re.compile(r"flags-([0-9a-f]{1,26})")


@dataclass(frozen=True, slots=True)
class Greeting:
    """The contents of a received HELLO, with every capability by name. There may be more than a
    HELLO can list.
    """

    agent: str
    capabilities: tuple[str, ...]
    revocations: bytes
    tasks: bytes

    @classmethod
    def from_hello(cls, hello: Hello) -> Greeting:
        return cls(
            hello.agent, unpack_capabilities(hello.capabilities), hello.revocations, hello.tasks
        )


def pack_capabilities(names: Iterable[str]) -> tuple[str, ...]:
    """Return the entries of HELLO that advertise the given capabilities.

    Raises
    ------
    ValueError
        If a capability is in neither list of this module.
    """
    entries = []
    flags = 0
    for name in names:
        if name in NAMED_CAPABILITIES:
            entries.append(name)
        elif name in FLAGGED_CAPABILITIES:
            flags |= 1 << FLAGGED_CAPABILITIES.index(name)
        else:
            raise ValueError(
                f"The capability {name!r} has no bit. Append it to FLAGGED_CAPABILITIES."
            )
    if flags:
        entries.append(f"flags-{flags:x}")
    return tuple(entries)


def unpack_capabilities(entries: Iterable[str]) -> tuple[str, ...]:
    """Return the capabilities that the entries of a HELLO advertise. Unknown bits are ignored."""
    names = []
    flags = 0
    for entry in entries:
        match = _FLAGS_ENTRY.fullmatch(entry)
        if match is not None:
            flags |= int(match[1], 16)
        elif entry not in FLAGGED_CAPABILITIES:
            names.append(entry)
    for bit, name in enumerate(FLAGGED_CAPABILITIES):
        if flags & (1 << bit):
            names.append(name)
    return tuple(names)
