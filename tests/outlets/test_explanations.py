"""Every interface explains the served model, and only to its owner."""

import io
import json
import shlex
import time
import urllib.error
import urllib.request

import numpy as np
import pandas as pd
import pytest

import chinwag
from peer.text.errors import ControlError, Exit
from protocol.membership.identity import found_network

from .device import Device, until

pytestmark = pytest.mark.slow

ROW = {"temperature": 1.0, "visitors": 50, "noise": 0.5}


def draw_rows(n_rows, seed):
    """Return rows whose target rises on both cold and hot days, which a linear model misses."""
    random = np.random.default_rng(seed)
    rows = pd.DataFrame({"temperature": random.uniform(0, 30, n_rows).round(1)})
    rows["visitors"] = random.integers(0, 100, n_rows)
    rows["noise"] = random.random(n_rows).round(3)
    energy = 0.4 * (rows.temperature - 15) ** 2 + 0.3 * rows.visitors + random.normal(0, 2, n_rows)
    return rows.assign(energy=energy.round(1))


@pytest.fixture(scope="module")
def device(tmp_path_factory):
    folder = tmp_path_factory.mktemp("explanations")
    device = Device(folder / "pi", found_network(b"r" * 32, b"a" * 32, b"p" * 32, time.time()))
    device.table = folder / "rows.csv"
    draw_rows(400, 0).to_csv(device.table, index=False)
    device.start()
    try:
        device.type_in("task", "new", "heat", "--data", device.table, "--target", "energy", "--yes")
        until(lambda: device.run("predict", device.table).code == 0)
        device.type_in("model", "use", "heat", "auto")
        yield device
    finally:
        device.stop()


def test_status_and_evaluate_rank_the_columns_of_the_served_model(device, tmp_path):
    draw_rows(700, 1).to_csv(tmp_path / "test.csv", index=False)
    [status] = device.control.get("/status")["tasks"]
    evaluated = json.loads(device.type_in("--json", "evaluate", tmp_path / "test.csv").out)
    for found in (status, evaluated):
        assert found["importance"]["temperature"] > 0.8
        assert found["importance"]["noise"] == 0.0
        low, high = found["importance_intervals"]["temperature"]
        assert 0.0 < low < found["importance"]["temperature"] < high
    lines = device.type_in("evaluate", tmp_path / "test.csv").out.splitlines()
    assert [line.split()[0] for line in lines[-2:]] == ["temperature", "visitors"]
    assert json.loads(device.type_in("--json", "evaluate", device.table).out)["importance"] is None


def test_command_route_and_python_agree(device, tmp_path):
    pd.DataFrame([ROW, dict.fromkeys(ROW, "ERR")]).to_csv(tmp_path / "new.csv", index=False)
    answer = device.control.post("/predict/heat", {"values": ROW, "explain": True})
    found = answer["explanation"]
    assert found["value"] == pytest.approx(answer["now"]["answer"])
    assert found["average"] + sum(found["contributions"].values()) == pytest.approx(found["value"])
    assert next(iter(found["contributions"])) == "temperature"
    assert "explanation" not in device.control.post("/predict/heat", {"values": ROW})

    written = pd.read_csv(io.StringIO(device.run("predict", tmp_path / "new.csv", "--explain").out))
    assert written.scale[0] == found["scale"] == "value"
    assert written.average[0] == pytest.approx(found["average"])
    for name, contribution in found["contributions"].items():
        assert written[f"contribution_{name}"][0] == pytest.approx(contribution)
    assert written.loc[1, "prediction":].isna().all()

    with pytest.warns(UserWarning, match="."):
        model = chinwag.load_model("heat", home=device.home.path)
    [in_python] = model.explain(pd.DataFrame([ROW]), pd.read_csv(device.table))
    assert in_python.contributions == pytest.approx(found["contributions"], abs=3.0)


def test_token_model_file_and_list_get_no_explanation(device, tmp_path):
    token = json.loads(device.type_in("--json", "model", "token", "heat").out)["token"]
    url = json.loads(device.home.control.read_text())["url"] + "/api/v1/predict/heat"
    body = json.dumps({"values": ROW, "explain": True}).encode()
    request = urllib.request.Request(url, body, {"Authorization": f"Bearer {token}"})
    with pytest.raises(urllib.error.HTTPError) as raised:
        urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request)
    raised.value.close()
    assert raised.value.code == 403

    device.type_in("model", "export", "heat", "-o", tmp_path / "model.npz")
    ran = device.run("predict", device.table, "--model", tmp_path / "model.npz", "--explain")
    assert ran.code == Exit.USAGE
    with pytest.raises(ControlError) as refused:
        device.control.post("/predict/heat", {"rows": [ROW], "explain": True})
    assert refused.value.exit == Exit.USAGE


def test_model_card_describes_the_exported_variant_alone(device, tmp_path):
    cards = {}
    for variant in ("auto", "shared"):
        device.type_in("model", "export", "heat", "--use", variant, "-o", tmp_path / "model.npz")
        cards[variant] = json.loads((tmp_path / "model.json").read_text())
        page = (tmp_path / "model.html").read_text().lower()
        assert page.index(cards[variant]["verdict"][0]) < page.index("<table")
    report = device.control.get("/models/heat/report")["scores"]
    for variant, rival in (("auto", "alone"), ("shared", "local")):
        expected = [report[name]["r2"]["value"] for name in (variant, rival, "baseline")]
        scores = [cards[variant]["scores"][name] for name in ("now", "alone", "baseline")]
        assert scores == pytest.approx(expected)
    assert cards["auto"]["importance"]["temperature"] > 0.8
    assert cards["shared"].get("importance", {}).get("temperature", 0.0) == 0.0


def test_advice_of_validate_creates_a_task_that_can_be_validated(device, tmp_path):
    rows = draw_rows(200, 2).assign(energy=lambda rows: np.where(rows.energy > 40, "high", "low"))
    rows.to_csv(tmp_path / "risk.csv", index=False)
    options = "--target energy --drop noise --model logistic --privacy open --yes"
    device.type_in("task", "new", "risk", "--data", tmp_path / "risk.csv", *options.split())
    assert device.run("validate", "risk").code == Exit.REFUSED
    advice = device.control.get("/models/risk/validation")["next"]
    device.type_in(*shlex.split(advice)[1:], "--yes")
    cards = {card["name"]: card for card in device.control.get("/tasks")["tasks"]}
    assert cards["risk-validated"]["columns"] == cards["risk"]["columns"]
    assert device.control.get("/models/risk-validated/validation")["state"] == "waiting"
