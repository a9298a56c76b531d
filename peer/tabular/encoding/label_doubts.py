"""Doubts about the labels that the reader merges or takes for missing values."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from typing import Final

from protocol.studies.queries import StudyColumn

from ...text.cell_text import MISSING, category_key
from ...text.formatting import format_list
from ...text.reading_doubt import ReadingDoubt
from ..mapping.column_names import ABSENT

MINUS: Final = "-"

POSITIVE_RESULT: Final = re.compile(r"\d?\++|\(\+\)|\+/?-|±")
"""Pattern for the grades of a test whose negative result is a minus sign."""

OTHER_NEGATIVE: Final = re.compile(r"[<≤]?\d[^+]*|neg\w*\.?|no|none|nil|normal", re.IGNORECASE)
"""Pattern for the labels that begin a scale without a minus sign, as in 0, 1, 2+ or neg, +, ++."""

DOUBLED_LETTER: Final = re.compile(r"([^\W\d])[/|]?\1")
"""Pattern for the key of a genotype such as Aa or A/a."""

MIN_SPELLING_ROWS: Final = 5
"""A spelling in fewer rows is taken for a typing error."""


def find_minus_doubts(
    column: StudyColumn, labels: Collection[str], *, is_noisy: bool
) -> list[ReadingDoubt]:
    """Return a doubt if a minus sign that counts as missing may be a negative result. It may be
    one beside a plus sign, and in a column with at most one other category. The plus sign proves
    it, unless another label can be the negative result.

    `labels` holds the column's recoded cells. In a noisy table only the categories of the card are
    a proof, because no row may change how another is read.
    """
    has_plus = any(map(POSITIVE_RESULT.fullmatch, labels))
    lacks_opposite = len(set(map(category_key, labels)) - MISSING) <= 1
    is_proven = has_plus and not any(map(OTHER_NEGATIVE.fullmatch, labels))
    proof = ""
    if MINUS in (column.levels or ()) or (is_proven and MINUS in labels and not is_noisy):
        proof = f"{column.name}: - is read as a category, and not as a missing value."
    elif MINUS not in labels or not (has_plus or lacks_opposite):
        return []
    key = f"{column.name}:{MINUS}"
    statement = f"{column.name}: - counts as missing, but it may be a negative result."
    return [ReadingDoubt(statement, "Is it a category?", {key: MINUS}, {key: ABSENT}, proof)]


def find_case_doubts(
    name: str, counts: Mapping[str, int], mapped_cells: Collection[str]
) -> list[ReadingDoubt]:
    """Return a doubt for each group of cells that are merged although their case may have a
    meaning. `counts` holds the rows of each cell.
    """
    groups: dict[str, list[str]] = {}
    for cell in sorted(counts):
        groups.setdefault(category_key(cell), []).append(cell)
    doubts = []
    for key, cells in groups.items():
        if len(cells) == 1 or all(cell in mapped_cells for cell in cells):
            continue
        frequent = [cell for cell in cells if counts[cell] >= MIN_SPELLING_ROWS]
        is_genotype = DOUBLED_LETTER.fullmatch(key) and _differ_in_case(cells)
        if is_genotype or (_differ_in_case(frequent) and any(map(_has_mixed_case, frequent))):
            statement = (
                f"{name}: {format_list(cells)} count as one category, because case is ignored."
            )
            apart = {f"{name}:{cell}": f"{cell} ({_describe_case(cell)})" for cell in cells}
            merged = dict.fromkeys(apart, max(cells, key=counts.__getitem__))
            doubts.append(ReadingDoubt(statement, "Do they differ?", apart, merged))
    return doubts


def _describe_case(cell: str) -> str:
    """Return U or L for each letter in upper or lower case. Every site thus gives a spelling the
    same name.
    """
    return "".join("U" if letter.isupper() else "L" for letter in cell if letter.isalpha())


def _differ_in_case(cells: Collection[str]) -> bool:
    return len(set(map(_describe_case, cells))) > 1


def _has_mixed_case(cell: str) -> bool:
    """Return True if a word has a capital after a small letter, as mM has."""
    return any("LU" in _describe_case(word) for word in re.split(r"[\W\d_]+", cell))
