"""The devices that have trained a model by gossip, with their pace and their share of it.

The table travels with every exchange, so it also covers the devices that are not neighbours.

Shares are measured, not assumed. Each device has a *mass*, which its own updates raise by one, and
which undergoes the same averaging and the same corrections as the weights. It is therefore the
number of that device's updates that the weights contain.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Final

from protocol.custom_models.gossip_messages import GossipContributor
from protocol.custom_models.messages import MAX_CONTRIBUTORS, MAX_COUNTER, MAX_MAGNITUDE

SILENT_ROUNDS: Final = 6
"""Rounds without news of an update after which a device counts as absent. News spreads at random,
and at fewer rounds the devices across a ring would often seem to be gone.
"""

SILENT_TURNS: Final = 3.0
"""A slower device counts as absent only after this multiple of its last training time."""

MIN_RELATIVE_SHARE: Final = 0.25
"""The fraction of its share of the examples below which a model lacks an absent device."""


@dataclass(slots=True)
class _Entry:
    contributor: GossipContributor
    heard_in: int
    """The local round in which the last new update became known."""
    heard_at: float
    mass: float = 0.0
    control: float = 0.0
    """The device's mass in the local control variate."""


class ContributorTable:
    """One device's knowledge of up to `MAX_CONTRIBUTORS` contributors."""

    def __init__(self, me: bytes) -> None:
        self._me = me
        self._entries: dict[bytes, _Entry] = {}

    def restore(
        self, contributors: Sequence[GossipContributor], controls: Sequence[float], round: int
    ) -> None:
        """Fill the table with the stored results of `list_contributors` and `list_controls`."""
        for contributor, control in zip(contributors, controls, strict=True):
            entry = _Entry(contributor, round, 0.0, contributor.mass, control)
            self._entries[contributor.peer] = entry

    def list_contributors(self) -> tuple[GossipContributor, ...]:
        entries = self._entries.values()
        return tuple(replace(entry.contributor, mass=_clip(entry.mass)) for entry in entries)

    def list_controls(self) -> tuple[float, ...]:
        return tuple(_clip(entry.control) for entry in self._entries.values())

    def list_members(self) -> list[GossipContributor]:
        """Return the contributors whose owners have not left."""
        contributors = (entry.contributor for entry in self._entries.values())
        return [contributor for contributor in contributors if not contributor.has_left]

    def list_present(self, round: int, now: float) -> list[GossipContributor]:
        """Return the members that are still submitting updates at their usual pace."""
        present = []
        for member in self.list_members():
            entry = self._entries[member.peer]
            is_recent = round - entry.heard_in <= SILENT_ROUNDS
            is_due = now - entry.heard_at > SILENT_TURNS * member.took_ms / 1000
            if is_recent or not is_due or member.peer == self._me:
                present.append(member)
        return present

    def list_underrepresented(self) -> set[bytes]:
        """Return the members whose share of the model is far below that of their examples."""
        members = self.list_members()
        masses = {each.peer: max(self._entries[each.peer].mass, 0.0) for each in members}
        n_examples = max(sum(member.examples for member in members), 1)
        least_mass = MIN_RELATIVE_SHARE * sum(masses.values()) / n_examples
        return {each.peer for each in members if masses[each.peer] < least_mass * each.examples}

    def forget_masses(self) -> None:
        """Note that the weights were replaced by others, whose composition is unknown."""
        for entry in self._entries.values():
            entry.mass = 0.0

    def count_solo_rounds(self, round: int) -> int:
        """Return the number of rounds since another device's update last became known."""
        others = [entry.heard_in for peer, entry in self._entries.items() if peer != self._me]
        return round - max(others, default=0)

    def count_forgotten_updates(self, contributors: Iterable[GossipContributor]) -> int:
        """Return the number of this device's updates that only another device's table knows of."""
        theirs = max((each.updates for each in contributors if each.peer == self._me), default=0)
        own = self._entries.get(self._me)
        return theirs - (own.contributor.updates if own else 0)

    def record_update(
        self, examples: int, took_ms: int, factor: float, round: int, now: float
    ) -> None:
        """Count an update of this device, to which `factor` times the control variate is added."""
        updates = 1
        if self._me in self._entries:
            updates = min(self._entries[self._me].contributor.updates + 1, MAX_COUNTER)
        self.merge(
            [GossipContributor(self._me, updates, examples, took_ms, 0.0, False)], round, now
        )
        self._entries[self._me].mass += 1.0
        for entry in self._entries.values():
            entry.mass += factor * entry.control

    def merge(self, contributors: Iterable[GossipContributor], round: int, now: float) -> None:
        """Keep the newer facts about each device. The masses do not change."""
        for contributor in contributors:
            entry = self._entries.get(contributor.peer)
            if entry is None:
                # One place stays free for this device.
                n_others = len(self._entries.keys() - {self._me})
                if contributor.peer == self._me or n_others < MAX_CONTRIBUTORS - 1:
                    self._entries[contributor.peer] = _Entry(contributor, round, now)
            elif contributor.updates > entry.contributor.updates:
                entry.contributor = contributor
                entry.heard_in = round
                entry.heard_at = now
            elif contributor.updates == entry.contributor.updates and contributor.has_left:
                entry.contributor = contributor

    def mix(
        self,
        own: Iterable[GossipContributor],
        other: Iterable[GossipContributor],
        fraction: float,
        gain: float,
    ) -> None:
        """Apply the step of an exchange to the masses, given the two tables that were sent."""
        own_masses = {contributor.peer: contributor.mass for contributor in own}
        other_masses = {contributor.peer: contributor.mass for contributor in other}
        for peer, entry in self._entries.items():
            step = fraction * (other_masses.get(peer, 0.0) - own_masses.get(peer, 0.0))
            entry.mass += step
            entry.control += gain * step

    def scale_controls(self, factor: float) -> None:
        for entry in self._entries.values():
            entry.control *= factor

    def mark_left(self, peer: bytes) -> None:
        entry = self._entries[peer]
        entry.contributor = replace(entry.contributor, has_left=True)


def _clip(value: float) -> float:
    return min(max(value, -MAX_MAGNITUDE), MAX_MAGNITUDE)
