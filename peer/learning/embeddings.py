"""The column names that mark a table or a task as vectors from a pretrained encoder.

    image by facebook/dinov2-small 3fa9c1d2e4b5a6f7, v3fa9c1d2e4b5a6f7_1, v3fa9c1d2e4b5a6f7_2, …

The first name describes the encoder, and every name contains the digest of its weights and its
preprocessing. A task matches columns by name, so vectors from different encoders are never pooled,
and the protocol needs no field for them.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final, Literal, cast

import msgspec

from protocol.cards.task_record import TaskRecord

Medium = Literal["image", "sound", "text"]

NOUNS: Final[dict[Medium, str]] = {"image": "picture", "sound": "clip", "text": "text"}
"""The word for one example of each medium."""

DIGEST_DIGITS: Final = 16

VECTOR_UNITS: Final = 10_000
"""Vectors have length 1, and their values are rounded to multiples of 1 / VECTOR_UNITS."""

_FIRST_COLUMN: Final = re.compile(
    r"(image|sound|text)(?: in (.+))? by ([\w./-]+) ([0-9a-f]{16})", re.ASCII
)


class Embedding(msgspec.Struct, frozen=True, omit_defaults=True):
    """The way in which examples become vectors.

    Attributes
    ----------
    encoder
        The encoder's name on the Hugging Face Hub, or "./" and the name of its folder. It only says
        where to look, whereas `digest` identifies the encoder.
    text_column
        The column of the author's table that holds the text, if the texts came from a table.
    """

    medium: Medium
    encoder: str
    digest: str
    text_column: str | None = None

    def name_columns(self, width: int) -> list[str]:
        """Return the names of the columns that hold vectors of `width` values."""
        origin = "" if self.text_column is None else f" in {self.text_column}"
        first = f"{self.medium}{origin} by {self.encoder} {self.digest}"
        return [first, *(f"v{self.digest}_{index}" for index in range(1, width))]


def parse_embedding(names: Sequence[str]) -> Embedding | None:
    """Return the embedding whose vectors fill exactly these columns, or None."""
    match = _FIRST_COLUMN.fullmatch(names[0]) if names else None
    if match is None:
        return None
    embedding = Embedding(cast(Medium, match[1]), match[3], match[4], match[2])
    if list(names) != embedding.name_columns(len(names)):
        return None
    return embedding


def find_embedding(task: TaskRecord) -> Embedding | None:
    """Return the embedding from which a task learns, or None for an ordinary table."""
    return parse_embedding([column.name for column in task.columns])


def summarize_columns(names: Sequence[str]) -> list[str]:
    """Return the column names for a reader, with one description in place of a vector's columns."""
    summary = []
    numbered: set[str] = set()
    for name in names:
        embedding = parse_embedding([name])
        if embedding is not None:
            numbered.update(embedding.name_columns(len(names)))
            summary.append(f"{NOUNS[embedding.medium]}s encoded by {embedding.encoder}")
        elif name not in numbered:
            summary.append(name)
    return summary
