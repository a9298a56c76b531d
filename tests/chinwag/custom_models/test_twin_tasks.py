"""The search for a twin task does not end a script whose daemon is restarting."""

import threading
from unittest.mock import patch

import numpy as np
import pytest

from chinwag.custom_models.local_test_network import start_local_peers
from peer.local_api.api_client import Control
from peer.local_api.training_script_client import ScriptClient
from peer.text.errors import ControlError, Exit
from tests.chinwag.custom_models.harness import train_together

pytestmark = pytest.mark.slow


def add_one(index, model, current):
    model["weights"] += 1.0
    current.submit(examples=10)


@pytest.mark.parametrize("code", [Exit.NOT_RUNNING, Exit.TIMEOUT])
def test_script_outlasts_an_outage_between_two_polls(code):
    script = threading.local()
    poll = ScriptClient.poll
    get = Control.get

    def poll_before_outage(*arguments):
        script.is_cut_off = False
        turn = poll(*arguments)
        script.is_cut_off = turn.action not in ("train", "stop")
        return turn

    def get_unless_cut_off(*arguments, **options):
        if getattr(script, "is_cut_off", False):
            raise ControlError("The daemon does not answer.", None, code)
        return get(*arguments, **options)

    models = [{"weights": np.zeros(2)} for _ in range(2)]
    with (
        start_local_peers(2) as peers,
        patch.object(ScriptClient, "poll", poll_before_outage),
        patch.object(Control, "get", get_unless_cut_off),
    ):
        train_together(peers, "outage", models, add_one)
    assert all(model["weights"].all() for model in models)
