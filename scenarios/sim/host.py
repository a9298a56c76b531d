"""A simulated device, which runs `peer.core.node.Node` with a virtual CPU, clock and disk.

Like `peer/daemon/core_event_loop.py`, the host handles one event at a time and executes the
resulting actions strictly in order. Disk writes take time and can be interrupted by a power
failure.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from random import Random
from typing import Any, Final, Protocol, cast

from peer.core import events as ev
from peer.core.custom_models.checkpoints import collect_arrays
from peer.core.events import Action, Address, Notify, Seconds, TaskId
from peer.core.gossip.state.sgd_replica import add_prefix
from peer.core.jobs import (
    ComputeStatistics,
    JobDone,
    LoadRows,
    ReadCheckpoint,
    ReleaseMemory,
    UpdateWeights,
)
from peer.core.node import Node, NodeConfig
from peer.core.notifications import IdentityRevoked, PeerRevoked, TaskLeft
from peer.core.persisted_records import Apply, KeepLeaf, Prepare, Settle
from peer.daemon.core_event_loop import MonotonicWallClock
from protocol.custom_models.messages import CUSTOM
from protocol.forwarding.messages import StreamMessage
from protocol.membership.identity import Identity, MemberCertificate, PeerId
from protocol.tensors import Arrays

from .disk import Disk
from .event_queue import EventQueue
from .trainer import SimulatedTrainer

START: Final = 1_800_000_000.0
"""The Unix time at which every simulation starts."""

CORE_FAILED_EVENT: Final = "brain.failed"
"""The kind of trace event recorded when the core raises an exception."""

DEPARTURES: Final = (IdentityRevoked, PeerRevoked, TaskLeft)
"""The notifications after which the status is checked."""

JOB_S: Final[Mapping[type, float]] = {LoadRows: 0.02, ComputeStatistics: 0.01, UpdateWeights: 0.01}
OTHER_JOB_S: Final = 0.005
"""The duration of each trainer job on a laptop, in seconds."""

EVENT_S: Final = 0.001
"""The time that the core takes to handle one event on a laptop. It is simulated only for slower
CPUs.
"""

SHORTEST_WAIT_S: Final = 0.001
"""The minimum timer delay, which matches that of the real driver."""


class HostNetwork(Protocol):
    """The operations that a host requests from the simulated network."""

    def dial(self, host: SimulatedHost, address: Address, expected: PeerId | None) -> None: ...

    def send(self, link_id: ev.LinkId, source: int, data: bytes) -> None: ...

    def close(self, link_id: ev.LinkId, source: int) -> None: ...

    def to_stream_end(self, host: SimulatedHost, message: StreamMessage) -> None: ...

    def power_off(self, host: int, *, is_silent: bool) -> None: ...

    def reset_stale_links(self, host: int) -> None: ...


@dataclass(frozen=True, slots=True)
class HostContext:
    """The event queue, network, settings and callbacks shared by all hosts of a simulation."""

    queue: EventQueue
    network: HostNetwork
    seed: int
    sync_s: float
    on_event: Callable[[int, str, Any], None]
    on_commit: Callable[[int, tuple[Any, ...]], None]


class SimulatedHost:
    """A simulated device that runs the production peer state machine (`Node`) on a virtual clock,
    disk and network.

    Simulated attackers set the `outgoing` hook to alter the bytes that it sends.
    """

    def __init__(
        self,
        number: int,
        identity: Identity,
        config: NodeConfig,
        trainer: SimulatedTrainer,
        cpu: float = 1.0,
    ) -> None:
        self.number, self.identity, self.config, self.trainer = number, identity, config, trainer
        self.address: Address = (f"10.{number >> 16}.{number >> 8 & 255}.{number & 255}", 8786)
        self.peer = identity.peer
        self.certificate = MemberCertificate.from_der(identity.leaf)
        self.disk = Disk()
        self.node: Node | None = None
        self.cpu = self.usual_cpu = cpu
        self.has_instant_events = True
        """False if events take time even on a laptop. The core then gets reads in batches."""
        self.boots = 0
        self.is_silent = False
        """True if the machine is powered off, so that connection attempts time out instead of being
        refused.
        """
        self.is_disk_full = self.fails_at_write = False
        self.outgoing: Callable[[bytes], list[bytes]] | None = None
        self._offset, self._drift, self._adjusted_at = 0.0, 0.0, 0.0
        self._clock: MonotonicWallClock | None = None
        self._inbox: deque[ev.Event] = deque()
        self.is_busy = False
        self._writing: tuple[Any, ...] | None = None
        self.unsaved_weights: dict[TaskId, Arrays] = {}
        """Each task's weights after a local update that only the next exchange will store."""
        self._updated_task: TaskId | None = None
        """The task whose local update the event in progress has delivered."""
        self._armed: float | None = None
        self._context: HostContext | None = None

    def attach(self, context: HostContext) -> None:
        """Attach this host to a simulation."""
        self._context = context

    @property
    def context(self) -> HostContext:
        assert self._context is not None
        return self._context

    @property
    def is_up(self) -> bool:
        return self.node is not None

    # Startup and shutdown

    def boot(self) -> None:
        """Start the node from the state on disk, unless it is already running."""
        if self.node is not None:
            return
        self.boots += 1
        self.is_silent = False
        self._armed = None
        random = Random(f"{self.context.seed}/{self.number}/{self.boots}")
        self.node = Node(self.identity, self.config, self.disk.saved(), random)
        self.context.network.reset_stale_links(self.number)
        self.feed(ev.AddressesChanged((self.address,)))

    def stop(self) -> None:
        """Stop the daemon cleanly, which saves the latest round of each custom model."""
        node = self.node
        self.power_off(is_silent=False, is_durable=True)
        if node is None or not self.disk.checkpoints:
            return
        for action in node.handle(ev.ExtensionCommand(CUSTOM, "stop", {}), self.now()):
            if isinstance(action, ev.Persist):
                self._commit(action.records)

    def power_off(self, *, is_silent: bool, is_durable: bool = False) -> None:
        """Shut down the simulated device and discard its in-memory state.

        With `is_silent`, other peers are not told that its connections have closed. A disk write in
        progress is lost unless `is_durable`.
        """
        if self.node is None:
            return
        if self._writing is not None and is_durable:
            self._commit(self._writing)
        self.node, self._writing, self.is_busy, self.is_silent = None, None, False, is_silent
        self._inbox.clear()
        self.unsaved_weights.clear()
        self.context.network.power_off(self.number, is_silent=is_silent)

    # Clock

    def now(self) -> Seconds:
        """Return the Unix time on this device's simulated clock, which may be skewed but never goes
        backwards.
        """
        return Seconds(START + self.context.queue.now) if self._clock is None else self._clock.now()

    def skew_clock(self, jump: float = 0.0, drift: float | None = None) -> None:
        """Shift the wall clock by `jump` seconds and optionally set its drift rate."""
        if self._clock is None:
            self._clock = MonotonicWallClock(self._wall, lambda: self.context.queue.now)
        self._offset = self._wall() - START - self.context.queue.now + jump
        self._adjusted_at = self.context.queue.now
        self._drift = self._drift if drift is None else drift

    def _wall(self) -> float:
        now = self.context.queue.now
        return START + now + self._offset + self._drift * (now - self._adjusted_at)

    # Event handling

    def feed(self, event: ev.Event) -> None:
        """Deliver an event to the simulated peer, queueing it if the peer is busy and dropping it
        if the peer is powered off.
        """
        if self.node is None:
            return
        if self.is_busy:
            self._inbox.append(event)
            return
        self._handle_event(event)

    def feed_if(self, boots: int, event: ev.Event) -> None:
        """Deliver a delayed event only if the device has not rebooted since it was scheduled.
        `boots` is the boot count at that time.
        """
        if self.boots == boots:
            self.feed(event)

    def _handle_event(self, event: ev.Event) -> None:
        assert self.node is not None
        self.is_busy = True
        try:
            actions = self.node.handle(event, self.now(), has_backlog=bool(self._inbox))
            self._check_status(event, actions)
        except Exception as error:
            # As in the real driver, an unhandled exception stops the daemon.
            self.context.on_event(
                self.number,
                CORE_FAILED_EVENT,
                {"event": type(event).__name__, "error": f"{type(error).__name__}: {error}"},
            )
            self.power_off(is_silent=False)
            return
        self._updated_task = None
        if isinstance(event, ev.Trained) and isinstance(event.job, UpdateWeights):
            self._updated_task = event.task
        self._execute_actions(coalesce_sends(actions), 0, self.boots)

    def _check_status(self, event: ev.Event, actions: list[Action]) -> None:
        """Raise RuntimeError if a task cannot be described after a restart, a revocation or a
        departure, which leave the parts of a node in their rarest states.
        """
        assert self.node is not None
        has_restarted = self.boots > 1 and isinstance(event, ev.AddressesChanged)
        if has_restarted or any(isinstance(action, DEPARTURES) for action in actions):
            for task in self.node.describe_status(self.now())["tasks"]:
                if task.get("is_undescribed"):
                    raise RuntimeError(task["why"])

    def _execute_actions(self, actions: list[Action], first: int, boots: int) -> None:
        """Simulate the I/O that the peer's state machine requested (sends, disk writes, training
        jobs), starting at `actions[first]`.

        A disk write postpones the remaining actions until it completes.
        """
        if self.boots != boots or self.node is None:
            return
        if first and self._writing is not None:
            self._commit(self._writing)
            self._writing = None
        for index in range(first, len(actions)):
            action = actions[index]
            if isinstance(action, ev.Send):
                self._send(action)
            elif isinstance(action, Notify):
                self.context.on_event(self.number, action.kind, action.to_json())
            elif isinstance(action, ev.Persist):
                if self._inject_write_fault(action.records):
                    return
                if self.context.sync_s > 0.0:
                    self._writing = action.records
                    self.context.queue.after(
                        self.context.sync_s / self.cpu,
                        self._execute_actions,
                        (actions, index + 1, boots),
                    )
                    return
                self._commit(action.records)
            elif isinstance(action, ev.Train):
                self.context.queue.after(
                    JOB_S.get(type(action.job), OTHER_JOB_S) / self.cpu,
                    self._train,
                    (action, boots),
                )
            elif isinstance(action, ev.Dial):
                self.context.network.dial(self, action.address, action.expected)
            elif isinstance(action, ev.Disconnect):
                self.context.network.close(action.link, self.number)
            elif isinstance(action, ev.ToStreamEnd):
                self.context.network.to_stream_end(self, action.message)
        if self.cpu < 1.0 or not self.has_instant_events:
            self.context.queue.after(EVENT_S / self.cpu, self._finish_event, (boots,))
        else:
            self._finish_event(boots)

    def _finish_event(self, boots: int) -> None:
        """Mark the simulated device as idle, then handle its next queued event or, if there is
        none, schedule its next timeout.
        """
        if self.boots != boots or self.node is None:
            return
        if self._updated_task is not None:
            # The event's own writes may precede its update, because deferred work runs first.
            weights = self.node.participations[self._updated_task].gossip_weights
            assert weights is not None
            unsaved = add_prefix("weights/", weights.state.replica.weights)
            self.unsaved_weights[self._updated_task] = unsaved
        self.is_busy = False
        if self._inbox:
            self._handle_event(self._inbox.popleft())
        else:
            self._arm()

    def _send(self, action: ev.Send) -> None:
        if self.outgoing is None:
            self.context.network.send(action.link, self.number, action.data)
            return
        for data in self.outgoing(action.data):
            self.context.network.send(action.link, self.number, data)

    def _train(self, job: ev.Train, boots: int) -> None:
        if self.boots == boots and self.node is not None:
            self.feed(self._run_job(job))

    def _run_job(self, request: ev.Train) -> ev.Trained:
        if isinstance(request.job, ReleaseMemory):
            return request.answer(JobDone())
        if not isinstance(request.job, ReadCheckpoint):
            return self.trainer.run(request, self.context.queue.now)
        files = [
            self.disk.checkpoints.get((request.task, slot)) for slot in ("latest", "best", "anchor")
        ]
        arrays = {name: array.copy() for name, array in collect_arrays(*files).items()}
        return request.answer(JobDone(), cast(Arrays, arrays))

    # Disk

    def _inject_write_fault(self, records: tuple[Any, ...]) -> bool:
        """Crash the simulated device during a disk write if a full-disk or power fault is pending.
        Return True if it crashed.
        """
        if self.is_disk_full:
            self.context.on_event(self.number, "fault.disk_full", {})
            self.power_off(is_silent=False)
            return True
        if self.fails_at_write and any(isinstance(r, Prepare | Apply | Settle) for r in records):
            self.fails_at_write = False
            is_durable = (
                Random(f"{self.context.seed}/{self.number}/{self.boots}/write").random() < 0.5
            )
            self._writing = records
            self.context.on_event(self.number, "fault.power_failed", {"is_written": is_durable})
            self.power_off(is_silent=True, is_durable=is_durable)
            return True
        return False

    def _commit(self, records: tuple[Any, ...]) -> None:
        self.disk.commit(records)
        for record in records:
            if isinstance(record, KeepLeaf):
                self.identity = replace(self.identity, leaf=record.leaf, inviter=record.inviter)
                self.certificate = MemberCertificate.from_der(record.leaf)
        self.context.on_commit(self.number, records)

    # Timers

    def _arm(self) -> None:
        assert self.node is not None
        deadline = self.node.next_deadline()
        if deadline is None:
            return
        now = self.context.queue.now
        at = now + max(deadline - self.now(), SHORTEST_WAIT_S)
        if self._armed is None or at < self._armed:
            self._armed = at
            self.context.queue.at(at, self._tick, (self.boots, at))

    def _tick(self, boots: int, at: float) -> None:
        if self.boots == boots and self._armed == at:
            self._armed = None
            self.feed(ev.Tick())

    def keep_training(self, task: TaskId) -> None:
        """Make a gossip-trained model that has converged take a few more exchanges."""
        participation = self.node.participations.get(task) if self.node else None
        if participation is not None and participation.gossip_weights is not None:
            participation.gossip_weights.state.request_check(self.now())

    def accept(self, card: bytes, task: TaskId) -> None:
        """Make the simulated device join a task, given its signed definition `card`. Do nothing if
        the device already knows the task.
        """
        if task not in self.disk.tasks:
            self.feed(ev.AddTask(card))
            self.feed(ev.AcceptTask(task))


def coalesce_sends(actions: list[Action]) -> list[Action]:
    """Merge consecutive sends on the same link into one write, as a socket would."""
    coalesced: list[Action] = []
    for action in actions:
        previous = coalesced[-1] if coalesced else None
        if (
            isinstance(action, ev.Send)
            and isinstance(previous, ev.Send)
            and previous.link == action.link
        ):
            coalesced[-1] = ev.Send(action.link, previous.data + action.data)
        else:
            coalesced.append(action)
    return coalesced
