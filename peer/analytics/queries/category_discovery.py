"""Discovery of the categories that reach the minimum cell size over all devices, without revealing
where they occur.

The members descend a trie of hashed labels with threshold tests, and then spell out the surviving
leaves.

A category that is rare at each site but frequent overall is thus counted exactly, and no device has
to announce it.
"""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from itertools import compress
from typing import Final

import numpy as np

from protocol.studies.queries import MAX_LABEL_CHARS, MAX_LEVELS, StudyColumn, Variable

from ...core.studies.replanning import apply_discovery
from ...expressions.date_functions import convert_dates_to_years
from ...expressions.local_table import OTHER, Frame, Ints
from ...expressions.query_text import format_constant
from ...learning.secagg.multi_step_algorithm import Algorithm
from ...tabular.encoding.typed_columns import clean_label
from ...tabular.profiling.column_profile import category_sort_key
from ...text.cell_text import category_key
from ..disclosure.local_suppression import LocalSuppressor
from ..disclosure.suppression import Suppressor, sum_counts
from .query_results import Answer, build_answer

MAX_NUMERIC_LEVELS: Final = 64
"""A numeric column with more distinct values on any device is a measurement, which must be cut into
intervals for grouping.
"""

HASH_BYTES: Final = 6
BRANCHES: Final = 64
"""The depth and width of the trie. With 36 bits, two of 256 categories collide with a probability
of 5e-7.
"""

Leaf = tuple[str, bytes]
"""A column name and the hash of one of its labels."""


def discover_levels(frame: Frame, suppressor: Suppressor) -> Algorithm[Answer]:
    """Return a table of the categories that are frequent enough over all devices to be disclosed,
    for columns with none declared.
    """
    frame = convert_dates_to_years(frame)
    local = {
        name: _count_labels(frame, name)
        for name, column in frame.schema.items()
        if column.levels is None
    }
    is_continuous = yield from suppressor.test_any([labels is None for labels in local.values()])
    names = list(compress(local, ~is_continuous))
    rows: Counter[Leaf] = Counter()
    spellings: dict[Leaf, str] = {}
    for name in names:
        for label, count in Counter(local[name]).most_common():
            # Of two sites, each names only the categories that are frequent in its own rows.
            if isinstance(suppressor, LocalSuppressor) and count < suppressor.min_cell:
                break
            leaf = name, _hash_label(label)
            rows[leaf] += count
            spellings.setdefault(leaf, label)
    leaves = yield from _descend_trie(names, rows, suppressor)
    labels = yield from _spell_labels([spellings.get(leaf) for leaf in leaves], suppressor)
    found: dict[str, list[str]] = {}
    for (name, _), label in zip(leaves, labels, strict=True):
        if label:
            found.setdefault(name, []).append(label)
    columns = [
        replace(c, levels=tuple(sorted(found[n], key=category_sort_key))) if n in found else c
        for n, c in frame.schema.items()
    ]
    columns = yield from _mark_other_values(
        replace(frame, schema={column.name: column for column in columns}), suppressor
    )
    scope = "at one site" if isinstance(suppressor, LocalSuppressor) else "over all devices"
    return tabulate_schema(columns, f"Categories with at least {suppressor.min_cell} rows {scope}")


def _mark_other_values(frame: Frame, suppressor: Suppressor) -> Algorithm[list[StudyColumn]]:
    """Return the column definitions, with `has_other` set where any device holds a value outside
    the column's listed categories.

    A numeric column with one frequent value and many other values is treated as continuous rather
    than binary.
    """
    columns = dict(frame.schema)
    listed = [column for column in frame.schema.values() if column.levels]
    counts = [
        ((frame.encode(Variable(c.name)) < 0) & ~np.isnan(frame.values[c.name])).sum()
        for c in listed
    ]
    has_some = yield from suppressor.test_any(counts)
    has_many = yield from suppressor.test_tails(counts)
    for column, some, many in zip(listed, has_some, has_many, strict=True):
        is_measurement = column.is_numeric and many and len(column.levels or ()) == 1
        if is_measurement:
            columns[column.name] = replace(column, levels=None)
        else:
            columns[column.name] = replace(column, has_other=bool(some))
    return list(columns.values())


def tabulate_schema(columns: Sequence[StudyColumn], method: str) -> Answer:
    """Return a query result table that lists the columns' categories and numeric ranges, with one
    row per column and category.
    """
    rows = [
        [c.name, level, c.low, c.high]
        for c in columns
        for level in [*(c.levels or [""]), *[OTHER] * bool(c.has_other)]
    ]
    return build_answer(method, ["column", "level"], ["low", "high"], rows)


def read_schema(columns: Sequence[StudyColumn], answer: Answer) -> list[StudyColumn]:
    """Return the column definitions with their categories and numeric ranges filled in from
    `answer`, the result of a schema query.
    """
    return apply_discovery(columns, answer.table)


def _count_labels(frame: Frame, name: str) -> dict[str, int] | None:
    """Count the local rows for each distinct value of a column. Return None if it is numeric with
    too many values to be categorical.
    """
    values, counts = np.unique(
        frame.values[name][~np.isnan(frame.values[name])], return_counts=True
    )
    if not frame.schema[name].is_numeric:
        return {
            frame.labels[name][int(value)]: int(count)
            for value, count in zip(values, counts, strict=True)
        }
    if len(values) <= MAX_NUMERIC_LEVELS:
        return dict(zip(map(format_constant, values), counts.tolist(), strict=True))
    return None


def _hash_label(label: str) -> bytes:
    return bytes(
        byte % BRANCHES
        for byte in hashlib.sha256(category_key(label).encode()).digest()[:HASH_BYTES]
    )


def _descend_trie(
    names: Sequence[str], rows: Counter[Leaf], suppressor: Suppressor
) -> Algorithm[list[Leaf]]:
    """Find the categories that are frequent enough over all devices to be disclosed, and return
    them as (column, label hash) pairs.

    The search tests ever longer hash prefixes. A column with more than MAX_LEVELS frequent prefixes
    is dropped.
    """
    nodes = [(name, b"") for name in names]
    for depth in range(HASH_BYTES):
        positions = {node: index for index, node in enumerate(nodes)}
        counts = np.zeros((len(nodes), BRANCHES), np.int64)
        for (name, hashed), count in rows.items():
            if (index := positions.get((name, hashed[:depth]))) is not None:
                counts[index, hashed[depth]] += count
        passes = yield from suppressor.test_threshold(counts)
        nodes = [
            (nodes[parent][0], nodes[parent][1] + bytes([branch]))
            for parent, branch in np.argwhere(passes)
        ]
        widths = Counter(name for name, _ in nodes)
        nodes = [node for node in nodes if widths[node[0]] <= MAX_LEVELS]
    return nodes


def _spell_labels(own: Sequence[str | None], suppressor: Suppressor) -> Algorithm[list[str]]:
    """Use a secure sum to reveal the names of frequent categories that the devices have so far
    identified only by hash.

    `own` holds this device's name for each category, or None. Each name is multiplied by a random
    number, which hides how many devices have it.
    """
    words = np.zeros((len(own), 2, MAX_LABEL_CHARS + 1), np.int64)
    for index, label in enumerate(own):
        for form, text in enumerate(
            (label, category_key(label)[:MAX_LABEL_CHARS]) if label else ()
        ):
            words[index, form, : len(text) + 1] = [1, *map(ord, text)]
    totals = yield from sum_counts(words * suppressor.draw_words(len(own), 2, 1))
    return [_decode_label(spelled) or _decode_label(normalized) for spelled, normalized in totals]


def _decode_label(words: Ints) -> str:
    """Recover a category label from a secure sum that holds a random multiplier r, followed by r
    times each Unicode code point.

    Arithmetic is modulo 2^64. Return "" if the vector does not encode text.
    """
    weight, *products = words.view(np.uint64).tolist()
    if weight == 0:
        return ""
    power = weight & -weight
    inverse = pow(weight // power, -1, 2**64)
    points = [product * inverse % 2**64 // power for product in products if product]
    return (
        clean_label("".join(map(chr, points))) if all(point < 0x110000 for point in points) else ""
    )
