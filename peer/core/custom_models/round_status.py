"""The descriptions of a run's devices, and of the reason why a round waits, for `status`."""

from __future__ import annotations

from collections.abc import Container, Iterable

from protocol.custom_models.messages import (
    RunStatus,
)
from protocol.membership.identity import PeerId

from ...status.task_records import DeviceShare, DeviceState
from ...status.waits import Progress as WaitProgress
from ...status.waits import Wait, WaitCause
from .peer_messaging import Channel
from .training_run import CustomRun


def describe_phase(status: RunStatus) -> DeviceState:
    if status.phase == "idle":
        return "idle"
    return "finished" if status.phase == "finished" else "training"


def describe_own_share(
    run: CustomRun, channel: Channel, status: RunStatus, n_examples: int
) -> DeviceShare:
    """Describe this device, of which the last round has counted `n_examples`."""
    history = run.checkpoint.progress.history if run.checkpoint else ()
    examples = None
    share = None
    if history and n_examples:
        examples = n_examples
        share = 1 / history[-1].devices
        if run.definition.training.weighting == "examples":
            share = min(n_examples / history[-1].examples, 1.0)
    name = channel.context.view.name(channel.context.me)
    seconds = status.took_ms / 1000 or None
    return DeviceShare(name, describe_phase(status), seconds, None, examples, share)


def describe_peers(channel: Channel, late: Container[PeerId]) -> list[DeviceShare]:
    """Describe the connected participants, whose shares are unknown."""
    devices = []
    for peer, status in channel.peers.items():
        name = channel.context.view.name(peer)
        state = "late" if peer in late else describe_phase(status)
        seconds = status.took_ms / 1000 or None
        devices.append(DeviceShare(name, state, seconds, None, None, None))
    return devices


def explain_round_wait(
    run: CustomRun,
    channel: Channel,
    n_ready: int,
    quorum: int,
    outstanding: Iterable[bytes],
    label: str,
) -> Wait | None:
    """Return the devices for which a round waits. `label` names the round."""
    idle = {peer for peer, status in channel.peers.items() if status.phase == "idle"}
    busy = set(outstanding) - idle
    absent: set[PeerId] = set()
    if len(channel.peers) + 1 < quorum:
        absent = channel.context.view.neighbours.keys() - channel.peers.keys()
    grant = channel.context.gate.grant(run)
    excluded = absent.difference(grant.only) if grant and grant.only else set()
    progress = WaitProgress(n_ready, quorum) if n_ready < quorum else None
    if progress or busy or idle or absent:
        return Wait(
            WaitCause.ROUND,
            channel.list_names(busy),
            progress=progress,
            paused=channel.list_names(idle),
            offline=channel.list_names(absent - excluded),
            excluded=channel.list_names(excluded),
            cluster=run.cluster or None,
            detail=label,
        )
    return None
