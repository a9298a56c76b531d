"""Predictions for a task with several targets, from the worker to the MQTT payload."""

import pytest

from peer.core.model_jobs import ExportModel, PredictRow, Serving
from peer.learning.errors import DataError
from peer.relay.home_assistant import build_discovery_messages
from peer.relay.prediction_publisher import _format_prediction
from peer.worker.multi_target_prediction import MultiTargetPredictor
from peer.worker.prediction import RowPredictor
from protocol.cards.multi_model_tasks import list_target_tasks

from ..learning.multi_model_tasks.test_submodels import EXTRA, label_site, make_task, train_cohort


def test_other_targets_are_published_when_the_first_has_no_model():
    task = make_task(extra_targets=EXTRA)
    statistics = train_cohort(task, [label_site(task, k, [False, True, True]) for k in range(3)])
    predictor = MultiTargetPredictor(task, None, list(map(RowPredictor, list_target_tasks(task))))
    query = PredictRow({"a": 200, "b": 400, "c": 300})
    payload = _format_prediction(predictor.run_job(query, Serving(), statistics, None))
    assert payload["answer"] is None
    assert {name: each["answer"] for name, each in payload["targets"].items()} == {
        "ill": "yes",
        "z": pytest.approx(-3, abs=0.01),
    }
    with pytest.raises(DataError, match="no model for 'y'"):
        predictor.run_job(ExportModel("json", "unused", {}), Serving(), statistics, None)


def test_target_name_is_escaped_in_its_sensor_template():
    card = {
        "id": "1",
        "name": "t",
        "model": "ridge",
        "classes": [],
        "target": "y",
        "extra_targets": ["'}"],
    }
    config = build_discovery_messages("2", "laptop", card, "topic")[
        "homeassistant/sensor/chinwag_2_1/prediction_2/config"
    ]
    assert r".get('\U00000027\U0000007d', {})" in config["value_template"]
