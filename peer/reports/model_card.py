"""The fields of a model card that its HTML page shows. The JSON file has further ones."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec

from ..analytics.validation_report import ValidationReport


class CardColumn(msgspec.Struct, frozen=True):
    """A feature, and the value that replaces a missing one. A derived feature has a `source`."""

    name: str
    fill: float
    unit: str | None = None
    low: float | None = None
    high: float | None = None
    source: str | None = None
    part: str | None = None
    texts: list[str] | None = None
    is_other: bool | None = None


class Participant(msgspec.Struct, frozen=True):
    """The name and the short id of a device that took part in the training."""

    name: str
    short: str


class NetworkScores(msgspec.Struct, frozen=True):
    """The score of the federated model on all devices, and on the lowest-scoring one."""

    score: float | None
    worst: float | None


class CardScores(msgspec.Struct, frozen=True):
    """The held-out scores of the federated model (`now`) and of the local baseline (`alone`)."""

    metric: str | None
    now: float | None
    alone: float | None
    exchanges: int
    network: NetworkScores | None = None


class OddsRatio(msgspec.Struct, frozen=True):
    """The odds ratio of a feature. `basis` names the unit or the reference category."""

    name: str
    basis: str
    odds_ratio: float


class ModelCard(msgspec.Struct, frozen=True, kw_only=True):
    """A model's task, training and scores. `made` is the time of the export."""

    id: str
    task: str
    about: str
    model: str
    variant: str = "shared"
    alpha: float
    settings: dict[str, float | int | bool | str | tuple[int, ...]]
    columns: list[CardColumn]
    derived_columns: dict[str, str] = {}
    population: str | None = None
    target: str
    classes: list[str]
    classes_without_rows: list[str] = []
    positive: str | None = None
    predicts: str = ""
    privacy: str
    updates: str | None = None
    epsilon: float | None = None
    disclosures: list[str] = []
    epoch: int
    peers: float | None = None
    rows: float | None = None
    is_peers_estimated: bool = False
    is_rows_estimated: bool = False
    took_part: list[Participant]
    scores: CardScores
    odds_ratios: list[OddsRatio] = []
    validation: dict[str, int | dict[str, float | None]] | None = None
    site_validation: ValidationReport | None = None
    made: str
    version: str


def read_model_card(fields: Mapping[str, Any]) -> ModelCard:
    """Convert the JSON values that `chinwag model export` builds to a `ModelCard`."""
    return msgspec.convert(msgspec.to_builtins(fields, enc_hook=_to_builtin), ModelCard)


def _to_builtin(value: float | str) -> float | str:
    """Convert a subclass, such as a NumPy float, which `json` accepts but msgspec does not."""
    return float(value) if isinstance(value, float) else str(value)
