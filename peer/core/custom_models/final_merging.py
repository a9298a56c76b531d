"""Merging the final models of gossip that two sides of a partition have reached (SPEC 14.10).

A merged model counts the devices of both, so it outranks either. It also lists the digests of all
models that it contains, so meeting one of them again changes nothing.
"""

from __future__ import annotations

import hashlib
from dataclasses import replace

import numpy as np

from protocol.custom_models.messages import MAX_CONTRIBUTORS, MAX_EXAMPLES, Progress

from .checkpoints import Checkpoint


def list_parts(progress: Progress) -> set[bytes]:
    """Return the digests of a final model, and of those that were merged into it."""
    return {progress.digest, *(progress.contributors or ())}


def can_merge(own: Progress, other: Progress, n_participants: int) -> bool:
    """Return True if both models are final, and can stem from disjoint sets of devices."""
    if not (own.stopped and other.stopped and own.history and other.history):
        return False
    if not list_parts(own).isdisjoint(list_parts(other)):
        return False
    n_parts = len(list_parts(own) | list_parts(other))
    n_devices = own.history[-1].devices + other.history[-1].devices
    return n_devices <= n_participants and n_parts <= MAX_CONTRIBUTORS


def merge_finals(own: Checkpoint, other: Checkpoint, weighting: str) -> Checkpoint:
    """Return the weighted mean of two final models, with the history and metrics of `other`."""
    ours = own.progress.history[-1]
    theirs = other.progress.history[-1]
    n_devices = ours.devices + theirs.devices
    n_examples = ours.examples + theirs.examples
    share = ours.examples / n_examples if weighting == "examples" else ours.devices / n_devices
    state = np.float32(share) * own.state[:1] + np.float32(1.0 - share) * other.state[:1]
    summary = replace(theirs, devices=n_devices, examples=min(n_examples, MAX_EXAMPLES))
    progress = replace(
        other.progress,
        digest=hashlib.sha256(state.data).digest(),
        history=(*other.progress.history[:-1], summary),
        contributors=tuple(sorted(list_parts(own.progress) | list_parts(other.progress))),
    )
    return Checkpoint(progress, state)
