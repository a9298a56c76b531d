"""Encoding of rows in memory for a loaded model, with the reader that `chinwag predict` uses for
files.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np

from ..learning.errors import DataError
from ..learning.fitted_models import Model
from ..learning.stats.sufficient_statistics import Floats
from ..tabular.io.memory_source import MemorySource
from ..tabular.mapping.column_request import request_task_columns
from ..tabular.refused_rows import RefusedRows
from ..worker.predictor import PredictionRun, Predictor

AMBIGUOUS_COLUMNS: Final = (
    "X has the task's column names, so it was read in the task's units and categories. "
    "chinwag predict would apply this device's mapping to the same columns, and predict otherwise."
)


@dataclass(frozen=True)
class RawRowEncoder:
    """Turns named columns into a model's features.

    `conventions` states how the training rows wrote dates and numbers, and `mapping` adds the
    device's own column names and units.
    """

    model: Model
    conventions: Mapping[str, str]
    mapping: Mapping[str, str]

    @property
    def has_mapping(self) -> bool:
        return self.mapping != self.conventions

    def has_sources(self, names: Collection[str]) -> bool:
        """Return True if `names` includes every column that the task reads or derives another
        from.
        """
        request = request_task_columns(self.model.task, needs_target=False, has_population=False)
        return all(name in names for name in request.names)

    def encode(
        self, columns: Mapping[str, Sequence[str]], refused: RefusedRows
    ) -> tuple[Floats, list[str]]:
        """Return the features of rows with the task's or the device's column names, and notes.

        Rows without inputs or with unreadable ones are recorded in `refused`, by their numbers
        from 1. Raises DataError.
        """
        mapping = self.conventions if self.has_sources(columns) else self.mapping
        return self._read(columns, mapping, refused)

    def is_ambiguous(self, columns: Mapping[str, Sequence[str]]) -> bool:
        """Return True if the columns fit both the task and the device's mapping, and the two
        readings differ.
        """
        if not self.has_mapping or not self.has_sources(columns):
            return False
        try:
            mapped, _ = self._read(columns, self.mapping, RefusedRows())
            plain, _ = self._read(columns, self.conventions, RefusedRows())
        except DataError:
            return False
        return not np.array_equal(mapped, plain, equal_nan=True)

    def _read(
        self,
        columns: Mapping[str, Sequence[str]],
        mapping: Mapping[str, str],
        refused: RefusedRows,
    ) -> tuple[Floats, list[str]]:
        run = PredictionRun(Predictor([self.model], mapping, {}), refused)
        reader = run.open(MemorySource("X", columns=columns).open())
        blocks = [X for _, X in reader.encode_blocks()]
        empty = np.empty((0, len(self.model.task.columns)))
        return np.concatenate([empty, *blocks]), list(reader.list_notes())
