"""Tests of `chinwag.participate` and the related commands against three real daemons on
loopback.
"""

import json
import math
import sys
import time
from contextlib import closing
from pathlib import Path

import msgspec
import numpy as np
import pytest
import safetensors.numpy
from sklearn.linear_model import SGDClassifier
from sklearn.neural_network import MLPClassifier

import chinwag
from chinwag.custom_models.local_test_network import start_local_peers
from peer.cli.training_dashboard import render_dashboard
from peer.client import routes
from peer.core.custom_models.checkpoints import Checkpoint, StoreCheckpoint
from peer.home.model_checkpoints import read_checkpoint, write_checkpoint
from peer.local_api.api_client import Control
from peer.local_api.script_buffer import open_buffer
from peer.local_api.training_script_client import ScriptClient
from peer.schemas import responses
from peer.text.errors import ControlError
from protocol.custom_models.messages import Progress
from scenarios.testbed.devices import until
from tests.chinwag.custom_models.harness import train_together

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def peers():
    with start_local_peers(3) as running:
        yield running
        assert not [
            log
            for peer in running
            if "Traceback" in (log := (peer.home / "daemon.log").read_text())
        ]


@pytest.fixture
def command(peers, capsys):
    def run(*words, on=1, code=0):
        capsys.readouterr()
        assert chinwag.main(["--home", str(peers[on].home), *map(str, words)]) == code
        return "".join(capsys.readouterr())

    return run


def make_model(value=0.0):
    return {
        "body": np.full((2, 3), value),
        "half": np.full(4, value, np.float16),
        "head": np.zeros(2),
        "steps": np.array(0),
    }


def add_index(index, model, current):
    loss = abs(model["body"][0, 0] - 1)
    for array in model.values():
        array += index
    current.submit(examples=10, metrics={"loss": loss})


@pytest.fixture(scope="module")
def trained(peers):
    models = [make_model(5.0 * index) for index in range(3)]
    arrays = [model["body"] for model in models]
    return (
        train_together(peers, "arrays", models, add_index, 3, local=["head"], monitor="loss"),
        models,
        arrays,
    )


def test_shared_arrays_are_averaged_in_place_and_others_stay_local(trained):
    run, models, arrays = trained
    assert np.allclose(arrays, 3.0)
    assert [(model["half"][0], model["head"][0], model["steps"]) for model in models] == [
        (3, 0, 0),
        (3, 3, 3),
        (3, 6, 6),
    ]
    assert [entry["metrics"]["loss"] for entry in run.history] == pytest.approx([1, 0, 1], abs=1e-5)


def test_restarted_script_gets_its_shared_local_and_best_weights(peers, trained):
    model = make_model()
    with chinwag.participate("arrays", model, home=peers[2].home, local=["head"]) as run:
        assert list(run.rounds()) == []
        assert (model["body"][0, 0], model["head"][0]) == pytest.approx((3, 6))
        assert (run.load_best(), model["body"][0, 0]) == pytest.approx((1, 1))


def test_other_weights_than_the_best_come_with_a_warning(peers, trained, tmp_path, capsys):
    home = peers[1].home
    [path] = home.glob("checkpoints/*.best")
    task_id = bytes.fromhex(path.stem)
    export = ("model", "export", "arrays", "--best", "--quiet", "-o", str(tmp_path / "best"))
    capsys.readouterr()
    assert chinwag.main(["--home", str(home), *export]) == 0
    assert "missed" not in capsys.readouterr().err

    content = path.read_bytes()
    best = read_checkpoint(home, task_id, "best")
    older = Checkpoint(Progress(0, best.progress.digest, ()), best.state)
    write_checkpoint(home, StoreCheckpoint(task_id, "best", older))
    assert chinwag.main(["--home", str(home), *export]) == 1
    said = capsys.readouterr().err
    assert "missed the best weights" in said
    assert "untrained" in said
    with chinwag.participate("arrays", make_model(), home=home, local=["head"]) as run:
        assert run.load_best() == 0
    assert "missed the best weights" in capsys.readouterr().err
    path.write_bytes(content)


def test_commands_show_export_and_erase_the_model(peers, trained, command, tmp_path):
    assert "round 3 of 3" in command("status")
    dashboard = render_dashboard(
        routes.STATUS.call(Control.of(peers[1].home)), [], [], time.time(), 80
    )
    assert any(line.plain.split() == ["loss", "1", "█▁█"] for line in dashboard.renderables)
    assert "10 values (limit: 250,000,000)" in command("task", "show", "arrays")
    assert all("arrays" in command(*words) for words in (["task", "list"], ["grants"], ["sent"]))
    msgspec.convert(Control.of(peers[1].home).get("/status"), responses.Status)
    msgspec.convert(Control.of(peers[1].home).get("/tasks"), responses.Tasks)
    command("model", "export", "arrays", "-o", tmp_path / "m.safetensors")
    exported = safetensors.numpy.load_file(tmp_path / "m.safetensors")
    assert (sorted(exported), exported["body"]) == (
        ["body", "half"],
        pytest.approx(np.full((2, 3), 3.0)),
    )
    command("leave", "arrays", "--erase")
    assert "no checkpoint" in command(
        "model", "export", "arrays", "-o", tmp_path / "m.safetensors", code=1
    )


@pytest.mark.parametrize(
    ("change", "local", "message"),
    [
        (
            {"body": np.zeros((3, 2))},
            ["head"],
            r"'body' has shape \(3, 2\) here, but the task needs \(2, 3\)",
        ),
        ({}, [], "does not share the tensor 'head'"),
        ({}, ["h*"], "'half', which is local"),
        ({}, ["haed"], "no tensor matches 'haed'"),
    ],
)
def test_mismatch_names_the_tensor(peers, trained, change, local, message):
    with pytest.raises(ValueError, match=message):
        chinwag.participate("arrays", make_model() | change, home=peers[0].home, local=local)


@pytest.mark.parametrize(("size", "scale"), [(9, 1.0), (11, 1.0), (10, float("inf")), (10, 1e30)])
def test_daemon_refuses_a_malformed_update(peers, trained, size, scale):
    client = ScriptClient(peers[0].home, "arrays", print)
    with pytest.raises(ControlError):
        client.upload(
            "/update",
            {"base": "0" * 64, "examples": 1, "metrics": {}, "scales": [scale] * 2},
            np.zeros(size, "<i4").data,
        )
    client.close()


def test_scripts_with_and_without_shared_memory_train_together(peers, monkeypatch):
    addresses = []

    def open_only_the_first(address):
        addresses.append(address)
        return open_buffer(address) if address == addresses[0] else None

    monkeypatch.setattr("peer.local_api.training_script_client.open_buffer", open_only_the_first)
    models = [make_model() for _ in peers]
    train_together(peers, "mixed", models, add_index, 3)
    assert np.allclose([model["body"] for model in models], 3.0)
    assert len(addresses) == (3 if sys.platform == "linux" else 0)
    until(
        lambda: (
            not any(
                address.split()[2] in Path(f"/proc/{address.split()[0]}/maps").read_text()
                for address in addresses
            )
        ),
        list,
    )


def test_update_in_an_unknown_buffer_is_not_accepted(peers, trained):
    with closing(ScriptClient(peers[0].home, "arrays", print)) as client:
        assert (
            client.upload(
                "/update?buffer=gone",
                {"base": "0" * 64, "examples": 1, "metrics": {}, "scales": [1.0] * 2},
            )
            is None
        )


def test_script_cannot_join_with_weaker_privacy_than_it_asks_for(peers, trained):
    with pytest.raises(ValueError, match="already exists with colluders=1"):
        chinwag.participate("arrays", make_model(), home=peers[0].home, local=["head"], colluders=2)


def test_nan_is_refused_and_the_round_can_be_repeated(peers):
    poison = [np.nan, np.inf]

    def train(index, model, current):
        if index or not poison:
            return add_index(index, model, current)
        model["body"][1, 1] = poison.pop()
        with pytest.raises(ValueError, match="'body' contains NaN or infinity"):
            current.submit(examples=10)

    models = [make_model() for _ in peers]
    train_together(peers, "nan", models, train, 1)
    assert not poison
    assert np.allclose(models[2]["body"], 1.0)


def test_script_waits_for_consent(peers, command):
    with chinwag.participate("consent", make_model(), home=peers[0].home, cluster="north") as run:
        next(run.rounds(1))
    until(lambda: "consent" in command("task", "list"), lambda: "the card did not arrive")
    run = chinwag.participate("consent", make_model(1.0), home=peers[1].home, timeout=0.1)
    with run, pytest.raises(ControlError, match="chinwag task accept consent"):
        next(run.rounds())
    assert "can sometimes work out one person's values" in command(
        "task", "accept", "consent", "--cluster", "south", "--yes"
    )
    with chinwag.participate("consent", make_model(1.0), home=peers[1].home, timeout=100) as run:
        assert next(run.rounds()).number == 1
    assert json.loads(command("status", "--json"))["tasks"][-1]["custom"]["cluster"] == "south"


@pytest.mark.parametrize(
    "make",
    [
        lambda: SGDClassifier(random_state=0),
        lambda: MLPClassifier((16,), learning_rate_init=0.1, random_state=0),
    ],
)
def test_estimators_learn_a_class_that_their_device_lacks(peers, make):
    labels = np.arange(90) % 3
    rows = 4 * np.eye(3)[labels] + np.random.default_rng(0).normal(0, 0.3, (90, 3))

    def train(index, model, current):
        model.partial_fit(rows[labels != index], labels[labels != index])
        current.submit(examples=60)

    models = [make() for _ in peers]
    train_together(
        peers, type(models[0]).__name__, models, train, 8, n_features=3, classes=[0, 1, 2]
    )
    assert min(model.score(rows, labels) for model in models) > 0.95


def test_built_in_model_trains_with_the_robust_protocol(peers, command, tmp_path):
    path = tmp_path / "rows.csv"
    path.write_text(
        "x,z,y\n"
        + "".join(
            f"{x:.3f},{z:.3f},{'ab'[int(x > 0)]}\n"
            for x, z in np.random.default_rng(0).normal(size=(150, 2))
        )
    )
    new = [
        "task",
        "new",
        "sturdy",
        "--data",
        path,
        "--target",
        "y",
        "--protocol",
        "robust",
        "--yes",
        "--model",
    ]
    assert "a model such as logistic" in command(*new, "lda", on=0, code=2)
    command(*new, "logistic", on=0)
    until(lambda: "sturdy" in command("task", "list"), lambda: "the card did not arrive")
    assert "outlying weights are discarded" in command("task", "show", "sturdy")
    command("task", "accept", "sturdy", "--data", path, "--yes")

    def has_learned():
        task = next(
            task
            for task in Control.of(peers[1].home).get("/status")["tasks"]
            if task["name"] == "sturdy"
        )
        return task["peers"] == 2 and task["exchanges"] > 15 and (task["now"] or 0) > 0.8

    until(has_learned, lambda: command("status"))
    for peer in (0, 1):
        command("leave", "sturdy", on=peer)


def test_script_survives_a_killed_daemon(peers):
    def train(index, model, current):
        if (index, current.number) == (0, 3) and peers[0].process is original:
            peers[0].kill()
            peers[0].start()
        model["body"] += not current.is_retry
        current.submit(examples=10)

    original, models = peers[0].process, [make_model() for _ in peers]
    train_together(peers, "restart", models, train, 4)
    assert peers[0].control(time.monotonic() + 60).pid != original.pid
    assert np.allclose([model["body"] for model in models], 4.0)


def test_endless_gossip_on_growing_data_runs_until_it_is_closed(peers, command):
    screens = []

    def train(index, model, current):
        model["weights"] += 1
        if index == 0 and current.number > 12 and not screens:
            screens.append(command("status", on=0))
            command("task", "close", "endless", "--yes", on=0)
        current.submit(examples=100 + current.number)

    models = [{"weights": np.zeros(4)} for _ in peers]
    run = train_together(peers, "endless", models, train, math.inf, protocol="gossip")
    assert run.history[-1]["round"] >= 12
    assert "1,000,000" not in screens[0]
    assert "share of model" in screens[0]
