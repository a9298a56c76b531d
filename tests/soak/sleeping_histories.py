"""Generated weeks in the life of devices that differ and sleep, judged by the served model.

    python -m tests.soak.sleeping_histories FIRST_SEED COUNT

Each device has groups of rows that no other has: classes, or ranges of a regression. After every
event, each running device predicts fresh rows of all groups that can have reached it. The linear
model runs in the same history. Falling well below it, or below scikit-learn's linear model of the
pooled rows, is a fault unless the status names the loss. A departed device's class must be gone.
"""

import sys
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import groupby
from multiprocessing import get_context
from random import Random

import msgspec
import numpy as np
from sklearn.discriminant_analysis import LinearDiscriminantAnalysis
from sklearn.linear_model import Ridge

from peer.core import events as ev
from peer.core.jobs import RowsOpened
from peer.core.model_jobs import Serving
from peer.core.node import NodeConfig
from peer.core.tasks.reporting.class_coverage import describe_classes
from peer.core.tasks.serving.serving_revision import find_serving_revision, list_live_revisions
from peer.drafting.builder import build_task
from peer.drafting.model_choice import draft_network
from peer.drafting.network_view import Member, NetworkView
from peer.drafting.options import TaskOptions
from peer.drafting.task_request import NewColumn, NewTarget, NewTask
from peer.learning.encoded_dataset import Rows
from peer.status.task_records import Served
from peer.worker.dataset_split import DatasetSplit
from peer.worker.jobs import fit_local_model, fit_shared_models
from peer.worker.prediction import RowPredictor
from peer.worker.serving import ModelServer
from protocol.cards.task_notices import NOTICES
from protocol.signed_envelopes import card_id, sign_card
from scenarios.sim.simulator import START, make_member_identity
from scenarios.upkeep.secagg_test_network import Consortium, Device, MultiTaskTrainer

N_FEATURES = 10
N_GROUPS = 20
GROUP_ROWS = 60
N_EVENTS = 5

SIZES = (3, 2, 4, 3, 2, 5, 3, 3, 4, 2, 3, 6, 2, 3, 3, 4, 2, 3, 3, 2)
HISTORIES_PER_NETWORK = 10
"""So many consecutive seeds start from the same network, whose first training runs only once."""

MAX_LOSS = 0.2
"""The accepted shortfall from the linear model, on the groups of one device."""

MAX_FORGOTTEN_RECALL = 0.05

MAX_SETTLING_S = 300

EVENTS = {
    "sleep": 4,
    "wake": 2,
    "shift": 3,
    "restart": 3,
    "add_rows": 3,
    "add_listed_group": 2,
    "add_class": 1,
    "join": 2,
    "pause": 1,
    "leave": 1,
}
"""The events with their relative frequencies."""


def name_class(group):
    """Return a label, such that a later class sorts between earlier ones."""
    return f"c{group * 7 % N_GROUPS:02}"


def draft_cards(n_features, classes):
    """Return the linear card for gossip, and the network that the prompt proposes to one owner."""
    members = tuple(Member(f"{k:064}", f"m{k}", is_online=False) for k in (1, 2))
    view = NetworkView("0" * 64, "a", members, is_mine=True)
    columns = tuple(NewColumn(f"x{k}", False) for k in range(n_features))
    schema = NewTask("pumps", columns, "lda" if classes else "ridge", NewTarget("y", classes))
    options = TaskOptions()
    build = partial(build_task, network=view, now=int(START))
    neural = draft_network(
        build(schema, options).task, schema, options, view, build, allows_gossip=True
    )
    linear = build(schema, replace(options, privacy="open"))
    return replace(linear.task, name="linear"), neural.draft.task


class LabellingTrainer(MultiTaskTrainer):
    """A trainer that numbers the classes of its `table` as each revision of a task does."""

    def encode(self, task):
        if not task.is_classification:
            return self.table
        numbers = {label: k for k, label in enumerate(task.target.classes)}
        y = np.array([numbers.get(name_class(group), -1) for group in range(N_GROUPS)])
        y = y[self.table.y]
        return Rows(self.table.X[y >= 0], y[y >= 0])

    def run(self, request, now):
        task = self._find_task(request.task)
        self.rows = self.test = self.encode(task)
        event = super().run(request, now)
        if not isinstance(event.result, RowsOpened):
            return event
        counts = {label: int(sum(self.rows.y == k)) for k, label in enumerate(task.target.classes)}
        opened = msgspec.structs.replace(event.result, classes=counts, train_classes=counts)
        return replace(event, result=opened)


@dataclass(eq=False)
class Site:
    """A device with its own groups, and the groups and departures that can have reached it."""

    device: Device
    groups: list = field(default_factory=list)
    heard: set = field(default_factory=set)
    departed: set = field(default_factory=set)
    is_member: bool = False

    @property
    def name(self):
        return self.device.config.name


class History(Consortium):
    """`size` devices, of which the last `n_late` have not joined yet."""

    def __init__(self, seed, size, n_late=0, *, has_classes=True):
        super().__init__(size, seed)
        self.random = Random(seed)
        self.has_classes = has_classes
        self.centres = self._generator.normal(0.0, 0.8, (N_GROUPS, N_FEATURES))
        self.sites = [Site(device) for device in self.devices]
        self.listed = list(range(2 * size + 2))
        self.unlisted = list(range(2 * size + 2, N_GROUPS))
        self.log = []
        classes = tuple(sorted(map(name_class, self.listed))) if has_classes else ()
        self.cards = {}
        author = self.devices[0].identity
        for draft in draft_cards(N_FEATURES, classes):
            task = replace(draft, network=author.network, author=author.peer)
            card = sign_card("task", task.encode(), author.key)
            self.tasks[card_id(card)] = task
            self.cards[card_id(card)] = card
        self.linear, self.neural = self.cards
        self.spare = [self.listed.pop(), self.listed.pop()]
        for site in self.sites[: size - n_late]:
            self.join(site)
        self.settle()
        self.check()

    def _make_device(self, number, rows):
        trainer = LabellingTrainer(self._find_task, rows)
        return Device(number, make_member_identity(number), NodeConfig("abcdef"[number]), trainer)

    def draw(self, groups, count):
        y = np.repeat(groups, count)
        X = self._generator.normal(self.centres[y])
        return Rows(X, y if self.has_classes else np.abs(X[:, 0]) + X[:, 1] - np.abs(X[:, 2]))

    def append(self, site, rows):
        old = site.device.trainer.table
        site.device.trainer.table = Rows(np.vstack([old.X, rows.X]), np.append(old.y, rows.y))
        for task in self.tasks:
            site.device.feed(ev.RowsChanged(site.device.resolve(task)))

    @property
    def awake(self):
        return [site for site in self.sites if site.is_member and site.device.is_up]

    # Events

    def list_candidates(self, event):
        """Return the sites to which an event can happen now."""
        if event in ("wake", "shift"):
            return [site for site in self.sites if site.is_member and not site.device.is_up]
        if event == "join":
            return [site for site in self.sites if not site.groups]
        is_possible = {
            "sleep": len(self.awake) > 1,
            "leave": len(self.awake) > 1,
            "add_listed_group": bool(self.spare),
            "add_class": self.has_classes,
        }
        return self.awake if is_possible.get(event, True) else []

    def play(self, event, site):
        self.log.append(f"{event} {site.name}")
        if event == "wake":
            self.wake(site.device)
        else:
            getattr(self, event)(site)
        self.settle()
        self.check()

    def join(self, site):
        site.is_member = True
        site.groups = [self.listed.pop(), self.listed.pop()]
        site.device.trainer.table = self.draw(site.groups, GROUP_ROWS)
        for task, card in self.cards.items():
            site.device.feed(ev.AddTask(card))
            site.device.feed(ev.AcceptTask(site.device.resolve(task)))

    def sleep(self, site):
        site.device.power_off(is_silent=self.random.random() < 0.3, is_durable=True)
        self.run(self.random.choice([1.0, 200.0]))

    def shift(self, site):
        self.sleep(self.random.choice(self.awake))
        self.wake(site.device)

    def restart(self, site):
        for _ in range(2):
            self.skip_days(self.random.choice([0.5, 7.0]))
            self.settle()

    def add_rows(self, site):
        self.append(site, self.draw(site.groups, self.random.choice([2, 20])))

    def add_listed_group(self, site):
        site.groups.append(self.spare.pop())
        self.append(site, self.draw(site.groups[-1:], GROUP_ROWS))

    def add_class(self, site):
        site.groups.append(self.unlisted.pop())
        self.append(site, self.draw(site.groups[-1:], GROUP_ROWS))
        for task in self.tasks:
            proposal = {"task": task, "classes": [name_class(site.groups[-1])], "categories": {}}
            site.device.feed(ev.ExtensionCommand(NOTICES, "propose", proposal))

    def pause(self, site):
        site.device.feed(ev.PauseSharing())
        self.run(10.0)
        site.device.feed(ev.ResumeSharing())

    def leave(self, site):
        site.is_member = False
        for task in self.tasks:
            site.device.feed(ev.LeaveTask(site.device.resolve(task), erase=True))
        assert not site.device.disk.states, f"{self.log}: erasing has left some state"
        for other in self.awake:
            other.departed.add(site)
        self.run(70.0)

    def settle(self):
        """Run until no weights have been exchanged for a while, and spread the news."""
        for _ in range(MAX_SETTLING_S // 12):
            self.events.clear()
            self.run(12.0)
            if not any(facts.get("part") == "weights" for *_, facts in self.events):
                break
        else:
            raise AssertionError(f"{self.log}: training does not end")
        if len(self.awake) > 1:
            heard = {group for site in self.awake for group in (*site.groups, *site.heard)}
            departed = {other for site in self.awake for other in site.departed}
            for site in self.awake:
                site.heard = heard
                site.departed = set(departed)

    # Judgement

    def serve(self, site, task, use="shared"):
        """Return the model that the daemon would store for predictions, or None."""
        context = site.device.node.ledger.context
        served = find_serving_revision(list_live_revisions(context, site.device.resolve(task)))
        participation = context.table.supported[served.task_id]
        arrays = participation.get_model_arrays()
        if arrays is None:
            return None
        rows = site.device.trainer.encode(participation.task)
        fit_local = partial(fit_local_model, participation.task)
        server = ModelServer(DatasetSplit(rows, rows, rows), fit_local)
        predictor = RowPredictor(participation.task, rows, servers={0: server})
        return predictor.serve(fit_shared_models(predictor, arrays), Serving(use)).targets[0].model

    def score(self, model, rows):
        if model is None:
            return 0.0
        if not self.has_classes:
            return self.score_values(model.predict(rows.X), rows)
        labels = np.array(model.task.target.classes)[model.predict_proba(rows.X).argmax(axis=1)]
        return np.mean(labels == [name_class(group) for group in rows.y])

    def score_values(self, predicted, rows):
        if self.has_classes:
            return np.mean(predicted == rows.y)
        # The target's variance within a group is at most 3.
        return 1.0 - np.mean((predicted - rows.y) ** 2) / 3.0

    def check(self):
        tables = [site.device.trainer.table for site in self.sites if site.groups]
        pooled = LinearDiscriminantAnalysis() if self.has_classes else Ridge()
        pooled.fit(np.vstack([t.X for t in tables]), np.concatenate([t.y for t in tables]))
        for site in self.awake:
            status = site.device.get_status(self.neural)
            coverage = status["coverage"] or {"missing": [], "summary": None}
            model = self.serve(site, self.neural, "auto")
            linear = self.serve(site, self.linear)
            for owner in self.sites:
                groups = self.list_expected_groups(site, owner, status, model)
                if not groups or owner.name in coverage["missing"]:
                    continue
                rows = self.draw(groups, 200)
                score = self.score(model, rows)
                reference = self.score_values(pooled.predict(rows.X), rows)
                reference = max(reference, self.score(linear, rows))
                assert score >= reference - MAX_LOSS, (
                    f"{self.log}: {site.name} scores {score:.2f} on the rows of {owner.name}, "
                    f"and the linear model {reference:.2f}"
                )
            if self.has_classes:
                self.check_classes(site, model, coverage)

    def list_expected_groups(self, site, owner, status, model):
        if not owner.is_member:
            return []
        if owner is site:
            return site.groups
        groups = [group for group in owner.groups if group in site.heard]
        waits = [status["wait"], *(each["wait"] for each in status.get("other_waits", ()))]
        if not any(wait and wait["cause"] == "earlier-model" for wait in waits):
            return groups
        # The status says that the model dates from before the new classes.
        return [g for g in groups if model.is_known[model.task.target.classes.index(name_class(g))]]

    def check_classes(self, site, model, coverage):
        table = site.device.node.ledger.context.table
        served = msgspec.convert(site.device.get_status(self.neural)["served"], Served)
        classes = describe_classes(table, site.device.resolve(self.neural), served, None)
        claimed = classes.learned_from_others if classes else []
        # A device cannot train afresh while its partners sleep, and says so.
        is_waiting = len(self.awake) == 1 and "withdrawn rows" in (coverage["summary"] or "")
        for owner in self.sites:
            for group in owner.groups:
                is_gone = self.score(model, self.draw([group], 200)) <= MAX_FORGOTTEN_RECALL
                where = f"{self.log}: {site.name}, about {name_class(group)} of {owner.name}"
                assert not (is_gone and name_class(group) in claimed), f"{where}: falsely listed"
                if owner in site.departed and not is_waiting:
                    assert is_gone, f"{where}: still known after the departure"


def start_network(number):
    size = SIZES[number % len(SIZES)]
    n_late = int(size > 3 or (size == 3 and number % 2))
    return History(number, size, n_late, has_classes=number % 7 != 3)


def play_history(history, seed):
    """Play and return the history of a seed. Raises AssertionError at the first fault."""
    random = history.random = Random(seed)
    history.play("sleep", random.choice(history.awake))
    for _ in range(N_EVENTS - 1):
        events = [event for event in EVENTS if history.list_candidates(event)]
        [event] = random.choices(events, [EVENTS[event] for event in events])
        history.play(event, random.choice(history.list_candidates(event)))
    return history


def report_history(history, seed):
    try:
        print(seed, "ok", play_history(history, seed).log, flush=True)
    except AssertionError as error:
        sys.exit(f"{seed} FAULT {error}")


def main(first, count):
    n_failed = 0
    for number, seeds in groupby(range(first, first + count), lambda k: k // HISTORIES_PER_NETWORK):
        history = start_network(number)
        for seed in seeds:
            process = get_context("fork").Process(target=report_history, args=(history, seed))
            process.start()
            process.join()
            n_failed += process.exitcode != 0
    print(f"{count - n_failed} passed, {n_failed} failed")
    return bool(n_failed)


if __name__ == "__main__":
    sys.exit(main(*map(int, sys.argv[1:])))
