"""The daemon's gossip of custom models, against the exported vectors."""

import hashlib
from types import SimpleNamespace

import msgspec
import numpy as np
import pytest

from peer.core.custom_models.contributor_table import ContributorTable
from peer.core.custom_models.gossip_replica import Replica
from peer.learning.custom_models.weight_codec import WeightCodec
from peer.learning.custom_models.weight_updates import Delta, Layout, Update
from protocol.custom_models.gossip_messages import ExchangeHeader, GossipContributor
from protocol.custom_models.task_definition import SharedTensor

from . import training_vectors
from .mutants.custom_models import CUSTOM_MODEL_MUTANTS
from .mutants.forked_daemon import find_changed_function

DIGEST = bytes(32)
SMALL_MODEL = Layout([SharedTensor("w", "F32", (2,)), SharedTensor("mean", "F32", (1,), "buffer")])


def make_replica(layout, reference, bits=8, has_exact_parts=False):
    settings = SimpleNamespace(bits=bits, exact_parts=has_exact_parts, weighting="examples")
    return Replica(layout, settings, DIGEST, np.float32(reference), ContributorTable(b"m" * 32))


def make_header(side):
    return ExchangeHeader(reference=DIGEST, contributors=(), **msgspec.structs.asdict(side))


def test_stored_vectors_are_current():
    stored = {path.name: path.read_bytes() for path in training_vectors.FOLDER.iterdir()}
    is_current = stored == training_vectors.generate_files()
    assert is_current, "run: python -m tests.conformance.training_vectors"


def check_state(replica, vector):
    np.testing.assert_allclose(replica.weights, vector.new_weights, atol=1e-6)
    np.testing.assert_allclose(replica.control, vector.new_control, atol=1e-6)


@pytest.mark.parametrize("vector", list(training_vectors.iter_custom_payload_vectors()))
def test_custom_payload_is_decoded_and_encoded_as_in_the_vector(vector):
    tensors = [
        SharedTensor(f"t{index}", "F32", (tensor.size,), tensor.role)
        for index, tensor in enumerate(vector.tensors)
    ]
    layout = Layout(tensors)
    initial = np.resize(vector.initial, layout.size)
    replica = make_replica(layout, initial, vector.bits, vector.exact_parts)
    codec = replica.codec if vector.part == "update" else replica.average_codec
    assert codec.size == len(vector.payload)
    weights = codec.decode(vector.payload)
    assert hashlib.sha256(weights.tobytes()).digest() == vector.digest

    payload = codec.encode(weights, seed=1)
    assert len(payload) == len(vector.payload)
    step = np.abs(weights - initial).max() / 127
    np.testing.assert_allclose(codec.decode(payload), weights, atol=1.07 * step)


@pytest.mark.parametrize("vector", list(training_vectors.iter_custom_exchange_vectors()))
def test_custom_exchange_gives_the_state_of_the_vector(vector):
    own = make_header(vector.own)
    replica = make_replica(SMALL_MODEL, vector.weights)
    replica.restore(own)
    replica.control[:] = vector.control
    sent = np.float32(vector.sent)
    replica.apply_exchange(own, make_header(vector.other), sent, np.float32(vector.received), 0.0)
    check_state(replica, vector)


@pytest.mark.parametrize("vector", list(training_vectors.iter_custom_update_vectors()))
def test_custom_update_gives_the_state_of_the_vector(vector):
    replica = make_replica(SMALL_MODEL, vector.weights)
    replica.weight = vector.previous_weight
    replica.control[:] = vector.control
    peers = [b"m" * 32, b"a" * 32, b"b" * 32][: vector.contributors]
    replica.table.merge([GossipContributor(peer, 1, 10, 0, 0.0, False) for peer in peers], 1, 0.0)
    delta = Delta(np.int8(8 * vector.update), np.full(2, 1 / 8))
    replica.apply_update(Update(DIGEST, delta, vector.weight), replica.weights.copy(), 0, 1, 0.0)
    check_state(replica, vector)


def replay_all_vectors():
    for vector in training_vectors.iter_custom_payload_vectors():
        test_custom_payload_is_decoded_and_encoded_as_in_the_vector(vector)
    for vector in training_vectors.iter_custom_exchange_vectors():
        test_custom_exchange_gives_the_state_of_the_vector(vector)


@pytest.mark.parametrize("mutant", CUSTOM_MODEL_MUTANTS, ids=lambda mutant: mutant.name)
def test_vectors_catch_the_mutant(mutant, monkeypatch):
    original, mutated = find_changed_function(mutant)
    owner = {"Replica": Replica, "WeightCodec": WeightCodec}[original.co_qualname.split(".")[0]]
    monkeypatch.setattr(getattr(owner, original.co_name), "__code__", mutated)
    with pytest.raises(AssertionError):
        replay_all_vectors()
