"""Computation of a device's sufficient statistics, and the layout and validation of task state.

Each model family (`models/`) defines its own statistics. This module adds what they share: the row
count, the `starter` indicator set by the peer that starts an epoch, and the checks on a neighbour's
state before it is merged. It performs no I/O.
"""

from __future__ import annotations

import math
from typing import Any, Final

import numpy as np

from protocol.cards.site_validation import list_score_shapes
from protocol.cards.tasks import Task
from protocol.merge_rules import is_set
from protocol.model_registry import KINDS
from protocol.stored_statistics import MAX_STATISTICS_BYTES
from protocol.tensors import Arrays, Manifest, TensorSpec

from . import evaluation
from .encoded_dataset import MAX_VALUE, Rows
from .models import get_composite, kind_of
from .models.base import CohortInfo, Shapes
from .secagg.multi_step_algorithm import run_locally
from .stats.standardization import compute_column_moments
from .stats.sufficient_statistics import (
    MOMENTS,
    Floats,
    nullable_columns,
    unpack_triangle,
    uses_moments,
)

MAX_ROWS: Final = 2.0**40
"""Maximum number of rows that a state may represent, network-wide. It equals the bound on a weight
in the wire format.
"""

MAX_STARTER: Final = 16.0
"""Maximum magnitude of the averaged `starter` indicator. The true mean is at most 1, but in-doubt
exchanges can shift it by a few.
"""

MAX_WEIGHT_NORM: Final = 1e4
"""Maximum norm of trained weights. On standardized rows a norm of 10 separates classes, and
unpenalized separable data reaches 100.
"""

CONSISTENCY_TOLERANCE: Final = 1e-6
"""Relative tolerance between two statistics that should be equal. Each exchange adds a rounding
error of about 1e-15.
"""


class StateRefused(Exception):
    """A neighbour sent statistics or weights that no valid dataset could produce."""


def layout(task: Task, part: str) -> Manifest:
    """Return the name, shape and aggregation rule (such as mean or max) of each array that peers
    exchange for a task.

    `part` selects the group of arrays, such as "statistics" or "weights".
    """
    rules = kind_of(task).rules(task) if part == "statistics" else {}
    return Manifest(
        tuple(
            TensorSpec(name, shape, rules.get(name, "mean"))
            for name, shape in _shapes(task, part).items()
        )
    )


def secagg_layout(task: Task, part: str) -> Manifest:
    """Return the names and shapes of the arrays to sum securely for one component (`part`) of a
    task's state, such as "statistics".

    Arrays whose values all peers already know are omitted.
    """
    known = {"starter", MOMENTS}
    if part == "statistics" and KINDS[task.model].is_stepwise:
        known.update(kind_of(task).given(task))
    return Manifest(tuple(spec for spec in layout(task, part).tensors if spec.name not in known))


def _shapes(task: Task, part: str) -> Shapes:
    kind = kind_of(task)
    match part:
        case "weights" | "drift":
            return kind.weights(task)
        case "evaluation":
            return evaluation.shapes(task)
        case "centres":
            return kind.given(task)
        case "slopes":
            return {
                "rows": (),
                "loss": (),
                **{f"slope/{name}": shape for name, shape in kind.weights(task).items()},
            }
    moments: Shapes = {MOMENTS: (3, len(task.columns) + 1)} if uses_moments(task) else {}
    return {"rows": (), "starter": (), **moments, **kind.shapes(task), **list_score_shapes(task)}


def compute_statistics(task: Task, rows: Rows, given: Arrays | None = None) -> dict[str, Floats]:
    """Compute a model's sufficient statistics from the local rows, as named arrays that can be
    summed across devices.

    `given` holds inputs that all devices share, such as the current k-means centres. For boosted
    trees, which have no sufficient statistics, the arrays hold a locally trained model.
    """
    kind, weight = kind_of(task), rows.weights
    if (algorithm := kind.train(task, rows, CohortInfo(1, 0))) is not None:
        no_scores = {name: np.zeros(shape) for name, shape in list_score_shapes(task).items()}
        return run_locally([algorithm])[0]["statistics"] | no_scores | {"starter": np.array(0.0)}
    statistics = {
        name: np.zeros(shape) for name, shape in _shapes(task, "statistics").items()
    } | kind.start(task)
    statistics |= {name: np.array(a) for name, a in (given or {}).items()}
    if MOMENTS in statistics and MOMENTS not in (given or {}):
        statistics[MOMENTS] = compute_column_moments(task, rows)
    statistics["rows"] = np.array(float(weight.sum()))
    if task.has_submodels:
        return statistics | get_composite(task).compute_inputs(task, rows, statistics)
    kind.add_rows(task, statistics, rows)
    kind.add_texts(task, statistics, rows)
    return statistics


def converge_locally(task: Task, rows: Rows) -> dict[str, Floats]:
    """Compute a model's sufficient statistics from this device's rows alone, repeating an iterative
    algorithm such as k-means until it converges.
    """
    statistics = compute_statistics(task, rows)
    while len(rows) and (given := kind_of(task).next_step(task, statistics)) is not None:
        statistics = compute_statistics(
            task, rows, given | ({MOMENTS: statistics[MOMENTS]} if MOMENTS in statistics else {})
        )
    return statistics


def validate(task: Task, part: str, arrays: Arrays) -> None:
    """Check the shapes, magnitudes and consistency of received statistics or weights, and raise
    StateRefused if no valid dataset could produce them.

    Negative counts are accepted, because an honest peer can hold them temporarily after an
    interrupted gossip exchange or a removal of rows.
    """
    if {name: np.shape(a) for name, a in arrays.items()} != _shapes(task, part):
        raise StateRefused(f"not the arrays that {part} of {task.model} consist of")
    square = sum(float(np.vdot(a, a)) for a in arrays.values())
    if not math.isfinite(square):
        raise StateRefused("the values or their norm are not finite")
    if part == "weights":
        if (norm := math.sqrt(square)) > MAX_WEIGHT_NORM:
            raise StateRefused(f"weights of norm {norm:.3g}; the limit is {MAX_WEIGHT_NORM:g}")
        return
    if part == "evaluation":
        _check_scores(task, arrays)
        return
    if part == "centres":
        _check_sizes(task, arrays)
        return
    if part == "slopes":
        # Fixed-point encoding bounds these values. The resulting weights are validated separately.
        return
    _check_sizes(task, arrays)
    if "counts" in arrays:
        _check_agreement(
            arrays["counts"].sum(),
            arrays["rows"],
            "the rows of all classes do not sum to the row count",
        )
    nullable = nullable_columns(task)
    if "second" in arrays and len(nullable):
        d = len(task.columns)
        second = unpack_triangle(
            arrays["second"].sum(0) if arrays["second"].ndim == 2 else arrays["second"]
        )
        sums = arrays["sums"].sum(0) if arrays["sums"].ndim == 2 else arrays["sums"]
        presence = d + np.arange(len(nullable))
        _check_agreement(
            second[presence, presence], sums[presence], "presence indicators are inconsistent"
        )
        # Centred sums are zero, so compare them on the scale of the row count.
        offset = arrays["rows"] if MOMENTS in arrays else 0.0
        _check_agreement(
            second[nullable, presence] + offset,
            sums[nullable] + offset,
            "sums do not agree with presence",
        )
    for name, rule in kind_of(task).rules(task).items():
        if rule == "union" and not is_set(arrays[name]):
            raise StateRefused(f"{name} are not distinct, in order and followed by zeros")
    if (problem := kind_of(task).objection(task, arrays)) is not None:
        raise StateRefused(problem)


def _check_scores(task: Task, arrays: Arrays) -> None:
    """Check that evaluation statistics are within bounds and that their counts sum to the row
    count.
    """
    if (
        abs(float(arrays["starter"])) > MAX_STARTER
        or float(np.abs(arrays["devices"]).max()) > MAX_STARTER
    ):
        raise StateRefused("a device indicator is out of range")
    value = 1.0 if task.has_private_sums and not uses_moments(task) else MAX_VALUE
    limit = MAX_ROWS * (1.0 if task.is_classification else 4.0 * value**2)
    if any(float(np.abs(a).max()) > limit for a in arrays.values()):
        raise StateRefused(f"scores beyond {limit:.3g}")
    if task.is_classification:
        _check_agreement(
            arrays["counts"].sum(),
            arrays["rows"],
            "the rows of all classes do not sum to the row count",
        )
        _check_agreement(
            arrays["sure"][:, 0].sum(),
            arrays["rows"],
            "the calibration bins do not sum to the row count",
        )


def _check_sizes(task: Task, arrays: Arrays) -> None:
    if not abs(float(arrays.get("starter", np.zeros(())))) <= MAX_STARTER:
        raise StateRefused("the starter indicator is out of range")
    if MOMENTS in arrays and not (
        _is_within(arrays[MOMENTS], MAX_VALUE) and (arrays[MOMENTS][::2] >= 0.0).all()
    ):
        raise StateRefused("a count, mean or standard deviation is out of range")
    is_ranged = task.has_private_sums or all(
        c.low is not None and c.high is not None for c in task.columns
    )
    for name, bound in {
        "rows": 1.0,
        **kind_of(task).bounds(task, 1.0 if is_ranged else MAX_VALUE),
    }.items():
        if name in arrays and not _is_within(arrays[name], MAX_ROWS * bound):
            raise StateRefused(f"{name} beyond {MAX_ROWS * bound:.3g}, or not finite")


def _is_within(array: Floats, bound: float) -> bool:
    """Return True if no element exceeds `bound` in magnitude. The norm is tried first because it is
    five times as fast.
    """
    return bool(np.vdot(array, array) <= bound**2) or float(np.abs(array).max()) <= bound


def _check_agreement(a: Any, b: Any, message: str) -> None:
    size = float(np.abs(a).max()) + float(np.abs(b).max())
    if not float(np.abs(a - b).max()) <= CONSISTENCY_TOLERANCE * size:
        raise StateRefused(message)


def uses_stored_statistics(task: Task) -> bool:
    """Return True if a task's card allows stored statistics and they are small enough."""
    if not task.stores_statistics:
        return False
    return layout(task, "statistics").size("f64") <= MAX_STATISTICS_BYTES
