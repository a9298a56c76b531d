"""The waivers that are in effect, derived from the members' signed accounts (SPEC 10.3 and 10.4).

An owner can waive the protection of a dataset. Its rows then count as public, so they no longer
hide the rows that were summed with them. Invariant: every version keeps a quorum of *anchors*,
which are fresh members that have not waived, or else all its members waive.

Concurrent waivers cannot undercut that quorum. A device acknowledges others' waivers only until it
begins its own, so the last waiver to take effect was acknowledged by a quorum that is still
protected.
"""

from __future__ import annotations

from collections.abc import Iterable, Set
from functools import cached_property

from ..membership.identity import PeerId
from .statements import Account, Input, Stage, Version, get_owner


class WaiverGraph:
    """The datasets that have been summed together, and the state of their waivers.

    `accounts` lists the known accounts from oldest to newest. `online` holds the connected devices
    and this one.
    """

    def __init__(self, accounts: Iterable[tuple[PeerId, Account]], online: Set[PeerId]) -> None:
        self.online = online
        self._members: dict[bytes, frozenset[Input]] = {}
        self._anchors: dict[bytes, frozenset[Input]] = {}

        # A dataset has one alias per scope that reads it. Where accounts share an alias, the newest
        # applies.
        by_alias = {peer + scope: account for peer, account in accounts for scope in account.scopes}
        self._canonical = {
            alias: get_owner(alias) + account.scopes[0] for alias, account in by_alias.items()
        }
        self.accounts = {self._canonical[alias]: account for alias, account in by_alias.items()}

        listed = {}
        for input_, account in self.accounts.items():
            for version in account.versions:
                if get_owner(input_) in version.members:
                    listed[version.id] = version
        self.versions = {
            key: version for key, version in listed.items() if not self.is_void(version)
        }
        self._versions_by_input: dict[Input, list[Version]] = {}
        for version in self.versions.values():
            for member in self.get_members(version):
                self._versions_by_input.setdefault(member, []).append(version)

    def resolve(self, alias: Input) -> Input:
        """Return the id that all tasks and studies on a dataset share."""
        return self._canonical.get(alias, alias)

    def resolve_all(self, aliases: Iterable[Input] | None) -> set[Input]:
        return {self._canonical.get(alias, alias) for alias in aliases or ()}

    def get_members(self, version: Version) -> frozenset[Input]:
        key = version.id
        if key not in self._members:
            self._members[key] = frozenset(
                self.resolve_all(peer + version.scope for peer in version.members)
            )
        return self._members[key]

    def get_versions(self, input_: Input) -> list[Version]:
        return self._versions_by_input.get(input_, [])

    def get_partners(self, input_: Input) -> set[Input]:
        """Return the other datasets that share a version with this one."""
        return {
            member for version in self.get_versions(input_) for member in self.get_members(version)
        } - {input_}

    def get_stage(self, input_: Input) -> Stage:
        if input_ not in self.accounts:
            return Stage.PROTECTED
        return self.accounts[input_].stage

    def get_highest(self, input_: Input) -> int:
        if input_ not in self.accounts:
            return 0
        return self.accounts[input_].highest

    def is_void(self, version: Version) -> bool:
        """Return True if so many members have renounced a version that even colluders lack an input
        to its sum.
        """
        accounts = [
            self.accounts[member] for member in self.get_members(version) if member in self.accounts
        ]
        renouncers = sum(version.id in (account.renounced or ()) for account in accounts)
        return renouncers >= version.quorum - 1

    def get_anchors(self, version: Version) -> frozenset[Input]:
        """Return the members whose fresh rows still hide the others in a version."""
        key = version.id
        if key not in self._anchors:
            anchors = (
                self.resolve_all(peer + version.scope for peer in version.fresh_members)
                - self.begun
            )
            for member in anchors & self.accounts.keys():
                if (self.accounts[member].exposed_through or 0) >= version.number:
                    anchors.remove(member)
            self._anchors[key] = frozenset(anchors)
        return self._anchors[key]

    def find_exposed(self, waivers: Iterable[Input]) -> set[Input]:
        """Return `waivers`, and all members of the versions that they would leave without a quorum
        of anchors, transitively.
        """
        exposed = set(waivers)
        while True:
            versions = {
                version
                for input_ in exposed - self.effective
                for version in self.get_versions(input_)
            }
            more: set[Input] = set()
            for version in versions:
                if len(self.get_anchors(version) - exposed) < version.quorum:
                    more |= self.get_members(version)
            if more <= exposed:
                return exposed
            exposed |= more

    @cached_property
    def begun(self) -> set[Input]:
        """The datasets that hide nobody any more, because their waivers have begun or their devices
        were given up.
        """
        return self._select_stage(Stage.WAIVING) | self._select_stage(Stage.WAIVED) | self.abandoned

    @cached_property
    def effective(self) -> set[Input]:
        """The datasets whose waivers are in effect: the largest set of begun waivers that exposes
        no protected dataset.
        """
        waived = self._select_stage(Stage.WAIVED)
        # A truncated account may omit a version whose members the waiver would expose.
        truncated = {input_ for input_, account in self.accounts.items() if account.is_truncated}
        pending = self.begun - waived - truncated
        while True:
            together = pending | waived
            blocked = set()
            for waiver in pending:
                if not all(
                    self._permits(version, waiver, together)
                    for version in self.get_versions(waiver)
                ):
                    blocked.add(waiver)
            if not blocked:
                return together
            pending -= blocked

    def _permits(self, version: Version, waiver: Input, together: Set[Input]) -> bool:
        """Return True if the invariant holds for a version once `waiver` takes effect with the
        waivers `together`.
        """
        if self.get_members(version) <= together:
            return True
        if version.cohort is None and get_owner(waiver) not in version.fresh_members:
            return True  # The dataset hid nobody in this version.
        witnesses = 0
        for anchor in self.get_anchors(version) & self.accounts.keys():
            acknowledged = self.resolve_all(self.accounts[anchor].acknowledged)
            if waiver in acknowledged or waiver in self._get_abandoned_by(anchor):
                witnesses += 1
        return witnesses >= version.quorum

    # Lost devices. An owner may propose to give up a dataset that is *lost*. It is *abandoned* once
    # all its partners have agreed.

    @cached_property
    def abandoned(self) -> set[Input]:
        """The datasets of offline devices that all remaining members of their versions have agreed
        to go on without.
        """
        offline = [lost for lost in self._proposed_lost if get_owner(lost) not in self.online]
        return {
            lost
            for lost in offline
            if self.may_abandon(lost) and not self.find_missing_approvers(lost)
        }

    def may_abandon(self, input_: Input) -> bool:
        """Return False if the dataset was summed without an update policy, which cannot give up a
        device.
        """
        return all(version.cohort is None for version in self.get_versions(input_))

    def find_missing_approvers(self, lost: Input) -> set[Input]:
        """Return the datasets whose owners have yet to agree to go on without `lost`, which exposes
        its earlier totals.
        """
        # An offline partner need not agree if it has waived, or is proposed as lost itself.
        candidates = self._proposed_lost | self._select_stage(Stage.WAIVED)
        excused = {input_ for input_ in candidates if get_owner(input_) not in self.online}
        return {
            partner
            for partner in self.get_partners(lost) - excused
            if lost not in self._get_abandoned_by(partner)
        }

    @cached_property
    def _proposed_lost(self) -> set[Input]:
        return {
            lost
            for input_ in self.accounts
            for lost in self._get_abandoned_by(input_)
            if input_ in self.get_partners(lost)
        }

    def _get_abandoned_by(self, input_: Input) -> set[Input]:
        if input_ not in self.accounts:
            return set()
        return self.resolve_all(self.accounts[input_].abandoned)

    def _select_stage(self, stage: Stage) -> set[Input]:
        return {input_ for input_, account in self.accounts.items() if account.stage == stage}
