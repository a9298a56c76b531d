"""New rows follow the training rows where they are ambiguous, and their own notation elsewhere."""

import numpy as np
import pytest

from peer.learning.export.formats import (
    load,
    read_missing_words,
    read_number_formats,
    serialize_model,
)
from peer.tabular.encoding.training_reading import inherit_reading
from peer.tabular.loader import read_rows
from peer.tabular.profiling.column_types import make_date_columns
from peer.worker.jobs import fit_local_model
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target
from tests.feature_arrays import read_manual_row

NUMBERS = draft_task((Column("x", True),), Target("y", ()), "ridge")
DATES = draft_task(
    tuple(make_date_columns("x", ["season"], set(), is_gappy=True)), Target("y", ()), "ridge"
)
WEIGHTS = [str(weight) for weight in range(503, 2500, 50)]
DAY_FIRST = [f"{day}/03/2025" for day in range(1, 29)]


def format_table(cells):
    return "x\ty\n" + "".join(f"{cell}\t{k % 5}\n" for k, cell in enumerate(cells))


@pytest.fixture
def encode(make_file):
    def encode_cells(task, training, new):
        rows = read_rows(task, make_file(format_table(training)), {})
        source = make_file(format_table(new), "new.csv")
        mapping, reading = inherit_reading({}, rows.conventions)
        return read_rows(task, source, mapping, allow_missing=True, training=reading).X

    return encode_cells


@pytest.mark.parametrize(
    ("training", "new", "expected"),
    [
        (["1,5", "2,25", "3,75"], ["1,476"], [1.476]),
        (["1.5", "2.25", "3.75"], ["1,476", "2,5"], [1476, 2.5]),
        (["1.5", "2.25", "3.75"], ["1,476", "2,5", "3,5"], [1.476, 2.5, 3.5]),
        (WEIGHTS, ["999", "9999", "-999"], [999, np.nan, np.nan]),
        (["-1500", "-20", "30", "1400"], ["-999"], [-999]),
        (["0", "1", "1"], ["true", "maybe", "false"], [1, np.nan, 0]),
    ],
)
def test_numbers(encode, training, new, expected):
    np.testing.assert_array_equal(encode(NUMBERS, training, new)[:, 0], expected)


@pytest.mark.parametrize(
    ("others", "day"),
    [
        (["12/25/2025"], "2025-04-03"),
        (["31/02/2025"] * 9, "2025-04-03"),
        (["12/25/2025", "12/26/2025"], "2025-03-04"),
    ],
)
def test_only_clear_dates_overrule_the_training_order(encode, others, day):
    found = encode(DATES, DAY_FIRST, ["03/04/2025", *others])
    np.testing.assert_array_equal(found[0], encode(DATES, DAY_FIRST, [day])[0])


@pytest.mark.parametrize(("value", "expected"), [(1.476, 1.476), (999, 999), (88, np.nan)])
def test_entered_number(make_file, value, expected):
    training = make_file(format_table([*WEIGHTS, "88", "1,5", "2,5", "3,5"]))
    conventions = read_rows(NUMBERS, training, {"x:88": "NA"}).conventions
    X, _ = read_manual_row(NUMBERS, {"x": value}, *inherit_reading({}, conventions))
    np.testing.assert_array_equal(X, [[expected]])


def test_exported_formats_hold_no_measurement(make_file, tmp_path):
    rows = read_rows(NUMBERS, make_file(format_table([*WEIGHTS, "-999"])), {})
    model = fit_local_model(NUMBERS, rows)
    path = tmp_path / "model.npz"
    path.write_bytes(serialize_model(model, "npz", model.describe(), rows.conventions))
    assert read_number_formats(load(path).about)["x"] == ("", False, (-999.0,), 0.0, 7999.0)


def test_exported_model_knows_the_words_for_missing_numbers(make_file, tmp_path):
    rows = read_rows(NUMBERS, make_file(format_table([*WEIGHTS, *WEIGHTS, *["ERR"] * 5])), {})
    model = fit_local_model(NUMBERS, rows)
    path = tmp_path / "model.npz"
    path.write_bytes(serialize_model(model, "npz", model.describe(), rows.conventions))
    assert read_missing_words(load(path).about) == {"x:ERR": "NA"}
