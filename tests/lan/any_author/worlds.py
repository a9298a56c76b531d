"""Generated sites whose ordinary files differ, and the ways in which their owners work."""

from __future__ import annotations

import random
from dataclasses import dataclass

import numpy as np
import pandas as pd

from tests.lan.any_author.sites import TARGET

N_ROWS = 150
CLASSES = ("normal", "leak", "dry", "blocked")
RARE_CLASS = "struck"
FILTERS = ("paper", "carbon", "steel")


@dataclass(frozen=True)
class Table:
    classes: tuple[str, ...]
    filters: tuple[str, ...]
    n_blanks: int
    n_rare: int
    has_empty_column: bool
    has_own_column: bool


@dataclass(frozen=True)
class World:
    """The first of `tables` is the author's. Without a `model`, the author takes the default."""

    tables: tuple[Table, ...]
    width: int
    has_classes: bool
    is_mine: bool
    interface: str
    model: str | None

    @property
    def has_standing_consent(self) -> bool:
        """True if nobody accepts by hand. The consent of `--mine` does not cover trees."""
        return self.is_mine and not (self.model or "").startswith("boosted")

    def draw_file(self, table: Table, generator: np.random.Generator) -> pd.DataFrame:
        frame = self.draw_rows(table, generator)
        frame.loc[frame.index < table.n_blanks, "x4"] = np.nan
        if self.has_classes:
            frame.loc[frame.index >= N_ROWS - table.n_rare, TARGET] = RARE_CLASS
        if table.has_empty_column:
            frame["x5"] = np.nan
        if table.has_own_column:
            frame["humidity"] = generator.uniform(20, 80, N_ROWS).round(1)
        return frame

    def draw_rows(self, table: Table, generator: np.random.Generator) -> pd.DataFrame:
        """Draw complete rows. Each class raises one feature, and each filter the numeric target."""
        values = generator.normal(50, 2, (N_ROWS, self.width))
        filters = generator.choice(table.filters, N_ROWS)
        if self.has_classes:
            target = generator.choice(table.classes, N_ROWS)
            values[np.arange(N_ROWS), list(map(CLASSES.index, target))] += 16
        else:
            target = values[:, 0] + 9 * np.array(list(map(FILTERS.index, filters)))
        frame = pd.DataFrame(values).add_prefix("x")
        return frame.assign(filter=filters, **{TARGET: target}).round(2)


def draw_world(seed: int) -> World:
    """Draw a world. The author's table is drawn like the others, but has no column of its own."""
    draw = random.Random(seed)
    tables = []
    for index in range(draw.choice([2, 3])):
        table = Table(
            classes=(CLASSES[0], *draw.sample(CLASSES[1:], draw.randint(0, 2))),
            filters=tuple(draw.sample(FILTERS, draw.randint(1, 2))),
            n_blanks=draw.choice([0, 0, 1, 30]),
            n_rare=draw.choice([0, 0, 2]),
            has_empty_column=draw.random() < 0.2,
            has_own_column=index > 0 and draw.random() < 0.3,
        )
        tables.append(table)
    has_classes = draw.random() < 0.6
    models = ["lda", "logistic", "gaussian-nb"] if has_classes else ["ridge", "linear-sgd"]
    if len(tables) > 2:
        models.append("boosted-classifier" if has_classes else "boosted-regressor")
    return World(
        tuple(tables),
        width=draw.choice([6, 36]),
        has_classes=has_classes,
        is_mine=draw.random() < 0.6,
        interface=("prompt", "page", "script")[seed % 3],
        model=draw.choice([None, draw.choice(models)]),
    )
