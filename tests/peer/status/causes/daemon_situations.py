"""Situations that need files or a daemon, which runs in this process and only on loopback."""

import asyncio
import shlex

from peer.cli import main
from peer.home.served_files import list_served_tasks
from peer.status.waits import RemedyKind, WaitCause
from tests.peer.daemon import local_daemons as daemons
from tests.peer.status.causes.situation_registry import (
    Situation,
    produces,
)


class RunningDevice:
    """A daemon that was offered a task. It runs only while the test waits for it, so a status
    that is read directly after an edit precedes the daemon's reaction.
    """

    def __init__(self, runner, folder):
        self.path = daemons.make_rows(folder / "pumps.csv", 0.0)
        self._runner = runner
        self._home = daemons.make_home(folder / "home", daemons.ONE)
        self._daemon, self._running, control = runner.run(daemons.start_in_process(self._home))
        runner.run(daemons.post(control, "/tasks", daemons.TASK))
        self._control = control

    def stop(self):
        self._daemon.stop()
        self._runner.get_loop().run_until_complete(self._running)

    def run_command(self, *words):
        arguments = ["--home", str(self._home.path), *words]
        assert self._runner.run(asyncio.to_thread(main, arguments)) == 0

    def follow(self, wait):
        """Type the command of a wait's action."""
        _, *words = shlex.split(wait.action.command)
        self.run_command(*words)

    def accept(self):
        self.run_command("task", "accept", "pumps", "--data", str(self.path), "--yes")
        self._runner.run(daemons.until(self._control, lambda status: status["tasks"][0]["peers"]))

    def append_row(self, label):
        with self.path.open("a") as file:
            file.write(f"21.5,1001,{label}\n")

    def wait_for_all_rows(self):
        n_rows = len(self.path.read_text().splitlines()) - 1

        def has_all_rows(status):
            [task] = status["tasks"]
            return task["rows"] is not None and task["rows"] + task["test_rows"] == n_rows

        self._runner.run(daemons.until(self._control, has_all_rows))

    def wait_for_stored_model(self):
        self._runner.run(daemons.until(self._control, lambda _: list_served_tasks(self._home.path)))

    def watch(self, end):
        def read_status():
            [task] = self._daemon.status()["tasks"]
            return task

        def advance(seconds):
            if seconds:
                self._runner.run(asyncio.sleep(seconds))

        return Situation(read_status, advance, end, poll_s=0.1, hold_s=0.0)


@produces(WaitCause.DECLINED, then=WaitCause.CONSENT)
def decline_task(device):
    device.run_command("task", "decline", "pumps")
    return device.watch(lambda wait: device.run_command("task", "decline", "pumps", "--undo"))


@produces(WaitCause.FILE_CHANGED, then=WaitCause.ALONE)
def change_file(device):
    device.accept()
    device.append_row("yes")
    return device.watch(lambda wait: device.wait_for_all_rows())


@produces(WaitCause.UNKNOWN_LABELS, RemedyKind.MAP_LABELS, then=WaitCause.ALONE)
def misspell_label(device):
    device.accept()
    device.append_row("yess")

    def correct_label(wait):
        device.follow(wait)
        device.wait_for_all_rows()

    return device.watch(correct_label)


@produces(WaitCause.KEPT_ROWS, RemedyKind.ERASE, then=WaitCause.LEFT)
def empty_file(device):
    device.accept()
    device.path.write_text(device.path.read_text().splitlines(keepends=True)[0])
    return device.watch(device.follow)


@produces(WaitCause.KEPT_MODEL, RemedyKind.ERASE, then=WaitCause.LEFT)
def delete_file_of_left_task(device):
    device.accept()
    device.wait_for_stored_model()
    device.run_command("leave", "pumps")
    device.path.unlink()
    return device.watch(device.follow)
