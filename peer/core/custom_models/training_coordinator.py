"""The extension that lets a peer train user-defined models. It imports the training protocols only
when such a task exists.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING, cast

from protocol.custom_models.app_steps import StepRequest
from protocol.custom_models.gossip_messages import PayloadRequest
from protocol.custom_models.messages import (
    CUSTOM,
    ModelRefusal,
    ModelRequest,
    RunStatus,
    RunWithdrawal,
)
from protocol.exchange import Subject
from protocol.membership.identity import PeerId
from protocol.messages import Message
from protocol.secagg.fixed_cohort_sessions import SumInput

from ...text.user_messages import UserMessage
from ..events import Action, ExtensionCommand, Persist, Seconds, TaskId, Trained
from ..jobs import ReadAppStep, ReadCheckpoint, ReleaseMemory
from ..notifications import CommandRejected, TaskAccepted
from ..overlay.connection_table import Link
from ..persisted_records import KeepTask, Saved, StoreValue
from ..protocol_extension import Extension, NodeContext
from ..tasks.owner_decision import OwnerDecision

if TYPE_CHECKING:
    from ...learning.custom_models.weight_updates import Weights
    from .app_protocol import AppProtocol
    from .base import RoundProtocol
    from .training_run import CustomRun


class CustomModels(Extension):
    """The subprotocol that trains user-defined models. It routes peer messages and local commands
    to each task's state machine.
    """

    name = CUSTOM
    jobs = (ReadAppStep, ReadCheckpoint, ReleaseMemory)
    messages = (
        RunStatus,
        RunWithdrawal,
        ModelRequest,
        ModelRefusal,
        StepRequest,
        PayloadRequest,
        SumInput,
    )

    def __init__(self, context: NodeContext, saved: Saved) -> None:
        super().__init__(context, saved)
        self.runs = context.table.custom
        self._protocols: dict[TaskId, RoundProtocol] = {}
        values = saved.values.get(CUSTOM, {})
        for task, run in self.runs.items():
            run.gossip_record = values.get(run.gossip_key)
            run.checkpoint = saved.checkpoints.get(task)
            run.cluster = values.get(f"cluster/{task.hex()}", b"").decode()
            run.missing = tuple(values.get(f"missing/{task.hex()}", b"").decode().splitlines())
            run.releases = int(values.get(f"releases/{task.hex()}", b"0"))
            run.sending_time = values.get(run.sending_key)
            if run.sending_time is not None:
                self._resume_interval(run, float(run.sending_time))

    def _resume_interval(self, run: CustomRun, sent_at: float) -> None:
        for part in ("update", "reply"):
            self.context.gate.resume_interval(Subject(run.task_id, part), sent_at)

    def get_protocol(self, run: CustomRun) -> RoundProtocol:
        """Return the state machine that runs a custom task's training rounds, creating it on first
        use.
        """
        if run.task_id not in self._protocols:
            from .app_protocol import AppProtocol
            from .asynchronous_gossip import AsynchronousGossip
            from .neighbour_averaging import GossipProtocol, RobustProtocol
            from .peer_messaging import Channel
            from .synchronous_rounds import SynchronousProtocol

            classes: dict[str, type[RoundProtocol]] = {
                "gossip": GossipProtocol,
                "synchronous": SynchronousProtocol,
                "robust": RobustProtocol,
                "app": AppProtocol,
            }
            if run.definition.training.control_variates:
                classes["gossip"] = AsynchronousGossip
            protocol = classes[run.definition.protocol](run, Channel(run, self))
            self._protocols[run.task_id] = protocol
            run.protocol = protocol
        return self._protocols[run.task_id]

    def on_link_up(self, link: Link, now: Seconds) -> list[Action]:
        for run in self.runs.values():
            self.get_protocol(run).due = now
        return []

    on_link_down = on_link_up

    def on_message(self, link: Link, message: Message, now: Seconds) -> list[Action]:
        if isinstance(message, SumInput):
            return self.context.sums.receive(link, message, now) or []
        assert isinstance(
            message,
            RunStatus | RunWithdrawal | ModelRequest | ModelRefusal | StepRequest | PayloadRequest,
        )
        if (run := self.runs.get(TaskId(message.task))) is not None:
            link.used_at = now
            return self.get_protocol(run).receive(link, message, now)
        if isinstance(message, PayloadRequest | StepRequest | ModelRequest):
            return [self.send(link, ModelRefusal(xid=message.xid, task=message.task))]
        return []

    def on_job_done(self, result: Trained, now: Seconds) -> list[Action]:
        run = self.runs[result.task]
        match result.job:
            case ReadAppStep():
                return self._get_app(run).step_transfers.on_job_done(result, now)
            case ReadCheckpoint() if result.error is None:
                state = cast("Weights | None", result.arrays.get("state"))
                best = cast("Weights | None", result.arrays.get("best"))
                anchor = cast("Weights | None", result.arrays.get("anchor"))
                return self.get_protocol(run).on_loaded(state, best, anchor, now)
            case ReadCheckpoint():
                self.get_protocol(run).on_load_failed(now)
        return []

    def _get_app(self, run: CustomRun) -> AppProtocol:
        return cast("AppProtocol", self.get_protocol(run))

    def on_chunk(self, link: Link, xid: bytes, data: bytes, now: Seconds) -> list[Action]:
        assert link.peer is not None
        for run in self.runs.values():
            if (actions := self.get_protocol(run).on_chunk(link.peer, xid, data, now)) is not None:
                run.bytes_received += len(data)
                return actions
        return []

    def on_command(self, command: ExtensionCommand, now: Seconds) -> list[Action]:
        if command.verb == "stop":
            for run in self.runs.values():
                self.get_protocol(run).prepare_to_stop(now)
            return []
        run, value = self.runs[command.arguments["task"]], command.arguments["value"]
        protocol = self.get_protocol(run)
        protocol.due = now
        match command.verb:
            case "accept":
                return self._accept(run, run.cluster if value is None else value, now)
            case "attach":
                protocol.set_attached(value)
            case "seed":
                protocol.seed(value)
            case "submit":
                protocol.submit(value, now)
            case "save":
                protocol.request_save()
            case "report" | "finish":
                self._get_app(run).report(value, is_final=command.verb == "finish")
        return []

    def _accept(self, run: CustomRun, cluster: str, now: Seconds) -> list[Action]:
        if cluster != run.cluster and run.checkpoint is not None and run.checkpoint.progress.round:
            problem = "this device holds the model of another cluster; delete it first"
            reason = UserMessage(
                f"{problem} with `chinwag leave TASK --erase`",
                f"{problem} with “Stop” under Sharing",
            )
            return [CommandRejected(reason)]
        gate = self.context.gate
        # More rounds are a new task, which must escape neither the terms nor their interval.
        earlier = [each.task_id for each in run.list_predecessors()]
        if earlier and run.decision == OwnerDecision.OFFERED:
            times = [gate.get_last_time(Subject(task, "update")) for task in earlier]
            self._resume_interval(run, max(times))
        run.decision = OwnerDecision.ACCEPTED
        run.cluster = cluster
        stored_cluster = StoreValue(
            CUSTOM, f"cluster/{run.task_id.hex()}", cluster.encode() or None
        )
        records = (
            KeepTask(run.task_id, run.card, OwnerDecision.ACCEPTED),
            gate.allow(run, gate.get_terms(run.task_id, *earlier), now),
            stored_cluster,
        )
        return [Persist(records), TaskAccepted(run.task.name)]

    def advance(self, now: Seconds) -> list[Action]:
        actions = []
        for run in self.runs.values():
            actions += self.get_protocol(run).advance(now)
        return actions

    def is_idle(self, now: Seconds) -> bool:
        return all(now < self.get_protocol(run).due for run in self.runs.values())

    def next_deadline(self) -> float | None:
        if not self.runs:
            return None
        return min(self.get_protocol(run).due for run in self.runs.values())

    @property
    def wanted(self) -> Collection[PeerId]:
        if not self.runs:
            return ()
        active = [
            task for task, run in self.runs.items() if self.get_protocol(run).script != "absent"
        ]
        return {
            neighbour.peer
            for task in active
            for neighbour in self.context.view.partners(task)
            if not neighbour.links
        }
