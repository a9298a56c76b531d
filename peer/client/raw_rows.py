"""Encoding of rows in memory for a loaded model, with the reader that `chinwag predict` uses for
files.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np

from ..learning.encoded_dataset import MAX_VALUE
from ..learning.errors import DataError
from ..learning.fitted_models import Model
from ..learning.stats.sufficient_statistics import Floats
from ..tabular.encoding.model_facts import parse_model_facts
from ..tabular.io.memory_source import MemorySource
from ..tabular.loader import encode_for_prediction
from ..tabular.mapping.column_request import MapCommand, request_task_columns
from ..tabular.profiling.number_conventions import (
    list_missing_codes,
    list_unusual_codes,
    parse_conventions,
)
from ..tabular.profiling.override_notes import offer_value
from ..tabular.refused_rows import RefusedRows
from ..text.formatting import plural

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

    def remove_codes(self, X: Floats) -> tuple[Floats, list[str]]:
        """Return features (n, d) with NaN for the numbers that a file's reader takes for missing,
        and notes on them and on the unusual codes that remain.
        """
        conventions = parse_conventions(self.conventions)
        usual_ranges = parse_model_facts(self.conventions).usual_ranges
        command = MapCommand.for_task(self.model.task.name).prefix
        is_missing = np.abs(X) > MAX_VALUE
        notes: list[str] = []
        for k, column in enumerate(self.model.task.columns):
            name = column.name
            if name in conventions:
                is_missing[:, k] |= np.isin(X[:, k], list(list_missing_codes(conventions[name])))
            removed = X[is_missing[:, k], k]
            if len(removed):
                text = f"{removed[0]:.12g}"
                note = f"{name}: {text} counts as missing ({plural(len(removed), 'row')})."
                if abs(removed[0]) <= MAX_VALUE:
                    note = offer_value(note, "was measured", command, name, text, text)
                notes.append(note)
            low, high = usual_ranges.get(name, (-np.inf, np.inf))
            is_unusual = ~is_missing[:, k] & ((X[:, k] < low) | (X[:, k] > high))
            for code in list_unusual_codes(X[is_unusual, k].tolist(), low, high):
                note = f"{name}: {code:.12g} is unusual but was read as a number. If it means missing, pass NaN."
                notes.append(note)
        return np.where(is_missing, np.nan, X), notes

    def is_ambiguous(self, columns: Mapping[str, Sequence[str]]) -> bool:
        """Return True if the columns fit both the task and the device's mapping, and the two
        readings differ.
        """
        if not self.has_mapping or not self.has_sources(columns):
            return False
        try:
            mapped, _ = self._read(columns, self.mapping)
            plain, _ = self._read(columns, self.conventions)
        except DataError:
            return False
        return not np.array_equal(mapped, plain, equal_nan=True)

    def _read(
        self,
        columns: Mapping[str, Sequence[str]],
        mapping: Mapping[str, str],
        refused: RefusedRows | None = None,
    ) -> tuple[Floats, list[str]]:
        table = MemorySource("X", columns=columns).open()
        features, table = encode_for_prediction(
            self.model.task, table, mapping, self.model.words(), refused
        )
        return features, list(table.notes)
