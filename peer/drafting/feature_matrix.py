"""The tables of the task options that go together, generated from the table of rules.

`python -m peer.drafting.feature_matrix` prints their block of docs/reference/model-settings.md.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Final

from protocol.model_registry import KINDS

from .options import Clusters, DraftError, TaskOptions
from .rules import CONFLICTS, FLAGS, IMPLICATIONS, apply_rules
from .task_request import NewTarget

MODES: Final[Mapping[str, Mapping[str, Any]]] = {
    "O": {"privacy": "open"},
    "S": {"privacy": "sums"},
    "D": {"epsilon": 3.0},
}
"""The options that select each privacy mode, by its letter in the matrix."""

COLUMNS: Final[Mapping[str, Mapping[str, Any]]] = {
    "Plain": {},
    "Automatic clusters": {"clusters": Clusters(2, is_pruned=True)},
    "Declared clusters": {"clusters": Clusters(names=("north", "south"))},
    "Several targets": {"extra_targets": (NewTarget("second"),)},
    "Optional columns": {"optional_columns": True},
    "Robust rounds": {"is_robust": True},
    "Shared scores": {"is_evaluated": True},
    "Proposed categories": {"propose": True},
    "Sample weights": {"has_sample_weights": True},
    "Balanced training": {"settings": {"class_weight": "balanced"}},
}
"""The options that each column of the matrix adds."""

INTRODUCTION: Final = """\
## Models and options

Each cell lists the modes in which a model supports an option: O is an open task, S secure aggregation and D differential privacy."""


def list_modes(model: str, column: str) -> str:
    """Return the letters of the privacy modes in which the rules allow a model with the options of
    one column.
    """
    letters = ""
    for letter, mode in MODES.items():
        try:
            apply_rules(TaskOptions(model=model, **mode, **COLUMNS[column]))
        except DraftError:
            continue
        letters += letter
    return letters


def render_page() -> str:
    """Return the tables as Markdown."""
    models_by_cells: dict[tuple[str, ...], list[str]] = {}
    for model in KINDS:
        cells = tuple(list_modes(model, column) or "–" for column in COLUMNS)
        models_by_cells.setdefault(cells, []).append(f"`{model}`")
    matrix = [(", ".join(models), *cells) for cells, models in models_by_cells.items()]
    implications = [
        (
            _name(rule.feature),
            f"`{rule.option}` = `{rule.value}`",
            "replaced, with a warning" if rule.overrides else "refused",
            rule.reason,
        )
        for rule in IMPLICATIONS
    ]
    conflicts = [
        (
            _name(rule.feature),
            _name(rule.other),
            "refused" if rule.is_refused else "warning",
            rule.reason,
        )
        for rule in CONFLICTS
    ]
    sections = [
        INTRODUCTION,
        _render_table(("Models", *COLUMNS), matrix),
        "## Implied values",
        _render_table(("Option", "Sets", "Another value is", "Reason"), implications),
        "## Options that do not go together",
        _render_table(("Option", "With", "Result", "Reason"), conflicts),
    ]
    return "\n\n".join(sections)


def _name(feature: str) -> str:
    return f"`{FLAGS[feature]}`"


def _render_table(header: tuple[str, ...], rows: Iterable[tuple[str, ...]]) -> str:
    lines = [f"| {' | '.join(row)} |" for row in (header, *rows)]
    lines.insert(1, "|---" * len(header) + "|")
    return "\n".join(lines)


if __name__ == "__main__":
    print(render_page())
