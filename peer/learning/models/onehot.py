"""One-hot encoding over the union of all devices' categories, like scikit-learn's OneHotEncoder()
on the pooled data.

    categories    categories (d, S, 11)      up to S categories per column (setting `size`, default
                                             64), merged by `union`

A category is encoded as 11 numbers: at most 64 UTF-8 bytes, zero-padded to 66 and read as
big-endian groups of six. The encoding preserves code point order and is never all zeros. Missing
values and unlisted categories give 0 in every output column.
"""

from __future__ import annotations

from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import DEFAULT_CATEGORIES, MAX_CATEGORY_BYTES, Task
from protocol.light_dataclasses import dataclass
from protocol.merge_rules import is_full, union
from protocol.tensors import Arrays
from protocol.wire import Text, WireError

from ..encoded_dataset import Rows
from ..fitted_models import Transformer
from ..stats.pooled_moments import mean_row_count
from ..stats.sufficient_statistics import Floats
from .base import Kind, Shapes

BYTES_PER_FLOAT: Final = 6
"""Number of bytes packed into one float64, which represents integers exactly up to 2**53."""

FLOATS_PER_CATEGORY: Final = -(-MAX_CATEGORY_BYTES // BYTES_PER_FLOAT)
"""Number of floats that encode one category."""

_TEXT: Final = Text(MAX_CATEGORY_BYTES)


@dataclass(frozen=True, slots=True, eq=False)
class OneHot(Transformer):
    """A fitted one-hot encoder that turns category indices into indicator columns.

    `categories` holds the category names, with their UTF-8 bytes packed into floats.
    """

    categories: Floats

    def words(self) -> tuple[tuple[str, ...], ...]:
        return tuple(map(decode_categories, self.categories))

    @property
    def outputs(self) -> tuple[str, ...]:
        return tuple(
            f"{c.name}_{text}"
            for c, found in zip(self.task.columns, self.words(), strict=True)
            for text in found
        )

    def transform(self, X: Floats) -> Floats:
        counts = self.categories.any(axis=2).sum(axis=1)
        return np.concatenate(
            [np.equal(X[:, j : j + 1], np.arange(float(n))) for j, n in enumerate(counts)], axis=1
        ).astype(np.float64)


class Categories(Kind):
    """Category discovery and one-hot encoding (`categories`)."""

    def shapes(self, task: Task) -> Shapes:
        size = task.setting("size", DEFAULT_CATEGORIES)
        return {"categories": (len(task.columns), size, FLOATS_PER_CATEGORY)}

    def rules(self, task: Task) -> dict[str, str]:
        return {"categories": "union"}

    def objection(self, task: Task, arrays: Arrays) -> str | None:
        try:
            for column in arrays["categories"]:
                decode_categories(column)
        except ValueError as error:
            return str(error)
        return None

    def shows(self, task: Task) -> str | None:
        return "Every text value in these columns is seen by every device, though not which device has it."

    def notice(self, task: Task, statistics: Arrays) -> str | None:
        full = is_full(statistics["categories"])
        if not full.any():
            return None
        column = task.columns[int(full.argmax())].name
        size = task.setting("size", DEFAULT_CATEGORIES)
        return f"{column} has {size} categories, all that the card has room for: any that come after them in order are left out"

    def add(
        self, task: Task, found: dict[str, Floats], z: Floats, y: NDArray[Any], weight: Floats
    ) -> None:
        """Do nothing, because one-hot encoding needs no numeric statistics. `add_texts` collects
        the category names.
        """

    def add_texts(self, task: Task, found: dict[str, Floats], rows: Rows) -> None:
        for j, known in enumerate(rows.texts):
            column = rows.X[rows.weights > 0.0, j]
            used = [encode_category(known[int(k)]) for k in np.unique(column[~np.isnan(column)])]
            found["categories"][j] = union(
                found["categories"][j], np.array(used).reshape(-1, FLOATS_PER_CATEGORY)
            )

    def fit(
        self, task: Task, statistics: Arrays, weights: Arrays | None, about: dict[str, Any]
    ) -> OneHot:
        mean_row_count(statistics)
        lists = {
            c.name: list(decode_categories(column))
            for c, column in zip(task.columns, statistics["categories"], strict=True)
        }
        about = {
            **about,
            "categories": lists,
            "predicts": "for each column, in order, 1 at the place of its text on its list, else 0",
        }
        if (notice := self.notice(task, statistics)) is not None:
            about["notice"] = notice
        return OneHot(task, np.zeros(len(task.columns)), about, statistics["categories"])


def encode_category(text: str) -> Floats:
    """Pack a category name's UTF-8 bytes into 11 floats, so that it can be sent to peers in a
    numeric array.
    """
    content = text.encode().ljust(FLOATS_PER_CATEGORY * BYTES_PER_FLOAT, b"\0")
    return np.array(
        [
            float(int.from_bytes(content[k : k + BYTES_PER_FLOAT], "big"))
            for k in range(0, len(content), BYTES_PER_FLOAT)
        ]
    )


def decode_categories(column: Floats) -> tuple[str, ...]:
    """Recover category names from an array in which each row packs one name's UTF-8 bytes into 11
    floats.

    Raises ValueError if one is invalid.
    """
    rows = column[column.any(axis=1)]
    if not ((rows >= 0.0) & (rows < 2.0 ** (8 * BYTES_PER_FLOAT)) & (rows == np.floor(rows))).all():
        raise ValueError("a category is not encoded text")
    try:
        content = [
            b"".join(int(number).to_bytes(BYTES_PER_FLOAT, "big") for number in row)
            .rstrip(b"\0")
            .decode()
            for row in rows.tolist()
        ]
        return tuple(_TEXT.check(text, "a category") for text in content)
    except UnicodeDecodeError, WireError:
        raise ValueError("a category is not printable text") from None
