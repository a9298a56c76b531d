"""Predictions for a task with several targets, from the worker to the MQTT payload."""

from functools import partial

import pytest
from sklearn.linear_model import Ridge
from sklearn.metrics import r2_score

from peer.core.model_jobs import ExportModel, PredictRow, Serving
from peer.daemon.serving_warning import add_serving_warning
from peer.learning.errors import DataError
from peer.learning.models import fit
from peer.relay.home_assistant import build_discovery_messages
from peer.relay.prediction_messages import format_prediction
from peer.relay.published_tasks import PublishedTask
from peer.worker.dataset_split import DatasetSplit
from peer.worker.jobs import fit_local_model
from peer.worker.prediction import RowPredictor
from peer.worker.serving import ModelServer

from ..learning.multi_model_tasks.test_submodels import (
    AUTO,
    EXTRA,
    draw_site,
    label_site,
    make_task,
    train_cohort,
)


def test_other_targets_are_published_when_the_first_has_no_model():
    task = make_task(extra_targets=EXTRA)
    statistics = train_cohort(task, [label_site(task, k, [False, True, True]) for k in range(3)])
    predictor = RowPredictor(task)
    shared = predictor.fit_models(statistics, None)
    query = PredictRow({"a": 200, "b": 400, "c": 300})
    payload = format_prediction(predictor.run(query, Serving(), shared))
    assert payload["answer"] is None
    assert {name: each["answer"] for name, each in payload["targets"].items()} == {
        "ill": "yes",
        "z": pytest.approx(-3, abs=0.01),
    }
    with pytest.raises(DataError, match="no model for 'y'"):
        predictor.run(ExportModel("json", "unused", {}), Serving(), shared)


def test_target_name_is_escaped_in_its_sensor_template():
    card = {
        "id": "1",
        "name": "t",
        "model": "ridge",
        "classes": [],
        "target": "y",
        "extra_targets": ["'}"],
    }
    config = build_discovery_messages("2", "laptop", PublishedTask(**card, grant=None), "topic")[
        "homeassistant/sensor/chinwag_2_1/prediction_2/config"
    ]
    assert r".get('\U00000027\U0000007d', {})" in config["value_template"]


@pytest.mark.parametrize("other_rule", [0, 1])
def test_device_whose_cluster_is_dissolved_serves_a_model_that_fits_it(other_rule):
    task = make_task(**AUTO)
    sites = [draw_site(task, k, k % 2 * other_rule) for k in range(5)]
    own, new = sites[1], draw_site(task, 9, other_rule, count=500)
    shared = fit(task, train_cohort(task, sites), rows=own)
    split = DatasetSplit(own, own, new)
    server = ModelServer(split, partial(fit_local_model, shared.task), has_clusters=True)
    served = server.select(shared, {"use": "shared"})
    alone = Ridge().fit(own.X, own.y).score(new.X, new.y)
    assert r2_score(new.y, served.predict(new.X)) > alone - 0.02
    assert (served is shared) == (other_rule == 0)
    status = {"serving": {"use": "shared"}, "notice": None}
    status = add_serving_warning(status | {"assessment": server.assess(shared, is_settled=True)})
    assert status["serving"]["use"] == served.about.get("variant", "shared")
