"""Partitions in which peers follow different rules or label different targets. Each peer gets test
rows like its training rows.

permuted   Peer k is in hidden group k mod 3. Each group rotates the classes differently, or
           rescales a numeric target.
shifted    Each hidden group adds its own offset to the features.
targets    There are four binary targets, each a different division of the classes. Every peer
           labels two of them.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from statistics import fmean
from typing import Final

import numpy as np

from peer.learning.encoded_dataset import Rows
from peer.learning.errors import DataError
from peer.learning.multi_model_tasks.multi_target import attach_targets
from peer.worker.jobs import TaskDataset
from protocol.cards.multi_model_tasks import draft_submodels
from protocol.cards.tasks import Target, Task

from ..datasets import Dataset, concatenate_rows
from .partition import MIN_ROWS_PER_PEER, partition_rows

PARTITIONS: Final = ("permuted", "shifted", "targets")
GROUPS: Final = 3
TARGETS: Final = 4


def partition_heterogeneously(
    dataset: Dataset, kind: str, peers: int, rng: np.random.Generator
) -> Dataset:
    """Split a dataset into per-peer training and test sets with artificial heterogeneity.

    `kind` selects how peers differ: "permuted" labels, "shifted" features, or different labeled
    "targets".
    """
    task, train = dataset.task, dataset.train
    if not (task.is_classification if kind == "targets" else task.has_target):
        raise DataError(f'[data] partition = "{kind}" does not apply to {task.model}.')
    examples = dataset.examples
    if examples is not None and kind == "shifted":
        _, deviation = examples.compute_moments(train)
    else:
        deviation = np.nanstd(train.X, axis=0)
    offsets = rng.normal(size=(GROUPS, *deviation.shape)) * deviation
    if examples is not None and kind == "shifted":
        examples = replace(examples, offsets=offsets)
    classes = len(task.target.classes)
    sides = np.column_stack([rng.permutation(classes) % 2 for _ in range(TARGETS)])
    if kind == "targets":
        first, *others = (Target(f"target {k + 1}", ("no", "yes")) for k in range(TARGETS))
        task = draft_submodels(
            replace(task, target=first), privacy=task.privacy, extra_targets=tuple(others)
        )

    def transform(rows: Rows, peer: int) -> Rows:
        group = peer % GROUPS
        if kind == "targets":
            return attach_targets(
                task,
                rows,
                np.where((np.arange(TARGETS) - peer) % TARGETS < 2, sides[rows.y], np.nan),
            )
        if kind == "shifted" and examples is not None:
            return replace(rows, X=np.column_stack([rows.X, np.full(len(rows), group)]))
        if kind == "shifted":
            return replace(rows, X=rows.X + offsets[group])
        return replace(rows, y=(rows.y + group) % classes if classes else rows.y * (1.0 + group))

    shares = partition_rows(
        train, peers, "iid", alpha=1.0, shards=1, min_rows=MIN_ROWS_PER_PEER, rng=rng
    )
    batches = tuple(transform(train.take(share), peer) for peer, share in enumerate(shares))
    tests = tuple(transform(dataset.test, peer) for peer in range(peers))
    return Dataset(task, batches, dataset.test, tests, examples)


def count_groups(kind: str) -> int:
    """Return the number of hidden groups of any partition. Peer k is in group k mod this number."""
    return GROUPS if kind in ("permuted", "shifted") else 1


def score_alone(dataset: Dataset) -> tuple[float, ...]:
    """Return the local-only baseline: each peer's test score for a model trained only on its own
    rows.
    """
    return tuple(
        _score(dataset.task, [train], test)
        for train, test in zip(dataset.batches, dataset.site_tests, strict=True)
    )


def score_oracle(dataset: Dataset) -> float:
    """Return the peers' mean test score when one model is trained centrally for each ground-truth
    cluster of peers.

    A task with several targets treats all peers as one cluster.
    """
    groups = 1 if dataset.task.extra_targets else GROUPS
    return fmean(
        _score(dataset.task, dataset.batches[k % groups :: groups], test)
        for k, test in enumerate(dataset.site_tests)
    )


def _score(task: Task, batches: Sequence[Rows], test: Rows) -> float:
    targets = [batch.targets for batch in batches if batch.targets is not None]
    train = replace(concatenate_rows(batches), targets=np.concatenate(targets) if targets else None)
    return round(TaskDataset(task, train, test).score_baseline() or 0.0, 9)
