"""The owner's interfaces read a local column, and no answer that leaves the device does."""

import io
import json
import time
import urllib.request
from contextlib import ExitStack

import pandas as pd
import pytest

import chinwag
from peer.home.served_files import ServedFile, list_served_tasks
from protocol.membership.identity import found_network
from tests.breeds import draw_dogs
from tests.peer.relay.mosquitto import Mosquitto

from .device import PublishingDevice, until

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore::UserWarning")]

DOGS = draw_dogs().assign(coat=["long", "short"] * 200)
ROW = {"age": 5.0, "coat": "long", "breed": "barrier", "town": "boundton"}
WEIGHT = 12.5


@pytest.fixture(scope="module")
def device(tmp_path_factory):
    folder = tmp_path_factory.mktemp("local-columns")
    with ExitStack() as stack:
        broker = Mosquitto(folder)
        stack.callback(broker.kill)
        founder = found_network(b"r" * 32, b"a" * 32, b"p" * 32, time.time())
        device = PublishingDevice(folder / "pi", founder)
        device.table = folder / "dogs.csv"
        DOGS.to_csv(device.table, index=False)
        device.new = folder / "new.csv"
        pd.DataFrame([ROW]).to_csv(device.new, index=False)
        device.subscribe(broker)
        stack.callback(device.client.loop_stop)
        device.start()
        stack.callback(device.stop)
        device.type_in("relay", "use", broker.url)
        options = ["--data", device.table, "--target", "weight", "--yes"]
        device.type_in("task", "new", "dogs", *options)
        # An added category amends the card, which then no longer names the columns itself.
        proposal = {"categories": {"coat": ["curly"]}}
        device.control.post("/tasks/dogs/accept", {"proposal": proposal})
        until(lambda: describe(device)["id"] != describe(device)["original_id"])
        until(lambda: device.run("predict", device.new).code == 0)
        device.type_in("model", "use", "dogs", "auto")
        yield device


def describe(device):
    return device.control.get("/tasks")["tasks"][0]


def ask(device, values, **fields):
    return device.control.post("/predict/dogs", {"values": values, **fields})


def ask_without_breed(device):
    return ask(device, ROW | {"breed": None})["now"]


def predict_file(device, *options):
    written = device.type_in("predict", device.new, *options).out
    return pd.read_csv(io.StringIO(written)).prediction[0]


def test_owner_gets_the_answer_with_the_column_everywhere(device, tmp_path):
    answer = ask(device, ROW, explain=True)
    expected = answer["now"]["answer"]
    plain = ask_without_breed(device)
    assert abs(expected - WEIGHT) < abs(plain["answer"] - WEIGHT) / 3
    assert answer["now"]["margin"] < plain["margin"] / 2
    assert next(iter(answer["explanation"]["contributions"])) == "breed"
    assert ask(device, ROW | {"breed": "unheard of"})["now"] == plain
    assert ask(device, ROW | {"breed": " BARRIER"})["now"] == answer["now"]

    exported = device.type_in("model", "export", "dogs", "-o", tmp_path / "dogs.npz")
    assert "breed" in exported.err
    assert "barrier" not in (tmp_path / "dogs.json").read_text()
    loaded = chinwag.load_model("dogs", home=device.home.path)
    found = [
        predict_file(device),
        predict_file(device, "--model", tmp_path / "dogs.npz"),
        loaded.predict(pd.DataFrame([ROW]))[0],
    ]
    assert found == pytest.approx([expected] * 3)

    [status] = device.control.get("/status")["tasks"]
    assert status["local_columns"] == ["breed"]
    assert status["importance"]["breed"] > 0.8
    assert "breed" in device.type_in("status").out
    assert describe(device)["local_columns"] == ["breed", "town"]
    assert "breed" in describe(device)["form"]["also_reads"]
    fields = device.control.get("/predict/dogs")["columns"]
    assert [field["name"] for field in fields if field["is_local"]] == ["breed"]
    draw_dogs(200, 1).assign(coat="long").to_csv(tmp_path / "test.csv", index=False)
    evaluated = json.loads(device.type_in("--json", "evaluate", tmp_path / "test.csv").out)
    assert evaluated["score"] > 0.8
    assert evaluated["importance"]["breed"] > 0.8


def test_token_and_publication_get_the_trees_without_it(device):
    token = json.loads(device.type_in("--json", "model", "token", "dogs").out)["token"]
    url = json.loads(device.home.control.read_text())["url"] + "/api/v1/predict/dogs"

    def post(path, body):
        request = urllib.request.Request(url + path, body, {"Authorization": f"Bearer {token}"})
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as response:
            return response.read()

    plain = ask_without_breed(device)
    assert json.loads(post("", json.dumps({"values": ROW}).encode()))["now"] == pytest.approx(plain)
    written = pd.read_csv(io.BytesIO(post("/file?name=new.csv", device.new.read_bytes())))
    assert written.prediction[0] == pytest.approx(plain["answer"])

    device.type_in("publish", "dogs", "--topic", "newest")
    newest = ask(device, DOGS[["age", "coat"]].iloc[-1].to_dict())["now"]["answer"]
    published = json.loads(until(lambda: device.heard.get("newest/prediction")))
    assert published["answer"] == pytest.approx(newest)

    device.type_in("publish", "dogs", "--topic", "asked", "--listen")
    until(lambda: device.heard.get("asked/model"))
    device.client.publish("asked/rows", json.dumps(ROW))
    published = json.loads(until(lambda: device.heard.get("asked/prediction")))
    assert published["answer"] == pytest.approx(plain["answer"])


def test_withholding_deletes_the_model_and_keeps_the_column_out(device):
    def list_learned():
        files = [ServedFile(device.home.path, task) for task in list_served_tasks(device.home.path)]
        return [name for file in files if file.read() for name in file.read()[0].local_columns]

    plain = ask_without_breed(device)["answer"]
    assert "breed" in list_learned()
    device.type_in("data", "withhold", "Breed")
    assert list_learned() == []
    assert ask(device, ROW)["now"]["answer"] == pytest.approx(plain)
    assert predict_file(device) == pytest.approx(plain)
    scores = device.control.get("/models/dogs/report")["scores"]
    assert max(each["r2"]["value"] for each in scores.values()) < 0.3
    assert list_learned() == []

    device.type_in("data", "withhold", "--remove", "breed")
    assert ask(device, ROW)["now"]["answer"] != pytest.approx(plain)
