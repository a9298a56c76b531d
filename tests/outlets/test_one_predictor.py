"""Every interface gives the same values and verdicts for generated valid and invalid rows."""

import csv
import io
import json
import time
import urllib.error
import urllib.request
import warnings
from contextlib import ExitStack

import numpy as np
import pandas as pd
import pytest

import chinwag
from peer.cli.models import input_stream
from peer.client.models import load_served_model
from peer.home.served_files import ServedFile
from peer.worker.served_answers import predict_last_row
from peer.worker.served_model import read_served_model
from protocol.membership.identity import found_network
from tests.peer.relay.mosquitto import Mosquitto

from .device import Device, PublishingDevice, _issue_identity, until

pytestmark = pytest.mark.slow

INPUTS = ["gas", "temp", "room"]
KINDS = {
    "lda": "--target state --drop power",
    "logistic": "--target state --drop power --privacy open",
    "mlp-classifier": "--target state --drop power --privacy open",
    "ridge": "--target power --drop state",
    "linear-sgd": "--target power --drop state --privacy open",
}
TREES = {
    "boosted-classifier": "--target state --drop power",
    "boosted-regressor": "--target power --drop state",
}
ODD_CELLS = {
    "gas": ["40000", "-5000", "999", "99999", "-999", "", "6O", "<1"],
    "temp": ["45", "5000", "-127", "-9999", "", "NA"],
    "room": ["attic", "", "HALL"],
}


def draw_rows(n_rows, seed):
    rng = np.random.default_rng(seed)
    is_alarm = rng.random(n_rows) < 0.15
    gas = np.where(is_alarm, rng.normal(12, 2, n_rows), rng.normal(3, 0.7, n_rows)).round(2)
    columns = {
        "gas": gas,
        "temp": rng.normal(21, 1, n_rows).round(2),
        "room": rng.choice(["hall", "cellar"], n_rows),
        "state": np.where(is_alarm, "alarm", "ok"),
        "power": (5 * gas + rng.normal(0, 0.1, n_rows)).round(2),
    }
    return pd.DataFrame(columns).astype(str)


def draw_new_rows():
    """Return sound rows, each odd cell alone, some pairs of them, and a row without inputs."""
    rng = np.random.default_rng(1)
    cells = [(name, cell) for name, each in ODD_CELLS.items() for cell in each]
    pairs = [dict(cells[k] for k in rng.choice(len(cells), 2)) for _ in range(6)]
    changes = [*[{}] * 5, *(dict([each]) for each in cells), *pairs, dict.fromkeys(INPUTS, "")]
    rows = draw_rows(len(changes), 2)
    for position, change in enumerate(changes):
        rows.loc[position, list(change)] = list(change.values())
    return rows


@pytest.fixture(scope="module")
def device(tmp_path_factory):
    folder = tmp_path_factory.mktemp("predictor")
    with ExitStack() as stack:
        broker = Mosquitto(folder)
        stack.callback(broker.kill)
        founder = found_network(b"r" * 32, b"a" * 32, b"p" * 32, time.time())
        device = PublishingDevice(folder / "pi", founder)
        device.founder = founder
        device.table = folder / "rows.csv"
        draw_rows(400, 0).to_csv(device.table, index=False)
        device.subscribe(broker)
        stack.callback(device.client.loop_stop)
        device.start()
        stack.callback(device.stop)
        device.type_in("relay", "use", broker.url)
        yield device


def create_task(device, name, kind):
    options = ["--data", device.table, "--model", kind, "--yes", *(KINDS | TREES)[kind].split()]
    device.type_in("task", "new", name, *options)
    until(lambda: device.run("predict", device.table, "--task", name).code == 0)


def post(device, token, path, body):
    url = json.loads(device.home.control.read_text())["url"] + f"/api/v1/predict/{path}"
    request = urllib.request.Request(url, body, {"Authorization": f"Bearer {token}"})
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as response:
        return response.read().decode("utf-8-sig")


def ask_over_mqtt(device, task, values):
    device.heard.pop(f"{task}/prediction", None)
    device.client.publish(f"{task}/rows", json.dumps(values))
    return json.loads(until(lambda: device.heard.get(f"{task}/prediction")))


def normalize(answer):
    if answer in ("", None, "ok", "alarm"):
        return answer or None
    return float(answer)


def read_table(text):
    return [row["prediction"] for row in csv.DictReader(io.StringIO(text))]


def predict_in_python(model, frame):
    answers = np.full(len(frame), None)
    is_answered = np.ones(len(frame), dtype=bool)
    with warnings.catch_warnings(action="ignore"):
        with pytest.raises(ValueError, match="No prediction") as raised:
            model.predict(frame)
        is_answered[raised.value.rows] = False
        answers[is_answered] = model.predict(frame[is_answered])
    return answers.tolist()


@pytest.mark.parametrize("kind", KINDS)
def test_every_interface_gives_the_same_values_and_verdicts(device, kind, tmp_path, monkeypatch):
    create_task(device, kind, kind)
    device.type_in("model", "use", kind, "auto" if kind in ("lda", "ridge") else "local")
    compare_interfaces(device, kind, tmp_path, monkeypatch)


def compare_interfaces(device, kind, tmp_path, monkeypatch):
    device.type_in("publish", kind, "--topic", kind, "--listen")
    token = json.loads(device.type_in("--json", "model", "token", kind).out)["token"]
    new = draw_new_rows()
    rows = new[INPUTS].to_dict("records")
    path = tmp_path / "new.csv"
    new.to_csv(path, index=False)
    exported = tmp_path / "model.npz"
    device.type_in("model", "export", kind, "-o", exported)
    batches = [*((line, False) for line in path.read_bytes().splitlines(True)), (b"", True)]
    monkeypatch.setattr(input_stream, "read_batches", lambda: iter(batches))
    singles = [device.control.post(f"/predict/{kind}", {"values": row}) for row in rows]
    listed = device.control.post(f"/predict/{kind}", {"rows": rows})["rows"]
    for_token = json.loads(post(device, token, kind, json.dumps({"rows": rows}).encode()))["rows"]
    until(lambda: device.heard.get(f"{kind}/model"))
    payloads = [ask_over_mqtt(device, kind, row) for row in rows]
    stored = load_served_model(device.home.path, kind)
    served = read_served_model(ServedFile(device.home.path, stored.task_id), stored.task)
    newest = []
    for position in range(len(new) - 1):
        pd.concat([new[:5], new[position : position + 1]]).to_csv(tmp_path / "log.csv", index=False)
        predicted = predict_last_row(served, str(tmp_path / "log.csv"), {}, is_growing=False)
        newest.append(predicted.row.now.answer)
    with warnings.catch_warnings(action="ignore"):
        loaded = chinwag.load_model(kind, home=device.home.path)

    expected = [each["now"]["answer"] for each in singles]
    found = {
        "file": read_table(device.run("predict", path, "--task", kind).out),
        "stream": read_table(device.run("predict", "-", "--task", kind).out),
        "model file": read_table(device.run("predict", path, "--model", exported).out),
        "list": [each["now"]["answer"] for each in listed],
        "token": [each["now"]["answer"] for each in for_token],
        "upload": read_table(post(device, token, f"{kind}/file?name=new.csv", path.read_bytes())),
        "mqtt": [each["answer"] for each in payloads],
        "newest row": [*newest, None],
        "load_model": predict_in_python(loaded, new),
        "loaded file": predict_in_python(chinwag.load_model(exported), new),
    }
    for interface, answers in found.items():
        assert list(map(normalize, answers)) == pytest.approx(expected), interface

    for field in ("imputed", "has_inputs", "is_doubtful", "is_distant", "variant", "epoch"):
        assert [each[field] for each in listed] == [each[field] for each in singles], field
    assert [each["notes"] for each in listed[:15]] == [each["notes"] for each in singles[:15]]
    assert [each["refusal"] is not None for each in listed] == [a is None for a in expected]
    names = {(each["variant"], each["epoch"]) for each in (singles[0], for_token[0], payloads[0])}
    assert names == {(loaded.model_variant_, loaded.model_epoch_)}
    assert loaded.model_variant_ != "shared"
    scored = json.loads(device.type_in("--json", "evaluate", path, "--task", kind).out)
    assert (scored["refused"], scored["rows"]) == (
        expected.count(None),
        len(new) - expected.count(None),
    )

    by_cell = dict(zip(((row["gas"], row["temp"]) for row in rows), singles, strict=True))
    [growing] = [each for (gas, _), each in list(by_cell.items())[:13] if gas == "40000"]
    assert growing["now"]["answer"] == (
        "alarm" if "--target state" in (KINDS | TREES)[kind] else None
    )
    assert None not in expected[:5]
    assert any(each["is_distant"] for each in singles)
    assert all(each["refusal"] for (gas, _), each in by_cell.items() if gas in ("99999", "6O"))


def test_every_interface_gives_the_same_columns_of_a_transformer(device, tmp_path):
    options = ["--data", device.table, "--model", "pca", "--drop=state", "--drop=power", "--yes"]
    device.type_in("task", "new", "pca", *options)
    until(lambda: device.run("predict", device.table, "--task", "pca").code == 0)
    token = json.loads(device.type_in("--json", "model", "token", "pca").out)["token"]
    new = draw_new_rows()[INPUTS]
    rows = new.to_dict("records")
    path = tmp_path / "new.csv"
    new.to_csv(path, index=False)
    exported = tmp_path / "model.npz"
    device.type_in("model", "export", "pca", "-o", exported)

    def read_columns(text):
        table = pd.read_csv(io.StringIO(text), skip_blank_lines=False)
        return table.drop(columns=INPUTS).to_numpy(float)

    def collect(answers):
        return pd.DataFrame([each["now"]["made"] or {} for each in answers]).to_numpy(float)

    # A line without any cell is left out of a file's output.
    rows = rows[:-1]
    expected = collect(device.control.post("/predict/pca", {"values": row}) for row in rows)
    is_answered = ~np.isnan(expected).all(axis=1)
    assert is_answered[:5].all()
    assert not is_answered.all()
    found = {
        "list": collect(device.control.post("/predict/pca", {"rows": rows})["rows"]),
        "file": read_columns(device.run("predict", path, "--task", "pca").out),
        "model file": read_columns(device.run("predict", path, "--model", exported).out),
        "upload": read_columns(post(device, token, "pca/file?name=new.csv", path.read_bytes())),
    }
    for interface, columns in found.items():
        np.testing.assert_allclose(columns, expected, atol=1e-6, err_msg=interface)
    with warnings.catch_warnings(action="ignore"):
        model = chinwag.load_model(exported)
        with pytest.raises(ValueError, match="No prediction") as raised:
            model.transform(new[:-1])
        assert raised.value.rows == np.flatnonzero(~is_answered).tolist()
        transformed = model.transform(new[:-1][is_answered])
    np.testing.assert_allclose(transformed, expected[is_answered], atol=1e-6)


def test_local_model_is_no_substitute_once_the_network_has_another_device(device, tmp_path):
    """The tests of a lone device must come first, because this adds another."""
    create_task(device, "waiting", "lda")
    device.type_in("publish", "waiting", "--topic", "waiting", "--listen")
    token = json.loads(device.type_in("--json", "model", "token", "waiting").out)["token"]
    body = json.dumps({"values": {"gas": 3}}).encode()
    assert json.loads(post(device, token, "waiting", body))["variant"] == "local"
    export = ["--json", "model", "export", "waiting", "-o", tmp_path / "model.npz"]
    assert json.loads(device.type_in(*export).out)["variant"] == "local"

    addresses = device.control.get("/status")["addresses"]
    partner = Device(tmp_path / "laptop", _issue_identity(device.founder), addresses)
    partner.start()
    try:
        until(lambda: "waiting" in partner.run("task", "list").out)
        with pytest.raises(urllib.error.HTTPError, match="409") as raised:
            post(device, token, "waiting", body)
        raised.value.close()
        until(lambda: device.heard.get("waiting/model"))
        assert ask_over_mqtt(device, "waiting", {"gas": 3})["answer"] is None
        assert device.run(*export).code == 1
        assert device.run(*export, "--use", "local").code == 0
        assert device.control.post("/predict/waiting", {"values": {"gas": 3}})["now"]["answer"]
        device.type_in("model", "use", "waiting", "local")
        assert json.loads(post(device, token, "waiting", body))["variant"] == "local"
    finally:
        partner.stop()


@pytest.fixture(scope="module")
def partners(device, tmp_path_factory):
    """Two further devices, because trees need secure aggregation."""
    folder = tmp_path_factory.mktemp("partners")
    addresses = device.control.get("/status")["addresses"]
    partners = []
    with ExitStack() as stack:
        for seed, name in enumerate(("nas", "desk"), 3):
            identity = _issue_identity(device.founder, bytes([seed]))
            partner = Device(folder / name, identity, addresses)
            partner.table = folder / f"{name}.csv"
            draw_rows(200, seed).to_csv(partner.table, index=False)
            partner.start()
            stack.callback(partner.stop)
            addresses = [*addresses, *partner.control.get("/status")["addresses"]]
            partners.append(partner)
        until(lambda: all("desk" in each.run("peers").out for each in (device, partners[0])))
        yield partners


@pytest.mark.full_run
@pytest.mark.parametrize("kind", TREES)
def test_every_interface_gives_the_same_values_of_trees(
    device, partners, kind, tmp_path, monkeypatch
):
    create_task(device, kind, kind)
    for partner in partners:
        until(lambda partner=partner: kind in partner.run("task", "list").out)
        partner.type_in("task", "accept", kind, "--data", partner.table, "--yes")
    device.type_in("task", "wait", kind)
    device.type_in("model", "use", kind, "local")
    compare_interfaces(device, kind, tmp_path, monkeypatch)
