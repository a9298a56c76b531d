"""A randomized check of the release rule on what is really summed, starting from CSV files.

Tasks and studies read each site's file with random ranges, mappings, holdouts, test files, weights, targets and columns, and some sum
over subsets of sites. The production code reads the files, compares the rows, plans and issues permits. The check then loads the arrays
that a permit would sum, and follows each row by its value in the column `u`, which is unique and never transformed.

    batched     No combination of totals involves only one site's rows.
    per-site    No combination of a site's totals involves fewer than `min_rows` of its rows, and no site waits for another's owner.
    both        Two totals over the same rows give another value to none or at least `min_rows` of a site's rows.

Rows whose exposure the owner approved are exempt. Run it with `python -m scenarios.sim.study_privacy_soak files FIRST_SEED COUNT`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from typing import Any, Final, cast

import numpy as np

from peer.core.disclosure_ledger.dataset_history import DatasetTable
from peer.core.disclosure_ledger.task_state import Permit, ScopeState
from peer.core.events import TaskId
from peer.learning.encoded_dataset import WEIGHT_KEY
from peer.worker.aggregated_row_comparison import run_ledger_job
from peer.worker.dataset_snapshots import get_store
from peer.worker.studies import run_job
from peer.worker.task_snapshots import open_split
from protocol.exchange import Epoch
from protocol.identity import PeerId
from protocol.secagg.differencing_protection import Absences, Plan, ReleasePlanner, Terms
from protocol.secagg.participation_records import get_owner
from protocol.secagg.privacy_waivers import WaiverGraph
from protocol.studies.queries import StudyColumn
from protocol.studies.study_definition import StudyCard
from protocol.task_drafts import draft_task
from protocol.tasks import Column, Target, Task, Thresholds

from .differencing_attacks import ExposureChecker, ObservedSession
from .lifecycle_soak import InvariantViolation
from .row_isolation import count_isolated_rows

STEPS: Final = 9
QUORUM: Final = 3
MIN_ROWS: Final = 4
HEADER: Final = ("u", "age", "bmi", "weight", "y", "z")

Row = tuple[object, ...]
Summed = dict[float, dict[str, float]]
"""The values that a site adds to a total, by row and column."""


@dataclass(frozen=True, slots=True)
class Analysis:
    """A task or study, and the settings with which each site reads its file for it."""

    terms: Terms
    card: Task | StudyCard
    settings: list[dict[str, Any]]


class FileSite:
    """A device with one CSV file, of which it keeps every revision, and with the production ledger."""

    def __init__(self, number: int, folder: Path, random: Random, policy: str) -> None:
        self.number = number
        self.peer = PeerId(bytes([number + 1]) * 32)
        self.states: dict[bytes, ScopeState] = {}
        self.approved: set[float] = set()
        self.edited: set[float] = set()
        self.contributions: list[tuple[list[Row], Summed]] = []
        self._folder = folder
        self._random = random
        self._home = folder / f"home-{number}"
        self._store = get_store(str(self._home / "snapshots"))
        self._datasets = DatasetTable({})
        self.dataset = self._datasets.get(bytes(32))
        if policy == "per-site":
            self.dataset.record.stage = "waived"
            self.dataset.record.is_per_site = True
        self._files: dict[str, list[Row]] = {}
        self._snapshots: dict[str, list[Row]] = {}
        self._drawn = 0
        self._write(self._draw_rows(random.choice((12, 30, 30))))

    def edit(self, add: int, remove: int, change: int) -> None:
        rows = list(self._files[self.path])
        for _ in range(min(remove, len(rows) - 3 * MIN_ROWS)):
            del rows[self._random.randrange(len(rows))]
        for index in self._random.sample(range(len(rows)), change):
            rows[index] = (rows[index][0], self._random.randint(20, 90), *rows[index][2:])
            self.edited.add(cast(float, rows[index][0]))
        self._write(rows + self._draw_rows(add))

    def compare(self, analysis: Analysis) -> ScopeState:
        """Read the current file for a task or study, and compare its rows with the earlier releases."""
        scope = analysis.terms.scope
        if scope not in self.states:
            self._datasets.merge([self.dataset.id, scope])
            self.states[scope] = ScopeState(self.peer, analysis.terms, self._datasets)
            self.states[scope].status = "ready"
        state = self.states[scope]
        settings = {**analysis.settings[self.number], "source": self.path}
        if isinstance(analysis.card, Task):
            state.view = open_split(self._store, scope, analysis.card, settings)[1]
        else:
            state.view = run_job("studies.read", scope, {**settings, "home": str(self._home), "card": analysis.card.encode()}, {})[1][
                "view"
            ]
        self._snapshots[self._store.views[state.view].snapshot] = self._files[self.path]
        job: dict[str, Any] = {
            "view": state.view,
            "scopes": list(self.dataset.record.scopes),
            "min_rows": MIN_ROWS,
            "in_use": [],
            "idle": {},
            "retired": [],
        }
        job |= {
            "releases": [release.describe(self.peer) for release in self.dataset.releases],
            "is_per_site": self.dataset.wants_local_rule,
        }
        state.report = run_ledger_job(self._store, "ledger.compare", job)
        state.compared = state.view, self.dataset.revision
        return self.compare(analysis) if state.report.get("must_reload") else state

    def contribute(self, analysis: Analysis, permit: Permit) -> Summed:
        """Record a release, and return the values that it sums."""
        state = self.states[analysis.terms.scope]
        summed = _list_values(analysis.card, self._store.load(permit.view))
        file = self._snapshots[self._store.views[permit.view].snapshot]
        is_correction = permit.role == "correction" or (permit.view == state.view and state.is_site_correction)
        if is_correction and state.record.correctable_view == permit.view:
            self._note_approval(file, summed, permit, state.report)
        self._datasets.add_release(analysis.terms.scope, permit.view, permit.version, is_correction=is_correction)
        self.contributions.append((file, summed))
        return summed

    def _note_approval(self, file: list[Row], summed: Summed, permit: Permit, report: Mapping[str, Any]) -> None:
        """Exempt the rows that the owner was told about: those that differ from the closest earlier contribution."""
        differences = []
        for earlier_file, earlier in self.contributions or [([], {})]:
            edited = {cast(float, row[0]) for row in set(file) ^ set(earlier_file)}
            differences.append(edited | (summed.keys() ^ earlier.keys()) | set().union(*_find_altered(summed, earlier).values()))
        counts = report["correctable"][permit.version.id] if permit.version is not None else report["site"]["change"]
        shown = 2 * counts["changed"] + counts["removed"] + counts["added"] + counts["reselected"] + counts["altered"]
        for rows in differences:
            if len(rows - self.approved) <= shown:
                self.approved |= rows

    def _draw_rows(self, count: int) -> list[Row]:
        random = self._random
        rows: list[Row] = []
        for _ in range(count):
            self._drawn += 1
            second_target = "" if random.random() < 0.05 else random.randint(0, 99)
            weight = random.choices((1, 2, 0), (18, 1, 1))[0]
            rows.append((self._drawn + 0.5, random.randint(20, 90), random.randint(170, 350) / 10, weight, random.random(), second_target))
        return rows

    def _write(self, rows: list[Row]) -> None:
        self.path = str(self._folder / f"{self.number}-{len(self._files)}.csv")
        self._files[self.path] = rows
        Path(self.path).write_text("".join(",".join(map(str, row)) + "\n" for row in (HEADER, *rows)))


class FileSchedule:
    """A random sequence of edits, new tasks and studies, updates and approvals on a few sites."""

    def __init__(self, seed: int, folder: Path) -> None:
        self._random = random = Random(f"files/{seed}")
        self._folder = folder
        self._policy = random.choice(("batched", "per-site"))
        self._sites = [FileSite(number, folder, random, self._policy) for number in range(random.choice((3, 3, 4)))]
        self._analyses: list[Analysis] = []
        self._sums: list[tuple[Analysis, dict[FileSite, Summed]]] = []
        self.counts = Counter({self._policy: 1})

    def step(self) -> None:
        random = self._random
        match random.choice(("nothing", "append", "append", "correct", "batch")):
            case "append":
                random.choice(self._sites).edit(random.choice((1, 2)), 0, 0)
            case "correct":
                random.choice(self._sites).edit(0, *random.choice(((1, 0), (0, 1), (MIN_ROWS, 0))))
            case "batch":
                for site in self._sites:
                    site.edit(random.choice((MIN_ROWS + 1, 3 * MIN_ROWS)), 0, 0)
        if not self._analyses or random.random() < 0.6:
            self._analyses.append(self._draw_analysis())
            self._aggregate(self._analyses[-1])
        else:
            self._aggregate(random.choice(self._analyses))

    def check(self) -> None:
        """Raise InvariantViolation if the totals reveal more than the policy allows."""
        for index, (_, later) in enumerate(self._sums):
            for _, earlier in self._sums[:index]:
                self._check_alterations(earlier, later)
        if self._policy == "per-site":
            for site in self._sites:
                # The rule judges whole rows, so a row with one edited value counts towards the minimum in its other columns too.
                totals = [summed for _, summed in site.contributions]
                if count := count_isolated_rows(totals, site.approved | site.edited, MIN_ROWS):
                    raise InvariantViolation(f"safety: {count} rows of device {site.number} can be isolated")
            return
        checker = ExposureChecker(cast(Any, self._sites))
        for index, (analysis, inputs) in enumerate(self._sums):
            unknowns = {site.number: Counter(summed.keys() - site.approved) for site, summed in inputs.items()}
            session = ObservedSession(set(unknowns), unknowns, sums_subsets=analysis.terms.sums_subsets, is_protected=True)
            checker.sessions[TaskId(analysis.terms.scope), Epoch(index, self._sites[0].peer), frozenset()] = session
        if leak := checker.find_leak():
            raise InvariantViolation(f"safety: {leak}")

    def _check_alterations(self, earlier: dict[FileSite, Summed], later: dict[FileSite, Summed]) -> None:
        same = [site for site in earlier if site in later and earlier[site].keys() == later[site].keys()]
        if self._policy == "batched" and len(same) < len(self._sites):
            return
        for site in same:
            for column, rows in _find_altered(earlier[site], later[site]).items():
                if rows - site.approved and len(rows) < MIN_ROWS:
                    raise InvariantViolation(f"safety: two totals of {column} differ in {len(rows)} rows of device {site.number}")

    def _draw_analysis(self) -> Analysis:
        random = self._random
        scope = bytes([len(self._analyses) + 1]) * 32
        terms = Terms(scope, scope.hex()[:2], QUORUM, QUORUM, MIN_ROWS, updates=self._policy)
        names = random.choice((("u", "age", "bmi"), ("u", "age", "bmi"), ("u", "bmi"), ("u", "age")))
        mappings = [{"age:50": "NA"} if "age" in names and random.random() < 0.15 else {} for _ in self._sites]
        if random.random() < 0.3:
            columns = tuple(StudyColumn(name, True) for name in names)
            study = StudyCard(bytes(32), bytes(32), bytes(16), terms.name, "", columns, 3, 10, 1, False)
            return Analysis(replace(terms, noun="study"), study, [{"map": mapping} for mapping in mappings])
        low, high = random.choice(((None, None), (None, None), (27.0, 80.0), (20.0, 88.0)))
        features = tuple(Column(name, True, low=low, high=high) if name == "age" else Column(name, True) for name in names)
        target = Target(random.choice("yyyz"), ())
        options: dict[str, Any] = {
            "privacy": "sums",
            "updates": self._policy,
            "thresholds": Thresholds(MIN_ROWS, QUORUM),
            "name": terms.name,
        }
        task = draft_task(features, target, "boosted-regressor", **options)
        is_weighted = random.random() < 0.15
        usual_split = self._draw_split()
        settings = []
        for site, mapping in zip(self._sites, mappings, strict=True):
            split = self._draw_split() if random.random() < 0.3 else usual_split
            weights = {WEIGHT_KEY: "weight"} if is_weighted else {}
            settings.append({**split, "map": mapping | weights, "plans": str(self._folder / f"splits-{site.number}.json")})
        return Analysis(replace(terms, sums_subsets=random.random() < 0.15), task, settings)

    def _draw_split(self) -> dict[str, Any]:
        splits: list[dict[str, Any]] = [{"holdout": fraction} for fraction in (0.2, 0.2, 0.2, 0.0, 0.04)]
        return self._random.choice([*splits, {"holdout": 0.2, "split_time": "u"}, {"test": self._sites[0].path}])

    def _aggregate(self, analysis: Analysis) -> None:
        """Run one aggregate if the rule allows it, possibly after some owners have approved corrections. Nobody waives."""
        states = {site: site.compare(analysis) for site in self._sites}
        accounts = [(site.peer, site.dataset.make_account(site.peer, (), is_approved=False)) for site in self._sites]
        graph = WaiverGraph(accounts, {site.peer for site in self._sites})
        terms = replace(analysis.terms, floor=1) if self._policy == "per-site" else analysis.terms
        for is_last_turn in (False, True):
            planner = ReleasePlanner(terms, {site.peer: state.get_offer(graph) for site, state in states.items()}, graph, Absences())
            decision = planner.decide(0.0)
            if self._policy == "per-site" and decision.request is not None:
                raise InvariantViolation("liveness: a site waits for the approval of another owner")
            asked = set(map(get_owner, decision.request.corrections)) if decision.request is not None else set()
            for site, state in states.items():
                if not is_last_turn and (site.peer in asked or state.asks_owner) and self._random.random() < 0.4:
                    state.record.correctable_view = state.view
                    self.counts["approvals"] += 1
        if decision.plan is None:
            self.counts["blocked"] += decision.cause is not None
        else:
            self._run_plan(analysis, decision.plan, planner.latest, graph)

    def _run_plan(self, analysis: Analysis, plan: Plan, latest: int, graph: WaiverGraph) -> None:
        inputs = {}
        for site in self._sites:
            state = site.states[analysis.terms.scope]
            if (permit := state.make_permit(plan, latest, graph)) is not None:
                inputs[site] = site.contribute(analysis, permit)
                self.counts["earlier rows"] += permit.view != state.view
                if analysis.terms.noun == "task":
                    state.record.number = latest + 1
                    state.record.members = permit.members
                    state.record.view = permit.view
        self._sums.append((analysis, inputs))
        self.counts[f"{analysis.terms.noun} totals"] += 1


def _list_values(card: Task | StudyCard, data: Any) -> Summed:
    """Return the values that a task's training rows or a study's frame add to a total."""
    if isinstance(card, Task):
        columns = {column.name: data.train.X[:, index] for index, column in enumerate(card.columns)}
        columns |= {card.target.name: data.train.y, "weight": data.train.weights}
    else:
        columns = {**data.values, "weight": np.ones(len(data))}
    filled = {name: np.nan_to_num(values, nan=-1.0).tolist() for name, values in columns.items()}
    return {row: {name: values[index] for name, values in filled.items()} for index, row in enumerate(filled["u"])}


def _find_altered(first: Summed, second: Summed) -> dict[str, set[float]]:
    """Return, for each column, the rows to which two contributions give different values."""
    altered: dict[str, set[float]] = {}
    for row in first.keys() & second.keys():
        for column in first[row].keys() & second[row].keys():
            if first[row][column] != second[row][column]:
                altered.setdefault(column, set()).add(row)
    return altered


def check_files(seed: int) -> Counter[str]:
    """Run one random schedule and return event counts. Raises InvariantViolation if its totals reveal too much."""
    with TemporaryDirectory() as folder:
        schedule = FileSchedule(seed, Path(folder))
        for _ in range(STEPS):
            schedule.step()
        get_store.cache_clear()
        schedule.check()
    return schedule.counts
