"""The fields of a task card as they are packed, before any validation.

Cases use them to sign cards that the classes in `protocol.cards` would refuse to build. Every key
is optional, because a case names only the fields that it changes.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TypedDict


class ColumnFields(TypedDict, total=False):
    name: str
    is_gappy: bool
    unit: str
    low: float
    high: float
    is_category: bool
    source: str
    texts: Sequence[str]
    is_other: bool
    part: str


class TargetFields(TypedDict, total=False):
    name: str
    classes: Sequence[str]
    low: float
    high: float


class TaskFields(TypedDict, total=False):
    name: str
    columns: Sequence[ColumnFields]
    target: TargetFields
    model: str
    alpha: float
    protocol: str
    encoding: str
    privacy: str
    thresholds: dict[str, int]
    network: bytes
    ends: int | None
    settings: dict[str, float | str | list[int]]
    is_evaluated: bool
    needs: Sequence[str] | None
    updates: str
    is_extensible: bool
    epsilon: float
    clusters: int
    prunes_clusters: bool
    extra_targets: Sequence[TargetFields]
    optional_columns: bool
    is_validated: bool
    forecast: dict[str, int] | None
    definitions: DefinitionFields


class DefinitionFields(TypedDict, total=False):
    columns: Sequence[dict[str, str | bool]]
    variables: Sequence[VariableFields]
    where: Sequence[NodeFields]


class VariableFields(TypedDict):
    name: str
    nodes: Sequence[NodeFields]


class NodeFields(TypedDict):
    operation: str
    test: dict[str, str | list[float] | list[str]]
