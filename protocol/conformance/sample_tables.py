"""Plain tables on which a wrong shift, scale, order or treatment of blanks changes the result, and
task cards that read them.

They serve the test vectors, which must not change, and the cases that depend on particular values.
All other tables come from `awkward_values.py`.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from datetime import datetime, timedelta
from random import Random
from typing import Any, Final

from protocol.cards.task_requirements import DERIVED_COLUMNS, LEDGER
from protocol.cards.tasks import Column, Settings, Target, Thresholds
from protocol.model_registry import KINDS
from protocol.secagg.attendance import ABSENT_DEVICES, DEFAULT_WAIT_FOR_ABSENT_S

from .fixtures import TaskChanges

Table = list[dict[str, Any]]
"""Rows that map column names to numbers, texts, or None for a blank."""

CLASSES: Final = ("2", "10", "33")
"""Labels whose order on a card, by value, differs from their order as text."""

CATEGORIES: Final = ("pump", "lüfter", "弁")

NON_NEGATIVE_MODELS: Final = ("multinomial-nb", "bernoulli-nb")
"""The models that exclude rows with a negative feature (SPEC 7.3.5)."""

WIDE_COLUMNS: Final = 260
"""A number of columns at which the statistics of `ridge` need two chunks."""

COLUMNS: Final = (
    Column("temp", True),
    Column("load", False),
    Column("drift", True),
    Column("kind: pump", False, source="kind", texts=("pump",)),
    Column("kind: other", False, source="kind", texts=("pump", "lüfter"), is_other=True),
    Column("seen: years", False, source="seen", part="years"),
)


def make_table(seed: str, n_rows: int, classes: Sequence[str] = ()) -> Table:
    """Return one site's rows. The target `y` is one of `classes`, or a number if there are none.
    Sites differ in their means.
    """
    random = Random(seed)
    site_offset = random.uniform(-1.0, 1.0)
    table = []
    for index in range(n_rows):
        group = index % (len(classes) or 3)
        temp = round(20.0 + site_offset + group + random.uniform(-3.0, 3.0), 3)
        load = round(5000.0 - 150.0 * group + random.uniform(-400.0, 400.0), 2)
        drift = round(random.uniform(-0.03, 0.01), 6)
        seen = datetime(2021, 1, 1) + timedelta(minutes=random.randrange(2_000_000))
        number = round(
            100.0 + 3.0 * temp - 0.02 * load + 90.0 * drift + random.uniform(-2.0, 2.0), 3
        )
        row = {
            "temp": None if index % 7 == 1 else temp,
            "load": load,
            "drift": None if index % 5 == 2 else drift,
            "kind": CATEGORIES[index // 5 % len(CATEGORIES)],
            "seen": f"{seen:%Y-%m-%d %H:%M}",
            "y": classes[group] if classes else number,
        }
        table.append(row)
    return table


def describe_open_task(model: str) -> TaskChanges:
    """Return the fields of an open task on the tables of `make_table`. Its classes are sorted
    neither by value nor as text.
    """
    targets = {
        "classifies": Target("y", (CLASSES[2], CLASSES[0], CLASSES[1])),
        "estimates": Target("y", ()),
    }
    target = targets.get(KINDS[model].does, Target("", ()))
    fields: TaskChanges = {
        "model": model,
        "columns": COLUMNS,
        "target": target,
        "needs": (DERIVED_COLUMNS,),
    }
    if model in NON_NEGATIVE_MODELS:
        fields["columns"] = tuple(column for column in COLUMNS if column.name != "drift")
    if model.startswith("rff-"):
        fields["columns"] = (Column("load", False, low=4000.0, high=6000.0), COLUMNS[3])
        fields["settings"] = Settings(size=5, seed=7)
    return fields


def describe_secure_task(model: str) -> TaskChanges:
    """Return the fields of the same task in the format that `chinwag task new` gives three or more
    devices.
    """
    return describe_open_task(model) | {
        "privacy": "sums",
        "thresholds": Thresholds(3, 3),
        "needs": (DERIVED_COLUMNS, LEDGER, ABSENT_DEVICES),
        "updates": "batched",
        "is_extensible": True,
        "wait_for_absent": DEFAULT_WAIT_FOR_ABSENT_S,
    }


def format_csv(names: Iterable[str], rows: Iterable[Iterable[object]]) -> str:
    """Format rows as CSV. No value of the kit needs quotes."""
    lines = [",".join(names)]
    for row in rows:
        lines.append(",".join("" if value is None else str(value) for value in row))
    return "\n".join(lines) + "\n"


def format_table(table: Table) -> str:
    return format_csv(table[0], [row.values() for row in table])
