"""The durable ledger of each local dataset: what it has released, and what its owner has approved.
It survives erasing a task.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from functools import lru_cache
from typing import Final

import msgspec

from protocol.membership.identity import PeerId
from protocol.release_rule.plans import Terms
from protocol.release_rule.policies import BATCHED, IMMEDIATE, PER_SITE, Policy
from protocol.release_rule.statements import MAX_LISTED, MAX_SCOPES, Account, Input, Stage, Version
from protocol.wire import decode

from ..persisted_records import Saved, StoreValue

NAMESPACE: Final = "ledger"

MAX_VERSION_BYTES: Final = 28 * 1024
"""The space for versions in an account. Its other fields take at most 31 KiB, so that the statement
always fits its envelope.
"""

RECENT_VERSIONS: Final = 4
"""Number of latest versions that an account lists in any case, so that other tasks can repeat
them.
"""


class Release(msgspec.Struct, frozen=True):
    """A record that the rows `view` entered an aggregate. `encoded_version` is empty if they did so
    without protection.
    """

    index: int
    scope: bytes
    view: str
    encoded_version: bytes = b""
    is_correction: bool = False
    is_repeatable: bool = True

    @property
    def version(self) -> Version | None:
        if not self.encoded_version:
            return None
        return _decode_version(self.encoded_version)

    def describe(self, me: PeerId) -> tuple[str, bytes, bool, bool, int]:
        """Return the fields of the trainer's `Release`: the view, the version's id, is_fresh,
        is_correction and the index.
        """
        version = self.version
        if version is None:
            return self.view, b"", False, self.is_correction, self.index
        is_fresh = version.cohort is not None or me in version.fresh_members
        return self.view, version.id, is_fresh, self.is_correction, self.index


@lru_cache(4096)
def _decode_version(encoded: bytes) -> Version:
    return decode(Version, encoded)


class ScopeRecord(msgspec.Struct):
    """The stored state of a task or study: its last completed aggregate, and what the owner has
    approved for the next one.
    """

    number: int = 0
    members: tuple[PeerId, ...] = ()
    view: str = ""
    correctable_view: str = ""
    """The rows that the owner has approved as a correction. The approval does not extend to their
    next edit, and lapses if the dataset releases other rows first.
    """
    waiver_since: int | None = None
    """The number of the latest aggregate at the time when the owner approved in advance, or None
    without an approval.
    """
    is_eager: bool = False
    """True if that approval only serves to begin the waiver of a study, whether or not an aggregate
    needs it.
    """
    recovered_number: int = 0
    """The number of the last aggregate that was found missing after a restore from a backup."""
    restored_view: str | None = None
    """The first rows that were read after that restore, or "" until then. It is None unless the
    device's last statement said that the aggregate held its current rows.
    """
    has_lost_rows: bool = False
    """True if the last release holds deleted or edited rows. This is stored because the rows of a
    task that has ended are not compared again.
    """
    reserved: tuple[bytes, ...] = ()
    """The ids of the versions in which this device may have added only zeros. Another scope must
    not repeat them, because the two totals would differ by this device's rows.
    """
    decided: tuple[bytes, ...] = ()
    """The reserved versions for which this device is known to have respected the task's minimum of
    devices when it chose whether to add only zeros. Release 0.9.0 respected only the quorum.
    """
    is_left_out: bool = False
    """True if this device added only zeros to the last aggregate that it completed."""
    is_continued_openly: bool = False
    """True once this device may share its own sums in an open task that continues the scope."""

    def approves_correction(self, view: str) -> bool:
        """Return True if the owner accepts that the edits in `view` are exposed, in a version or
        under the per-site policy.
        """
        return self.correctable_view == view or (
            self.waiver_since is not None and not self.is_eager
        )


class DatasetRecord(msgspec.Struct):
    """The stored state of a dataset. The fields that it shares with `Account` are described in
    SPEC 10.1.
    """

    scopes: dict[bytes, ScopeRecord]
    stage: Stage = Stage.PROTECTED
    highest: int = 0
    exposed_through: int = 0
    abandoned: list[Input] = []
    renounced: list[bytes] = []
    waivers: dict[bytes, int] = {}
    """The scopes whose requests for a waiver the owner has approved, each with the number of its
    latest aggregate at the time.
    """
    has_copy: bool = False
    is_per_site: bool = False
    """True if the per-site policy protects the rows once the dataset's waiver has begun."""
    forgotten_through: int = 0
    """The highest number of a version that the dataset has entered but no longer lists."""
    is_truncated: bool = False
    """True if releases were forgotten that the account had no room for."""


class DatasetLedger:
    """The releases of one dataset. All tasks and studies that read it share the ledger, because
    their totals can be compared.
    """

    def __init__(self, record: DatasetRecord) -> None:
        self.record = record
        self.releases: list[Release] = []
        self.versions: dict[bytes, Version] = {}
        self.revision = 0
        """Counts the changes to the releases. Each one outdates earlier comparisons of rows."""
        self.generation = 0
        """Counts the changes that outdate even a permit to repeat a version."""
        self.basis: object = None
        """The inputs of the last account, which is rebuilt only if they change."""
        self.disclosed: frozenset[bytes] = frozenset()
        """The `Account.row_facts` that last passed the egress gate."""
        self.carried: frozenset[bytes] = frozenset()
        """The ids of versions that may hold a carried snapshot which the ledger lacks. They cannot
        be entered, repeated or renounced.
        """
        self.has_immediate_scope = False
        """True while a task or study with immediate updates reads the dataset, which makes the
        per-site policy pointless.
        """
        self._published: tuple[Version, ...] = ()
        self._is_truncated = False

    @property
    def id(self) -> bytes:
        return next(iter(self.record.scopes))

    @property
    def is_used(self) -> bool:
        """True if the ledger holds a release or an approval, and must therefore be stored."""
        return bool(self.releases) or self.record != DatasetRecord(
            {scope: ScopeRecord() for scope in self.record.scopes}
        )

    @property
    def wants_local_rule(self) -> bool:
        return self.record.is_per_site and not self.has_immediate_scope

    @property
    def policy(self) -> Policy:
        """The policy that really protects the dataset, whatever the policies of its tasks and
        studies.
        """
        if self.record.stage == Stage.PROTECTED:
            return BATCHED
        if self.wants_local_rule:
            return PER_SITE
        return IMMEDIATE

    def encode(self) -> bytes:
        return msgspec.msgpack.encode(self.record)

    def list_closed(self, terms: Terms) -> set[bytes]:
        """Return the ids of the versions that a scope must not repeat.

        Another scope has reserved them, or this dataset's rows in them are not known exactly, as
        after a restore from a backup. Nor may a version be repeated if this device could now choose
        otherwise whether to sit out, because the two totals would differ by its rows.
        """
        closed = {
            release.version.id
            for release in self.releases
            if release.version is not None and not release.is_repeatable
        }
        for scope, record in self.record.scopes.items():
            if scope != terms.scope:
                closed.update(record.reserved)
            elif terms.floor > terms.quorum:
                closed.update(set(record.reserved).difference(record.decided))
        return closed | self.carried

    def list_corrected(self) -> set[bytes]:
        return {
            release.version.id
            for release in self.releases
            if release.version is not None and release.is_correction
        }

    def withdraw_approvals(self, released_view: str) -> None:
        """Withdraw the approvals of other rows, because their forms did not reckon with the release
        of these.
        """
        for record in self.record.scopes.values():
            if record.correctable_view != released_view:
                record.correctable_view = ""

    def list_approvers(self, scope: bytes, successors: Mapping[bytes, bytes]) -> list[bytes]:
        """Return the predecessors of a scope that hold an unused approval of a correction."""
        return [
            key
            for key, record in self.record.scopes.items()
            if successors.get(key) == scope and record.correctable_view not in ("", record.view)
        ]

    def inherit_approval(self, scope: bytes, view: str, former_views: Mapping[bytes, str]) -> None:
        """Move an approval to a scope from a predecessor, if it names the same rows as `view`."""
        for predecessor, former_view in former_views.items():
            record = self.record.scopes[predecessor]
            if record.correctable_view == former_view:
                record.correctable_view = ""
                self.record.scopes[scope].correctable_view = view

    def set_local_rule(self, *, is_per_site: bool, has_immediate_scope: bool) -> None:
        """Turn the per-site policy on or off. A change outdates all comparisons of rows and all
        permits.
        """
        before = self.wants_local_rule
        self.record.is_per_site = is_per_site
        self.has_immediate_scope = has_immediate_scope
        if self.wants_local_rule != before:
            self.revision += 1
            self.generation += 1

    def set_releases(self, releases: Iterable[Release]) -> None:
        """Replace the releases, and choose the versions that the account lists."""
        self.releases = sorted(releases, key=lambda release: release.index)
        self.revision += 1
        self.versions = {
            release.version.id: release.version
            for release in self.releases
            if release.version is not None
        }

        # Whom a waiver exposes depends only on a version's composition, so the oldest version of
        # each one stands for the rest.
        newest_first = list(reversed(self.versions.values()))
        by_composition = {
            (version.scope, version.members, version.fresh, version.quorum): version
            for version in newest_first
        }
        wanted = list(dict.fromkeys([*newest_first[:RECENT_VERSIONS], *by_composition.values()]))
        largest_bytes = max((160 + 35 * len(version.members) for version in wanted), default=1)
        limit = min(MAX_LISTED, MAX_VERSION_BYTES // largest_bytes)
        self._published = tuple(wanted[:limit])
        self._is_truncated = len(wanted) > limit

    def drop_releases(self, indices: Collection[int]) -> list[Release]:
        """Forget releases that the trainer has folded into its history, unless they are still
        needed here, and return them.

        Needed are the first release of each announced version, of each scope's last rows and of the
        dataset, by which the trainer notices a lost history. Releases under SPEC 5.9.5 all stay.
        """
        last_views = {release.scope: release.view for release in self.releases}
        first: dict[object, int] = {}
        for release in self.releases:
            first.setdefault(None, release.index)
            if release.view == last_views[release.scope]:
                first.setdefault(release.view, release.index)
            if release.version is not None and (
                release.version.cohort is not None or release.version in self._published
            ):
                first.setdefault(release.version, release.index)
        dropped = set(indices).difference(first.values())
        forgotten = [release for release in self.releases if release.index in dropped]
        if forgotten:
            numbers = [
                release.version.number for release in forgotten if release.version is not None
            ]
            self.record.forgotten_through = max([self.record.forgotten_through, *numbers])
            self.record.is_truncated |= self._is_truncated
            self.set_releases(release for release in self.releases if release.index not in dropped)
            # What was released is unchanged, so comparisons and permits stay valid.
            self.revision -= 1
        return forgotten

    def make_account(
        self, me: PeerId, acknowledged: Iterable[Input], *, is_approved: bool
    ) -> Account:
        """Build the statement that tells other members which versions this dataset has entered, and
        the state of its waiver.
        """
        record = self.record
        first_scope, *other_scopes = record.scopes
        stage = record.stage
        if stage == Stage.PROTECTED and is_approved:
            stage = Stage.APPROVED
        # Versions that were released under an earlier device key cannot be linked to this account
        # either.
        has_earlier_key = any(me not in version.members for version in self._published)
        is_truncated = (
            self._is_truncated
            or record.is_truncated
            or len(record.scopes) > MAX_SCOPES
            or has_earlier_key
        )
        return Account(
            scopes=(first_scope, *other_scopes[1 - MAX_SCOPES :]),
            stage=stage,
            highest=record.highest,
            versions=self._published,
            acknowledged=tuple(sorted(acknowledged)[:MAX_LISTED]) or None,
            abandoned=tuple(record.abandoned[-MAX_LISTED:]) or None,
            renounced=tuple(record.renounced[-MAX_LISTED:]) or None,
            exposed_through=record.exposed_through or None,
            is_truncated=is_truncated or None,
        )


class DatasetTable:
    """The ledgers of all local datasets, by scope. Callers persist the result of `take_writes`
    before they announce a change.
    """

    def __init__(self, stored: Mapping[str, bytes]) -> None:
        self._stored = {key: value for key, value in stored.items() if key.startswith("dataset-")}
        self.all = [
            DatasetLedger(msgspec.msgpack.decode(value, type=DatasetRecord))
            for _, value in sorted(self._stored.items())
        ]
        self.by_scope = {scope: dataset for dataset in self.all for scope in dataset.record.scopes}
        releases = [
            msgspec.msgpack.decode(value, type=Release)
            for key, value in stored.items()
            if key.startswith("release-")
        ]
        for dataset in self.all:
            dataset.set_releases(
                release for release in releases if release.scope in dataset.record.scopes
            )
        self._next_index = 1 + max((release.index for release in releases), default=0)
        self._writes: list[StoreValue] = []

    def get(self, scope: bytes) -> DatasetLedger:
        """Return the ledger of the dataset that a scope reads, creating an empty one if
        necessary.
        """
        if scope not in self.by_scope:
            self.by_scope[scope] = DatasetLedger(DatasetRecord({scope: ScopeRecord()}))
            self.all.append(self.by_scope[scope])
        return self.by_scope[scope]

    def get_record(self, scope: bytes) -> ScopeRecord:
        return self.get(scope).record.scopes[scope]

    def merge(self, scopes: Iterable[bytes]) -> None:
        """Merge the ledgers of scopes that turn out to read the same rows."""
        parts = list(dict.fromkeys(map(self.get, scopes)))
        first, *others = sorted(
            parts, key=lambda dataset: (not dataset.releases, self.all.index(dataset))
        )
        record = first.record

        # Others may rely on a protected part, so the merged dataset stays protected. A waived
        # part's versions then lose an anchor.
        stages = {
            dataset.record.stage
            for dataset in parts
            if dataset.releases or dataset.record.stage != Stage.PROTECTED
        }
        exposed_through = [dataset.record.exposed_through for dataset in parts]
        if Stage.PROTECTED in stages:
            exposed_through += [
                dataset.record.highest
                for dataset in parts
                if dataset.record.stage != Stage.PROTECTED
            ]
        record.exposed_through = max(exposed_through)
        record.stage = min(stages, key=list(Stage).index, default=Stage.PROTECTED)

        for other in others:
            record.scopes |= other.record.scopes
            record.highest = max(record.highest, other.record.highest)
            record.abandoned += other.record.abandoned
            record.renounced += other.record.renounced
            record.is_per_site |= other.record.is_per_site
            record.is_truncated |= other.record.is_truncated
            record.forgotten_through = max(record.forgotten_through, other.record.forgotten_through)
            self.all.remove(other)
        first.revision = max(dataset.revision for dataset in parts)
        first.generation = 1 + max(dataset.generation for dataset in parts)
        first.set_releases([release for dataset in parts for release in dataset.releases])
        self.by_scope |= dict.fromkeys(record.scopes, first)

    def add_release(
        self,
        scope: bytes,
        view: str,
        version: Version | None,
        *,
        is_correction: bool = False,
        is_repeatable: bool = True,
        is_inherited: bool = False,
    ) -> None:
        """Record that the rows `view` enter an aggregate of a scope, within `version` or else
        without protection. A view that `is_inherited` was released before under another id.
        """
        dataset = self.get(scope)
        if version is None:
            # Without a version, the order tells which rows a scope released last, so only an
            # immediate repetition is redundant.
            encoded = b""
            earlier = [release for release in dataset.releases if release.scope == scope][-1:]
        else:
            encoded = version.encode()
            earlier = dataset.releases
        if not is_correction and any(
            release.view == view and release.encoded_version == encoded for release in earlier
        ):
            return
        if version is not None and (is_correction or version.id not in dataset.versions):
            dataset.record.highest = max(dataset.record.highest, version.number)
            dataset.generation += 1
        if not is_inherited and all(release.view != view for release in dataset.releases):
            dataset.withdraw_approvals(view)
        release = Release(self._next_index, scope, view, encoded, is_correction, is_repeatable)
        self._next_index += 1
        dataset.set_releases([*dataset.releases, release])
        self._writes.append(
            StoreValue(NAMESPACE, f"release-{release.index}", msgspec.msgpack.encode(release))
        )

    def remove_releases(self, dataset: DatasetLedger, releases: list[Release]) -> None:
        """Delete the releases to a void version, whose rows are fresh again."""
        dataset.set_releases(release for release in dataset.releases if release not in releases)
        self._writes += [
            StoreValue(NAMESPACE, f"release-{release.index}", None) for release in releases
        ]

    def forget_releases(self, dataset: DatasetLedger, indices: Collection[int]) -> None:
        """Delete releases that the trainer no longer needs, so that the cost of an update does not
        grow with the history.
        """
        self._writes += [
            StoreValue(NAMESPACE, f"release-{release.index}", None)
            for release in dataset.drop_releases(indices)
        ]

    def take_writes(self) -> list[StoreValue]:
        """Return the database writes for all changes since the last call."""
        stored = {
            f"dataset-{dataset.id.hex()}": dataset.encode()
            for dataset in self.all
            if dataset.is_used
        }
        writes = self._writes
        for key in self._stored | stored:
            if stored.get(key) != self._stored.get(key):
                writes.append(StoreValue(NAMESPACE, key, stored.get(key)))
        self._writes = []
        self._stored = stored
        return writes


def read_hidden_scopes(saved: Saved) -> set[bytes]:
    """Return the stored scopes that hold back this device's sums in an open revision."""
    stored = saved.values.get(NAMESPACE, {})
    values = [value for key, value in stored.items() if key.startswith("dataset-")]
    records = [msgspec.msgpack.decode(value, type=DatasetRecord) for value in values]
    protected = [each for each in records if each.highest and each.stage != Stage.WAIVED]
    return {
        scope
        for record in protected
        for scope, state in record.scopes.items()
        if not state.is_continued_openly
    }
