"""Tests that real spikes stay, that slips are clipped, and that neither flatters a score."""

from random import Random

import numpy as np
import pytest

from peer.learning.differential_privacy.training import train_privately_alone
from peer.learning.encoded_dataset import Rows
from peer.learning.errors import DataError
from peer.learning.evaluation import compute_evaluation
from peer.learning.input_limits import LimitCheck, find_input_limits
from peer.learning.models import fit
from peer.learning.secagg.wide_range_sums import decode_wide, encode_wide
from peer.tabular.encoding.winsorizing import find_largest_real
from peer.tabular.loader import read_rows
from peer.worker.dataset_split import load_split
from peer.worker.file_prediction import predict_table
from peer.worker.jobs import fit_local_model
from peer.worker.predictor import Predictor
from protocol.cards.task_drafts import draft_private_task, draft_task
from protocol.cards.tasks import Column, Target
from tests.feature_arrays import mark_legacy

N_ROWS = 600
SPIKES = np.arange(40, N_ROWS, 47)
COLUMNS = (Column("watts", True), Column("room", True))
TASK = draft_task(COLUMNS, Target("water", ()), "ridge", 1e-6)


def draw_heater(spikes=SPIKES):
    """Return the watts, room and water of a heater that is on in the rows `spikes`."""
    random = np.random.default_rng(0)
    watts = random.uniform(2, 4, N_ROWS)
    watts[spikes] = random.normal(1500, 150, len(spikes))
    room = random.normal(20, 2, N_ROWS)
    return np.column_stack([watts, room, room + 0.04 * watts + random.normal(0, 2, N_ROWS)]).round(
        1
    )


def format_table(table):
    return "watts,room,water\n" + "".join(",".join(map(str, row)) + "\n" for row in table.tolist())


def test_spikes_that_the_target_follows_stay(make_file):
    table = draw_heater()
    rows = read_rows(TASK, make_file(format_table(table)), {})
    np.testing.assert_array_equal(rows.X, table[:, :2])
    assert not any(cell.n_gross for cell in rows.suspect_cells)


def test_spikes_of_two_features_that_the_target_ignores_are_named(make_file):
    table = draw_heater([])
    table[[100, 200, 300], :2] = [[65001, 64002], [63000, 65100], [64500, 63300]]
    rows = read_rows(TASK, make_file(format_table(table)), {})
    np.testing.assert_array_equal(rows.X, table[:, :2])
    named = [(cell.column, cell.value, cell.n_gross) for cell in rows.suspect_cells]
    assert named == [("watts", 65001, 3), ("room", 64002, 3)]
    assert "Training keeps them" in rows.notes[-1]


def test_spikes_of_a_class_stay(make_file):
    table = draw_heater().astype(object)
    table[:, 2] = np.where(table[:, 0] > 100, "heating", "idle")
    task = draft_task(COLUMNS, Target("water", ("heating", "idle")), "lda", 1e-6)
    assert read_rows(task, make_file(format_table(table)), {}).X[SPIKES, 0].min() > 1000


def test_spikes_of_one_constant_value_stay():
    watts, _, water = draw_heater().T
    watts[SPIKES] = 1500.0
    assert find_largest_real(watts, [water]) == np.inf


def test_overflow_code_above_real_spikes_is_clipped():
    watts, _, water = draw_heater().T
    watts[300] = 4294967295.0
    assert find_largest_real(watts, [water]) == watts[SPIKES].max()


@pytest.mark.parametrize("n_slips", [1, 2, 3, 6, 20])
def test_slips_in_the_newest_rows_gain_no_support_from_a_counter(n_slips):
    watts, room, _ = draw_heater([]).T
    watts[-n_slips:] *= 1000.0
    assert find_largest_real(watts, [room, np.arange(N_ROWS, dtype=float)]) <= 4.0


def test_repeated_line_of_codes_is_clipped():
    table = draw_heater([])
    table[SPIKES] = 65535.0
    assert find_largest_real(table[:, 0], [table[:, 1], table[:, 2]]) <= 4.0


def test_appended_rows_never_clip_spikes_that_were_kept():
    watts, _, water = draw_heater().T
    # Later, the water is often hot without the heater.
    water[200::2] = 90.0
    is_kept = [find_largest_real(watts[:n], [water[:n]]) == np.inf for n in range(100, N_ROWS)]
    assert all(is_kept)


def test_rows_that_an_earlier_release_shared_stay_clipped(make_file):
    rows = read_rows(TASK, mark_legacy(make_file(format_table(draw_heater()))), {})
    assert rows.X[:, 0].max() <= 4.0


def test_one_entry_confirms_a_column_with_its_future_values(make_file):
    table = draw_heater([])
    table[SPIKES, 0] = np.linspace(4100, 4900, len(SPIKES))
    [cell] = read_rows(TASK, make_file(format_table(table[:300])), {}).suspect_cells
    rows = read_rows(TASK, make_file(format_table(table)), dict([cell.confirmation]))
    np.testing.assert_array_equal(rows.X, table[:, :2])
    assert not rows.notes


def test_unknown_choice_for_outliers_is_refused(make_file):
    with pytest.raises(DataError, match="keep"):
        read_rows(TASK, make_file(format_table(draw_heater())), {"watts: outliers": "drop"})


@pytest.mark.parametrize("column", [0, 2])
@pytest.mark.parametrize("split_by", ["seed", "plan", "file"])
def test_test_rows_are_not_clipped(make_file, tmp_path, column, split_by):
    table = draw_heater([])
    table[5::25, column] = np.linspace(4100, 4900, 24)
    source = make_file(format_table(table))
    settings = {"source": source, "holdout": 0.5}
    if split_by == "plan":
        settings["plans"] = str(tmp_path / "plans.json")
    if split_by == "file":
        settings["test"] = source
    split = load_split(TASK, settings)
    expected = table if split_by == "file" else table[split.test.positions]
    np.testing.assert_array_equal(np.column_stack([split.test.X, split.test.y]), expected)
    assert expected.max() > 4000
    assert max(split.train.X.max(), split.train.y.max()) < 100


@pytest.mark.parametrize("column", [0, 2])
def test_overflow_code_in_a_test_row_fits_a_secure_sum(column):
    table = draw_heater([])
    model = fit_local_model(TASK, Rows(table[:, :2], table[:, 2]))
    table[7, column] = 9.9e37
    scores = compute_evaluation(TASK, model, Rows(table[:, :2], table[:, 2]))
    assert min(decode_wide(encode_wide([float(scores["left"])]))) > 1e50
    encode_wide([float(scores["squares"])])


def test_prediction_names_a_value_that_training_would_have_clipped(make_file):
    source = make_file(format_table(draw_heater([300])))
    model = fit_local_model(TASK, read_rows(TASK, source, {}))
    table = predict_table(Predictor.build([model]), source, "-", None)
    assert list(table.rows)
    [note] = [note for note in table.notes if "No prediction" in note]
    assert note.startswith(f"watts is {draw_heater([300])[300, 0]:.12g},")


def list_problems(model, X):
    return [each.position for each in LimitCheck(model, find_input_limits(model)).inspect(X)]


def test_prediction_is_silent_on_learned_spikes(make_file):
    rows = read_rows(TASK, make_file(format_table(draw_heater())), {})
    assert list_problems(fit_local_model(TASK, rows), rows.X) == []


def test_model_with_noise_names_a_value_far_beyond_its_rows():
    task = draft_private_task(TASK, 3.0)
    X = np.random.default_rng(0).normal(50.0, 5.0, (2000, 2))
    parts = train_privately_alone(task, Rows(X, X.sum(axis=1)), Random(0).randbytes)
    model = fit(task, parts["statistics"])
    assert list_problems(model, X) == []
    assert list_problems(model, np.array([[5050.0, 50.0]])) == [0]
