"""Tests of the inputs that only tree tasks take: sample weights, many-valued categories and the
author's limits.
"""

from dataclasses import replace
from unittest.mock import Mock

import numpy as np
import pytest

from peer.cli.tasks.tree_options import check_own_tree_limits
from peer.daemon.data_sources import build_open_settings
from peer.home.config import Config, Home, PeerTable, TaskTable, load_config, save_config
from peer.learning.encoded_dataset import Rows
from peer.learning.errors import DataError
from peer.learning.local_statistics import compute_statistics
from peer.learning.secagg.table_cell_hashes import Cells
from peer.tabular.new_task_request import propose_card
from peer.tabular.profiling.dataset_profile import derive_card_fields, profile_source
from peer.text.errors import ControlError
from peer.worker.dataset_split import load_split
from protocol.cards.task_drafts import draft_private_task, draft_task
from protocol.cards.tasks import Column, Settings, Target

TASK = draft_task(
    (Column("x", True),),
    Target("y", ("no", "yes")),
    "boosted-classifier",
    settings=Settings(size=1),
)
ROWS = Rows(np.array([[1.0], [2.0]]), np.array([0, 1]))


@pytest.fixture
def write_file(tmp_path):
    def write(*lines, name="rows.csv"):
        (tmp_path / name).write_text("\n".join([*lines, ""]))
        return str(tmp_path / name)

    return write


def open_table(task=TASK, **fields):
    return load_split(
        task,
        build_open_settings(
            TaskTable(**{"holdout": 0.0, "sample_weight": "w", **fields}), bytes(32), bytes(32)
        ),
    )


def test_weights_stay_with_their_rows_when_others_are_dropped(write_file):
    source = write_file("x;y;w", "1;no;0,5", "2;;", "3;yes;0", "4;yes;1200,5")
    split = open_table(source=source, test=write_file("x,y", "5,no", "6,yes", name="test.csv"))
    assert (split.train.X[:, 0].tolist(), split.train.weight.tolist(), len(split.test)) == (
        [1, 4],
        [0.5, 1200.5],
        2,
    )
    assert "w is 0 in 1 of 3 rows; those are not used." in split.notes
    assert open_table(source=source, holdout=0.5).test.weight is None


@pytest.mark.parametrize("cell", ["-2", "", "heavy", "1e13", "inf"])
def test_invalid_weight_is_reported_with_its_line(write_file, cell):
    with pytest.raises(DataError, match=r"Line 3 .*the weight w is .*not a number from 0"):
        open_table(source=write_file("x,y,w", "1,no,1", f"2,yes,{cell}", "3,no,2"))


def test_unusable_weight_columns_are_refused(write_file):
    source = write_file("x,y,w", "1,no,0", "2,yes,0")
    with pytest.raises(DataError, match="All weights in w are 0"):
        open_table(source=source)
    with pytest.raises(DataError, match="no weight column"):
        open_table(source=source, sample_weight="v")
    with pytest.raises(DataError, match="cannot be used in a task with an epsilon"):
        open_table(draft_private_task(TASK, 3.0), source=source)


def test_weights_do_not_change_the_row_count():
    statistics = compute_statistics(TASK, replace(ROWS, weight=np.array([1000.0, 3000.0])))
    assert (statistics["rows"], statistics["counts"].tolist()) == (2, [0.5, 1.5])


def test_adding_a_weight_counts_as_editing_the_row():
    weighted = Cells.from_rows(TASK, replace(ROWS, weight=np.array([1.0, 2.0])))
    assert weighted.count_shared_rows(Cells.from_rows(TASK, ROWS).with_weights()) == 1


@pytest.mark.slow
def test_estimator_submits_the_weights_of_all_batches(tmp_path):
    from chinwag.estimators.daemon_backend import TaskNetwork

    save_config(Home(tmp_path), Config(peer=PeerTable(name="north")))
    network, control, task_id = TaskNetwork("t", str(tmp_path)), Mock(), bytes(32)
    control.get.return_value = {"tasks": [{"id": task_id.hex(), "name": "t", "decision": None}]}
    for weight in (None, np.array([0.5, 3.0]), None):
        network._submit_rows(
            control,
            task_id,
            tmp_path / "rows.csv",
            TASK,
            replace(ROWS, weight=weight),
            is_partial=True,
        )
    request = control.post.call_args.args[1]
    table = open_table(source=request["source"], sample_weight=request["sample_weight"])
    assert table.train.weight.tolist() == [1, 1, 0.5, 3, 1, 1]


def test_author_cannot_publish_trees_beyond_the_own_limits(tmp_path):
    save_config(
        Home(tmp_path), Config(peer=PeerTable(name="north", tree_max_bins=8, tree_max_depth=3))
    )
    out = Mock(home=tmp_path)
    out.load_config.return_value = load_config(Home(tmp_path))
    out.settings.extend_command.return_value = "chinwag task new t --bins 8"
    check_own_tree_limits(out, replace(TASK, settings=Settings(bins=8, depth=2)))
    with pytest.raises(ControlError, match="own limits"):
        check_own_tree_limits(out, replace(TASK, settings=Settings(depth=3)))
    out.settings.extend_command.assert_called_once_with("--bins", "8")


def test_only_trees_use_many_valued_categories_and_never_identifiers(write_file):
    lines = [
        f"land {'a' * (k % 10)}z{k % 7},ann{k % 40}x,p{k % 40}x,said{k % 200}x,{k % 9},{k % 2}"
        for k in range(420)
    ]
    source = write_file("country,surname,patient,remark,x,y", *lines)
    trees = derive_card_fields(profile_source(source, "y"), "boosted-classifier")
    assert [column.origin for column in trees.columns] == ["country"] * 63 + ["x"]
    assert "most frequent values of country." in trees.notes[0]
    assert propose_card(trees)["columns"][-1]["is_gappy"], (
        "other devices may have missing values, however wide the table is"
    )
    for model, kinds in (("lda", {}), ("boosted-classifier", {"country": "text"})):
        assert [
            column.name
            for column in derive_card_fields(profile_source(source, "y", kinds), model).columns
        ] == ["x"]
