"""A distant value never ends an alarm, and costs a regression its answer only if it matters."""

import warnings
from dataclasses import replace

import numpy as np
import pandas as pd
import pytest

import chinwag
from peer.learning.encoded_dataset import InputConventions, Rows
from peer.learning.export.formats import load
from peer.learning.input_limits import INPUT_LIMITS, summarize_own_values
from peer.learning.learned_ranges import TARGET_DEVIATION
from peer.learning.stats.alarm_classes import ALARM_CLASSES, list_alarm_classes
from peer.tabular.refused_rows import RefusedRows
from peer.worker.jobs import fit_local_model
from peer.worker.predictor import PredictionRun, Predictor
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Settings, Target, Thresholds

OK = 0
ALARM = 1
COLUMNS = (Column("gas", True), Column("temp", True))


def draw_detector(alarm_share, n_rows=1500):
    rng = np.random.default_rng(0)
    y = (rng.random(n_rows) < alarm_share).astype(np.int64)
    gas = np.where(y, rng.normal(12, 3, n_rows), rng.normal(2, 0.7, n_rows))
    return Rows(np.column_stack([gas, rng.normal(21, 1, n_rows)]), y)


def train(kind, rows):
    classes = ("ok", "alarm") if rows.y.dtype.kind == "i" else ()
    options = {}
    if kind.startswith("boosted"):
        options = {"privacy": "sums", "updates": "batched", "thresholds": Thresholds(20, 3)}
        options["settings"] = Settings(size=20)
    return fit_local_model(draft_task(COLUMNS, Target("y", classes), kind, **options), rows)


def answer(predictor, *rows):
    """Return each row's value or None, and the positions of those that are marked as distant."""
    X = np.array(rows, dtype=float)
    run = PredictionRun(predictor, RefusedRows())
    [is_answered] = run.judge(range(len(X)), X)
    values = predictor.models[0].predict(X).tolist()
    kept = [value if is_kept else None for value, is_kept in zip(values, is_answered, strict=True)]
    return kept, sorted(run.refused.distant_lines)


@pytest.mark.parametrize("has_own_rows", [False, True])
@pytest.mark.parametrize("alarm_share", [0.02, 0.45])
@pytest.mark.parametrize(
    "kind", ["lda", "qda", "gaussian-nb", "logistic", "mlp-classifier", "boosted-classifier"]
)
def test_growing_fault_keeps_its_alarm(kind, alarm_share, has_own_rows):
    rows = draw_detector(alarm_share)
    model = train(kind, rows)
    own = summarize_own_values(model.task, rows) if has_own_rows else None
    predictor = Predictor.build([model], InputConventions({}, {}, own_values=own))
    values, distant = answer(predictor, [2, 21], [15, 21], [400, 21], [40_000, 21])
    assert values == [OK, ALARM, ALARM, ALARM]
    assert distant[-1] == 3
    assert distant[0] > 1
    # A code, and a distant value in a column that says nothing about the classes.
    assert answer(predictor, [99_999, 21], [15, 5000], [15, -5000]) == ([None] * 3, [])


@pytest.mark.parametrize(("alarm_share", "expected"), [(0.08, None), (0.3, None), (0.5, OK)])
def test_distant_value_never_shows_the_usual_class(alarm_share, expected):
    predictor = Predictor.build([train("lda", draw_detector(alarm_share))])
    assert answer(predictor, [-5000, 21])[0] == [expected]


def test_model_is_never_overridden():
    model = train("lda", draw_detector(0.08))
    deaf = replace(model, about=model.about | {"decision_offsets": [1e9, 0.0]})
    assert answer(Predictor.build([deaf]), [40_000, 21])[0] == [None]


@pytest.mark.parametrize(
    ("counts", "expected"),
    [
        ([55, 45], [0, 1]),
        ([70, 30], [1]),
        ([55, 0, 45], [0, 2]),
        ([100, 51, 49], [2]),
        ([33, 33, 34], []),
    ],
)
def test_classes_that_can_be_an_alarm(counts, expected):
    assert list_alarm_classes(np.array(counts, dtype=float)) == expected


def draw_power(temp_slope):
    rng = np.random.default_rng(0)
    X = np.column_stack([rng.normal(50, 10, 400), rng.normal(21, 1, 400)])
    return Rows(X, 2 * X[:, 0] + temp_slope * X[:, 1])


@pytest.mark.parametrize("kind", ["ridge", "linear-sgd"])
def test_target_deviation_is_stored(kind):
    rows = draw_power(0.0)
    assert train(kind, rows).about[TARGET_DEVIATION] == pytest.approx(rows.y.std(), rel=0.01)


@pytest.mark.parametrize(("slope", "is_answered"), [(0.0, True), (0.015, True), (0.025, False)])
def test_regression_answers_if_the_distant_value_hardly_matters(slope, is_answered):
    predictor = Predictor.build([train("ridge", draw_power(slope))])
    [value, code], distant = answer(predictor, [50, 121], [50, -127])
    assert (value is not None, distant, code) == (is_answered, [0] * is_answered, None)


@pytest.mark.parametrize(
    ("kind", "rows", "row"),
    [("lda", draw_detector(0.08), [40_000, 21]), ("ridge", draw_power(0.0), [50, 121])],
)
def test_older_model_withholds_every_distant_value(kind, rows, row):
    model = train(kind, rows)
    about = {k: v for k, v in model.about.items() if k not in (ALARM_CLASSES, TARGET_DEVIATION)}
    assert answer(Predictor.build([replace(model, about=about)]), row) == ([None], [])


def test_alarm_of_one_target_stands_without_the_other():
    rows = draw_detector(0.08)
    models = [train("lda", rows), train("ridge", Rows(rows.X, rows.X[:, 0]))]
    run = PredictionRun(Predictor.build(models), RefusedRows())
    masks = run.judge([1], np.array([[40_000.0, 21.0]]))
    assert [mask.item() for mask in masks] == [True, False]
    assert run.refused.lines == {1}


@pytest.mark.parametrize("kind", ["lda", "logistic"])
def test_fitted_estimator_warns_and_its_export_gives_the_verdict(kind, tmp_path):
    rows = draw_detector(0.08)
    frame = pd.DataFrame(rows.X, columns=["gas", "temp"])
    fitted = chinwag.GossipClassifier(kind).fit(frame, rows.y)
    fitted.export(tmp_path / "gas.npz")
    loaded = chinwag.load_model(tmp_path / "gas.npz")
    new = pd.DataFrame({"gas": [2, 40_000, 999, -5000], "temp": 21})
    with pytest.warns(UserWarning, match="gas"):
        assert len(fitted.predict(new)) == 4
    with pytest.raises(ValueError, match="gas") as raised:
        loaded.predict(new)
    assert raised.value.rows == [2, 3]
    with pytest.warns(UserWarning, match="beyond"):
        assert loaded.predict(new[:2]).tolist() == [OK, ALARM]
    with warnings.catch_warnings(action="ignore"):
        kept = chinwag.load_model(tmp_path / "gas.npz", keep_outliers=["gas"])
        assert kept.predict(new[:3]).tolist() == [OK, ALARM, ALARM]


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["ridge", "mlp-regressor"])
def test_export_of_a_simulated_secure_fit_carries_its_limits(kind, tmp_path):
    heat = pd.DataFrame({"heat": np.random.default_rng(0).uniform(0, 10, 300)})
    settings = {"auto_tune": True, "hidden": (8,)} if kind == "mlp-regressor" else None
    network = chinwag.Network.local(3, updates="batched")
    estimator = chinwag.GossipRegressor(kind, settings=settings, network=network, verbose=False)
    estimator.fit(heat, (heat.heat - 3).abs()).export(tmp_path / "gap.npz")
    assert list(load(tmp_path / "gap.npz").about[INPUT_LIMITS]) == ["heat"]
    with pytest.raises(ValueError, match="heat") as raised:
        chinwag.load_model(tmp_path / "gap.npz").predict(pd.DataFrame({"heat": [0, 12, 5000]}))
    assert raised.value.rows == [2]
