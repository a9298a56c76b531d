"""The devices whose data an average holds, as a k-minimum-values sketch (SPEC 7.10)."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from protocol.device_counts import HASH_BYTES, MAX_HASHES
from protocol.membership.identity import PeerId


@dataclass(frozen=True, slots=True)
class DeviceSketch:
    """The smallest hashes of a set of devices, concatenated in ascending order.

    `is_partial` is true if the data has passed through a peer that keeps no sketch. The count is
    then a lower bound.
    """

    hashes: bytes
    is_partial: bool = False

    @classmethod
    def from_peer(cls, peer: PeerId, *, is_partial: bool = False) -> DeviceSketch:
        """Return the sketch of a single device."""
        return cls(peer[:HASH_BYTES], is_partial)

    @classmethod
    def from_facts(cls, facts: Mapping[str, Any], me: PeerId) -> DeviceSketch:
        """Restore the sketch of a stored state. A state from before sketches gets a partial one."""
        if "device_hashes" not in facts:
            return cls.from_peer(me, is_partial=True)
        return cls(bytes.fromhex(facts["device_hashes"]), bool(facts["is_partial"]))

    def to_facts(self) -> dict[str, str | bool]:
        """Return the sketch as JSON values, for storage."""
        return {"device_hashes": self.hashes.hex(), "is_partial": self.is_partial}

    def merge(self, other: DeviceSketch) -> DeviceSketch:
        """Return the sketch of the union of both sets of devices."""
        if other == self:
            return self
        joined = self.hashes + other.hashes
        starts = range(0, len(joined), HASH_BYTES)
        distinct = {joined[start : start + HASH_BYTES] for start in starts}
        smallest = sorted(distinct)[:MAX_HASHES]
        return DeviceSketch(b"".join(smallest), self.is_partial or other.is_partial)

    def covers(self, other: DeviceSketch) -> bool:
        """Return True if the sketch has every device that `other` has."""
        return self.merge(other).hashes == self.hashes

    def lacks(self, peer: PeerId) -> bool:
        """Return True if a device is certainly not in the set."""
        wanted = peer[:HASH_BYTES]
        is_covered = self.is_exact or (not self.is_partial and wanted < self.hashes[-HASH_BYTES:])
        return is_covered and wanted not in self.hashes

    @property
    def is_exact(self) -> bool:
        """True if `count` is neither an estimate nor a lower bound."""
        return not self.is_partial and len(self.hashes) < MAX_HASHES * HASH_BYTES

    @property
    def count(self) -> int:
        """The number of devices. A full sketch estimates it from the density of its hashes."""
        n_hashes = len(self.hashes) // HASH_BYTES
        if n_hashes < MAX_HASHES:
            return n_hashes
        largest = int.from_bytes(self.hashes[-HASH_BYTES:], "big") / 256**HASH_BYTES
        return max(round((MAX_HASHES - 1) / largest), MAX_HASHES)
