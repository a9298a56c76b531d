"""The renewal and deletion of stored models, with a trainer in this process and a virtual clock."""

import asyncio
import os

import msgspec
import numpy as np
import pytest

from peer.core.model_jobs import CompareVariants, Serving, UseModel
from peer.daemon import served_models
from peer.daemon.served_models import BURST_S, MAX_PAUSE_S, MIN_PAUSE_S, ServedModels, ServingInputs
from peer.home.config import TaskTable
from peer.home.served_files import RowsVersion, ServedFile, delete_served_files
from peer.worker import jobs, serving
from peer.worker.served_model import read_served_model, replace_shared
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target

from .test_newest_predictions import build_open_job

pytestmark = pytest.mark.slow_file

TASK = draft_task((Column("a", False),), Target("y", ()), "ridge")
TASK_ID = bytes(32)


class Device:
    def __init__(self, home):
        self.path = home / "rows.csv"
        self.table = TaskTable(source=str(self.path), use="local")
        self.now = 0.0
        self.n_renewals = 0
        self.run = 0
        self.final_round = None
        self.is_training = False
        self.has_ended = False
        self.holdout = 0.2
        self.is_trainer_taken = False
        self.runner = jobs.JobRunner(str(home))
        self.models = ServedModels(
            home, self.get_inputs, self.run_job, lambda: self.now, lambda _: self.is_trainer_taken
        )
        self.file = self.models.get_file(TASK_ID)
        self.write(200)
        self.read()
        self.refresh()

    def write(self, n_rows):
        values = np.random.default_rng(0).uniform(-3, 3, n_rows)
        self.path.write_text("a,y\n" + "".join(f"{a:.4f},{a * a + a:.4f}\n" for a in values))

    def read(self):
        arrays, opened = self.runner.run(
            build_open_job(b"", source=str(self.path), holdout=self.holdout), TASK_ID, {}
        )
        arrays["starter"] += 1.0
        self.arrays = {f"statistics/{name}": array for name, array in arrays.items()}
        self.models.record_read(TASK_ID, RowsVersion.observe(self.table), opened)

    def choose(self, **fields):
        self.table = msgspec.structs.replace(self.table, **fields)

    def get_inputs(self, task):
        settings = {"source": str(self.path), "holdout": self.holdout}
        inputs = ServingInputs(b"", self.table, settings, self.arrays, False, True, self.run)
        return inputs._replace(
            final_round=self.final_round,
            is_training=self.is_training,
            has_ended=self.has_ended,
            is_learning=not self.has_ended,
        )

    async def run_job(self, request):
        self.n_renewals += 1
        return request.answer(self.runner.run(request.job, request.task, request.arrays)[1])

    def refresh(self):
        return asyncio.run(self.models.refresh(TASK_ID))

    def gossip(self, n_steps):
        for _ in range(n_steps):
            self.arrays = self.arrays | {"statistics/sums": self.arrays["statistics/sums"] * 0.999}
            self.refresh()

    def count_rows(self):
        return read_served_model(self.file, TASK).first.model.about["rows"]


@pytest.fixture
def device(tmp_path, monkeypatch):
    monkeypatch.setattr(jobs, "open_built_in_task", lambda card: TASK)
    return Device(tmp_path)


@pytest.mark.parametrize(("has_ended", "expected"), [(False, 300), (True, 200)])
def test_only_a_running_task_learns_from_new_rows(device, has_ended, expected):
    device.holdout = 0.0
    device.read()
    device.has_ended = has_ended
    device.refresh()
    with device.path.open("a") as file:
        file.writelines(f"{k / 50},{-k}\n" for k in range(100))
    device.read()
    device.now += MAX_PAUSE_S
    device.refresh()
    assert device.count_rows() == expected


def test_deleted_rows_leave_the_model_of_an_ended_task(device):
    device.holdout = 0.0
    device.read()
    device.has_ended = True
    device.refresh()
    device.write(100)
    device.refresh()
    assert device.count_rows() == 100


@pytest.mark.parametrize(("n_rows", "n_renewals"), [(300, 0), (100, 1)])
def test_answer_waits_for_other_work_only_after_a_deletion(device, n_rows, n_renewals):
    device.is_trainer_taken = True
    before = device.n_renewals
    device.write(n_rows)
    device.read()
    assert device.refresh() is not None
    assert device.n_renewals == before + n_renewals


def test_stored_variant_holds_the_margin_of_the_shared_model(device):
    device.choose(use="auto")
    device.refresh()
    stored = read_served_model(device.file, TASK)
    device.choose(use="shared")
    device.refresh()
    shared = read_served_model(device.file, TASK).first
    replaced = replace_shared(stored, shared.model).first
    assert stored.first.margin < shared.margin
    assert (replaced.margin, replaced.imputed_margins) == (shared.margin, shared.imputed_margins)


def test_model_is_compared_with_auto_only_after_its_training(device):
    device.is_training = True
    device.choose(use="shared")
    assert device.refresh().gain is None
    device.is_training = False
    assert device.refresh().gain.is_clear
    n_renewals = device.n_renewals
    device.refresh()
    assert device.n_renewals == n_renewals


@pytest.mark.parametrize(("use", "n_renewals"), [("personalized", 1), ("auto", 1), ("shared", 0)])
def test_correction_of_earlier_rules_is_fitted_again_once(device, monkeypatch, use, n_renewals):
    device.choose(use=use)
    with monkeypatch.context() as earlier:
        earlier.setattr(Serving, "add_rules_version", lambda self, digest: digest)
        device.refresh()
    before = device.n_renewals
    device.refresh()
    device.refresh()
    assert device.n_renewals == before + n_renewals


def test_report_on_a_resting_model_needs_no_trainer_even_after_a_restart(device, tmp_path):
    device.choose(use="auto")
    device.refresh()
    job = UseModel(b"", Serving(use="auto"), CompareVariants())
    computed = device.runner.run(job, TASK_ID, device.arrays)[1].report
    restarted = ServedModels(tmp_path, device.get_inputs, None)
    stored = asyncio.run(restarted.find_report(TASK_ID))
    assert stored == msgspec.json.decode(msgspec.json.encode(computed))
    assert stored["served"] == "auto"


@pytest.mark.parametrize("change", ["rows", "model", "choice", "training"])
def test_stored_report_describes_only_the_present_model(device, change):
    assert asyncio.run(device.models.find_report(TASK_ID)) is not None
    if change == "rows":
        device.write(210)
        device.read()
    elif change == "choice":
        device.choose(use="best")
    else:
        device.arrays = device.arrays | {"statistics/sums": device.arrays["statistics/sums"] * 0.9}
    if change == "training":
        device.is_training = True
        device.refresh()
    assert asyncio.run(device.models.find_report(TASK_ID)) is None


def test_rows_that_the_trainer_has_not_read_cause_no_renewal(device):
    device.write(210)
    device.refresh()
    assert device.n_renewals == 1
    device.read()
    device.refresh()
    assert device.count_rows() == 168


@pytest.mark.parametrize(
    ("pause_per_cpu_second", "n_rows", "is_asked", "n_renewals"),
    [(1e9, 210, False, 0), (1e9, 210, True, 1), (1e9, 190, False, 1), (0.0, 210, False, 1)],
)
def test_costly_renewal_for_appended_rows_waits_a_minute_for_their_update(
    device, monkeypatch, pause_per_cpu_second, n_rows, is_asked, n_renewals
):
    monkeypatch.setattr(served_models, "PAUSE_PER_CPU_SECOND", pause_per_cpu_second)
    device.now = MAX_PAUSE_S
    device.gossip(1)
    shared_model = device.arrays
    device.write(n_rows)
    device.read()
    device.arrays = shared_model
    before = device.n_renewals
    asyncio.run(device.models.refresh(TASK_ID, is_asked=is_asked))
    assert device.n_renewals == before + n_renewals
    device.now += MIN_PAUSE_S
    asyncio.run(device.models.refresh(TASK_ID, is_asked=False))
    assert device.n_renewals == before + 1


@pytest.mark.slow
def test_gossip_is_paced_but_the_owner_is_not(device):
    device.gossip(100)
    n_renewals = device.n_renewals
    assert n_renewals <= BURST_S / MIN_PAUSE_S + 1
    device.now += MAX_PAUSE_S
    device.refresh()
    assert device.n_renewals == n_renewals + 1

    device.gossip(20)
    device.write(100)
    device.read()
    device.refresh()
    assert device.count_rows() == 80
    device.choose(use="auto")
    assert device.refresh().variant == "auto"


def test_model_without_withdrawn_rows_is_stored_despite_the_pace(device):
    device.gossip(100)
    n_renewals = device.n_renewals
    device.run += 1
    device.gossip(1)
    assert device.n_renewals == n_renewals + 1
    device.gossip(20)
    assert device.n_renewals == n_renewals + 1


def test_paused_task_drops_deleted_rows(device):
    device.write(100)
    device.models.forget_read(TASK_ID)
    device.refresh()
    assert device.count_rows() == 80


@pytest.mark.parametrize("damage", [lambda data: b"", lambda data: data[:-2] + b"\x07\x07"])
def test_damaged_file_is_rebuilt_for_the_owner_alone(device, damage):
    content = device.file.path.read_bytes()
    device.file.path.write_bytes(damage(content))
    os.utime(device.file.path, (0, 0))
    assert device.file.read() is None
    assert device.refresh().variant == "local"
    assert os.name != "posix" or device.file.path.stat().st_mode & 0o777 == 0o600


def test_model_is_kept_until_a_missing_file_returns(device):
    device.path.unlink()
    device.models.forget_read(TASK_ID)
    index = device.refresh()
    assert index.variant == "local"
    assert "rows.csv" in index.problem
    device.models.delete_outdated(accepted=[])
    assert device.refresh() == index
    assert device.n_renewals == 2
    device.write(100)
    assert device.refresh().problem is None


def test_model_of_a_left_task_is_deleted_with_its_rows(device):
    device.models.delete_outdated(accepted=[])
    assert device.file.path.exists()
    device.write(199)
    device.models.delete_outdated(accepted=[])
    assert not device.file.path.exists()


def test_only_the_models_of_a_removed_dataset_are_deleted(device, tmp_path):
    delete_served_files(tmp_path, lambda source: source == "other.csv")
    assert device.file.path.exists()
    delete_served_files(tmp_path, lambda source: source == str(device.path))
    assert not device.file.path.exists()


def test_full_disk_leaves_no_outdated_model(device, monkeypatch):
    def fail(self, content):
        raise OSError("No space left on device")

    monkeypatch.setattr(ServedFile, "write", fail)
    device.write(100)
    device.read()
    assert device.refresh() is None
    assert not device.file.path.exists()


def test_gain_of_auto_is_not_measured_for_every_update(device, monkeypatch):
    gain = device.refresh().gain
    assert gain.is_clear
    assert gain.present < 0.6 < 0.95 < gain.auto
    with monkeypatch.context() as patch:
        patch.setattr(serving, "measure_tree_gain", None)
        device.gossip(3)
    assert device.refresh().gain == gain
    device.write(300)
    device.read()
    assert device.refresh().gain.n_rows == 240


def test_outcome_of_a_training_is_stored_although_the_burst_is_spent(device):
    device.gossip(int(BURST_S / MIN_PAUSE_S) + 5)
    before = device.n_renewals
    device.final_round = 320
    device.gossip(3)
    assert device.n_renewals == before + 1
