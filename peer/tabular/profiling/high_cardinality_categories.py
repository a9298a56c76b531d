"""Selection of categories from text columns that have too many distinct values for linear models,
such as countries.

Trees treat all categories of a column as one feature, so they can afford more of them.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from .column_types import (
    IDENTIFIER_NAME,
    count_frequent_categories,
)

MAX_TREE_CATEGORIES: Final = 63
"""Most categories that a task's author lists for one column. With "other", they fill as many
histogram cells as two numeric columns.
"""

MIN_COVERAGE: Final = 0.75
"""Fraction of the non-missing cells that the listed categories must cover. Free text repeats less
than that.
"""

PERSONAL_NAME: Final = re.compile(
    r"name|e-?mail|phone|address|comment|note|(patient|subject|participant|person|customer|client|user|student|employee)[\W_]?(no|nr|code)?$",
    re.IGNORECASE,
)
"""Pattern for columns that may identify people even though their values repeat. Categories appear
on the task card.
"""


def is_personal_name(name: str) -> bool:
    """Return True if a column's name suggests that its values identify people."""
    return bool(IDENTIFIER_NAME.search(name) or PERSONAL_NAME.search(name))


def select_tree_categories(name: str, counts: Mapping[str, int], n_missing: int) -> list[str]:
    """Return the most frequent values of a text column, with "" for missing ones, or [] if it looks
    like free text or an identifier.

    `counts` gives the number of rows of each non-missing value.
    """
    if is_personal_name(name):
        return []
    frequent = count_frequent_categories(counts, n_missing)
    selected = sorted(frequent, key=lambda text: (-frequent[text], text))[:MAX_TREE_CATEGORIES]
    is_covered = sum(counts.get(text, 0) for text in selected) >= MIN_COVERAGE * sum(
        counts.values()
    )
    return selected if is_covered and len(selected) > 1 else []
