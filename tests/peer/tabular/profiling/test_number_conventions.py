"""Real values that look like missing-value codes, and codes that lie near real values."""

from collections.abc import Callable
from dataclasses import dataclass, replace

import numpy as np
import pytest

from peer.learning.export.formats import load, serialize_model
from peer.tabular.encoding.training_reading import inherit_reading
from peer.tabular.entered_rows import open_entered_rows
from peer.tabular.loader import open_to_predict, read_rows
from peer.tabular.refused_rows import RefusedRows
from peer.text.user_messages import get_options
from peer.worker.jobs import fit_local_model
from peer.worker.predictor import PredictionRun, Predictor
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target
from tests.feature_arrays import read_manual_row, read_to_predict

TASK = draft_task((Column("x", True),), Target("y", ()), "ridge")

MISSING = "missing, with a note"
WITHHELD = "no prediction"
NOTED = "a number, with a note"
NUMBER = "a number, without a note"

Distribution = Callable[[np.random.Generator, int], np.ndarray]


def normal(mean, deviation):
    return lambda rng, size: rng.normal(mean, deviation, size)


def uniform(low, high):
    return lambda rng, size: rng.uniform(low, high, size)


def skewed(median, sigma):
    return lambda rng, size: np.sign(median) * rng.lognormal(np.log(abs(median)), sigma, size)


@dataclass(frozen=True)
class Case:
    """A cell of a new row. `other_share` is the share of all rows that follow `other`."""

    own: Distribution
    cell: float
    reading: str
    other: Distribution | None = None
    other_share: float = 0.5


PRESSURE = normal(130, 20)
LIGHT = uniform(20, 150)
HEAVY = uniform(20, 1400)

CASES = {
    # Codes that lie near real values.
    "blood pressure": Case(PRESSURE, 999, WITHHELD),
    "blood pressure, another code": Case(PRESSURE, 777, WITHHELD),
    "blood pressure, negative code": Case(PRESSURE, -99, WITHHELD),
    "cholesterol": Case(normal(210, 42), 999, WITHHELD),
    "narrow column at 400": Case(normal(400, 30), 999, WITHHELD),
    "birth weight": Case(normal(3400, 450), 9999, WITHHELD),
    "temperature": Case(normal(10, 6), -99.9, WITHHELD),
    "end of a register's scale": Case(normal(10, 6), -32768, WITHHELD),
    "end of a scale in tenths": Case(normal(10, 6), -3276.8, WITHHELD),
    "long code": Case(normal(10, 6), -9999.9, MISSING),
    "depth": Case(normal(-210, 42), -999, MISSING),
    "signal strength": Case(normal(-70, 8), -200, WITHHELD),
    "mild right skew": Case(skewed(60, 0.4), 999, WITHHELD),
    "mild left skew": Case(skewed(-60, 0.4), -999, MISSING),
    "sites that differ a little": Case(PRESSURE, 999, WITHHELD, normal(170, 25)),
    "code at eight deviations": Case(normal(350, 80), 999, NOTED),
    "negative code beside a wide site": Case(LIGHT, -999, MISSING, HEAVY),
    "larger code beside a wide site": Case(LIGHT, 99999, WITHHELD, HEAVY),
    # Real values that look like codes.
    "within the own values": Case(HEAVY, 999, NUMBER),
    "just beyond the own values": Case(uniform(20, 900), 999, NUMBER),
    "air pressure": Case(normal(1013, 7), 999, NUMBER),
    "negative, within the own values": Case(uniform(-1500, 1500), -999, NUMBER),
    "long right tail": Case(skewed(500, 1.0), 999, NUMBER),
    "long left tail": Case(skewed(-500, 1.0), -999, NUMBER),
    "the heavy site of two": Case(HEAVY, 999, NUMBER, LIGHT),
    "the light site of two": Case(LIGHT, 999, NOTED, HEAVY),
    "few heavy rows elsewhere": Case(LIGHT, 999, NOTED, uniform(700, 1400), 0.02),
    "few heavy rows here": Case(HEAVY, 999, NOTED, LIGHT, 0.99),
    "a colder site": Case(uniform(-20, 5), -200, NOTED, uniform(-260, -100)),
    "a site with the other sign": Case(LIGHT, -999, NOTED, uniform(-1400, -20)),
    "no code": Case(LIGHT, 1001, NUMBER, HEAVY),
}


def format_table(values):
    return "x,y\n" + "".join(f"{value:.12g},{k % 5}\n" for k, value in enumerate(values))


def train(make_file, case, n_rows, task=TASK):
    """Return a model of all sites' rows, and the conventions of the first site."""
    rng = np.random.default_rng(0)
    own = case.own(rng, n_rows).round(2)
    n_others = round(n_rows * case.other_share / (1.0 - case.other_share))
    others = (case.other or case.own)(rng, n_others).round(2)
    rows = read_rows(task, make_file(format_table(own)), {}, keep_outliers=True)
    pooled = np.concatenate([own, others])
    labels = np.arange(len(pooled)) % 5.0
    model = fit_local_model(task, replace(rows, X=pooled[:, None], y=labels, positions=None))
    model.about["peers"] = 2
    return model, rows.conventions


def classify(value, notes, refused, cell):
    notes = [note for note in notes if note.startswith(f"x: {cell:g} ")]
    if np.isnan(value):
        assert "counts as missing" in notes[0]
        return MISSING
    if refused.lines:
        return WITHHELD
    assert value == cell
    if not notes:
        return NUMBER
    assert [get_options(note).get("map") for note in notes] == [f"x:{cell:g}=NA"]
    return NOTED


def read_everywhere(make_file, model, conventions, cell):
    """Return the readings of a cell in a file and in an entered row, before the model's limits are
    applied. An array must be read alike, but gets no note on a number.
    """
    predictor = Predictor.build([model], conventions)
    source = make_file(format_table([cell]), "new.csv")
    tables = [open_to_predict(model.task, source, predictor.mapping)]
    tables += open_entered_rows(model.task, [{"x": cell}], predictor.training)
    readings = set()
    for table in tables:
        run = PredictionRun(predictor, RefusedRows())
        reader = run.open(table)
        [(_, X)] = reader.encode_blocks()
        readings.add(classify(X.item(), reader.list_notes(), run.refused, cell))
    run = PredictionRun(predictor, RefusedRows())
    X, notes = run.remove_codes([1], np.array([[float(cell)]]))
    of_array = classify(X.item(), notes, run.refused, cell)
    assert {of_array} == {NUMBER if each == NOTED else each for each in readings}
    return readings


@pytest.mark.parametrize("n_rows", [60, 1500, 12_000])
@pytest.mark.parametrize("name", CASES)
def test_reading_does_not_depend_on_the_number_of_rows(make_file, name, n_rows):
    case = CASES[name]
    model, conventions = train(make_file, case, n_rows)
    assert read_everywhere(make_file, model, conventions, case.cell) == {case.reading}


@pytest.mark.parametrize("kind", ["rff-ridge", "boosted-regressor"])
@pytest.mark.parametrize(
    ("name", "reading"),
    [
        ("blood pressure", NOTED),
        ("the light site of two", NOTED),
        ("larger code beside a wide site", WITHHELD),
        ("air pressure", NUMBER),
    ],
)
def test_model_without_a_deviation_allows_ten_times_the_mean(make_file, kind, name, reading):
    secure = {"privacy": "sums", "updates": "batched"} if kind.startswith("boosted") else {}
    task = draft_task((Column("x", False),), TASK.target, kind, **secure)
    case = CASES[name]
    model, conventions = train(make_file, case, 200, task)
    assert read_everywhere(make_file, model, conventions, case.cell) == {reading}


def test_file_without_number_formats_withholds_a_distant_code(make_file, tmp_path):
    model, _ = train(make_file, CASES["blood pressure"], 1500)
    path = tmp_path / "model.npz"
    path.write_bytes(serialize_model(model, "npz", model.describe(), None))
    assert read_everywhere(make_file, load(path), None, 999) == {WITHHELD}


@pytest.mark.parametrize(
    ("name", "meaning", "expected"),
    [("the light site of two", "NA", np.nan), ("blood pressure", "999", 999)],
)
def test_advised_mapping_chooses_the_other_reading(make_file, name, meaning, expected):
    case = CASES[name]
    model, _ = train(make_file, case, 200)
    owner = {"x:999": meaning}
    own = case.own(np.random.default_rng(0), 200).round(2)
    conventions = read_rows(TASK, make_file(format_table(own)), owner).conventions
    source = make_file(format_table([999]), "new.csv")
    X, table = read_to_predict(TASK, source, *inherit_reading(owner, conventions, model))
    np.testing.assert_array_equal(X, [[expected]])
    assert not table.notes
    # An entered row and a model file have only the conventions.
    X, _ = read_manual_row(TASK, {"x": 999}, *inherit_reading({}, conventions, model))
    np.testing.assert_array_equal(X, [[expected]])


def test_repeated_code_in_a_long_file_is_not_imputed(make_file):
    model, conventions = train(make_file, CASES["blood pressure"], 200)
    source = make_file(format_table([*range(100, 160), 999, 999, 999, -999]), "new.csv")
    # The last row has no input left.
    for keeps, refused in (((), {62, 63, 64, 65}), (["x"], {65})):
        predictor = Predictor.build([model], conventions).keep_outliers(keeps)
        run = PredictionRun(predictor, RefusedRows())
        [predicted] = run.predict_blocks(run.open(open_to_predict(TASK, source, {})))
        np.testing.assert_array_equal(predicted.X[-2:, 0], [999, np.nan])
        assert run.refused.lines == refused


def test_code_is_withheld_in_the_unit_of_the_file(make_file):
    task = draft_task((Column("x", True, unit="kg"),), TASK.target, "ridge")
    unit = {"x: unit": "g"}
    rows = read_rows(task, make_file(format_table(range(60, 100))), unit)
    predictor = Predictor.build([fit_local_model(task, rows)], rows.conventions, unit)
    run = PredictionRun(replace(predictor, limits={}), RefusedRows())
    table = open_to_predict(task, make_file(format_table([80, 999, 1001]), "new.csv"), unit)
    list(run.predict_blocks(run.open(table)))
    assert run.refused.lines == {3}


def test_code_between_other_values_of_a_long_file_is_counted(make_file):
    model, conventions = train(make_file, CASES["the light site of two"], 200)
    source = make_file(format_table([*range(1001, 1400), 50, 51] * 4 + [999, 999]), "new.csv")
    _, table = read_to_predict(TASK, source, *inherit_reading({}, conventions, model))
    [note] = table.notes
    assert "read as a number (2 cells)" in note


def test_ordinary_value_in_another_unit_draws_no_note(make_file):
    task = draft_task((Column("x", True, unit="kg"),), TASK.target, "ridge")
    training = make_file("x,y\n" + "".join(f"{grams} g,1\n" for grams in range(503, 1500, 10)))
    unit = {"x: unit": "g"}
    rows = read_rows(task, training, unit)
    mapping, training = inherit_reading(unit, rows.conventions, fit_local_model(task, rows))
    X, table = read_to_predict(task, make_file("x,y\n999 g,1\n", "new.csv"), mapping, training)
    assert X[0, 0] == pytest.approx(0.999)
    assert table.notes == ("x was converted from g to kg.",)


def test_end_of_a_scale_is_predicted_on_request(make_file):
    model, conventions = train(make_file, CASES["temperature"], 200)
    predictor = Predictor.build([model], conventions).keep_outliers(["x"])
    source = make_file(format_table([-32768]), "new.csv")
    run = PredictionRun(predictor, RefusedRows())
    [predicted] = run.predict_blocks(run.open(open_to_predict(TASK, source, {})))
    assert predicted.X.item() == -32768
    assert not run.refused.lines
