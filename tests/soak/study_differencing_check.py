"""A fast randomized check that studies and tasks on the same rows allow no differencing attack.

The production code compares the rows, plans each aggregate, issues the permits and advances the
waivers. Nothing is signed, masked or sent: all online devices share one view of the ledger. Delayed
messages and restarts need the full simulation in `study_privacy_soak.py`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection
from random import Random
from types import SimpleNamespace
from typing import Any, Final, cast

import numpy as np

from peer.core.events import TaskId
from peer.core.release_rule import accounts as account_steps
from peer.core.release_rule.checked_release import check_and_record
from peer.core.release_rule.coordinator import LedgerCoordinator
from peer.core.release_rule.ledger import DatasetTable
from peer.core.release_rule.scope_state import ComparisonKey, ScopeState
from peer.learning.secagg.table_cell_hashes import Cells
from peer.worker.dataset_snapshots import SnapshotStore
from peer.worker.release_rule.history_checkpoints import track_history
from peer.worker.release_rule.release_history import Release
from peer.worker.release_rule.row_comparison import RowComparison
from protocol.exchange import Epoch
from protocol.membership.identity import PeerId
from protocol.release_rule.planner import ReleasePlanner
from protocol.release_rule.plans import Absences, Permit, Plan, Role, Terms
from protocol.release_rule.statements import Account, Input, Request, Status
from protocol.release_rule.waivers import WaiverGraph
from scenarios.sim.differencing_attacks import ExposureChecker, ObservedSession
from tests.soak.simulated_month import InvariantViolation

STEPS: Final = 8
QUORUM: Final = 3
MIN_ROWS: Final = 3
BATCH_ROWS: Final = 6

TERMS: Final = [
    Terms(bytes([0]) * 32, "study", QUORUM, QUORUM, MIN_ROWS, noun="study"),
    Terms(bytes([1]) * 32, "study", QUORUM, QUORUM, MIN_ROWS, noun="study"),
    Terms(bytes([2]) * 32, "task", QUORUM, QUORUM, MIN_ROWS),
]


class Site:
    """A simulated device that tracks which of its rows have entered secure aggregates, for testing
    against differencing attacks.

    Its rows are consecutive integers, and `files` holds every revision of them.
    """

    def __init__(self, number: int) -> None:
        self.number, self.peer = number, PeerId(bytes([number + 1]) * 32)
        self.files, self.is_online, self.has_approved_waiver = [range(BATCH_ROWS)], True, False
        self.corrected_rows: set[int] = set()
        self._store, self._datasets = SnapshotStore(), DatasetTable({})
        self._datasets.merge(terms.scope for terms in TERMS)
        self.dataset = self._datasets.all[0]
        self.input = self.peer + self.dataset.id
        self.states = {terms.scope: ScopeState(self.peer, terms, self._datasets) for terms in TERMS}
        self._approved_views: set[str] = set()

    def edit(self, add: int, remove: int = 0) -> None:
        self.files.append(range(self.files[-1].start + remove, self.files[-1].stop + add))

    def get_rows(self, view: str) -> range:
        return self.files[int(self._store.views[view].snapshot)]

    def compare_rows(self, scope: bytes) -> None:
        """Work out which of this device's rows have changed since earlier aggregates, for the task
        or study with the id `scope`.
        """
        state, settings = self.states[scope], {"source": len(self.files) - 1}
        _, state.view = self._store.open(
            scope,
            settings,
            lambda s: (None, Cells(("id",), np.array([self.files[s["source"]]], np.uint32))),
        )
        if not state.is_compared:
            releases = [Release(*release.describe(self.peer)) for release in self.dataset.releases]
            view = self._store.views[state.view]
            history = track_history(
                self._store, list(self.states), releases, view, MIN_ROWS
            ).history
            state.comparison = RowComparison(self._store, history, view, MIN_ROWS).compare(
                is_per_site=False
            )
            state.compared = ComparisonKey(state.view, self.dataset.revision)

    def approve(self, scope: bytes, request: Request) -> None:
        """Simulate the owner approving a request to waive the release rule or to contribute
        corrected rows.
        """
        self.has_approved_waiver |= self.input in request.waivers
        if self.input in request.corrections:
            self.states[scope].record.correctable_view = self.states[scope].view
            self._approved_views.add(self.states[scope].view)

    def contribute(self, scope: bytes, permit: Permit, graph: WaiverGraph) -> range:
        """Check and record this device's contribution to a secure aggregate, and return the rows
        that it used.

        Rows whose correction the owner approved are exempted from the later search for privacy
        leaks.
        """
        rows, is_correction = self.get_rows(permit.view), permit.role == Role.CORRECTION
        if is_correction and permit.view in self._approved_views:
            for release in self.dataset.releases:
                if release.version == permit.version:
                    self.corrected_rows |= set(rows) ^ set(self.get_rows(release.view))
        check_and_record(self.states[scope], permit, permit.members, graph, {})
        return rows


class Schedule:
    """A random simulation of data edits, outages and secure aggregations on a few devices, used to
    search for differencing attacks.
    """

    def __init__(self, seed: int) -> None:
        self._random = Random(f"release/{seed}")
        self._sites = [Site(number) for number in range(self._random.choice((4, 4, 5, 6)))]
        self._accounts: dict[PeerId, Account] = {}
        self._frozen: dict[bytes, dict[Site, range]] = {}
        self._sums: list[tuple[Collection[Site], dict[Site, range]]] = []
        """The members of each secure sum, and the rows of those that sent their input."""
        self.graph, self.counts = WaiverGraph([], set()), Counter[str]()
        for site in self._sites:
            for state in site.states.values():
                state.status = Status.READY if self._random.random() < 0.9 else Status.LEFT

    def step(self) -> None:
        terms = self._random.choice(TERMS)
        for site in self._sites:
            site.is_online = self._random.random() < 0.93
        self._change(self._random.choice(self._sites), terms.scope)
        self._aggregate(terms)
        for scope, frozen in self._frozen.items():
            absent = self._random.sample(list(frozen), self._random.choice((1, 1, 2)))
            present = {site: rows for site, rows in frozen.items() if site not in absent}
            peers = [site.peer for site in absent]
            coordinator = cast(Any, SimpleNamespace(state=self))
            if len(present) >= QUORUM and LedgerCoordinator.may_omit(coordinator, scope, peers):
                self._sums.append((present, present))
                self.counts["partial answers"] += 1

    def check(self) -> None:
        """Raise InvariantViolation if combining the simulated aggregates reveals a device's data
        without its owner's consent.
        """
        checker = ExposureChecker(cast(Any, self._sites))
        checker.waived = {
            site.number
            for site in self._sites
            if site.has_approved_waiver and site.input in self.graph.effective
        }
        checker.waiving = {
            site.number
            for site in self._sites
            if site.has_approved_waiver and site.input in self.graph.begun
        }
        for index, (members, inputs) in enumerate(self._sums):
            unknowns = {
                site.number: Counter[float](set(rows) - site.corrected_rows)
                for site, rows in inputs.items()
            }
            key = TaskId(b""), Epoch(index, self._sites[0].peer), frozenset[int]()
            checker.sessions[key] = ObservedSession({site.number for site in members}, unknowns)
        if leak := checker.find_leak():
            raise InvariantViolation(leak)
        self.counts.update(devices=len(self._sites), waivers=len(checker.waiving))

    def _change(self, site: Site, scope: bytes) -> None:
        activate = []
        match self._random.choice(
            ("edit", "edit", "batch", "batch", "membership", "optional", "nothing")
        ):
            case "edit":
                site.edit(self._random.choice((1, 1, BATCH_ROWS)), self._random.randrange(2))
            case "batch":
                for other in self._random.sample(self._sites, self._random.choice((2, 3, 3, 4))):
                    other.edit(BATCH_ROWS)
            case "membership":
                site.states[scope].status = (
                    Status.LEFT if site.states[scope].status == Status.READY else Status.READY
                )
            case "optional":
                site.has_approved_waiver, activate = True, [site.input]
        self._publish_accounts(activate)

    def _publish_accounts(self, activate: Collection[Input] = ()) -> None:
        """Simulate gossip of the online devices' secure aggregation histories until they stop
        changing.

        The datasets in `activate` are asked to waive the release rule, which needs their owners'
        approval.
        """
        online = [site for site in self._sites if site.is_online]
        for turn in range(4 * len(self._sites)):
            accounts = dict(self._accounts)
            for site in online:
                acknowledged = account_steps.list_acknowledgements(
                    site.dataset, site.input, self.graph
                )
                accounts[site.peer] = site.dataset.make_account(
                    site.peer, acknowledged, is_approved=site.has_approved_waiver
                )
            if accounts != self._accounts or self.graph.online != {site.peer for site in online}:
                self._accounts, self.graph = (
                    accounts,
                    WaiverGraph(accounts.items(), {site.peer for site in online}),
                )
            elif turn or not activate:
                return
            for site in online:
                account_steps.advance_waiver(
                    site.dataset, site.input, self.graph, is_needed=site.input in activate
                )
        raise InvariantViolation("the ledgers do not converge")

    def _aggregate(self, terms: Terms) -> None:
        """Simulate one secure aggregation for a task or study, if the privacy rules allow it.
        Owners grant approvals at random.
        """
        scope, online = terms.scope, [site for site in self._sites if site.is_online]
        for site in online:
            if site.states[scope].status == Status.READY:
                site.compare_rows(scope)
        for turn in range(3):  # The turns approve, activate the waivers and aggregate.
            offers = {site.peer: site.states[scope].get_offer(self.graph) for site in self._sites}
            planner = ReleasePlanner(terms, offers, self.graph, Absences())
            decision = planner.decide(0.0)
            if decision.plan is not None and (
                turn or decision.request is None or self._random.random() < 0.5
            ):
                return self._run_plan(terms, decision.plan, planner.latest)
            if decision.request is None or (turn and not decision.request.activate):
                break
            for site in online:
                if not turn and self._random.random() < 0.5:
                    site.approve(scope, decision.request)
            self._publish_accounts(decision.request.activate)
        self.counts["blocked"] += decision.cause is not None

    def _run_plan(self, terms: Terms, plan: Plan, latest: int) -> None:
        scope = terms.scope
        permits = {
            site: permit
            for site in self._sites
            if (permit := site.states[scope].make_permit(plan, latest))
        }
        senders = self._random.sample(
            list(permits), len(permits) - self._random.choices((0, 1, 2), (8, 1, 1))[0]
        )
        inputs = {site: site.contribute(scope, permits[site], self.graph) for site in senders}
        self._sums.append((permits, inputs))
        self._publish_accounts()
        self.counts["corrections"] += Role.CORRECTION in plan.roles.values()
        if len(inputs) < len(permits):
            self.counts["interrupted"] += 1
        elif terms.noun == "study":
            self.counts["refreshes" if scope in self._frozen else "starts"] += 1
            self._frozen[scope] = inputs
        else:
            self.counts["task updates"] += 1
            for site, permit in permits.items():
                record = site.states[scope].record
                record.number, record.members, record.view = latest + 1, permit.members, permit.view


def check_release_rule(seed: int) -> Counter[str]:
    """Simulate random data edits and secure aggregations, and return event counts.

    Raises InvariantViolation if a differencing attack could reveal a device's data without its
    owner's consent.
    """
    schedule = Schedule(seed)
    for _ in range(STEPS):
        schedule.step()
    schedule.check()
    return schedule.counts
