"""Four real daemons are provisioned twice, meet a bad batch, recover, and serve a pinned model."""

import json
import sys

import numpy as np
import pytest

from scenarios.testbed.devices import until

CREATION = ("task", "new", "pumps", "--target", "state", "--model", "logistic", "--privacy", "open")
WORN = {"flow": 60, "heat": 60}

REQUEST = """
import json, sys, urllib.error, urllib.request
url, token, body = sys.argv[1:]
request = urllib.request.Request(url, body.encode() or None, {"Authorization": "Bearer " + token})
try:
    response = urllib.request.urlopen(request)
except urllib.error.HTTPError as error:
    response = error
print(json.dumps([response.status, response.read().decode()]))
"""


def get_table(device):
    return device.home.with_suffix(".csv")


def format_rows(n_rows, seed, *, is_swapped=False):
    random = np.random.default_rng(seed)
    is_worn = random.integers(2, size=n_rows)
    values = random.normal(50, 2, (n_rows, 2)) + 10 * is_worn[:, None]
    labels = np.array(["ok", "worn"])[is_worn ^ is_swapped]
    return "".join(f"{a:.2f},{b:.2f},{c}\n" for (a, b), c in zip(values, labels, strict=True))


def run(device, *words):
    return device.chinwag(*words, "--json", timeout_s=400).json


def request(device, path, token=None, body=None):
    """Return the status and the text of the daemon's response."""
    control = json.loads((device.home / "control.json").read_text())
    words = [f"{control['url']}/api/v1{path}", token or control["token"]]
    words.append("" if body is None else json.dumps(body))
    return json.loads(device.host.run([sys.executable, "-c", REQUEST, *words]).stdout)


def set_up(device, *words):
    options = ("--data", str(get_table(device)), "--name", device.host.name, "--mine", "--yes")
    return run(device, "setup", *words, *options)


def wait(*devices):
    return [
        device.chinwag("task", "wait", "pumps", "--devices", "4", timeout_s=700)
        for device in devices
    ]


def predict(device, *options):
    """Return the prediction for a worn pump, and the version that the command names."""
    source = device.home.with_suffix(".new.csv")
    source.write_text("flow,heat\n60,60\n")
    target = device.home.with_suffix(".out.csv")
    target.unlink(missing_ok=True)
    result = run(device, "predict", str(source), "--task", "pumps", "-o", str(target), *options)
    return target.read_text().split()[1].split(",")[2], result.get("model_version")


@pytest.fixture(scope="module")
def fleet(group):
    _, devices = group(4)
    for seed, device in enumerate(devices):
        get_table(device).write_text("flow,heat,state\n" + format_rows(100, seed))
    first, *others = devices
    results = [set_up(first, "--devices", "3") for _ in range(2)]
    assert [each["changed"] for each in results] == [True, False]
    assert results[0]["invite"]["link"] == results[1]["invite"]["link"]
    assert "histogram" not in json.dumps(results)
    for device in others:
        assert set_up(device, results[0]["invite"]["link"])["changed"]
    assert run(first, *CREATION, "--yes")["changed"]
    for device in others:
        until(lambda d=device: d.status()["tasks"], device.read_log_tail)
    wait(*devices)
    yield devices, results[0]["invite"]["link"]
    for device in devices:
        device.chinwag("stop", code=None)


def test_second_run_of_the_script_changes_nothing(fleet):
    (first, second, *_), link = fleet
    again = set_up(first, "--devices", "3")
    assert (again["changed"], again["invite"]) == (False, None)
    assert run(first, "invite", "--list")["invites"] == []
    assert not set_up(second, link)["changed"]
    assert not run(first, *CREATION, "--yes")["changed"]
    assert not run(second, *CREATION, "--yes")["changed"]
    assert "task revise" in first.chinwag(*CREATION, "--alpha", "5", "--yes", code=4).err
    assert len(first.status()["tasks"]) == 1
    allowing = ("allow", second.host.name, "--yes")
    assert [run(first, *allowing)["changed"] for _ in range(2)] == [True, False]
    assert run(first, *allowing, "--trees")["changed"]


def test_prediction_token_allows_nothing_else(fleet):
    (device, *_), _ = fleet
    token = run(device, "model", "token", "pumps")["token"]
    status, text = request(device, "/predict/pumps", token, {"rows": [WORN, {}]})
    first, second = json.loads(text)["rows"]
    assert (status, first["variant"], first["now"]["answer"]) == (200, "shared", "worn")
    assert "alone" not in first
    assert second["refusal"]
    assert "alone" in json.loads(request(device, "/predict/pumps", None, {"values": WORN})[1])
    assert request(device, "/predict/pumps", token)[0] == 401
    assert request(device, "/models/pumps/version", token, {"version": 1})[0] == 401
    assert request(device, "/predict/other", token, {"values": WORN})[0] == 403
    run(device, "model", "token", "pumps", "--renew")
    assert request(device, "/predict/pumps", token, {"values": WORN})[0] == 401


def test_bad_batch_is_held_back_until_it_is_corrected(fleet):
    (healthy, *_, faulty), _ = fleet
    sound = get_table(faulty).read_text()
    get_table(faulty).write_text(sound + format_rows(1500, 9, is_swapped=True))
    _, waited = wait(faulty, healthy)
    assert f"The rows of {faulty.host.name} have changed" in waited.err
    held = run(healthy, "model", "history")["held"]
    assert predict(healthy) == predict(healthy, "--use", "shared") == ("worn", held)
    assert [item["kind"] for item in run(healthy, "inbox")["items"]] == ["model"]
    answer = json.loads(request(healthy, "/predict/pumps", None, {"values": WORN})[1])
    assert (answer["now"]["answer"], answer["model_version"]) == ("worn", held)

    get_table(faulty).write_text(sound + format_rows(1500, 9))
    wait(faulty, healthy)
    assert predict(healthy, "--use", "shared") == ("worn", None)
    assert not run(healthy, "inbox")["items"]


def test_pin_outlasts_a_restart_and_ends_without_the_daemon(fleet):
    (device, *_), _ = fleet
    run(device, "model", "use", "pumps", "--version", "1")
    device.chinwag("model", "use", "pumps", "--version", "99", code=2)
    device.chinwag("stop")
    assert predict(device) == ("worn", 1)
    exported = run(device, "model", "export", "pumps", "-o", str(device.home.with_suffix(".npz")))
    assert json.loads(device.home.with_suffix(".json").read_text())["model_version"] == 1
    assert exported["model_version"] == 1
    assert set_up(device)["changed"]
    assert device.status()["tasks"][0]["served"]["version"] == 1
    device.chinwag("stop")
    run(device, "model", "use", "pumps", "--latest")
    assert predict(device) == ("worn", None)
