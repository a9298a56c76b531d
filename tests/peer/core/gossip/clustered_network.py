"""Simulated devices with an open `k-means` task, which one of them can enter late."""

import numpy as np

from peer.core import events as ev
from peer.learning.encoded_dataset import Rows
from protocol.cards.task_drafts import NO_TARGET, draft_task
from protocol.cards.tasks import Column, Settings, Thresholds
from protocol.signed_envelopes import card_id, sign_card
from scenarios.upkeep.secagg_test_network import Consortium

MODES = np.array([[2.0, 2.0], [9.0, 5.0], [7.0, 9.0]])
OWNED_MODES = ([0], [1, 2], [0], [0])


class Network(Consortium):
    """Four devices, of which only the second has two of the three clusters."""

    def __init__(self, members=(0, 1, 2, 3), seed=0):
        super().__init__(len(OWNED_MODES))
        author = self.devices[0]
        created = int(author.now()) - seed  # The task's id chooses the initial centres.
        self.task = draft_task(
            tuple(Column(name, False) for name in "uv"),
            NO_TARGET,
            "k-means",
            settings=Settings(size=len(MODES)),
            thresholds=Thresholds(5, 1),
            network=author.identity.network,
            author=author.peer,
            created=created,
        )
        self.card = sign_card("task", self.task.encode(), author.identity.key)
        self.id = card_id(self.card)
        self.tasks[self.id] = self.task
        for device in self.devices:
            device.trainer.rows = draw_rows(device.number)
        for number in members:
            self.accept(number)
        self.run(40.0)

    def accept(self, number):
        self.devices[number].feed(ev.AddTask(self.card))
        self.devices[number].feed(ev.AcceptTask(self.id))

    def sleep(self, device):
        device.power_off(is_silent=False, is_durable=True)

    def get_statistics(self, number=0):
        return self.devices[number].node.participations[self.id].statistics

    def get_centres(self, number=0):
        return self.get_statistics(number).result.arrays["centres"]

    def count_rows(self, number=0):
        return self.devices[number].get_status(self.id)["rows_total"]

    def watch_results(self, seconds):
        """Return the distinct results that the first device serves during some time."""
        results = [self.get_statistics().result]
        for _ in range(round(10 * seconds)):
            self.run(0.1)
            if self.get_statistics().result is not results[-1]:
                results.append(self.get_statistics().result)
        return results

    def await_step(self, step):
        def has_begun():
            return float(self.get_statistics().own["step"]) == step

        self.queue.run(self.queue.now + 30.0, has_begun)
        assert has_begun()


def draw_rows(number, n_deleted=0):
    random = np.random.default_rng(number)
    X = np.vstack([random.normal(MODES[mode], 0.2, (30, 2)) for mode in OWNED_MODES[number]])
    return Rows(X[n_deleted:], np.zeros(len(X) - n_deleted, np.int64))


def enter_beside_sleeper():
    network = Network(members=(0, 2, 3))
    network.sleep(network.devices[2])
    network.accept(1)
    network.run(30.0)
    return network
