"""A name keeps meaning the trained model when a script starts again after its task was closed."""

import time

import numpy as np
import pytest
import safetensors.numpy

import chinwag
from chinwag.custom_models.local_test_network import start_local_peers
from peer.local_api.api_client import Control
from peer.text.errors import ControlError
from tests.chinwag.custom_models.harness import train_together

pytestmark = pytest.mark.slow


def add_one(index, model, current):
    model["w"] += 1
    current.submit(examples=10)


def test_export_takes_the_trained_namesake_and_never_untrained_weights_in_silence(tmp_path, capsys):
    def export(reference):
        path = tmp_path / "model.safetensors"
        chinwag.main(
            ["--home", str(home), "--quiet", "model", "export", reference, "-o", str(path)]
        )
        return safetensors.numpy.load_file(path)["w"][0], capsys.readouterr().err

    with start_local_peers(2) as peers:
        home = peers[0].home
        control = Control.of(home)
        train_together(peers, "level", [{"w": np.zeros(2)} for _ in peers], add_one)
        assert "closed" not in capsys.readouterr().err
        [trained] = [card["id"] for card in control.get("/tasks")["tasks"]]
        control.post(f"/tasks/{trained}/close")
        assert export("level") == (pytest.approx(2.0, abs=0.01), "")

        time.sleep(1.0)  # A card's time has whole seconds.
        run = chinwag.participate("level", {"w": np.zeros(2)}, home=home, timeout=0.5)
        with run, pytest.raises(ControlError):
            [current.submit(examples=10) for current in run.rounds(3)]
        assert f"chinwag model export {trained[:8]}" in capsys.readouterr().err
        [untrained] = {card["id"] for card in control.get("/tasks")["tasks"]} - {trained}

        weight, warning = export("level")
        assert weight == pytest.approx(2.0, abs=0.01)
        assert untrained[:8] in warning
        weight, warning = export(untrained[:8])
        assert weight == 0.0
        assert "untrained" in warning
