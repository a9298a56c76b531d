"""Differential privacy, the callback, more rounds and the warning about empty updates, on real
daemons.
"""

import math
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import numpy as np
import pytest

import chinwag
from chinwag.custom_models.app_session import AppSession, StepInput
from chinwag.custom_models.local_test_network import accept_offers, start_local_peers
from chinwag.custom_models.task_lookup import Reporter, create_task
from peer.client.model_adapters import ModelError
from peer.local_api.api_client import Control
from peer.text.errors import ControlError
from protocol.custom_models.reply_descriptions import Description
from tests.chinwag.custom_models.harness import train_together

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]


@pytest.fixture(scope="module")
def peers():
    with start_local_peers(3) as running:
        yield running


def add_index(index, model, current):
    for array in model.values():
        array += index
    current.submit(examples=10 + index, metrics={"loss": 1 / current.number})


def test_private_round_clips_each_device_and_adds_the_stated_noise(peers):
    models = [{"weights": np.zeros(40_000)} for _ in peers]
    run = train_together(
        peers, "private", models, add_index, 1, clip_norm=200.0, noise_multiplier=0.003
    )
    # The updates 0, 1 and 2 have the norms 0, 200 and 400.
    assert (models[1]["weights"].mean(), models[1]["weights"].std()) == pytest.approx(
        (2 / 3, 0.2), abs=0.006
    )
    assert run.epsilon > 1000


def test_private_task_is_not_extended_without_an_end(peers):
    models = [{"weights": np.zeros(3)} for _ in peers]
    train_together(peers, "bounded", models, add_index, 1, clip_norm=1.0, noise_multiplier=1.0)
    options = {"home": peers[0].home, "extend": True, "timeout": 5}
    with (
        chinwag.participate("bounded", models[0], **options) as run,
        pytest.raises(ModelError, match="needs a number of rounds"),
    ):
        next(run.rounds(math.inf))


def test_empty_update_is_reported(peers, capsys):
    train_together(peers, "idle", [{"weights": np.zeros(3)} for _ in peers], add_index, 1)
    assert capsys.readouterr().err.count("the update is all zeros") == 1


def test_finished_task_is_extended_and_each_round_reaches_the_callback(peers):
    def create_model():
        return {"weights": np.zeros(3), "head": np.zeros(1)}

    def resume(index):
        model = create_model()
        summaries = []
        options = {
            "home": peers[index].home,
            "local": ["head"],
            "timeout": 100,
            "on_round": summaries.append,
        }
        with chinwag.participate("longer", model, extend=True, **options) as run:
            for current in run.rounds(5):
                add_index(index, model, current)
        return model, summaries

    train_together(peers, "longer", [create_model() for _ in peers], add_index, 2, local=["head"])
    with ThreadPoolExecutor(len(peers)) as pool:
        scripts = [pool.submit(resume, index) for index in range(len(peers))]
        while not all(script.done() for script in scripts):
            for peer in peers:
                accept_offers(Control.of(peer.home))
            time.sleep(0.2)
    results = [script.result() for script in scripts]
    for index, (model, _) in enumerate(results):
        assert (model["weights"][0], model["head"][0]) == pytest.approx(
            (5 * 35 / 33, 5 * index), abs=1e-4
        )
    assert results[0][1] == [
        {"round": k, "devices": 3, "examples": 33, "metrics": {"loss": pytest.approx(1 / k)}}
        for k in range(1, 6)
    ]


def test_restarted_script_receives_no_round_twice(peers):
    train_together(peers, "reported", [{"weights": np.zeros(2)} for _ in peers], add_index, 2)
    received = []
    for _ in range(2):
        with chinwag.participate(
            "reported", {"weights": np.zeros(2)}, home=peers[0].home, on_round=received.append
        ) as run:
            assert list(run.rounds(2)) == []
    assert [summary["round"] for summary in received] == [1, 2]


def test_daemon_refuses_open_metrics_in_a_task_that_masks_them(peers):
    request = {
        "name": "masked-app",
        "tensors": [{"name": "message", "dtype": "F32", "shape": [1]}],
        "settings": {"protocol": "app"},
        "initial": bytes(32).hex(),
        "frozen": bytes(32).hex(),
        "app": {"is_masked": True, "seed": 1, "min_nodes": 3},
    }
    reporter = Reporter("masked-app", verbose=False, timeout=100)
    task_id = create_task(peers[0].home, request, None, reporter)
    reply = StepInput(Description([], [], None, (b"loss",)).encode(), [1.0, 1.0])
    with (
        closing(AppSession(peers[0].home, task_id, reporter)) as session,
        pytest.raises(ControlError, match="masks its metrics"),
    ):
        session.run_step(bytes(32), lambda: reply)
