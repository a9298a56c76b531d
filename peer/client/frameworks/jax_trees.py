"""Trees of JAX arrays: Flax NNX modules, the variables of Flax Linen, Equinox modules and others.

The variables of NNX are updated in place. Any other tree is immutable, so writing replaces it.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping
from typing import Any, Final

import numpy as np

from .array_trees import Path, classify_collection, join_path
from .interface import Array, Framework, ModelTensor, Treatment, is_class_weight

SCRATCH_VARIABLES: Final = ("Intermediate", "Cache", "Perturbation", "RngState", "OptState")
"""The NNX variables that hold by-products of local training, which can include raw rows."""

FLAX_STATISTICS: Final[Mapping[str, Treatment]] = {"mean": "buffer", "var": "variance"}

EQUINOX_STATISTICS: Final = (".batch_state_index", ".ema_state_index")
"""The attributes of `equinox.nn.BatchNorm` that stand for a pair of means and variances."""


class JaxTree(Framework):
    """The arrays of a tree. In a tree of Flax, only parameters and batch statistics are shared. In
    any other, all floating-point arrays are, except for an optimizer's state.
    """

    def __init__(self, model: Any) -> None:
        super().__init__(model)
        self._jax = sys.modules["jax"]
        self.is_in_place = any(_is_variable(leaf) for _, leaf in self._flatten())
        self.is_replaceable = not _is_nnx(model, "Module")

    def _flatten(self) -> list[tuple[Any, Any]]:
        return list(self._jax.tree_util.tree_leaves_with_path(self.model, is_leaf=_is_variable))

    def _find_nodes(self, is_wanted: Callable[[Any], bool]) -> dict[Path, Any]:
        """Return the outermost nodes of the tree that fulfil a condition, by their paths."""
        nodes = self._jax.tree_util.tree_leaves_with_path(self.model, is_leaf=is_wanted)
        return {self._convert_path(keys): node for keys, node in nodes if is_wanted(node)}

    def _convert_path(self, keys: Any) -> Path:
        return tuple(self._jax.tree_util.keystr((key,), simple=True) for key in keys)

    def _find_linen_roots(self, leaves: list[tuple[Any, Any]]) -> set[Path]:
        """Return the paths of each TrainState, and of each dictionary that holds one called
        "params".
        """
        dict_key = self._jax.tree_util.DictKey
        roots = set(self._find_nodes(_is_train_state))
        for keys, _ in leaves:
            for depth in range(len(keys) - 1):
                if keys[depth] == dict_key("params") and isinstance(keys[depth + 1], dict_key):
                    roots.add(self._convert_path(keys[:depth]))
        return roots

    def list_tensors(self) -> dict[str, ModelTensor]:
        leaves = self._flatten()
        roots = self._find_linen_roots(leaves)
        arrays = [
            (self._convert_path(keys), leaf) for keys, leaf in leaves if hasattr(leaf, "dtype")
        ]
        paths = {path for path, _ in arrays}
        state = self._classify_state()
        tensors: dict[str, ModelTensor] = {}
        for path, leaf in arrays:
            name = join_path(path, tensors)
            treatment = state.get(path) or self._classify(path, leaf, roots)
            # Flax's batch statistics keep their names outside their collection or module.
            is_statistic = {(*path[:-1], "mean"), (*path[:-1], "var")} <= paths
            if treatment == "parameter" and is_statistic and not _is_variable(leaf):
                treatment = FLAX_STATISTICS.get(path[-1], treatment)
            # One immutable array in two places is not tied, because training replaces each.
            place = None if _is_variable(leaf) else name
            tensors[name] = ModelTensor(leaf, treatment, place)
        return tensors

    def _classify_state(self) -> dict[Path, Treatment]:
        """Return the treatments of the arrays in the states of Optax and Equinox."""
        treatments: dict[Path, Treatment] = {}
        for root, node in self._find_nodes(_is_state).items():
            leaves = self._jax.tree_util.tree_leaves_with_path(node, is_leaf=_is_variable)
            for keys, leaf in leaves:
                path = self._convert_path(keys)
                if _is_optimizer_state(node):
                    treatments[*root, *path] = "ignored"
                elif hasattr(leaf, "dtype") and not self._is_key(leaf):
                    treatments[*root, *path] = _classify_equinox_state(node, path, leaf)
        return treatments

    def _is_key(self, leaf: Any) -> bool:
        is_legacy_key = leaf.dtype == np.uint32 and leaf.shape[-1:] == (2,)
        dtypes = self._jax.dtypes
        return bool(is_legacy_key or dtypes.issubdtype(leaf.dtype, dtypes.prng_key))

    def _classify(self, path: Path, leaf: Any, roots: set[Path]) -> Treatment:
        if self._is_key(leaf):
            return "opaque"
        if _is_nnx(leaf, "Param"):
            return "parameter"
        if _is_nnx(leaf, "BatchStat"):
            return "variance" if path[-1] == "var" else "buffer"
        if any(_is_nnx(leaf, name) for name in SCRATCH_VARIABLES) or _is_metric_state(leaf):
            return "ignored"
        treatment = "constant" if self.is_in_place else classify_collection(path, roots)
        if treatment == "ignored" or (
            treatment != "parameter" and is_class_weight(".".join(path), leaf)
        ):
            return "ignored"
        if not self._jax.dtypes.issubdtype(leaf.dtype, np.inexact):
            # A single integer is taken for a counter of local training.
            return "constant" if leaf.ndim else "ignored"
        return treatment or "parameter"

    def read(self, tensor: ModelTensor) -> Array:
        array = np.asarray(tensor.handle[...])
        return array.astype(np.float32) if array.dtype.kind == "V" else array  # As bfloat16 is.

    def write(self, tensors: Mapping[str, ModelTensor], arrays: Mapping[str, Array]) -> None:
        def replace(keys: Any, leaf: Any) -> Any:
            array = arrays.get(".".join(self._convert_path(keys)))
            if array is None:
                return leaf
            is_variable = _is_nnx(leaf, "Variable")
            old = leaf.get_value() if is_variable else leaf
            sharding = old.sharding if getattr(old, "committed", False) else None
            if old.dtype.kind in "biu" and array.dtype.kind == "f":
                array = np.rint(array)
            # JAX may keep the array's memory, which the caller uses again.
            new = self._jax.device_put(np.array(array, old.dtype), sharding)
            if not is_variable:
                return new
            leaf.set_value(new)
            return leaf

        updated = self._jax.tree_util.tree_map_with_path(replace, self.model, is_leaf=_is_variable)
        if not self.is_in_place:
            self.model = updated
        elif not self.is_replaceable and not all(
            _is_variable(tensors[name].handle) for name in arrays
        ):
            nnx = sys.modules["flax.nnx"]
            nnx.update(self.model, nnx.state(updated))


def holds_jax_arrays(model: Any) -> bool:
    jax = sys.modules.get("jax")
    return jax is not None and any(isinstance(leaf, jax.Array) for leaf in jax.tree.leaves(model))


def _is_nnx(node: Any, class_name: str) -> bool:
    nnx = sys.modules.get("flax.nnx")
    return nnx is not None and isinstance(node, getattr(nnx, class_name))


def _is_train_state(node: Any) -> bool:
    return hasattr(node, "opt_state") and hasattr(node, "params")


def _is_variable(node: Any) -> bool:
    return _is_nnx(node, "Variable")


def _is_metric_state(node: Any) -> bool:
    return _is_variable(node) and type(node).__name__ == "MetricState"


def _is_optimizer_state(node: Any) -> bool:
    return type(node).__module__.startswith("optax.") and type(node).__name__.endswith("State")


def _is_state(node: Any) -> bool:
    equinox = sys.modules.get("equinox")
    return _is_optimizer_state(node) or (equinox is not None and isinstance(node, equinox.nn.State))


def _classify_equinox_state(state: Any, path: Path, leaf: Any) -> Treatment:
    """Return the treatment of the array at `path` in an `equinox.nn.State`."""
    if leaf.dtype.kind in "biu":
        # BatchNorm corrects its statistics by the number of steps, or flags the first one.
        return "constant" if leaf.ndim else "counter"
    # Each entry is marked with the path of the layer's attribute.
    marker = str(list(state._state)[int(path[0])])
    is_variance = marker.endswith(EQUINOX_STATISTICS) and path[1:] == ("1",)
    return "variance" if is_variance else "buffer"
