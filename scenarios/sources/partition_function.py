"""The partition that the user's own function chooses, anew for each seed."""

from __future__ import annotations

from dataclasses import replace

import numpy as np

from ..cells import Cell, ScenarioError
from ..datasets import Dataset
from ..experiments.user_code import CODE_HINT, load_functions
from ..settings import Algorithm, ModelTable
from .partition import Indices


def call_partition_function(cell: Cell, seed: int, dataset: Dataset, n_peers: int) -> list[Indices]:
    """Return the indices of each peer's rows in `dataset.train`. Raise `ScenarioError` if the
    function fails or returns no valid partition.
    """
    rows = dataset.train
    features = rows.X.copy()
    target = rows.y.copy()
    if dataset.examples is not None:
        features = dataset.examples.take_features(rows)
        target = dataset.examples.take_targets(rows)
    without_model = replace(cell, model=ModelTable(), algorithm=Algorithm())
    with load_functions(without_model, seed) as functions:
        function = functions["partition"]
        returned = function.call(features, target, n_peers=n_peers)
    expected = f"{function.label} must return a list of row indices for each of {n_peers} peers"
    try:
        shares = [np.asarray(indices) for indices in returned]
    except TypeError, ValueError:
        raise ScenarioError(f"{expected}, not {returned!r:.60}.", CODE_HINT) from None
    if len(shares) != n_peers:
        raise ScenarioError(f"{expected}, not {len(shares)}.", "correct it or [peers] count")
    for peer, indices in enumerate(shares):
        if indices.ndim == 1 and len(indices) < cell.data.least:
            message = f"{function.label} gave peer {peer} fewer than {cell.data.least} rows."
            raise ScenarioError(message, "correct the function, or lower [data] least")
        are_integers = indices.ndim == 1 and indices.dtype.kind in "iu"
        if not are_integers or indices.min() < 0 or indices.max() >= len(rows):
            message = (
                f"{expected}. Those of peer {peer} are not integers from 0 to {len(rows) - 1}."
            )
            raise ScenarioError(message, CODE_HINT)
    return shares
