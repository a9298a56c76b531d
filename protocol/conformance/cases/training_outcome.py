"""The case that ends the level `training`: the target trains `logistic` with three real daemons.

The classes are so skewed that no peer comes near the pooled accuracy alone. Time is counted in
exchanges, so that a slow computer gets the same verdict as a fast one.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from random import Random
from typing import Final

import numpy as np
from numpy.typing import NDArray

from ..awkward_values import LABELS, count_distinct, repeat_rows
from ..live_network import POLL_S
from ..peer_test_harness import Trial
from ..reference_statistics import compute_result, encode_table
from ..reference_training import (
    POOLED_UPDATES,
    ReferenceTrainer,
    Scale,
    split_weights,
    stack_weights,
)
from ..sample_tables import Table
from ..verdicts import Failed
from .beside_daemons import OPEN, live_case
from .exchange_fixtures import fetch_arrays
from .live_tasks import LiveTask, create_task

CLASSES: Final = LABELS[:6]

TOLERANCE: Final = 0.03
"""The accepted shortfall from the accuracy of the pooled fit."""

EXCHANGES_PER_CHECK: Final = 20
MAX_CHECKS: Final = 40
"""A phase fails after 800 exchanges of the author, of which about a third concern the weights."""

REST_S: Final = 10.0
"""The longest wait for those exchanges. They take about two seconds on an idle computer."""


def draw_rows(seed: str, counts: Sequence[int], shift: int = 0) -> Table:
    """Return `counts[k]` rows of each class k, sorted by class. Their features are those of the
    class k + `shift`.
    """
    random = Random(seed)
    table = []
    for index, count in enumerate(counts):
        rows = []
        for _ in range(count_distinct(count)):
            values = [random.gauss(0.0, 1.0) for _ in CLASSES]
            values[index + shift] += 3.0
            row = {f"x{k}": round(3**k * (value + k), 3) for k, value in enumerate(values)}
            rows.append({**row, "y": CLASSES[index]})
        table += repeat_rows(rows, count, random)
    return table


class PooledFit:
    """A fit to the rows of all participants, and its accuracy on them."""

    def __init__(self, task: LiveTask) -> None:
        self._task = task
        self._rows = [row for table in task.tables.values() for row in table]
        self._features = encode_table(task.card, self._rows)[:, :-1]
        self._statistics = compute_result(task.card, [self._rows])
        scale = Scale.from_statistics(task.card, self._statistics)
        self._model = ReferenceTrainer(task.card, self._rows, scale)
        for _ in range(POOLED_UPDATES):
            self._model.train()
        self._accuracy = np.mean(self._model.predict() == self._model.labels)

    def compare(self, t: Trial) -> None:
        """Raise Failed unless the model of every running participant is about as accurate."""
        task = self._task
        for daemon in task.list_training_daemons():
            model = daemon.load_model(task.name)
            if model is None:
                raise Failed("a daemon has no model")
            self._check_accuracy(model.predict(self._features).argmax(axis=1), "a daemon")
        if not task.is_training(task.target):
            return
        served = self._model
        with task.observe() as wire:
            scaling = fetch_arrays(t, wire, task.card_id, "statistics", self._statistics)
            weights = fetch_arrays(t, wire, task.card_id, "weights", split_weights(served.weights))
        served.scale = Scale.from_statistics(task.card, scaling)
        served.weights = stack_weights(weights)
        self._check_accuracy(served.predict(), "the target")

    def _check_accuracy(self, predicted: NDArray[np.number], who: str) -> None:
        accuracy = np.mean(predicted == self._model.labels)
        if accuracy < self._accuracy - TOLERANCE:
            raise Failed(f"{who} has the accuracy {accuracy:.3f}, not about {self._accuracy:.3f}")


def count_exchanges(task: LiveTask) -> int:
    """Return the author's exchanges of all parts."""
    return int(task.get_status(task.author)["exchanges"])


def let_train(task: LiveTask) -> None:
    """Wait for a few more exchanges, or until it is clear that the daemons have come to rest."""
    goal = count_exchanges(task) + EXCHANGES_PER_CHECK
    deadline = time.monotonic() + REST_S
    while count_exchanges(task) < goal and time.monotonic() < deadline:
        time.sleep(POLL_S)


def expect_pooled_accuracy(t: Trial, task: LiveTask, phase: str) -> None:
    """Wait until all accuracies are right in two checks in a row. A model on its way to a wrong
    optimum can pass the right one.
    """
    pooled = PooledFit(task)
    complaint = ""
    last_miss = -1
    for number in range(MAX_CHECKS):
        let_train(task)
        try:
            pooled.compare(t)
        except Failed as failure:
            complaint = str(failure)
            last_miss = number
        if number == last_miss + 2:
            return
    raise Failed(f"{phase}, {complaint}")


@live_case(
    "7.5.4",
    "beside daemons: logistic on skewed classes reaches the pooled accuracy, also after a sleeper and a departure",
)
def skewed_classes(t: Trial) -> None:
    table = draw_rows("author", [60, 40, 5, 5, 5, 5])
    with create_task(t, table, *OPEN, "--model", "logistic", "--alpha", "0.02") as task:
        task.accept(task.target, draw_rows("target", [0, 0, 0, 140, 140]))
        task.accept(task.second, draw_rows("second", [0, 0, 30]))
        expect_pooled_accuracy(t, task, "at first")

        # The target misses the arrival of the last class, which also changes the scale.
        task.switch_off(task.target)
        task.accept(task.third, draw_rows("third", [0, 0, 0, 0, 0, 90]))
        let_train(task)
        task.switch_on()
        expect_pooled_accuracy(t, task, "after the target's return")

        # The new rows look like the departed ones but have another class. A model that remembers
        # the departed daemon gets them wrong.
        task.third.owner("leave", task.name)
        del task.tables[task.third]
        task.accept(task.second, draw_rows("second", [0, 0, 60], shift=3))
        expect_pooled_accuracy(t, task, "after a daemon's departure")
