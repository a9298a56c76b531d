"""L-BFGS (Nocedal 1980) with a backtracking line search, for fits to one device's rows.

`secagg/lbfgs.py` is its federated counterpart, whose every evaluation is a secure sum.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Final, NamedTuple

import numpy as np

from ..stats.sufficient_statistics import Floats

SUFFICIENT_DECREASE: Final = 1e-4
"""The share of the predicted decrease that a step must achieve (Armijo's condition)."""


class LbfgsSettings(NamedTuple):
    """The limits of one fit. It stops early once its gradient or its progress is small."""

    memory: int
    """Number of curvature pairs to keep."""
    max_iterations: int
    max_halvings: int
    gradient_tolerance: float = 0.0
    """The norm of the gradient at which to stop."""
    decrease_tolerance: float | None = None
    """The predicted decrease, relative to the loss, at which to stop."""
    min_curvature: float = 0.0
    """The curvature along a step up to which its pair is discarded."""


class _Pair(NamedTuple):
    """One step, the change of the gradient over it, and their inner product."""

    step: Floats
    change: Floats
    curvature: float


def minimize(
    objective: Callable[[Floats], tuple[float, Floats]],
    start: Floats,
    settings: LbfgsSettings,
    scale: Floats | float = 1.0,
) -> Floats:
    """Return the point that minimizes `objective`, which gives a loss and its gradient.

    `scale` is a diagonal preconditioner, and must broadcast to the shape of `start`.
    """
    point = start
    loss, gradient = objective(point)
    pairs: deque[_Pair] = deque(maxlen=settings.memory)
    for _ in range(settings.max_iterations):
        step = -_apply_inverse_hessian(pairs, gradient, scale)
        if _has_converged(settings, loss, gradient, step):
            break
        for _ in range(settings.max_halvings):
            new_loss, new_gradient = objective(point + step)
            if new_loss <= loss + SUFFICIENT_DECREASE * np.vdot(step, gradient):
                break
            step = step / 2.0
        else:
            break
        change = new_gradient - gradient
        curvature = float(np.vdot(step, change))
        if curvature > settings.min_curvature * np.vdot(step, step):
            pairs.append(_Pair(step, change, curvature))
        point = point + step
        loss = new_loss
        gradient = new_gradient
    return point


def _has_converged(settings: LbfgsSettings, loss: float, gradient: Floats, step: Floats) -> bool:
    if np.linalg.norm(gradient) <= settings.gradient_tolerance:
        return True
    tolerance = settings.decrease_tolerance
    return tolerance is not None and bool(-np.vdot(step, gradient) <= tolerance * abs(loss))


def _apply_inverse_hessian(pairs: deque[_Pair], gradient: Floats, scale: Floats | float) -> Floats:
    """Multiply the gradient by the approximate inverse Hessian, with the two-loop recursion."""
    direction = gradient.copy()
    factors = []
    for step, change, curvature in reversed(pairs):
        factor = np.vdot(step, direction) / curvature
        direction -= factor * change
        factors.append(factor)
    direction *= scale
    if pairs:
        _, change, curvature = pairs[-1]
        direction *= curvature / np.vdot(change, scale * change)
    for (step, change, curvature), factor in zip(pairs, reversed(factors), strict=True):
        direction += step * (factor - np.vdot(change, direction) / curvature)
    return direction
