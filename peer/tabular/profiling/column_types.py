"""Column types and the numeric features that represent them in a task's definition.

Numeric columns are used directly. Categorical columns are one-hot encoded, and dates become
weekday, hour and season features (SPEC 7.1.9). Identifiers have no predictive value and are
excluded.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final

from protocol.cards.tasks import MAX_CATEGORY_BYTES, Column
from protocol.model_registry import ModelKind
from protocol.wire import Text, WireError

from ...text.cell_text import remove_controls
from ..io.cells.label_text import shorten_label
from ..mapping.class_label_mapping import card_key

NUMBER: Final = "number"
DURATION: Final = "duration"
YES_NO: Final = "yes/no"
CATEGORY: Final = "category"
DATE: Final = "date"
IDENTIFIER: Final = "identifier"
TEXT: Final = "text"

COLUMN_TYPES: Final = (NUMBER, DURATION, YES_NO, CATEGORY, DATE, IDENTIFIER, TEXT)
"""All column types. The user can override the inferred type with any of them."""

NUMERIC_TYPES: Final = (NUMBER, DURATION)
"""Types that need no encoding. Durations are measured in seconds."""

CATEGORICAL_TYPES: Final = (YES_NO, CATEGORY)
"""Types whose categories are listed on the task card."""

MAX_INFERRED_CATEGORIES: Final = 32
"""Maximum number of distinct values in an inferred categorical column. Each adds a feature to the
model.
"""

ROWS_PER_CATEGORY: Final = 5
"""Minimum average number of rows per category."""

MIN_CATEGORY_ROWS: Final = 5
"""Categories with fewer rows stay off the task card, since their names could identify a person."""

IDENTIFIER_DISTINCT_RATIO: Final = 0.9
"""Fraction of distinct values at which a text column is treated as an identifier."""

IDENTIFIER_NAME: Final = re.compile(
    r"(?i:(^|[\W_])(id|mrn|seqn|u?subjid|pid|patno|patid|patientid|recordid))$|[a-z]I[dD]$"
)
"""Pattern for names such as record_id and PatientID, whose numbers identify rather than measure."""

PARTS: Final[Mapping[str, tuple[str, ...]]] = {
    "weekday": ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday"),
    "hour": ("day-sin", "day-cos", "half-day-sin", "half-day-cos"),
    "season": ("year-sin", "year-cos"),
    "years": ("years",),
}
"""Encoded features for each user-facing date part. `years` is opt-in because it extrapolates
without bound.
"""

_NAME: Final = Text(128)
_TEXT: Final = Text(MAX_CATEGORY_BYTES, low=0)


def accepts_encoded_features(kind: ModelKind) -> bool:
    """Return True if the model uses encoded category and date features. Scalers and imputers have
    no use for them.
    """
    return not kind.has_texts and (kind.does != "transforms" or kind.measure is not None)


def infer_text_type(rows: Mapping[str, int], missing: int, *, is_complete: bool) -> str:
    """Infer the type of a column that contains neither numbers nor dates.

    `rows` gives the row count per category, and `missing` the number of empty cells. `is_complete`
    is False if there were too many distinct values to count.
    """
    count, total = len(rows), sum(rows.values())
    if is_complete and (count == 2 or (count == 1 and missing)):
        # Checkbox columns contain "x" or nothing.
        return YES_NO
    if is_complete and count <= MAX_INFERRED_CATEGORIES and count * ROWS_PER_CATEGORY <= total:
        return CATEGORY
    return IDENTIFIER if count >= IDENTIFIER_DISTINCT_RATIO * total else TEXT


def group_spellings(rows: Mapping[str, int]) -> dict[str, dict[str, int]]:
    """Group row counts of values that differ only in case, spacing or a final period, keyed by the
    most frequent spelling.
    """
    groups: dict[str, dict[str, int]] = {}
    for text, count in rows.items():
        groups.setdefault(card_key(text), {})[text] = count
    return {max(spellings, key=spellings.__getitem__): spellings for spellings in groups.values()}


def is_valid_category(text: str) -> bool:
    """Return True if the text meets the protocol's length and character limits for a category
    name.
    """
    try:
        _TEXT.check(text, "")
    except WireError:
        return False
    return True


def count_frequent_categories(counts: Mapping[str, int], n_missing: int) -> dict[str, int]:
    """Return the rows of the categories that have a valid name and at least MIN_CATEGORY_ROWS rows,
    with "" for missing values.
    """
    return {
        text: rows
        for text, rows in {**counts, "": n_missing}.items()
        if rows >= MIN_CATEGORY_ROWS and is_valid_category(text)
    }


def make_one_hot_columns(
    source: str, texts: Sequence[str], taken: Collection[str]
) -> tuple[Column, ...]:
    """Define the one-hot features of a categorical column: one for each category except the first,
    and one for unknown categories.

    The category "" stands for missing values. Feature names that are already `taken` are avoided.
    """
    texts = [shorten_label(remove_controls(text)) for text in texts]
    names = _make_unique_names(source, [*(text or "missing" for text in texts[1:]), "other"], taken)
    encoded = [
        Column(name, False, source=source, texts=(text,))
        for name, text in zip(names, texts[1:], strict=False)
    ]
    return (*encoded, Column(names[-1], False, source=source, texts=tuple(texts), is_other=True))


def make_date_columns(
    source: str, parts: Iterable[str], taken: Collection[str], *, is_gappy: bool
) -> tuple[Column, ...]:
    """Return the definitions of the features, such as weekday or hour (`parts`), to derive from the
    date column `source`.

    The new columns avoid the names in `taken`, and allow missing values if `is_gappy`.
    """
    wanted = [part for name in PARTS if name in parts for part in PARTS[name]]
    return tuple(
        Column(name, is_gappy, source=source, part=part)
        for name, part in zip(_make_unique_names(source, wanted, taken), wanted, strict=True)
    )


def _make_unique_names(source: str, endings: Iterable[str], taken: Collection[str]) -> list[str]:
    """Name the features derived from one column by appending each suffix to its name, as in
    `ward: Surgery`.

    Names are truncated and numbered as needed to be valid and unique.
    """
    names: list[str] = []
    for ending in endings:
        number = 1
        while True:
            suffix = f": {ending}" + (f" {number}" if number > 1 else "")
            max_bytes = _NAME.high - len(suffix.encode())
            name = source.encode()[:max_bytes].decode(errors="ignore") + suffix
            if name not in taken and name not in names:
                break
            number += 1
        names.append(name)
    return names
