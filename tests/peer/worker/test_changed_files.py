"""Tests of a running task's file that gains a label, has a column renamed, or is moved."""

import numpy as np
import pytest

from peer.cli.membership.init import update_config
from peer.doctor.datasets import check_datasets
from peer.home.config import Home
from peer.learning.errors import DataError
from peer.learning.unknown_labels import UnknownLabel
from peer.worker.dataset_registration import register_source
from peer.worker.dataset_split import load_split
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target

TASK = draft_task((Column("flow", False),), Target("state", ("normal", "stage 2")), "lda")
LABELS = ["normal", "stage 2"] * 50


def write_table(folder, labels, column="flow"):
    path = folder / "pumps.csv"
    lines = [f"{number / 7:.3f},{label}\n" for number, label in enumerate(labels)]
    path.write_text(f"{column},state\n" + "".join(lines))
    return str(path)


@pytest.mark.parametrize(
    ("label", "meaning"),
    [("leak", None), ("abnormal", None), ("stage 3", None), ("nromal", "normal")],
)
def test_rows_with_an_unknown_label_are_skipped_and_counted(tmp_path, label, meaning):
    split = load_split(TASK, {"source": write_table(tmp_path, [*LABELS, label, label])})
    assert len(split.rows) == len(LABELS)
    assert split.rows.unknown_labels == (UnknownLabel("state", label, 2, meaning),)


def test_file_without_any_known_label_is_unusable(tmp_path):
    with pytest.raises(DataError, match="none of the task's classes"):
        load_split(TASK, {"source": write_table(tmp_path, ["ja", "nein"] * 20)})


def test_renamed_column_keeps_the_test_rows(tmp_path):
    settings = {"source": write_table(tmp_path, LABELS), "plans": str(tmp_path / "splits.json")}
    before = load_split(TASK, settings)
    write_table(tmp_path, LABELS, "pump_flow")
    after = load_split(TASK, {**settings, "map": {"flow": "pump_flow"}})
    np.testing.assert_array_equal(after.test.X, before.test.X)


def test_doctor_names_the_repair_of_a_moved_file(tmp_path):
    home = tmp_path / "home"
    source = write_table(tmp_path, LABELS)
    update_config(Home(home), source, None, "attic")
    register_source(home, source)
    assert check_datasets(home) == []
    (tmp_path / "pumps.csv").unlink()
    [check] = check_datasets(home)
    assert (check.is_ok, check.next) == (False, "chinwag data add FILE --name pumps --replace")
