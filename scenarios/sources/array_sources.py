"""Reading of examples that are held as arrays: `.npz` files, NumPy arrays and PyTorch datasets.

Every form is converted to named arrays with Keras's keys. No pickle is loaded.
"""

from __future__ import annotations

import hashlib
import zipfile
import zlib
from collections.abc import Mapping
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from ..cells import ScenarioError

Array = NDArray[Any]
NamedArrays = Mapping[str, Array]

IN_MEMORY_PREFIX: Final = "python:arrays-"
"""The start of the reference by which a scenario's text names arrays that came from Python."""

SITE_KEY: Final = "site"
"""The key of an array of sites that came from Python."""


@dataclass(frozen=True, slots=True, eq=False)
class ExampleSet:
    """Examples `X` (n, ...), their targets `y` (n, ...) and, if named, their `sites` (n,).

    The vectors of media also have `bursts` (n,), each of which stays on one side of the test split,
    and the `names` of their columns, which identify the encoder.
    """

    X: Array
    y: Array
    sites: Array | None
    bursts: Array | None = None
    names: tuple[str, ...] = ()


def is_array_source(source: object) -> bool:
    """Return True if `[data] source` names arrays."""
    if not isinstance(source, str):
        return False
    return source.startswith(IN_MEMORY_PREFIX) or source.lower().endswith(".npz")


def read_npz(path: Path) -> NamedArrays:
    """Return the arrays of a file, which are cached. Raise `ScenarioError` if it is unusable."""
    try:
        status = path.stat()
        return _read_version(path, status.st_mtime_ns, status.st_size)
    except OSError as error:
        message = f"[data] source: {path} cannot be read: {error.strerror or error}."
        raise ScenarioError(message) from None
    except ValueError, EOFError, zipfile.BadZipFile, zlib.error:
        raise ScenarioError(
            f"[data] source: {path} is damaged, or holds Python objects, which are never loaded.",
            "save arrays of numbers with numpy.savez, and pad sequences to one length",
        ) from None


@lru_cache(maxsize=1)
def _read_version(path: Path, modified_ns: int, size_bytes: int) -> NamedArrays:
    with path.open("rb") as stream, np.lib.npyio.NpzFile(stream, allow_pickle=False) as file:
        return {key: np.asarray(file[key]) for key in file.files}


def select_examples(arrays: NamedArrays, part: str, site: str | None) -> ExampleSet | None:
    """Return the `part` "train" or "test" of named arrays, or None if there is no test set.

    The key of the training examples is `x_train` or `x`, in any letter case, and likewise for `y`
    and `site`. Raises `ScenarioError` if the arrays do not fit together.
    """
    by_key = {key.lower(): array for key, array in arrays.items()}

    def find(name: str) -> Array | None:
        plain = by_key.get(name) if part == "train" else None
        return by_key.get(f"{name}_{part}", plain)

    X = find("x")
    y = find("y")
    if part == "test" and X is None and y is None:
        return None
    if X is None or y is None:
        raise ScenarioError(
            f"[data] source needs the arrays X and y, or x_train, y_train, x_test and y_test. It has {', '.join(arrays) or 'none'}."
        )
    sites = None if site is None else find(site.lower().removesuffix("_train"))
    if site is not None and sites is None and part == "train":
        raise ScenarioError(f"[data] site: there is no array {site!r} among {', '.join(arrays)}.")
    shapes = [array.shape for array in (X, y, sites) if array is not None]
    if X.size == 0:
        raise ScenarioError(f"[data] source: the {part} arrays are empty.")
    if len({shape[:1] for shape in shapes}) > 1 or X.ndim == 0:
        raise ScenarioError(
            f"[data] source: each {part} array needs one entry per example, but their shapes are {shapes}."
        )
    if X.dtype.kind not in "biuf" or y.dtype.kind not in "biufUS":
        raise ScenarioError(
            f"[data] source: examples must be numbers, and targets numbers or text, not {X.dtype} and {y.dtype}."
        )
    if y.size == len(y):
        y = y.reshape(-1)  # Keras stores the labels of CIFAR-10 as a column.
    if sites is not None:
        if sites.size != len(sites):
            raise ScenarioError(f"[data] site needs one value per example, not {sites.shape}.")
        sites = sites.reshape(-1)
    return ExampleSet(X, y, sites)


# Sources in Python


def holds_examples(value: Any) -> bool:
    """Return True if a value of `[data]` holds examples, and is neither a setting nor a sweep."""
    if isinstance(value, list | tuple):
        # A list of two datasets is a sweep, but one of two arrays can only be X and y.
        is_pair = isinstance(value, tuple) or all(hasattr(each, "shape") for each in value)
        has_names = any(isinstance(each, str | Path | int | float) for each in value)
        return is_pair and len(value) == 2 and not has_names
    if isinstance(value, str | range | np.generic):
        return False
    if isinstance(value, np.ndarray):
        return value.ndim > 1
    return hasattr(value, "__getitem__")


def convert_source(source: Any, test: Any = None, sites: Any = None) -> dict[str, Array]:
    """Return named arrays for a source that was passed from Python.

    `source` is a mapping of arrays, a set of examples, or a pair of a training and a test set. A
    set of examples is a pair of arrays or a dataset of pairs. Raises `ScenarioError` otherwise.
    """
    if isinstance(source, Mapping):
        arrays = {str(key): _to_array(value) for key, value in source.items()}
    else:
        if isinstance(source, tuple) and _is_example_set(source[0]):
            if test is not None:
                raise ScenarioError("data.source already has a test set.", "remove data.test")
            source, test = source
        arrays = _convert_set(source, "train")
    if test is not None:
        arrays |= _convert_set(test, "test")
    if sites is not None:
        arrays[SITE_KEY] = _to_array(sites)
    return arrays


def name_arrays(arrays: NamedArrays) -> str:
    """Return a reference that depends on the content, so that no sweep resumes on other data."""
    digest = hashlib.sha256()
    for key, array in arrays.items():
        digest.update(f"{key} {array.dtype} {array.shape}".encode())
        digest.update(np.ascontiguousarray(array).data)
    return IN_MEMORY_PREFIX + digest.hexdigest()[:12]


def _is_example_set(value: Any) -> bool:
    return isinstance(value, tuple) or not (isinstance(value, list) or hasattr(value, "shape"))


def _convert_set(examples: Any, part: str) -> dict[str, Array]:
    # A TensorDataset is used without a copy.
    pair = getattr(examples, "tensors", examples)
    try:
        X, y = pair if isinstance(pair, list | tuple) else _stack_dataset(examples)
    except (TypeError, ValueError, KeyError) as error:
        raise ScenarioError(
            f"data.source needs a pair (X, y), or a dataset of such pairs with equal shapes: {error}",
            None,
        ) from error
    return {f"x_{part}": _to_array(X), f"y_{part}": _to_array(y)}


def _stack_dataset(dataset: Any) -> tuple[Array, Array]:
    """Read every example of a dataset once, into one array."""
    if hasattr(dataset, "shape") or not hasattr(dataset, "__len__") or not len(dataset):
        raise TypeError(f"{type(dataset).__name__} is neither")
    first = _to_array(dataset[0][0])
    X = np.empty((len(dataset), *first.shape), first.dtype)
    targets = []
    for index in range(len(dataset)):
        item, target = dataset[index]
        example = _to_array(item)
        if example.shape != first.shape:
            raise ValueError(f"example {index} has the shape {example.shape}, not {first.shape}")
        X[index] = example
        targets.append(_to_array(target))
    return X, np.stack(targets)


def _to_array(value: Any) -> Array:
    if hasattr(value, "detach"):
        value = value.detach().cpu()
    try:
        array = np.asarray(value)
    except (TypeError, ValueError) as error:
        raise ScenarioError(f"data.source cannot be converted to arrays: {error}", None) from error
    if array.dtype != object:
        return array
    if all(isinstance(each, str) for each in array.flat):
        return array.astype(str)  # pandas holds text as objects.
    raise ScenarioError(
        f"data.source holds {type(value).__name__} where an array of numbers is needed.", None
    )
