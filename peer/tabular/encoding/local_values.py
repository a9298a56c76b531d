"""The reading of local columns, whose cells become hashes that no model but `auto` takes.

A hash needs no list of categories, so training rows and new rows are encoded alike.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Sequence

import numpy as np

from ...learning.stats.sufficient_statistics import Floats
from ..io.cells.fast_numbers import factorize
from ..io.cells.label_text import fold_label
from ..io.delimited.tokenizer import Block
from ..io.text_table import Table
from ..mapping.column_names import resolve_mapping


def hash_local_values(
    names: Collection[str], header: Sequence[str], columns: Sequence[Sequence[str]]
) -> dict[str, Floats]:
    """Return the hashes (n,) of the named columns, with NaN for a blank or an absent column."""
    spellings = resolve_mapping(names, header, {})
    cells = dict(zip(header, columns, strict=False))
    values = {}
    for name in names:
        distinct, indices = factorize(cells.get(spellings.get(name, name), [""] * len(columns[0])))
        values[name] = np.array([_hash_cell(cell) for cell in distinct])[indices]
    return values


def _hash_cell(cell: str) -> float:
    """Return a hash that all spellings share. Its 48 bits fit into a float."""
    key = fold_label(cell).encode(errors="replace")
    return float(int.from_bytes(hashlib.blake2b(key, digest_size=6).digest())) if key else np.nan


class LocalValueReader:
    """Collects the hashes of the columns `names` while the loader reads a table."""

    def __init__(self, names: Collection[str]) -> None:
        self._names = names

    def start(self, table: Table) -> None:
        self._header = table.names
        self._blocks: list[dict[str, Floats]] = []

    def add(self, block: Block) -> None:
        self._blocks.append(hash_local_values(self._names, self._header, block.columns))

    def end(self) -> None:
        self.values = {
            name: np.concatenate([block[name] for block in self._blocks]) for name in self._names
        }
