"""Recognition of tables that need reshaping, so that `data check` can propose the option that does
it.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from shlex import quote
from typing import Final

import numpy as np

from ...text.user_messages import add_hint
from ..io.delimited.tokenizer import Block
from ..io.reshaping import UNIT_COLUMN, find_baseline_columns
from .column_profile import ColumnProfiler
from .column_types import DATE, IDENTIFIER_NAME, NUMBER

VALUE_NAME: Final = re.compile(
    r"_?((obs|data|result)[ _]?)?(value(num)?|val|state|result|reading|wert|messwert|valeur|valor)",
    re.IGNORECASE,
)
ENTITY_NAME: Final = re.compile(
    r"entity|sensor|variable|parameter|metric|field|element|indicator|analyte|test|item|measure|type",
    re.IGNORECASE,
)
"""Conventional names of the value column and the entity column in long format."""

PERIOD_NAME: Final = re.compile(
    r"year|day|week|visit|wave|time(stamp|_period)?|patient|subject|station|country", re.IGNORECASE
)
"""Names of columns that identify an observation without being dates or identifiers."""

SAMPLE_ROWS: Final = 2000
"""Number of leading rows inspected for baseline columns."""

MIN_SUBJECTS: Final = 5
"""Minimum number of subjects with a baseline value and further rows. Fewer may be a coincidence in
a sparse column.
"""


def propose_reshaping(columns: Sequence[ColumnProfiler], block: Block) -> list[str]:
    """Return hints that suggest --pivot for a long-format table, or --carry if some values appear
    only in each subject's first row.
    """
    return [
        message
        for message in (_propose_pivot(columns, block), _propose_carry(columns, block))
        if message
    ]


def _propose_pivot(columns: Sequence[ColumnProfiler], block: Block) -> str | None:
    keys = [
        c
        for c in columns
        if c.column_type == DATE or IDENTIFIER_NAME.search(c.name) or PERIOD_NAME.fullmatch(c.name)
    ]
    keys = [c for c in keys if not c.is_row_index and len(c.distinct) > 1]
    numeric = [
        c for c in columns if c.column_type == NUMBER and c not in keys and not c.is_row_index
    ]
    named = [
        c for c in columns if c.numbers and len(c.distinct) > 2 and VALUE_NAME.fullmatch(c.name)
    ]
    if not keys or not (named or len(numeric) == 1):
        return None
    value = (named or numeric)[0]
    entities = [
        c
        for c in columns
        if c is not value and c.n_invalid and not c.is_target and c.column_type != DATE
    ]
    entities = [
        c
        for c in entities
        if c.is_complete and 1 < len(c.distinct) <= c.rows / 3 and not UNIT_COLUMN.fullmatch(c.name)
    ]
    for entity in entities:
        names = [entity.name, *(c.name for c in keys if c is not entity), value.name]
        labels, cells = (block.columns[columns.index(c)] for c in (entity, value))
        if len(names) > 2 and (
            (named and ENTITY_NAME.search(entity.name))
            or _has_disjoint_ranges(labels, cells, value)
        ):
            pivot = ",".join(f'"{name}"' if "," in name else name for name in names)
            statement = f"{value.name} seems to hold a different quantity for each {entity.name}."
            return add_hint(
                statement,
                f"To give each its own column, add --pivot {quote(pivot)}",
                options={"pivot": pivot},
            )
    return None


def _has_disjoint_ranges(
    labels: Sequence[str], cells: Sequence[str], value: ColumnProfiler
) -> bool:
    """Return True if, with the numeric `cells` grouped by `labels`, two groups have non-overlapping
    ranges.

    This suggests a long-format table in which one column mixes different quantities.
    """
    values, entities = value.form.parse(cells)[0], np.array(list(labels), dtype=object)
    groups = [
        group
        for label in set(labels)
        if len(group := values[(entities == label) & ~np.isnan(values)]) >= MIN_SUBJECTS
    ]
    return bool(groups) and bool(
        min(group.max() for group in groups) < max(group.min() for group in groups)
    )


def _propose_carry(columns: Sequence[ColumnProfiler], block: Block) -> str | None:
    sparse = [k for k, column in enumerate(columns) if 4 * column.missing >= column.rows]
    key = next(
        (k for k, c in enumerate(columns) if IDENTIFIER_NAME.search(c.name) and not c.is_row_index),
        0,
    )
    if not sparse or key in sparse:
        return None
    rows = list(zip(*(block.columns[k][:SAMPLE_ROWS] for k in (key, *sparse)), strict=True))
    n_subjects = len({cells[0] for cells in rows})
    if not MIN_SUBJECTS <= n_subjects <= 0.75 * len(rows):
        return None
    baseline = [
        k
        for k in sorted(find_baseline_columns(rows, 0))
        if 2 * sum(bool(cells[k]) for cells in rows) >= n_subjects
    ]
    if not baseline:
        return None
    names = ", ".join(columns[sparse[k - 1]].name for k in baseline[:12])
    subject = columns[key].name
    statement = f"Only the first row of each {subject} has {names}."
    return add_hint(
        statement,
        f"To copy these values to its other rows, add --carry {quote(subject)}",
        options={"carry": subject},
    )
