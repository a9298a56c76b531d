"""Publications from logs that arrive in batches, hold error codes, are pivoted or run backwards."""

import json
from datetime import UTC, datetime
from random import Random

import pytest

from peer.relay.prediction_messages import REFUSED, format_withdrawal

from .device import run_device, until
from .faults import INTERVAL_S, judge

pytestmark = pytest.mark.slow

HOUR_S = 3600


@pytest.fixture(scope="module")
def device(tmp_path_factory):
    with run_device(tmp_path_factory.mktemp("deliveries")) as running:
        yield running


def format_time(at):
    return datetime.fromtimestamp(at, UTC).isoformat()


def draw_flows(count):
    """Return readings whose last one is 80, which means a power of 240."""
    random = Random(0)
    return [round(random.gauss(50, 10), 2) for _ in range(count - 1)] + [80]


def publish(device, name, text, *options):
    """Publish a regression on a new file. Return the command's warnings and the first payload."""
    path = device.pump.path.with_name(f"{name}.csv")
    path.write_text(text)
    words = ("--data", path, "--target", "power", "--model", "ridge", "--yes")
    device.type_in("task", "new", name, *words, *options)
    warnings = device.type_in("publish", name, "--topic", name).err
    return warnings, until(lambda: device.read_retained(name))


@pytest.mark.parametrize(
    ("code", "is_withdrawn"), [("-1270", True), ("ERR", True), ("-999", False), ("<5", False)]
)
def test_error_code_is_withdrawn_or_flagged_without_its_value(device, code, is_withdrawn):
    pump = device.pump
    pump.change()
    pump.append(pump.readings | {"temp": code, "power": ""})
    device.heard.pop("asked/prediction", None)
    device.client.publish("asked/rows", json.dumps(pump.sent))
    asked = json.loads(until(lambda: device.heard.get("asked/prediction")))
    for payload in (device.read_retained("newest"), asked):
        if is_withdrawn:
            assert payload == format_withdrawal(REFUSED)
            continue
        assert payload["is_doubtful"] is True
        assert payload.keys() <= {
            "answer",
            "margin",
            "is_imputed",
            "is_doubtful",
            "is_distant",
            "variant",
            "epoch",
        }
    pump.recover()
    assert device.read_retained("newest")["is_doubtful"] is False


def test_blank_value_is_imputed_but_not_doubtful(device):
    pump = device.pump
    pump.change()
    pump.append(pump.readings | {"temp": ""})
    payload = device.read_retained("newest")
    assert (payload["is_imputed"], payload["is_doubtful"]) == (True, False)
    assert payload["margin"] > 30  # The temperature adds up to 45 to either side of the mean.


def test_hourly_batches_keep_the_prediction_until_they_stop(device):
    pump = device.pump
    for _ in range(4):
        pump.now += HOUR_S - INTERVAL_S
        pump.recover()
        answer = device.read_retained("newest")["answer"]
        assert judge(pump, answer).is_right
    pump.now += 3 * HOUR_S
    assert device.read_retained("newest")["answer"] == answer
    pump.now += 4 * HOUR_S
    assert device.read_retained("newest")["answer"] is None


@pytest.mark.parametrize("age_h", [0, 48])
def test_falling_log_publishes_its_newest_row_or_says_that_it_is_stale(device, age_h):
    newest_at = device.pump.now - age_h * HOUR_S
    rows = [
        f"{format_time(newest_at - 600 * age)},{flow},{3 * flow:.2f}\n"
        for age, flow in enumerate(reversed(draw_flows(300)))
    ]
    text = "time,flow,power\n" + "".join(rows)
    warnings, payload = publish(device, f"falling-{age_h}", text, "--drop", "time")
    assert payload["answer"] == (None if age_h else pytest.approx(240, abs=2))
    assert (f"{datetime.fromtimestamp(newest_at):%Y-%m-%d %H:%M}" in warnings) == bool(age_h)


@pytest.mark.parametrize("silent", ["", "level", "level flow"])
def test_pivoted_sensor_that_has_died_counts_as_missing(device, silent):
    lines = ["sensor,state,time\n"]
    for age, flow in zip(range(599, -1, -1), draw_flows(600), strict=True):
        readings = {"level": age % 7, "flow": flow, "power": round(3 * flow, 2)}
        for second, (name, value) in enumerate(readings.items()):
            if name not in silent.split() or age > 20:
                lines.append(
                    f"{name},{value},{format_time(device.pump.now - 600 * age + second)}\n"
                )
    options = ("--pivot", "sensor,time,state", "--drop", "time")
    _, payload = publish(device, f"pivot-{len(silent)}", "".join(lines), *options)
    assert (payload["answer"] is None) == ("flow" in silent)
    assert payload.get("is_imputed", True) == bool(silent)
