"""Trees of JAX arrays: Flax NNX modules, the variables of Flax Linen, Equinox modules and others.

The variables of NNX are updated in place. Any other tree is immutable, so writing replaces it.
"""

from __future__ import annotations

import sys
from collections.abc import Mapping
from typing import Any

import numpy as np

from .array_trees import Path, classify_collection, describe_unshared, join_path
from .interface import Array, Framework, ModelError, ModelTensor, Treatment


class JaxTree(Framework):
    """The floating-point leaves of a tree, or only its parameters and batch statistics if it is
    one of Flax. Its other collections can hold raw rows.
    """

    def __init__(self, model: Any) -> None:
        super().__init__(model)
        self._jax = sys.modules["jax"]
        leaves = self._flatten()
        self.is_in_place = any(_is_nnx(leaf, "Variable") for _, leaf in leaves)
        self.is_replaceable = not _is_nnx(model, "Module")
        self.is_network = self.is_in_place or bool(self._find_linen_roots(leaves))

    def _flatten(self) -> list[tuple[Any, Any]]:
        leaves = self._jax.tree_util.tree_leaves_with_path(self.model, is_leaf=_is_leaf)
        if any(_is_train_state(leaf) for _, leaf in leaves):
            raise ModelError(
                "A TrainState also holds its optimizer's state, which must stay on this device. "
                "Pass state.params, and start each round with state.replace(params=run.model)."
            )
        return list(leaves)

    def _convert_path(self, keys: Any) -> Path:
        return tuple(self._jax.tree_util.keystr((key,), simple=True) for key in keys)

    def _find_linen_roots(self, leaves: list[tuple[Any, Any]]) -> set[Path]:
        """Return the paths of the dictionaries that hold a dictionary called "params"."""
        dict_key = self._jax.tree_util.DictKey
        roots = set()
        for keys, _ in leaves:
            for depth in range(len(keys) - 1):
                if keys[depth] == dict_key("params") and isinstance(keys[depth + 1], dict_key):
                    roots.add(self._convert_path(keys[:depth]))
        return roots

    def list_tensors(self) -> dict[str, ModelTensor]:
        leaves = self._flatten()
        roots = self._find_linen_roots(leaves)
        tensors: dict[str, ModelTensor] = {}
        for keys, leaf in leaves:
            if not hasattr(leaf, "dtype"):
                continue
            path = self._convert_path(keys)
            name = join_path(path, tensors)
            # One immutable array in two places is not tied, because training replaces each.
            place = None if _is_nnx(leaf, "Variable") else name
            tensors[name] = ModelTensor(leaf, self._classify(path, leaf, roots), place)
        return tensors

    def _classify(self, path: Path, leaf: Any, roots: set[Path]) -> Treatment:
        jax = self._jax
        is_variable = _is_nnx(leaf, "Variable")
        is_constant = _is_nnx(self.model, "Module") and not is_variable
        if is_constant or jax.dtypes.issubdtype(leaf.dtype, jax.dtypes.prng_key):
            return "opaque"
        if not jax.dtypes.issubdtype(leaf.dtype, np.inexact):
            return "ignored"
        if not self.is_in_place:
            return classify_collection(path, roots) or "parameter"
        if _is_nnx(leaf, "BatchStat"):
            return "variance" if path[-1] == "var" else "buffer"
        return "parameter" if _is_nnx(leaf, "Param") else "ignored"

    def read(self, tensor: ModelTensor) -> Array:
        array = np.asarray(tensor.handle[...])
        return array.astype(np.float32) if tensor.type_name == "bfloat16" else array

    def write(self, tensors: Mapping[str, ModelTensor], arrays: Mapping[str, Array]) -> None:
        def replace(keys: Any, leaf: Any) -> Any:
            array = arrays.get(".".join(self._convert_path(keys)))
            if array is None:
                return leaf
            is_variable = _is_nnx(leaf, "Variable")
            old = leaf.get_value() if is_variable else leaf
            sharding = old.sharding if getattr(old, "committed", False) else None
            # JAX may keep the array's memory, which the caller uses again.
            new = self._jax.device_put(np.array(array, old.dtype), sharding)
            if not is_variable:
                return new
            leaf.set_value(new)
            return leaf

        updated = self._jax.tree_util.tree_map_with_path(replace, self.model, is_leaf=_is_leaf)
        if not self.is_in_place:
            self.model = updated

    def list_warnings(self, tensors: Mapping[str, ModelTensor]) -> list[str]:
        return describe_unshared(tensors)


def holds_jax_arrays(model: Any) -> bool:
    jax = sys.modules.get("jax")
    return jax is not None and any(isinstance(leaf, jax.Array) for leaf in jax.tree.leaves(model))


def _is_nnx(node: Any, class_name: str) -> bool:
    nnx = sys.modules.get("flax.nnx")
    return nnx is not None and isinstance(node, getattr(nnx, class_name))


def _is_train_state(node: Any) -> bool:
    return hasattr(node, "opt_state") and hasattr(node, "params")


def _is_leaf(node: Any) -> bool:
    return _is_nnx(node, "Variable") or _is_train_state(node)
