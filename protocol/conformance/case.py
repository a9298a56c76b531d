"""Registration and numbering of conformance cases.

A case is a function of a `Trial` that checks one SPEC clause and raises a `Verdict` on failure. It
is graded on the tested peer's behaviour and on how the connection ended. Ids such as 3.2.3/2 are
stable and recorded in ids.txt. The requirement text is read from the specification, so reports
cannot diverge from it.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import Enum
from functools import cache
from importlib.resources import files
from typing import TYPE_CHECKING, Final

from .specification_text import read_specification

if TYPE_CHECKING:
    from .peer_test_harness import Trial

PROFILES: Final = (
    "core",
    "exchange",
    "join",
    "records",
    "owner",
    "restart",
    "history",
    "relay",
    "network",
)

CLAUSE: Final = re.compile(r"^\*\*(\d+\.\d+\.\d+)\*\* (.*?)(?=\n\n|\Z)", re.M | re.S)


class Level(Enum):
    """The RFC 2119 level of the requirement that a conformance test checks."""

    MUST = "MUST"
    SHOULD = "SHOULD"


class Role(Enum):
    """The role that the implementation under test plays in a conformance case, such as accepting or
    opening the connection.
    """

    LISTENER = "listener"
    DIALER = "dialer"
    JOINER = "joiner"
    RELAYED = "relayed"
    """The target is reached through an MQTT broker."""
    PARTICIPANT = "participant"
    """The target has joined a network of real daemons."""


class NotRun(Exception):
    """A setup problem that prevents the conformance tests from running, with a suggested fix.

    It gives exit code 2; a failed test gives 1.
    """

    exit: Final = 2

    def __init__(self, sentence: str, next: str) -> None:
        super().__init__(sentence)
        self.sentence = sentence
        self.next = next


Script = Callable[["Trial"], None]

Key = tuple[str, str, str]
"""The clause, role and title, which together identify a case."""


@dataclass(frozen=True, slots=True)
class Case:
    """A conformance test of one specification clause.

    `name` is its title, `profile` its protocol area, and `role` the part that the tested peer
    plays, such as accepting connections.
    """

    id: str
    name: str
    profile: str
    role: Role
    level: Level
    run: Script
    is_slow: bool = False
    """True if the case waits tens of seconds for the target and therefore runs concurrently with
    others.
    """
    is_early: bool = False
    """True if the case must run first in its section, because other cases change the state it
    checks.
    """
    is_last: bool = False
    """True if the case must run last, because it drops all of the target's connections, or
    because it relies on rules of later sections and should not be the first to fail for them.
    """
    is_optional: bool = False
    """True if no conformance level requires the case, although one requires its clause."""
    needs_training: bool = False
    """True if the case applies a rule of an earlier level to the parts of a trained model."""
    needs_secagg: bool = False
    """True if the case needs secure aggregation, whatever the level of its clause."""
    varies_setting: bool = False
    """True if the case is one of many that each try a setting on a new task, with new members."""
    seed: int = 1
    """The seed that chooses the target's time zone, and the steps of a generated history."""
    needs_own_target: bool = False
    """True if the case could lock others out of the target, so that the kit must start one."""

    @property
    def key(self) -> Key:
        """The tuple that identifies this conformance test across releases: (specification clause,
        tested peer's role, title).
        """
        return self.clause, self.role.value, self.name

    @property
    def clause(self) -> str:
        return self.id.partition("/")[0]

    @property
    def requirement(self) -> str:
        """The text of the specification clause that this conformance test checks."""
        return load_clauses()[self.clause]


REGISTERED: Final[list[Case]] = []
"""All cases in registration order, before ids are assigned."""


def case(
    clause: str,
    name: str,
    *,
    profile: str = "core",
    role: Role = Role.LISTENER,
    level: Level = Level.MUST,
    is_slow: bool = False,
    is_early: bool = False,
    is_last: bool = False,
    is_optional: bool = False,
    needs_training: bool = False,
    needs_secagg: bool = False,
    varies_setting: bool = False,
    needs_own_target: bool = False,
) -> Callable[[Script], Script]:
    """Return a decorator that registers a function as a conformance test of a specification
    clause.
    """
    assert clause in load_clauses(), f"SPEC has no clause {clause}"
    assert profile in PROFILES

    def register(run: Script) -> Script:
        REGISTERED.append(
            Case(
                f"{clause}/?",
                name,
                profile,
                role,
                level,
                run,
                is_slow,
                is_early,
                is_last,
                is_optional,
                needs_training,
                needs_secagg,
                varies_setting,
                needs_own_target=needs_own_target,
            )
        )
        return run

    return register


def add_case(
    clause: str,
    name: str,
    run: Script,
    *,
    profile: str = "core",
    level: Level = Level.MUST,
) -> None:
    """Register a conformance case without decorator syntax, for table-driven cases."""
    case(clause, name, profile=profile, level=level)(run)


def assign_ids(cases: Sequence[Case], known: Mapping[Key, int]) -> tuple[Case, ...]:
    """Give each conformance test a stable id, such as 3.2.3/2, and sort the tests by id.

    Existing tests keep their numbers, and new ones get the next free number for their specification
    clause.
    """
    highest = Counter[str]()
    for (clause, _, _), number in known.items():
        highest[clause] = max(highest[clause], number)
    result = []
    for entry in cases:
        if (number := known.get(entry.key, 0)) == 0:
            highest[entry.clause] += 1
            number = highest[entry.clause]
        result.append(replace(entry, id=f"{entry.clause}/{number}"))
    return tuple(sorted(result, key=lambda c: id_sort_key(c.id)))


def repeat_histories(cases: Iterable[Case], first_seed: int, count: int) -> list[Case]:
    """Return the cases, with `count` copies of each generated history for consecutive seeds."""
    return [
        replace(entry, seed=first_seed + offset)
        for entry in cases
        for offset in range(count if entry.profile == "history" else 1)
    ]


def id_sort_key(number: str) -> list[int]:
    """Return the numeric sort key of a clause number or case id."""
    return [int(n) for n in re.split(r"[./]", number)]


@cache
def load_ids() -> dict[Key, int]:
    """Read ids.txt and return every assigned case number, keyed by (clause, role, title)."""
    lines = (
        files("protocol.conformance").joinpath("ids.txt").read_text(encoding="utf-8").splitlines()
    )
    numbers = {}
    for line in lines:
        number, role, name = line.split(" ", 2)
        clause, _, place = number.partition("/")
        numbers[clause, role, name] = int(place)
    return numbers


@cache
def load_clauses() -> dict[str, str]:
    """Return the text of each clause as a single line, keyed by clause number."""
    text = read_specification()
    return {number: " ".join(words.split()) for number, words in CLAUSE.findall(text)}
