"""The demo's dataset: scikit-learn's handwritten digits, partitioned by label across peers.

This module runs in a separate process, because importing scikit-learn takes 2 s and 126 MB while
the demo is starting its daemons.

    python -m peer.demo.digits rows FOLDER NAME...
        writes NAME.csv per peer and test.csv, and prints the partition
    python -m peer.demo.digits pooled FOLDER MODEL ALPHA NAME...
        prints the accuracy of the centralized baseline
"""

from __future__ import annotations

import csv
import json
import sys
from pathlib import Path
from typing import Any, Final

TARGET: Final = "digit"
COLUMNS: Final = tuple(f"p{row}{column}" for row in range(8) for column in range(8))
"""Column names for the pixels of an 8 × 8 image. Intensities range from 0 to 16."""

CLASSES: Final = tuple(str(digit) for digit in range(10))

DIGITS_PER_PEER: Final = 4
"""Minimum number of digit classes per peer. Four are enough to train a local model but cap its
accuracy at about 40 %.
"""

TEST_FRACTION: Final = 0.3
"""Fraction of each class held out for testing. The roughly 540 rows make scores accurate to two
percentage points.
"""


def assign_digits(peers: int) -> list[list[int]]:
    """Assign each peer a range of digits, so that adjacent ranges overlap and together cover all
    ten.
    """
    each = max(DIGITS_PER_PEER, -(-(10 + peers - 1) // peers))
    each = min(each, 10)
    starts = [round(i * (10 - each) / max(peers - 1, 1)) for i in range(peers)]
    return [list(range(start, start + each)) for start in starts]


def write_partitions(folder: Path, names: list[str]) -> dict[str, Any]:
    """Write disjoint training files for the peers and a shared test file, and return a summary of
    the partition.
    """
    import numpy as np
    from sklearn.datasets import load_digits

    X, y = load_digits(return_X_y=True)
    order = np.random.default_rng(1797).permutation(len(y))
    known = assign_digits(len(names))
    partitions: list[list[int]] = [[] for _ in names]
    test: list[int] = []
    for digit in range(10):
        rows = [int(i) for i in order if y[i] == digit]
        tested = round(len(rows) * TEST_FRACTION)
        test += rows[:tested]
        holders = [
            partition
            for partition, digits in zip(partitions, known, strict=True)
            if digit in digits
        ]
        for position, row in enumerate(rows[tested:]):
            holders[position % len(holders)].append(row)
    for name, rows in [*zip(names, partitions, strict=True), ("test", test)]:
        with (folder / f"{name}.csv").open("w", newline="", encoding="utf-8") as file:
            writer = csv.writer(file)
            writer.writerow([*COLUMNS, TARGET])
            writer.writerows([*(f"{v:g}" for v in X[i]), int(y[i])] for i in rows)
    peers = [
        {"name": n, "knows": k, "rows": len(s)}
        for n, k, s in zip(names, known, partitions, strict=True)
    ]
    return {"peers": peers, "test_rows": len(test), "rows": len(y)}


def score_pooled_baseline(folder: Path, model: str, alpha: float, names: list[str]) -> float:
    """Return the test accuracy of the centralized baseline, a scikit-learn model fitted on all
    peers' training rows.
    """
    import numpy as np

    def read(name: str) -> tuple[Any, Any]:
        rows = np.loadtxt(folder / f"{name}.csv", delimiter=",", skiprows=1, ndmin=2)
        return rows[:, :-1], rows[:, -1].astype(int)

    parts = [read(name) for name in names]
    X, y = np.concatenate([p[0] for p in parts]), np.concatenate([p[1] for p in parts])
    test, truth = read("test")
    return float(_make_estimator(model, alpha, len(y)).fit(X, y).score(test, truth))


def _make_estimator(model: str, alpha: float, rows: int) -> Any:
    if model == "lda":
        from sklearn.discriminant_analysis import LinearDiscriminantAnalysis

        return LinearDiscriminantAnalysis()
    if model == "gaussian-nb":
        from sklearn.naive_bayes import GaussianNB

        return GaussianNB()
    from sklearn.linear_model import LogisticRegression
    from sklearn.pipeline import make_pipeline
    from sklearn.preprocessing import StandardScaler

    if model == "mlp-classifier":
        from sklearn.neural_network import MLPClassifier

        return make_pipeline(StandardScaler(), MLPClassifier(alpha=alpha, random_state=0))
    # Chinwag adds the penalty to the mean loss, whereas scikit-learn adds it to the total loss.
    classifier = LogisticRegression(alpha=rows * alpha, max_iter=2000)
    return make_pipeline(StandardScaler(), classifier)


def _main(argv: list[str]) -> None:
    import warnings

    warnings.simplefilter("ignore")  # Warnings about constant pixels are expected.
    if argv[0] == "rows":
        print(json.dumps(write_partitions(Path(argv[1]), argv[2:])))
    else:
        print(
            json.dumps(
                {"pooled": score_pooled_baseline(Path(argv[1]), argv[2], float(argv[3]), argv[4:])}
            )
        )


if __name__ == "__main__":
    _main(sys.argv[1:])
