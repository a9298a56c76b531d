"""The structures nested in a task card: its columns, target, thresholds and hyperparameters
(SPEC 7.1).

`tasks.py` defines the card and exports these names too, because scripts and pickled estimators
refer to them there.
"""

from __future__ import annotations

from typing import Final

from ..light_dataclasses import dataclass
from ..wire import Bool, Choice, Float, Many, OutOfBounds, Structure, Text, UInt, optional, wire

MAX_DEPTH: Final = 16
"""Maximum depth of a boosted tree."""

MAX_CLASSES: Final = 256

MAX_CATEGORY_BYTES: Final = 64
"""Maximum length of a category name in bytes, equal to that of a class label."""

MAX_TEXTS: Final = 256
"""Maximum categories listed by one encoded feature, equal to the maximum number of classes."""

DATE_PARTS: Final = (
    "monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "day-sin", "day-cos",
    "half-day-sin", "half-day-cos", "year-sin", "year-cos", "years",
)  # fmt: skip
"""Features that can be derived from a timestamp (SPEC 7.1.9). Sunday is encoded as zero in all six
weekday indicators.
"""


@dataclass(frozen=True, slots=True)
class Column(Structure):
    """The schema of one feature column. `is_gappy` allows missing values, and `is_category` marks
    it as categorical.

    If `source` is set, the feature is derived from that table column. It is either the date feature
    `part`, or an indicator that is 1 if the value is in `texts` (inverted by `is_other`). An empty
    string in `texts` matches missing values, which otherwise count as unlisted.
    """

    name: str = wire(Text(128))
    is_gappy: bool = wire(Bool())
    unit: str | None = optional(Text(32))
    low: float | None = optional(Float())
    high: float | None = optional(Float())
    is_category: bool | None = optional(Bool())
    source: str | None = optional(Text(128))
    texts: tuple[str, ...] | None = optional(
        Many(Text(MAX_CATEGORY_BYTES, low=0), MAX_TEXTS, low=1)
    )
    is_other: bool | None = optional(Bool())
    part: str | None = optional(Choice(DATE_PARTS))

    def validate(self) -> None:
        self._check_derivation()
        if self.is_category and (self.low is not None or self.high is not None):
            raise OutOfBounds(f"column {self.name}: categories have no range")
        # Values are divided by half the range, which is 0 for adjacent subnormal bounds.
        if self.low is not None and self.high is not None and self.high / 2 - self.low / 2 <= 0.0:
            raise OutOfBounds(f"column {self.name}: its range is empty")

    def _check_derivation(self) -> None:
        """Raise OutOfBounds unless a feature derived from another column is a valid category
        indicator or date component.
        """
        if (self.texts is None) + (self.part is None) != (1 if self.source is not None else 2):
            raise OutOfBounds(
                f"column {self.name}: a derived column needs source and exactly one of texts and part"
            )
        if self.is_other is not None and self.texts is None:
            raise OutOfBounds(f"column {self.name}: is_other requires texts")
        if self.source is not None and (
            self.is_category or self.low is not None or self.high is not None
        ):
            raise OutOfBounds(
                f"column {self.name}: a derived column must be numeric and have no range"
            )
        if self.texts is not None and len(set(self.texts)) < len(self.texts):
            raise OutOfBounds(f"column {self.name}: a category is listed twice")
        if self.texts is not None and self.is_gappy:
            raise OutOfBounds(
                f"column {self.name}: a category indicator cannot have missing values"
            )

    @property
    def origin(self) -> str:
        """The name of the table column from which this feature is read or derived."""
        return self.name if self.source is None else self.source


@dataclass(frozen=True, slots=True)
class Target(Structure):
    """The prediction target: one of two or more ordered `classes`, or a number if `classes` is
    empty.

    The name is empty for unsupervised models. `low` and `high` bound a numeric target under secure
    aggregation.
    """

    name: str = wire(Text(128, low=0))
    classes: tuple[str, ...] = wire(Many(Text(64), MAX_CLASSES))
    low: float | None = optional(Float())
    high: float | None = optional(Float())


@dataclass(frozen=True, slots=True)
class Thresholds(Structure):
    """The participation limits of a task.

    Below `min_rows` or `min_peers` (which includes this peer), a peer receives results and predicts
    but does not contribute. `max_rows` per device and the number of tolerated `colluders` apply
    only to secure aggregation.
    """

    min_rows: int = wire(UInt(1, 2**40))
    min_peers: int = wire(UInt(1, 2**20))
    max_rows: int | None = optional(UInt(1, 2**40))
    colluders: int | None = optional(UInt(1, 2**10))


@dataclass(frozen=True, slots=True)
class Settings(Structure):
    """Hyperparameters other than alpha. Each model family declares the ones it supports and their
    defaults.

    `size` is the number of components, clusters or random features. `gamma` is the coefficient of
    the RBF kernel exp(-gamma |x - y|²) on scaled columns. `hidden` lists the hidden layer sizes,
    `strategy` selects the imputation method, and `seed` is the random seed shared by all peers.
    `auto_tune` lets a neural network's penalty and training follow the pooled rows.
    `tree_settings.py` describes the settings of boosted trees.
    """

    size: int | None = optional(UInt(1, 2**16))
    gamma: float | None = optional(Float(low=0.0))
    hidden: tuple[int, ...] | None = optional(Many(UInt(1, 2**12), 2, low=1))
    strategy: str | None = optional(Choice(("mean", "median", "most-frequent")))
    solver: str | None = optional(Choice(("sgd", "adam")))
    seed: int | None = optional(UInt(0, 2**63))
    learning_rate: float | None = optional(Float(low=0.0, high=1.0))
    depth: int | None = optional(UInt(1, MAX_DEPTH))
    bins: int | None = optional(UInt(2, 255))
    min_leaf: int | None = optional(UInt(1, 2**20))
    column_fraction: float | None = optional(Float(low=0.0, high=1.0))
    patience: int | None = optional(UInt(0, 2**16))
    class_weight: str | None = optional(Choice(("balanced",)))
    auto_bins: bool | None = optional(Bool())
    auto_tune: bool | None = optional(Bool())
    refine_tails: bool | None = optional(Bool())
