"""Tests that reading a table again repeats no needless work, and gives the same results."""

import os

import msgspec
import numpy as np
import pytest

from peer.core.jobs import ScoreModel
from peer.learning.models import fit
from peer.learning.models.boosted import BoostedTrees
from peer.learning.secagg import compressed_columns
from peer.tabular.io import text_table
from peer.tabular.loader import read_rows
from peer.worker import jobs
from peer.worker.dataset_snapshots import get_store
from peer.worker.jobs import JobRunner
from peer.worker.last_reads import get_last_reads
from peer.worker.release_rule import history_checkpoints
from peer.worker.release_rule.jobs import compare_rows
from peer.worker.release_rule.source_cells import read_source_rows
from peer.worker.requests import EarlierRead
from protocol.cards.task_drafts import draft_task
from protocol.cards.task_revisions import extend_task
from protocol.cards.tasks import Column, Target, Thresholds
from protocol.signed_envelopes import sign_card
from scenarios.sim.simulator import make_member_identity

from .job_builders import build_comparison, build_open_job

pytestmark = pytest.mark.slow_file

IDENTITY = make_member_identity(0)
TASK = b"t" * 32
REVISION = b"r" * 32
KINDS = ("a", "b", "c", "d")
COLUMNS = (
    Column("flow", False),
    Column("kind: b", False, source="kind", texts=("b",)),
    Column("kind: other", False, source="kind", texts=("a", "b"), is_other=True),
)


def make_task(model="lda"):
    header = {"name": "pumps", "network": IDENTITY.network, "author": IDENTITY.peer, "created": 1}
    options = {"privacy": "sums", "updates": "batched", "thresholds": Thresholds(20, 3)}
    return draft_task(COLUMNS, Target("fault", ("no", "yes")), model, **header, **options)


def sign(task):
    return sign_card("task", task.encode(), IDENTITY.key)


class Device:
    def __init__(self, folder):
        self.home = folder / "home"
        self.home.mkdir()
        self.path = folder / "pumps.csv"
        self.path.write_text("flow,kind,fault\n")
        self._random = np.random.default_rng(0)
        self.append(400)
        self.restart()

    def append(self, n_rows, inverted_kinds=("a", "c")):
        flows = self._random.normal(size=n_rows)
        kinds = self._random.choice(KINDS, n_rows)
        faults = np.where((flows > 0) != np.isin(kinds, inverted_kinds), "yes", "no")
        with self.path.open("a") as file:
            file.writelines(
                f"{flow:.4f},{kind},{fault}\n"
                for flow, kind, fault in zip(flows, kinds, faults, strict=True)
            )

    def restart(self):
        get_store.cache_clear()
        get_last_reads.cache_clear()
        self.runner = JobRunner(str(self.home))
        self.store = get_store(str(self.home / "snapshots"))

    def open(self, task, task_id=TASK, earlier=None, arrays=None):
        plans = str(self.home / "splits.json")
        job = build_open_job(sign(task), source=str(self.path), map={}, holdout=0.2, plans=plans)
        return self.runner.run(msgspec.structs.replace(job, earlier=earlier), task_id, arrays or {})

    def get_copy(self):
        [copy] = self.home.glob("snapshots/*/*.csv")
        return copy


@pytest.fixture
def device(tmp_path, monkeypatch):
    # The key chooses the test rows, on which the scores depend.
    monkeypatch.setattr("secrets.randbits", lambda bits: 1)
    return Device(tmp_path)


def count_calls(monkeypatch, owner, name):
    calls = []
    function = getattr(owner, name)
    monkeypatch.setattr(owner, name, lambda *args: calls.append(args) or function(*args))
    return calls


def test_stored_split_is_read_along_with_the_values_and_selects_the_same_rows(device, monkeypatch):
    task = make_task()
    _, first = device.open(task)
    device.restart()
    monkeypatch.setattr("peer.worker.dataset_split.find_subject_column", lambda *args: None)
    passes = count_calls(monkeypatch, text_table, "iter_blocks")
    _, second = device.open(task)
    assert len(passes) == 2  # One finds the formats, and the other reads everything else.
    assert second.view == first.view
    source = device.store.views[second.view].cells.source
    alone = read_source_rows(str(device.path), {"flow"}, source.positions, source.held_out)
    np.testing.assert_array_equal(source.cells.hashes, alone.cells.hashes)


def test_unchanged_file_is_not_copied_again_unless_its_copy_is_damaged(device):
    device.open(make_task())
    link = device.path.with_name("link")
    os.link(device.get_copy(), link)
    os.utime(device.path, (10**9, 10**9))
    device.restart()
    device.open(make_task())
    assert device.get_copy().samefile(link)
    assert device.get_copy().stat().st_mtime == 10**9

    link.write_text("damaged")
    device.open(make_task())
    assert device.get_copy().read_bytes() == device.path.read_bytes()


def test_local_fit_is_reused_only_for_the_same_rows(device, monkeypatch):
    task = make_task()
    arrays, first = device.open(task)
    earlier = EarlierRead(sign(task), first.view)
    fits = count_calls(monkeypatch, jobs, "compute_statistics")
    device.restart()
    again, second = device.open(task, earlier=earlier, arrays=arrays)
    assert not fits
    assert second == first
    np.testing.assert_equal(again, arrays)

    device.append(50)
    longer, third = device.open(task, earlier=earlier, arrays=arrays)
    assert longer["rows"] == third.train_rows > first.train_rows


@pytest.mark.parametrize("added", [["c"], ["c", *map(str, range(40))]])
def test_revision_with_more_categories_keeps_the_local_trees(device, monkeypatch, added):
    original = make_task("boosted-classifier")
    task = extend_task(original, [], {"kind": ["d"]})
    arrays, first = device.open(task)
    # Merging two proposals sorts their categories, which moves the code of "d".
    revision = extend_task(original, [], {"kind": [*added, "d"]})
    fits = count_calls(monkeypatch, BoostedTrees, "train")
    carried, second = device.open(revision, REVISION, EarlierRead(sign(task), first.view), arrays)
    assert not fits
    assert second.alone == first.alone > 0.9
    before = fit(task, arrays).predict_proba(read_rows(task, str(device.path), {}).X)
    after = fit(revision, carried).predict_proba(read_rows(revision, str(device.path), {}).X)
    np.testing.assert_array_equal(after, before)


@pytest.mark.parametrize(("classes", "n_appended"), [(["worn"], 0), ([], 30)])
def test_new_class_or_new_rows_grow_the_local_trees_again(device, monkeypatch, classes, n_appended):
    task = make_task("boosted-classifier")
    arrays, first = device.open(task)
    device.append(n_appended)
    fits = count_calls(monkeypatch, BoostedTrees, "train")
    revision = extend_task(task, classes, {"kind": ["c"]})
    device.open(revision, REVISION, EarlierRead(sign(task), first.view), arrays)
    assert len(fits) == 1


def test_each_shared_model_is_scored_on_its_own_predictions(device):
    # A linear model cannot beat chance on the first rows.
    device.append(1600, inverted_kinds=())
    arrays, opened = device.open(make_task())
    flipped = {**arrays, "sums": arrays["sums"][::-1], "counts": arrays["counts"][::-1]}
    scores = []
    for statistics in (arrays, flipped):
        prefixed = {f"statistics/{name}": array for name, array in statistics.items()}
        _, scored = device.runner.run(ScoreModel(), TASK, prefixed)
        variants = scored.assessment.to_dict()["scores"]
        assert variants["shared"]["accuracy"]["value"] == pytest.approx(scored.now)
        assert variants["local"]["accuracy"]["value"] == pytest.approx(opened.alone)
        scores.append(scored.now)
    assert scores == pytest.approx([opened.alone, 1.0 - opened.alone])
    assert scores[0] > 0.8


def test_compressed_hashes_give_the_same_comparisons_across_restarts(tmp_path, monkeypatch):
    def compare_history(name):
        (tmp_path / name).mkdir()
        device = Device(tmp_path / name)
        releases = []
        comparisons = []
        for number, n_appended in enumerate([0, 100, 100, 100, 5]):
            device.append(n_appended)
            device.restart()
            _, opened = device.open(make_task())
            job = build_comparison(opened.view, [TASK], releases)
            comparisons.append(compare_rows(device.store, job).comparison)
            releases.append((opened.view, bytes([number + 1]), True, False, number))
        return comparisons, device.store.read_history(TASK.hex())

    monkeypatch.setattr("secrets.randbits", lambda bits: 1)
    monkeypatch.setattr(history_checkpoints, "MAX_REPLAYED_ROWS", 1)
    plain, plain_history = compare_history("plain")
    monkeypatch.setattr(compressed_columns, "MIN_COMPRESSED_ROWS", 50)
    monkeypatch.setattr(history_checkpoints, "MIN_COMPRESSED_ROWS", 50)
    monkeypatch.setattr("peer.worker.array_pool.MIN_POOLED_BYTES", 200)
    compressed, compressed_history = compare_history("compressed")
    assert compressed == plain
    assert [each.is_fresh for each in plain] == [True, True, True, True, False]
    assert b"streams" in compressed_history
    assert b"streams" not in plain_history
