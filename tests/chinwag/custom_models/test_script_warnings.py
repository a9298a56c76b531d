"""The refusals and warnings that keep a script from a wrong model."""

import json
import re
import threading
import time

import numpy as np
import pytest
import safetensors.numpy
from sklearn.cluster import MiniBatchKMeans

import chinwag
from chinwag.custom_models.equal_steps import REPEATED_BATCHES_WARNING, UNEQUAL_EPOCHS_WARNING
from chinwag.custom_models.local_test_network import start_local_peers
from chinwag.custom_models.training_loop import NOT_FINITE_ADVICE, SKIPPED_ROUNDS_WARNING
from peer.cli import main
from peer.client.model_adapters import ModelAdapter, ModelError
from peer.core.custom_models.training_run import describe_missing_devices
from peer.local_api.api_client import Control
from protocol.custom_models.task_builder import draft_custom_task
from tests.chinwag.custom_models.harness import train_together


@pytest.fixture(scope="module")
def peers():
    with start_local_peers(3) as running:
        yield running


def make_model(mask=(True, False), steps=0):
    return {
        "w": np.zeros(2),
        "mask": np.array(mask),
        "order": np.arange(2),
        "steps": np.array(steps),
    }


def draft(adapter, checksums):
    fields = {"frozen": adapter.hash_frozen(), "frozen_checksums": tuple(checksums)}
    return draft_custom_task("t", adapter.shared, {}, **fields)


def test_only_a_differing_buffer_is_refused():
    author = ModelAdapter(make_model())
    task = draft(author, author.encode_checksums())
    ModelAdapter(make_model(steps=7)).check_against(task)
    with pytest.raises(ModelError, match=r": mask\."):
        ModelAdapter(make_model((False, True))).check_against(task)


def test_card_of_an_earlier_release_accepts_any_buffer():
    task = draft(ModelAdapter({"w": np.zeros(2)}), ())
    ModelAdapter(make_model()).check_against(task)


def test_local_buffers_and_the_results_of_an_estimator_are_not_compared():
    assert list(ModelAdapter(make_model(), ["mask"]).buffer_checksums) == ["order"]
    estimator = MiniBatchKMeans(2, n_init=1).partial_fit(np.eye(3))
    assert ModelAdapter(estimator).buffer_checksums == {}


@pytest.mark.slow
@pytest.mark.parametrize("protocol", ["gossip", "synchronous"])
def test_script_is_told_about_buffers_and_its_optimizer(peers, capsys, protocol):
    errors = []

    def train(index, model, current):
        model["w"] += 1
        if index == 1:
            model["mask"][0] = False
            with pytest.raises(ModelError, match="changed 'mask'"):
                current.submit(examples=5)
            model["mask"][0] = True
        if index == 2 and not errors:
            model["w"] += np.nan
            with pytest.raises(ModelError) as error:
                current.submit(examples=5)
            errors.append(str(error.value))
        else:
            current.submit(examples=5)

    train_together(peers, protocol, [make_model() for _ in peers], train, protocol=protocol)
    said = capsys.readouterr().err
    assert re.search(r"verified equal +2  mask, order\n", said)
    assert SKIPPED_ROUNDS_WARNING not in said
    assert NOT_FINITE_ADVICE in errors[0]
    with pytest.raises(ModelError, match=r": mask\."):
        chinwag.participate(protocol, make_model((False, True)), home=peers[1].home)


@pytest.mark.slow
def test_script_that_skips_rounds_is_warned_once(peers, capsys):
    numbers = []

    def train(index, model, current):
        model["w"] += 1
        if index == 2:
            numbers.append(current.number)
            time.sleep(0.6)
        current.submit(examples=5)

    train_together(peers, "skips", [make_model() for _ in peers], train, 25, protocol="gossip")
    assert len(numbers) < 20
    assert capsys.readouterr().err.count(SKIPPED_ROUNDS_WARNING) == 1


@pytest.mark.slow
@pytest.mark.parametrize(
    ("protocol", "uses_batches"), [("synchronous", False), ("gossip", False), ("gossip", True)]
)
def test_whole_epochs_on_unequal_devices_are_warned_of_once(peers, capsys, protocol, uses_batches):
    def train(index, model, current):
        examples = 2000 if index == 0 else 100
        model["w"] += sum(current.batches([1], 2)) if uses_batches else 1
        time.sleep(examples / 4000)
        current.submit(examples=examples)

    models = [make_model() for _ in peers]
    train_together(peers, f"{protocol} {uses_batches}", models, train, 3, protocol=protocol)
    n_warned = capsys.readouterr().err.count(UNEQUAL_EPOCHS_WARNING)
    assert n_warned in ((0,) if uses_batches else (1, 2, 3))


@pytest.mark.slow
def test_loader_that_is_built_in_each_round_is_warned_of_once(peers, capsys):
    kept = [1, 2, 3]

    def train(index, model, current):
        model["w"] += sum(current.batches(kept.copy() if index == 0 else kept, 2))
        current.submit(examples=5)

    train_together(peers, "new loaders", [make_model() for _ in peers], train, 3)
    assert capsys.readouterr().err.count(REPEATED_BATCHES_WARNING) == 1


@pytest.mark.slow
def test_export_and_best_model_are_current_between_checkpoints(peers, tmp_path):
    path = tmp_path / "model.safetensors"
    exported = []

    def train(index, model, current):
        if index == 0 and current.number == 4:
            main(["--home", str(peers[0].home), "model", "export", "current", "-o", str(path)])
            exported.append(safetensors.numpy.load_file(path)["w"][0])
        if index == 1 and current.number == 4:
            exported.append(current._run.load_best() + 1)
        model["w"] += 1
        current.submit(examples=5, metrics={"loss": -current.number})

    train_together(peers, "current", [make_model() for _ in peers], train, 4, monitor="loss")
    assert exported == pytest.approx([3, 3], abs=0.01)


@pytest.mark.slow
def test_device_that_the_final_model_lacks_is_named_everywhere(peers, capsys, tmp_path):
    has_ended = threading.Event()
    control = Control.of(peers[0].home)

    def train(index, model, current):
        model["w"] += 1
        while index == 2 and not has_ended.wait(0.1):
            if get_status()["state"] == "ended":
                has_ended.set()
        current.submit(examples=5)

    def get_status():
        return next(task for task in control.get("/status")["tasks"] if task["name"] == "late")

    models = [make_model() for _ in peers]
    train_together(peers, "late", models, train, 3, protocol="gossip", deadline=1)
    name = Control.of(peers[2].home).get("/status")["name"]
    warning = describe_missing_devices([name])
    assert capsys.readouterr().err.count(warning) == 3
    assert get_status()["warning"] == warning
    path = tmp_path / "late.safetensors"
    chinwag.main(["--home", str(peers[0].home), "model", "export", "late", "-o", str(path)])
    with safetensors.safe_open(path, "numpy") as file:
        assert json.loads(file.metadata()["chinwag.custom"])["missing_devices"] == [name]
