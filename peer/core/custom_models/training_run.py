"""The local state of a task with a user-defined model, and the status and consent text shown to the
device's owner.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, Protocol, cast

from protocol.cards.tasks import UnsupportedTask
from protocol.custom_models.messages import Progress
from protocol.custom_models.task_definition import (
    MAX_PARAMETERS,
    MAX_ROBUST_PARTNERS,
    OPTIMIZER_SLOTS,
    AppSettings,
    CustomTask,
)

from ...consent.custom_disclosures import derive_custom_record
from ...consent.grants import DenialReason
from ...consent.short_forms import build_custom_form
from ...privacy.device_level import compute_epsilon, compute_rho
from ...status.references import SHORT_ID_DIGITS
from ...status.task_records import CustomProgress, DeviceShare, RoundSummary, StopReason
from ...status.waits import Remedy, RemedyKind, Wait, WaitCause
from ...status.wording import Subject, describe_wait
from ...text.formatting import format_bytes, join_names
from ..events import TaskId
from ..tasks.owner_decision import OwnerDecision
from ..tasks.reporting.participation_status import TaskState, explain_denial
from ..tasks.reporting.status_fields import TaskStatus
from ..tasks.reporting.summary import build_empty_status, describe_common_fields
from .checkpoints import Checkpoint

STOP_REASONS: Final = {
    "rounds": "all rounds are done",
    "plateau": "the metric stopped improving",
    "target": "the target was reached",
}

CONTROL_VARIATE_COPIES: Final = {"synchronous": 1.5, "gossip": 3}
"""The further copies of a model that control variates need while no device is absent."""

SCRIPT_COPIES: Final = 2.5
"""The copies of a model that `participate` adds to a script: the shared weights, their change and
its 16-bit words.
"""

TRANSFER_COPIES: Final = 7
MAX_TRANSFER_BYTES: Final = 30_000_000
"""The memory of the chunks in transit, as measured. It grows with a model only up to the size of
the transfer windows.
"""

REMOVAL: Final = "What the others' model has already learned from this device stays in it."


class RoundProgress(Protocol):
    """The view of a task's round protocol that its status needs."""

    @property
    def script(self) -> str:
        """The state of the owner's training script: "absent", "waiting" or "training"."""

    def find_wait(self) -> Wait | None:
        """Return the reason why training waits, or None."""

    def list_devices(self) -> list[DeviceShare]:
        """Describe the devices that train the model."""


@dataclass(slots=True, eq=False)
class CustomRun:
    """This device's state in a task that trains a user-defined model: its definition, consent,
    latest checkpoint and traffic.
    """

    task_id: TaskId
    card: bytes
    decision: OwnerDecision
    task: UnsupportedTask
    """The fields of the definition that every release can read."""
    definition: CustomTask
    all_runs: Iterable[CustomRun] = field(default=(), repr=False)
    """A live view of this device's custom tasks, among which are those that this one continues."""
    checkpoint: Checkpoint | None = None
    cluster: str = ""
    denial: DenialReason | None = None
    protocol: RoundProgress | None = None
    is_closed: bool = False
    notice: str | None = None
    """The reason why this device's last update was not used, until another one is."""
    releases: int = 0
    """The number of noisy updates that have left this device, including those of abandoned
    rounds.
    """
    sending_time: bytes | None = None
    """The stored Unix time of this device's latest secure round, if its grant had an interval."""
    bytes_sent: int = 0
    bytes_received: int = 0
    gossip_record: bytes | None = None
    """The encoded state of asynchronous gossip that was stored with the checkpoint."""
    missing: tuple[str, ...] = ()
    """The names of the participants whose training the stored checkpoint is known to lack."""

    @property
    def warning(self) -> str | None:
        """The warning that the model of a task that has ended lacks some participants."""
        if not self.missing or self._find_state().name != "ended":
            return None
        return describe_missing_devices(self.missing)

    @property
    def is_unloaded(self) -> bool:
        """True if the checkpoint's values are only on disk."""
        return self.checkpoint is not None and self.checkpoint.state.size == 0

    @property
    def gossip_key(self) -> str:
        return f"gossip/{self.task_id.hex()}"

    @property
    def sending_key(self) -> str:
        return f"sent/{self.task_id.hex()}"

    @property
    def original_id(self) -> TaskId:
        return self.task_id

    @property
    def is_active(self) -> bool:
        """True if the device's owner has accepted this task, sharing is currently allowed, and the
        task is not closed.
        """
        return (
            self.decision == OwnerDecision.ACCEPTED and self.denial is None and not self.is_closed
        )

    @property
    def is_away(self) -> bool:
        """True if the owner's grant keeps this device silent for now, as if it were switched
        off.
        """
        return self.denial is not None and self.denial.means_away and not self.is_closed

    @property
    def takes_part(self) -> bool:
        """True if this device's data belongs in the model, which the others read from its signed
        record.
        """
        return self.is_active or self.is_away

    @property
    def is_finished(self) -> bool:
        """True if this device holds the final model."""
        return self.checkpoint is not None and self.checkpoint.progress.stopped is not None

    def is_over(self, now: float) -> bool:
        return self.decision is OwnerDecision.LEFT or self.is_finished

    def has_withdrawn(self, now: float) -> bool:
        """Return True if the others must learn from the record that this device has departed."""
        is_running = not (self.is_closed or self.is_finished)
        return is_running and self.decision is not OwnerDecision.OFFERED and not self.takes_part

    @property
    def is_budget_spent(self) -> bool:
        """True if this device has sent all the noisy updates that the task's stated epsilon
        covers.
        """
        settings = self.definition.training
        return settings.is_private and self.releases >= settings.rounds

    def list_predecessors(self) -> list[CustomRun]:
        """Return the tasks that this one continues, the latest first.

        A card does not name its predecessors. They have the same author and name, and they begin at
        an earlier round.
        """
        task = self.definition
        first_round = task.training.earlier_rounds or 0
        found = []
        for run in self.all_runs:
            other = run.definition
            is_namesake = other.author == task.author and other.name == task.name
            if is_namesake and (other.training.earlier_rounds or 0) < first_round:
                found.append(run)
        return sorted(found, key=_get_position, reverse=True)

    def compute_earlier_rho(self) -> float:
        """Return the privacy cost (zCDP) of this device's updates in the tasks that this one
        continues.
        """
        private = [run for run in self.list_predecessors() if run.definition.training.is_private]
        return math.fsum(compute_rho(run.definition, run.releases) for run in private)

    def leave(self, now: float, *, erase: bool) -> None:
        self.decision = OwnerDecision.LEFT
        if erase:
            self.checkpoint = None

    def describe(self) -> dict[str, Any]:
        """Return the task's definition, resource costs, privacy disclosures and acceptance status
        as JSON values.
        """
        task = self.definition
        record = derive_custom_record(task, self.compute_earlier_rho())
        disclosures = record.list_details()
        custom = {
            "protocol": task.protocol,
            "parameters": task.size,
            "tensors": len(task.tensors),
            "memory_bytes": estimate_memory(task),
            "terms": describe_terms(task),
            "earlier_rounds": task.training.earlier_rounds or 0,
            "total_epsilon": record.epsilon,
        }
        return describe_common_fields(self.task_id, self.task, self.decision) | {
            "thresholds": {"min_rows": task.thresholds.min_rows, "min_peers": task.quorum},
            "privacy": task.privacy,
            "disclosure": disclosures,
            "form": build_custom_form(task, record, REMOVAL).to_dict(),
            "leaves": " ".join(disclosures),
            "removal": REMOVAL,
            "stopping": f"You can stop at any time, and nothing more leaves this device. {REMOVAL}",
            "is_closed": self.is_closed,
            "custom": custom,
        }

    def status(
        self, explain: Callable[[Wait | None], Wait | None] = lambda wait: wait
    ) -> TaskStatus:
        """Return the task's run state, current round, traffic and per-round metrics as JSON
        values. `explain` replaces a wait with its underlying cause.
        """
        progress = self.checkpoint.progress if self.checkpoint else None
        history = progress.history if progress else ()
        state, wait = self._find_state()
        settings = self.definition.training
        earlier = settings.earlier_rounds or 0
        completed = progress.round if progress else 0
        if self.definition.app is not None:
            # The checkpoint of an app counts steps, and its script reports the rounds.
            completed = history[-1].round if history else 0
        epsilon = None
        if settings.is_private:
            epsilon = compute_epsilon(
                self.definition, self.releases, earlier_rho=self.compute_earlier_rho()
            )
        devices = []
        if self.protocol is not None and self.decision == OwnerDecision.ACCEPTED:
            devices = sorted(self.protocol.list_devices(), key=lambda device: device.name)
        training = CustomProgress(
            round=earlier + completed,
            rounds=earlier + max(settings.rounds, completed),
            is_endless=settings.is_endless,
            epsilon=epsilon,
            devices=devices,
            cluster=self.cluster or None,
            stopped=cast("StopReason | None", progress.stopped) if progress else None,
            history=[
                RoundSummary(
                    round=earlier + s.round,
                    devices=s.devices,
                    examples=s.examples,
                    metrics=s.metrics,
                )
                for s in history
            ],
        )
        status = build_empty_status(self.task_id, self.task, state, explain(wait), self._reference)
        return {
            **status,
            "notice": self.notice,
            "warning": self.warning,
            "peers": history[-1].devices if history else None,
            "rows_total": history[-1].examples if history else None,
            "exchanges": training.round,
            "bytes_sent": self.bytes_sent,
            "bytes_received": self.bytes_received,
            "is_settled": training.stopped is not None,
            "custom": training,
        }

    @property
    def _reference(self) -> str | None:
        """The beginning of the task's id, if another open task has the same name."""
        others = (run for run in self.all_runs if run is not self and not run.is_closed)
        is_ambiguous = any(run.task.name == self.task.name for run in others)
        return self.task_id.hex()[:SHORT_ID_DIGITS] if is_ambiguous else None

    def describe_state(self) -> tuple[str, str | None, str | None]:
        """Return the task's state for display (such as "running" or "paused"), an explanation and a
        suggested next command.
        """
        state, wait = self._find_state()
        described = describe_wait(
            wait, Subject(self.task.name, self.task_id, reference=self._reference)
        )
        return state, described["why"], described["next"]

    def _find_state(self) -> TaskState:
        if self.is_closed:
            return TaskState("ended", Wait(WaitCause.CLOSED))
        if self.decision == OwnerDecision.OFFERED:
            return TaskState("offered", Wait(WaitCause.CONSENT, action=Remedy(RemedyKind.ACCEPT)))
        if self.decision == OwnerDecision.LEFT:
            return TaskState("left", Wait(WaitCause.LEFT))
        if self.checkpoint is not None and self.checkpoint.progress.stopped:
            reason = _describe_stop(self.definition, self.checkpoint.progress)
            return TaskState(
                "ended", Wait(WaitCause.FINISHED, action=Remedy(RemedyKind.EXPORT), detail=reason)
            )
        if self.denial is not None:
            return TaskState("paused", explain_denial(self.denial))
        if self.protocol is None or self.protocol.script == "absent":
            return TaskState("listening", Wait(WaitCause.NO_SCRIPT))
        return TaskState("running", self.protocol.find_wait())


def _get_position(run: CustomRun) -> tuple[int, int]:
    """Return a key that orders tasks by age, also within one second."""
    return run.definition.created, run.definition.training.earlier_rounds or 0


def describe_missing_devices(names: Sequence[str]) -> str:
    """Return the warning about the participants that a model lacks, with the remedy."""
    return (
        f"the model lacks training from {join_names(names)}; in a new task, start every script in time, "
        "keep the devices connected, check their terms, and train fewer steps per round or set a longer deadline"
    )


def _describe_stop(task: CustomTask, progress: Progress) -> str:
    assert progress.stopped is not None
    if task.app is None and progress.stopped == "rounds" and progress.round < task.training.rounds:
        return "repeated rounds have used up the stated privacy loss"
    return STOP_REASONS[progress.stopped]


def estimate_memory(task: CustomTask) -> int:
    """Return the bytes that taking part adds to the daemon and the script during a round.

    The script's own model, data and optimizer are not included, nor is a Flower app's process.
    """
    if task.app is not None:
        return 4 * task.size * (3 if task.is_masked else 2 * (task.training.min_devices + 1))
    copies = {
        "synchronous": 1 + OPTIMIZER_SLOTS[task.training.optimizer],
        "gossip": 4,
        "robust": MAX_ROBUST_PARTNERS + 3,
    }
    settings = task.training
    n_copies: float = copies[task.protocol] + SCRIPT_COPIES
    if settings.control_variates:
        n_copies += CONTROL_VARIATE_COPIES[task.protocol]
    if settings.monitor is not None:
        # The best model stays in memory, for the next checkpoint and for the neighbours.
        n_copies += 1
    transfer_bytes = min(TRANSFER_COPIES * 4 * task.size, MAX_TRANSFER_BYTES)
    return round(task.size * (4 * n_copies + settings.update_bits // 8)) + transfer_bytes


def describe_terms(task: CustomTask) -> dict[str, str]:
    """Describe a custom task's model size, resource costs and participation thresholds as labelled
    phrases for its consent screen.
    """
    settings = task.training
    if task.app is not None:
        return _describe_app_terms(task, task.app)
    bytes_per_value = settings.bits // 4
    protocol = [task.protocol, f"weighted by {settings.weighting}"]
    if task.protocol == "robust":
        bytes_per_value = 4 * MAX_ROBUST_PARTNERS
    elif task.protocol == "gossip" and not settings.control_variates:
        bytes_per_value = 4
    elif task.protocol == "gossip":
        protocol.append(f"{settings.bits}-bit words")
    traffic = task.size * bytes_per_value
    if task.protocol == "synchronous":
        if settings.fixed_roster:
            roster = "a fixed roster"
        else:
            roster = f"{settings.fraction:.0%} of the devices per round"
        protocol += [settings.optimizer, f"{settings.bits}-bit words", roster]
    stops = [f"after {settings.rounds:,} rounds"]
    if settings.earlier_rounds:
        stops = [
            f"after {settings.rounds:,} more rounds, which continue the {settings.earlier_rounds:,} of an earlier task"
        ]
    if settings.is_endless:
        stops = [f"when its author closes it, at the latest after {settings.rounds:,} rounds"]
    if settings.target is not None:
        stops.append(f"when {settings.monitor} reaches {settings.target:g}")
    if settings.patience is not None:
        stops.append(f"when {settings.monitor} has not improved for {settings.patience} rounds")
    return {
        "model": f"{task.size:,} values (limit: {MAX_PARAMETERS:,}), trained by a script that you run yourself",
        "protocol": ", ".join(protocol),
        "costs": f"about {format_bytes(estimate_memory(task))} of memory beyond your own training, and {format_bytes(traffic)} sent per round",
        "requires": f"{settings.min_devices} devices to start, and {task.quorum} in each round",
        "examples": f"at least {task.thresholds.min_rows:,} on a device",
        "deadline": f"{settings.deadline:g} s for a slow device",
        "stops": ", or ".join(stops),
    }


def _describe_app_terms(task: CustomTask, app: AppSettings) -> dict[str, str]:
    settings = task.training
    traffic = task.size * (settings.bits // 4 if task.is_masked else 4 * (settings.min_devices - 1))
    mode = "in the masked mode" if task.is_masked else "in the open mode"
    if task.has_open_metrics:
        mode = "with masked weights and open metrics"
    return {
        "model": f"a Flower app that you run yourself; its first message holds about {task.size:,} values",
        "protocol": f"every device runs the ServerApp, {mode}",
        "costs": f"about {format_bytes(estimate_memory(task))} of memory, {format_bytes(traffic)} sent per round, and up to 4 GiB on disk",
        "requires": f"{settings.min_devices} devices to start, and {app.min_nodes} in each step",
        "deadline": f"{settings.deadline:g} s for a slow device",
        "stops": "when the app ends",
    }
