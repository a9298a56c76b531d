"""Running statistics and the first and last outer step under `precise-rounds` (SPEC 14.3.9)."""

import numpy as np
import pytest

from peer.core.extension_router import ExtensionRouter
from peer.learning.custom_models.weight_updates import Layout
from peer.learning.secagg.wide_range_sums import decode_wide_array, encode_wide, encode_wide_array
from protocol.custom_models.messages import PRECISE_ROUNDS
from protocol.custom_models.task_definition import SharedTensor
from scenarios.sim.custom_models import CustomSimulation, Script
from scenarios.sim.inputs_and_results import Fault

VARIANCES = np.array([6e8, 150.0, 0.01, 4e-4], np.float32)


class NormalizedModel(CustomSimulation):
    """One trained weight, followed by four variances."""

    def _draft_task(self, tensors, settings, fields):
        tensors = [SharedTensor("w", "F32", (1,)), SharedTensor("var", "F32", (4,), "variance")]
        return super()._draft_task(tensors, settings, fields)


def make_script(factor, examples=100):
    def train(weights):
        return np.float32([weights[0] + 1, *(factor * VARIANCES)]), {"loss": 1.0}

    return Script(train, examples)


def train(scripts, faults=(), **settings):
    """Return the final weights, which the simulation has found equal on all devices."""
    settings = {"rounds": 4, "deadline": 3, "bits": 16} | settings
    run = NormalizedModel(scripts, np.zeros(5, np.float32), settings, seconds=40.0, faults=faults)
    assert [violation.says for violation in run.run().violations] == []
    checkpoint = run.hosts[0].disk.checkpoints[run.task_id, "latest"]
    assert checkpoint.progress.stopped
    return checkpoint


@pytest.fixture
def released(monkeypatch):
    capabilities = ExtensionRouter.capabilities.fget
    lacking = property(lambda self: tuple(c for c in capabilities(self) if c != PRECISE_ROUNDS))
    monkeypatch.setattr(ExtensionRouter, "capabilities", lacking)


@pytest.mark.parametrize("bits", [8, 16, 32])
def test_masked_statistics_are_the_weighted_mean(bits):
    final = train([make_script(k, examples=10 * k) for k in (1, 2, 4)], bits=bits)
    assert final.state[0, 1:] == pytest.approx(3 * VARIANCES, rel=1e-6)


@pytest.mark.parametrize("protocol", ["gossip", "robust"])
def test_unmasked_statistics_keep_their_precision(protocol):
    final = train([make_script(1)] * 3, protocol=protocol)
    assert final.state[0, 1:] == pytest.approx(VARIANCES, rel=1e-6)


def test_standing_in_for_a_device_does_not_round_the_statistics():
    crash = Fault(4.5, "crash", (3,))
    final = train([make_script(1)] * 4, [crash], rounds=10)
    assert [final.progress.history[index].devices for index in (1, -1)] == [4, 3]
    assert final.state[0, 1:] == pytest.approx(VARIANCES, rel=1e-5)


def test_first_and_last_step_are_plain():
    final = train([make_script(1)] * 3, optimizer="damped-momentum")
    assert final.state[0, 0] == pytest.approx(1 + 1.7 + (1 + 0.7 * 1.7) + 1, rel=1e-3)


def test_round_that_stops_early_takes_a_plain_step():
    final = train([make_script(1)] * 3, optimizer="damped-momentum", monitor="loss", patience=1)
    assert final.state[0, 0] == pytest.approx(2, rel=1e-3)


def test_smallest_statistics_are_wide_up_to_both_limits():
    def select(*sizes):
        tensors = [SharedTensor(str(k), "F32", (size,), "buffer") for k, size in enumerate(sizes)]
        layout = Layout([*tensors, SharedTensor("trained", "F32", (1,))])
        return [index for index, _ in layout.wide_blocks]

    assert select(4097, 4096, 100_000, 3) == [3, 1]
    assert select(4096, 4096, 4096, 4096) == [0, 1, 2, 3]
    assert select(4096, 4096, 4096, 4096, 1) == [4, 0, 1, 2]


def test_arrays_are_encoded_as_single_wide_values_are():
    random = np.random.default_rng(0)
    values = random.normal(size=500) * 10.0 ** random.integers(-50, 28, 500)
    ties = np.ldexp([[1.0], [-1.0], [3.0], [-3.0]], [-161, -105, -49, 7, 63]).ravel()
    values = np.concatenate([values, ties, [0.0]])
    words = encode_wide_array(values)
    assert words.tolist() == encode_wide(values.tolist()).tolist()
    assert decode_wide_array(3 * words) == pytest.approx(3 * values, rel=1e-15, abs=1e-47)
