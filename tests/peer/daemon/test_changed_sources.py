"""After any change to its source, and in any state of its task, a device serves what a fresh fit
would give.

The watcher, the stored models and the trainer are real. A table of states stands in for the core,
and the clock is virtual. Set `CHINWAG_TEST_SEEDS` to try more seeds.
"""

import asyncio
import os
import random
import time
from typing import NamedTuple

import numpy as np
import pytest

from peer.core.events import RowsChanged
from peer.core.model_jobs import Serving
from peer.daemon import data_watcher
from peer.daemon.served_models import MAX_PAUSE_S, ServedModels, ServingInputs
from peer.home.config import TaskTable
from peer.home.served_files import Basis, RowsVersion
from peer.worker import jobs
from peer.worker.requests import RenewModel
from peer.worker.served_model import read_served_model

from ..worker.job_builders import build_open_job
from .test_served_models import TASK, TASK_ID

pytestmark = pytest.mark.slow_file

SEEDS = range(int(os.environ.get("CHINWAG_TEST_SEEDS", "1")))


class State(NamedTuple):
    """Whether a task is accepted, and whether the core reads its edited and its appended rows."""

    is_accepted: bool
    reads_edits: bool
    reads_appended: bool


STATES = {
    "running": State(True, True, True),
    "paused or outside its hours": State(True, False, False),
    "closed": State(True, True, False),
    "left": State(False, False, False),
}


def format_rows(rng, n_rows):
    """Return lines of equal length, with a slope of their own."""
    slope = rng.uniform(1, 5)
    values = [rng.uniform(1, 2) for _ in range(n_rows)]
    return "".join(f"{a:.4f},{slope * a:07.4f}\n" for a in values)


def append(path, rng):
    with path.open("a") as file:
        file.write(format_rows(rng, 15))


def rewrite(path, rng, n_added=0):
    n_rows = path.read_text().count("\n") - 1 + n_added
    path.write_text("a,y\n" + format_rows(rng, n_rows))


def overwrite_with_old_date(path, rng):
    status = path.stat()
    rewrite(path, rng)
    os.utime(path, ns=(status.st_atime_ns, status.st_mtime_ns))


def replace_with_old_date(path, rng):
    copy = path.with_name(".incoming")
    copy.write_bytes(path.read_bytes())
    rewrite(copy, rng)
    os.utime(copy, (1e9, 1e9))
    copy.replace(path)


def overwrite_and_append_elsewhere(path, rng):
    overwrite_with_old_date(path, rng)
    append(path.with_name("3.csv"), rng)


def add_file(path, rng):
    path.with_name("4.csv").write_text("a,y\n" + format_rows(rng, 30))


FILE_CHANGES = {
    "append": append,
    "rewrite": rewrite,
    "rewrite longer": lambda path, rng: rewrite(path, rng, 20),
    "rewrite shorter": lambda path, rng: rewrite(path, rng, -10),
    "overwrite with the old date": overwrite_with_old_date,
    "replace with an old date": replace_with_old_date,
}
FOLDER_CHANGES = FILE_CHANGES | {
    "overwrite one and append to another": overwrite_and_append_elsewhere,
    "add a file": add_file,
    "delete a file": lambda path, rng: path.with_name("1.csv").unlink(),
}


class Device:
    def __init__(self, home, source):
        self.home = home
        self.table = TaskTable(source=str(source), use="local")
        self.settings = {"source": str(source)}
        self.state = STATES["running"]
        self.now = 0.0
        self.runner = jobs.JobRunner(str(home))
        self.watcher = data_watcher.DataFileWatcher(lambda: self.now)
        self.models = ServedModels(home, self.get_inputs, self.run_job, lambda: self.now)
        self.read()
        self.poll()

    def get_inputs(self, task):
        is_learning = self.state.reads_appended
        return ServingInputs(b"", self.table, self.settings, self.arrays, False, is_learning)

    async def run_job(self, request):
        return request.answer(self.runner.run(request.job, request.task, request.arrays)[1])

    def read(self):
        self.watcher.begin_read(TASK_ID, self.table)
        arrays, opened = self.runner.run(build_open_job(b"", **self.settings), TASK_ID, {})
        arrays["starter"] += 1.0
        self.arrays = {f"statistics/{name}": array for name, array in arrays.items()}
        self.models.record_read(TASK_ID, RowsVersion.observe(self.table), opened)

    def poll(self):
        self.now += MAX_PAUSE_S
        if not self.state.is_accepted:
            self.models.delete_outdated(accepted=[])
            return
        for event in self.watcher.poll({TASK_ID: self.table}):
            is_edit = isinstance(event, RowsChanged)
            if is_edit:
                self.models.forget_read(TASK_ID)
            if self.state.reads_edits if is_edit else self.state.reads_appended:
                self.read()
        asyncio.run(self.models.refresh(TASK_ID))

    def fit_afresh(self, home):
        basis = Basis(Serving(**self.table.serving), RowsVersion.observe(self.table), "")
        job = RenewModel(b"", basis, self.settings)
        return jobs.renew_model(home, TASK_ID, job, self.arrays)[0]

    def load_served(self):
        """Return the stored model, which a command rebuilds if the daemon has deleted it."""
        served = read_served_model(self.models.get_file(TASK_ID), TASK)
        return served or self.fit_afresh(self.home)


def wait_for_later_change_time(folder):
    """Wait for the file system's clock, which may tick only every few milliseconds."""
    marker = folder / "marker"
    marker.touch()
    before = marker.stat().st_ctime_ns
    while marker.stat().st_ctime_ns == before and os.name == "posix":
        time.sleep(0.001)
        marker.touch()


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("state", STATES)
@pytest.mark.parametrize("is_folder", [False, True])
def test_served_model_equals_a_fresh_fit(tmp_path, monkeypatch, seed, state, is_folder):
    monkeypatch.setattr(jobs, "open_built_in_task", lambda card: TASK)
    monkeypatch.setattr(jobs.RowPredictor, "measure_gain", lambda *arguments: None)
    monkeypatch.setattr(data_watcher, "MIN_PACED_LINES", 20)
    rng = random.Random(seed)
    folder = tmp_path / "logs"
    folder.mkdir()
    for name in ("1.csv", "2.csv", "3.csv"):
        (folder / name).write_text("a,y\n" + format_rows(rng, 50))
    path = folder / "2.csv"
    device = Device(tmp_path / "home", folder if is_folder else path)
    device.state = STATES[state]
    changes = FOLDER_CHANGES if is_folder else FILE_CHANGES
    # Windows reports no change time, so a file that keeps its size and date looks unchanged there.
    names = [name for name in changes if os.name == "posix" or "overwrite" not in name]
    X = np.array([[1.0], [2.0]])
    for name in rng.sample(names, len(names)):
        wait_for_later_change_time(tmp_path)
        changes[name](path, rng)
        for _ in range(3):
            device.poll()
        expected = device.fit_afresh(tmp_path / "fresh").first.model.predict(X)
        assert device.load_served().first.model.predict(X) == pytest.approx(expected), name
