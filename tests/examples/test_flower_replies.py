"""The shortcuts with which replies are built and compared give the same results as Flower's own
code.
"""

import numpy as np
import pytest
from flwr.app import Array, ArrayRecord, Message, MetricRecord, RecordDict

from chinwag.custom_models.flower_apps import adaptations
from chinwag.custom_models.flower_apps.local_node import create_server_context
from chinwag.custom_models.flower_apps.project import Project
from chinwag.custom_models.flower_apps.replies import (
    SplitReply,
    build_array,
    build_mean_replies,
    hash_messages,
)
from peer.text.errors import ControlError


@pytest.mark.parametrize(
    "tensor",
    [
        np.array(1.5),
        np.zeros((0, 3), "f4"),
        np.arange(6, dtype="f2").reshape(2, 3),
        np.arange(9)[::2],
    ],
)
def test_built_array_equals_flowers(tensor):
    assert build_array(tensor) == Array(tensor)


@pytest.mark.parametrize("index", [0, 1500, 2999])
def test_digest_of_messages_changes_with_any_value(tmp_path, index):
    create_server_context(Project(tmp_path, "", None, {}, {}))
    weights = np.ones(3000, "f4")
    changed = weights.copy()
    changed[index] = np.nextafter(changed[index], np.float32(2))
    digests = [
        hash_messages([Message(RecordDict({"arrays": ArrayRecord([values])}), 2, "train")])
        for values in (weights, weights, changed)
    ]
    assert digests[0] == digests[1] != digests[2]


def test_mean_reply_keeps_the_order_of_the_metrics():
    metrics = MetricRecord({"loss": 2.0, "accuracy": 0.5, "num-examples": 4})
    reply = SplitReply.from_content(RecordDict({"metrics": metrics}), "num-examples")
    [mean] = build_mean_replies(reply.description, np.array(reply.weigh_numbers()), [], 1)
    assert list(mean["metrics"].items()) == list(metrics.items())


def test_masked_description_has_the_bytes_that_released_peers_send():
    content = RecordDict(
        {
            "arrays": ArrayRecord([np.zeros(2, "<f4")]),
            "metrics": MetricRecord({"loss": 2.0, "num-examples": 4}),
        }
    )
    description = SplitReply.from_content(content, "num-examples").description
    assert (
        description.encode()
        == b'[[["arrays","0","<f4",[2]]],[["metrics","loss",null]],["metrics","num-examples",null]]'
    )


def test_open_metrics_are_too_small_to_carry_weights():
    content = RecordDict({"metrics": MetricRecord({"num-examples": 4, "weights": [0.5] * 5000})})
    with pytest.raises(ControlError, match="the limit is 16,384"):
        SplitReply.from_content(content, "num-examples", has_open_metrics=True)


def test_another_version_of_flower_is_refused(monkeypatch):
    adaptations.check_flower_version()
    monkeypatch.setattr("flwr.__version__", "1.470.0")
    with pytest.raises(ControlError, match=r"1\.470\.0 is installed"):
        adaptations.check_flower_version()
