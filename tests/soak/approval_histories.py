"""A randomized check that an approval reveals no more than its form says.

Owners add, edit, delete and restore rows, approve forms, sleep and leave, on tables or taught
examples, under `batched` or `per-site`. After every total, `total_observer.py` looks for rows that
it can newly isolate. They must number at least `min_rows`, or as many as the smallest group in a
form that their owner approved. The observer also gets the sums of each class, for which only a form
promises a size.

Owners also teach new classes. Such a revision of a task must cost nobody an approval, or the rows
that they could contribute without one. The author may also revise the model, or continue the task
by gossip. The observer then gets the own sums of every device that shares them, and must not be
able to derive anything about an owner who has neither accepted that nor approved a waiver.

A form excuses only the next new contribution to each task or study, so an approval of one row does
not blind the check for the rest of the history. Run it with
`python -m tests.soak.study_privacy_soak approvals FIRST_SEED COUNT`.
"""

from __future__ import annotations

import sys
from collections import Counter, defaultdict
from collections.abc import Collection
from dataclasses import dataclass, field, replace
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from types import SimpleNamespace
from typing import Final
from unittest.mock import patch

from peer.core.release_rule.open_revisions import find_endangered
from peer.worker import dataset_split
from peer.worker.release_rule import history_checkpoints
from protocol.release_rule.planner import ReleasePlanner
from protocol.release_rule.plans import Absences, Decision, Plan, Role, Terms
from protocol.release_rule.policies import POLICIES
from protocol.release_rule.statements import Status, get_owner
from protocol.release_rule.waivers import WaiverGraph
from tests.soak.simulated_month import InvariantViolation

from .edited_datasets import MIN_ROWS, CsvTable, MemoryTable, TaughtTable
from .editing_owner import Owner, Scope
from .total_observer import Total, adds_information, find_isolated_rows, split_by_class

STEPS: Final = 8
QUORUM: Final = 3

GROUP_SIZES: Final = (1, 1, 2, 3, 4, MIN_ROWS, MIN_ROWS + 2)

EVENTS: Final = {
    "add": 6,
    "delete": 5,
    "relabel": 3,
    "teach": 3,
    "undo": 2,
    "batches": 2,
    "sleep": 1,
    "leave": 1,
    "nothing": 1,
    "revise model": 1,
    "go open": 2,
}
"""The relative frequency of each event."""


@dataclass(slots=True)
class Consent:
    """The smallest groups that one owner has accepted for one task or study."""

    approved: list[int] = field(default_factory=list)
    """The groups in all forms that the owner has approved."""
    n_used: int = 0
    """The number of those forms that preceded the last new contribution."""

    @property
    def unused(self) -> list[int]:
        return self.approved[self.n_used :]

    def take_limit(self, *, is_new: bool) -> int:
        """Return the number of rows below which a contribution must isolate none. It `is_new`
        unless it follows from the owner's earlier ones.
        """
        if not is_new:
            # Another owner's correction can still uncover a group that this one approved earlier.
            return min([MIN_ROWS, *self.approved])
        unused = self.unused
        self.n_used = len(self.approved)
        return min([MIN_ROWS, *unused])


@dataclass(slots=True)
class Gossip:
    """The open revision of the first task, and the owners' answers to it."""

    scope: Scope
    accepted: set[Owner] = field(default_factory=set)
    approved: set[Owner] = field(default_factory=set)
    released: set[Owner] = field(default_factory=set)
    """The owners whose devices share their own sums."""


class ApprovalHistory:
    """A random sequence of events on a few devices, each followed by some aggregates."""

    def __init__(self, seed: int, folder: Path) -> None:
        self._random = Random(f"approvals/{seed}")
        self._policy = self._random.choice(("batched", "per-site"))
        self._is_per_site = self._policy == "per-site"
        [kind] = self._random.choices((MemoryTable, CsvTable, TaughtTable), (14, 3, 3))
        sources = [kind(folder / "home")]
        if not self._is_per_site:
            sources += [MemoryTable(folder) for _ in range(self._random.choice((2, 2, 2, 3)))]
        self._owners = [
            Owner(number, source, self._random, is_per_site=self._is_per_site)
            for number, source in enumerate(sources)
        ]
        self._scopes = [self._draw_scope(number) for number in range(self._random.choice((1, 2)))]
        for owner in self._owners:
            for scope in self._scopes:
                owner.join(scope)
        self._totals: list[Total] = []
        self._contributions: dict[int, list[Total]] = defaultdict(list)
        self._consents: dict[tuple[int, bytes], Consent] = defaultdict(Consent)
        self._gossip: Gossip | None = None
        self._first_scopes = [self._scopes[0].terms.scope]
        """The ids of all secure revisions of the first task."""
        self.counts = Counter([self._policy, kind.__name__])
        self._aggregate(self._scopes[0])

    def _draw_scope(self, number: int) -> Scope:
        random = self._random
        key = bytes([number + 1]) * 32
        # A site's own rule must hold whoever else takes part, so it is observed alone.
        floor = 1 if self._is_per_site else QUORUM
        terms = Terms(key, f"t{number}", QUORUM, floor, MIN_ROWS, policy=POLICIES[self._policy])
        if number and random.random() < 0.4:
            terms.noun = "study"
            return Scope(terms, 0.0)
        return Scope(terms, random.choice((0.0, 0.2, 0.2, 0.3)))

    def step(self) -> None:
        random = self._random
        for owner in self._owners:
            self._return_at_random(owner)
        [event] = random.choices(list(EVENTS), list(EVENTS.values()))
        # Most events concern one owner, so that they build on each other.
        self._play(event, random.choice([self._owners[0]] * 6 + self._owners))
        self.counts[event] += 1
        for scope in random.sample(self._scopes, len(self._scopes)):
            if random.random() < 0.75:
                self._approve_at_random(scope)
        for scope in random.sample(self._scopes, len(self._scopes)):
            if random.random() < 0.8:
                self._aggregate(scope)
        if self._gossip is not None:
            self._exchange(self._gossip)

    def _return_at_random(self, owner: Owner) -> None:
        if self._random.random() < 0.5:
            owner.is_asleep = False
        for scope in self._scopes:
            if self._random.random() < 0.3:
                owner.join(scope)

    def _play(self, event: str, owner: Owner) -> None:
        count = self._random.choice(GROUP_SIZES)
        match event:
            case "add":
                owner.add_rows(count)
            case "delete":
                owner.delete_rows(count)
            case "relabel":
                owner.relabel_rows(count)
            case "revise model" if self._gossip is None:
                self._revise_model()
            case "go open" if self._gossip is None and not self._is_per_site:
                self._gossip = Gossip(self._scopes.pop(0), accepted={owner})
            case "teach" if self._gossip is None:
                # The revision often meets an edit or an approval that still waits.
                self._play(self._random.choice(("add", "delete", "nothing")), owner)
                if self._random.random() < 0.5:
                    self._approve_at_random(self._scopes[0])
                label = self._add_class()
                self._random.choice(self._owners).add_rows(count, label)
            case "undo":
                owner.undo_edits()
            case "batches":
                for each in self._owners:
                    each.add_rows(MIN_ROWS + 3)
            case "sleep":
                self._random.choice(self._owners).sleep()
            case "leave":
                leaver = self._random.choice(self._owners)
                self._random.choice(list(leaver.states.values())).status = Status.LEFT

    def _add_class(self) -> str:
        """Revise the first task, and return the name of its new class."""
        label = f"new{self.counts['teach']}"
        old = self._scopes[0]
        key = label.encode().ljust(32)
        new = Scope(replace(old.terms, scope=key), old.holdout)
        self._scopes[0] = new
        self._first_scopes.append(key)
        for owner in self._owners:
            self._consents[owner.number, key] = self._consents[owner.number, old.terms.scope]
            if owner.is_asleep:
                owner.revise(old, new, label)
                continue
            before = owner.find_standing(old)
            owner.revise(old, new, label)
            after = owner.find_standing(new)
            self.counts["kept approvals"] += before.is_approved
            if any(had and not has for had, has in zip(before, after, strict=True)):
                raise InvariantViolation(
                    f"liveness: a new class took device {owner.number} from {before} to {after}"
                )
        return label

    def _revise_model(self) -> None:
        """Replace the first task with one that only some owners accept at once."""
        old = self._scopes[0]
        key = f"model{len(self._first_scopes)}".encode().ljust(32)
        self._scopes[0] = Scope(replace(old.terms, scope=key), old.holdout)
        self._first_scopes.append(key)
        for owner in self._owners:
            self._consents[owner.number, key] = self._consents[owner.number, old.terms.scope]
            owner.replace_model(old, self._scopes[0], accepts=self._random.random() < 0.8)

    def _exchange(self, gossip: Gossip) -> None:
        """Let some owners answer the open revision, and the devices share what the rule allows."""
        awake = [owner for owner in self._owners if not owner.is_asleep]
        for owner in awake:
            answer = self._random.choice((gossip.accepted, gossip.accepted, gossip.approved, set()))
            answer.add(owner)
        graph = self._build_graph(awake, gossip.approved)
        devices = [owner.peer for owner in self._owners]
        willing = {owner.peer for owner in gossip.accepted}
        if not any(find_endangered(graph, key, devices, willing) for key in self._first_scopes):
            gossip.released |= gossip.accepted
        self.counts["open totals" if gossip.released else "held revisions"] += 1
        for owner in filter(gossip.released.__contains__, awake):
            self._totals.append(owner.reveal(gossip.scope))
            for other in self._owners:
                # No sum over this owner's rows may be derived, however many rows it holds.
                self._observe(other.number, sys.maxsize)

    def _build_graph(self, online: list[Owner], approved: Collection[Owner] = ()) -> WaiverGraph:
        accounts = [
            (owner.peer, owner.dataset.make_account(owner.peer, (), is_approved=owner in approved))
            for owner in self._owners
        ]
        return WaiverGraph(accounts, {owner.peer for owner in online})

    def _plan(self, scope: Scope) -> tuple[Decision, int, WaiverGraph]:
        """Return the planner's decision, the number of the latest aggregate and the waivers."""
        graph = self._build_graph(self._list_present(scope))
        for owner in self._list_present(scope):
            owner.compare(scope)
        offers = {
            owner.peer: owner.states[scope.terms.scope].get_offer(graph) for owner in self._owners
        }
        planner = ReleasePlanner(scope.terms, offers, graph, Absences())
        return planner.decide(0.0), planner.latest, graph

    def _list_present(self, scope: Scope) -> list[Owner]:
        return [
            owner
            for owner in self._owners
            if not owner.is_asleep and owner.states[scope.terms.scope].status == Status.READY
        ]

    def _approve_at_random(self, scope: Scope) -> None:
        """Approve the corrections that are requested, and release waiting rows early."""
        decision, _, _ = self._plan(scope)
        corrections = decision.request.corrections if decision.request is not None else ()
        asked = set(map(get_owner, corrections))
        for owner in self._list_present(scope):
            state = owner.states[scope.terms.scope]
            may_release_early = state.choice.waiting_rows and state.choice.change is not None
            if owner.peer in asked or state.asks_owner or may_release_early:
                group = owner.approve(scope)
                # One approval may serve every task and study on the dataset.
                for key in owner.states:
                    self._consents[owner.number, key].approved.append(group)
                self.counts["approvals"] += 1

    def _aggregate(self, scope: Scope) -> None:
        decision, latest, graph = self._plan(scope)
        if decision.plan is not None:
            self._run_plan(scope, decision.plan, latest, graph)

    def _run_plan(self, scope: Scope, plan: Plan, latest: int, graph: WaiverGraph) -> None:
        total: Total = frozenset()
        limits = {}
        for owner in self._owners:
            state = owner.states[scope.terms.scope]
            permit = state.make_permit(plan, latest)
            if permit is None:
                continue
            rows = owner.contribute(scope, permit, graph)
            total |= rows
            self._contributions[owner.number].append(rows)
            is_new = adds_information(self._contributions[owner.number])
            consent = self._consents[owner.number, scope.terms.scope]
            is_batch = permit.role == Role.NEW
            if self._is_per_site:
                is_batch = state.comparison.is_fresh
            if consent.unused and not is_batch:
                self._observe_classes(owner.number, min(consent.unused))
            limits[owner.number] = consent.take_limit(is_new=is_new)
            state.record.number = latest + 1
            state.record.members = permit.members
            state.record.view = permit.view
        self._totals.append(total)
        self.counts["totals"] += 1
        for number, limit in limits.items():
            self._observe(number, limit)

    def _observe_classes(self, owner: int, limit: int) -> None:
        """Compare an owner's sums of each class, as if no other device had that class."""
        self.counts["totals by class"] += 1
        for totals in split_by_class(self._contributions[owner]):
            if rows := find_isolated_rows(totals, owner, limit):
                raise InvariantViolation(
                    f"safety: a class's sum isolates {[row.values for row in rows]} of device "
                    f"{owner} under {self._policy}, although the form named {limit} rows"
                )

    def _observe(self, owner: int, limit: int) -> None:
        """Let every other member, who can subtract their own rows, attack an owner's rows."""
        gossip = self._gossip
        if gossip is not None and self._owners[owner] in gossip.accepted | gossip.approved:
            return  # Both forms say that the others can read this owner's sums.
        members = [each.number for each in self._owners if each.number != owner]
        for member in members or [None]:
            totals = [
                frozenset(row for row in total if row.owner != member) for total in self._totals
            ]
            if rows := find_isolated_rows(totals, owner, limit):
                raise InvariantViolation(
                    f"safety: total {len(totals)} isolates {[row.values for row in rows]} of "
                    f"device {owner} under {self._policy}, although {limit} rows were promised"
                )


def check_approvals(seed: int) -> Counter[str]:
    """Play one random history and return event counts. Raises InvariantViolation if its totals
    reveal too much.
    """
    # The key of the train/test split comes from `secrets`. Frequent checkpoints let a sleeping
    # device restore its history from one.
    with (
        TemporaryDirectory() as folder,
        patch.object(dataset_split, "secrets", SimpleNamespace(randbits=Random(seed).getrandbits)),
        patch.object(history_checkpoints, "MAX_REPLAYED_RELEASES", 3),
    ):
        history = ApprovalHistory(seed, Path(folder))
        for _ in range(STEPS):
            history.step()
    return history.counts
