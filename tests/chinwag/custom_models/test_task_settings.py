"""A script's task is unmasked only for lack of devices, or if the script says so."""

from pathlib import Path

import numpy as np
import pytest

import chinwag
from chinwag.custom_models.local_test_network import start_local_peers
from chinwag.custom_models.task_settings import choose_settings
from peer.local_api.api_client import Control
from peer.text.errors import ControlError
from tests.chinwag.custom_models.harness import train_together

pytestmark = pytest.mark.slow


def submit(index, model, current):
    model["w"] += 1
    current.submit(examples=10)


def test_open_invite_or_the_owners_default_makes_a_pair_mask(capsys):
    def start(name, **options):
        with chinwag.participate(name, {"w": np.zeros(1)}, home=home, timeout=1, **options) as run:
            [current.submit(examples=10) for current in run.rounds(4)]

    def list_privacy(name):
        return [card["privacy"] for card in control.get("/tasks")["tasks"] if card["name"] == name]

    with start_local_peers(2) as peers:
        home = peers[0].home
        control = Control.of(home)
        train_together(peers, "pair", [{"w": np.zeros(1)} for _ in peers], submit)
        assert list_privacy("pair") == ["open"]
        config = Path(home, "config.toml")
        original = config.read_text()
        config.write_text(original.replace("[peer]\n", '[peer]\ndefault_privacy = "sums"\n'))
        assert choose_settings(home, {}, None) == {"protocol": "synchronous"}
        config.write_text(original)

        control.post("/invites", {})
        assert choose_settings(home, {"protocol": "gossip"}, None) == {"protocol": "gossip"}
        with pytest.raises(ControlError, match="No round started"):
            start("invited")
        assert list_privacy("invited") == ["sums"]
        assert "waits for a third device" in capsys.readouterr().err

        with pytest.raises(chinwag.ModelError, match='pass protocol="gossip"'):
            start("pair", extend=True)
        assert list_privacy("pair") == ["open"]
        with pytest.raises(ControlError, match="No round started"):
            start("pair", extend=True, protocol="gossip")
        assert list_privacy("pair") == ["open", "open"]
