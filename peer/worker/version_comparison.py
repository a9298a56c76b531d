"""The rule by which a device holds back a shared model that is clearly worse than a kept one.

The models are compared on this device's present rows, including its training rows, because a small
site has too few test rows. The newest model is clearly worse if all of these hold:

1. It scores five points less than the best kept model, in accuracy or R².
2. That loss exceeds two standard errors of the paired differences.
3. It also scores less than the cross-validated model of this device's rows alone.

The third condition spares sound updates, such as the arrival of a site that differs from this one.
A small site's own regression is often far worse than a spoiled shared one, so a regression that
loses ten points need not meet it.

A model that has learned another device's fault raises some false alarms here, whereas one that
lacks the class never does. Such rows do not count against it, up to a fifth of all rows.
`benchmarks/gossip/holds.py` measures the rule.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import cached_property
from typing import Final

import numpy as np

from ..core.jobs import VersionQuery, VersionVerdict
from ..learning.encoded_dataset import Rows
from ..learning.fitted_models import Classifier, Model
from ..learning.stats.sufficient_statistics import Floats
from ..learning.variants.local_trees import sample_rows
from ..learning.variants.personalization import CrossValidation
from .dataset_split import DatasetSplit

MIN_LOSS: Final = 0.05
STANDARD_ERRORS: Final = 2.0

LARGE_LOSS: Final = 0.1
MIN_ROWS_FOR_LARGE_LOSS: Final = 80
"""The loss of R² that needs no local model, and the rows that it needs. A kept network can have
memorized fewer rows, which doubled the false holds at sites with 30.
"""

MAX_NEW_CLASS_SHARE: Final = 0.2
"""The share of the rows that a new class may take without counting as errors. A class that takes
many more has been taught with wrong labels.
"""

MAX_ROWS: Final = 2000
"""Size of the random sample of a larger table. Its standard errors are about one point."""


class VersionComparison:
    """Compares shared models on one read of a device's rows, of which there must be some."""

    def __init__(self, split: DatasetSplit, fit_local: Callable[[Rows], Model]) -> None:
        self._split = split
        self._fit_local = fit_local

    def judge(
        self, newest: Model, kept: Mapping[int, Model], query: VersionQuery
    ) -> VersionVerdict:
        """Compare the `newest` model with the best of the `kept` ones, given by version."""
        errors = {version: compute_errors(model, self._rows) for version, model in kept.items()}
        newest_errors = compute_errors(newest, self._rows)
        # R² has no scale if the target is constant.
        spread = 1.0 if newest.task.is_classification else float(np.var(self._rows.y)) or 1.0
        scores = {version: 1.0 - float(each.mean()) / spread for version, each in errors.items()}
        newest_score = 1.0 - float(newest_errors.mean()) / spread
        rivals = [version for version in scores if version >= query.first_rival]
        if not rivals:
            return VersionVerdict(scores, newest_score)
        counted = {
            version: _count_errors(newest, kept[version], self._rows, errors[version])
            for version in rivals
        }
        best = max(
            rivals, key=lambda version: ((counted[version] - errors[version]).mean(), version)
        )
        losses = (counted[best] - errors[best]) / spread
        # Where R² is negative, a point of it is next to nothing beside the errors.
        losses /= max(1.0, 1.0 - scores[best])
        loss = float(losses.mean())
        is_clear = loss > max(MIN_LOSS, STANDARD_ERRORS * float(losses.std()) / len(losses) ** 0.5)
        is_large = loss > LARGE_LOSS and len(losses) >= MIN_ROWS_FOR_LARGE_LOSS
        is_decided = query.is_confirmed or (is_large and not newest.task.is_classification)
        is_worse = is_clear and (is_decided or self._is_below_local(newest, kept[best]))
        has_recovered = loss <= MIN_LOSS / 2
        return VersionVerdict(scores, newest_score, best, is_worse, has_recovered)

    def _is_below_local(self, newest: Model, rival: Model) -> bool:
        if not self._validation.is_possible:
            return True  # So few rows make no local model that could be preferred.
        rows = self._validation.rows
        errors = _count_errors(newest, rival, rows, compute_errors(rival, rows))
        return bool(errors.mean() > self._local_error)

    @cached_property
    def _rows(self) -> Rows:
        return sample_present_rows(self._split)

    @cached_property
    def _validation(self) -> CrossValidation:
        train = self._split.train
        n_classes = len(np.unique(train.y)) if train.y.dtype.kind == "i" else 0
        return CrossValidation.plan(train, n_classes, self._split.folds)

    @cached_property
    def _local_error(self) -> float:
        """The local model's mean error out of fold. It takes five fits, so it is computed last."""
        losses = self._validation.compute_losses(
            lambda rows, _: self._fit_local(rows), compute_errors
        )
        return float(losses.mean())


def _count_errors(newest: Model, rival: Model, rows: Rows, rival_errors: Floats) -> Floats:
    """Return the errors of the `newest` model, without those of a class that the `rival` lacks."""
    errors = compute_errors(newest, rows)
    if not isinstance(rival, Classifier):
        return errors
    is_excused = ~rival.is_known[newest.predict(rows.X)] & (errors > rival_errors)
    errors[np.flatnonzero(is_excused)[: int(MAX_NEW_CLASS_SHARE * len(rows))]] = 0.0
    return errors


def sample_present_rows(split: DatasetSplit) -> Rows:
    """Return the rows on which kept models are scored."""
    return sample_rows(split.rows, MAX_ROWS)


def compute_errors(model: Model, rows: Rows) -> Floats:
    """Return each row's squared error, or for a classifier 1 if it is wrong and otherwise 0."""
    predicted = model.predict(rows.X)
    if model.task.is_classification:
        return np.asarray(predicted != rows.y, dtype=np.float64)
    return np.asarray(np.square(predicted - rows.y))
