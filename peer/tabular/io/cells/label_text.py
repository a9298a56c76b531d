"""Conversion of arbitrary text to names and labels that a task card can hold (SPEC 7.1.10)."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable
from typing import Final

from protocol.cards.tasks import MAX_CATEGORY_BYTES

from ....text.cell_text import normalize_label

DIGEST_SUFFIX: Final = re.compile(r"…[0-9a-f]{8}$")
"""Pattern for the end of a shortened label."""

MAX_PLAIN_KEY_BYTES: Final = MAX_CATEGORY_BYTES - 4
"""Labels that are longer when normalized are compared by their digest, since they may fit in one
spelling and not in another.
"""


def shorten_label(label: str) -> str:
    """Fit a label into MAX_CATEGORY_BYTES. A longer one is cut and ends in a digest of the whole,
    which keeps it distinct.
    """
    if len(label.encode()) <= MAX_CATEGORY_BYTES:
        return label
    if len(normalize_label(label).encode()) <= MAX_PLAIN_KEY_BYTES:
        return normalize_label(label)
    suffix = compute_digest_suffix(label)
    start = label.encode()[: MAX_CATEGORY_BYTES - len(suffix.encode())]
    return start.decode(errors="ignore") + suffix


def compute_digest_suffix(label: str) -> str:
    """Return the ending that identifies a shortened label, regardless of its case and spacing."""
    return "…" + hashlib.sha256(normalize_label(label).encode()).hexdigest()[:8]


def fold_separators(label: str) -> str:
    """Return a key that is equal for labels such as "Blue Tit", "blue_tit" and "blue-tit".

    Folder names often replace spaces. Signs that do not follow a letter keep their meaning.
    """
    return re.sub(r"(?<=[^\W\d_])[\s_-]+(?=[^\W_])", "", fold_label(label))


def find_spelling(label: str, classes: Iterable[str]) -> str | None:
    """Return the one class that differs from a label only in case and separators, or None."""
    key = fold_separators(label)
    equal = [name for name in classes if fold_separators(name) == key]
    return equal[0] if len(equal) == 1 else None


def fold_label(label: str) -> str:
    """Return a key that is equal for all spellings of a label, whether or not they are
    shortened.
    """
    shortened = DIGEST_SUFFIX.search(label)
    if shortened is not None:
        return shortened[0]
    normalized = normalize_label(label)
    if len(normalized.encode()) > MAX_PLAIN_KEY_BYTES:
        return compute_digest_suffix(label)
    return normalized
