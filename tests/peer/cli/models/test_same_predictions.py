"""The same raw rows get the same predictions from every interface, for every model and task option,
on three real daemons.
"""

import io
import json
import os
import queue
import time
import warnings
from contextlib import redirect_stderr, redirect_stdout
from types import SimpleNamespace
from unittest.mock import patch

import numpy as np
import paho.mqtt.client as mqtt
import pandas as pd
import pytest

import chinwag as api
from peer.cli import main
from peer.drafting.feature_matrix import COLUMNS, list_modes
from peer.home.served_files import ServedFile
from peer.local_api.api_client import Control, quote_segment
from peer.text.errors import ControlError
from protocol.model_registry import KINDS
from tests.peer.relay.mosquitto import Mosquitto

from ..conftest import CommandResult
from .test_validate import start_sites

pytestmark = pytest.mark.slow

OPEN = ["--privacy", "open"]
SECURE = ["--updates", "immediate"]
NOISY = [
    "--epsilon",
    "3",
    "--range",
    "weight=30:130",
    "--range",
    "height=130:210",
    "--range",
    "days=0:40",
]
NOISY += ["--class", "no,yes", "--category", "ward=east,west"]
BMI = ["--define", "bmi = weight / (height / 100)^2"]

OPTIONS = {
    # name: (model, options of the task, options of every device)
    "Plain": ("lda", SECURE, []),
    "Automatic clusters": ("lda", [*OPEN, "--clusters", "auto"], []),
    "Declared clusters": ("lda", [*OPEN, "--clusters", "north,south"], ["--cluster", "north"]),
    "Several targets": ("lda", [*OPEN, "--target", "days"], []),
    "Optional columns": ("lda", [*OPEN, "--optional-columns"], []),
    "Robust rounds": ("logistic", ["--protocol", "robust"], []),
    "Shared scores": ("lda", [*OPEN, "--evaluate"], []),
    "Proposed categories": ("lda", [*OPEN, "--propose"], []),
    "Sample weights": ("lda", [*OPEN, "--drop", "days"], ["--sample-weight", "days"]),
    "Balanced training": ("boosted-classifier", [*SECURE, "--balance-classes"], []),
    "Noise": ("lda", NOISY, []),
    "Dropped sources": ("ridge", [*OPEN, *BMI, "--drop", "weight", "--drop", "height"], []),
    "Personalized": ("lda", OPEN, ["--use", "personalized"]),
    "Threshold": ("lda", OPEN, ["--threshold", "0.2"]),
}


def make_table(seed, n_rows):
    rng = np.random.default_rng(seed)
    rows = pd.DataFrame(
        {
            "weight": rng.normal(78, 12, n_rows).round(1),
            "height": rng.normal(172, 9, n_rows).round(1),
        }
    )
    rows["ward"] = rng.choice(["east", "west"], n_rows)
    rows["days"] = (rows.weight / 8 + rng.uniform(0, 9, n_rows)).round(1)
    rows["ill"] = np.where(rows.weight + rng.normal(0, 8, n_rows) > 80, "yes", "no")
    return rows


def run_command(*words):
    streams = [io.TextIOWrapper(io.BytesIO(), "utf-8", write_through=True) for _ in range(2)]
    with redirect_stdout(streams[0]), redirect_stderr(streams[1]):
        code = main(list(map(str, words)))
    return CommandResult(int(code), *(stream.buffer.getvalue().decode() for stream in streams))


@pytest.fixture(scope="module")
def network(tmp_path_factory):
    folder = tmp_path_factory.mktemp("sites")
    broker = Mosquitto(folder)
    try:
        with start_sites(run_command, folder, [make_table(seed, 120) for seed in range(3)]) as (
            peers,
            sites,
        ):
            sites[0]("relay", "use", broker.url)
            yield SimpleNamespace(peers=peers, sites=sites, home=peers[0].home, broker=broker)
    finally:
        broker.kill()


def wait_for_task(site, name, condition):
    deadline = time.monotonic() + 120
    while True:
        tasks = [task for task in site("status", "--json").json["tasks"] if task["name"] == name]
        if tasks and condition(tasks[0]):
            return
        assert time.monotonic() < deadline, tasks
        time.sleep(0.1)


def train(network, name, model, options, own_options):
    author, *others = network.sites
    target = {"classifies": ["--target", "ill"], "estimates": ["--target", "days"]}.get(
        KINDS[model].does, []
    )
    rounds = ["--rounds", "3"] if KINDS[model].is_boosted else []
    author("task", "new", name, "--model", model, *target, *rounds, *options, *own_options, "--yes")
    for site in others:
        wait_for_task(site, name, bool)
        site("task", "accept", name, *own_options, "--yes")
    wait_for_task(
        author,
        name,
        lambda task: (
            task["peers"] == 3 and task["is_settled"] and (task["now"] is not None or not target)
        ),
    )


def ask_broker(network, name, records):
    network.sites[0]("publish", name, "--listen")
    grants = Control.of(network.home).get("/grants")["grants"]
    (topic,) = [grant["publish"]["topic"] for grant in grants if grant["name"] == name]
    messages = queue.Queue()
    client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2)
    client.on_message = lambda _client, _data, message: messages.put(message.payload)
    client.connect("127.0.0.1", network.broker.port)
    client.loop_start()
    try:
        client.subscribe(f"{topic}/available")
        assert messages.get(timeout=30) == b"online"
        client.subscribe(f"{topic}/prediction")
        for record in records:
            client.publish(f"{topic}/rows", json.dumps(record))
        return [json.loads(messages.get(timeout=30)) for _ in records]
    finally:
        client.disconnect()
        client.loop_stop()


def read_answer(answer):
    if answer.get("chances"):
        return [answer["answer"] == "yes", answer["chances"]["yes"]]
    if answer.get("made"):
        return list(answer["made"].values())
    return [answer["answer"]]


def read_output(text, n_inputs):
    table = pd.read_csv(io.StringIO(text)).iloc[:, n_inputs:]
    if table.iloc[0, 0] not in ("yes", "no"):
        return table.to_numpy()
    is_yes = table.iloc[:, 0] == "yes"
    return np.column_stack([is_yes, np.where(is_yes, table.iloc[:, 1], 1 - table.iloc[:, 1])])


def apply_estimator(estimator, rows):
    if hasattr(estimator, "classes_"):
        return np.column_stack(
            [estimator.predict(rows) == "yes", estimator.predict_proba(rows)[:, 1]]
        )
    if hasattr(estimator, "predict"):
        return estimator.predict(rows)[:, None]
    return estimator.transform(rows)


def name_default_variant(network, name):
    """Make MQTT and exports follow `auto`, which they do only once the owner has named it."""
    tasks = Control.of(network.home).get("/status")["tasks"]
    [task] = [each for each in tasks if each["name"] == name]
    if task["serving"]["use"] == "auto":
        network.sites[0]("model", "use", name, "auto")


def predict_everywhere(network, name, rows, folder):
    author = network.sites[0]
    control = Control.of(network.home)
    route = f"/predict/{quote_segment(name)}"
    source = folder / "rows.csv"
    exported = folder / "model.safetensors"
    rows.to_csv(source, index=False)
    inputs = [column["name"] for column in control.get(route)["columns"]]
    records = json.loads(rows[inputs].to_json(orient="records"))

    results = {"predict": read_output(author("predict", source, "--task", name).out, rows.shape[1])}
    reader, writer = os.pipe()
    os.write(writer, source.read_bytes())
    os.close(writer)
    with open(reader) as pipe, patch("sys.stdin", pipe):
        results["predict -"] = read_output(
            author("predict", "-", "--task", name).out, rows.shape[1]
        )
    results["REST"] = [
        read_answer(control.post(route, {"values": record})["now"]) for record in records
    ]
    results["MQTT"] = [read_answer(answer) for answer in ask_broker(network, name, records)]
    author("model", "export", name, "-o", exported)
    results["predict --model"] = read_output(
        author("predict", source, "--model", exported).out, rows.shape[1]
    )
    with warnings.catch_warnings(action="ignore"):
        results["load_model"] = apply_estimator(api.load_model(name, home=network.home), rows)
        results["load_model of a file"] = apply_estimator(
            api.load_model(str(exported), home=folder), rows
        )
    return results


def check_interfaces(network, folder, name, model, options, own_options):
    name = f"{name} #1/+%41"  # These characters have a meaning in URLs and MQTT topics.
    rows = make_table(9, 4).assign(bmi=22.0)
    rows.loc[1, "ward"] = "north"
    if KINDS[model].has_gaps:
        rows.loc[2, "height"] = np.nan
    train(network, name, model, options, own_options)
    try:
        if "robust" in options:  # Gossip would go on changing the weights between the requests.
            for peer in network.peers[1:]:
                peer.kill()
            time.sleep(2)
        name_default_variant(network, name)
        results = predict_everywhere(network, name, rows, folder)
    finally:
        if "robust" in options:
            for peer in network.peers[1:]:
                peer.start()
                peer.control(time.monotonic() + 120)
        network.sites[0]("task", "close", name, "--yes")
        for site in network.sites:
            site("leave", name, "--yes")
    expected = np.array(results["predict"], dtype=float)
    assert np.isfinite(expected).any()
    for interface, result in results.items():
        np.testing.assert_allclose(
            np.array(result, dtype=float), expected, rtol=1e-5, atol=1e-5, err_msg=interface
        )


def test_every_column_of_the_feature_matrix_is_covered():
    assert COLUMNS.keys() <= OPTIONS.keys()


def test_interfaces_agree_for_definitions(network, tmp_path):
    check_interfaces(network, tmp_path, "bmi", "lda", [*SECURE, *BMI, "--where", "weight > 55"], [])


@pytest.mark.parametrize("option", OPTIONS)
def test_interfaces_agree_for_option(network, tmp_path, option):
    check_interfaces(network, tmp_path, option, *OPTIONS[option])


@pytest.mark.parametrize("model", [model for model in KINDS if model != "forecast"])
def test_interfaces_agree_for_model(network, tmp_path, model):
    options = SECURE if "S" in list_modes(model, "Plain") else OPEN
    check_interfaces(network, tmp_path, model, model, options, [])


def test_stored_model_serves_every_interface_until_its_rows_are_removed(network, tmp_path):
    author = network.sites[0]
    table = make_table(5, 400)
    table["ill"] = np.where(abs(table.weight - 78) > 8, "yes", "no")
    source = tmp_path / "band.csv"
    table.to_csv(source, index=False)
    author(
        "task", "new", "band", "--data", source, "--target", "ill", *OPEN, "--use=shared", "--yes"
    )
    wait_for_task(author, "band", lambda task: "auto_gain" in task)
    [task] = [each for each in author("status", "--json").json["tasks"] if each["name"] == "band"]
    assert task["auto_gain"]["next"].removeprefix("chinwag") in author("status").out
    assert task["network_advice"]["next"].removeprefix("chinwag") in author("status").out
    author(*task["auto_gain"]["next"].split()[1:])
    rows = make_table(9, 3).assign(weight=[60, 78, 96])
    rows.to_csv(tmp_path / "new.csv", index=False)
    expected = read_output(author("predict", tmp_path / "new.csv", "--task", "band").out, 5)
    assert expected[:, 0].tolist() == [True, False, True]

    network.peers[0].kill()
    source.rename(tmp_path / "moved.csv")
    assert "stored auto model" in author("predict", tmp_path / "new.csv", "--task", "band").err
    network.peers[0].start()
    control = network.peers[0].control(time.monotonic() + 120)
    for interface, result in predict_everywhere(network, "band", rows, tmp_path).items():
        np.testing.assert_allclose(np.array(result, float), expected, atol=1e-5, err_msg=interface)
    assert "stored auto model" in control.post("/predict/band", {"values": {}})["notes"][0]

    file = ServedFile(network.home, bytes.fromhex(task["id"]))
    assert " leave band --erase" in author("status").out
    author("model", "use", "band", "shared")
    assert file.read_index().variant == "shared"
    author("task", "close", "band", "--yes")
    author("leave", "band", "--erase", "--yes")
    assert not file.path.exists()


def test_forecast_refuses_rows_and_agrees_with_its_exported_file(network, tmp_path):
    author = network.sites[0]
    source = tmp_path / "log.csv"
    exported = tmp_path / "model.safetensors"
    noise = np.random.default_rng(0).random(500)
    log = pd.DataFrame(
        {
            "time": pd.date_range("2024-01-01", periods=500, freq="h"),
            "kw": (np.arange(500) % 24 + noise).round(2),
        }
    )
    log.to_csv(source, index=False)
    options = ["--forecast", "kw", "--map", "kw: readings=level", *OPEN]
    author("task", "new", "load", "--data", source, *options, "--yes")
    wait_for_task(author, "load", lambda task: task["peers"])
    author("model", "export", "load", "-o", exported, code=1)
    author("model", "export", "load", "--use", "local", "-o", exported)

    assert "forecast" in author("predict", source, "--task", "load", code=2).err
    assert "forecast" in author("publish", "load", "--listen", code=2).err
    with pytest.raises(ControlError, match="forecast"):
        Control.of(network.home).post("/predict/load", {"values": {"kw": 1.0}})
    expected = pd.read_csv(io.StringIO(author("forecast", "load").out))["forecast"]
    # The owner's answer about the kind of readings stays on the device.
    loaded = api.load_model("load", home=network.home)
    from_file = api.load_model(exported).set_params(readings={"kw": "level"})
    for forecaster in (loaded, from_file):
        np.testing.assert_allclose(forecaster.predict(log)["forecast"], expected, rtol=1e-6)


def test_waiting_tasks_serve_their_local_models(network, tmp_path):
    author = network.sites[0]
    models = {"logistic": [], "mlp-classifier": [], "boosted-classifier": ["--rounds", "3"]}
    for model, options in models.items():
        author(
            "task",
            "new",
            f"own-{model}",
            "--model",
            model,
            "--target",
            "ill",
            *options,
            *SECURE,
            "--yes",
        )
    for model in models:
        name = f"own-{model}"
        wait_for_task(
            author,
            name,
            lambda task: task["peers"] == 1 and task["now"] == task["alone"] is not None,
        )
        author("model", "export", name, "-o", tmp_path / "model.npz", code=1)
        author("model", "use", name, "local")
        results = predict_everywhere(network, name, make_table(9, 4), tmp_path)
        expected = np.array(results["predict"], dtype=float)
        for interface, result in results.items():
            np.testing.assert_allclose(
                np.array(result, dtype=float), expected, rtol=1e-5, atol=1e-5, err_msg=interface
            )
        assert "local model" in author("predict", tmp_path / "rows.csv", "--task", name).err


def test_card_of_a_local_model_claims_no_privacy(network, tmp_path):
    author = network.sites[0]
    author("task", "new", "own-noise", "--model", "lda", "--target", "ill", *NOISY, "--yes")
    wait_for_task(author, "own-noise", lambda task: task["peers"] == 1)
    author("model", "export", "own-noise", "--use", "local", "-o", tmp_path / "model.npz")
    card = json.loads((tmp_path / "model.json").read_text(encoding="utf-8"))
    assert (card["peers"], card["epsilon"]) == (1, None)
