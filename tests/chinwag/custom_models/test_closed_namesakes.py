"""A name keeps meaning the trained model when a script starts again after its task was closed."""

import time

import numpy as np
import pytest
import safetensors.numpy

import chinwag
from chinwag.custom_models.local_test_network import start_local_peers
from peer.core.custom_models.checkpoints import StoreCheckpoint
from peer.home.model_checkpoints import read_checkpoint, write_checkpoint
from peer.local_api.api_client import Control
from peer.text.errors import ControlError
from scenarios.testbed.devices import until
from tests.chinwag.custom_models.harness import train_together

pytestmark = pytest.mark.slow


def add_one(index, model, current):
    model["w"] += 1
    current.submit(examples=10)


@pytest.fixture(scope="module")
def peers():
    with start_local_peers(2) as running:
        yield running


def train_and_close(peers, name):
    """Return the id of a task whose final weights are 2, once all peers have seen it close."""
    run = train_together(peers, name, [{"w": np.zeros(2)} for _ in peers], add_one)
    Control.of(peers[0].home).post(f"/tasks/{run._task_id}/close")
    until(lambda: all(list_cards(peer, name)[0]["is_closed"] for peer in peers), list)
    return run._task_id


def list_cards(peer, name):
    return [card for card in Control.of(peer.home).get("/tasks")["tasks"] if card["name"] == name]


def start_untrained(peer, name, **options):
    """Create a task whose first round never completes."""
    run = chinwag.participate(name, {"w": np.zeros(2)}, home=peer.home, timeout=0.5, **options)
    with run, pytest.raises(ControlError, match="No round started"):
        [current.submit(examples=10) for current in run.rounds(3)]
    return run._task_id


def test_script_of_a_closed_task_loads_the_final_model_and_ends(peers, capsys):
    trained = train_and_close(peers, "ended")
    for peer in peers:
        model = {"w": np.zeros(2)}
        with chinwag.participate("ended", model, home=peer.home, verbose=False) as run:
            assert list(run.rounds(2)) == []
        assert model["w"][0] == pytest.approx(2.0, abs=0.01)
        assert f"{trained[:8]} is closed" in capsys.readouterr().err
        assert len(list_cards(peer, "ended")) == 1
    with pytest.raises(chinwag.ModelError, match=r"shape.*restart=True"):
        chinwag.participate("ended", {"w": np.zeros(3)}, home=peers[0].home)

    options = {"home": peers[1].home, "create": False, "restart": True, "timeout": 0.1}
    with pytest.raises(ControlError, match="waiting for another device to create"):
        list(chinwag.participate("ended", {"w": np.zeros(3)}, **options).rounds())


def test_script_of_a_closed_task_without_a_model_raises(peers):
    untrained = start_untrained(peers[0], "empty")
    Control.of(peers[0].home).post(f"/tasks/{untrained}/close")
    until(lambda: any(card["is_closed"] for card in list_cards(peers[1], "empty")), list)
    for peer in peers:
        run = chinwag.participate("empty", {"w": np.zeros(2)}, home=peer.home, timeout=30)
        with run, pytest.raises(chinwag.ModelError, match=r"no final model.*restart=True"):
            list(run.rounds(3))


def test_replaced_model_can_be_exported(peers, tmp_path):
    task_id = bytes.fromhex(train_and_close(peers, "apart"))
    home = peers[0].home
    path = tmp_path / "model.safetensors"
    export = ["--home", str(home), "model", "export", "apart", "--replaced", "-o", str(path)]
    assert chinwag.main(export) == 1
    replaced = read_checkpoint(home, task_id)
    replaced.state = np.full_like(replaced.state, 7)
    write_checkpoint(home, StoreCheckpoint(task_id, "replaced", replaced))
    assert chinwag.main(export) == 0
    assert safetensors.numpy.load_file(path)["w"][0] == 7


def test_export_takes_the_trained_namesake_and_refuses_untrained_weights(peers, tmp_path, capsys):
    def export(reference):
        arguments = ["--quiet", "model", "export", reference, "-o", str(path)]
        return chinwag.main(["--home", str(peers[0].home), *arguments])

    path = tmp_path / "model.safetensors"
    train_and_close(peers, "level")
    time.sleep(1.0)  # A card's time has whole seconds.
    untrained = start_untrained(peers[0], "level", restart=True)
    capsys.readouterr()

    assert export(untrained[:8]) == 1
    assert "untrained" in capsys.readouterr().err
    assert not path.exists()
    export("level")
    assert safetensors.numpy.load_file(path)["w"][0] == pytest.approx(2.0, abs=0.01)
    assert untrained[:8] in capsys.readouterr().err
