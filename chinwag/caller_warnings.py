"""Inspection of the call stack, to detect enclosing scikit-learn searches and to attribute warnings
to the user's code.

A clone cannot tell who created it, so the stack is the only evidence that a fit is one of many on
subsets.
"""

from __future__ import annotations

import sys
import warnings
from types import FrameType

from peer.text.shell_quoting import adapt_commands

from .estimators.backend_interface import NetworkWarning

_SINGLE_FIT_MODULES = ("sklearn.base", "sklearn.compose", "sklearn.pipeline", "sklearn.utils")
"""scikit-learn modules that fit an estimator once, on all rows. Any other module may fit repeatedly
or on subsets.
"""

_SINGLE_FIT_CLASSES = ("FixedThresholdClassifier", "TunedThresholdClassifierCV", "SelectFromModel")
"""Classes in other scikit-learn modules that keep a model fitted once on all rows, unless `refit`
is disabled.
"""

_THRESHOLD_SCORING = "_fit_and_score_over_thresholds"
"""The scikit-learn function that fits on a subset only to choose a decision threshold."""


def warn_caller(message: str, category: type[Warning] = NetworkWarning) -> None:
    """Issue a warning attributed to the first caller outside Chinwag, scikit-learn and joblib."""
    level, frame = 2, sys._getframe(1)
    while frame.f_back is not None and frame.f_globals.get("__name__", "").startswith(
        ("chinwag.", "sklearn.", "joblib.")
    ):
        level, frame = level + 1, frame.f_back
    warnings.warn(adapt_commands(message), category, stacklevel=level)


def check_search() -> bool:
    """Return True if a fit on a real task only tunes a decision threshold, and so stays local.

    Raises ValueError inside any other parameter search, cross-validation or ensemble, because each
    of its fits would replace the rows that this device contributes.
    """
    frame = _find_search_frame()
    if frame is None or frame.f_code.co_name == _THRESHOLD_SCORING:
        return frame is not None
    raise ValueError(
        f"{_describe_caller(frame)} fits repeatedly or on subsets, and each fit would replace this device's rows in the task. "
        "Search with network=Network.local(…) and fit the best parameters on the task, or set allow_search=True."
    )


def _find_search_frame() -> FrameType | None:
    """Return the stack frame of an enclosing search, cross-validation or ensemble in this thread,
    or None.
    """
    frame: FrameType | None = sys._getframe(1)
    while frame is not None:
        module = frame.f_globals.get("__name__", "")
        if (
            module.startswith("sklearn.")
            and not module.startswith(_SINGLE_FIT_MODULES)
            and not _fits_once(frame)
        ):
            return frame
        frame = frame.f_back
    return None


def _fits_once(frame: FrameType) -> bool:
    caller = frame.f_locals.get("self")
    return type(caller).__name__ in _SINGLE_FIT_CLASSES and getattr(caller, "refit", True) is True


def _describe_caller(frame: FrameType) -> str:
    """Return the name of the enclosing meta-estimator or, in a worker process, of the calling
    scikit-learn module.
    """
    current: FrameType | None = frame
    while current is not None:
        if hasattr(caller := current.f_locals.get("self"), "get_params") and current.f_globals.get(
            "__name__", ""
        ).startswith("sklearn."):
            return type(caller).__name__
        current = current.f_back
    return str(frame.f_globals["__name__"])
