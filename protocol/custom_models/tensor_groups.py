"""Describing a model whose list of tensors does not fit on a task card.

The card then lists groups of consecutive tensors, each of which is quantized as one. Every script
knows the full list from its own model, and a digest in the card's `frozen` field confirms that the
lists are equal.
"""

from __future__ import annotations

import hashlib
import itertools
import math
from collections.abc import Sequence
from typing import Final

from .task_definition import SharedTensor

_GROUP_PREFIX: Final = "(group) "

_MAX_LISTED_TENSORS: Final = 1024
_MAX_LISTED_BYTES: Final = 59 * 1024
"""Limits on the tensors that a card lists by name. The second leaves room for the card's other
fields.
"""

_GROUPS: Final = 512


def fits_on_card(tensors: Sequence[SharedTensor]) -> bool:
    return (
        len(tensors) <= _MAX_LISTED_TENSORS
        and sum(len(tensor.encode()) for tensor in tensors) <= _MAX_LISTED_BYTES
    )


def is_grouped(tensors: Sequence[SharedTensor]) -> bool:
    """Return True if a card's tensors are groups."""
    return tensors[0].name.startswith(_GROUP_PREFIX)


def sort_by_role(tensors: Sequence[SharedTensor]) -> list[SharedTensor]:
    """Return tensors in the order in which they are grouped. Tensors with different roles cannot
    share a group.
    """
    return sorted(tensors, key=lambda tensor: (tensor.role or "", tensor.name))


def group_tensors(tensors: Sequence[SharedTensor]) -> list[SharedTensor]:
    """Return about 500 one-dimensional tensors that cover the same values."""
    per_group = math.ceil(len(tensors) / _GROUPS)
    groups: list[SharedTensor] = []
    for role, alike in itertools.groupby(sort_by_role(tensors), key=lambda tensor: tensor.role):
        sizes = [tensor.size for tensor in alike]
        for start in range(0, len(sizes), per_group):
            size = sum(sizes[start : start + per_group])
            groups.append(SharedTensor(f"{_GROUP_PREFIX}{len(groups)}", "F32", (size,), role))
    return groups


def hash_grouped(tensors: Sequence[SharedTensor], frozen: bytes) -> bytes:
    """Return the `frozen` field of a card with groups, which also covers the names and shapes of
    the tensors.
    """
    names = repr([(tensor.name, tensor.shape) for tensor in sort_by_role(tensors)])
    return hashlib.sha256(frozen + names.encode()).digest()
