"""The intervals of differentially private quantiles, as an answer stores and exports them.

They are kept in a section, because earlier releases recognize a table by its columns. This module
does not import NumPy, so that commands start quickly.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Final

from msgspec.structs import replace

from .queries.query_results import Answer, build_section

TITLE: Final = "95% intervals of the quantiles, from the bins and the noise"


def add_intervals(answer: Answer, quantiles: Sequence[str], rows: Iterable[Iterable[Any]]) -> None:
    """Store intervals in an answer. Each row holds the labels of a row of the answer, and then the
    two bounds of each of the `quantiles`.
    """
    columns = [f"{name} {bound}" for name in quantiles for bound in ("low", "high")]
    section = build_section(TITLE, answer.columns[: answer.keys], columns, rows)
    if section.table:
        answer.sections.append(section)


def append_intervals(answer: Answer) -> Answer:
    """Return a copy of an answer whose table ends with the bounds of its quantiles, or the answer
    itself if it has none.
    """
    section = answer.get_section(TITLE)
    if section is None:
        return answer
    columns = [name.replace(" ", "_") for name in section.columns[section.keys :]]
    bounds = {tuple(row[: section.keys]): row[section.keys :] for row in section.table}
    absent = [None] * len(columns)
    table = [[*row, *bounds.get(tuple(row[: answer.keys]), absent)] for row in answer.table]
    return replace(answer, columns=[*answer.columns, *columns], table=table)
