"""The connection of a replicated app to the local daemon: one call per step, whether the step is
new or replayed (SPEC 14.7).
"""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NotRequired, TypedDict

import numpy as np
from numpy.typing import NDArray

from peer.client.model_adapters import ModelError
from peer.home.app_steps import locate_step
from peer.learning.custom_models.weight_updates import Delta
from peer.local_api.api_client import Control
from peer.local_api.script_instructions import Instruction
from peer.local_api.training_script_client import ScriptClient
from peer.text.errors import ControlError, Exit
from protocol.custom_models.app_steps import StepRecord, unpack_step
from protocol.custom_models.messages import MAX_HISTORY
from protocol.custom_models.task_definition import open_custom_task
from protocol.wire import WireError

from .run_results import RoundReport
from .task_lookup import Reporter

MAX_STORE_BYTES: Final = 4 * 2**30
"""The size of the stored steps at which the oldest are deleted. A thousand rounds of a million
parameters fit.
"""

WRITE_WAIT_S: Final = 10.0
"""Seconds to wait for the file of a step that the daemon has completed but is still writing."""

MISMATCH_ADVICE: Final = "use the same app and run configuration everywhere, and keep clocks and unseeded randomness out of its messages"


class LogReplaced(BaseException):
    """The other devices have discarded a step that this copy of the app has already used, so the
    app must start again and replay.
    """


@dataclass(frozen=True, slots=True)
class StepInput:
    """This device's input to a step. Without `numbers`, `reply` is sent as it is. With them, it
    describes what is summed under masks.
    """

    reply: bytes = b""
    numbers: list[float] = field(default_factory=list)
    sizes: list[int] = field(default_factory=list)
    delta: Delta = field(default_factory=lambda: Delta(np.zeros(0, np.int16), np.zeros(0)))


@dataclass(frozen=True, slots=True)
class Step:
    """The outcome of a step. See `StepRecord` for its parts."""

    record: StepRecord
    parts: list[memoryview]

    def read_sums(self, bits: int) -> tuple[NDArray[np.float64], Delta]:
        """Return the summed numbers and the weighted mean of the tensors in a masked step."""
        numbers = np.frombuffer(self.parts[1], "<f8")
        units = np.frombuffer(self.parts[2], "<f8")
        return numbers, Delta(np.frombuffer(self.parts[3], f"<i{bits // 8}"), units / numbers[0])


class _StepHeader(TypedDict):
    """The line of JSON that precedes this device's input to a step."""

    base: str
    request: str
    report: NotRequired[dict[str, list[RoundReport]]]


class AppSession:
    """Takes part in the steps of an app's task, starting from the first."""

    def __init__(self, home: Path, task_id: str, reporter: Reporter) -> None:
        self.home = home
        self.task_id = bytes.fromhex(task_id)
        self.reporter = reporter
        self._client = ScriptClient(home, task_id, reporter.wait)
        task = open_custom_task(self._client.card)
        assert task is not None, "the daemon has decoded the same card"
        self.task = task
        self.number = 0
        """The number of completed steps."""
        self._digest = self.task_id
        self._unreported: dict[int, RoundReport] = {}
        self._stored_sizes: dict[int, int] = {}
        self._stored_bytes = 0

    def close(self) -> None:
        self._client.close()

    def run_step(self, request: bytes, prepare: Callable[[], StepInput]) -> Step:
        """Complete the next step and return its outcome. `request` is the digest of its messages.

        `prepare` is called at most once, and not at all if the step is already stored. Raises
        ControlError or LogReplaced.
        """
        prepared = None
        instruction = self._client.ask(f"/step?step={self.number + 1}")
        while instruction.action != "read":
            self._check_instruction(instruction)
            answer = None
            if instruction.action == "submit":
                prepared = prepared or prepare()
                answer = self._submit(request, prepared)
            else:
                self.reporter.wait_for_daemon(instruction)
            instruction = answer or self._client.ask(f"/step?step={self.number + 1}")
        step = self._read_step(is_replay=prepared is None)
        if step.record.previous != self._digest:
            raise LogReplaced
        if step.record.request != request:
            problem = f"In step {step.record.number}, the app sends other messages than it did in the stored run."
            raise ModelError(problem, MISMATCH_ADVICE, Exit.FAILED)
        self.number += 1
        self._digest = step.record.digest
        self._limit_store(sum(step.record.sizes))
        return step

    def report_round(self, summary: RoundReport) -> None:
        """Queue a round's summary for the task's status. It is sent with the next input."""
        self._unreported[summary["round"]] = summary

    def finish(self) -> None:
        """Tell the daemon that the app has ended."""
        self._client.ask(f"/step?step={self.number}")  # This waits for a daemon that is restarting.
        Control.of(self.home).post(
            f"/tasks/{self.task_id.hex()}/app-rounds",
            {"rounds": self._take_rounds(), "is_final": True},
        )

    def _take_rounds(self) -> list[RoundReport]:
        rounds = list(self._unreported.values())[-MAX_HISTORY:]
        self._unreported = {}
        return rounds

    def _check_instruction(self, instruction: Instruction) -> None:
        if instruction.action == "conflict":
            raise ModelError(
                f"The devices disagree: {instruction.why}.", MISMATCH_ADVICE, Exit.FAILED
            )
        if instruction.action == "stop" and instruction.state == "ended":
            problem = f"The app asks for more steps, but the task has ended: {instruction.why}."
            raise ControlError(
                problem,
                "run it under a new name, with the saved model as its initial weights",
                Exit.REFUSED,
            )
        if instruction.action == "stop":
            raise ControlError(
                f"The app cannot continue: {instruction.why}.", "chinwag status", Exit.REFUSED
            )
        if instruction.action == "submit" and instruction.base != self._digest.hex():
            raise LogReplaced

    def _submit(self, request: bytes, prepared: StepInput) -> Instruction | None:
        header: _StepHeader = {"base": self._digest.hex(), "request": request.hex()}
        if self._unreported:
            header["report"] = {"rounds": self._take_rounds()}
        words = prepared.delta.words
        floats = np.concatenate(
            [prepared.numbers, prepared.sizes, prepared.delta.scales], dtype="<f8"
        )
        route = (
            f"/step?step={self.number + 1}&numbers={len(prepared.numbers)}&tensors={len(prepared.sizes)}"
            f"&values={len(words)}&size={len(prepared.reply)}"
        )
        return self._client.upload(
            route, header, floats.tobytes(), words.view(np.uint8).data, prepared.reply
        )

    def _read_step(self, *, is_replay: bool) -> Step:
        path = locate_step(self.home, self.task_id, self.number + 1)
        deadline = time.monotonic() + WRITE_WAIT_S
        while not path.exists() and time.monotonic() < deadline:
            time.sleep(0.002)
        try:
            return Step(*unpack_step(path.read_bytes(), verify=is_replay))
        except FileNotFoundError, WireError:
            raise ControlError(
                f"Step {self.number + 1} cannot be replayed. It is damaged, or the run has outgrown its store.",
                "to download it again, run `chinwag leave TASK --erase` and accept the task again",
                Exit.FAILED,
            ) from None

    def _limit_store(self, size: int) -> None:
        self._stored_sizes[self.number] = size
        self._stored_bytes += size
        while self._stored_bytes > MAX_STORE_BYTES:
            self.reporter.warn(
                f"the stored steps exceed {MAX_STORE_BYTES >> 30} GiB, so no device can restart or join this run any more"
            )
            oldest = next(iter(self._stored_sizes))
            self._stored_bytes -= self._stored_sizes.pop(oldest)
            locate_step(self.home, self.task_id, oldest).unlink(missing_ok=True)
