"""A generated test of the personalized total: no row counts twice, whatever happens in between.

Every row has a column of its own, in which it alone is 1. The sum of that column tells how
often the row is counted, and under which class.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from random import Random

import numpy as np
import pytest

from peer.client.models import _find_total
from peer.core import events as ev
from peer.core.tasks.serving.latest_total import find_latest_total
from peer.learning.encoded_dataset import Rows
from peer.learning.stats.sufficient_statistics import estimate_peer_count, units
from protocol.cards.task_drafts import draft_task
from protocol.cards.task_notices import NOTICES
from protocol.cards.tasks import Column, Target, Thresholds
from protocol.signed_envelopes import card_id, sign_card
from scenarios.upkeep.secagg_test_network import Consortium

N_ROWS = 72
N_STEPS = 24
MIN_ROWS = 3
TOLERANCE = 1e-5

SECURE = {"privacy": "sums", "thresholds": Thresholds(MIN_ROWS, 3)}
OPEN = {"privacy": "open", "thresholds": Thresholds(MIN_ROWS, 2)}
SETUPS = {
    "batched": (3, "lda", SECURE | {"updates": "batched", "wait_for_absent": 5}),
    "carried": (4, "gaussian-nb", SECURE | {"updates": "immediate", "wait_for_absent": 5}),
    "not-carried": (4, "ridge-classifier", SECURE | {"updates": "per-site"}),
    "pairwise": (2, "gaussian-nb", OPEN),
    "stored": (3, "gaussian-nb", OPEN | {"stores_statistics": True}),
}


class TeachingNetwork(Consortium):
    def __init__(self, setup, seed):
        size, model, fields = SETUPS[setup]
        self.random = Random(seed)
        self.unused = list(range(N_ROWS))
        self.checks = Counter()
        super().__init__(size, seed)
        author = self.devices[0]
        task = draft_task(
            tuple(Column(f"row {number}", False) for number in range(N_ROWS)),
            Target("class", ("a", "b")),
            model,
            network=author.identity.network,
            author=author.peer,
            created=int(author.now()),
            is_extensible=True,
            **fields,
        )
        if task.uses_ledger:
            task = replace(task, expected=tuple(sorted(device.peer for device in self.devices)))
        card = sign_card("task", task.encode(), author.identity.key)
        self.task = ev.TaskId(card_id(card))
        self.tasks[self.task] = task
        for device in self.devices:
            device.accept(card, self.task)
        self.run(30)

    def draw_rows(self, count):
        numbers = [self.unused.pop() for _ in range(min(count, 4, len(self.unused)))]
        return Rows(np.eye(N_ROWS)[numbers], np.array(numbers, dtype=np.int64) % 2)

    def _check_transaction(self, number, records):
        """Skip the checks of the base class, which are those of a regression."""

    def teach(self, device, label):
        new = self.draw_rows(self.random.randint(1, 4))
        X = np.vstack([device.rows.X, new.X])
        self.set_rows(device, Rows(X, np.append(device.rows.y, np.full(len(new), label))))

    def act(self):
        device = self.random.choice(self.devices)
        if not device.is_up:
            self.wake(device)
            return
        action = self.random.choice(
            ["teach", "teach", "all", "all", "class", "relabel", "delete", "restart", "sleep"]
        )
        if action == "teach":
            self.teach(device, self.random.randrange(2))
        elif action == "all":
            for each in self.online:
                self.edit(each, add=MIN_ROWS)
            if self.random.random() < 0.5:
                self.run_until_contribution()
                device.power_off(is_silent=True)
        elif action == "class":
            arguments = {"task": self.task, "classes": ("c",), "categories": {}}
            device.feed(ev.ExtensionCommand(NOTICES, "propose", arguments))
            self.teach(device, 2)
        elif action == "relabel":
            labels = device.rows.y.copy()
            labels[0] = labels[0] == 0
            self.set_rows(device, Rows(device.rows.X, labels))
        elif action == "delete" and len(device.rows) > MIN_ROWS:
            self.edit(device, remove=1)
        else:
            device.power_off(is_silent=action == "restart")
            if action == "restart":
                self.wake(device)

    def check(self, device):
        """Check the totals that the daemon and an offline command would use."""
        task_id = device.resolve(self.task)
        table = device.node.ledger.context.table
        task = table.supported[task_id].task
        totals = [find_latest_total(table, task_id)]
        result = device.disk.results.get((task_id, "statistics"))
        if result is not None:
            totals.append(_find_total(device.disk, task_id, task, result))
        own = device.rows.X.argmax(axis=1)
        for total in filter(None, totals):
            shared = count_rows(task, total.statistics)
            updated = total.update(task, device.rows)
            counts = shared if updated is None else count_rows(task, updated)
            # A running average weighs devices unequally, which is no doing of the update.
            is_exact = np.allclose(shared, shared.round(), atol=TOLERANCE)
            if not is_exact or shared.sum(axis=0).max() > 1 + TOLERANCE:
                continue
            assert counts.sum(axis=0).max() < 1 + TOLERANCE, "a row counts twice"
            for other in self.devices:
                if other is not device:
                    theirs = other.rows.X.argmax(axis=1)
                    assert np.allclose(counts[:, theirs], shared[:, theirs], atol=TOLERANCE)
            is_current = np.allclose(counts[device.rows.y, own], 1.0, atol=TOLERANCE)
            self.checks["current" if is_current else "lacking"] += 1
            self.checks["updated"] += updated is not None
            self.checks["negative"] += counts.min() < -TOLERANCE


def count_rows(task, statistics):
    """Return how often each row (column) counts under each class (line)."""
    middle, half = units(task, statistics)
    sums = statistics["sums"] * half + statistics["counts"][:, None] * middle
    return sums * estimate_peer_count(statistics)


def run_history(setup, seed):
    network = TeachingNetwork(setup, seed)
    for _ in range(N_STEPS):
        network.act()
        for pause_s in (0.02, network.random.choice([0.05, 0.3, 3.0, 20.0])):
            network.run(pause_s)
            for device in network.online:
                network.check(device)
    return network.checks


@pytest.mark.slow
@pytest.mark.parametrize("setup", SETUPS)
@pytest.mark.parametrize("seeds", [range(1), range(1, 12)], ids=["one", "many"])
def test_no_row_counts_twice_after_a_release_or_a_restart(setup, seeds):
    checks = sum((run_history(setup, seed) for seed in seeds), Counter())
    print(setup, dict(checks))
    assert checks["updated"] > 0
    # After an interrupted sum, a device cannot always tell which of its rows the total holds.
    assert checks["lacking"] <= 0.1 * checks["current"]


@pytest.mark.slow
def test_new_class_waits_for_the_return_of_a_sleeper_and_not_for_its_consent():
    network = TeachingNetwork("batched", seed=0)
    teacher, _, sleeper = network.devices
    sleeper.power_off(is_silent=False)
    arguments = {"task": network.task, "classes": ("c",), "categories": {}}
    teacher.feed(ev.ExtensionCommand(NOTICES, "propose", arguments))
    network.run(2)
    [status] = teacher.node.status(teacher.now())["tasks"]
    assert "for c to come back online" in status["why"]
    assert status["next"].endswith("chinwag start")
