"""Short checksums of a model's frozen tensors, with which a script can name those that differ from
the author's.

The card's digest of all frozen tensors, or of their rounding to bfloat16, decides whether a model
fits. These checksums only explain a mismatch. Constant arrays and integer buffers follow them, each
kind with a digest and checksums of its own, because a stored card may lack them. A further text
covers the names of an estimator's columns, or of a Keras model's layers.
"""

from __future__ import annotations

import json
import math
import textwrap
import zlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final, Literal

from peer.text.formatting import format_list

MAX_GROUPS: Final = 511
"""The number of checksums that fit into 2 KiB of a card. A larger model has one for each group of
consecutive tensors.
"""

DIGITS: Final = 4
DIGITS_PER_LINE: Final = 64
"""The hexadecimal digits in a checksum, and in one text of the card."""

MAX_LISTED: Final = 4

BUFFERS_PREFIX: Final = "buffers "
CONSTANTS_PREFIX: Final = "constants "
"""The start of the text with the digest of such arrays, which precedes their checksums."""

COLUMNS_PREFIX: Final = "columns "
"""The start of the text with the checksums of an estimator's sorted and ordered column names."""


ROUNDED_PREFIX: Final = "rounded "
"""The start of the text with the digest of the frozen tensors after rounding to bfloat16."""


def encode_rounded_digest(digest: bytes, *, has_bfloat16: bool) -> str:
    """Return the card's text for that digest, and for whether the author uses bfloat16 too."""
    return f"{ROUNDED_PREFIX}{int(has_bfloat16)} {digest.hex()[:48]}"


def encode_column_checksums(columns: Sequence[str]) -> list[str]:
    """Return the card's text for the names of an estimator's columns, if it knows them."""
    if not columns:
        return []
    unordered = zlib.crc32(json.dumps(sorted(columns)).encode())
    ordered = zlib.crc32(json.dumps(columns).encode())
    return [f"{COLUMNS_PREFIX}{unordered:08x} {ordered:08x}"]


def compare_columns(
    columns: Sequence[str], encoded: Sequence[str]
) -> Literal["order", "names"] | None:
    """Return how an estimator's columns differ from those behind a card's texts. Return None if
    they are equal, or if either side has no names.
    """
    ours = encode_column_checksums(columns)
    theirs = [text for text in encoded if text.startswith(COLUMNS_PREFIX)]
    if not ours or not theirs or ours == theirs:
        return None
    return "order" if ours[0].split()[:2] == theirs[0].split()[:2] else "names"


def encode_checksums(checksums: Mapping[str, int]) -> list[str]:
    """Return the card's texts for the CRC-32 of each frozen tensor. The first checksum covers the
    names.
    """
    if not checksums:
        return []
    return textwrap.wrap("".join(_shorten_checksums(checksums)), DIGITS_PER_LINE)


def encode_section(prefix: str, checksums: Mapping[str, int]) -> list[str]:
    """Return the card's texts for the CRC-32 of each integer buffer, or of each constant array."""
    if not checksums:
        return []
    digest = zlib.crc32(repr(dict(checksums)).encode())
    return [f"{prefix}{digest:08x}", *encode_checksums(checksums)]


@dataclass(frozen=True, slots=True)
class CardChecksums:
    """A card's texts for each kind of array. The last two start with their digests."""

    frozen: list[str]
    constants: list[str]
    buffers: list[str]


def split_checksums(encoded: Sequence[str]) -> CardChecksums:
    sections = CardChecksums([], [], [])
    current = sections.frozen
    for text in encoded:
        if text.startswith(CONSTANTS_PREFIX):
            current = sections.constants
        elif text.startswith(BUFFERS_PREFIX):
            current = sections.buffers
        if not text.startswith((COLUMNS_PREFIX, ROUNDED_PREFIX)):
            current.append(text)
    return sections


def describe_differences(
    checksums: Mapping[str, int], encoded: Sequence[str], kind: str = "frozen parameters"
) -> str | None:
    """Say how the frozen tensors differ from those behind a card's texts, or return None if the
    texts do not show it.
    """
    theirs = textwrap.wrap("".join(encoded), DIGITS)
    if not theirs:
        return None
    ours = _shorten_checksums(checksums)
    if ours[0] != theirs[0] or len(ours) != len(theirs):
        return f"the author's model has another set of {kind}"
    names = []
    for group, own, other in zip(_group_names(list(checksums)), ours[1:], theirs[1:], strict=True):
        if own != other:
            names.append(
                group[0] if len(group) == 1 else f"at least one from {group[0]} to {group[-1]}"
            )
    return format_list(names, MAX_LISTED) or None


def has_same_values(checksums: Mapping[str, int], encoded: Sequence[str]) -> bool:
    """Return True if a card's texts show the same frozen tensors, under any names."""
    theirs = textwrap.wrap("".join(encoded), DIGITS)
    return sorted(_shorten_checksums(checksums)[1:]) == sorted(theirs[1:])


def list_other_values(checksums: Mapping[str, int], encoded: Sequence[str]) -> list[str]:
    """Return the tensors whose values a card's texts do not show under any name. Nothing can be
    said if the texts describe another number of tensors, or groups of them.
    """
    theirs = textwrap.wrap("".join(encoded), DIGITS)[1:]
    if len(theirs) != len(checksums):
        return []
    ours = _shorten_checksums(checksums)[1:]
    return [name for name, own in zip(checksums, ours, strict=False) if own not in theirs]


def _group_names(names: list[str]) -> list[list[str]]:
    size = max(math.ceil(len(names) / MAX_GROUPS), 1)
    return [names[start : start + size] for start in range(0, len(names), size)]


def _shorten_checksums(checksums: Mapping[str, int]) -> list[str]:
    contents: list[object] = [list(checksums)]
    for group in _group_names(list(checksums)):
        contents.append([checksums[name] for name in group])
    return [f"{zlib.crc32(repr(content).encode()):08x}"[:DIGITS] for content in contents]
