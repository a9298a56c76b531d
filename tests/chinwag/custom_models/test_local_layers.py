"""Private layers go back with the shared weights, and are exported only on request."""

import json

import numpy as np
import pytest
import safetensors.numpy

import chinwag
from chinwag.custom_models.local_test_network import start_local_peers
from peer.home.local_layers import MISSING_BEST_WARNING
from tests.chinwag.custom_models.harness import train_together

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def peers():
    with start_local_peers(3) as running:
        yield running


def make_model():
    return {"body": np.zeros(2), "head": np.zeros(2)}


def train_past_the_best(index, model, current):
    """The head follows the body, and the body is best near 4."""
    loss = abs(model["body"][0] - 4)
    model["body"] += 1
    model["head"][...] = model["body"] + 100 * index
    current.submit(examples=5, metrics={"loss": loss})


def export(peer, name, path, *options):
    words = ["--home", str(peer.home), "model", "export", name, "-o", str(path), *options]
    return chinwag.main(words)


@pytest.mark.parametrize("protocol", ["synchronous", "gossip", "robust"])
def test_best_body_gets_its_own_head(peers, protocol, tmp_path, capsys):
    models = [make_model() for _ in peers[: 2 if protocol == "gossip" else 3]]
    settings = {"local": ["head"], "monitor": "loss", "protocol": protocol}
    train_together(peers, protocol, models, train_past_the_best, 14, **settings)

    model = make_model()
    with chinwag.participate(protocol, model, home=peers[1].home, local=["head"]) as run:
        run.load_best()
        assert model["body"][0] < 8
        # Under gossip, a device can train once more before it receives a common model.
        lag = 1.01 if protocol == "gossip" else 0.01
        assert model["head"] == pytest.approx(model["body"] + 100, abs=lag)
        best_head = model["head"].copy()
        assert list(run.rounds()) == []
        assert model["head"] == pytest.approx(models[1]["head"])

    path = tmp_path / "model.safetensors"
    assert export(peers[1], protocol, path, "--best", "--with-local") == 0
    assert safetensors.numpy.load_file(path)["head"] == pytest.approx(best_head)
    assert MISSING_BEST_WARNING not in capsys.readouterr().err


def test_device_without_the_best_layers_keeps_its_own_and_warns(peers, capsys, tmp_path):
    models = [make_model() for _ in peers]
    train_together(peers, "lost", models, train_past_the_best, 7, local=["head"], monitor="loss")
    for path in peers[2].home.glob("checkpoints/*.best.local"):
        path.unlink()
    model = make_model()
    with chinwag.participate("lost", model, home=peers[2].home, local=["head"]) as run:
        assert run.load_best() == 4
    assert model["head"] == pytest.approx(models[2]["head"])
    assert export(peers[2], "lost", tmp_path / "best.safetensors", "--best", "--with-local") == 0
    assert capsys.readouterr().err.count(MISSING_BEST_WARNING) == 2


@pytest.mark.parametrize("poisoned", [("body", "head"), ("head",)])
def test_head_that_is_not_finite_is_replaced_and_never_stored(peers, poisoned):
    name = " ".join(poisoned)
    stored = []

    def train(index, model, current):
        model["body"] += 1 + 0 * model["head"]
        model["head"] += 1
        if (index, current.number) == (1, 2) and not stored:
            for key in poisoned:
                model[key] += np.nan
        try:
            current.submit(examples=5)
        except chinwag.ModelError:
            path = peers[1].home / "checkpoints" / f"{current._run._task_id}.local"
            stored.append(safetensors.numpy.load_file(path)["head"][0])

    models = [make_model() for _ in peers]
    train_together(peers, name, models, train, 3, local=["head"])
    assert stored == [1]
    assert models[1]["body"] == pytest.approx([3, 3])
    assert models[1]["head"][0] == (3 if "body" in poisoned else 2)


def test_export_has_private_layers_only_on_request(peers, tmp_path, capsys):
    path = tmp_path / "model.safetensors"
    train_together(peers, "plain", [make_model() for _ in peers], train_past_the_best)
    assert export(peers[1], "plain", path, "--with-local") == 1
    assert not path.exists()

    models = [make_model() for _ in peers]
    train_together(peers, "private", models, train_past_the_best, local=["head"])
    assert export(peers[1], "private", path) == 0
    assert list(safetensors.numpy.load_file(path)) == ["body"]
    capsys.readouterr()
    assert export(peers[1], "private", path, "--with-local", "--json") == 0
    assert json.loads(capsys.readouterr().out)["local_tensors"] == 1
    assert safetensors.numpy.load_file(path)["head"] == pytest.approx(models[1]["head"])
