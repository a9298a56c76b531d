"""The choice of the framework that a model belongs to."""

from __future__ import annotations

from typing import Any

from .array_trees import ArrayTree
from .estimators import Estimator
from .interface import Framework, ModelError
from .torch_modules import TorchModule


def select_framework(model: Any) -> Framework:
    """Return the access to a model's tensors. Raises ModelError if no framework is recognized."""
    if hasattr(model, "named_parameters"):
        return TorchModule(model)
    if hasattr(model, "partial_fit"):
        return Estimator(model)
    if isinstance(model, dict):
        return ArrayTree(model)
    raise ModelError(
        f"Expected a torch module, an estimator with partial_fit or a dict of arrays, not {type(model).__name__}."
    )
