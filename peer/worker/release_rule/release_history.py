"""The record of the rows that a dataset has contributed to secure aggregates (SPEC 10).

Follow one edit on a device whose task has the update policy `batched` and `min_rows` = 20:

1. The task reads 100 training rows. Their hashes form a *view*, A. All 100 rows are new, so A is
   fresh, and it enters *version* 1 together with the fresh views of the other members. `record`
   gives the rows the ids 0 to 99. They form one *block*, because every total holds either all of
   them or none. They also form a *cover*: the rows that made A fresh, and that therefore hide the
   rows of the other members in version 1.
2. The owner edits one value in row 7, and the task reads view B. `resolve` recognizes 99 rows, and
   finds one unknown row. B is not fresh, because 1 is less than 20. It does not repeat A either,
   and the difference between the two totals would reveal the edit. The device holds B back.
3. `find_change` reports one changed row. Without that row, the cover would keep 99 hidden rows,
   which is at least 20 and more than half of it. The owner may therefore approve a *correction*.
4. After the approval, B replaces A in version 1. `record` gives the edited row the id 100. The old
   row 7 and the new row 100 each form an approved block, which can hide no other row. The first
   block now has 99 rows, and its cover counts 99 hidden rows out of 100.
5. The owner appends 25 rows, and the task reads view C, which is fresh. Once enough other members
   have fresh views too, C enters version 2. The 25 rows form a fourth block and a second cover.

The history is built by applying `record` to each release that the core lists. It knows every
released row and its block, but keeps only the recent releases in full. Only those can be repeated,
and the cost of an update does not depend on the number of earlier releases.
`history_checkpoints.py` stores the history, after which older views can be deleted.
"""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Sequence
from dataclasses import astuple, dataclass, field, replace
from typing import Final, NamedTuple

import numpy as np

from ...learning.secagg.table_cell_hashes import Indices
from ..dataset_snapshots import View
from .class_groups import ClassGroups
from .row_blocks import RowBlocks
from .row_changes import (
    FileEdits,
    Mask,
    Selection,
    differ_only_by_task,
    find_altered_rows,
    find_file_edits,
    follows_from,
)
from .row_matching import UNKNOWN, RowMatcher, RowTable, add_table, align_tables
from .series_cells import has_several_series

RECENT_GROUPS: Final = 3
"""Number of recent versions, or selections of rows without a version, that are remembered in
addition to each scope's last one.
"""

RECENT_SCOPES: Final = 8
"""Number of tasks and studies whose last release is remembered."""

RELEASES_PER_SCOPE: Final = 2
"""Number of one scope's releases that are remembered in a version. The last may have been
interrupted.
"""


class Release(NamedTuple):
    """A record that a set of local rows (`view`) was contributed to a secure aggregate.

    `version` identifies all members' combined data. It is empty if the dataset's totals were not
    hidden. `number` orders the releases.
    """

    view: str
    version: bytes
    is_fresh: bool
    is_correction: bool
    number: int


@dataclass(frozen=True, slots=True, eq=False)
class Remembered(Selection):
    """A release with its rows. Releases of the same version, or else of the same rows, have the
    same `group`.
    """

    release: Release
    group: bytes


@dataclass(frozen=True, slots=True, eq=False)
class Candidate(Selection):
    """Rows that a task or study wants to contribute. `new_rows` counts the unknown ones that can
    hide other rows.
    """

    new_rows: int
    is_ambiguous: Mask
    is_duplicate: Mask | None = None


@dataclass(frozen=True, slots=True, eq=False)
class Change:
    """The difference between a candidate and an earlier release. `exposed` holds the ids of the
    known rows that it would reveal.
    """

    exposed: Indices
    edits: FileEdits | None
    counts: RowCounts
    is_mostly_kept: bool


@dataclass(slots=True, eq=False)
class ReleaseHistory:
    """The rows that a dataset has released, their blocks and its recent releases."""

    tables: list[RowTable] = field(default_factory=list)
    blocks: RowBlocks = field(default_factory=RowBlocks)
    remembered: list[Remembered] = field(default_factory=list)

    # Questions

    def find_last(self, scope: bytes) -> Remembered | None:
        return next((each for each in reversed(self.remembered) if each.view.scope == scope), None)

    def resolve(self, view: View) -> Candidate:
        """Recognize the rows of a view."""
        # Each selection of series numbers its own rows, so equal positions in the same file prove
        # nothing.
        has_series = has_several_series(view.names) or any(
            has_several_series(table.cells.names) for table in self.tables
        )
        for earlier in reversed(self.remembered):
            if has_series and earlier.view.id != view.id:
                continue
            if earlier.view.has_same_rows(view):
                return Candidate(view, earlier.ids, 0, np.zeros(len(earlier.ids), dtype=bool))
        rows = RowTable.from_cells(view.cells)
        matcher = RowMatcher(rows)
        last = self.find_last(view.scope)
        if last is not None:
            matcher.match_previous(align_tables([_build_table(last)], rows)[0])
        tables = align_tables(self.tables, rows)
        matcher.match_exactly(tables)
        if matcher.has_unknown_rows and view.cells.source is not None:
            unused = np.delete(np.arange(len(view.cells.source.cells)), view.cells.source.positions)
            matcher.reserve(self.identify_file_rows(view, unused, rows.ids))
        matcher.match_loosely(tables)
        is_new = (rows.ids == UNKNOWN) & ~matcher.is_duplicate
        if self.tables:
            # Minority rows can be subtracted from an update. A first release is no update, so all
            # of its rows count.
            is_new &= ~view.is_minority
        return Candidate(
            view,
            rows.ids,
            int(np.count_nonzero(is_new)),
            matcher.is_ambiguous,
            matcher.is_duplicate,
        )

    def identify_file_rows(self, view: View, positions: Indices, taken: Indices) -> Indices:
        """Return the ids of rows of a view's file that the view does not use. Its own rows have the
        ids `taken`.
        """
        rows = _build_file_table(view, positions)
        matcher = RowMatcher(rows)
        matcher.reserve(taken)
        matcher.match_exactly(self.tables)
        return rows.ids

    def count_divided(self, candidate: Candidate, *, includes_approved: bool = False) -> int:
        """Return the number of known rows that releasing the candidate would hide, which are the
        smaller parts of the blocks that it divides.

        The old and the new values of an edited row are in different blocks, so only the blocks of
        one release may be added up. An ambiguous row may really belong to any block, so each one
        lowers the count.
        """
        parts = self.blocks.count_smaller_parts(candidate.ids, candidate.view.is_minority)
        blocks = [each for each in parts if includes_approved or each not in self.blocks.approved]
        sizes = np.array([parts[block] for block in blocks], dtype=np.intp)
        divided = int(sizes.max(initial=0))
        if len(blocks) > 1:
            for release in self.remembered:
                is_released = np.isin(blocks, self.blocks.block_of[release.ids])
                divided = max(divided, int(sizes[is_released].sum()))
        return max(divided - int(np.count_nonzero(candidate.is_ambiguous)), 0)

    def count_isolable(self, candidate: Candidate) -> int:
        """Return a lower bound on the rows that the candidate's total can isolate together with all
        earlier ones.

        Its new rows and the smaller parts of the blocks that it divides cannot be cancelled. If it
        has neither, it may complete the isolation of any block. For example, removing a batch again
        exposes the edit that this batch has hidden.
        """
        divided = self.count_divided(candidate, includes_approved=True)
        return max(candidate.new_rows, divided) or self.blocks.count_smallest_block()

    def count_in_class(self, candidate: Candidate, base: Remembered | None) -> int:
        """Return a lower bound on the rows that the sum of one class can isolate, or 0 if no such
        sum changes. Every classifier on the dataset counts, because it may repeat the rows.
        """
        selections = (candidate, *self.remembered)
        columns = {name for each in selections for name in each.view.class_columns}
        groups = (ClassGroups(name, self.blocks, self.tables, self.remembered) for name in columns)
        sizes = [each.count_smallest(candidate, base) for each in groups]
        return min(filter(None, sizes), default=0)

    def repeats(
        self,
        candidate: Candidate,
        releases: Sequence[Remembered],
        min_rows: int,
        *,
        hides_totals: bool,
    ) -> bool:
        """Return True if the candidate selects the same rows as one of `releases`, and alters none
        or at least `min_rows` of them.

        The rows may also differ by a correction that the owner has approved for another task or
        study. With `hides_totals`, only another task's ranges and weights may alter rows, because
        an edit or a mapping would single out this device.
        """
        if (candidate.ids == UNKNOWN).any():
            return False
        same = [release for release in releases if self._selects_same_rows(candidate, release)]
        if not same:
            same = self._list_corrected_releases(candidate, releases)
        if not same:
            return False
        alterations = [(release, find_altered_rows(candidate, release)) for release in same]
        for column in {column for _, altered in alterations for column in altered}:
            counts = {
                release: len(altered[column])
                for release, altered in alterations
                if column in altered
            }
            if min(counts.values()) == 0:
                continue
            if min(counts.values()) < min_rows:
                return False
            if hides_totals and not all(
                differ_only_by_task(candidate.view, release.view) for release in counts
            ):
                return False
        return True

    def _selects_same_rows(self, candidate: Candidate, release: Remembered) -> bool:
        return len(candidate.ids) == len(release.ids) and bool(
            np.isin(candidate.ids, release.ids).all()
        )

    def _list_corrected_releases(
        self, candidate: Candidate, releases: Sequence[Remembered]
    ) -> list[Remembered]:
        """Return the releases from which the candidate differs only by another scope's correction,
        provided that it exposes no smaller group than the owner has approved.
        """
        if not self._shares_approved_file(candidate.view):
            return []
        is_known = follows_from(candidate, releases)
        isolable = self.count_isolable(candidate)
        # Compared with another scope's rows, new rows could pass for those of an older approval.
        own = [each for each in releases if each.view.scope == candidate.view.scope]
        corrected = []
        for release in own[-1:] or releases:
            difference = np.setxor1d(candidate.ids, release.ids, assume_unique=True)
            group = self.blocks.find_approved_group(difference)
            if group is None:
                continue
            in_class = self.count_in_class(candidate, release) or isolable
            if is_known or min(isolable, in_class) >= group:
                corrected.append(release)
        return corrected

    def _shares_approved_file(self, view: View) -> bool:
        """Return True if another scope has released the same file as a correction, since this
        scope's last release.
        """
        for earlier in reversed(self.remembered):
            if earlier.view.scope == view.scope:
                return False
            if not earlier.release.is_correction:
                continue
            if earlier.view.snapshot == view.snapshot:
                return True
            edits = find_file_edits(earlier.view, view, self._list_read_columns(view))
            if edits is not None and not len(edits.old) and not len(edits.new):
                return True
        return False

    def find_closest(
        self, candidate: Candidate, releases: Sequence[Remembered]
    ) -> Remembered | None:
        """Return the release that differs from the candidate in the fewest rows, preferring the
        newest.

        Among equals, one that shows a new reading of a column comes first, because the owner must
        be told of that. A reading that any of them has already released is not new. Rows that a
        correction has replaced are passed over, so that a later edit is described as it was made.
        """
        distances = {
            release: len(release.ids) - 2 * np.count_nonzero(np.isin(candidate.ids, release.ids))
            for release in releases
            if self._selects_same_rows(candidate, release) or not _is_replaced(release, releases)
        }
        shortest = min(distances.values(), default=0)
        alterations = {
            release: find_altered_rows(candidate, release)
            for release in distances
            if distances[release] == shortest
        }
        repeated = {
            column
            for altered in alterations.values()
            for column, rows in altered.items()
            if not len(rows)
        }

        def rank(release: Remembered) -> tuple[bool, int]:
            altered = alterations[release]
            return altered.keys() <= repeated, sum(map(len, altered.values()))

        return min(reversed(alterations), key=rank, default=None)

    def find_change(self, candidate: Candidate, base: Remembered | None, min_rows: int) -> Change:
        """Work out what releasing the candidate after `base` would expose.

        Edits of rows that the candidate does not use count too, so that one approval serves every
        task and study on the file.
        """
        in_class = self.count_in_class(candidate, base)
        if base is None:
            return Change(
                candidate.ids[candidate.ids != UNKNOWN],
                None,
                RowCounts(added=len(candidate.ids), in_class=in_class),
                False,
            )
        is_removed = ~np.isin(base.ids, candidate.ids)
        is_added = ~np.isin(candidate.ids, base.ids)
        is_altered = np.zeros(len(candidate.ids), dtype=bool)
        alterations = [rows for rows in find_altered_rows(candidate, base).values() if len(rows)]
        for rows in alterations:
            is_altered[rows] = True
        exposed = [base.ids[is_removed], candidate.ids[is_added | is_altered]]
        edits = find_file_edits(base.view, candidate.view, self._list_read_columns(candidate.view))
        if edits is None:
            counts = count_edits(int(is_removed.sum()), int(is_added.sum()))
            counts = replace(counts, altered=int(is_altered.sum()))
        else:
            was_edited = np.isin(base.view.positions, edits.old)
            is_edited = np.isin(candidate.view.positions, edits.new)
            unused = np.setdiff1d(edits.old, base.view.positions, assume_unique=True)
            exposed += [base.ids[was_edited], self.identify_file_rows(base.view, unused, base.ids)]
            reselected = np.count_nonzero(is_removed & ~was_edited) + np.count_nonzero(
                is_added & ~is_edited
            )
            in_use = count_edits(int(was_edited.sum()), int(is_edited.sum()))
            groups_in_use = filter(None, (in_use.changed, in_use.removed, in_use.added))
            counts = count_edits(len(edits.old), len(edits.new))
            counts = replace(
                counts,
                reselected=int(reselected),
                altered=int(np.count_nonzero(is_altered & ~is_edited)),
                edited_in_use=min(groups_in_use, default=0),
            )
        ids = np.setdiff1d(np.concatenate(exposed), [UNKNOWN])
        counts = replace(counts, left_alone=self.blocks.count_left_alone(ids, min_rows))
        counts = replace(counts, altered_in_column=min(map(len, alterations), default=0))
        if is_removed.any() or is_added.any():
            isolable = self.count_isolable(candidate)
            if isolable < min(min_rows, counts.smallest_group):
                counts = replace(counts, isolable=isolable)
        if in_class < counts.smallest_group:
            counts = replace(counts, in_class=in_class)
        # Rows without a block and approved rows hide nobody, so any number of them may go.
        n_lost = self.blocks.count_hiding(base.ids[is_removed]) + is_altered.sum()
        return Change(ids, edits, counts, bool(2 * n_lost < len(base.ids)))

    def _list_read_columns(self, view: View) -> set[str]:
        return {
            name
            for each in (view, *(release.view for release in self.remembered))
            for name in each.read
        }

    # Updates

    def record(self, release: Release, view: View, min_rows: int) -> None:
        """Add a release of the rows in `view`."""
        self.learn_layouts()
        candidate = self.resolve(view)
        ids = candidate.ids.copy()
        if release.is_correction:
            self._record_correction(candidate, ids, release, min_rows)
        new = self._add_rows(RowTable.from_cells(view.cells), ids)
        minority = ids[view.is_minority]
        self.blocks.set_aside(minority)
        if candidate.is_duplicate is not None and has_several_series(view.names):
            # Tasks with one series each have released these readings under shared ids, so they can
            # be subtracted.
            self.blocks.set_aside(ids[candidate.is_duplicate & (candidate.ids == UNKNOWN)])
        smaller, larger = self.blocks.divide(ids)
        if release.is_fresh and not release.is_correction:
            self._add_covers(
                np.setdiff1d(new, minority, assume_unique=True), smaller, larger, min_rows
            )
        if view.is_compacted:
            self._add_unused_rows(view, ids)
            self.blocks.first_divisible = len(self.blocks)
            return
        group = release.version or hashlib.sha256(np.sort(ids).astype("<i4").tobytes()).digest()
        self.remembered.append(Remembered(view, ids, release, group))
        self._forget_old_releases()

    def absorb(self, other: ReleaseHistory) -> None:
        """Add the rows of another dataset that has turned out to be the same. Their blocks are
        lost, so they can only hide less.
        """
        for table in other.tables:
            rows = RowTable(table.cells, table.read, np.full(len(table), UNKNOWN, dtype=np.intp))
            matcher = RowMatcher(rows)
            tables = align_tables(self.tables, rows)
            matcher.match_exactly(tables)
            matcher.match_loosely(tables)
            self._add_covers(self._add_rows(rows, rows.ids), [], [], 0)
        self.blocks.first_divisible = len(self.blocks)

    def learn_layouts(self) -> None:
        """Store the known rows again if a release shows them under new column names, so that other
        tasks recognize them there too.
        """
        for release in self.remembered:
            layouts = {table.source_names for table in self.tables}
            if release.view.source_names and not any(
                set(release.view.source_names) <= set(names) for names in layouts
            ):
                add_table(self.tables, _build_table(release))

    def _add_rows(self, rows: RowTable, ids: Indices) -> Indices:
        """Give the unknown rows among `ids` a new block, in place, and return their ids."""
        unknown = np.flatnonzero(ids == UNKNOWN)
        is_new_layout = not any(
            set(rows.source_names) <= set(table.source_names) for table in self.tables
        )
        ids[unknown] = self.blocks.add_rows(len(unknown))
        table = RowTable(rows.cells, rows.read, ids.copy())
        add_table(self.tables, table if is_new_layout else table.take(unknown))
        return ids[unknown]

    def _add_unused_rows(self, view: View, ids: Indices) -> None:
        """Count the rest of a view's file as released. The release whose record was lost may have
        selected other rows.
        """
        if view.cells.source is None:
            return
        unused = np.setdiff1d(np.arange(len(view.cells.source.cells)), view.positions)
        self._add_rows(_build_file_table(view, unused), self.identify_file_rows(view, unused, ids))

    def _add_covers(
        self, new: Indices, smaller: list[int], larger: list[int], min_rows: int
    ) -> None:
        """Record which rows made a snapshot fresh: its new rows if they suffice, and otherwise
        either part of the divided blocks.
        """
        covers = [smaller, larger]
        if len(new) >= min_rows or not smaller:
            covers = [self.blocks.list_blocks(new)]
        for cover in covers:
            if cover:
                self.blocks.add_cover(cover)

    def _record_correction(
        self, candidate: Candidate, ids: Indices, release: Release, min_rows: int
    ) -> None:
        """Move the rows that a correction exposes into approved blocks. Its new and edited rows get
        their ids, in place.
        """
        releases = [
            each
            for each in self.remembered
            if not release.version or each.release.version == release.version
        ]
        base = self.find_closest(candidate, releases)
        change = self.find_change(candidate, base, min_rows)
        view = candidate.view
        exposed = [change.exposed]
        if change.edits is not None and base is not None:
            # An edited row gets an id of its own, so that the approval does not extend to its next
            # edit.
            ids[np.isin(view.positions, change.edits.new) & np.isin(ids, base.ids)] = UNKNOWN
            unused = np.setdiff1d(change.edits.new, view.positions)
            unused_ids = self.identify_file_rows(view, unused, ids)
            exposed.append(self._add_rows(_build_file_table(view, unused), unused_ids))
        exposed.append(self._add_rows(RowTable.from_cells(view.cells), ids))
        # The forms of earlier versions lacked these counts, and their approvals are replayed too.
        named = replace(change.counts, isolable=0, in_class=0)
        self.blocks.approve(np.concatenate(exposed), named.smallest_group)

    def _forget_old_releases(self) -> None:
        newest_first = self.remembered[::-1]
        last_by_scope: dict[bytes, bytes] = {}
        for release in newest_first:
            last_by_scope.setdefault(release.view.scope, release.group)
        groups = set(list(dict.fromkeys(release.group for release in newest_first))[:RECENT_GROUPS])
        groups.update(list(last_by_scope.values())[:RECENT_SCOPES])
        counts: Counter[tuple[bytes, bytes]] = Counter()
        kept = []
        for release in newest_first:
            counts[release.group, release.view.scope] += 1
            if (
                release.group in groups
                and counts[release.group, release.view.scope] <= RELEASES_PER_SCOPE
            ):
                kept.append(release)
        self.remembered = kept[::-1]


def _is_replaced(release: Remembered, releases: Sequence[Remembered]) -> bool:
    """Return True if the same scope has made a correction since `release`."""
    return any(
        later.release.is_correction and later.view.scope == release.view.scope
        for later in releases[releases.index(release) + 1 :]
    )


def _build_table(selection: Selection) -> RowTable:
    rows = RowTable.from_cells(selection.view.cells)
    return RowTable(rows.cells, rows.read, selection.ids)


def _build_file_table(view: View, positions: Indices) -> RowTable:
    source = view.cells.source
    assert source is not None
    return RowTable(
        source.cells.take(positions), source.read, np.full(len(positions), UNKNOWN, dtype=np.intp)
    )


@dataclass(frozen=True, slots=True)
class RowCounts:
    """How many rows a correction would expose, by cause.

    `changed`, `removed` and `added` count edits of the file. `reselected` rows are used by only one
    of two analyses, and `altered` rows are read differently. `left_alone` is the size of the
    smallest group of other rows that the correction would leave on its own. `altered_in_column` is
    the smallest number of rows that differ in any one column, whose totals can be compared
    separately. `edited_in_use` is the smallest nonzero number of changed, removed or added rows
    among those that this task or study sums. Unlike the first three counts, it omits held-out rows.
    `isolable` is set if older totals may narrow the exposure to fewer rows than all other counts,
    and `in_class` if the sum of one class may narrow it further.
    """

    changed: int = 0
    removed: int = 0
    added: int = 0
    reselected: int = 0
    altered: int = 0
    left_alone: int = 0
    altered_in_column: int = 0
    edited_in_use: int = 0
    isolable: int = 0
    in_class: int = 0

    @property
    def smallest_group(self) -> int:
        return min(filter(None, astuple(self)), default=0)


def count_edits(removed: int, added: int) -> RowCounts:
    """Count a removed row and an added row as one changed row."""
    changed = min(removed, added)
    return RowCounts(changed, removed - changed, added - changed)
