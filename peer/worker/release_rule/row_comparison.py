"""The comparison of a view with its dataset's history, from which the core decides what the device
offers (SPEC 10.2 and 10.6).
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict, replace

import numpy as np

from protocol.release_rule.comparison import Comparison, LocalRuleOutcome

from ..dataset_snapshots import SnapshotStore, View
from .log_progress import find_log_progress
from .release_history import Candidate, ReleaseHistory, Remembered


class RowComparison:
    """Compares the `current` rows of a task or study with everything that its dataset has
    released. `predecessors` are the earlier revisions to which a task has only added classes.
    """

    def __init__(
        self,
        store: SnapshotStore,
        history: ReleaseHistory,
        current: View,
        min_rows: int,
        predecessors: Sequence[bytes] = (),
    ) -> None:
        self._store = store
        self._history = history
        self._min_rows = min_rows
        self._view = current
        self._restore_sources()
        self._current = history.resolve(current)
        self._inherited = self._inherit_release(predecessors)

    def compare(self, *, is_per_site: bool) -> Comparison:
        """Return the comparison. With `is_per_site`, it includes the outcome under that policy."""
        view = self._view
        own = [
            release.view for release in self._history.remembered if release.view.scope == view.scope
        ]
        equal = [other.id for other in own if other.id == view.id or other.cells.equals(view.cells)]
        is_fresh = not equal and self._count_hidden() >= self._min_rows
        report = Comparison(False, equal)
        report.inherited = [each.id for each in self._inherited.values()]
        # This also applies with `is_per_site`, because other devices rely on these rows until the
        # waiver is in effect.
        if not self._uncovers_others():
            report.is_fresh = is_fresh
            by_version: dict[bytes, list[Remembered]] = {}
            for release in self._history.remembered:
                if release.release.version:
                    by_version.setdefault(release.release.version, []).append(release)
            for version, releases in by_version.items():
                self._compare_version(version, releases, report)
        if is_per_site:
            report.site = self._apply_local_rule(is_fresh)
        return report

    def lacks_rows_of(self, release: Remembered) -> bool:
        """Return True if some rows of a release have since been deleted or edited."""
        return not np.isin(release.ids, self._current.ids).all()

    def _uncovers_others(self) -> bool:
        """Return True if the minority rows, which members could subtract, are nearly all that hides
        other devices in a version.
        """
        minority = self._current.ids[self._view.is_minority]
        last = self._history.find_last(self._view.scope)
        if last is not None and len(minority):
            # The task has already summed these rows by their labels.
            minority = np.setdiff1d(minority, last.ids)
        return not self._history.blocks.may_set_aside(minority, self._min_rows)

    def _count_hidden(self) -> int:
        """Return the number of rows that no combination of the current rows with earlier releases
        could cancel.
        """
        current = self._current
        last = self._history.remembered[-1].view if self._history.remembered else None
        if last is None or last.source_names or not self._view.source_names:
            # An edited row is both a new row and a removed one, so adding the two counts could
            # count it twice.
            return max(current.new_rows, self._history.count_divided(current))
        # Only the encoded values of the last release are known, and another range or mapping would
        # make its rows look new.
        if last.snapshot == self._view.snapshot:
            return min(current.new_rows, len(self._view.cells) - len(last.cells))
        earlier = self._store.derive(self._view.scope, last)
        if earlier is None:
            return current.new_rows
        return min(
            current.new_rows,
            len(self._view.cells) - self._view.cells.count_shared_rows(earlier.cells),
        )

    def _restore_sources(self) -> None:
        """Add the file's values to the views that release 0.3.0 stored, for as long as their copies
        exist.
        """
        history = self._history
        for index, release in enumerate(history.remembered):
            if self._view.source_names and not release.view.source_names:
                history.remembered[index] = replace(
                    release, view=self._store.restore_source(release.view.id, self._view)
                )
        history.learn_layouts()

    # Versions, for a dataset whose totals are hidden

    def _compare_version(
        self, version: bytes, releases: Sequence[Remembered], report: Comparison
    ) -> None:
        history = self._history
        previous = self._find_previous(releases, hides_totals=True)
        if history.repeats(self._current, releases, self._min_rows, hides_totals=True):
            # Prefer the released snapshot, since its test rows are unchanged too.
            if previous is not None and previous.cells.equals(self._view.cells):
                report.unchanged[version] = previous.id
            else:
                report.unchanged[version] = self._view.id
            return
        if previous is not None:
            report.copies[version] = previous.id
            if self._only_adds_to(previous):
                report.appended[version] = len(self._view.cells) - len(previous.cells)
        change = history.find_change(
            self._current, history.find_closest(self._current, releases), self._min_rows
        )
        if change.is_mostly_kept and history.blocks.may_expose(change.exposed, self._min_rows):
            report.correctable[version] = asdict(change.counts)

    # The local rule, for a dataset whose totals may be known

    def _apply_local_rule(self, is_fresh: bool) -> LocalRuleOutcome:
        """Decide which rows may be released without the owner's approval: those that are fresh or
        repeat a release.
        """
        history = self._history
        outcome = LocalRuleOutcome(self._view.id)
        if is_fresh or history.repeats(
            self._current, history.remembered, self._min_rows, hides_totals=False
        ):
            return outcome
        previous = self._find_previous(history.remembered, hides_totals=False)
        outcome.view = previous.id if previous is not None else None
        if previous is not None and self._only_adds_to(previous):
            outcome.waiting_rows = len(self._view.cells) - len(previous.cells)
        base = history.find_closest(self._current, history.remembered)
        outcome.change = asdict(history.find_change(self._current, base, self._min_rows).counts)
        outcome.needs_all = previous is None and base is not None and self._leaves_out_few(base)
        return outcome

    def _leaves_out_few(self, base: Remembered) -> bool:
        """Return True if the scope is new, and its few test rows include some that were released
        together with its training rows.
        """
        source = self._view.cells.source
        if (
            source is None
            or self._history.find_last(self._view.scope) is not None
            or len(source.held_out) >= self._min_rows
        ):
            return False
        test_ids = self._history.identify_file_rows(self._view, source.held_out, self._current.ids)
        return bool(np.isin(test_ids, base.ids).any())

    # Earlier rows

    def _inherit_release(self, predecessors: Sequence[bytes]) -> dict[str, View]:
        """Map the view that a predecessor released last to this scope's view of the same input.

        The result is empty once the scope has a release of its own, or if the kept copy now yields
        other rows.
        """
        views = (release.view for release in reversed(self._history.remembered))
        base = next((view for view in views if view.scope in predecessors), None)
        if base is None or self._history.find_last(self._view.scope) is not None:
            return {}
        derived = self._store.derive(self._view.scope, base)
        if derived is None or not derived.cells.equals(base.cells):
            return {}
        return {base.id: derived}

    def _find_previous(self, releases: Sequence[Remembered], *, hides_totals: bool) -> View | None:
        """Return the scope's rows in a kept copy of the file, if they repeat one of `releases`.

        Rows that have since been changed or removed may stay in a task that has released them, but
        they enter no other. The exception is the oldest end of a log, so that all running tasks can
        repeat a version while the log moves on.
        """
        scope = self._view.scope
        newest_first = [self._inherited.get(each.view.id, each.view) for each in reversed(releases)]
        own = next((view for view in newest_first if view.scope == scope), None)
        for base in newest_first:
            derived = (
                self._store.derive(scope, base) if base.snapshot in self._store.copies else None
            )
            if derived is not None and (
                self._only_adds_to(derived) or self._continues_log(derived)
            ):
                candidate = self._resolve(derived)
                if self._history.repeats(
                    candidate, releases, self._min_rows, hides_totals=hides_totals
                ):
                    return derived
            if base is own:
                break  # An older snapshot would set the scope back.
        return own if own is not None and own.snapshot in self._store.copies else None

    def _resolve(self, view: View) -> Candidate:
        return self._current if view.id == self._view.id else self._history.resolve(view)

    def _continues_log(self, earlier: View) -> bool:
        if self._history.find_last(self._view.scope) is None:
            return False
        progress = find_log_progress(earlier, self._view)
        return progress is not None and progress.kept > 0

    def _only_adds_to(self, earlier: View) -> bool:
        return self._view.cells.contains(earlier.cells) or self._extends_file_of(earlier)

    def _extends_file_of(self, earlier: View) -> bool:
        """Return True if the file has gained training rows, and its owner has changed nothing else.

        The earlier rows can still be encoded differently, because whether a value is clipped as an
        outlier depends on the whole column.
        """
        ours = self._view.cells.source
        theirs = earlier.cells.source
        if ours is None or theirs is None or self._view.mapping != earlier.mapping:
            return False
        if self._view.names != earlier.names or len(ours.positions) <= len(theirs.positions):
            return False
        return ours.cells.take(ours.positions).contains(theirs.cells.take(theirs.positions))
