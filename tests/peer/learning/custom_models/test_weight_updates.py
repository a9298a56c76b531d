"""Tests of fixed-point updates and outer optimizers."""

import numpy as np
import pytest

from peer.learning.custom_models.optimizers import apply_outer_step, apply_precise_step
from peer.learning.custom_models.weight_updates import Layout, Requantizer, encode_delta
from protocol.custom_models.messages import Progress
from protocol.custom_models.task_builder import draft_custom_task
from protocol.custom_models.task_definition import SharedTensor

LAYOUT = Layout(
    [
        SharedTensor("weight", "F32", ()),
        SharedTensor("mean", "F32", (), "buffer"),
        SharedTensor("var", "F32", (), "variance"),
    ]
)


@pytest.mark.parametrize("bits", [16, 32])
def test_each_tensor_keeps_its_relative_precision(bits):
    delta = encode_delta(LAYOUT, np.array([1e12, -1e-12, 0.0], np.float32), bits)
    assert delta.words * delta.scales == pytest.approx([1e12, -1e-12, 0.0], rel=1e-4, abs=0)


def test_stochastic_rounding_is_unbiased():
    source = Requantizer(
        Layout([SharedTensor("w", "F32", (100_000,))]),
        np.full(100_000, -1, "<i2"),
        np.array([0.1]),
        seed=0,
    )
    assert source.read(5, 99_000).mean() == pytest.approx(-0.1, abs=0.005)


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({"decay": 1.0}, 1 + 0.5),
        ({"optimizer": "momentum", "momentum": 0.5}, 1.5 + 1.75),
        (
            {"optimizer": "fedadam", "learning_rate": 1.0},
            0.1 / 0.101 + 0.19 / (0.0199**0.5 + 0.001),
        ),
    ],
)
def test_two_outer_steps_spare_the_buffers(settings, expected):
    state, change = (
        np.zeros((3, 3), np.float32),
        encode_delta(LAYOUT, np.full(3, -1, np.float32), 32),
    )
    for completed in range(2):
        apply_outer_step(
            LAYOUT,
            draft_custom_task("t", LAYOUT.tensors, settings).training,
            state,
            change,
            completed,
        )
    assert state[0] == pytest.approx([-expected, -2.0, 0.0], rel=1e-5)


def run_outer_steps(optimizer, compute_update, n_rounds):
    """Return a single weight, which starts at 1, after each round."""
    layout = Layout([SharedTensor("weight", "F32", ())])
    settings = draft_custom_task("t", layout.tensors, {"optimizer": optimizer}).training
    state = np.array([[1.0], [0.0]], np.float32)
    weights = []
    for completed in range(n_rounds):
        mean = encode_delta(layout, compute_update(state[0]), 32)
        apply_outer_step(layout, settings, state, mean, completed)
        weights.append(float(state[0, 0]))
    return weights


def test_damped_momentum_starts_with_the_mean_and_halves_an_opposed_step():
    updates = iter(np.array([[1.0], [1.0], [-1.0]], np.float32))
    weights = run_outer_steps("damped-momentum", lambda weight: next(updates), 3)
    assert np.diff([1.0, *weights]) == pytest.approx(
        [1.0, 1 + 0.7 * 1.7, 0.5 * (-1 + 0.7 * 0.19)], rel=1e-5
    )


@pytest.mark.parametrize("curvature", [0.05, 0.5, 1.0, 1.5, 1.9])
def test_damped_momentum_converges_wherever_averaging_does(curvature):
    assert (
        abs(run_outer_steps("damped-momentum", lambda weight: -curvature * weight, 60)[-1]) < 1e-3
    )


def test_plain_momentum_diverges_if_the_update_overshoots():
    assert abs(run_outer_steps("momentum", lambda weight: -1.9 * weight, 20)[-1]) > 100


@pytest.mark.parametrize(("sideways", "is_reset"), [(0.74, True), (0.76, False)])
def test_velocity_is_reset_only_by_an_update_that_reverses_it(sideways, is_reset):
    layout = Layout([SharedTensor("w", "F32", (2,)), SharedTensor("var", "F32", (), "variance")])
    settings = draft_custom_task("t", layout.tensors, {"optimizer": "damped-momentum"}).training
    state = np.array([[0, 0, 0], [1, 0, 0]], np.float32)
    mean = encode_delta(layout, np.array([-1, sideways, 1e6], np.float32), 32)
    apply_precise_step(layout, settings, state, mean, Progress(3, bytes(32), ()))
    assert state[1].any() != is_reset
    assert state[0, 0] == pytest.approx(-1 if is_reset else 0.5 * (-1 - 0.7 * 0.3))
