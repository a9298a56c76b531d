"""A result that is recalled after a restart equals that of a full read."""

import os
import shutil
from random import Random

import numpy as np
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from peer.core.jobs import ComputeStatistics, ScoreModel
from peer.daemon import kept_results
from peer.daemon.kept_results import READ, SCORE, RecallingRunner
from peer.home.served_files import ServedFile
from peer.worker import task_snapshots
from peer.worker.dataset_registration import add_dataset
from peer.worker.dataset_snapshots import get_store
from peer.worker.jobs import JobRunner
from peer.worker.last_reads import get_last_reads
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target, Thresholds
from protocol.signed_envelopes import card_id, sign_card
from tests.peer.worker.job_builders import build_comparison, build_open_job

TASK = draft_task(
    (Column("temp", True, low=0.0, high=100.0), Column("hum", True, low=0.0, high=100.0)),
    Target("load", (), 0.0, 1000.0),
    "ridge",
    privacy="sums",
    updates="batched",
    thresholds=Thresholds(1, 3),
)
CARD = sign_card("task", TASK.encode(), Ed25519PrivateKey.from_private_bytes(bytes(32)))
ID = card_id(CARD)


class Device:
    """A home folder with one table, which counts how often the trainer reads it."""

    def __init__(self, folder, monkeypatch, seed=0):
        self.home = folder / "home"
        self.home.mkdir()
        self.path = folder / "rows.csv"
        self.random = Random(seed)
        self.mapping = {}
        self.holdout = 0.2
        self.path.write_text("temp,hum,load\n")
        self.append(100)
        self.n_reads = 0
        load_split = task_snapshots.load_split

        def count(*arguments):
            self.n_reads += 1
            return load_split(*arguments)

        monkeypatch.setattr(task_snapshots, "load_split", count)
        monkeypatch.setattr(kept_results, "MIN_ROWS", 50)

    def append(self, n_rows=7):
        with self.path.open("a") as file:
            for _ in range(n_rows):
                temp, hum = self.random.randint(10, 40), self.random.randint(40, 90)
                file.write(f"{temp},{hum},{10 * temp + hum + self.random.randint(0, 9)}\n")

    def edit(self):
        """Change a cell, but neither the size nor the modification time of the file."""
        before = self.path.stat()
        header, first, *others = self.path.read_text().splitlines(keepends=True)
        temp = 10 + (int(first[:2]) + 1) % 30
        self.path.write_text("".join([header, f"{temp}{first[2:]}", *others]))
        os.utime(self.path, ns=(before.st_atime_ns, before.st_mtime_ns))

    def delete_row(self):
        lines = self.path.read_text().splitlines(keepends=True)
        del lines[self.random.randrange(1, len(lines))]
        self.path.write_text("".join(lines))

    def withhold(self):
        self.mapping = {} if self.mapping else {"hum": "NA"}

    def answer(self):
        entry = {f"temp:{self.random.randint(10, 40)}": "NA"}
        add_dataset(self.home, str(self.path), None, replace=False, mapping=entry)
        self.mapping |= entry

    def split_again(self):
        (self.home / "splits.json").unlink()

    def change_holdout(self):
        self.holdout = 0.5 - self.holdout

    def lose_copies(self):
        shutil.rmtree(self.home / "snapshots")

    def crash(self):
        """Cut the kept results short, as a power cut may."""
        for path in (self.home / "served").iterdir():
            path.write_bytes(path.read_bytes()[: self.random.randrange(200)])

    def wait(self):
        pass

    def restart(self, kind=RecallingRunner):
        """Return a new trainer, and its results of the jobs with which a daemon starts."""
        get_store.cache_clear()
        get_last_reads.cache_clear()
        runner = kind(str(self.home))
        settings = {"source": str(self.path), "map": self.mapping, "holdout": self.holdout}
        job = build_open_job(CARD, plans=str(self.home / "splits.json"), **settings)
        arrays, opened = runner.run(job, ID, {})
        model = {f"statistics/{name}": array for name, array in arrays.items()}
        _, scored = runner.run(ScoreModel(), ID, model)
        _, compared = runner.run(build_comparison(opened.view, [ID], []), ID, {})
        values = {name: np.asarray(array).tolist() for name, array in arrays.items()}
        return runner, (values, opened, scored, compared)


@pytest.fixture
def device(tmp_path, monkeypatch):
    return Device(tmp_path, monkeypatch)


STEPS = "append edit delete_row withhold answer split_again change_holdout lose_copies crash wait"


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_result_after_any_history_equals_that_of_a_full_read(tmp_path, monkeypatch, seed):
    device = Device(tmp_path, monkeypatch, seed)
    device.restart()
    for step in device.random.sample(STEPS.split(), 10):
        getattr(device, step)()
        found = device.restart()[1]
        assert found == device.restart(JobRunner)[1], step
        before = device.n_reads
        assert found == device.restart()[1], step
        assert device.n_reads == before, step


def test_rows_of_a_recalled_read_come_from_its_snapshot(device):
    runner, _ = device.restart()
    expected, _ = runner.run(ComputeStatistics(), ID, {})
    runner, _ = device.restart()
    assert device.n_reads == 1
    device.append()
    found, _ = runner.run(ComputeStatistics(), ID, {})
    np.testing.assert_equal(found, expected)
    assert device.n_reads == 2


def test_edit_that_keeps_size_and_time_is_noticed(device):
    before = device.restart()[1]
    device.edit()
    assert device.restart()[1][0] != before[0]


def test_kept_results_go_with_the_rows_and_with_the_model(device, monkeypatch):
    file = ServedFile(device.home, ID)
    device.restart()
    assert [file.has_arrays(READ), file.has_arrays(SCORE)] == [True, True]
    file.delete()
    assert not any(file.path.parent.iterdir())

    device.restart()
    monkeypatch.setattr(kept_results, "MIN_ROWS", 100)
    device.delete_row()
    device.restart()
    assert not any(file.path.parent.iterdir())
