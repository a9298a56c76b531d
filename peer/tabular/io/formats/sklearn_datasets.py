"""Data sources for scikit-learn's bundled datasets, such as `sklearn:digits`.

scikit-learn is imported only when such a source is opened, because the import costs 2 s and 126 MB.
Features keep their original names. The `target` column holds the class name ("setosa", "7") or the
numeric target.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import lru_cache
from typing import Any, Final

from ....learning.errors import DataError
from ....text.install_advice import format_install_command

DATASETS: Final = ("breast_cancer", "diabetes", "digits", "iris", "linnerud", "wine")
"""Datasets that ship with scikit-learn and need no download."""


def get_column_names(source: str) -> tuple[str, ...]:
    """Return the column names of `sklearn:NAME`, with the target last."""
    return _load(source)[0]


def iter_rows(source: str) -> Iterator[list[str]]:
    """Yield the dataset's rows as strings, with numbers in their shortest round-trip form."""
    _, values, classes = _load(source)
    for row in values.tolist():
        cells = [repr(v) for v in row]
        if classes is not None:
            cells[-1] = classes[int(row[-1])]
        yield cells


@lru_cache(maxsize=1)
def _load(source: str) -> tuple[tuple[str, ...], Any, tuple[str, ...] | None]:
    name = source.removeprefix("sklearn:")
    if name not in DATASETS:
        raise DataError(
            f"There is no bundled set {name!r}; there are {', '.join(DATASETS)}.",
            "choose one of these",
        )
    import numpy as np

    try:
        from sklearn import datasets
    except ImportError:
        raise DataError(
            f"{source} comes with scikit-learn, which is not installed.",
            format_install_command("scikit-learn"),
        ) from None
    dataset = getattr(datasets, f"load_{name}")()
    values = np.column_stack([dataset.data, dataset.target])
    features = tuple(str(n) for n in dataset.feature_names)
    if name == "linnerud":  # This dataset has three targets, and a task may choose any of them.
        return (*features, *(str(n) for n in dataset.target_names)), values, None
    classes = tuple(str(n) for n in dataset.target_names) if "target_names" in dataset else None
    return (*features, "target"), values, classes
