"""The conformance levels that a peer can claim, and the cases that each requires. A level includes
the one that it extends.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, Final

from .case import Case, Role, id_sort_key
from .runner import CaseOutcome


@dataclass(frozen=True, slots=True)
class ConformanceLevel:
    """A level, what a peer that reaches it can do, and the inclusive ranges of the clauses whose
    cases it adds.
    """

    name: str
    ability: str
    clauses: tuple[tuple[str, str], ...]
    extends: ConformanceLevel | None = None

    @property
    def names(self) -> set[str]:
        """The names of this level and of all that it includes."""
        return {self.name} | (self.extends.names if self.extends else set())

    def has_clause(self, clause: str) -> bool:
        return any(
            id_sort_key(first) <= id_sort_key(clause) <= id_sort_key(last)
            for first, last in self.clauses
        )


MEMBER: Final = ConformanceLevel(
    "member",
    "can join a network and forward its cards",
    (
        ("2.1.1", "3.8.4"),
        ("3.9.3", "3.9.3"),
        ("4.1.1", "4.22.1"),
        ("6.1.1", "6.5.9"),
        ("6.6.1", "6.6.10"),
        ("7.1.1", "7.1.10"),
        ("7.2.1", "7.2.1"),
    ),
)

OPEN: Final = ConformanceLevel(
    "open",
    "can take part in open tasks of ridge and lda, the default of two devices",
    (
        ("5.1.1", "5.2.7"),
        ("5.3.1", "5.3.5"),
        ("5.3.8", "5.3.9"),
        ("5.4.1", "5.7.4"),
        ("7.1.11", "7.1.11"),
        ("7.2.2", "7.2.3"),
        ("7.3.1", "7.3.5"),
        ("7.4.1", "7.4.2"),
        ("7.6.1", "7.6.1"),
        ("7.6.4", "7.6.4"),
        ("12.1.1", "12.1.3"),
        ("12.2.1", "12.2.3"),
        ("12.3.1", "12.3.2"),
        ("19.1.1", "19.2.2"),
    ),
    MEMBER,
)

SECURE: Final = ConformanceLevel(
    "secure",
    "can take part in secure tasks of ridge and lda with batched updates, the default of three or more devices",
    (
        ("4.23.1", "4.23.1"),
        ("5.9.1", "5.9.12"),
        ("7.1.12", "7.1.13"),
        ("7.3.11", "7.3.11"),
        ("10.1.1", "10.2.5"),
        ("10.2.7", "10.3.2"),
        ("10.6.1", "10.6.4"),
        ("11.2.1", "11.3.5"),
        ("12.1.4", "12.1.4"),
        ("20.1.1", "20.1.4"),
        ("20.1.6", "20.3.1"),
    ),
    OPEN,
)

TRAINING: Final = ConformanceLevel(
    "training",
    "can train logistic by gossip in open tasks",
    (("5.3.6", "5.3.7"), ("7.5.1", "7.5.10"), ("7.9.1", "7.9.9")),
    OPEN,
)

DISCOVERY: Final = ConformanceLevel(
    "discovery",
    "can find the members on its local network by mDNS, and be found by them",
    (("3.9.1", "3.9.2"),),
    MEMBER,
)

LEVELS: Final = (MEMBER, OPEN, SECURE, TRAINING, DISCOVERY)

EXCEPTIONS: Final = {
    "5.3.3/2": TRAINING,  # The cases of this level need a model with weights.
    "5.3.3/3": TRAINING,
    "5.3.5/4": TRAINING,
    "5.3.5/5": TRAINING,
    "5.3.5/6": TRAINING,
    "5.3.8/2": TRAINING,
    "5.4.5/4": TRAINING,
    "5.7.2/5": SECURE,
    "6.2.6/2": None,  # These two need an inviter.
    "6.3.7/1": None,
    "6.5.5/1": OPEN,
    "7.4.1/3": TRAINING,
    "7.5.10/1": None,  # This one needs a neural network.
    "12.1.3/2": SECURE,
}
"""The cases that need more than the level of their clause."""


def find_level(case: Case) -> ConformanceLevel | None:
    """Return the first level that requires a case, or None if it tests an extension."""
    if case.id in EXCEPTIONS:
        return EXCEPTIONS[case.id]
    if case.needs_training:
        return TRAINING
    needs_inviter = case.profile == "join" and case.role is Role.LISTENER
    if case.is_optional or needs_inviter:
        return None
    if case.needs_secagg:
        return SECURE
    level = next((level for level in LEVELS if level.has_clause(case.clause)), None)
    if level is MEMBER and case.profile in ("exchange", "owner"):
        return OPEN  # A mere member takes part in no task.
    return level


@dataclass(frozen=True, slots=True)
class LevelResult:
    """The counts of one level's own cases. `is_reached` also depends on the included levels."""

    level: ConformanceLevel
    required: int
    passed: int
    failed: int
    is_reached: bool

    @property
    def not_run(self) -> int:
        return self.required - self.passed - self.failed

    def describe(self) -> str:
        """Return a sentence that says what the peer can do, or why the level is not reached."""
        if self.is_reached:
            return f"Reached. The peer {self.level.ability}."
        if self.passed == self.required:
            return "Not reached, because a level that it includes is not."
        return f"Not reached: of {self.required} cases, {self.failed} failed and {self.not_run} did not run."

    def to_dict(self) -> dict[str, Any]:
        counts = {"passed": self.passed, "failed": self.failed, "not_run": self.not_run}
        return {
            "level": self.level.name,
            "is_reached": self.is_reached,
            **counts,
            "says": self.describe(),
        }


def index_outcomes(outcomes: Iterable[CaseOutcome]) -> dict[str, CaseOutcome]:
    """Return the worst outcome of each case by its id. A history has one outcome per seed."""
    ordered = sorted(outcomes, key=lambda each: (each.is_failed, not each.is_passed, each.says))
    return {outcome.case.id: outcome for outcome in ordered}


def judge_levels(cases: Iterable[Case], outcomes: Iterable[CaseOutcome]) -> list[LevelResult]:
    """Return the result of each level. A case that was skipped or not selected counts against its
    level.
    """
    levels = {case.id: find_level(case) for case in cases}
    by_id = index_outcomes(outcomes)
    results = []
    complete = set()
    for level in LEVELS:
        required = [case_id for case_id, found in levels.items() if found is level]
        finished = [by_id[case_id] for case_id in required if case_id in by_id]
        passed = sum(outcome.is_passed for outcome in finished)
        failed = sum(outcome.is_failed for outcome in finished)
        if passed == len(required):
            complete.add(level.name)
        is_reached = level.names <= complete
        results.append(LevelResult(level, len(required), passed, failed, is_reached))
    return results
