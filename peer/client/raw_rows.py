"""Encoding of rows in memory for a loaded model, with the reader that `chinwag predict` uses for
files.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

import msgspec
import numpy as np

from ..learning.errors import DataError
from ..learning.fitted_models import Model
from ..learning.stats.sufficient_statistics import Floats
from ..tabular.encoding.training_reading import InheritedReading, TrainingReading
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

    The `plain` reading states how the training rows wrote dates and numbers, and the `mapped` one
    adds the device's own column names and units.
    """

    model: Model
    plain: InheritedReading
    mapped: InheritedReading

    def __setstate__(self, state: dict[str, Any]) -> None:
        if "conventions" in state:
            state["plain"] = _separate_training(state.pop("conventions"))
            state["mapped"] = _separate_training(state.pop("mapping"))
        self.__dict__.update(state)

    @property
    def has_mapping(self) -> bool:
        return self.mapped != self.plain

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
        reading = self.plain if self.has_sources(columns) else self.mapped
        return self._read(columns, reading, refused)

    def is_ambiguous(self, columns: Mapping[str, Sequence[str]]) -> bool:
        """Return True if the columns fit both the task and the device's mapping, and the two
        readings differ.
        """
        if not self.has_mapping or not self.has_sources(columns):
            return False
        try:
            mapped, _ = self._read(columns, self.mapped, RefusedRows())
            plain, _ = self._read(columns, self.plain, RefusedRows())
        except DataError:
            return False
        return not np.array_equal(mapped, plain, equal_nan=True)

    def _read(
        self,
        columns: Mapping[str, Sequence[str]],
        reading: InheritedReading,
        refused: RefusedRows,
    ) -> tuple[Floats, list[str]]:
        run = PredictionRun(Predictor([self.model], *reading, {}), refused)
        reader = run.open(MemorySource("X", columns=columns).open())
        blocks = [X for _, X in reader.encode_blocks()]
        empty = np.empty((0, len(self.model.task.columns)))
        return np.concatenate([empty, *blocks]), list(reader.list_notes())


def _separate_training(entries: Mapping[str, str]) -> InheritedReading:
    """Convert a mapping from a pickle of release 0.16.0 or an earlier one, which also holds the
    reading of the training rows.
    """
    mapping = dict(entries)
    fields = msgspec.json.decode(mapping.pop("(model facts)", "{}"))
    names = {"format": "numbers", "order": "date_orders", "dates": "date_ranges"}
    for key, text in entries.items():
        column, separator, suffix = key.rpartition(": training ")
        if separator and suffix in names:
            value = msgspec.json.decode(text) if suffix == "format" else text
            fields.setdefault(names[suffix], {})[column] = value
            del mapping[key]
    return InheritedReading(mapping, msgspec.convert(fields, TrainingReading))
