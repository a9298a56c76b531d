"""The intervals of private quantiles and means, as an answer stores and exports them.

They are kept in sections, because earlier releases recognize a table by its columns. This module
does not import NumPy, so that commands start quickly.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Final

from msgspec.structs import replace

from .queries.query_results import Answer, build_section

TITLE: Final = "95% intervals of the quantiles, from the bins and the noise"
MEANS_TITLE: Final = "95% intervals of the means, and their noise"


def add_intervals(answer: Answer, quantiles: Sequence[str], rows: Iterable[Iterable[Any]]) -> None:
    """Store intervals in an answer. Each row holds the labels of a row of the answer, and then the
    two bounds of each of the `quantiles`.
    """
    columns = [f"{name} {bound}" for name in quantiles for bound in ("low", "high")]
    _add_section(answer, TITLE, columns, rows)


def add_mean_errors(answer: Answer, rows: Iterable[Iterable[Any]]) -> None:
    """Store the errors of a Table 1's means. Each row holds the labels of a row of the answer, the
    two bounds of its mean, and the standard deviation of its noise.
    """
    _add_section(answer, MEANS_TITLE, ["mean low", "mean high", "mean noise"], rows)


def _add_section(
    answer: Answer, title: str, columns: Sequence[str], rows: Iterable[Iterable[Any]]
) -> None:
    section = build_section(title, answer.columns[: answer.keys], columns, rows)
    if section.table:
        answer.sections.append(section)


def append_intervals(answer: Answer) -> Answer:
    """Return a copy of an answer whose table ends with the errors of its quantiles and means, or
    the answer itself if it has none.
    """
    for section in filter(None, map(answer.get_section, (TITLE, MEANS_TITLE))):
        columns = [name.replace(" ", "_") for name in section.columns[section.keys :]]
        bounds = {tuple(row[: section.keys]): row[section.keys :] for row in section.table}
        absent = [None] * len(columns)
        table = [[*row, *bounds.get(tuple(row[: answer.keys]), absent)] for row in answer.table]
        answer = replace(answer, columns=[*answer.columns, *columns], table=table)
    return answer
