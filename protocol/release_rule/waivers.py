"""Rules that let a data owner waive protection against differencing attacks without exposing other owners (SPEC 10.3).

A waived dataset counts as public, so it no longer hides the datasets that were summed with it. Every past sum must keep a quorum of
protected datasets that brought new rows to it, or else all of its contributors must waive.

Concurrent waivers cannot undercut that quorum. A device acknowledges others' waivers only until it begins its own, so the last waiver to
take effect was acknowledged by a quorum that is still protected.
"""

from __future__ import annotations

from collections.abc import Iterable, Set
from functools import cached_property

from ..identity import PeerId
from .statements import Account, Input, Version, get_owner


class WaiverGraph:
    """A graph of which datasets have been summed together, used to find who is exposed when an owner gives up protection against
    differencing attacks.

    `accounts` lists each device's reports of its aggregation history from oldest to newest. `online` holds the connected devices and
    this one.
    """

    def __init__(self, accounts: Iterable[tuple[PeerId, Account]], online: Set[PeerId]) -> None:
        self.online = online
        self._members: dict[bytes, frozenset[Input]] = {}
        self._anchors: dict[bytes, frozenset[Input]] = {}
        by_alias = {peer + scope: account for peer, account in accounts for scope in account.scopes}
        self._canonical = {alias: alias[:32] + account.scopes[0] for alias, account in by_alias.items()}
        self.accounts = {self._canonical[alias]: account for alias, account in by_alias.items()}
        listed = {v.id: v for input_, account in self.accounts.items() for v in account.versions if get_owner(input_) in v.members}
        self.versions = {key: version for key, version in listed.items() if not self.is_void(version)}
        self._versions_by_input: dict[Input, list[Version]] = {}
        for version in self.versions.values():
            for member in self.get_members(version):
                self._versions_by_input.setdefault(member, []).append(version)

    def resolve(self, alias: Input) -> Input:
        """Convert a dataset's task-specific id to the canonical id that all tasks and studies on that dataset share."""
        return self._canonical.get(alias, alias)

    def resolve_all(self, aliases: Iterable[Input] | None) -> set[Input]:
        return {self._canonical.get(alias, alias) for alias in aliases} if aliases else set()

    def get_members(self, version: Version) -> frozenset[Input]:
        if (key := version.id) not in self._members:
            self._members[key] = frozenset(self.resolve_all(peer + version.scope for peer in version.members))
        return self._members[key]

    def get_versions(self, input_: Input) -> list[Version]:
        return self._versions_by_input.get(input_, [])

    def get_partners(self, input_: Input) -> set[Input]:
        """Return the ids of the other datasets that have been securely aggregated together with the given dataset."""
        return {member for version in self.get_versions(input_) for member in self.get_members(version)} - {input_}

    def get_stage(self, input_: Input) -> str:
        return self.accounts[input_].stage if input_ in self.accounts else "protected"

    def is_void(self, version: Version) -> bool:
        """Return True if so many participants have withdrawn from a secure aggregation that even colluding peers cannot compute its sum."""
        accounts = [self.accounts[member] for member in self.get_members(version) if member in self.accounts]
        return sum(version.id in (account.renounced or ()) for account in accounts) >= version.quorum - 1

    def get_anchors(self, version: Version) -> frozenset[Input]:
        """Return the datasets that contributed new rows to the past secure aggregation `version` and whose contributions are still
        secret.
        """
        if (key := version.id) not in self._anchors:
            fresh = self.resolve_all(peer + version.scope for peer in version.fresh_members) - self.begun
            exposed = {m for m in fresh & self.accounts.keys() if (self.accounts[m].exposed_through or 0) >= version.number}
            self._anchors[key] = frozenset(fresh - exposed)
        return self._anchors[key]

    def find_exposed(self, waivers: Iterable[Input]) -> set[Input]:
        """Return the datasets in `waivers` plus all others that past sums could reveal if those datasets became public."""
        exposed = set(waivers)
        while True:
            versions = {version for input_ in exposed - self.effective for version in self.get_versions(input_)}
            more = {m for v in versions if len(self.get_anchors(v) - exposed) < v.quorum for m in self.get_members(v)}
            if more <= exposed:
                return exposed
            exposed |= more

    def find_missing_approvers(self, lost: Input) -> set[Input]:
        """Return the datasets whose owners have yet to approve aggregating without `lost`, the dataset of a long-absent device.

        Subtracting such an aggregate from an earlier one exposes `lost`, so everyone who was aggregated with it must agree.
        """
        gone = {m for m in self._proposed_lost | self._select_stage("waived") if get_owner(m) not in self.online}
        return {m for m in self.get_partners(lost) - gone if lost not in self._get_abandoned_by(m)}

    def may_abandon(self, input_: Input) -> bool:
        """Return True if secure aggregation may continue without this dataset should its device be permanently lost.

        Return False if the dataset was ever aggregated with the older protocol (SPEC 5.9), which cannot handle lost devices.
        """
        return all(version.cohort is None for version in self.get_versions(input_))

    @cached_property
    def abandoned(self) -> set[Input]:
        """The datasets of offline devices that all remaining contributors to the same sums have agreed to continue without."""
        absent = (m for m in self._proposed_lost if get_owner(m) not in self.online)
        return {m for m in absent if self.may_abandon(m) and not self.find_missing_approvers(m)}

    @cached_property
    def begun(self) -> set[Input]:
        """The datasets that have lost or are about to lose protection against differencing attacks, by their owners' choice or because
        their devices are gone.
        """
        return self._select_stage("waiving") | self._select_stage("waived") | self.abandoned

    @cached_property
    def effective(self) -> set[Input]:
        """The datasets whose waivers of protection against differencing attacks are in effect.

        A requested waiver counts only if it would expose no other protected dataset.
        """
        waived = self._select_stage("waived")
        pending = {m for m in self.begun - waived if m not in self.accounts or not self.accounts[m].is_truncated}
        while blocked := {m for m in pending if not all(self._permits(v, m, pending | waived) for v in self.get_versions(m))}:
            pending -= blocked
        return pending | waived

    def _permits(self, version: Version, waiver: Input, together: Set[Input]) -> bool:
        if self.get_members(version) <= together or (version.cohort is None and get_owner(waiver) not in version.fresh_members):
            return True
        anchors = self.get_anchors(version) & self.accounts.keys()
        witnesses = [m for m in anchors if waiver in self.resolve_all(self.accounts[m].acknowledged) | self._get_abandoned_by(m)]
        return len(witnesses) >= version.quorum

    @cached_property
    def _proposed_lost(self) -> set[Input]:
        return {lost for input_ in self.accounts for lost in self._get_abandoned_by(input_) if input_ in self.get_partners(lost)}

    def _get_abandoned_by(self, input_: Input) -> set[Input]:
        return self.resolve_all(self.accounts[input_].abandoned) if input_ in self.accounts else set()

    def _select_stage(self, stage: str) -> set[Input]:
        return {input_ for input_, account in self.accounts.items() if account.stage == stage}
