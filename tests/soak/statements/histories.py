"""Events that can follow each other in any order, and two properties of their sequences.

6. Unharmed: a harmless event costs no model any rows, neither at once nor when all devices are
   awake, have consented and have converged. `Loss` lists the exceptions.
7. Not deleted: a device deletes a joint model only if it has a later one, or if its owner, a
   removal or a stated deadline demands it.

The five properties of `checker.py` are checked throughout.
"""

from enum import Enum

import numpy as np

from peer.core import events as ev
from peer.core.tasks.serving.model_history import can_keep_models
from protocol.cards.task_notices import NOTICES
from protocol.secagg.attendance import DEFAULT_WAIT_FOR_ABSENT_S

from .checker import NEWS_S, WELL_KNOWN, Checker
from .kinds import name_path
from .network import ADDED_GROUP, DELETED_GROUP, N_LARGE

STEP_S = 20.0
"""Seconds for which each event is watched. A fresh run has taken over by then."""

DELETION_CAUSES = {"removal", "rolling-log", "earlier-rows"}
ENDED_BY_START = {*DELETION_CAUSES, "earlier-model", "absent"}


class Loss(Enum):
    """The losses that updates-and-approvals.md and the release rule prescribe."""

    DEPARTURE = "A departure or a pause begins a fit, or ends a wait, without the absent devices."
    WAIT_ENDED = "A wait for absent devices has ended, at its deadline or by `task start`."
    AVERAGED = "Averaged statistics and `robust` rounds lack a device until it returns."
    REVISED = "Any other revision than that of stored statistics or a run lacks absent devices."
    GROUP = "In a large secure task, a group's first sum waits for all its members to accept."
    DELETION = "After a new description, even added rows end the wait, since some may be gone."
    RELEASE_RULE = "A secure sum returns a paused device's rows only when the release rule allows."


class History:
    """A network after some events, with the losses that they may have caused."""

    def __init__(self, network, random):
        self.network = network
        self.random = random
        self.author, self.other, *_, self.last = network.devices
        self.checker = Checker(network)
        self.checker.on_tick = self._check_deletions
        self.excused = {}
        """The reason for which a model may lack each group of rows."""
        self.is_averaged = name_path(network.task) in (("open", "robust"), ("open", False, False))
        self.has_ended = False
        self.has_lost_rows = False
        """True once rows were really deleted or edited."""
        self.was_deleted_in_revision = False
        self._may_delete = False
        self._had_joint_model = set()
        self._known = {
            device: set(np.flatnonzero(network.predict(device) < WELL_KNOWN))
            for device in network.devices
        }

    # The state of the devices

    @property
    def is_revised(self):
        return self.author.resolve(self.network.id) != self.network.id

    def list_members(self):
        return [each for each in self.network.devices if each not in self.checker.withdrawn]

    def list_absent(self):
        """Return the members that sleep, or that have not accepted the newest revision."""
        members = self.list_members()
        return [each for each in members if not (each.is_up and each.has_accepted(self.network.id))]

    def list_present(self):
        return [each for each in self.list_members() if each not in self.list_absent()]

    def list_causes(self, device):
        status = self.network.read_status(device)
        waits = [status.wait, *(each.wait for each in status.other_waits or ())]
        return {wait.cause for wait in waits if wait}

    def excuse(self, devices, loss):
        for device in devices:
            self.excused |= dict.fromkeys(self.network.groups[device], loss)

    def note_departure(self):
        self.excuse(self.list_absent(), Loss.DEPARTURE)
        self._may_delete = True

    def note_ended_waits(self):
        """Excuse the absent devices if a wait that is bound to end had a reason to begin."""
        task = self.network.task
        if self.has_lost_rows or self.is_revised or task.is_stepwise or task.has_private_sums:
            self.excuse(self.list_absent(), Loss.WAIT_ENDED)
        self._may_delete |= self.has_lost_rows

    # The properties

    def watch(self, actor=None, seconds=STEP_S):
        """Let time pass after an event on `actor`, and check all properties."""
        if self.is_averaged:
            self.excuse(self.list_absent(), Loss.AVERAGED)
        self.checker.excused = self.excused
        self.checker.watch(actor, is_public=False, seconds=seconds, may_hang=True)

    def check_unharmed(self, where):
        gone = self.checker.deleted | self.checker.list_groups(self.checker.withdrawn)
        for device in self.checker.list_judged():
            errors = self.network.predict(device)
            expected = self._known[device] - gone - self.excused.keys() - self.checker.spoiled
            lost = sorted(int(group) for group in expected if errors[group] >= 1.0)
            assert not lost, f"Unharmed: {device.config.name} lacks {lost} {where}: {errors}"

    def _check_deletions(self):
        for device in self.checker.list_judged():
            if any(each.has_joint_model for each in self.network.list_stored_revisions(device)):
                self._had_joint_model.add(device)
            elif device in self._had_joint_model:
                assert self._may_delete, f"Not deleted: {device.config.name} has no joint model"

    def recover(self):
        """Wake all members, end their pins and let them consent. Unless the task has ended, that
        mends each loss that the release rule does not prolong.
        """
        for device in self.list_members():
            self.network.wake(device)
            self.network.choose_version(device, None)
        self.network.run(NEWS_S)
        self.watch(seconds=5.0)
        if not self.has_ended:
            accept_revision(self, self.list_members())
            self.network.run(NEWS_S)
            self.watch(seconds=None)
            if self.network.task.updates != "batched" and self.network.task.epsilon is None:
                self.excused.clear()
        self.watch()
        self.check_unharmed("in the end")


def accept_revision(history, devices):
    for device in devices:
        if device.is_up and not device.has_accepted(history.network.id):
            device.feed(ev.AcceptTask(device.resolve(history.network.id)))


# Harmless events


def pause_and_resume(history):
    device = history.random.choice(history.checker.list_judged())
    history.note_departure()
    if history.network.task.has_private_sums:
        history.excuse([device], Loss.RELEASE_RULE)
    device.feed(ev.PauseSharing())
    history.checker.withdrawn.add(device)
    history.network.run(NEWS_S)
    history.watch(seconds=history.random.choice((1.0, 12.0)))
    device.feed(ev.ResumeSharing())
    history.checker.readmit(device)
    history.watch(device)


def describe(history):
    """The author changes the description, and each other owner accepts it now or much later."""
    if history.has_ended:
        return
    network = history.network
    network.revise(history.list_members(), about=f"Purpose {len(network.tasks)}")
    others = history.list_members()[1:]
    accept_revision(history, [each for each in others if history.random.random() < 0.5])
    keeps_model = name_path(network.task) in (
        ("open", False, True),
        ("open", True, True),
        ("open", True, False),
    )
    if not keeps_model and len(history.list_present()) > 1:
        history.excuse(history.list_absent(), Loss.REVISED)
    if len(network.devices) == N_LARGE and history.list_absent():
        history.excuse(history.list_members(), Loss.GROUP)
    history.watch()


def save_again(history):
    """A spreadsheet saves the same rows with fifteen digits."""
    device = history.random.choice(history.list_present())
    history.network.digits[device] = 15
    note_changed_statistics(history)
    history.network.save(device)
    history.watch(device)


def lose_file(history):
    device = history.random.choice(history.list_present())
    device.trainer.path.unlink()
    history.network.report_change(device)
    history.watch(device, seconds=10.0)
    history.network.save(device)
    history.watch(device)


def stall_export(history):
    """An export rewrites the file, and stalls after most of its rows."""
    device = history.random.choice(history.list_present())
    note_changed_statistics(history)
    history.network.save(device, share=0.8)
    history.network.run(15.0)
    history.network.save(device)
    history.watch(device)


def note_changed_statistics(history):
    if history.is_revised and name_path(history.network.task) == ("open", False, True):
        history.excuse(history.list_absent(), Loss.DELETION)


def restart(history):
    history.network.skip_days(0.0)
    history.watch()


def add_rows(history):
    device = history.other
    if device in history.list_present() and not history.has_ended:
        history.network.groups[device].append(ADDED_GROUP)
        note_changed_statistics(history)
        history.network.rewrite(device)
        history.watch(device)


def close(history):
    if not history.has_ended:
        history.has_ended = True
        history.author.feed(ev.ExtensionCommand(NOTICES, "close", {"task": history.network.id}))
        history.watch(seconds=5.0)


def sleep(history):
    if history.last.is_up:
        history.last.power_off(is_silent=False, is_durable=True)
        history.network.run(0.1)
        # An average drops a sleeper after a minute, and a sum awaits it for 15 seconds. Both are
        # part of this event, and not of the next one.
        seconds = STEP_S if history.network.task.has_private_sums else 5.0
        history.watch(seconds=70.0 if history.is_averaged else seconds)


def wake(history):
    if history.last in history.list_members():
        history.network.wake(history.last)
        history.network.run(NEWS_S)
        history.watch()


def pin(history):
    """Each owner who is present pins one of the kept models."""
    network = history.network
    for device in history.list_present():
        if versions := network.list_versions(device):
            version = history.random.choice(versions)
            network.choose_version(device, version)
            assert network.read_status(device).served.version == version
    history.watch(seconds=5.0)


# Events that may cost rows


def add_bad_batch(history):
    """A device appends many rows of the author's first group, with its own group's label."""
    network = history.network
    device = history.other
    is_possible = device in history.list_present() and not history.has_ended
    if not is_possible or not can_keep_models(network.task) or history.checker.spoiled:
        return
    history.checker.spoiled.add(0)
    note_changed_statistics(history)
    network.bad_batches[device] = 0, network.groups[device][0]
    network.rewrite(device)
    history.watch(device)


def delete_rows(history):
    groups = history.network.groups[history.author]
    if DELETED_GROUP in groups:
        groups.remove(DELETED_GROUP)
        history.checker.deleted.add(DELETED_GROUP)
        history.was_deleted_in_revision = history.is_revised
        history.has_lost_rows = True
        note_changed_statistics(history)
        history.network.rewrite(history.author)
        history.watch(history.author)


def correct_cells(history):
    history.author.trainer.rows.X[-4:, 0] += 0.1
    history.has_lost_rows = True
    note_changed_statistics(history)
    history.network.save(history.author)
    history.watch(history.author)


def leave(history):
    device = history.other
    if device in history.list_members():
        history.note_departure()
        device.feed(ev.LeaveTask(device.resolve(history.network.id), erase=False))
        history.checker.withdrawn.add(device)
        history.network.run(NEWS_S)
        history.watch()


def follow_advice(history):
    """Each owner runs `task start` if the status advises it."""
    for device in history.list_present():
        if history.list_causes(device) & ENDED_BY_START:
            history.note_ended_waits()
            device.feed(ev.ExtensionCommand(NOTICES, "start", {"task": history.network.id}))
    history.watch()


def pass_deadline(history):
    if not history.has_ended:
        history.note_ended_waits()
    history.network.skip_days(DEFAULT_WAIT_FOR_ABSENT_S / 86_400 + 0.1)
    history.watch()
    if history.has_ended:
        return
    for device in history.list_present():
        assert "earlier-rows" not in history.list_causes(device), "A wait outlasts its deadline"
    network = history.network
    is_alone = history.list_present() == [history.author]
    if history.was_deleted_in_revision and is_alone and not network.task.has_private_sums:
        error = network.predict(history.author)[DELETED_GROUP]
        assert error >= 1.0, "Deleted rows outlast their deadline"


def name_events(*events):
    return {event.__name__.replace("_", "-"): event for event in events}


HARMLESS_EVENTS = name_events(
    pause_and_resume,
    describe,
    save_again,
    lose_file,
    stall_export,
    restart,
    add_rows,
    close,
    sleep,
    wake,
    pin,
)
EVENTS = HARMLESS_EVENTS | name_events(
    add_bad_batch, delete_rows, correct_cells, leave, follow_advice, pass_deadline
)


def play(network, names, random):
    """Play a sequence on a converged network. Raises AssertionError at the first fault."""
    history = History(network, random)
    for name in names:
        EVENTS[name](history)
        history.check_unharmed(f"after {name}")
        if not history.has_lost_rows and not network.task.has_private_sums:
            for device in history.list_present():
                causes = history.list_causes(device) & DELETION_CAUSES
                assert not causes, f"Unharmed: {device.config.name} waits for {causes} after {name}"
    history.recover()
