"""Measure how often the default classifier marks inputs of unknown and of known classes.

    python -m benchmarks.unfamiliar_inputs SET...

SET is a folder as `benchmarks.media` takes it, and its sites are pooled. Each draw trains on a few
classes, and leaves all others out.
"""

from __future__ import annotations

import argparse
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import numpy as np

from peer.learning.encoded_dataset import Rows
from peer.learning.local_statistics import compute_statistics
from peer.learning.models import fit
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target

from .media import Vectors, load_vectors

N_DRAWS: Final = 20
MAX_KNOWN_CLASSES: Final = 10
"""A draw knows half of a set's classes, up to this number."""

EXAMPLES_PER_CLASS: Final = (5, 15)


@dataclass(frozen=True)
class MarkedShares:
    """The shares of the inputs of unknown and of known classes that are marked as unfamiliar."""

    unknown: float
    known: float


def count_known_classes(vectors: Vectors) -> int:
    return min(len(np.unique(vectors.y)) // 2, MAX_KNOWN_CLASSES)


def measure_draw(vectors: Vectors, n_examples: int, seed: int) -> MarkedShares:
    """Train on `n_examples` of some classes, and test on all other examples of the set."""
    rng = np.random.default_rng(seed)
    classes = rng.permutation(np.unique(vectors.y))[: count_known_classes(vectors)]
    chosen = [rng.permutation(np.flatnonzero(vectors.y == k))[:n_examples] for k in classes]
    training = np.concatenate(chosen)
    labels = np.repeat(np.arange(len(classes)), [len(rows) for rows in chosen])

    names = vectors.embedding.name_columns(vectors.X.shape[1])
    columns = tuple(Column(name, is_gappy=False) for name in names)
    task = draft_task(columns, Target("class", tuple(map(str, classes))), "lda", alpha=0.0)
    statistics = compute_statistics(task, Rows(vectors.X[training], labels))
    regions = fit(task, statistics | {"starter": np.array(1.0)}).regions
    assert regions is not None

    is_marked = regions.find_unfamiliar(vectors.X)
    is_known = np.isin(vectors.y, classes)
    is_tested = is_known.copy()
    is_tested[training] = False
    return MarkedShares(float(is_marked[~is_known].mean()), float(is_marked[is_tested].mean()))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sets", type=Path, nargs="+")
    arguments = parser.parse_args()
    headings = [
        f"{kind}, {n} examples" for n in EXAMPLES_PER_CLASS for kind in ("Unknown", "Known")
    ]
    print(f"| Set | Examples | Known classes | {' | '.join(headings)} |")
    for path in arguments.sets:
        vectors = load_vectors(path, None)
        classes = f"{count_known_classes(vectors)} of {len(np.unique(vectors.y))}"
        cells = [path.name, f"{len(vectors.y):,}", classes]
        for n_examples in EXAMPLES_PER_CLASS:
            draws = [measure_draw(vectors, n_examples, seed) for seed in range(N_DRAWS)]
            cells.append(f"{100 * np.mean([draw.unknown for draw in draws]):.1f}")
            cells.append(f"{100 * np.mean([draw.known for draw in draws]):.1f}")
        print(f"| {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()
