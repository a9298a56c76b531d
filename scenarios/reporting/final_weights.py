"""The final weights of a run's peers, which `[scenario] keep_weights` stores.

The file is a NumPy archive without pickles. Each tensor is called PEER/NAME, and `scaling` holds
the mean and the deviation of standardized features.
"""

from __future__ import annotations

import io
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import numpy as np
from numpy.typing import ArrayLike, NDArray

from peer.client.frameworks.estimators import DataShape, initialize_estimator
from peer.client.model_adapters import ModelAdapter
from peer.learning.custom_models.weight_updates import Layout

Array = NDArray[Any]
Scaling = tuple[Array, Array]

SCALING_KEY: Final = "scaling"


@dataclass(frozen=True, slots=True, eq=False)
class FinalWeights:
    """The models with which the peers ended one cell and seed.

    Attributes
    ----------
    peers : dict
        The tensors of each peer by their names, keyed by its index. A peer without a model is
        missing.
    scaling : tuple of two arrays, or None
        The mean and the deviation of each feature, unless the model got raw ones.
    """

    peers: dict[int, dict[str, Array]]
    scaling: Scaling | None

    def load_into[Model](
        self,
        model: Model,
        peer: int | None = None,
        *,
        n_features: int | None = None,
        classes: Sequence[Any] | None = None,
    ) -> Model:
        """Write a peer's weights, or the mean of all peers', into `model`, and return it.

        An unfitted scikit-learn estimator needs `n_features`, and a classifier also `classes`.

        Raises
        ------
        ValueError
            If the peer has no model, or `model` has other tensors.
        """
        chosen = [tensors for number, tensors in self.peers.items() if peer in (None, number)]
        if not chosen:
            raise ValueError(f"Only these peers ended with a model: {list(self.peers)}.")
        initialize_estimator(model, DataShape(n_features, classes))
        adapter = ModelAdapter(model)
        shapes = {tensor.name: tensor.shape for tensor in adapter.shared}
        stored = {name: array.shape for name, array in chosen[0].items()}
        if shapes != stored:
            raise ValueError(f"The model has the tensors {shapes}, but the run stored {stored}.")
        means = {name: np.mean([tensors[name] for tensors in chosen], axis=0) for name in shapes}
        adapter.write({name: np.asarray(mean) for name, mean in means.items()})
        return model

    def standardize(self, X: ArrayLike) -> Array:
        """Return features as the model got them during the run."""
        return standardize_features(np.asarray(X), self.scaling)


def standardize_features(features: Array, scaling: Scaling | None) -> Array:
    """Scale features and replace missing values with 0. Without a scaling, they stay raw."""
    if scaling is None:
        return features
    mean, deviation = scaling
    return np.asarray(np.nan_to_num((features - mean) / deviation))


def encode_weights(weights: Mapping[int, Array], layout: Layout, scaling: Scaling | None) -> bytes:
    """Return the contents of the file, given each peer's flat weights."""
    arrays: dict[str, Any] = {} if scaling is None else {SCALING_KEY: np.stack(scaling)}
    for peer in sorted(weights):
        arrays |= {f"{peer}/{name}": array for name, array in layout.split(weights[peer]).items()}
    buffer = io.BytesIO()
    np.savez(buffer, **arrays)
    return buffer.getvalue()


def read_weights(path: Path) -> FinalWeights:
    """Read a file of weights. Raise `OSError` if that fails."""
    with np.load(path) as archive:
        arrays = dict(archive)
    scaling = arrays.pop(SCALING_KEY, None)
    peers: dict[int, dict[str, Array]] = {}
    for key, array in arrays.items():
        peer, _, name = key.partition("/")
        peers.setdefault(int(peer), {})[name] = array
    return FinalWeights(peers, None if scaling is None else (scaling[0], scaling[1]))
