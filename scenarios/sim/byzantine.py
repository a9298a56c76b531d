"""Byzantine behaviours for simulated peers. An attacker runs the normal core with corrupted data,
updates or outgoing bytes.

sign_flip      Negates its local statistics and each local update.
noise          Adds Gaussian noise with the same magnitude as the values.
label_flip     Reverses the order of the class labels, or negates a numeric target.
stale_replay   Occasionally resends earlier bytes.
silence        Answers every proposal but never sends its state.
garbage_bytes  Occasionally sends random bytes in place of a message.
false_sizes    Announces a payload size that differs from the real one.
copied_key     Advertises another peer's secure aggregation key in an attempt to make masks cancel.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from random import Random
from typing import Final

import numpy as np

from peer.learning.encoded_dataset import Rows
from protocol.frames import FrameReader, encode_frame, message_frame
from protocol.messages import (
    CHUNK_TYPE,
    MESSAGES,
    Accept,
    Commit,
    Done,
    Entry,
    Propose,
    decode_message,
)
from protocol.tensors import Arrays

from .host import SimulatedHost
from .trainer import SimulatedTrainer

ATTACK_PROBABILITY: Final = 0.1
"""The probability that a write is followed by a replay or replaced with garbage."""

REPLAY_BUFFER_SIZE: Final = 50
"""The number of past writes that a replaying peer keeps."""


UNDISTORTED_ARRAYS: Final = (
    "rows",
    "starter",
    "counts",
    "minima",
    "maxima",
    "categories",
    "step",
    "centres",
)
"""Arrays that attackers leave intact, because neighbours would immediately reject inconsistent or
out-of-range values.
"""


def install_attack(kind: str, host: SimulatedHost, random: Random) -> None:
    """Install the named attack on `host`. Raise `KeyError` if the attack is unknown."""
    if kind in POISONING_ATTACKS:
        POISONING_ATTACKS[kind](host.trainer, random)
    else:
        _INSTALLERS[kind](host, random)


def _flip_sign(trainer: SimulatedTrainer, random: Random) -> None:
    def distort(arrays: Arrays, before: Arrays | None) -> Arrays:
        if before is not None:
            return {n: 2 * before[n] - a for n, a in arrays.items()}
        return {n: a if n in UNDISTORTED_ARRAYS else -a for n, a in arrays.items()}

    trainer.distort = distort


def _add_noise(trainer: SimulatedTrainer, random: Random) -> None:
    def distort(arrays: Arrays, before: Arrays | None) -> Arrays:
        noise = np.random.Generator(np.random.PCG64(random.getrandbits(63)))
        noisy = dict(arrays)
        for name, array in arrays.items():
            if name not in UNDISTORTED_ARRAYS:
                scale = np.abs(array).mean() + 1e-9
                noisy[name] = array + noise.normal(size=np.shape(array)) * scale
        return noisy

    trainer.distort = distort


def _flip_labels(trainer: SimulatedTrainer, random: Random) -> None:
    rows, task = trainer.rows, trainer.task
    if rows is not None:
        trainer.rows = Rows(
            rows.X,
            len(task.target.classes) - 1 - rows.y if task.is_classification else -rows.y,
            rows.notes,
        )


def _replay(host: SimulatedHost, random: Random) -> None:
    sent: list[bytes] = []

    def outgoing(data: bytes) -> list[bytes]:
        sent.append(data)
        del sent[:-REPLAY_BUFFER_SIZE]
        if len(sent) > 10 and random.random() < ATTACK_PROBABILITY:
            return [data, random.choice(sent)]
        return [data]

    host.outgoing = outgoing


def _withhold_state(host: SimulatedHost, random: Random) -> None:
    suppressed = {CHUNK_TYPE, *(code for code, kind in MESSAGES.items() if kind in (Commit, Done))}

    def outgoing(data: bytes) -> list[bytes]:
        return [
            encode_frame(f.type, f.payload)
            for f in FrameReader().receive(data)
            if f.type not in suppressed
        ]

    host.outgoing = outgoing


def _send_garbage(host: SimulatedHost, random: Random) -> None:
    host.outgoing = lambda data: [
        random.randbytes(len(data)) if random.random() < ATTACK_PROBABILITY else data
    ]


def _claim_false_sizes(host: SimulatedHost, random: Random) -> None:
    def outgoing(data: bytes) -> list[bytes]:
        frames = []
        for parsed in FrameReader().receive(data):
            is_claim = parsed.type in MESSAGES and MESSAGES[parsed.type] in (Propose, Accept)
            message = decode_message(parsed.type, parsed.payload) if is_claim else None
            if isinstance(message, Propose | Accept):
                frames.append(
                    message_frame(
                        replace(
                            message, size=max(message.size + random.choice((-8, 8, 1 << 20)), 1)
                        )
                    )
                )
            else:
                frames.append(encode_frame(parsed.type, parsed.payload))
        return frames

    host.outgoing = outgoing


def _copy_keys(host: SimulatedHost, random: Random) -> None:
    def outgoing(data: bytes) -> list[bytes]:
        return [
            _with_copied_key(host, parsed.type, parsed.payload)
            for parsed in FrameReader().receive(data)
        ]

    host.outgoing = outgoing


def _with_copied_key(host: SimulatedHost, type: int, payload: bytes) -> bytes:
    entry = decode_message(type, payload) if type == Entry.TYPE else None
    if not isinstance(entry, Entry) or host.node is None:
        return encode_frame(type, payload)
    known = host.node._exchanges.secagg._sums._tasks[entry.task].entries.values()
    keys = [other.key for entered in known for peer, other in entered.items() if peer != host.peer]
    return message_frame(replace(entry, key=keys[0])) if keys else encode_frame(type, payload)


POISONING_ATTACKS: Final[dict[str, Callable[[SimulatedTrainer, Random], None]]] = {
    "sign_flip": _flip_sign,
    "noise": _add_noise,
    "label_flip": _flip_labels,
}
"""The installers of the attacks on data and weights, which need no core."""

_INSTALLERS: Final[dict[str, Callable[[SimulatedHost, Random], None]]] = {
    "stale_replay": _replay,
    "silence": _withhold_state,
    "garbage_bytes": _send_garbage,
    "false_sizes": _claim_false_sizes,
    "copied_key": _copy_keys,
}
