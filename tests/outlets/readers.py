"""The reader of each outlet of a device, who sees nothing but that outlet.

Some outlets follow the log. The others are given the log as a file, or the row `Pump.sent`.
"""

import csv
import io
import json
import warnings
from datetime import datetime

import pandas as pd
import pytest

import chinwag
from peer.cli.models import input_stream
from peer.text.errors import ControlError

from .device import until
from .faults import INPUTS, Reading, judge

MAX_AGE_S = 900


def read_table(pump, table, notes):
    """Judge the second row of a table of predictions. Only the notes about that row count."""
    rows = list(csv.DictReader(io.StringIO(table)))
    if len(rows) < 2:
        return Reading(None, notes)
    # The table repeats the row, so one dead sensor shows beside the answer.
    missing = [name for name in INPUTS if not rows[1][name][:1].isdigit()]
    shown = missing if len(missing) < len(INPUTS) else None
    return judge(pump, rows[1]["prediction"] or None, "line 3 of " in notes or shown)


def cut_log(pump):
    """Return the log's header, its first row and its last one, or all of a shorter file."""
    lines = pump.path.read_bytes().splitlines(keepends=True)
    return lines[:2] + lines[2:][-1:]


def predict_file(device):
    path = device.pump.path.with_name("new.csv")
    path.unlink(missing_ok=True)
    if device.pump.path.exists():
        path.write_bytes(b"".join(cut_log(device.pump)))
    ran = device.run("predict", path, "--task", "newest")
    return read_table(device.pump, ran.out, ran.err)


def predict_stream(device):
    lines = cut_log(device.pump)
    batches = [*((line, False) for line in lines), (b"", True)]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(input_stream, "read_batches", lambda: iter(batches))
        ran = device.run("predict", "-", "--task", "newest")
    return read_table(device.pump, ran.out, ran.err)


def predict_in_python(device, convert):
    """Pass a frame to a loaded model. `convert` reads its cells."""
    frame = convert(pd.DataFrame([device.pump.sent]))
    model = chinwag.load_model("newest", home=device.home.path)
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        try:
            [answer] = model.predict(frame)
        except ValueError as error:
            return Reading(None, error)
    # Other threads and the garbage collector can warn at the same time.
    problems = [each for each in caught if each.filename == __file__]
    # The caller has made the NaN, and knows of it while another input is there.
    missing = _parse_numbers(pd.DataFrame([device.pump.sent])).isna().sum(axis=1).item()
    return judge(device.pump, answer, problems or 0 < missing < len(INPUTS))


def _parse_numbers(frame):
    return frame.apply(pd.to_numeric, errors="coerce").astype(float)


def ask_rest_api(device):
    try:
        response = device.control.post("/predict/newest", {"values": device.pump.sent})
    except ControlError as error:
        return Reading(None, error)
    return judge(device.pump, response["now"]["answer"], response["imputed"])


def read_mqtt(device):
    return _judge_payload(device, device.read_retained("newest"))


def ask_over_mqtt(device):
    device.read_retained("asked", "model")
    device.heard.pop("asked/prediction", None)
    device.client.publish("asked/rows", json.dumps(device.pump.sent))
    payload = until(lambda: device.heard.get("asked/prediction"))
    return _judge_payload(device, json.loads(payload))


def _judge_payload(device, payload):
    assert device.pump.path.name not in json.dumps(payload)
    problem = payload.get("error") or payload["is_imputed"] or payload["is_doubtful"]
    return judge(device.pump, payload["answer"], problem)


def read_published_forecast(device):
    device.await_forecasts()
    payload = device.read_retained("outlook")
    if payload["answer"] is None:
        return Reading(None, payload["error"])
    return _judge_forecast(device.pump, payload["time"], payload["is_stale"])


def print_forecast(device):
    ran = device.run("forecast", "outlook")
    if ran.code:
        return Reading(None, ran.err)
    first = next(csv.DictReader(io.StringIO(ran.out)))
    return _judge_forecast(device.pump, first["time"], "stale" in ran.err)


def _judge_forecast(pump, start, is_stale):
    """A forecast is right if it continues the last temperature, and that is recent."""
    gap_s = datetime.fromisoformat(start).timestamp() - pump.read_at
    is_right = 0 < gap_s <= MAX_AGE_S and pump.now - pump.read_at < MAX_AGE_S
    return Reading(is_right, is_stale)


def wait_for_task(device):
    """Success claims that the model covers the log, which the device must then be able to read."""
    ran = device.run("--json", "task", "wait", "newest", "--timeout", "60s")
    [task] = [each for each in device.control.get("/status")["tasks"] if each["name"] == "newest"]
    if ran.code:
        assert ran.code == 1, ran.err
        assert task["served"]["own_rows"] != "current"
        return Reading(None, ran.err)
    return Reading(device.pump.is_log_intact())


READERS = {
    "predict-file": predict_file,
    "predict-stream": predict_stream,
    "load-model-numbers": lambda device: predict_in_python(device, _parse_numbers),
    "load-model-texts": lambda device: predict_in_python(device, lambda frame: frame),
    "rest": ask_rest_api,
    "mqtt": read_mqtt,
    "mqtt-listen": ask_over_mqtt,
    "mqtt-forecast": read_published_forecast,
    "forecast": print_forecast,
    "task-wait": wait_for_task,
}
