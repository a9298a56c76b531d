"""Detection of pictures, sounds and texts that belong to none of a classifier's classes.

An input's score for a class is its squared distance to the class mean, minus half of that to the
mean of all classes. The second term discounts what is unusual for every class alike, as in the
relative distance of Ren et al. 2021. An input is unfamiliar if all of its scores are too high. The
rule needs only the counts, sums and squares that the devices have already added.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Final

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import Task
from protocol.tensors import Arrays

from .embeddings import Medium, find_embedding
from .stats.sufficient_statistics import (
    Floats,
    estimate_peer_count,
    sum_squares,
    units,
)

NONE_OF_THESE: Final = "None of these"

ARRAY_NAMES: Final = ("familiar_centres", "familiar_squared_radii")
"""The names of the regions' arrays in model files."""

MARGIN: Final = 0.55
"""The amount by which a score may exceed that of a typical example. Its unit is the
geometric mean of the variance within classes and the squared distance between them.

It was chosen on photos of birds and on short queries, which benchmarks/MEDIA.md names.
"""

MIN_SEPARATION: Final = 0.5
"""The least squared distance between classes that the margin assumes, relative to the variance
within them. Classes that overlap, such as ratings, would otherwise get no margin.
"""

BACKGROUND_WORDS: Final = ("empty", "background", "nothing", "none", "blank", "silence", "other")


@dataclass(frozen=True, slots=True, eq=False)
class ClassRegions:
    """One ball for each known class, with `centres` (K, d) and `squared_radii`
    (K,).
    """

    centres: Floats
    squared_radii: Floats

    def find_unfamiliar(self, X: Floats) -> NDArray[np.bool_]:
        """Return the mask (n,) of the vectors (n, d) that lie outside all regions."""
        distances = np.square(X).sum(axis=1, keepdims=True) - 2.0 * X @ self.centres.T
        distances += np.square(self.centres).sum(axis=1)
        return np.asarray((distances > self.squared_radii).all(axis=1))

    def arrays(self) -> dict[str, Floats]:
        return dict(zip(ARRAY_NAMES, (self.centres, self.squared_radii), strict=True))


def restore_regions(arrays: Mapping[str, Floats], width: int) -> ClassRegions | None:
    """Return the regions in a model file, if it has any. Raises KeyError or ValueError."""
    if ARRAY_NAMES[0] not in arrays:
        return None
    centres, squared_radii = (np.asarray_chkfinite(arrays[name]) for name in ARRAY_NAMES)
    if centres.shape != (*squared_radii.shape, width) or squared_radii.ndim != 1:
        raise ValueError("the regions do not fit the model")
    return ClassRegions(centres, squared_radii)


def fit_regions(task: Task, statistics: Arrays) -> ClassRegions | None:
    """Return the regions of a classifier of vectors.

    Return None for a table, for statistics without exact sums per class, and while no class has two
    distinct examples.
    """
    if task.model not in ("lda", "qda", "ridge-classifier", "gaussian-nb"):
        return None
    if task.epsilon is not None or find_embedding(task) is None:
        return None
    if any(column.is_gappy for column in task.columns):
        return None
    peers = estimate_peer_count(statistics) or 1.0
    is_known = statistics["counts"] > 0.0
    counts = statistics["counts"][is_known] * peers
    means = statistics["sums"][is_known] * peers / counts[:, None]
    middle, half = units(task, statistics)
    scatter = sum_squares(statistics) * peers - counts @ np.square(means)
    degrees_of_freedom = counts.sum() - len(counts)
    if degrees_of_freedom < 0.5:
        return None
    within = float(scatter @ np.square(half)) / degrees_of_freedom
    if within <= 0.0:
        return None

    return _place_regions(middle + half * means, counts, within)


def _place_regions(means: Floats, counts: Floats, within: float) -> ClassRegions:
    """Return the regions for class `means` (K, d) and the total variance `within` classes."""
    n_classes = len(means)
    # The mean of few examples is itself uncertain, which adds to every distance from it.
    uncertainties = within / np.maximum(counts, 1.0)
    offsets = means - means.mean(axis=0)
    spreads = np.square(offsets).sum(axis=1)
    between = within
    if n_classes > 1:
        between = 2.0 * (spreads.sum() / (n_classes - 1) - uncertainties.mean())
    margin = MARGIN * np.sqrt(within * max(between, MIN_SEPARATION * within))
    typical_scores = (within - spreads.mean()) / 2.0 + (1.5 - 1.0 / n_classes) * uncertainties

    # The score equals |x - (mean + offset)|² / 2 - spread, so a limit on it describes a ball.
    return ClassRegions(means + offsets, 2.0 * (typical_scores + margin + spreads))


def describe_background_advice(medium: Medium, labels: Iterable[str]) -> str | None:
    """Recommend a class for the empty scene, unless the labels seem to include one."""
    if medium == "text":
        return None
    if any(word in label.casefold() for label in labels for word in BACKGROUND_WORDS):
        return None
    if medium == "sound":
        return (
            "Add a class 'background' on every device, with clips in which nothing happens. "
            "Otherwise, such clips often get one of the other classes."
        )
    return (
        "For a fixed camera, add a class 'empty' on every device, with frames that show nothing. "
        "Otherwise, such frames often get one of the other classes."
    )
