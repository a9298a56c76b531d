"""Simulated devices with one task, and what each of them says and predicts."""

from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import patch

import numpy as np

from peer.cli.tasks import removal
from peer.client.models import find_served_result
from peer.client.responses import view_response
from peer.client.task_lookup import _list_saved_revisions
from peer.core import events as ev
from peer.core.tasks.serving.serving_revision import find_serving_revision
from peer.drafting.revision import Revision
from peer.learning.encoded_dataset import Rows
from peer.learning.models import fit
from peer.learning.multi_model_tasks.multi_target import attach_targets
from peer.learning.multi_model_tasks.submodel_selection import select_models
from peer.worker.jobs import split_model_arrays
from protocol.cards.task_notices import NOTICES
from protocol.signed_envelopes import card_id, sign_card
from scenarios.upkeep.secagg_test_network import Consortium

from .kinds import N_GROUPS, draft

CENTRES = 6.0 * np.eye(N_GROUPS)
VALUES = np.array([-50.0, 30.0, -30.0, 50.0, 70.0, -70.0])
MAX_ERROR = 14.0
"""The error up to which a regression knows a group. One without its rows is off by 20 or more."""

MAX_DISTANCE = 2.0
"""The distance within which a centre of `k-means` belongs to a group."""

DELETED_GROUP = 4
ADDED_GROUP = 5

BATCH_FACTOR = 4
"""The size of a bad batch, in groups."""

N_LARGE = 10
MAX_COHORT = 6
"""The devices of a large network, and the limit on a sum that divides them in two."""


class Network(Consortium):
    """Devices with one group of rows each. The first also has `DELETED_GROUP`.

    Events happen to the first two devices and to the last. All others share one group of rows.
    """

    n_group_rows = 30
    lifetime_s = 600
    """The time until the task's end date. Every other event is over by then."""

    def __init__(self, kind, seed):
        n_devices = 4 if kind.options.privacy == "sums" else 3
        super().__init__(N_LARGE if kind.is_large else n_devices, seed)
        if kind.is_large:
            self.limit_cohorts(MAX_COHORT)
        author = self.devices[0]
        self.devices[1].skew_clock(-20.0)
        peers = [device.peer for device in self.devices]
        now = int(author.now())
        task = draft(kind, peers, now, ends=now + self.lifetime_s)
        self.task = replace(task, network=author.identity.network, author=author.peer)
        card = sign_card("task", self.task.encode(), author.identity.key)
        self.id = card_id(card)
        self.tasks[self.id] = self.task
        self.groups = {device: [min(device.number, 2)] for device in self.devices}
        self.groups[self.devices[-1]] = [n_devices - 1]
        self.groups[author].append(DELETED_GROUP)
        n_rows = self.n_group_rows if self.task.epsilon is None else 600
        self._features = self._generator.normal(CENTRES[:, None], 0.3, (N_GROUPS, n_rows, N_GROUPS))
        self.bad_batches = {}
        """For some devices, a group of which they have a large batch, and the group whose label
        those rows have.
        """
        self._models = {}
        self._kept_models = {}
        for device in self.devices:
            self.rewrite(device)
        for device in self.devices:
            device.accept(card, self.id)

    def make_rows(self, device, factor=1.0):
        """Return a device's rows. `factor` multiplies a numeric target, or else a feature."""
        groups = self.groups[device]
        X = np.vstack(self._features[groups])
        y = np.repeat(groups, self._features.shape[1])
        centres = CENTRES[y, 0]
        if device in self.bad_batches:
            group, label = self.bad_batches[device]
            shape = (BATCH_FACTOR * self._features.shape[1], N_GROUPS)
            batch = np.random.default_rng(0).normal(CENTRES[group], 0.3, shape)
            X = np.vstack([X, batch])
            y = np.append(y, np.full(len(batch), label))
            centres = np.append(centres, np.full(len(batch), CENTRES[group, 0]))
        if self.task.has_target and not self.task.is_classification:
            return Rows(X, factor * VALUES[y] + X[:, 0] - centres)
        X[:, 0] *= factor
        if self.task.extra_targets:
            return attach_targets(self.task, Rows(X, y), np.column_stack([y, y]).astype(float))
        return Rows(X, y if self.task.has_target else np.zeros(len(y)))

    def rewrite(self, device, factor=1.0):
        # A device shares no score unless its test rows are a table of their own.
        device.trainer.test = self.make_rows(device, factor)
        self.set_rows(device, self.make_rows(device, factor))

    def read_status(self, device):
        return view_response(device.get_status(self.id))

    def is_called_removed(self, device):
        """Return True if `leave` or `pause` would now call the device's rows removed."""
        now = device.now()
        status = device.node.status(now) | {"version": "99.0.0"}
        answers = {"/status": status, "/peers": {"peers": device.node.peers(now)}}
        control = SimpleNamespace(get=lambda path, *_: answers[path])
        cards = view_response(device.node.tasks())
        with patch.object(removal, "REMOVAL_WAIT_S", 0.0):
            [report] = removal.describe_withdrawals(control, cards)
        return report.is_removed is True

    def revise(self, members, **changes):
        """Have the author revise the newest revision and accept it. Return the revision's id."""
        author = self.devices[0]
        task = author.resolve(self.id)
        peers = tuple(sorted(device.peer for device in members))
        # A return to secure aggregation starts from the secure card.
        basis = self.task if changes.get("privacy") == "sums" else self.tasks[task]
        basis = replace(basis, created=self.tasks[task].created)
        revised = Revision(**changes).apply(basis, peers, int(author.now()))
        card = sign_card("task", revised.encode(), author.identity.key)
        revision = card_id(card)
        self.tasks[revision] = revised
        author.feed(ev.AddTask(card))
        author.feed(ev.ExtensionCommand(NOTICES, "close", {"task": task, "successor": revision}))
        author.feed(ev.AcceptTask(revision))
        self.run()
        return revision

    def list_stored_revisions(self, device):
        """Return a device's revisions as a command finds them in its store, newest first."""
        revisions = device.node.participations
        newest = device.resolve(self.id)
        ids = (newest, *device.node.lineage.list_former(newest))
        return _list_saved_revisions(device.disk, {each: revisions[each].task for each in ids})

    def predict(self, device):
        """Return how far the stored model is off at each group, in units of the tolerance. It
        knows the groups below 1.
        """
        served = find_serving_revision(self.list_stored_revisions(device))
        found = find_served_result(device.disk, served.task_id, served.task)
        if found is None:
            return np.full(N_GROUPS, np.inf)
        cached = self._models.get(device)
        if cached is None or cached[0] is not found[0]:
            self._models[device] = found[0], measure_errors(served.task, *found[1:], device.rows)
        return self._models[device][1]

    def predict_kept(self, device):
        """Return the least error at each group among all kept models in a device's store."""
        errors = [np.full(N_GROUPS, np.inf)]
        for (task_id, part), result in device.disk.results.items():
            if not part.startswith("kept/") or not result.arrays:
                continue
            key = device, task_id, part
            if key not in self._kept_models or self._kept_models[key][0] is not result:
                arrays = split_model_arrays(result.arrays)
                self._kept_models[key] = result, measure_errors(self.tasks[task_id], *arrays, None)
            errors.append(self._kept_models[key][1])
        return np.min(errors, axis=0)

    def list_versions(self, device):
        history = self.read_status(device).model_history
        return [each.version for each in history.models] if history else []

    def choose_version(self, device, version):
        device.feed(ev.ChooseVersion(device.resolve(self.id), version))


def measure_errors(task, statistics, weights, rows):
    if task.has_submodels:
        model = select_models(task, statistics, rows)[0]
    else:
        model = fit(task, statistics, weights)
    if task.is_classification:
        return 2.0 * (1.0 - np.diag(model.predict_proba(CENTRES)))
    if task.has_target:
        return np.abs(model.predict(CENTRES) - VALUES) / MAX_ERROR
    distances = np.linalg.norm(model.centres[model.predict(CENTRES)] - CENTRES, axis=1)
    return distances / MAX_DISTANCE
