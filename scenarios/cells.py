"""A parsed scenario and the cells of its parameter sweep."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, Final, Literal

import numpy as np

from protocol.model_registry import KINDS

from .edge_lists import Graph
from .release_defaults import STRICT_TESTS_RELEASE, UNSTATED_RELEASE, Release
from .reporting.results import DEFAULT_WITHIN
from .settings import (
    Algorithm,
    Attack,
    BaselineName,
    Churn,
    Data,
    Expectation,
    ModelTable,
    NetworkTable,
    Peers,
    Protocol,
    ScheduledFault,
    Stop,
    Upkeep,
)

Functions = Mapping[str, Callable[..., Any]]
"""The functions that were passed to a scenario from Python, keyed by their references in its
text. Arrays from Python are held as a function that returns them.
"""

RunBackend = Literal["sim", "processes", "lan"]
"""The backend of a run: the simulator, real daemons on loopback, or real daemons in separate
network namespaces.
"""

RETRY_HINT: Final = "correct the file and rerun the command"


class ScenarioError(Exception):
    """Raised when a scenario is invalid. It carries a message and a suggested next step."""

    exit: Final = 2

    def __init__(self, message: str, next: str | None = RETRY_HINT) -> None:
        super().__init__(message)
        self.sentence = message
        self.next = next


@dataclass(frozen=True, slots=True)
class Variant:
    """A `[[cell]]` entry, or the whole scenario if it lists none.

    `tables` holds its raw tables and faults, including those that it inherits. `changed` lists the
    entry's own settings as (table, key).
    """

    name: str
    tables: Mapping[str, Mapping[str, Any]]
    changed: tuple[tuple[str, str], ...] = ()


@dataclass(frozen=True, slots=True)
class ScenarioFile:
    """A parsed and validated scenario. `tables` holds the raw settings, including sweep lists, and
    `text` the original TOML.
    """

    name: str
    about: str
    seeds: tuple[int, ...]
    tables: Mapping[str, Mapping[str, Any]]
    faults: Mapping[str, Mapping[str, Any]]
    """The raw settings of each fault, under the names fault1, fault2 and so on."""
    findings: tuple[Expectation, ...]
    folder: str
    text: str = field(repr=False)
    graphs: Mapping[str, Graph] = field(default_factory=dict)
    functions: Functions = field(default_factory=dict)
    release: Release | None = None
    """The release whose defaults apply, or None if it is not stated."""
    baselines: tuple[BaselineName, ...] | None = None
    metric: str | None = None
    within: float = DEFAULT_WITHIN
    target: float | None = None
    keeps_weights: bool = False
    listed_cells: tuple[Variant, ...] = ()

    @property
    def variants(self) -> tuple[Variant, ...]:
        return self.listed_cells or (Variant("", {**self.tables, **self.faults}),)

    @property
    def headline(self) -> str:
        """Return the first sentence of the description, for one-line listings."""
        first, stop, _ = self.about.partition(". ")
        return first + stop.rstrip()


@dataclass(frozen=True, slots=True)
class Cell:
    """One combination of settings in a parameter sweep.

    `name` is safe to use as a directory name. `axes` holds the values of the swept settings, keyed
    by dotted name.
    """

    scenario: str
    name: str
    axes: Mapping[str, Any]
    data: Data
    peers: Peers
    network: NetworkTable
    churn: Churn
    attack: Attack
    protocol: Protocol
    stop: Stop
    faults: tuple[ScheduledFault, ...]
    findings: tuple[Expectation, ...]
    folder: str
    upkeep: Upkeep = field(default_factory=Upkeep)
    model: ModelTable = field(default_factory=ModelTable)
    algorithm: Algorithm = field(default_factory=Algorithm)
    parameters: Mapping[str, Any] = field(default_factory=dict)
    graph: Graph | None = None
    """The user's graph, or None for a built-in topology."""
    functions: Functions = field(default_factory=dict)
    baselines: tuple[BaselineName, ...] | None = None
    """The baselines that the scenario selects, or None for all that apply."""
    release: Release | None = None
    metric: str | None = None
    within: float = DEFAULT_WITHIN
    target: float | None = None
    keeps_weights: bool = False
    title: str = ""
    """The label in tables and figures, if the cell's `[[cell]]` entry has a name."""
    given: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    """The raw tables from which the cell was built."""

    def wants_baseline(self, name: str) -> bool:
        """Return True unless the scenario leaves out the baseline. A named target replaces the
        pooled one, unless an expectation needs that.
        """
        if self.baselines is not None:
            return name in self.baselines
        if name == "pooled" and self.target is not None:
            return any(name in each.baselines for each in filter(self.is_subject_to, self.findings))
        return True

    def identify_data(self) -> object:
        """Return a value that is equal for cells with the same pooled rows and test rows."""
        data = self.data.omit_partition()
        if data.partition == "iid" and self.upkeep.days is None:
            return data
        # These experiments generate or divide their test rows by peer.
        late_share = self.peers.late if data.late_rows else 0.0
        return data, self.peers.count, late_share, self.protocol.horizon, self.upkeep

    def is_subject_to(self, expectation: Expectation) -> bool:
        """Return True if the cell has the settings to which an expectation is restricted."""
        return all(self.get_setting(key) == value for key, value in expectation.when.items())

    @property
    def refuses_vacuous_bounds(self) -> bool:
        """True if a bound that cannot be violated is an error, and False if it draws a warning."""
        return (self.release or UNSTATED_RELEASE) >= STRICT_TESTS_RELEASE

    @property
    def has_user_code(self) -> bool:
        """True if the cell runs in rounds, with the user's own model or algorithm."""
        algorithm = self.algorithm
        return self.model.train is not None or algorithm.peer is not None or algorithm.has_rule

    @property
    def is_closed_form(self) -> bool:
        """True if the model is fitted from statistics, and not trained by gradient descent."""
        return not KINDS[self.protocol.model].is_trained

    def get_setting(self, name: str) -> Any:
        """Return the value of a setting, given its dotted name."""
        table, _, key = name.partition(".")
        if table == "parameters":
            return self.parameters.get(key)
        if table.startswith("fault"):
            number = int(table.removeprefix("fault"))
            return getattr(self.faults[number - 1], key)
        return getattr(getattr(self, table), key)


def derive_rng(seed: int, purpose: str) -> np.random.Generator:
    """Return an independent random generator for `purpose`, so that draws for one purpose do not
    affect another.
    """
    return np.random.Generator(np.random.PCG64(np.random.SeedSequence([seed, *purpose.encode()])))
