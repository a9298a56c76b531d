"""The quantization of weights for gossip."""

import numpy as np
import pytest

from peer.learning.custom_models.weight_codec import WeightCodec
from peer.learning.custom_models.weight_updates import Layout
from protocol.custom_models.task_definition import SharedTensor
from protocol.wire import WireError

LAYOUT = Layout([SharedTensor("w", "F32", (40_001,)), SharedTensor("v", "F32", (3,), "variance")])
PRETRAINED = np.random.default_rng(0).standard_normal(LAYOUT.size, np.float32)


@pytest.mark.parametrize(("bits", "tolerance"), [(8, 0.02), (16, 0.002), (32, 0.0)])
def test_error_is_small_beside_the_steps_of_fine_tuning(bits, tolerance):
    codec = WeightCodec(LAYOUT, bits, PRETRAINED)
    weights = PRETRAINED + 1e-4 * np.random.default_rng(1).standard_normal(LAYOUT.size, np.float32)
    weights[-3:] = [1e-6, 1.0, 500.0]
    payload = codec.encode(weights, seed=2)
    error = codec.decode(payload) - weights
    assert len(payload) == codec.size < 1.02 * LAYOUT.size * bits / 8
    assert error.std() <= tolerance * 1e-4
    assert abs(error.mean()) <= tolerance * 1e-6
    assert not error[-3:].any()


def test_scale_that_is_not_finite_is_rejected():
    codec = WeightCodec(LAYOUT, 8, PRETRAINED)
    with pytest.raises(WireError):
        codec.decode(np.float32("nan").tobytes() + bytes(codec.size - 4))


@pytest.mark.parametrize("bits", [8, 16, 32])
def test_payload_of_diverged_weights_can_be_decoded(bits):
    codec = WeightCodec(LAYOUT, bits, PRETRAINED)
    payload = codec.encode(np.full(LAYOUT.size, -1e21, np.float32), seed=1)
    assert len(payload) == codec.size
    assert (codec.decode(payload) <= -0.99e15).all()


def test_rounding_errors_of_similar_weights_cancel_with_the_same_seed():
    codec = WeightCodec(LAYOUT, 8, PRETRAINED)
    random = np.random.default_rng(1)
    weights = PRETRAINED + random.standard_normal(LAYOUT.size, np.float32)
    similar = weights + 1e-4 * random.standard_normal(LAYOUT.size, np.float32)
    own = codec.decode(codec.encode(weights, seed=2))
    errors = [codec.decode(codec.encode(similar, seed)) - own for seed in (2, 3)]
    assert errors[0].std() < errors[1].std() / 4


def test_small_tensor_is_exact():
    layout = Layout([SharedTensor("bias", "F32", (4,)), SharedTensor("w", "F32", (8,))])
    weights = np.tile(np.float32([1013, 2.5, -1.2, 0.4]), 3)
    codec = WeightCodec(layout, 8, np.zeros_like(weights), exact_size=4)
    assert codec.size == 4 * 4 + 4 + 8
    assert np.array_equal(codec.decode(codec.encode(weights, seed=1))[:4], weights[:4])
