"""The encoding of capabilities in HELLO (SPEC 3.3.7, 3.3.10).

Every release closes the connection if HELLO lists more than 32 capabilities. The names that HELLO
may list are therefore frozen. Each later capability is one bit of a single entry, such as
`flags-5`, which a peer without them ignores like any unknown name. Another implementation can
support any subset, except that the capabilities of a family count only together.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable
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


@dataclass(frozen=True, slots=True)
class Family:
    """Capabilities that count only together (SPEC 3.3.11).

    `shared` lists the further ones that the family needs, and that also count without it.
    """

    name: str
    capabilities: tuple[str, ...]
    shared: tuple[str, ...] = ()

    def is_complete(self, advertised: Collection[str]) -> bool:
        return all(name in advertised for name in (*self.capabilities, *self.shared))


SECURE_AGGREGATION: Final = Family("secure aggregation", ("sums", "ledger", "absent-devices"))

FAMILIES: Final = (
    SECURE_AGGREGATION,
    Family(
        "studies",
        ("studies", "studies-2", "studies-3", "studies-4", "large-studies"),
        shared=("per-site", "precise-rounds"),
    ),
    Family(
        "custom models",
        ("custom", "apps", "direct-rounds", "control-variates", "paced-gossip"),
        shared=("precise-rounds",),
    ),
    Family("gossip training", ("training-runs",)),
)

UNSUPPORTED_PROTOCOL: Final = "its software lacks the capability later-cards"
"""The reason for which a member's connection is refused (SPEC 3.3.7)."""

# An entry has at most 32 bytes, which leaves 26 hexadecimal digits, or 104 bits.
_FLAGS_ENTRY: Final = re.compile(r"flags-([0-9a-f]{1,26})")


@dataclass(frozen=True, slots=True)
class Greeting:
    """The contents of a received HELLO, with every capability by name. There may be more than a
    HELLO can list. Those of an incomplete family are omitted.
    """

    agent: str
    capabilities: tuple[str, ...]
    revocations: bytes
    tasks: bytes

    @classmethod
    def from_hello(cls, hello: Hello) -> Greeting:
        capabilities = drop_incomplete_families(unpack_capabilities(hello.capabilities))
        return cls(hello.agent, capabilities, hello.revocations, hello.tasks)


def list_missing_families(capabilities: Collection[str]) -> list[Family]:
    return [family for family in FAMILIES if not family.is_complete(capabilities)]


def drop_incomplete_families(capabilities: Collection[str]) -> tuple[str, ...]:
    """Return the capabilities that count, so that no other code meets part of a family."""
    missing = list_missing_families(capabilities)
    dropped = {name for family in missing for name in family.capabilities}
    return tuple(name for name in capabilities if name not in dropped)


def add_families(names: Collection[str]) -> tuple[str, ...]:
    """Return the capabilities that a peer must advertise for all of `names` to count."""
    advertised = list(names)
    for family in FAMILIES:
        if not set(names).isdisjoint(family.capabilities):
            advertised += [*family.capabilities, *family.shared]
    return tuple(dict.fromkeys(advertised))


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
