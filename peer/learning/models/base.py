"""The interface of a model family: its sufficient statistics, and how to fit a model from them.

Families are stateless; all per-task settings are in the task definition. `shapes`, `add` and `fit`
are required, and the other hooks are optional (docs/development/extending.md).
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from typing import Any, ClassVar, NamedTuple

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import Task
from protocol.tensors import Arrays

from ..differential_privacy.noisy_sums import Allowance
from ..encoded_dataset import Rows
from ..fitted_models import Model
from ..learners.layers import Learner
from ..secagg.multi_step_algorithm import Algorithm
from ..stats.sufficient_statistics import (
    BLOCK_ROWS,
    Floats,
    augment_rows,
    describe_unlisted_categories,
)

Shapes = dict[str, tuple[int, ...]]

TrainedParts = dict[str, dict[str, Floats]]
"""The arrays of a trained model by part: `statistics`, and `weights` if the task has that part."""


class CohortInfo(NamedTuple):
    """The number of devices that train together, and this device's zero-based index among them."""

    size: int
    position: int
    is_protected: bool = False
    """True if the devices have not waived the release rule, which limits the subsets of them that
    may be summed.
    """
    groups: int = 1
    """The number of groups whose totals are added at every step. Members can see each group's
    total.
    """
    group_size: int | None = None
    """The number of devices in this device's group, or None if the task has no groups."""
    may_cluster: bool = True
    """False if this device's group must stay out of the sums over clusters."""
    may_sit_out: bool = False
    """True if this device may add zeros to every sum, because the release rule lets no other task
    sum the same snapshots (SPEC 17.1.4).
    """


class Kind(ABC):
    """Base class of model families, such as ridge or k-means.

    A subclass defines the statistics that devices aggregate and how to fit a model from them.
    """

    learner: ClassVar[Learner | None] = None
    """The learner that trains the weights, or None if the family is not gradient-trained."""

    def train_privately(
        self, task: Task, rows: Rows, ranges: Floats, allowance: Allowance
    ) -> Algorithm[TrainedParts] | None:
        """Return this model's own differentially private training algorithm, or None to use noisy
        moments or gradients.

        `ranges` holds the public (low, high) bounds of each feature, followed by those of a numeric
        target.
        """
        return None

    def train(self, task: Task, rows: Rows, cohort: CohortInfo) -> Algorithm[TrainedParts] | None:
        """Return a generator that trains this model through a sequence of secure aggregations.

        The generator yields each step, receives the sum over all devices and returns the trained
        parameters. None selects the default training, which aggregates sufficient statistics and
        gradients.
        """
        return None

    def score_priors(self, task: Task, shares: Floats) -> Floats:
        """Return the part of each class's score that its share of the training rows explains."""
        return np.log(np.where(shares > 0.0, shares, 1.0))

    def given(self, task: Task) -> Shapes:
        """Return the names and shapes of the global parameters from which each training round
        starts, such as the k-means centres.

        The `shapes` method must list these arrays too.
        """
        raise NotImplementedError(f"{task.model} has no steps")

    def next_step(self, task: Task, statistics: Arrays) -> dict[str, Floats] | None:
        """Compute the parameters for an iterative model's next round, such as new k-means centres,
        from the averaged statistics.

        Return None after convergence.
        """
        return None

    @abstractmethod
    def shapes(self, task: Task) -> Shapes:
        """Return the names and shapes of this model's own sufficient statistics, in the order in
        which they are sent to peers.
        """

    def rules(self, task: Task) -> dict[str, str]:
        """Return the merge rule ("min", "max" or "union") of each statistic that peers do not
        average, by array name.
        """
        return {}

    def start(self, task: Task) -> dict[str, Floats]:
        """Return the initial values of the statistics that do not start at zero, such as running
        minima and maxima.
        """
        return {}

    def objection(self, task: Task, arrays: Arrays) -> str | None:
        """Run model-specific validity checks on the arrays received from a peer.

        Return the reason to reject them, or None if they are valid.
        """
        return None

    def notice(self, task: Task, statistics: Arrays) -> str | None:
        """Return a warning for the user if the averaged statistics reveal a model-specific problem,
        or else None.
        """
        return describe_unlisted_categories(task, statistics)

    def shows(self, task: Task) -> str | None:
        """Return a privacy warning if this model reveals values of individual rows, or None if it
        reveals only sums.
        """
        return None

    def add_rows(self, task: Task, found: dict[str, Floats], rows: Rows) -> None:
        """Add all of a device's rows to the sufficient statistics `found`, in place. By default,
        `add` receives them in batches.
        """
        weight = rows.weights
        for start in range(0, len(rows), BLOCK_ROWS):
            block = slice(start, start + BLOCK_ROWS)
            self.add(
                task, found, augment_rows(task, rows.X[block], found), rows.y[block], weight[block]
            )

    @abstractmethod
    def add(
        self, task: Task, found: dict[str, Floats], z: Floats, y: NDArray[Any], weight: Floats
    ) -> None:
        """Add a batch of rows to the running sufficient statistics `found`, in place.

        `z` (n, e) holds the normalized features followed by indicators of non-missing values, `y`
        (n,) the targets and `weight` (n,) the sample weights.
        """

    def add_texts(self, task: Task, found: dict[str, Floats], rows: Rows) -> None:
        """Record the category names that occur in `rows` in the running statistics `found`.

        Only models that collect categories override this no-op.
        """
        return

    @abstractmethod
    def fit(
        self, task: Task, statistics: Arrays, weights: Arrays | None, about: dict[str, Any]
    ) -> Model:
        """Fit a model from averaged statistics and any trained weights. Raises NothingLearned if
        they cover no rows.
        """

    def as_sklearn(self, model: Any) -> Any:
        """Convert a fitted model to the equivalent scikit-learn estimator, or return None if there
        is none.

        Implementations import scikit-learn inside this method only.
        """
        return None

    def weights(self, task: Task) -> Shapes:
        """Return the names and shapes of a gradient-trained model's weight arrays."""
        if self.learner is None:
            raise NotImplementedError(f"{task.model} has no weights")
        return self.learner.shapes(task)

    def bounds(self, task: Task, value: float) -> dict[str, float]:
        """Return an upper bound on one row's contribution to each statistic, given features of
        magnitude at most `value`.

        Sums received from peers are checked against these bounds. Statistics that are omitted are
        not checked.
        """
        return {"counts": 1.0, "sums": value, "squares": value**2, "second": value**2}


class CompositeKind(Kind):
    """A model family with one submodel for each target column and cluster of devices.

    `multi_model.py` implements it.
    """

    @abstractmethod
    def select(self, task: Task, statistics: Arrays, rows: Rows | None) -> Model:
        """Return the trained model of the device cluster that best fits the local `rows`, or the
        global model if there are no clusters.

        With several target columns, the first that has a trained model is used.
        """

    def compute_inputs(self, task: Task, rows: Rows, given: Arrays) -> dict[str, Floats]:
        """Compute this device's contribution to one step of an open task, from the shared arrays in
        `given`.
        """
        raise NotImplementedError("secure aggregation trains submodels with `train`")
