"""Nested dictionaries and lists of NumPy arrays or PyTorch tensors, which are updated in place."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from typing import Any, Final

import numpy as np

from .interface import Array, Framework, ModelError, ModelTensor, Treatment, classify_by_name
from .torch_modules import read_tensor, write_tensor

Path = tuple[str, ...]

SCRATCH_COLLECTIONS: Final = ("intermediates", "cache", "perturbations", "losses", "opt_state")
"""The collections of Flax that hold by-products of local training, which can include raw rows."""


class ArrayTree(Framework):
    """The arrays of a dictionary, list or tuple, named by their paths."""

    is_replaceable = True

    def list_tensors(self) -> dict[str, ModelTensor]:
        roots: set[Path] = set()
        tensors: dict[str, ModelTensor] = {}
        for path, array in _iterate_arrays(self.model, (), roots):
            name = join_path(path, tensors)
            treatment = classify_collection(path, roots) or classify_by_name(name, "parameter")
            tensor = ModelTensor(array, treatment)
            if tensor.is_integer and treatment != "ignored":
                # A single integer is taken for a counter of local training, whatever its name.
                tensor = ModelTensor(array, "buffer" if array.ndim else "ignored")
            tensors[name] = tensor
        return tensors

    def read(self, tensor: ModelTensor) -> Array:
        if isinstance(tensor.handle, np.ndarray):
            return tensor.handle
        return read_tensor(tensor.handle)

    def write(self, tensors: Mapping[str, ModelTensor], arrays: Mapping[str, Array]) -> None:
        for name, array in arrays.items():
            handle = tensors[name].handle
            if isinstance(handle, np.ndarray):
                handle[...] = array
            else:
                write_tensor(handle, array)


def _iterate_arrays(node: Any, path: Path, roots: set[Path]) -> Iterator[tuple[Path, Any]]:
    """Yield the arrays below a container, after making them writable. Add the paths of Linen's
    variables to `roots`.
    """
    if isinstance(node, dict) and isinstance(node.get("params"), dict):
        roots.add(path)
    for key, value in node.items() if isinstance(node, dict) else enumerate(node):
        child = (*path, str(key))
        if isinstance(value, dict | list | tuple):
            yield from _iterate_arrays(value, child, roots)
            continue
        is_read_only = isinstance(value, np.ndarray) and not value.flags.writeable
        is_immutable = is_read_only or isinstance(value, float | np.generic)
        if is_immutable and not isinstance(node, tuple):
            node[key] = np.array(value)
        elif is_immutable or not (isinstance(value, np.ndarray) or hasattr(value, "detach")):
            raise ModelError(
                f"The entry {'.'.join(child)!r} is a {type(value).__name__} that cannot be updated. "
                "Use a writable NumPy array or a torch tensor."
            )
        yield child, node[key]


def join_path(path: Path, taken: Collection[str]) -> str:
    """Return the name of the tensor at `path`. Raises ModelError if another has the same."""
    name = ".".join(path)
    if name in taken:
        raise ModelError(f"Two tensors have the path {name!r}. Rename the key that has a dot.")
    return name


def classify_collection(path: Path, roots: Collection[Path]) -> Treatment | None:
    """Return the treatment of an array among the variables of Flax Linen, whose paths are `roots`,
    or None if it lies elsewhere.
    """
    for depth, collection in enumerate(path):
        if path[:depth] not in roots:
            continue
        if collection == "batch_stats":
            return "variance" if path[-1] == "var" else "buffer"
        if collection in SCRATCH_COLLECTIONS:
            return "ignored"
        return "parameter" if collection == "params" else "constant"
    return None
