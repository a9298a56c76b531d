"""Each wait is produced among real cores, and ends when its action is taken on the devices that it
names.
"""

from collections.abc import Callable
from dataclasses import dataclass, field, replace

import pytest

from peer.consent.grants import Grant
from peer.core import events as ev
from peer.core.jobs import JobFailed, LoadRows, TrainSecurely
from peer.core.release_rule.jobs import CompareRows
from peer.core.studies.coordinator import Studies
from peer.core.studies.jobs import AnswerQuestion
from peer.drafting.revision import Revision
from peer.operations.descriptions.study_reports import StudyReporter
from protocol.cards.task_drafts import draft_private_task
from protocol.cards.task_notices import NOTICES
from protocol.cards.tasks import Thresholds
from protocol.secagg.groups import is_in_group
from protocol.signed_envelopes import card_id, sign_card
from protocol.studies.study_definition import StudyCard
from scenarios.sim.network import Barrier
from scenarios.upkeep.secagg_test_network import Consortium, Device, _draft_card
from tests.peer.core.custom_models import round_simulation as rounds
from tests.peer.core.release_rule.test_lifecycle import change_first_rows, start
from tests.peer.core.release_rule.test_stalled_sessions import start_with_holdout
from tests.peer.core.release_rule.test_unattended_updates import restore_while_another_sleeps
from tests.peer.core.secagg import test_absent_devices as fleet
from tests.peer.core.studies.test_coordinator import MEAN, start_study
from tests.peer.core.studies.test_per_site import start_after_a_task_and_a_correction
from tests.peer.core.tasks import test_unreadable_files as files
from tests.soak.studies import SimulatedStudy

SITUATIONS = {}


@dataclass
class Situation:
    world: Consortium
    subject: bytes | SimulatedStudy
    viewer: Device
    repair: Callable | None = None
    """The repair to which an action leads that only shows the problem, such as `chinwag doctor`. It
    is run on each named device.
    """
    relays: list = field(default_factory=list)

    def get_wait(self):
        if isinstance(self.subject, SimulatedStudy):
            studies = self.viewer.node.extensions.get(Studies)
            return (
                StudyReporter(studies, self.subject.id, self.viewer.now(), lambda: self.relays)
                .describe()
                .to_dict()["wait"]
            )
        return self.viewer.get_status(self.subject)["wait"]

    def take(self, action):
        devices = [
            device for device in self.world.devices if device.config.name in action["devices"]
        ]
        if not devices:
            devices = [self.world.devices[-1] if action["place"] else self.viewer]
        for device in devices:
            self._take_on(device, action["kind"], action["command"].split()[-1])

    def _take_on(self, device, kind, last_argument):
        subject = self.subject
        scope = getattr(subject, "id", subject)
        match kind:
            case "accept" | "review":
                device.feed(ev.AcceptTask(scope))
            case "accept-in-cluster":
                device.join_cluster(scope, last_argument)
            case "approve":
                device.feed(ev.Approve(scope))
            case "start-without":
                device.feed(ev.ExtensionCommand(NOTICES, "start", {"task": scope}))
            case "close":
                device.feed(ev.ExtensionCommand(NOTICES, "close", {"task": scope}))
            case "start-daemon":
                self.world.wake(device)
            case "resume":
                device.feed(ev.ResumeSharing())
            case "raise-budget":
                device.feed(ev.SetBudgetCap("rows", float(last_argument), ""))
            case "reset-grant" | "check-grants":
                device.feed(ev.SetGrant(scope, Grant()))
            case "accept-study":
                subject.accept([device])
            case "start-study" | "refresh":
                subject.start()
            case "approve-and-refresh":
                device.feed(ev.Approve(scope))
                self.world.run(1)
                subject.start()
            case "review-questions":
                for number in list(subject.get_member(device).log.unfinished):
                    subject.command(device, "review", number=number, is_approved=True)
            case _:
                self.repair(device)


def produces(cause, kind, then=None, **arguments):
    """Register a situation with its cause, its action, and the different wait that rightly follows,
    if any.
    """

    def register(function):
        SITUATIONS[cause, kind] = (function, arguments, then)
        return function

    return register


# Tasks


@produces("consent", "review")
def offer_task():
    world, task, *_, d = start(4, 3, "immediate")
    return Situation(world, task, d)


@produces("paused", "resume")
def pause_here():
    world, task, a, *_ = start(3)
    a.feed(ev.PauseSharing())
    return Situation(world, task, a)


@produces("start", "start-without", size=4)
@produces("start", "accept", size=3)
def expect_undecided_device(size):
    world = Consortium(size)
    task = world.create_task(world.devices[:-1], expected=world.devices)
    return Situation(world, task, world.devices[0])


@produces("start", "start-daemon", is_paused=False)
@produces("start", "resume", is_paused=True)
def expect_device_that_has_accepted(is_paused):
    world = Consortium(3)
    a, b, c = world.devices
    task = world.create_task([a, b], expected=world.devices)
    world.run()
    withdraw(b, is_paused)
    world.run()
    c.feed(ev.AcceptTask(task))
    return Situation(world, task, a)


def withdraw(device, is_paused):
    if is_paused:
        device.feed(ev.PauseSharing())
    else:
        device.power_off(is_silent=False)


@produces("quorum", "accept", cluster=None)
@produces("quorum", "accept-in-cluster", cluster="north")
def lack_quorum(cluster):
    world = Consortium(3)
    members = world.devices[:2]
    task = world.create_task(members, clusters=cluster and dict.fromkeys(members, cluster))
    return Situation(world, task, members[0])


@produces("approval", "approve", updates="batched", viewer=0)
def join_late(updates, viewer):
    world, task, *devices = start(4, 3, updates)
    devices[3].feed(ev.AcceptTask(task))
    return Situation(world, task, devices[viewer])


@produces("own-correction", "approve", viewer=1)
@produces("corrections", "approve", viewer=0)
def remove_one_row(viewer):
    world, _, *devices = start(3, updates="per-site")
    world.edit(devices[1], remove=1)
    world.run(1)
    return Situation(world, world.create_task(devices, "per-site"), devices[viewer])


@produces("own-approval", "approve", then="consent")
def leave_out_member_of_earlier_task():
    world, _, *devices = start(4)
    return Situation(world, world.create_task(devices[:3]), devices[3])


@produces("offline", "start-daemon", is_paused=False)
@produces("peer-paused", "resume", is_paused=True)
def lose_needed_device(is_paused):
    world, task, a, _, c = start(3, updates="immediate")
    withdraw(c, is_paused)
    fleet.append(world, a)
    return Situation(world, task, a)


@produces("absent", "start-without")
def update_without_sleeper():
    world, task, a, _, _, d = fleet.start(4, "immediate", "linear-sgd")
    fleet.switch_off(world, d)
    fleet.append(world, a)
    return Situation(world, task, a)


@produces("absent-and-paused", "start-without")
def update_without_sleeper_and_paused_device():
    world, task, a, _, _, d, e = fleet.start(5, "immediate")
    fleet.switch_off(world, e)
    d.trainer.rows = None  # A device that cannot read its rows offers to be paused.
    d.feed(ev.RowsChanged(task))
    fleet.append(world, a)
    return Situation(world, task, a)


@produces("absent-total", "start-without")
def update_without_holders_of_total():
    world, task, a, b, c, d, e, f = fleet.start(6, "immediate")
    fleet.switch_off(world, d, e, f)
    fleet.append(world, a)
    fleet.switch_off(world, b, c)
    fleet.wake(world, d)
    fleet.switch_off(world, a)
    fleet.wake(world, e, f)
    fleet.append(world, d)
    return Situation(world, task, d)


@produces("restored", "start-without")
def restore_backup():
    world, task = restore_while_another_sleeps("immediate")
    fleet.append(world, *world.online)
    return Situation(world, task, world.devices[0])


@produces("interrupted", "start-daemon")
def interrupt_training():
    world, task, a, _ = fleet.interrupt_training("batched", "linear-sgd", 6)
    world.run(30)
    return Situation(world, task, a)


@produces("disagreement", "diagnose", fault="other permit", size=3)
@produces("no-entry", "check-status", fault="silent", size=3)
@produces("left-out", "diagnose", fault="other permit", size=4)
def stall_session(fault, size):
    world, task = start_with_holdout(size, "immediate", fault)
    world.run(30)

    def restart(device):
        fleet.switch_off(world, device)
        world.wake(device)

    return Situation(world, task, world.devices[0], restart)


@produces("error", "repair", job=LoadRows)
@produces("storage", "repair", job=CompareRows)
def fail_job(job):
    world = Consortium(3)
    a = world.devices[0]
    repair = break_job(a, job)

    def free_space(device):
        repair(device)
        world.edit(device)

    return Situation(world, world.create_task(world.devices), a, free_space)


def break_job(device, job):
    """Make one kind of job fail on a device, and return the function that repairs it."""
    run = device.trainer.run

    def fail(request, now):
        if isinstance(request.job, job):
            return request.answer(JobFailed("The disk is full.", "free some space"))
        return run(request, now)

    device.trainer.run = fail
    return lambda device: setattr(device.trainer, "run", run)


@produces("paused", "check-grants", grant=Grant(until=1.0))
@produces("paused", "reset-grant", grant=Grant(is_whole=False))
def restrict_grant(grant):
    world, task, a, *_ = start(3)
    a.feed(ev.SetGrant(task, grant))
    return Situation(world, task, a)


@produces("failed", "diagnose")
def fail_every_session():
    world = Consortium(3)
    sums = world.devices[2].node._exchanges.secagg._sums
    sums.contribute = lambda task, *arguments: sums.abort(task, "a fault", arguments[-1])
    task = world.create_task(world.devices, "immediate")
    world.queue.run(
        600,
        lambda: (
            world.devices[0].node.ledger.find_wait(task, world.devices[0].now())
            and world.queue.now > 20
        ),
    )
    return Situation(world, task, world.devices[0], lambda device: world.skip_days(0))


@produces("budget", "raise-budget")
def exceed_budget():
    world = Consortium(3)
    world.devices[0].feed(ev.SetBudgetCap("rows", 0.5, ""))
    return Situation(world, create_noisy_task(world), world.devices[0])


@produces("noisy-run-failed", "train-again")
def fail_noisy_training():
    world = Consortium(3)
    a = world.devices[0]
    repair = break_job(a, TrainSecurely)
    task = create_noisy_task(world)

    def revise(author):
        repair(author)
        peers = tuple(sorted(device.peer for device in world.devices))
        revised = Revision().apply(world.tasks[task], peers, int(author.now()), may_repeat=True)
        successor = offer_to_all(world, author, revised)
        author.feed(ev.ExtensionCommand(NOTICES, "close", {"task": task, "successor": successor}))

    return Situation(world, task, a, revise)


def create_noisy_task(world):
    author = world.devices[0]
    header = {
        "name": "noisy",
        "network": author.identity.network,
        "author": author.peer,
        "created": int(author.now()),
    }
    task = draft_private_task(
        replace(_draft_card(None, **header), thresholds=Thresholds(1, 3)), 2.0
    )
    return offer_to_all(world, author, task)


def offer_to_all(world, author, task):
    card = sign_card("task", task.encode(), author.identity.key)
    world.tasks[card_id(card)] = task
    for device in world.devices:
        device.accept(card, card_id(card))
    return card_id(card)


@produces("unreadable", "check-status")
def restart_without_file():
    world, task, a, _, c = start(3, updates="immediate")
    fleet.switch_off(world, c)
    repair = break_job(c, LoadRows)
    world.wake(c)
    fleet.append(world, a)

    def restore_file(device):
        repair(device)
        world.edit(device)

    return Situation(world, task, a, restore_file)


@produces("outdated", "update")
def reconnect_without_ledger():
    world, task, a, _, c = start(3, updates="immediate")
    connections = c.node._connections
    connections.extension_capabilities = tuple(set(connections.extension_capabilities) - {"ledger"})
    fleet.switch_off(world, a)
    world.wake(a)
    fleet.append(world, a)
    return Situation(world, task, a, lambda device: world.skip_days(0))


@produces("waiving", "check-peers")
def waive_while_a_witness_is_cut_off():
    world, task, a, b, *_, e = start(5)
    barrier = Barrier(frozenset({b.number, b.number + 1}), is_both=True)
    world.network.raise_barrier(barrier)
    e.feed(ev.LeaveTask(task, erase=False, at_once=True))
    return Situation(world, task, a, lambda device: world.network.lift_barrier(barrier))


@produces("group-quorum", "check-peers")
def train_with_one_of_two_groups():
    world = Consortium(9)
    world.limit_cohorts(6)
    groups = [[device for device in world.devices if is_in_group(bit, device.peer)] for bit in "01"]
    small, large = sorted(groups, key=len)
    author = large[0]
    header = {
        "name": "large",
        "network": author.identity.network,
        "author": author.peer,
        "created": int(author.now()),
    }
    task = _draft_card("immediate", "linear-sgd", wait_for_absent=3600, **header)
    repair = break_job(small[0], CompareRows)
    task_id = offer_to_all(world, author, replace(task, thresholds=Thresholds(5, 8)))
    world.queue.run(
        120, lambda: (author.get_status(task_id)["wait"] or {}).get("cause") == "group-quorum"
    )

    def restart_broken_device(device):
        repair(small[0])
        fleet.switch_off(world, small[0])
        fleet.wake(world, small[0])

    return Situation(world, task_id, author, restart_broken_device)


# Studies


@produces("site-loading", "check-status")
def ask_sleeping_site():
    world, study = start_study(4)
    barrier = Barrier(frozenset({3}), is_both=True)
    world.network.raise_barrier(barrier)
    study.ask(**MEAN)
    return Situation(
        world, study, study.analyst, lambda device: world.network.lift_barrier(barrier)
    )


@produces("site-slow", "diagnose", job=AnswerQuestion)
@produces("site-permit", "check-study", job=CompareRows, max_sites=64)
@produces("cohort-check", "check-study", job=CompareRows)
def start_with_slow_site(job, **terms):
    world = Consortium(4)
    study = SimulatedStudy(world, updates="per-site", **terms)
    site = world.devices[3]
    delayed = []
    train = site._train
    site._train = lambda request, boots: (
        delayed.append((request, boots)) if isinstance(request.job, job) else train(request, boots)
    )

    def finish_jobs(device):
        site._train = train
        while delayed:
            train(*delayed.pop())

    study.accept(world.devices[1:])
    study.start()
    return Situation(
        world, study, world.devices[1] if job is AnswerQuestion else study.analyst, finish_jobs
    )


@produces("site-unreadable", "check-study")
def refresh_with_locked_file():
    world, study = start_study(3, updates="per-site")
    run = files.lock_study_file(world.devices[2])
    study.start()
    return Situation(
        world, study, study.analyst, lambda device: setattr(device.trainer, "run", run)
    )


@produces("broker", "check-relay")
def lose_broker():
    situation = ask_without_site(is_paused=False)
    relay = {"url": "mqtt://broker.example", "is_connected": False, "trouble": None}

    def reconnect(device):
        relay["is_connected"] = True
        situation.world.wake(situation.world.devices[2])

    return replace(situation, relays=[relay], repair=reconnect)


@produces("few-sites", "accept-study", then="enrolling", n_sites=2)
@produces("enrolling", "start-study", n_sites=3)
@produces("enrolling-per-site", "start-study", n_sites=3, updates="per-site")
def enrol(n_sites, **terms):
    world = Consortium(3)
    study = SimulatedStudy(world, **terms)
    study.accept(world.devices[:n_sites])
    return Situation(world, study, study.analyst)


@produces("site-offline", "start-daemon", is_paused=False)
@produces("site-paused", "resume", is_paused=True)
def ask_without_site(is_paused):
    world, study = start_study(3)
    withdraw(world.devices[2], is_paused)
    world.run(1)
    study.ask(**MEAN)
    return Situation(world, study, study.analyst)


@produces("site-review", "review-questions", viewer=0)
@produces("own-review", "review-questions", viewer=2)
def ask_reviewing_site(viewer):
    world, study = start_study(3)
    study.accept(world.devices[2:], is_reviewed=True)
    study.ask(**MEAN)
    return Situation(world, study, world.devices[viewer])


@produces("site-left", "refresh", is_asked=True)
@produces("cohort-changed", "refresh", is_asked=False)
def leave_study(is_asked):
    world, study = start_study(4, updates="per-site")
    study.command(world.devices[3], "leave")
    world.run(1)
    if is_asked:
        study.ask(**MEAN)
    return Situation(world, study, study.analyst)


@produces("site-approval", "approve")
def start_study_after_correction():
    world, study, _ = start_after_a_task_and_a_correction(2)
    return Situation(world, study, study.analyst)


@produces("site-omitted", "approve-and-refresh")
def start_study_without_corrected_site():
    world, study, _ = start_after_a_task_and_a_correction(3)
    return Situation(world, study, study.analyst)


@produces("held-back", "approve-and-refresh", viewer=0)
@produces("own-change", "approve", viewer=2)
def refresh_after_correction(viewer):
    world, study = start_study(3, updates="per-site")
    change_first_rows(world, world.devices[2], 1)
    study.start()
    return Situation(world, study, world.devices[viewer])


@pytest.mark.slow
@pytest.mark.parametrize(("cause", "kind"), SITUATIONS)
def test_action_ends_its_wait(cause, kind):
    produce, arguments, following = SITUATIONS[cause, kind]
    situation = produce(**arguments)
    if cause not in ("failed", "group-quorum"):  # These show only between two attempts.
        situation.world.run(12)
    wait = situation.get_wait()
    assert (wait["cause"], wait["action"]["kind"]) == (cause, kind)

    situation.take(wait["action"])
    situation.world.run(35)
    assert (situation.get_wait() or {}).get("cause") == following


@pytest.mark.slow
@pytest.mark.parametrize("cause", ["many-sites", "analyst-revoked"])
def test_new_study_gets_the_answers_that_the_old_one_cannot(monkeypatch, cause):
    monkeypatch.setattr(StudyCard, "site_limit", property(lambda card: card.max_sites or 3))
    world = Consortium(4)
    study = SimulatedStudy(world, updates="per-site")
    study.accept(world.devices)
    if cause == "analyst-revoked":
        membership = type(study.get_member(study.analyst).context.membership)
        monkeypatch.setattr(membership, "is_barred", lambda self, peer: peer == study.analyst.peer)
        fleet.switch_off(world, study.analyst)
    wait = Situation(world, study, world.online[0]).get_wait()
    assert (wait["cause"], wait["action"]["kind"]) == (cause, "new-study")

    successor = SimulatedStudy(world, updates="per-site", max_sites=128)
    successor.accept(world.online)
    assert successor.wait(successor.start(), 60).devices == len(world.online)
    assert Situation(world, successor, successor.analyst).get_wait() is None


def test_closing_ends_the_wait_for_lost_initial_weights():
    simulation = rounds.build([rounds.make_training_script(1.0)] * 3, seconds=2.0)
    command = simulation.command
    simulation.command = lambda host, verb, value: verb == "seed" or command(host, verb, value)
    simulation.run()
    author = simulation.hosts[0]
    run = simulation.get_protocol(author).run
    assert (run.status()["wait"].cause, run.status()["wait"].action.kind) == (
        "weights-lost",
        "close",
    )
    author.feed(ev.ExtensionCommand(NOTICES, "close", {"task": simulation.task_id}))
    simulation.queue.run(4.0)
    assert run.status()["wait"].cause == "closed"
