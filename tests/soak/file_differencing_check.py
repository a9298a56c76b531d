"""A randomized check of the release rule on what is really summed, starting from CSV files.

Tasks and studies read each site's file with random ranges, mappings, holdouts, test files, weights,
targets and columns. The production code reads the files, compares the rows, plans, issues permits
and trains the submodels. The check follows each row into every total and subtotal by its value in
the column `u`, which is unique and never transformed.

    batched     No combination of totals involves only one site's rows.
    per-site    No combination of a site's totals involves fewer than `min_rows` of its rows, and no
                site waits for another's owner.
    both        Two totals over the same rows give another value to none or at least `min_rows` of a
                site's rows.

Rows whose exposure the owner approved are exempt. So are those with a site's less frequent labels
in a task with several targets, as its consent text says. Exempt rows hide no others. Run the check
with `python -m tests.soak.study_privacy_soak files FIRST_SEED COUNT`.
"""

from __future__ import annotations

import secrets
from collections import Counter
from dataclasses import replace
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from typing import Any, Final, NamedTuple, cast
from unittest.mock import patch

from peer.core.events import TaskId
from peer.learning.encoded_dataset import Rows
from peer.learning.errors import DataError
from peer.worker.dataset_snapshots import get_store
from protocol.cards.tasks import Task
from protocol.exchange import Epoch
from protocol.release_rule.planner import ReleasePlanner
from protocol.release_rule.plans import Absences, Decision, Plan
from protocol.release_rule.statements import get_owner
from protocol.release_rule.waivers import WaiverGraph
from scenarios.sim.differencing_attacks import ExposureChecker, ObservedSession
from scenarios.upkeep.row_isolation import count_isolated_rows
from tests.soak.simulated_month import InvariantViolation

from .file_analyses import MIN_ROWS, Analysis, AnalysisGenerator
from .file_sites import FileSite, Summed, find_altered
from .submodel_tracing import trace_subtotals

STEPS: Final = 9

Total = dict[FileSite, set[float]]
"""The rows that each site adds to one sum."""


class TargetMix(NamedTuple):
    """The probabilities that a task has several targets, and that a row lacks the second one."""

    several_targets: float
    unlabelled_rows: float


USUAL_MIX: Final = TargetMix(several_targets=0.25, unlabelled_rows=0.05)
PARTLY_LABELLED: Final = TargetMix(several_targets=0.7, unlabelled_rows=0.35)


class FileSchedule:
    """A random sequence of edits, new tasks and studies, updates and approvals on a few sites."""

    def __init__(self, seed: int, folder: Path, mix: TargetMix) -> None:
        self._mix = mix
        self._random = Random(f"files/{seed}")
        self._policy = self._random.choice(("batched", "per-site"))
        size = self._random.choice((3, 3, 4, 6))
        self._sites = [
            FileSite(number, folder, self._random, self._policy, mix.unlabelled_rows)
            for number in range(size)
        ]
        self._analyses: list[Analysis] = []
        self._values: list[dict[FileSite, Summed]] = []
        self._totals: list[Total] = []
        self.counts = Counter({self._policy: 1})

    def step(self) -> None:
        """Edit the files at random, and then run a new analysis or update an earlier one."""
        random = self._random
        match random.choice(("nothing", "append", "append", "correct", "batch")):
            case "append":
                random.choice(self._sites).edit(add=random.choice((1, 2)))
            case "correct":
                remove, change = random.choice(((1, 0), (0, 1), (MIN_ROWS, 0)))
                random.choice(self._sites).edit(remove=remove, change=change)
            case "batch":
                self._add_batches(MIN_ROWS + 1, 3 * MIN_ROWS)
        if self._analyses and random.random() < 0.4:
            analysis = random.choice(self._analyses)
        else:
            generator = AnalysisGenerator(
                random, self._policy, [site.path for site in self._sites], self._mix.several_targets
            )
            analysis = generator.draw(len(self._analyses))
            self._analyses.append(analysis)
        if analysis.terms.sums_subsets and self._policy == "batched" and random.random() < 0.7:
            # Protected submodels need fresh rows at every site.
            self._add_batches(2 * MIN_ROWS, 3 * MIN_ROWS)
        self._aggregate(analysis)

    def _add_batches(self, *sizes: int) -> None:
        for site in self._sites:
            site.edit(add=self._random.choice(sizes))

    # Invariants

    def check(self) -> None:
        """Raise InvariantViolation if the totals reveal more than the policy allows."""
        for index, later in enumerate(self._values):
            for earlier in self._values[:index]:
                self._check_alterations(earlier, later)
        if self._policy == "per-site":
            self._check_rows_are_hidden()
        else:
            self._check_sites_are_hidden()

    def _check_rows_are_hidden(self) -> None:
        for site in self._sites:
            totals = [total[site] for total in self._totals if site in total]
            # The rule judges whole rows, so a row with one edited value counts towards the minimum
            # in its other columns too.
            exempt = site.approved | site.minority | site.edited
            count = count_isolated_rows(totals, exempt, MIN_ROWS)
            if count:
                raise InvariantViolation(
                    f"safety: {count} rows of device {site.number} can be isolated"
                )

    def _check_sites_are_hidden(self) -> None:
        checker = ExposureChecker(cast(Any, self._sites))
        for index, total in enumerate(self._totals):
            unknowns = {
                site.number: Counter(rows - site.approved - site.minority)
                for site, rows in total.items()
            }
            key = TaskId(bytes(32)), Epoch(index, self._sites[0].peer), frozenset(unknowns)
            checker.sessions[key] = ObservedSession(set(unknowns), unknowns)
        leak = checker.find_leak()
        if leak:
            raise InvariantViolation(f"safety: {leak}")

    def _check_alterations(
        self, earlier: dict[FileSite, Summed], later: dict[FileSite, Summed]
    ) -> None:
        same = [
            site for site in earlier if site in later and earlier[site].keys() == later[site].keys()
        ]
        if self._policy == "batched" and len(same) < len(self._sites):
            return
        for site in same:
            for column, rows in find_altered(earlier[site], later[site]).items():
                if rows - site.approved and len(rows) < MIN_ROWS:
                    raise InvariantViolation(
                        f"safety: two totals of {column} differ in {len(rows)} rows of device {site.number}"
                    )

    # Aggregation

    def _aggregate(self, analysis: Analysis) -> None:
        """Run one aggregate if the rule allows it, possibly after some owners have approved
        corrections. Nobody waives.
        """
        try:
            for site in self._sites:
                site.compare(analysis)
        except DataError:
            # For example, most of a small site's values are outside a range.
            self.counts["unreadable"] += 1
            return
        accounts = [
            (site.peer, site.dataset.make_account(site.peer, (), is_approved=False))
            for site in self._sites
        ]
        graph = WaiverGraph(accounts, {site.peer for site in self._sites})
        decision, _ = self._decide(analysis, graph)
        self._approve_some(analysis, decision)
        decision, latest = self._decide(analysis, graph)
        if decision.plan is not None:
            self._run_plan(analysis, decision.plan, latest, graph)
        elif decision.cause is not None:
            self.counts["blocked"] += 1

    def _decide(self, analysis: Analysis, graph: WaiverGraph) -> tuple[Decision, int]:
        """Return the planner's decision and the number of the latest aggregate."""
        terms = analysis.terms
        if self._policy == "per-site" and not terms.sums_subsets:
            terms = replace(terms, floor=1)  # A site's rule must hold whoever else takes part.
        for site in self._sites:
            site.states[terms.scope].terms = terms
        offers = {site.peer: site.states[terms.scope].get_offer(graph) for site in self._sites}
        planner = ReleasePlanner(terms, offers, graph, Absences())
        decision = planner.decide(0.0)
        if self._policy == "per-site" and decision.request is not None:
            raise InvariantViolation("liveness: a site waits for the approval of another owner")
        return decision, planner.latest

    def _approve_some(self, analysis: Analysis, decision: Decision) -> None:
        corrections = decision.request.corrections if decision.request is not None else ()
        asked = set(map(get_owner, corrections))
        for site in self._sites:
            state = site.states[analysis.terms.scope]
            if (site.peer in asked or state.asks_owner) and self._random.random() < 0.4:
                state.record.correctable_view = state.view
                self.counts["approvals"] += 1

    def _run_plan(self, analysis: Analysis, plan: Plan, latest: int, graph: WaiverGraph) -> None:
        data = {}
        values = {}
        for site in self._sites:
            state = site.states[analysis.terms.scope]
            permit = state.make_permit(plan, latest)
            if permit is None:
                continue
            data[site], values[site] = site.contribute(analysis, permit, graph)
            self.counts["earlier rows"] += permit.view != state.view
            if analysis.terms.noun == "task":
                state.record.number = latest + 1
                state.record.members = permit.members
                state.record.view = permit.view
        self._values.append(values)
        self.counts[f"{analysis.terms.noun} totals"] += 1
        self.counts.update(f"with {option}" for option in analysis.options)
        if isinstance(analysis.card, Task) and analysis.card.has_submodels:
            self._add_subtotals(analysis.card, {site: split.train for site, split in data.items()})
        else:
            self._totals.append({site: set(summed) for site, summed in values.items()})

    def _add_subtotals(self, task: Task, tables: dict[FileSite, Rows]) -> None:
        totals = []
        for subtotal in trace_subtotals(
            task, list(tables.values()), is_protected=self._policy == "batched"
        ):
            total = {
                site: set(rows.X[rows.weights > 0, 0].tolist())
                for site, rows in zip(tables, subtotal, strict=True)
                if len(rows)
            }
            if total and total not in totals:
                totals.append(total)
        self._totals += totals
        self.counts["submodel totals"] += len(totals)
        self.counts["totals over some sites"] += sum(len(total) < len(tables) for total in totals)


def check_files(seed: int, mix: TargetMix = USUAL_MIX) -> Counter[str]:
    """Run one random schedule and return event counts. Raises InvariantViolation if its totals
    reveal too much.
    """
    # A device draws the key of its train/test split from `secrets`, which would make the schedule
    # irreproducible.
    with (
        TemporaryDirectory() as folder,
        patch.object(secrets, "randbits", Random(seed).getrandbits),
    ):
        try:
            schedule = FileSchedule(seed, Path(folder), mix)
            for _ in range(STEPS):
                schedule.step()
        finally:
            get_store.cache_clear()
        schedule.check()
    return schedule.counts
