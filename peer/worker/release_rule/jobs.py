"""The trainer's jobs for the release rule, which compare a dataset with the rows that it has
released.
"""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path

import msgspec

from protocol.release_rule.comparison import Comparison

from ...core.jobs import JobDone, JobResult
from ...core.release_rule.jobs import CompareRows, DeleteCopies, RelatedScopes, RowsCompared
from ...learning.errors import DataError
from ...learning.secagg.table_cell_hashes import Cells
from ..dataset_snapshots import REREAD_ADVICE, SnapshotStore, View, compute_view_id, get_store
from ..last_reads import LastReads, get_last_reads
from .history_checkpoints import HistoryTracker, read_released_rows, track_history
from .log_progress import find_log_progress
from .release_history import Release
from .row_comparison import RowComparison
from .series_cells import align_readings


def run_in_home(job: CompareRows | DeleteCopies, home: str) -> JobResult:
    """Run a job on the dataset snapshots in the peer's home folder."""
    folder = str(Path(home, "snapshots"))
    if isinstance(job, CompareRows):
        job = keep_last_reads(job, get_last_reads(folder))
    return run_ledger_job(get_store(folder), job)


def keep_last_reads(job: CompareRows, last_reads: LastReads) -> CompareRows:
    """Count the views on which tasks may fall back as in use.

    After a restart, a task whose file is unusable needs its last rows before the core knows their
    view.
    """
    in_use = [*job.in_use, *last_reads.list_views(excluded=job.retired)]
    return msgspec.structs.replace(job, in_use=in_use)


def run_ledger_job(store: SnapshotStore, job: CompareRows | DeleteCopies) -> JobResult:
    """Run a job on a store of snapshots. Raises DataError."""
    if isinstance(job, CompareRows):
        return compare_rows(store, job)
    snapshots = {view.snapshot for view in store.views.values() if view.scope in job.scopes}
    snapshots -= {view.snapshot for view in store.views.values() if view.scope in job.spared}
    store.delete_copies(snapshots & store.copies)
    return JobDone()


def compare_rows(store: SnapshotStore, job: CompareRows) -> RowsCompared | RelatedScopes:
    """Report how a dataset differs from its previously aggregated rows. Raises DataError if its
    snapshot is missing.
    """
    scopes = list(job.scopes)
    current = store.views.get(job.view)
    if current is None:
        raise DataError("The snapshot of the rows is missing.", REREAD_ADVICE)
    min_rows = job.min_rows
    releases = [Release(*fields) for fields in job.releases]
    if related := find_related_scopes(store, current, scopes, min_rows, is_new=not releases):
        return RelatedScopes(related)
    tracker = track_history(store, scopes, releases, current, min_rows)
    predecessors = [old for old, new in job.successors.items() if new == current.scope]
    rows = RowComparison(store, tracker.history, current, min_rows, predecessors)
    comparison = rows.compare(is_per_site=job.is_per_site)
    kept = _select_copies(tracker, job)
    _prune(store, tracker, current, kept, job)
    if _offers_deleted_copy(store, comparison, current):
        comparison = rows.compare(is_per_site=job.is_per_site)
    needs_all = comparison.site is not None and comparison.site.needs_all
    must_reload = needs_all and not store.is_unsplit(current.scope)
    if must_reload:
        store.mark_unsplit(current.scope)
    last = tracker.history.find_last(current.scope)
    progress = None
    has_lost_rows = False
    if last is not None and not comparison.equal:
        progress = find_log_progress(last.view, current)
        has_lost_rows = rows.lacks_rows_of(last)
    forgettable = tracker.included.difference(each.release for each in tracker.history.remembered)
    former_views = {
        scope: compute_view_id(scope, current.snapshot, current.cells) for scope in job.approvers
    }
    return RowsCompared(
        comparison=comparison,
        has_copy=not kept.isdisjoint(store.copies),
        has_current_copy=current.snapshot in store.copies,
        forgettable=[release.number for release in releases if release in forgettable],
        progress=progress,
        must_reload=must_reload,
        has_lost_rows=has_lost_rows,
        former_views=former_views,
    )


def _select_copies(tracker: HistoryTracker, job: CompareRows) -> set[str]:
    """Return the snapshots on which a task or study may have to fall back: the last released one,
    and the last of each active scope.
    """
    protected = [
        each.view for each in tracker.history.remembered if each.release.version or job.is_per_site
    ]
    last_by_scope = {job.successors.get(view.scope, view.scope): view for view in protected}
    active = [view.snapshot for scope, view in last_by_scope.items() if scope not in job.retired]
    return {*active, *(view.snapshot for view in protected[-1:])}


def _offers_deleted_copy(store: SnapshotStore, comparison: Comparison, current: View) -> bool:
    """Return True if a comparison names earlier rows that can no longer be loaded."""
    offered = {*comparison.unchanged.values(), *comparison.copies.values()}
    if comparison.site is not None and comparison.site.view is not None:
        offered.add(comparison.site.view)
    offered.discard(current.id)
    return any(
        view not in store.views or store.views[view].snapshot not in store.copies
        for view in offered
    )


def _prune(
    store: SnapshotStore,
    tracker: HistoryTracker,
    current: View,
    kept: set[str],
    job: CompareRows,
) -> None:
    """Delete the views and copies that can no longer enter an aggregate, and that the history does
    not need.
    """
    scopes = set(job.scopes)
    for scope, view_id in job.idle.items():
        store.opened[scope] = [key for key in store.opened.get(scope, ()) if key != view_id]
    for scope in job.replaced:
        store.opened.pop(scope, None)
    opened = store.opened.setdefault(current.scope, [current.id])
    if current.id in opened:
        del opened[: opened.index(current.id)]
    live = {
        current.id,
        *job.in_use,
        *(key for keys in store.opened.values() for key in keys),
    }
    needed = live | tracker.needed_views
    for view in list(store.views.values()):
        if view.scope in scopes and view.id not in needed and view.snapshot not in kept:
            store.delete_view(view.id)
    in_use = {
        view.snapshot
        for view in store.views.values()
        if view.scope not in scopes or view.id in live
    }
    store.delete_copies(store.copies - in_use - kept)


def find_related_scopes(
    store: SnapshotStore, current: View, known: Collection[bytes], min_rows: int, *, is_new: bool
) -> list[bytes]:
    """Return the ids of the tasks and studies that use the same data file as the rows in `current`,
    or overlapping rows.

    Ids in `known` are omitted. A dataset that `is_new` is also compared with all rows that the
    other datasets have ever released.
    """
    related: set[bytes] = set()
    for view in store.views.values():
        if view.scope in known or view.scope in related:
            continue
        is_same_file = view.origin == current.origin or view.snapshot == current.snapshot
        if is_same_file or _views_overlap(current, view, min_rows):
            related.add(view.scope)
    for scope in store.list_histories() if is_new else ():
        if scope not in known and any(
            _overlap(current.cells, rows, min_rows) for rows in read_released_rows(store, scope)
        ):
            related.add(scope)
    return sorted(related)


def _views_overlap(ours: View, theirs: View, min_rows: int) -> bool:
    our_source = ours.cells.source
    their_source = theirs.cells.source
    if _overlap(ours.cells, theirs.cells, min_rows):
        return True
    if our_source is None or their_source is None or ours.source_names != theirs.source_names:
        return False
    return _overlap(our_source.cells, their_source.cells, min_rows)


def _overlap(ours: Cells, theirs: Cells, min_rows: int) -> bool:
    """Return True if two tables of hashed values share at least `min_rows` rows, or at least half
    of the rows of `theirs`.

    Return False if their common columns are too few to identify a row.
    """
    theirs = align_readings(theirs, ours.names)
    shared = set(ours.names) & set(theirs.names)
    if not shared or not theirs:
        return False
    if len(shared) < min(len(ours.names), len(theirs.names)) and not theirs.is_identified_by(
        shared
    ):
        return False
    return theirs.count_shared_rows(ours) >= min(min_rows, len(theirs) / 2)
