"""Run many tasks of mixed kinds one after another, beside a device that sleeps.

    python -m tests.soak.many_tasks N_TASKS

Each built-in task is closed after it has trained, and each custom one finishes by itself.
"""

import hashlib
import sys
from itertools import cycle, islice

import numpy as np

from peer.core import events as ev
from peer.core.custom_models.training_coordinator import CustomModels
from peer.learning.custom_models.weight_updates import Update, encode_delta
from peer.learning.encoded_dataset import Rows
from protocol.cards.task_drafts import draft_task
from protocol.cards.task_notices import NOTICES
from protocol.cards.tasks import Column, Target, Thresholds
from protocol.custom_models.messages import CUSTOM
from protocol.custom_models.task_builder import draft_custom_task
from protocol.custom_models.task_definition import OPTIMIZER_SLOTS, SharedTensor
from protocol.signed_envelopes import card_id, sign_card
from scenarios.upkeep.secagg_test_network import Consortium

COLUMNS = (Column("u", False), Column("v", False))
SLOPES = np.array([3.0, -2.0])
INITIAL = np.zeros(2, np.float32)
N_ROUNDS = 2

BUILT_IN = {
    "stored": {"model": "ridge", "stores_statistics": True},
    "averaged": {"model": "ridge"},
    "weights": {"model": "linear-sgd"},
}
KINDS = ("stored", "gossip", "secure", "synchronous", "averaged", "gossip", "synchronous")
"""The kinds in their order. Weights take too many exchanges to be trained hundreds of times."""

PAUSE_S = 20.0
"""Seconds between tasks, which keep the records within their rate limit."""


class Laboratory(Consortium):
    """Devices with linear rows, whose scripts train each custom model at once."""

    min_peers = 1

    def draw_rows(self, count):
        X = self._generator.random((count, 2))
        return Rows(X, X @ SLOPES)

    def _check_transaction(self, number, records):
        """Skip the checks of the base class, whose cost grows with each task."""

    def _record_event(self, number, kind, facts):
        super()._record_event(number, kind, facts)
        if kind == "round.started":
            self.queue.after(0.1, self._submit, (self.devices[number], facts["task"]))

    def _submit(self, device, name):
        models = device.node.extensions.get(CustomModels)
        [run] = [each for each in models.runs.values() if each.task.name == name]
        protocol = models.get_protocol(run)
        step = 0.5 * (SLOPES - run.checkpoint.state[0]).astype(np.float32)
        delta = encode_delta(protocol.layout, step, protocol.settings.update_bits)
        command(device, run.task_id, "submit", Update(protocol.turn.base, delta, 100, {}))

    def create(self, kind, members):
        """Have the first of `members` create a task that they all accept, and return its id."""
        if kind == "secure":
            return self.create_task(members, "immediate")
        author = members[0]
        header = {"network": author.identity.network, "author": author.peer}
        header["created"] = int(author.now())
        name = f"{kind}-{len(self.tasks)}"
        if kind in BUILT_IN:
            target = Target("y", ())
            options = {"thresholds": Thresholds(5, self.min_peers), **BUILT_IN[kind], **header}
            task = draft_task(COLUMNS, target, name=name, **options)
        else:
            settings = {"protocol": kind, "rounds": N_ROUNDS, "min_devices": max(len(members), 2)}
            settings["control_variates"] = kind == "gossip"
            tensors = [SharedTensor("slopes", "F32", INITIAL.shape)]
            initial = hashlib.sha256(INITIAL.data).digest()
            task = draft_custom_task(name, tensors, settings, initial=initial, **header)
        card = sign_card("task", task.encode(), author.identity.key)
        task_id = card_id(card)
        self.tasks[task_id] = task
        author.feed(ev.AddTask(card))
        self.run(0.2)
        for device in members:
            self.accept(device, task_id)
        return task_id

    def accept(self, device, task_id):
        if task_id in device.node.participations:
            device.feed(ev.AcceptTask(task_id))
            return
        command(device, task_id, "accept", "")
        task = self.tasks[task_id]
        if task.author == device.peer:
            slots = np.zeros((OPTIMIZER_SLOTS[task.training.optimizer], 2), np.float32)
            command(device, task_id, "seed", np.vstack([INITIAL, slots]))
        command(device, task_id, "attach", True)

    def finish(self, task_id, members):
        if task_id in members[0].node.participations:
            members[0].feed(ev.ExtensionCommand(NOTICES, "close", {"task": task_id}))
        else:
            for device in members:
                command(device, task_id, "attach", False)

    def count_devices(self, device, task_id):
        """Return the number of devices in the model that a device holds."""
        run = device.node.extensions.get(CustomModels).runs.get(task_id)
        if run is not None:
            return run.checkpoint.progress.history[-1].devices if run.is_finished else 0
        result = device.node.participations[task_id].statistics.result
        return 0 if result is None else round(result.facts["peers"])

    def run_experiments(self, kinds, members):
        """Train a task of each kind with all `members`, and return the ids."""
        ids = []
        for kind in kinds:
            task_id = self.create(kind, members)
            self.run(PAUSE_S)
            counts = [self.count_devices(device, task_id) for device in members]
            assert counts == [len(members)] * len(members), f"task {len(self.tasks)}: {counts}"
            self.finish(task_id, members)
            ids.append(task_id)
        return ids


def command(device, task_id, verb, value):
    device.feed(ev.ExtensionCommand(CUSTOM, verb, {"task": task_id, "value": value}))


def play(n_tasks):
    """Run the experiments, and raise AssertionError at the first fault."""
    lab = Laboratory(5)
    *members, sleeper, newcomer = lab.devices
    newcomer.power_off(is_silent=False)
    lasting = lab.create("weights", [*members, sleeper])
    lab.run(60.0)
    sleeper.power_off(is_silent=False, is_durable=True)
    lab.run_experiments(islice(cycle(KINDS), n_tasks), members)

    for device in members:
        participation = device.node.participations[lasting]
        assert participation.n_departures == 0
        assert sleeper.peer in participation.gossip_weights.served.contributors

    lab.wake(sleeper)
    lab.wake(newcomer)
    lab.run(PAUSE_S)
    lab.accept(newcomer, lasting)
    lab.run_experiments(KINDS, lab.devices)
    assert lab.count_devices(newcomer, lasting) == len(lab.devices)
    assert not [event for event in lab.events if "ban" in event[2] or "limit" in str(event[3])]

    members[1].feed(ev.LeaveTask(lasting, erase=False))
    lab.run(60.0)
    assert (
        members[1].peer
        not in sleeper.node.participations[lasting].gossip_weights.served.contributors
    )


if __name__ == "__main__":
    play(int(sys.argv[1]))
    print("1 passed, 0 failed")
