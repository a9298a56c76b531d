"""Generate the vectors of gossip training: `python -m tests.conformance.training_vectors`.

They cover a built-in model (SPEC 7.5) and custom models (SPEC 14.10). The arithmetic follows the
text of the specification and shares no code with the daemon. The files are stored, so that a change
to a rule on which released peers depend shows in a diff.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import numpy as np
from msgspec.structs import replace

import protocol.conformance
from protocol.conformance.fixtures import Kit
from protocol.conformance.reference_statistics import Floats, compute_result
from protocol.conformance.reference_training import ReferenceTrainer, Scale, split_weights
from protocol.conformance.sample_tables import describe_open_task, format_table, make_table
from protocol.conformance.statistics_vectors import round_arrays
from protocol.conformance.vector_records import Record
from protocol.conformance.vectors import MADE_AT, SEED, encode_file
from protocol.tensors import Array, Arrays

FOLDER: Final = Path(protocol.conformance.__file__).with_name("stored_vectors")


class TrainingStep(Record, frozen=True):
    action: str
    given: Arrays
    weights: Arrays
    control: Arrays
    average: Arrays


class TrainingVector(Record, frozen=True):
    card: bytes
    csv: str
    statistics: Arrays
    steps: list[TrainingStep]


class CustomTensor(Record, frozen=True):
    size: int
    role: str | None = None


class CustomPayloadVector(Record, frozen=True):
    tensors: tuple[CustomTensor, ...]
    bits: int
    exact_parts: bool
    part: str
    initial: tuple[float, ...]
    payload: bytes
    ends: Array
    digest: bytes


class ExchangeSide(Record, frozen=True):
    round: int
    weight: int
    exchanges: int
    concurrent: int
    resets: int
    age: int


class CustomExchangeVector(Record, frozen=True):
    own: ExchangeSide
    other: ExchangeSide
    weights: Array
    control: Array
    sent: Array
    received: Array
    new_weights: Array
    new_control: Array


class CustomUpdateVector(Record, frozen=True):
    previous_weight: int
    weight: int
    contributors: int
    weights: Array
    control: Array
    update: Array
    new_weights: Array
    new_control: Array


BLOCK_SIZE: Final = 32_768
GROUP_SIZE: Final = 256
EXACT_SIZE: Final = 4096
"""The values in a block, those that share a scale, and the most in an exact tensor."""

SMALL_TENSORS: Final = (CustomTensor(EXACT_SIZE), CustomTensor(EXACT_SIZE + 1))
LARGE_TENSORS: Final = (CustomTensor(5), CustomTensor(3, "buffer"), CustomTensor(BLOCK_SIZE + 300))

INITIAL: Final = (0.5, -1.25, 3.0, 0.001, -700.0, 0.0, 2.5)

SIDE: Final = ExchangeSide(round=9, weight=300, exchanges=0, concurrent=1, resets=0, age=0)

SIDE_PAIRS: Final = (
    (SIDE, replace(SIDE, weight=7)),
    (replace(SIDE, round=2), replace(SIDE, round=3, concurrent=2)),
    (SIDE, replace(SIDE, round=14, exchanges=1, age=1)),
    (SIDE, replace(SIDE, round=8, exchanges=9, age=2)),
    (SIDE, replace(SIDE, age=31)),
    (SIDE, replace(SIDE, age=32)),
    (SIDE, replace(SIDE, weight=0)),
    (SIDE, replace(SIDE, resets=1)),
    (SIDE, replace(SIDE, round=0, concurrent=3)),
    (SIDE, replace(SIDE, round=4, exchanges=1)),
    (SIDE, replace(SIDE, round=3, exchanges=1)),
    (SIDE, replace(SIDE, round=39)),
    (SIDE, replace(SIDE, round=40)),
)
"""The headers of exchanges, on both sides of each threshold of SPEC 14.10.5 and 14.10.9."""

WEIGHTS: Final = np.array([1.0, -2.0, 0.5])
CONTROL: Final = np.array([0.25, 0.5, 0.0])
SENT: Final = np.array([1.125, -2.25, 0.75])
RECEIVED: Final = np.array([-3.0, 4.0, 2.0])
UPDATE: Final = np.array([0.375, -0.5, 0.25])
HAS_CONTROL: Final = np.array([True, True, False])
"""A model of two trained values and one that has a role."""


def iter_training_vectors(kit: Kit) -> Iterator[TrainingVector]:
    """Yield a peer's course through local updates, exchanges and a change of scale."""
    task, card = kit.make_task(**describe_open_task("logistic"), alpha=0.01)
    tables = [make_table(f"training {size}", size, task.target.classes) for size in (13, 40, 25)]
    before = compute_result(task, tables[:2])
    after = compute_result(task, tables)
    trainer = ReferenceTrainer(task, tables[0], Scale.from_statistics(task, before))
    steps = []
    for action in ("train", "exchange", "train", "exchange", "rescale", "train"):
        given = {}
        if action == "train":
            trainer.train()
        elif action == "rescale":
            given = after
            trainer.rescale(Scale.from_statistics(task, after))
        else:
            delta = np.sin(np.arange(trainer.weights.size) + len(steps)).round(2)
            delta = delta.reshape(trainer.weights.shape)
            given = split_weights(delta)
            trainer.apply_exchange(delta)
        matrices = (trainer.weights, trainer.control, trainer.average)
        states = [round_arrays(split_weights(matrix), digits=10) for matrix in matrices]
        steps.append(TrainingStep(action, round_arrays(given), *states))
    yield TrainingVector(card, format_table(tables[0]), round_arrays(before), steps)


def iter_custom_payload_vectors() -> Iterator[CustomPayloadVector]:
    yield _build_payload(LARGE_TENSORS, 8, "update", has_exact_parts=False)
    yield _build_payload(LARGE_TENSORS[:2], 8, "average", has_exact_parts=False)
    yield _build_payload(LARGE_TENSORS[:2], 32, "update", has_exact_parts=False)
    yield _build_payload(SMALL_TENSORS, 8, "update", has_exact_parts=True)
    yield _build_payload(SMALL_TENSORS, 8, "average", has_exact_parts=True)
    yield _build_payload(SMALL_TENSORS, 16, "common", has_exact_parts=True)


def _build_payload(
    tensors: tuple[CustomTensor, ...], bits: int, part: str, *, has_exact_parts: bool
) -> CustomPayloadVector:
    """Make up a payload, and decode it as SPEC 14.10.2 says."""
    word_bits = min(2 * bits, 32) if has_exact_parts and part != "update" else bits
    weights = np.resize(np.array(INITIAL, "<f4"), sum(tensor.size for tensor in tensors))
    payload = b""
    remaining = weights
    for tensor in tensors:
        values, remaining = np.split(remaining, [tensor.size])
        is_exact = word_bits == 32 or tensor.role or (has_exact_parts and tensor.size <= EXACT_SIZE)
        # Each block is a view, so changing it changes `weights`.
        for block in np.split(values, range(BLOCK_SIZE, tensor.size, BLOCK_SIZE)):
            positions = np.arange(len(block))
            if is_exact:
                block += positions / 64
                payload += block.tobytes()
                continue
            largest = 2 ** (word_bits - 1) - 1
            words = positions * 7919 % (2 * largest + 1) - largest
            scales = (0.001 + positions[::GROUP_SIZE] / 3e6).astype("<f4")
            block += words.astype("<f4") * scales[positions // GROUP_SIZE]
            payload += scales.tobytes() + words.astype(f"<i{word_bits // 8}").tobytes()
    digest = hashlib.sha256(weights.tobytes()).digest()
    ends = weights[[0, -1]]
    return CustomPayloadVector(tensors, bits, has_exact_parts, part, INITIAL, payload, ends, digest)


def iter_custom_exchange_vectors() -> Iterator[CustomExchangeVector]:
    for first, second in SIDE_PAIRS:
        for own, other in ((first, second), (second, first)):
            fraction, gain = _compute_step(own, other)
            difference = RECEIVED - np.where(HAS_CONTROL, SENT, WEIGHTS)
            weights = WEIGHTS + fraction * difference
            control = CONTROL * (other.resets <= own.resets)
            control += HAS_CONTROL * gain * fraction * difference
            before = (WEIGHTS, CONTROL, SENT, RECEIVED)
            yield CustomExchangeVector(own, other, *before, _round(weights), _round(control))


def _compute_step(own: ExchangeSide, other: ExchangeSide) -> tuple[float, float]:
    """Return the fraction f of SPEC 14.10.5, and the multiple of f D that is added to h."""
    if _is_stale(own, other):
        return 1 / own.concurrent, 0.0
    if _is_stale(other, own):
        return 0.0, 0.0
    concurrent = max(own.concurrent, other.concurrent)
    own_weight = _fade_weight(own, other)
    other_weight = _fade_weight(other, own)
    if not own_weight or not other_weight:
        return 0.5 / concurrent, 0.0
    fraction = other_weight / (own_weight + other_weight) / concurrent
    if own.resets != other.resets:
        return fraction, 0.0
    return fraction, 0.4 * min(own.round / 6, other.round / 6, 1.0) * own_weight / own.weight


def _is_stale(own: ExchangeSide, other: ExchangeSide) -> bool:
    limit = 5 if own.exchanges else 30
    return own.round == 0 < other.round or other.round - own.round > limit


def _fade_weight(own: ExchangeSide, other: ExchangeSide) -> float:
    """Return the weight m of SPEC 14.10.9."""
    lag = max(other.round - own.round, 0)
    if own.age == 0:
        return own.weight * 2 / max(lag, 2)
    return own.weight * 3.0 ** (1 - min(own.age + lag, 32)) * (own.age < 32)


def iter_custom_update_vectors() -> Iterator[CustomUpdateVector]:
    """Yield rounds of SPEC 14.10.6, in which the peer's weight changes from 300 to `weight`."""
    for weight, n_contributors in ((300, 3), (100, 2), (100, 3)):
        control = CONTROL * SIDE.weight / weight
        factor = 1.0
        if n_contributors > 2:
            factor = min(1.3 * float(np.linalg.norm(UPDATE[:2]) / np.linalg.norm(control)), 1.0)
        weights = WEIGHTS + UPDATE + factor * control
        before = (SIDE.weight, weight, n_contributors, WEIGHTS, CONTROL, UPDATE)
        yield CustomUpdateVector(*before, _round(weights), _round(control))


def _round(values: Floats) -> Floats:
    return values.round(9) + 0.0


def generate_files() -> dict[str, bytes]:
    content = {
        "training.json": iter_training_vectors(Kit(MADE_AT, SEED)),
        "custom-payloads.json": iter_custom_payload_vectors(),
        "custom-exchanges.json": iter_custom_exchange_vectors(),
        "custom-updates.json": iter_custom_update_vectors(),
    }
    return {name: encode_file(list(vectors)) for name, vectors in content.items()}


if __name__ == "__main__":
    for name, text in generate_files().items():
        (FOLDER / name).write_bytes(text)
