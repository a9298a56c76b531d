"""Tests of the prediction form and of single-row predictions."""

from __future__ import annotations

import numpy as np
import pytest

from peer.core.model_jobs import Serving
from peer.learning.errors import DataError
from peer.learning.local_statistics import compute_statistics, converge_locally
from peer.learning.models import fit
from peer.learning.training.local_baseline import fit_local_baseline
from peer.tabular.loader import read_rows
from peer.worker.dataset_split import DatasetSplit
from peer.worker.prediction import RowPredictor
from peer.worker.served_answers import predict_last_row, predict_values
from peer.worker.serving import ModelServer
from protocol.cards.tasks import Column
from protocol.model_registry import KINDS, MODELS
from tests.feature_arrays import read_manual_row, read_to_predict

TEXTS = (
    Column("ward: Surgery", False, source="ward", texts=("Surgery",)),
    Column("ward: other", False, source="ward", texts=("Birth", "Surgery"), is_other=True),
)
DATES = (
    Column("came: monday", True, source="came", part="monday"),
    Column("came: day-sin", True, source="came", part="day-sin"),
)


def make_rows_and_statistics(task, source):
    rows = read_rows(task, source, {})
    return rows, compute_statistics(task, rows) | {"starter": np.array(1.0)}


def serve(task, statistics, train=None, test=None, baseline=None, weights=None):
    servers = {}
    if test is not None and task.has_target:
        servers[0] = ModelServer(DatasetSplit(train, train, test), fit_local=None)
    predictor = RowPredictor(task, train, {0: baseline}, servers)
    return predictor.serve(predictor.fit_models(statistics, weights), Serving())


def test_form_has_one_field_per_source_column_with_typical_values(make_task, make_file):
    task = make_task((Column("temp", True, unit="°C"), *TEXTS, *DATES))
    lines = [
        f"{k},{'Surgery' if k < 12 else 'Birth' if k < 18 else 'Eyes'},2026-12-{k + 1:02} 08:00,{'yes' if k % 2 else 'no'}"
        for k in range(19)
    ]
    rows, statistics = make_rows_and_statistics(
        task, make_file("temp,ward,came,fault\n" + "\n".join(lines))
    )
    temp, ward, came = serve(task, statistics, rows).form.columns
    assert (temp.name, temp.kind, temp.unit, temp.low, temp.high, temp.usual) == (
        "temp",
        "number",
        "°C",
        0,
        18,
        9,
    )
    assert temp.histogram == [1] * 17 + [2]
    assert temp.is_whole
    assert (ward.kind, ward.texts, ward.usual) == ("text", ["Surgery", "Birth"], "Surgery")
    assert (came.name, came.kind) == ("came", "moment")


def test_entered_row_is_encoded_like_file_row(make_task, make_file):
    task = make_task((Column("temp", True), *TEXTS, *DATES))
    file = make_file("temp;ward;came\n3,5;surgery ;2026-12-14T06:00\n;Eyes;\n")
    X, notes = read_manual_row(task, {"temp": 3.5, "ward": "surgery ", "came": "2026-12-14T06:00"})
    assert X.tolist() == [[3.5, 1, 0, 1, 1]]
    assert notes == []
    nothing, notes = read_manual_row(task, {"ward": "Eyes", "temp": "warm"})
    assert notes[0] == "temp: warm is not a number and counts as missing (1 row)."
    assert np.array_equal(
        np.concatenate([X, nothing]), read_to_predict(task, file, {})[0], equal_nan=True
    )


def test_unknown_column_and_out_of_range_value_are_rejected(make_task):
    task = make_task((Column("temp", False, low=0.0, high=100.0),))
    with pytest.raises(DataError, match="has no column 'tmep'"):
        read_manual_row(task, {"tmep": 1})
    with pytest.raises(DataError, match="temp is 120, outside the task's range 0 to 100"):
        read_manual_row(task, {"temp": 120})


def test_classifier_returns_federated_and_baseline_probabilities(make_task, make_file):
    task = make_task(("temp",), classes=("cold", "warm", "hot"))
    here, mine = make_rows_and_statistics(
        task, make_file("temp,fault\n" + "1,cold\n3,cold\n11,warm\n13,warm\n" * 5)
    )
    _, others = make_rows_and_statistics(
        task, make_file("temp,fault\n" + "21,hot\n23,hot\n11,warm\n13,warm\n" * 5, "others.csv")
    )
    pooled = {name: (mine[name] + others[name]) / 2 for name in mine}
    result = predict_values(serve(task, pooled, here, baseline=fit(task, mine)), {"temp": 22})
    assert (result.alone.answer, result.now.answer) == ("warm", "hot")
    assert result.alone.chances["hot"] == 0
    assert result.now.chances["hot"] > 0.99
    assert sum(result.now.chances.values()) == pytest.approx(1)


def test_regressor_returns_error_margin(make_task, make_file):
    task = make_task(("temp",), target="gas", model="ridge")
    rows, statistics = make_rows_and_statistics(
        task, make_file("temp,gas\n" + "\n".join(f"{k},{2 * k}" for k in range(20)))
    )
    test = read_rows(
        task,
        make_file("temp,gas\n" + "\n".join(f"{k},{2 * k + k % 11}" for k in range(11)), "test.csv"),
        {},
    )
    result = predict_values(serve(task, statistics, rows, test), {"temp": 50})
    assert result.now.answer == pytest.approx(100, abs=0.01)
    assert result.now.margin == pytest.approx(8, abs=0.01)
    assert result.alone is None
    assert (
        predict_values(serve(task, statistics, rows, test.take(np.arange(3))), {}).now.margin
        is None
    )


def test_model_is_cached_for_unchanged_statistics(make_task, make_file):
    task = make_task(("temp",))
    _, statistics = make_rows_and_statistics(
        task, make_file("temp,fault\n1,no\n2,yes\n3,no\n4,yes\n")
    )
    predictor = RowPredictor(task)
    model = predictor.fit_models(statistics, None)
    assert (
        predictor.fit_models({name: np.array(value) for name, value in statistics.items()}, None)
        is model
    )
    assert predictor.fit_models(statistics | {"rows": np.array(8.0)}, None) is not model


def test_transformer_returns_named_outputs(make_task, make_file):
    task = make_task(("color",), model="categories")
    rows, statistics = make_rows_and_statistics(task, make_file("color,x\ngreen,1\nred,2\nred,3\n"))
    model = serve(task, statistics, rows)
    assert model.form.columns[0].texts == ["green", "red"]
    assert predict_values(model, {"color": "red"}).now.made == {
        "color_green": 0,
        "color_red": 1,
    }


# MLPs take seconds to train.
@pytest.mark.parametrize("model", [model for model in MODELS if not model.startswith("mlp")])
def test_every_model_family_predicts_entered_row(make_task, make_file, model):
    task = make_task(("temp", "rpm"), model=model)
    words = ("low", "high") if KINDS[model].has_texts else (0, 5)
    labels = ("no", "yes") if task.is_classification else (2, 3)
    lines = [f"{words[k % 2]},{words[k // 2 % 2]},{labels[(k + (k > 37)) % 2]}" for k in range(40)]
    rows = read_rows(task, make_file("temp,rpm,fault\n" + "\n".join(lines)), {})
    statistics = (
        converge_locally(task, rows) if "centres" in task.parts else compute_statistics(task, rows)
    )
    statistics = {**statistics, "starter": np.array(1.0)}
    weights = fit_local_baseline(task, rows, statistics) if "weights" in task.parts else None
    shared = serve(task, statistics, rows, rows, weights=weights)
    assert [column.name for column in shared.form.columns] == [
        "temp",
        "rpm",
    ]
    result = predict_values(shared, {"temp": words[1], "rpm": words[0]}).now
    if task.has_target:
        assert result.answer == ("yes" if task.is_classification else pytest.approx(3, abs=0.3))
    else:
        assert (
            result.answer in (0, 1, 2, 3, 4, 5, 6, 7)
            if KINDS[model].does == "clusters"
            else result.made
        )


def test_last_complete_row_of_file_is_predicted(make_task, make_file):
    task = make_task(("temp",), target="gas", model="ridge")
    _, statistics = make_rows_and_statistics(
        task, make_file("temp,gas\n" + "\n".join(f"{k},{2 * k}" for k in range(20)))
    )
    model = serve(task, statistics)
    file = make_file("temp,gas\n1,2\n30,\n4", "log.csv")
    assert predict_last_row(model, file, {}, is_growing=True).row.now.answer == pytest.approx(
        60, abs=0.01
    )
    assert predict_last_row(
        model, make_file("temp,gas\n30,1\n4,", "now.csv"), {}, is_growing=False
    ).row.now.answer == pytest.approx(8, abs=0.01)
    with pytest.raises(DataError):
        predict_last_row(model, make_file("temp,gas\n", "empty.csv"), {}, is_growing=False)
