"""The signed definition of a federated learning task (its *card*): the model, columns and
participation thresholds.

A card is signed by its author and identified by its hash, so a task is immutable. It is gossiped to
every member and has no effect on a device until the owner accepts it.

Cards from newer versions are stored and forwarded like any other. If this version would
misinterpret a card, `open_task` returns an `UnsupportedTask`, in which the peer cannot participate.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from typing import Any, Final

from ..forward_compat import decode_known
from ..membership.identity import PeerId
from ..model_registry import KINDS, PACKAGE_NAME
from ..model_registry import MODELS as MODELS
from ..secagg.attendance import ABSENT_DEVICES
from ..signed_envelopes import open_card
from ..stored_statistics import check_stored_statistics
from ..versions import parse_version
from ..wire import OutOfBounds, Structure, WireError, build
from .forecasts import FORECAST_MODEL
from .site_validation import check_site_validation
from .submodel_rules import check_submodels
from .task_fields import DATE_PARTS as DATE_PARTS
from .task_fields import MAX_CATEGORY_BYTES as MAX_CATEGORY_BYTES
from .task_fields import MAX_CLASSES as MAX_CLASSES
from .task_fields import MAX_TEXTS as MAX_TEXTS
from .task_fields import Column as Column
from .task_fields import Settings as Settings
from .task_fields import Target as Target
from .task_fields import Thresholds as Thresholds
from .task_record import DEFAULT_STRATEGY, UPDATE_POLICIES, TaskRecord
from .task_requirements import (
    ADAPTIVE_CLIPPING,
    AUTO_TUNE,
    DEFINITIONS,
    DERIVED_COLUMNS,
    DIFFERENTIAL_PRIVACY,
    FORECASTS,
    LEDGER,
    MIN_VERSION,
    SINGLE_CLASS,
)
from .tree_settings import check_tree_task

TASK: Final = "task"


PRIVATE_MODELS: Final = (
    "lda", "qda", "gaussian-nb", "ridge", "ridge-classifier", "pca", "truncated-svd",
    "standard-scaling", "logistic", "svm", "linear-sgd", "poisson", "mlp-classifier",
    "mlp-regressor", "boosted-classifier", "boosted-regressor",
)  # fmt: skip
"""The models that can be trained under differential privacy."""


MAX_FEATURES: Final = 2048
"""Maximum number of random features. Their products take 16 MiB, as much as those of 1,024 nullable
columns.
"""


DEFAULT_CLUSTERS: Final = 8
"""Default number of k-means clusters, as in scikit-learn."""

MAX_CENTRES: Final = 2**20
"""Maximum number of values in all cluster centres. They take 8 MiB, and their updates take another
8 MiB.
"""

DEFAULT_BINS: Final = 256
"""Default histogram bins per column for median and most-frequent imputation. The resolution is 0.4%
of the range.
"""

MAX_BINS: Final = 2**17
"""Maximum histogram bins over all columns, which take 2 MiB including their sums."""

DEFAULT_CATEGORIES: Final = 64
"""Default capacity for the categories of one column, which take 6 KiB."""

MAX_CATEGORIES: Final = 2**14
"""Maximum categories over all columns. They take 1.4 MiB, and validating them takes 50 ms in every
exchange.
"""

MAX_LISTED: Final = 4096
"""Maximum categories listed by all encoded features.

This is twice the number needed by 1,024 one-hot features and their "other" features. A higher limit
could exceed the number of values allowed in a structure (SPEC 2.4.1).
"""

DEFAULT_MAX_ROWS: Final = 2**17
"""Default bound on rows per device under secure aggregation. A lower bound leaves more fractional
bits.
"""


DEFAULT_MIN_ROWS: Final = 20
"""Default minimum rows for contributing. A peer's first partner in an epoch sees its moments, which
reveal very small datasets.
"""


@dataclass(frozen=True, slots=True)
class Task(TaskRecord):
    """The definition of a federated learning task, which its author signs and gossips to all peers.

    `TaskRecord` documents the fields. Construction raises OutOfBounds if they contradict each
    other.
    """

    def validate(self) -> None:
        names = [c.name for c in self.columns] + [self.target.name]
        if self.has_target != bool(self.target.name):
            raise OutOfBounds(
                f"{self.model} needs a target" if self.has_target else f"{self.model} has no target"
            )
        if len(set(names)) < len(names):
            raise OutOfBounds("a column is named twice")
        if len(set(self.target.classes)) < len(self.target.classes):
            raise OutOfBounds("a class is named twice")
        if self.privacy == "open":
            may_have_one = SINGLE_CLASS in (self.needs or ()) and self.is_extensible is not False
        else:
            may_have_one = bool(self.is_extensible) and self.uses_ledger
        if self.is_classification and len(self.target.classes) < (1 if may_have_one else 2):
            raise OutOfBounds(f"{self.model} needs a target with two classes or more")
        if not self.is_classification and self.target.classes:
            raise OutOfBounds(
                f"{self.model} is not a classifier, so its target must have no classes"
            )
        if self.is_evaluated and not self.has_target:
            raise OutOfBounds(f"{self.model} has no target, so it cannot be evaluated")
        kind = KINDS[self.model]
        # Deriving the package here keeps it right in every copy that changes the model.
        object.__setattr__(self, "package", kind.package)
        for name in Settings.__dataclass_fields__ if self.settings is not None else ():
            if getattr(self.settings, name) is not None and name not in kind.settings:
                supported = f"; it takes {', '.join(kind.settings)}" if kind.settings else ""
                raise OutOfBounds(f"{self.model} has no setting {name}{supported}")
        if not kind.has_gaps and (nullable := [c.name for c in self.columns if c.is_gappy]):
            raise OutOfBounds(
                f"{self.model} does not support missing values, but column {nullable[0]} allows them"
            )
        self._check_columns()
        self._check_derived_columns()
        self._check_size()
        if kind.is_boosted:
            check_tree_task(self)
        if self.protocol == "robust" and (self.has_private_sums or not kind.is_trained):
            raise OutOfBounds(
                "the robust protocol compares trained weights, so it needs an open task and a model such as logistic"
            )
        if self.cluster is not None and self.amends is None:
            raise OutOfBounds("a cluster is declared by each owner, not on the author's card")
        self._check_update_policy()
        self._check_secagg()
        self._check_epsilon()
        if self.min_version is not None and not (
            parse_version(self.min_version) and MIN_VERSION in (self.needs or ())
        ):
            raise OutOfBounds(
                f"a minimum version has three numbers, such as 1.2.3, and requires {MIN_VERSION}"
            )
        check_submodels(self)
        check_stored_statistics(self)
        check_site_validation(self)
        self._check_definitions()
        self._check_forecast()
        if self.is_auto_tuned and (AUTO_TUNE not in (self.needs or ()) or self.epsilon is not None):
            raise OutOfBounds(f"automatic tuning must require {AUTO_TUNE}, and rules out noise")

    def _check_definitions(self) -> None:
        """Raise OutOfBounds unless a task requires the capability exactly if it has definitions,
        and can use them.
        """
        if (self.definitions is not None) != (DEFINITIONS in (self.needs or ())):
            raise OutOfBounds(f"a task has definitions if and only if it requires {DEFINITIONS}")
        if self.definitions is not None and self.forecast is not None:
            raise OutOfBounds(
                "a forecast reads only a time and one column, so it has no definitions"
            )

    def _check_forecast(self) -> None:
        """Raise OutOfBounds unless a card is either a complete forecast task or has no part of
        one.
        """
        is_forecast = self.forecast is not None
        if is_forecast != (self.model == FORECAST_MODEL) or is_forecast != (
            FORECASTS in (self.needs or ())
        ):
            raise OutOfBounds(
                f"the model {FORECAST_MODEL}, a step with a horizon and the capability {FORECASTS} require each other"
            )
        if not is_forecast:
            return
        if (
            len(self.columns) != 2
            or self.columns[0].part != "years"
            or self.columns[1].source is not None
        ):
            raise OutOfBounds("a forecast has two columns, the years of a date and a number")
        if any(column.low is not None or column.high is not None for column in self.columns):
            raise OutOfBounds("the columns of a forecast have no range")
        if self.has_private_sums and not self.uses_ledger:
            raise OutOfBounds("a forecast with secure aggregation needs an update policy")

    def _check_epsilon(self) -> None:
        if self.has_adaptive_clipping and ADAPTIVE_CLIPPING not in (self.needs or ()):
            raise OutOfBounds(f"a task with adaptive clipping must require {ADAPTIVE_CLIPPING}")
        if self.epsilon is None:
            return
        if not self.uses_ledger or DIFFERENTIAL_PRIVACY not in (self.needs or ()):
            raise OutOfBounds(
                "differential privacy needs secure aggregation among three or more up-to-date devices"
            )
        if self.model not in PRIVATE_MODELS:
            raise OutOfBounds(
                f"{self.model} has no differentially private variant; choose one of {', '.join(PRIVATE_MODELS)}"
            )
        limits_rows = self.thresholds.min_rows > 1 or self.thresholds.max_rows
        if self.is_evaluated or self.is_extensible or not self.hides_device_totals or limits_rows:
            raise OutOfBounds(
                "differential privacy rules out shared scores, proposed categories, immediate updates and limits on rows"
            )

    def _check_update_policy(self) -> None:
        """Raise OutOfBounds if the task's settings for when to run secure aggregation are
        inconsistent.

        These are the policy for changed data (`updates`) and the devices to wait for at the start
        (`expected`).
        """
        if self.uses_ledger != (LEDGER in (self.needs or ())):
            raise OutOfBounds(f"a task has an update policy if and only if it requires {LEDGER}")
        if self.uses_ledger and not self.has_private_sums:
            raise OutOfBounds("an update policy applies only to secure aggregation")
        if self.wait_for_absent is not None and not (
            self.uses_ledger and ABSENT_DEVICES in (self.needs or ())
        ):
            raise OutOfBounds(
                f"waiting for absent devices needs an update policy and requires {ABSENT_DEVICES}"
            )
        if self.expected is not None and not self.uses_ledger:
            raise OutOfBounds("expected devices need an update policy")
        if self.expected is not None and list(self.expected) != sorted(set(self.expected)):
            raise OutOfBounds("the expected devices are not in ascending order")

    def _lacks_range(self, value: Column | Target) -> bool:
        """Return True if a feature or target lacks a lower or upper bound that fixed-point secure
        aggregation needs.

        Tasks that scale columns by their global mean and variance may omit both bounds, but not
        just one.
        """
        missing = (value.low is None) + (value.high is None)
        return missing == 1 or (missing == 2 and not self.uses_ledger)

    def _check_derived_columns(self) -> None:
        """Validate the task's one-hot and date features.

        The task must declare that peers need support for them, derive none from the target and stay
        within the limit on categories.
        """
        derived = [c for c in self.columns if c.source is not None]
        if derived and DERIVED_COLUMNS not in (self.needs or ()):
            raise OutOfBounds(
                f"column {derived[0].name} is derived, but the task does not require {DERIVED_COLUMNS}"
            )
        if of_target := [c.name for c in derived if c.source == self.target.name]:
            raise OutOfBounds(f"column {of_target[0]} is derived from the target")
        if (count := sum(len(c.texts) for c in derived if c.texts is not None)) > MAX_LISTED:
            raise OutOfBounds(
                f"{count:,} categories in derived columns; {MAX_LISTED:,} is the maximum"
            )

    def _check_secagg(self) -> None:
        """Check the requirements of secure aggregation: an additive model, bounded values and at
        least `colluders + 2` peers.

        Fixed-point encoding needs the bounds. With fewer peers, the colluders could subtract their
        own inputs to obtain the remaining one.
        """
        target, limits, kind = self.target, self.thresholds, KINDS[self.model]
        if not self.has_private_sums:
            if (target.low, target.high, limits.max_rows, limits.colluders) != (None,) * 4:
                raise OutOfBounds(
                    "a target range, max_rows and colluders apply only to secure aggregation"
                )
            return
        if not kind.is_summed:
            raise OutOfBounds(
                f"{self.model} is not computed from sums over rows, so it cannot use secure aggregation"
            )
        if unbounded := [c.name for c in self.columns if c.source is None and self._lacks_range(c)]:
            raise OutOfBounds(
                f"secure aggregation needs the range of every column, and {unbounded[0]} has no low and high on the card"
            )
        if self.does == "estimates":
            if self._lacks_range(target):
                raise OutOfBounds(
                    f"secure aggregation needs the range of the target, and {target.name} has no low and high on the card"
                )
            if (
                target.low is not None
                and target.high is not None
                and target.high / 2 - target.low / 2 <= 0.0
            ):
                raise OutOfBounds(f"target {target.name}: its range is empty")
        elif (target.low, target.high) != (None, None):
            raise OutOfBounds(
                f"{self.model} has no numeric target, so a target range is not allowed"
            )
        if limits.min_peers < (min_peers := self.colluders + 2):
            raise OutOfBounds(
                f"secure aggregation needs {min_peers} devices or more when colluders is {self.colluders}"
            )

    def _check_size(self) -> None:
        """Raise OutOfBounds if the number of components, clusters or random features, or the
        shrinkage of QDA, is too large.
        """
        size, d = self.setting("size", 1), len(self.columns)
        if self.model == "qda" and self.alpha > 1.0:
            raise OutOfBounds(
                "qda uses alpha as the covariance shrinkage fraction; 1 is the maximum"
            )
        if self.model in ("rff-ridge", "rff-ridge-classifier") and size > MAX_FEATURES:
            raise OutOfBounds(f"{size:,} features; {MAX_FEATURES:,} is the maximum")
        count = self.setting("size", DEFAULT_CLUSTERS) * d
        if self.model == "k-means" and count > MAX_CENTRES:
            raise OutOfBounds(
                f"{count:,} values in all cluster centres; {MAX_CENTRES:,} is the maximum"
            )
        if self.model in ("pca", "truncated-svd") and size > d:
            raise OutOfBounds(f"cannot compute {size} components of {d} columns")

    def _check_columns(self) -> None:
        """Check that column types suit the model, that histogram columns have ranges, and that bins
        and categories are bounded.
        """
        if other := [
            c.name for c in self.columns if bool(c.is_category) != (self.model == "categories")
        ]:
            raise OutOfBounds(
                f"{other[0]} holds {'numbers' if self.model == 'categories' else 'categories'}, which {self.model} does not support"
            )
        strategy = self.setting("strategy", DEFAULT_STRATEGY)
        if self.model == "imputation" and strategy != "mean":
            if unbounded := [c.name for c in self.columns if self._lacks_range(c)]:
                raise OutOfBounds(
                    f"{strategy} imputation needs each column's range, and {unbounded[0]} has no low and high on the card"
                )
            if (bins := self.setting("size", DEFAULT_BINS) * len(self.columns)) > MAX_BINS:
                raise OutOfBounds(
                    f"{bins:,} histogram bins in all columns; {MAX_BINS:,} is the maximum"
                )
        count = self.setting("size", DEFAULT_CATEGORIES) * len(self.columns)
        if self.model == "categories" and count > MAX_CATEGORIES:
            raise OutOfBounds(
                f"{count:,} categories in all columns; {MAX_CATEGORIES:,} is the maximum"
            )


# Pickled estimators contain these classes. `dataclass` gives each a `__setstate__` that leaves
# newer fields unset.
for _structure in (Column, Target, Thresholds, Settings, Task):
    _structure.__setstate__ = Structure.__setstate__  # type: ignore[method-assign]


@dataclass(frozen=True, slots=True)
class UnsupportedTask:
    """A task that requires a newer version of Chinwag, or a package that is missing or fails here.

    `unknown` lists the unrecognized enumeration values as "field value". `package` is set only if
    the package is an obstacle, and `fault` only if it is installed. The other fields are those of
    Task.
    """

    name: str
    about: str
    model: str
    network: bytes
    author: bytes
    created: int
    ends: int | None
    unknown: tuple[str, ...]
    package: str | None = None
    fault: str | None = None

    @property
    def amends(self) -> None:
        """This version derives amended definitions only from tasks that it can run."""


class NotBuiltIn(WireError):
    """A card is valid, but it defines a custom model or needs newer software."""


def open_task(card: bytes, version: str | None = None) -> tuple[PeerId, Task | UnsupportedTask]:
    """Verify a signed task definition and return its signer and the task. Raises BadSignature or
    another WireError.

    The result is an UnsupportedTask if the task needs newer software, for example a release later
    than `version`.
    """
    signer, fields, unknown = _decode_card(card, version)
    if not unknown:
        return signer, build(Task, fields)
    header = (
        fields["name"],
        fields["about"],
        fields["model"],
        fields["network"],
        fields["author"],
        fields["created"],
        fields.get("ends"),
    )
    return signer, UnsupportedTask(*header, unknown, _find_missing_package(fields))


def open_built_in_task(card: bytes, version: str | None = None) -> Task:
    """Verify and return the definition of a task with a built-in model.

    Raises NotBuiltIn where `open_task` would return an UnsupportedTask, and another WireError if
    the card is invalid.
    """
    _, fields, unknown = _decode_card(card, version)
    package = _find_missing_package(fields)
    if package is not None:
        raise NotBuiltIn(f"the task {fields['name']} needs the package {package}")
    if unknown:
        raise NotBuiltIn(
            f"the task {fields['name']} has no built-in model that this version supports"
        )
    return build(Task, fields)


def _decode_card(
    card: bytes, version: str | None
) -> tuple[PeerId, dict[str, Any], tuple[str, ...]]:
    """Return a card's signer, its fields, and the values among them that this version does not
    know.
    """
    signer, body = open_card(TASK, card)
    known = decode_known(Task, body)
    fields = known.fields
    unknown = known.unknown
    package = fields.get("package")
    if package is not None:
        if not re.fullmatch(PACKAGE_NAME, package):
            raise OutOfBounds("Task.package: not the normalized name of a Python distribution")
        unknown = tuple(value for value in unknown if value != f"model {fields['model']}")
        if _find_missing_package(fields) is not None:
            unknown = (f"package {package}", *unknown)
    if version is not None and parse_version(fields.get("min_version")) > parse_version(version):
        unknown = (*unknown, f"min_version {fields['min_version']}")
    return signer, fields, unknown


def find_missing_package(card: bytes) -> str | None:
    """Return the package that a signed task needs and this device lacks, or None."""
    _, fields, _ = _decode_card(card, None)
    return _find_missing_package(fields)


def _find_missing_package(fields: Mapping[str, Any]) -> str | None:
    """Return the package that a card names, unless it provides the card's model here.

    A model of the same name from another source does not count, because its statistics can differ.
    """
    package: str | None = fields.get("package")
    if package is None:
        return None
    kind = KINDS.get(fields["model"])
    if kind is not None and kind.package == package:
        return None
    return package


def is_at_least_as_strict(policy: str | None, other: str | None) -> bool:
    """Return True if an update policy protects everything that `other` does. None, for a card
    without a policy, equals only itself.
    """
    if policy is None or other is None:
        return policy == other
    return UPDATE_POLICIES.index(policy) >= UPDATE_POLICIES.index(other)


def settings_of(task: Task) -> dict[str, Any]:
    """Return the hyperparameters that a task sets explicitly, as a dictionary."""
    if task.settings is None:
        return {}
    return {name: value for name, value in asdict(task.settings).items() if value is not None}
