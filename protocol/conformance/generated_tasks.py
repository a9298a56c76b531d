"""Open tasks and their files, drawn from a seed, and the ways in which owners change such files.

Every file holds all of `awkward_values.py` that its columns allow. Only what
`reference_statistics.py` computes and the level `open` requires is drawn.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, replace
from random import Random
from typing import Final

from protocol.cards.tasks import DATE_PARTS, Column, Target

from .awkward_values import (
    CATEGORIES,
    FULL_ROWS,
    LISTED,
    MIN_CATEGORY_ROWS,
    NUMBERS,
    TIMESTAMPS,
    arrange,
    count_distinct,
    repeat_rows,
)
from .sample_tables import Table, format_csv

Cell = float | str | None
Row = dict[str, Cell]

CLASSES: Final = (("10", "2", "33", "0", "1", "-1"), ("yes", "no"))
"""The classes of a history's two classifiers. Other tables mix numbers and texts."""


@dataclass(frozen=True, slots=True)
class Source:
    """A column of the file, and the features that the card derives from it.

    `invalid` lists the cells that exclude their row (SPEC 7.3.5).
    """

    name: str
    cells: Sequence[Cell]
    features: Sequence[Column] = ()
    invalid: Sequence[Cell] = ()


def draw_numbers(low: float | None, high: float | None, random: Random, name: str) -> Source:
    """Return a numeric column whose cells include its bounds."""
    lowest = min(NUMBERS) if low is None else low
    highest = max(NUMBERS) if high is None else high
    inside = [number for number in NUMBERS if lowest <= number <= highest]
    cells = [lowest, highest, (lowest + highest) / 2, round(random.uniform(lowest, highest), 3)]
    outside = [bound + step for bound, step in ((low, -0.25), (high, 0.25)) if bound is not None]
    return Source(name, cells + inside, [Column(name, False, low=low, high=high)], outside)


def draw_dates(has_times: bool, random: Random, name: str) -> Source:
    """Return a column of dates with all the parts that it has."""
    parts = [part for part in DATE_PARTS if has_times or "day-" not in part]
    features = [Column(f"{name}: {part}", False, source=name, part=part) for part in parts]
    return Source(name, [text if has_times else text[:10] for text in TIMESTAMPS], features)


def draw_categories(lists_blank: bool, random: Random, name: str) -> Source:
    """Return a text column with blanks, of whose categories the card lists only some."""
    several = (*random.sample(LISTED, 3), *([""] if lists_blank else []))
    features = [
        *(Column(f"{name}: {t}", False, source=name, texts=(t,), is_other=False) for t in LISTED),
        Column(f"{name}: several", False, source=name, texts=several),
        Column(f"{name}: other", False, source=name, texts=several, is_other=True),
    ]
    return Source(name, CATEGORIES, features)


def decide_blanks(source: Source, is_nullable: bool) -> Source:
    """Return a column in which blanks are either frequent or invalid. Categories allow them."""
    if None in source.cells:
        return source
    if not is_nullable:
        return replace(source, invalid=[*source.invalid, None])
    features = [replace(feature, is_gappy=True) for feature in source.features]
    return replace(source, cells=[*source.cells, None, None], features=features)


class GeneratedFile:
    """The columns of a task and of its file, and the rows that its owner has last supplied.

    A task without `classes` has a numeric target.
    """

    def __init__(self, random: Random, sources: Sequence[Source], classes: tuple[str, ...]) -> None:
        self._random = random
        self.target = Target("y", classes)
        features = [feature for source in sources for feature in source.features]
        self.columns = tuple(random.sample(features, len(features)))
        target = Source("y", classes or NUMBERS, invalid=[None])
        self._sources = [*sources, target, Source("unused", ["text", None, 3])]
        self.table = self._draw_rows(2 * FULL_ROWS + random.randrange(20))

    def _draw_rows(self, n_rows: int) -> Table:
        """Return rows with their columns in a new order. The first row of a file sets its order."""
        sources = self._random.sample(self._sources, len(self._sources))
        count = count_distinct(n_rows)
        columns = {source.name: arrange(source.cells, count, self._random) for source in sources}
        rows = [{name: cells[index] for name, cells in columns.items()} for index in range(count)]
        return repeat_rows(rows, n_rows, self._random)

    def _correct(self, source: Source) -> Table:
        """Return the table with another value in one cell, which is not near either end."""
        table = list(self.table)
        index = len(table) // 2
        others = [cell for cell in source.cells if cell != table[index][source.name]]
        table[index] = table[index] | {source.name: self._random.choice(others)}
        return table

    def draw_changes(self) -> dict[str, list[Table]]:
        """Return each change that an owner makes, with the successive files that it consists of.

        A change that loses much is undone, which also restores an earlier file.
        """
        table = self.table
        first = table[0]
        new = [first | row for row in self._draw_rows(6)]
        *inputs, target, _ = self._sources
        labels = self._random.sample([row["y"] for row in table], len(table))
        blanks = {source.name: None for source in inputs if None in source.cells}
        constants = {source.name: source.cells[0] for source in inputs}
        others = [row for row in table if row["y"] != first["y"]]
        return {
            "appends one row": [[*table, new[0]]],
            "appends rows": [table + new],
            "inserts rows at the top": [new + table],
            "repeats the last row": [[*table, table[-1]]],
            "deletes the last row": [table[:-1]],
            "deletes rows in the middle": [table[:20] + table[24:]],
            "replaces the oldest rows by as many new ones": [table[len(new) :] + new],
            "corrects one input": [self._correct(self._random.choice(inputs))],
            "corrects one target": [self._correct(target)],
            "reorders only the targets": [
                [row | {"y": y} for row, y in zip(table, labels, strict=True)]
            ],
            "saves the same file, and then reverses its rows": [table, table[::-1]],
            "reorders the columns and adds a row": [[*self._draw_rows(1), *table]],
            "replaces all rows": [self._draw_rows(len(table))],
            "keeps one row, and undoes that": [[first], table],
            "deletes the rows of one target value, and undoes that": [others, table],
            "empties the nullable columns, and undoes that": [
                [row | blanks for row in table],
                table,
            ],
            "makes every input constant, and undoes that": [
                [row | constants for row in table],
                table,
            ],
        }

    def draw_invalid_rows(self) -> Table:
        """Return one row for each cell that the task excludes."""
        return [
            self._random.choice(self.table) | {source.name: cell}
            for source in self._sources
            for cell in source.invalid
        ]

    def has_rare_category(self, table: Table) -> bool:
        """Return True if a peer may count one of the table's categories as unlisted."""
        names = {column.origin for column in self.columns if column.texts}
        counts = Counter((name, row[name]) for row in table for name in names)
        return any(count < MIN_CATEGORY_ROWS for count in counts.values())


def format_file(table: Sequence[Row]) -> str:
    """Format rows as CSV, in the order of the first row's columns."""
    return format_csv(table[0], [[row[name] for name in table[0]] for row in table])
