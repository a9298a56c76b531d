"""Measurement of how quickly exact models and their sufficient statistics converge to the pooled
result.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Final

import numpy as np
from sklearn.datasets import make_classification

from benchmarks.vectorized import engine
from benchmarks.vectorized.schedule import Conditions, FullView, meetings
from peer.learning.encoded_dataset import Rows
from peer.learning.holdout import split
from peer.learning.local_statistics import compute_statistics, layout
from peer.learning.models import fit
from protocol.cards.tasks import Column, Settings, Target, Task
from scenarios.datasets import card, load_dataset
from scenarios.scenario import derive_rng
from scenarios.sources import partition

SEEDS: Final = range(1000, 1010)
TEST_FRACTION: Final = 0.25
RANDOM_FEATURES: Final = 128

SKEW: Final = 0.1
"""The Dirichlet concentration. At 0.1, most peers see one or two classes."""

SCORE_CHECKPOINTS: Final = (8, 14, 20)
ERROR_CHECKPOINTS: Final = (20, 40)
"""The exchanges per peer after which the models are scored, and after which the statistics are
compared.
"""


@dataclass(frozen=True, slots=True)
class Setting:
    """One row of the benchmark. `lost` is the share of exchanges that fail."""

    model: str
    data: str
    peers: int = 32
    lost: float = 0.0


SETTINGS: Final = (
    Setting("lda", "digits"),
    Setting("lda", "digits", lost=0.2),
    Setting("lda", "digits", peers=100),
    Setting("gaussian-nb", "digits"),
    Setting("ridge-classifier", "digits"),
    Setting("rff-ridge-classifier", "digits"),
    Setting("lda", "breast_cancer"),
    Setting("lda", "breast_cancer", peers=100),
    Setting("lda", "make_classification"),
    Setting("lda", "make_classification", peers=100),
    Setting("ridge", "diabetes"),
    Setting("ridge", "diabetes", peers=100),
)


def measure(setting: Setting) -> dict[str, float]:
    """Return the mean of each figure over all seeds."""
    runs = [measure_seed(setting, seed) for seed in SEEDS]
    means = {}
    for name in runs[0]:
        means[name] = float(np.mean([run[name] for run in runs]))
    return means


def measure_seed(setting: Setting, seed: int) -> dict[str, float]:
    """Average the statistics of one partition, and return the figures by name."""
    task, train, test = _load_split(setting, seed)
    rng = derive_rng(seed, "deal")
    assignment = partition.partition_rows(
        train,
        setting.peers,
        "dirichlet",
        alpha=SKEW,
        shards=0,
        min_rows=partition.MIN_ROWS_PER_PEER,
        rng=rng,
    )
    shares = [train.take(indices) for indices in assignment]

    # A peer takes part in two exchanges per period on average, less those that fail.
    periods = int(ERROR_CHECKPOINTS[-1] / (2 * (1 - setting.lost))) + 5
    schedule = list(
        meetings(
            setting.peers, FullView(setting.peers), periods, seed, Conditions(lost=setting.lost)
        )
    )
    history = engine.average(task, engine.moments(task, shares), schedule, np.arange(setting.peers))

    pooled_statistics = {**compute_statistics(task, train), "starter": np.array(1.0)}
    pooled_score = fit(task, pooled_statistics).score(test)
    figures = {"pooled": pooled_score, "state_bytes": layout(task, "statistics").size("f64")}
    for exchanges in SCORE_CHECKPOINTS:
        period = np.searchsorted(history.exchanges, exchanges)
        scores = []
        for state in history.states[period]:
            model = fit(task, engine.unflatten_statistics(task, state))
            scores.append(model.score(test))
        figures[f"gap_{exchanges}"] = pooled_score - min(scores)
    for exchanges in ERROR_CHECKPOINTS:
        period = np.searchsorted(history.exchanges, exchanges)
        figures[f"error_{exchanges}"] = history.error[period].mean()
    return figures


def _load_split(setting: Setting, seed: int) -> tuple[Task, Rows, Rows]:
    """Return the task, its training rows and its test rows."""
    if setting.data == "make_classification":
        X, y = make_classification(
            3000, 20, n_informative=8, n_redundant=4, n_classes=4, class_sep=1.5, random_state=7
        )
        columns = tuple(Column(f"x{index}", False) for index in range(X.shape[1]))
        task = card(columns, Target("y", tuple("abcd")), setting.model, 0.0)
        train, test = split(task, Rows(X, y.astype(np.int64)), TEST_FRACTION, seed)
        return task, train, test

    dataset = load_dataset(setting.data, None, setting.model, None, TEST_FRACTION, None, seed, ".")
    task = dataset.task
    if setting.model.startswith("rff-"):
        task = _add_random_features(task, np.concatenate([dataset.train.X, dataset.test.X]))
    return task, dataset.train, dataset.test


def _add_random_features(task: Task, X: np.ndarray) -> Task:
    """Return the task with random features, and with the column ranges that they need."""
    columns = []
    for column, values in zip(task.columns, X.T, strict=True):
        low = float(values.min())
        high = max(float(values.max()), low + 1.0)
        columns.append(replace(column, low=low, high=high))
    return replace(task, columns=tuple(columns), settings=Settings(size=RANDOM_FEATURES, seed=1))
