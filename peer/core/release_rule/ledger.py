"""The durable ledger of each local dataset: what it has released, and what its owner has approved. It survives erasing a task."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from functools import lru_cache
from typing import Final

import msgspec

from protocol.identity import PeerId
from protocol.release_rule.statements import MAX_LISTED, MAX_SCOPES, Account, Input, Version
from protocol.wire import decode

from ..persisted_records import StoreValue

NAMESPACE: Final = "ledger"

MAX_VERSION_BYTES: Final = 28 * 1024
"""The space for versions in an account. Its other fields take at most 31 KiB, so that the statement always fits its envelope."""

RECENT_VERSIONS: Final = 4


class Release(msgspec.Struct, frozen=True):
    """A record that a snapshot of the local dataset, identified by `view`, was included in a secure aggregate.

    `encoded_version` identifies the other devices' snapshots in that sum. It is empty if the owner gave up differencing protection.
    """

    index: int
    scope: bytes
    view: str
    encoded_version: bytes = b""
    is_correction: bool = False
    is_repeatable: bool = True

    @property
    def version(self) -> Version | None:
        return _decode_version(self.encoded_version) if self.encoded_version else None

    def describe(self, me: PeerId) -> tuple[str, bytes, bool, bool, int]:
        """Return this contribution as (local snapshot id, id of all members' combined data, has new rows, is an approved edit, index)."""
        if (version := self.version) is None:
            return self.view, b"", False, self.is_correction, self.index
        return self.view, version.id, version.cohort is not None or me in version.fresh_members, self.is_correction, self.index


@lru_cache(4096)
def _decode_version(encoded: bytes) -> Version:
    return decode(Version, encoded)


class ScopeRecord(msgspec.Struct):
    """The persisted state of a task or study: its last completed aggregate, and the privacy risks approved for the next one."""

    number: int = 0
    members: tuple[PeerId, ...] = ()
    view: str = ""
    correctable_view: str = ""
    waiver_since: int | None = None
    """The number of the latest aggregate at the time when the owner approved in advance, or None without an approval."""
    is_eager: bool = False
    recovered_number: int = 0
    """The number of the last aggregate that was found missing after a restore from a backup."""


class DatasetRecord(msgspec.Struct):
    """A dataset's persisted privacy state: the tasks that read it, and whether it is still protected against differencing attacks."""

    scopes: dict[bytes, ScopeRecord]
    stage: str = "protected"
    highest: int = 0
    exposed_through: int = 0
    abandoned: list[Input] = []
    renounced: list[bytes] = []
    waivers: dict[bytes, int] = {}
    """The scopes whose requests for a waiver the owner has approved, each with the number of its latest aggregate at the time."""
    has_copy: bool = False
    is_per_site: bool = False
    """True if the per-site rule protects the rows once the dataset's waiver has begun."""
    forgotten_through: int = 0
    """The highest number of a version that the dataset has entered but no longer lists."""
    is_truncated: bool = False
    """True if releases were forgotten that the account had no room for."""


class Dataset:
    """The history of the aggregates that one local dataset has entered, shared by all tasks and studies that read it."""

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
        """The ids of unrecorded versions that may hold a carried snapshot of this dataset. They can be neither entered nor renounced."""
        self._published: tuple[Version, ...] = ()
        self._is_truncated = False
        self.has_immediate_scope = False
        """True while a task or study with immediate updates reads the dataset, which makes the per-site rule pointless."""

    @property
    def wants_local_rule(self) -> bool:
        return self.record.is_per_site and not self.has_immediate_scope

    @property
    def policy(self) -> str:
        """The update policy that really protects the dataset, whatever the policies of its tasks and studies."""
        if self.record.stage == "protected":
            return "batched"
        return "per-site" if self.wants_local_rule else "immediate"

    def set_local_rule(self, *, is_per_site: bool, has_immediate_scope: bool) -> None:
        """Turn the per-site rule on or off. A change outdates all comparisons of rows and all permits."""
        before = self.wants_local_rule
        self.record.is_per_site = is_per_site
        self.has_immediate_scope = has_immediate_scope
        if self.wants_local_rule != before:
            self.revision += 1
            self.generation += 1

    def drop_releases(self, indices: Collection[int]) -> list[Release]:
        """Forget releases that the trainer has folded into its history, unless they are still needed here, and return them.

        Needed are the first release of each announced version, of each scope's last rows and of the dataset, by which the trainer
        notices a lost history. Releases under SPEC 5.9.5 all stay.
        """
        last_views = {release.scope: release.view for release in self.releases}
        first: dict[object, int] = {}
        for release in self.releases:
            first.setdefault(None, release.index)
            if release.view == last_views[release.scope]:
                first.setdefault(release.view, release.index)
            if release.version is not None and (release.version.cohort is not None or release.version in self._published):
                first.setdefault(release.version, release.index)
        dropped = set(indices).difference(first.values())
        forgotten = [release for release in self.releases if release.index in dropped]
        if forgotten:
            numbers = [release.version.number for release in forgotten if release.version is not None]
            self.record.forgotten_through = max([self.record.forgotten_through, *numbers])
            self.record.is_truncated |= self._is_truncated
            self.set_releases(release for release in self.releases if release.index not in dropped)
            self.revision -= 1  # What was released is unchanged, so comparisons and permits stay valid.
        return forgotten

    @property
    def id(self) -> bytes:
        return next(iter(self.record.scopes))

    @property
    def is_used(self) -> bool:
        """True if the dataset has state worth persisting, such as a contribution to an aggregate or a privacy approval by its owner."""
        return bool(self.releases) or self.record != DatasetRecord({scope: ScopeRecord() for scope in self.record.scopes})

    def encode(self) -> bytes:
        return msgspec.msgpack.encode(self.record)

    def set_releases(self, releases: Iterable[Release]) -> None:
        """Replace the list of aggregates that this dataset has entered, and select a size-limited subset to announce to other members."""
        self.releases, self.revision = sorted(releases, key=lambda release: release.index), self.revision + 1
        self.versions = {version.id: version for release in self.releases if (version := release.version) is not None}
        newest_first = list(reversed(self.versions.values()))
        distinct = {(v.scope, v.members, v.fresh, v.quorum): v for v in newest_first}
        wanted = list(dict.fromkeys([*newest_first[:RECENT_VERSIONS], *distinct.values()]))
        limit = min(MAX_LISTED, MAX_VERSION_BYTES // max((160 + 35 * len(v.members) for v in wanted), default=1))
        self._published, self._is_truncated = tuple(wanted[:limit]), len(wanted) > limit

    def make_account(self, me: PeerId, acknowledged: Iterable[Input], *, is_approved: bool) -> Account:
        """Build the announcement that tells other members which aggregates this dataset entered and whether it is still protected."""
        record, scopes = self.record, list(self.record.scopes)
        # Versions that were released under an earlier device key cannot be linked to this account either.
        is_truncated = self._is_truncated or len(scopes) > MAX_SCOPES or any(me not in v.members for v in self._published)
        is_truncated |= record.is_truncated
        return Account(
            scopes=(scopes[0], *scopes[1:][1 - MAX_SCOPES :]),
            stage="approved" if record.stage == "protected" and is_approved else record.stage,
            highest=record.highest,
            versions=self._published,
            acknowledged=tuple(sorted(acknowledged)[:MAX_LISTED]) or None,
            abandoned=tuple(record.abandoned[-MAX_LISTED:]) or None,
            renounced=tuple(record.renounced[-MAX_LISTED:]) or None,
            exposed_through=record.exposed_through or None,
            is_truncated=is_truncated or None,
        )


class DatasetTable:
    """The aggregation histories of all local datasets, indexed by the ids of the tasks and studies that read them.

    Callers must persist the result of `take_writes()` before announcing any change to other peers.
    """

    def __init__(self, stored: Mapping[str, bytes]) -> None:
        self._stored = {key: value for key, value in stored.items() if key.startswith("dataset-")}
        self.all = [Dataset(msgspec.msgpack.decode(value, type=DatasetRecord)) for _, value in sorted(self._stored.items())]
        self.by_scope = {scope: dataset for dataset in self.all for scope in dataset.record.scopes}
        releases = [msgspec.msgpack.decode(value, type=Release) for key, value in stored.items() if key.startswith("release-")]
        for dataset in self.all:
            dataset.set_releases(release for release in releases if release.scope in dataset.record.scopes)
        self._next_index = 1 + max((release.index for release in releases), default=0)
        self._writes: list[StoreValue] = []

    def get(self, scope: bytes) -> Dataset:
        """Return the aggregation history of the dataset that the task or study `scope` reads, creating an empty one if necessary."""
        if scope not in self.by_scope:
            self.by_scope[scope] = Dataset(DatasetRecord({scope: ScopeRecord()}))
            self.all.append(self.by_scope[scope])
        return self.by_scope[scope]

    def get_record(self, scope: bytes) -> ScopeRecord:
        return self.get(scope).record.scopes[scope]

    def merge(self, scopes: Iterable[bytes]) -> None:
        """Merge the aggregation histories of tasks or studies that turn out to read the same rows.

        The merged dataset stays protected against differencing attacks if any of its earlier contributions was.
        """
        parts = list(dict.fromkeys(map(self.get, scopes)))
        first, *others = sorted(parts, key=lambda dataset: (not dataset.releases, self.all.index(dataset)))
        stages = {dataset.record.stage for dataset in parts if dataset.releases or dataset.record.stage != "protected"}
        exposed = [d.record.highest for d in parts if d.record.stage != "protected" and "protected" in stages]
        record = first.record
        record.exposed_through = max([*exposed, *(dataset.record.exposed_through for dataset in parts)])
        record.stage = next((stage for stage in ("protected", "waiving", "waived") if stage in stages), "protected")
        for other in others:
            record.scopes |= other.record.scopes
            record.highest = max(record.highest, other.record.highest)
            record.abandoned += other.record.abandoned
            record.renounced += other.record.renounced
            record.is_per_site |= other.record.is_per_site
            record.is_truncated |= other.record.is_truncated
            record.forgotten_through = max(record.forgotten_through, other.record.forgotten_through)
            self.all.remove(other)
        first.revision, first.generation = max(d.revision for d in parts), 1 + max(d.generation for d in parts)
        first.set_releases([release for dataset in parts for release in dataset.releases])
        self.by_scope |= dict.fromkeys(record.scopes, first)

    def add_release(
        self, scope: bytes, view: str, version: Version | None, *, is_correction: bool = False, is_repeatable: bool = True
    ) -> None:
        """Record that the data snapshot with id `view` is included in a secure aggregate of the task or study `scope`.

        `version` identifies all members' combined data, or is None if the owner gave up protection against differencing attacks.
        """
        dataset, encoded = self.get(scope), version.encode() if version is not None else b""
        # Without a version, the order tells which rows a scope released last, so only an immediate repetition is redundant.
        earlier = dataset.releases if version is not None else [release for release in dataset.releases if release.scope == scope][-1:]
        if not is_correction and any((release.view, release.encoded_version) == (view, encoded) for release in earlier):
            return
        if version is not None and (is_correction or version.id not in dataset.versions):
            dataset.record.highest, dataset.generation = max(dataset.record.highest, version.number), dataset.generation + 1
        release = Release(self._next_index, scope, view, encoded, is_correction, is_repeatable)
        self._next_index += 1
        dataset.set_releases([*dataset.releases, release])
        self._writes.append(StoreValue(NAMESPACE, f"release-{release.index}", msgspec.msgpack.encode(release)))

    def remove_releases(self, dataset: Dataset, releases: list[Release]) -> None:
        dataset.set_releases(release for release in dataset.releases if release not in releases)
        self._writes += [StoreValue(NAMESPACE, f"release-{release.index}", None) for release in releases]

    def forget_releases(self, dataset: Dataset, indices: Collection[int]) -> None:
        """Delete releases that the trainer no longer needs, so that the cost of an update does not grow with the history."""
        self._writes += [StoreValue(NAMESPACE, f"release-{release.index}", None) for release in dataset.drop_releases(indices)]

    def take_writes(self) -> list[StoreValue]:
        """Return the database writes for all changes to the datasets' aggregation histories since the last call."""
        stored = {f"dataset-{dataset.id.hex()}": dataset.encode() for dataset in self.all if dataset.is_used}
        changed = [StoreValue(NAMESPACE, key, stored.get(key)) for key in self._stored | stored if stored.get(key) != self._stored.get(key)]
        writes, self._writes, self._stored = [*self._writes, *changed], [], stored
        return writes
