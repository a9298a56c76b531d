"""A sensor's failure reaches the log of its feed, so that a published prediction is withdrawn."""

import json

import pytest

from peer.feeds.mqtt_rows import RowAssembler
from peer.feeds.reading_log import ReadingLog
from peer.feeds.storage import FeedState, MqttSettings
from peer.home.mqtt_settings import BrokerSettings
from peer.tabular.loader import PredictionInput, open_to_predict, read_rows
from peer.tabular.series.newest_row import find_newest_row
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target

START = 1_767_225_600.0
TASK = draft_task((Column("temp", False),), Target("power", ()), "ridge", name="load")


def assemble(messages, every_s=None):
    """Return the rows that result from one message every ten seconds, and a silence."""
    broker = BrokerSettings("mqtt://127.0.0.1:1")
    settings = MqttSettings(broker=broker, topics=("home/+",), every_s=every_s, max_bytes=2**20)
    assembler = RowAssembler(settings, FeedState(), START)
    for k, (topic, payload) in enumerate(messages):
        text = payload if isinstance(payload, str) else json.dumps(payload)
        assembler.add(f"home/{topic}", text.encode(), START + 10 * k)
    for k in range(len(messages), len(messages) + 30):
        assembler.close_period(START + 10 * k)
    return list(assembler.pending)


@pytest.mark.parametrize(
    ("payloads", "cells"),
    [
        (["20", "unavailable", "Unknown", "21", "nan"], ["20", "unavailable", "21", "unavailable"]),
        (["20 C", "unavailable"], ["20", "unavailable"]),
        ([{"t": 20}, {"t": None}], ["20", "unavailable"]),
        ([{"t": 20}, {"t": "unknown", "h": 50}], ["20", "unavailable"]),
        ([{"dht": {"t": 20}}, {"dht": None}], ["20", "unavailable"]),
        ([{"t": 20}, {"t": None, "h": 50}], ["20", None]),
        ([{"t": 20}, {"h": None}, ""], ["20"]),
        (["unavailable", "20"], ["20"]),
        (["ON", "unavailable"], ["ON"]),
    ],
)
def test_failure_of_a_numeric_sensor_is_recorded_once(payloads, cells):
    rows = assemble([("s", payload) for payload in payloads])
    [column] = rows[0].keys() - {"time"}
    assert [row.get(column) for row in rows] == cells


@pytest.mark.parametrize("every_s", [None, 60])
@pytest.mark.parametrize(
    ("last", "has_failed"),
    [
        ([("temp", "unavailable")], True),
        ([("temp", "unavailable"), ("power", "60")], True),
        ([("temp", "unavailable"), ("temp", "20")], False),
        ([("power", "unavailable")], False),
    ],
)
def test_failed_input_withdraws_the_prediction(tmp_path, every_s, last, has_failed):
    readings = [("power", "60"), ("temp", "20")] * 10
    path = tmp_path / "log.csv"
    ReadingLog(path, 2**20).append(assemble(readings + last, every_s))
    reader = PredictionInput(TASK, open_to_predict(TASK, str(path), {}), {})
    newest = find_newest_row(TASK, reader)
    assert (newest.has_failed or newest.is_blank) == has_failed


def test_failure_adds_no_training_row(tmp_path):
    readings = [("temp", "20"), ("power", "60")] * 30
    failures = [("temp", "unavailable"), ("power", "unavailable")]
    path = tmp_path / "log.csv"
    rows = assemble(readings + failures, 60)
    ReadingLog(path, 2**20).append(rows)
    assert len(read_rows(TASK, str(path), {})) == len(rows) - 1 == 10
