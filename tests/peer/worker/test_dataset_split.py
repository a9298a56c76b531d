"""Tests of the train/test split that all tasks on a dataset share."""

import numpy as np
import pytest

from peer.learning.errors import DataError
from peer.learning.holdout import split
from peer.tabular.profiling.column_types import make_date_columns
from peer.worker.dataset_split import load_split
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target

TASK = draft_task((Column("x", False), Column("z", False)), Target("y", ("no", "yes")), "lda", 0.0)


def list_visits(n):
    return [
        f"{k},{k % 7}.5,{'no' if k % 10 else 'yes'},P{k // 4},{np.datetime64('2024-01-01') + np.timedelta64(k, 'D')}"
        for k in range(n)
    ]


@pytest.fixture
def load(tmp_path):
    def load(lines, task=TASK, header="x,z,y,patient_id,seen", **options):
        path = tmp_path / f"export-{len(list(tmp_path.iterdir()))}.csv"
        path.write_text("\n".join([header, *lines]) + "\n")
        return load_split(
            task, {"source": str(path), "plans": str(tmp_path / "splits.json"), **options}
        )

    return load


def get_ids(rows):
    return set(rows.X[:, 0].astype(int).tolist())


@pytest.mark.parametrize(("n", "expected"), [(1, 0), (2, 1), (21, 4), (200, 40)])
def test_first_split_has_the_exact_size(load, n, expected):
    assert len(load(list_visits(n)).test) == expected


def test_other_targets_and_columns_get_the_same_rows(load):
    other = draft_task((Column("x", False),), Target("z", ()), "ridge", 0.0)
    assert get_ids(load(list_visits(100)).test) == get_ids(load(list_visits(100), other).test)


@pytest.mark.parametrize(
    ("template", "test_cell"),
    [
        ("03/{day:02}/2026 09:00", "03/04/2026 09:00"),
        ("{day:02}/03/2026 09:00", "04/03/2026 09:00"),
        ("03/{day:02}/2026 09:00", "2026-03-04 09:00"),
        ("2026-03-{day:02}T09:00:00-05:00", "2026-03-04T14:00:00Z"),
    ],
)
def test_dates_of_a_test_file_follow_the_training_file(load, tmp_path, template, test_cell):
    columns = make_date_columns("seen", ["weekday", "hour"], (), is_gappy=False)
    task = draft_task(tuple(columns), Target("y", ()), "ridge", 0.0)
    lines = [f"{template.format(day=day)},{day}" for day in range(1, 29)]
    test_file = tmp_path / "test.csv"
    test_file.write_text(f"seen,y\n{test_cell},4\n")
    result = load(lines, task, header="seen,y", test=str(test_file))
    np.testing.assert_array_equal(result.test.X, result.train.X[result.train.y == 4])


def test_edits_move_no_other_row(load):
    before = get_ids(load(list_visits(100)).test)
    lines = [
        line.replace(".5,", ".50,").replace("2024-01", "2023-01") + ",new"
        for line in list_visits(300)[:9:-1]
    ]
    after = get_ids(load(lines, header="x,z,y,patient_id,seen,extra").test)
    assert after & set(range(100)) == before - set(range(10))
    assert len(after) > len(before)


def test_identical_rows_fall_on_both_sides(load):
    result = load(["0,0,no", "1,1,yes"] * 100, header="x,z,y")
    assert get_ids(result.train) == get_ids(result.test) == {0, 1}


def test_groups_stay_on_one_side_and_in_one_fold(load):
    result = load(["999,1,,P0,2024-01-01", *list_visits(200)], split_by="patient_id")
    patients = result.train.X[:, 0] // 4
    assert len(result.test) == 40
    assert not set(patients) & set(result.test.X[:, 0] // 4)
    assert len(set(zip(patients, result.folds, strict=True))) == len(set(patients))


def test_time_split_holds_out_the_latest_rows(load):
    assert get_ids(load(list_visits(100)[::-1], split_time="seen").test) == set(range(80, 100))


def test_repeated_identifiers_and_time_series_get_advice(load):
    assert [note.rpartition(" --")[2] for note in load(list_visits(100)).notes[-2:]] == [
        "split-by patient_id",
        "split-time seen",
    ]
    assert load(np.random.default_rng(0).permutation(list_visits(400)[::4])).suggested == {}


def test_existing_task_keeps_its_split(load):
    result = load(list_visits(100), plans=None, seed=7)
    assert get_ids(result.test) == get_ids(split(TASK, result.rows, 0.2, 7)[1])


@pytest.mark.parametrize(
    ("options", "message"),
    [({"split_by": "patient"}, "mean 'patient_id'"), ({"split_time": "y"}, "different dates")],
)
def test_unusable_split_column_is_refused(load, options, message):
    with pytest.raises(DataError, match=message):
        load(list_visits(40), **options)
