"""A site of `file_differencing_check.py`: one CSV file, read and compared by the production code,
and a record of what was summed.
"""

from __future__ import annotations

from pathlib import Path
from random import Random
from typing import Any, Final, NamedTuple

import numpy as np

from peer.core.release_rule.checked_release import check_and_record
from peer.core.release_rule.jobs import RowsCompared
from peer.core.release_rule.ledger import DatasetTable
from peer.core.release_rule.scope_state import ComparisonKey, ScopeState
from peer.core.studies.jobs import ReadStudyRows, StudyFile
from peer.worker.dataset_snapshots import get_store
from peer.worker.release_rule.jobs import compare_rows
from peer.worker.studies import run_study_job
from peer.worker.task_snapshots import open_split
from protocol.cards.tasks import Task
from protocol.membership.identity import PeerId
from protocol.release_rule.comparison import Comparison
from protocol.release_rule.plans import Permit
from protocol.release_rule.statements import Stage, Status
from protocol.release_rule.waivers import WaiverGraph
from protocol.studies.study_definition import StudyCard

from ..peer.worker.job_builders import build_comparison
from .file_analyses import MIN_ROWS, Analysis

MISSING: Final = -1000.0
"""Stands for a missing value in `Summed`, where it must equal itself."""

Summed = dict[float, dict[str, float]]
"""The values that a site adds to a total, by row and column."""


class Row(NamedTuple):
    """One line of a site's file. `u` is unique, and the second target `z` is sometimes empty."""

    u: float
    age: int
    bmi: float
    weight: int
    ward: str
    y: float
    z: int | str


class FileSite:
    """A device with one CSV file, of which it keeps every revision, and with the production
    ledger.
    """

    def __init__(
        self, number: int, folder: Path, random: Random, policy: str, unlabelled_share: float
    ) -> None:
        self.number = number
        self.peer = PeerId(bytes([number + 1]) * 32)
        self.states: dict[bytes, ScopeState] = {}
        self.approved: set[float] = set()
        """The rows whose exposure the owner has approved."""
        self.edited: set[float] = set()
        self.minority: set[float] = set()
        """The rows that the site has contributed to a task with several targets with other labels
        than most of its rows.
        """
        self._contributions: list[tuple[list[Row], Summed]] = []
        self._folder = folder
        self._random = random
        self._home = folder / f"home-{number}"
        self._store = get_store(str(self._home / "snapshots"))
        self._datasets = DatasetTable({})
        self.dataset = self._datasets.get(bytes(32))
        if policy == "per-site":
            self.dataset.record.stage = Stage.WAIVED
            self.dataset.record.is_per_site = True
        self._files: dict[str, list[Row]] = {}
        self._snapshots: dict[str, list[Row]] = {}
        self._drawn = 0
        self._unlabelled_share = unlabelled_share
        self._write([self._draw_row() for _ in range(random.choice((12, 30, 30)))])

    def edit(self, *, add: int = 0, remove: int = 0, change: int = 0) -> None:
        rows = list(self._files[self.path])
        for _ in range(min(remove, len(rows) - 3 * MIN_ROWS)):
            del rows[self._random.randrange(len(rows))]
        for index in self._random.sample(range(len(rows)), change):
            rows[index] = rows[index]._replace(age=self._random.randint(20, 90))
            self.edited.add(rows[index].u)
        rows += [self._draw_row() for _ in range(add)]
        self._write(rows)

    def compare(self, analysis: Analysis) -> ScopeState:
        """Read the current file for a task or study, and compare its rows with the earlier
        releases.
        """
        scope = analysis.terms.scope
        if scope not in self.states:
            self._datasets.merge([self.dataset.id, scope])
            self.states[scope] = ScopeState(self.peer, analysis.terms, self._datasets)
            self.states[scope].status = Status.READY
        state = self.states[scope]
        state.view = self._open(analysis)
        self._snapshots[self._store.views[state.view].snapshot] = self._files[self.path]
        releases = [release.describe(self.peer) for release in self.dataset.releases]
        job = build_comparison(
            state.view,
            list(self.dataset.record.scopes),
            releases,
            min_rows=MIN_ROWS,
            is_per_site=self.dataset.wants_local_rule,
        )
        result = compare_rows(self._store, job)
        is_compared = isinstance(result, RowsCompared)
        state.comparison = result.comparison if is_compared else Comparison()
        state.compared = ComparisonKey(state.view, self.dataset.revision)
        if is_compared and result.must_reload:
            return self.compare(analysis)
        return state

    def contribute(
        self, analysis: Analysis, permit: Permit, graph: WaiverGraph
    ) -> tuple[Any, Summed]:
        """Check and record a release. Return the task's split or the study's frame that the permit
        names, and the values that it sums.
        """
        state = self.states[analysis.terms.scope]
        data = self._store.load(permit.view)
        summed = _list_values(analysis.card, data)
        file = self._snapshots[self._store.views[permit.view].snapshot]
        earlier = len(self.dataset.releases)
        check_and_record(state, permit, permit.members, graph, {})
        is_correction = any(release.is_correction for release in self.dataset.releases[earlier:])
        if is_correction and state.record.correctable_view == permit.view:
            self._note_approval(file, summed, permit, state.comparison)
        if "several targets" in analysis.options:
            self.minority |= _find_minority_rows(summed)
        self._contributions.append((file, summed))
        return data, summed

    def _open(self, analysis: Analysis) -> str:
        """Take a snapshot of the current file, and return the id of the analysis's view of it."""
        scope = analysis.terms.scope
        settings = {**analysis.settings[self.number], "source": self.path}
        if isinstance(analysis.card, Task):
            settings["plans"] = str(self._folder / f"splits-{self.number}.json")
            return open_split(self._store, scope, analysis.card, settings)[1]
        job = ReadStudyRows(analysis.card.encode(), StudyFile(self.path, settings["map"]))
        return run_study_job(job, scope, {}, str(self._home))[1].view

    def _note_approval(
        self, file: list[Row], summed: Summed, permit: Permit, comparison: Comparison
    ) -> None:
        """Exempt the rows that the owner was told about: the differences from an earlier
        contribution, if the request counted them.
        """
        if permit.version is not None:
            counts = comparison.correctable[permit.version.id]
        else:
            assert comparison.site is not None
            counts = comparison.site.change or {}
        shown = (
            2 * counts["changed"]
            + counts["removed"]
            + counts["added"]
            + counts["reselected"]
            + counts["altered"]
        )
        for earlier_file, earlier in self._contributions or [([], {})]:
            rows = {row.u for row in set(file) ^ set(earlier_file)}
            rows.update(summed.keys() ^ earlier.keys())
            rows.update(*find_altered(summed, earlier).values())
            if len(rows - self.approved) <= shown:
                self.approved |= rows

    def _draw_row(self) -> Row:
        random = self._random
        self._drawn += 1
        age = random.randint(20, 90)
        slope = 1 if self.number % 2 else -1  # The sites form two clusters.
        return Row(
            u=self._drawn + 0.5,
            age=age,
            bmi=random.randint(170, 350) / 10,
            weight=random.choices((1, 2, 0), (18, 1, 1))[0],
            ward=f"W{random.randrange(12)}",
            y=slope * age + random.random(),
            z="" if random.random() < self._unlabelled_share else random.randint(0, 99),
        )

    def _write(self, rows: list[Row]) -> None:
        self.path = str(self._folder / f"{self.number}-{len(self._files)}.csv")
        self._files[self.path] = rows
        lines = [",".join(map(str, row)) for row in (Row._fields, *rows)]
        Path(self.path).write_text("\n".join(lines) + "\n")


def _list_values(card: Task | StudyCard, data: Any) -> Summed:
    """Return the values that a task's training rows or a study's frame add to a total. A row
    without weight adds nothing.
    """
    if isinstance(card, Task):
        rows = data.train
        columns = {column.name: rows.X[:, index] for index, column in enumerate(card.columns)}
        labels = rows.targets.T if rows.targets is not None else [rows.y]
        for target, values in zip((card.target, *(card.extra_targets or ())), labels, strict=True):
            columns[target.name] = values
        columns["weight"] = rows.weights
    else:
        columns = {**data.values, "weight": np.ones(len(data))}
    filled = {name: np.nan_to_num(values, nan=MISSING).tolist() for name, values in columns.items()}
    summed = {}
    for index, row in enumerate(filled["u"]):
        if filled["weight"][index]:
            summed[row] = {name: values[index] for name, values in filled.items()}
    return summed


def _find_minority_rows(summed: Summed) -> set[float]:
    """Return the rows without `z`, or those with it if they are fewer. A site that withholds the
    column therefore has none.
    """
    unlabelled = {row for row, values in summed.items() if values["z"] == MISSING}
    labelled = summed.keys() - unlabelled
    return min(unlabelled, labelled, key=len)


def find_altered(first: Summed, second: Summed) -> dict[str, set[float]]:
    """Return, for each column, the rows to which two contributions give different values."""
    altered: dict[str, set[float]] = {}
    for row in first.keys() & second.keys():
        for column in first[row].keys() & second[row].keys():
            if first[row][column] != second[row][column]:
                altered.setdefault(column, set()).add(row)
    return altered
