"""The values that peers often mishandle, and the generator of the tables that hold them.

A table of `FULL_ROWS` rows holds every value and some repeated rows. The seed chooses only their
arrangement and the ordinary values between them, so no mistake is caught by luck.

The specification leaves it to a peer how it reads a file. The values therefore avoid what a reader
may rightly take for something else, such as -9 far below all other values, `NA`, or `01` beside
`1`. None needs quotes.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime, timedelta
from itertools import cycle, islice
from random import Random
from typing import Final

from protocol.cards.tasks import Column, Target

from . import sample_tables
from .fixtures import TaskChanges
from .sample_tables import Table

NUMBERS: Final = (0, 0, 1, -1, 2.5e-05, -0.5, 0.25, 7, 10, -12.125, 87.5, 250)
"""The magnitudes are small enough that a difference of two sums of squares keeps seven decimals."""

TIMESTAMPS: Final = (
    "1969-12-31 23:30",
    "1970-01-01 00:00",
    "1974-10-10 10:10",  # A longer gap would make 1970 look like a placeholder.
    "1985-06-14 18:40",
    "1999-12-31 23:59",
    "2000-01-01 00:00",
    "2024-02-29 12:00",
    "2024-03-10 02:30",
    "2024-07-06 23:45",
    "2024-07-08 00:15",
    "2025-08-09 08:09",
    "2061-11-05 17:20",
)
"""Both sides of midnight, and of the years from which programs count. New York's clocks skip the
time on 2024-03-10.
"""

LABELS: Final = (
    "pump",
    "0",
    "弁",
    "pump 2",
    "10",
    "1",
    "heat pump",
    "lüfter",
    "false",
    "constructor",
    "pumps",
)
"""Classes and categories that contain each other, look like numbers or like words of a programming
language, or need several bytes per character. They are sorted neither by value nor as text.
"""

CATEGORIES: Final = (*LABELS, None)

LISTED: Final = LABELS[:-1]
"""The categories that a card lists. It lacks one that begins like a listed one."""

NEW_LABELS: Final = ("9", "100", "-3", "-10", "2.5", "-0.5", "pumps", "pum", "Zeder", "ｱ", "🌲")
"""Labels that members propose. The numbers have another order as text than by value, and the last
two labels have another in UTF-16 than by code points.
"""

NAMES: Final = (
    "a",
    "ab",
    "b",
    "t_max",
    "y2",
    "x1",
    "x10",
    "x2",
    "Flow",
    "flow rate",
    "höhe",
    "length",
)
"""Column names, of which some begin alike."""

MIN_CATEGORY_ROWS: Final = 5
"""Below this number of rows, a listed category only SHOULD count as itself (SPEC 7.1.10)."""

ROWS_PER_COPY: Final = 16
"""One row in so many repeats another. A small batch has no copy, so that all its rows are new."""

FULL_ROWS: Final = 64
"""The size from which a table has room for five rows of each category, besides its copies."""

COLUMNS: Final = (
    Column("temp", True),
    Column("load", False),
    Column("drift", True),
    Column("temp_höhe", False),
    *(Column(f"kind: {label}", False, source="kind", texts=(label,)) for label in LISTED),
    Column("kind: missing", False, source="kind", texts=("",)),
    Column("kind: other", False, source="kind", texts=(*LISTED, ""), is_other=True),
    Column("seen: years", False, source="seen", part="years"),
    Column("seen: monday", False, source="seen", part="monday"),
)


def arrange[T](values: Sequence[T], count: int, random: Random) -> list[T]:
    """Return `count` of the values in a random order. Each occurs about equally often, and the last
    ones are left out if there is no room.
    """
    return random.sample(list(islice(cycle(values), count)), count)


def count_distinct(n_rows: int) -> int:
    """Return the number of a table's rows that are not copies."""
    return n_rows - n_rows // ROWS_PER_COPY


def repeat_rows[T](rows: Sequence[T], n_rows: int, random: Random) -> list[T]:
    """Fill a table up to `n_rows` with a run of one row, and with copies far from their rows."""
    n_copies = n_rows - len(rows)
    place = random.randrange(len(rows)) if rows else 0
    run = [rows[place] for _ in range(n_copies - n_copies // 2)]
    return [*rows[:place], *run, *rows[place:], *random.sample(rows, n_copies // 2)]


def draw_table(
    seed: str,
    n_rows: int,
    classes: Sequence[str] = (),
    categories: Sequence[str | None] = CATEGORIES,
) -> Table:
    """Return one site's rows. The target `y` is one of `classes`, or a number if there are none.

    Sites differ in their means, and `load` tells the classes apart. It is never awkward, so that no
    two tables share a row, which would make them one dataset (SPEC 10.6.1).
    """
    random = Random(seed)
    count = count_distinct(n_rows)
    offset = random.uniform(-1.0, 1.0)

    def draw_column(awkward: Sequence[float | None], scale: float) -> list[float | None]:
        ordinary = [round(scale * (offset + random.uniform(-1.0, 2.0)), 6) for _ in awkward]
        return arrange([*awkward, *ordinary], count, random)

    minutes = [random.randrange(45_000_000) for _ in TIMESTAMPS]
    moments = [f"{datetime(1970, 1, 1) + timedelta(minutes=m):%Y-%m-%d %H:%M}" for m in minutes]
    groups = arrange(range(len(classes) or 3), count, random)
    loads = [round(5200.0 - 80.0 * group + random.uniform(-200.0, 200.0), 4) for group in groups]
    columns: dict[str, Sequence[object]] = {
        "temp": draw_column([0, None, *NUMBERS, None, None], 100.0),
        "load": loads,
        "drift": draw_column([None, 0, 2.5e-05, -2.5e-05], 0.01),
        "temp_höhe": draw_column(NUMBERS, 100.0),
        "kind": arrange(categories[: max(count // MIN_CATEGORY_ROWS, 1)], count, random),
        "seen": arrange([*TIMESTAMPS, *moments], count, random),
        "y": [classes[group] for group in groups] if classes else draw_column(NUMBERS, 100.0),
    }
    rows = [{name: cells[index] for name, cells in columns.items()} for index in range(count)]
    return [dict(row) for row in repeat_rows(rows, n_rows, random)]


def draw_numeric_table(seed: str, n_rows: int, magnitudes: Sequence[float]) -> Table:
    """Return rows with one column for each of `magnitudes`, whose values reach that magnitude, and
    a numeric target `y`.
    """
    random = Random(seed)
    table = []
    for _ in range(count_distinct(n_rows)):
        values = [round(random.uniform(-0.5, 1.0), 4) for _ in magnitudes]
        row = {f"x{index}": value * magnitudes[index] for index, value in enumerate(values)}
        row["y"] = round(40.0 + sum(values) + random.uniform(-0.2, 0.2), 4)
        table.append(row)
    return repeat_rows(table, n_rows, random)


def use_awkward_values(fields: TaskChanges) -> TaskChanges:
    """Return the fields of a task of `sample_tables.py` for the tables of `draw_table`."""
    changed = fields.copy()
    if fields["columns"] == sample_tables.COLUMNS:
        changed["columns"] = COLUMNS
    if fields["target"].classes:
        changed["target"] = Target("y", LABELS)
    return changed
