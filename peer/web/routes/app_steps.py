"""REST endpoints through which the copy of a replicated app on this device takes part in its steps.

The script reads the outcome of a step from the home folder (`peer/home/app_steps.py`), so only its
own input travels over HTTP.
"""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING, Annotated, Final

import msgspec
import numpy as np
from msgspec import Meta
from starlette.requests import Request
from starlette.responses import Response

from protocol.custom_models.app_steps import INITIAL_WEIGHTS_STEP
from protocol.custom_models.messages import (
    MAX_HISTORY,
    MAX_MAGNITUDE,
    MAX_STEP_BYTES,
    MAX_STEP_NUMBERS,
    RoundSummary,
    StepOffer,
)
from protocol.custom_models.reply_descriptions import MAX_OPEN_METRICS_BYTES, Description
from protocol.custom_models.task_definition import SharedTensor
from protocol.wire import WireError

from ...core.tasks.owner_decision import OwnerDecision
from ...schemas.requests import RequestModel, parse_body
from ...schemas.responses import TaskNamed
from ...text.errors import ControlError, Exit
from ..routing import ApiRoute, json_route, parse_query, read_json_body
from .custom_models import (
    BINARY,
    Digest,
    read_tensors,
    resolve_protocol,
    send_command,
    wait_for_action,
)

if TYPE_CHECKING:
    from ...core.custom_models.app_protocol import AppProtocol
    from ...core.custom_models.step_aggregation import StepUpdate
    from ...daemon.process_lifecycle import Daemon

FLOAT_BYTES: Final = 8

NumberCount = Annotated[int, Meta(ge=0, le=MAX_STEP_NUMBERS)]


class AppRound(RequestModel, frozen=True):
    """A training round of an app, as it is to be shown in the task's status."""

    round: int
    devices: int
    examples: int
    metrics: dict[str, float]


class AppReport(RequestModel, frozen=True):
    """The rounds that an app has completed since its last report. `is_final` means that the app has
    ended.
    """

    rounds: Annotated[list[AppRound], Meta(max_length=MAX_HISTORY)]
    is_final: bool = False


class StepQuery(RequestModel, frozen=True):
    """The number of the step that an app is waiting for, and the sizes in its input if it uploads
    one.

    The input consists of `numbers` float64 values, a float64 size and scale for each of the
    `tensors`, `values` quantized integers and `size` bytes that other devices may download.
    """

    step: int
    numbers: NumberCount = 0
    tensors: NumberCount = 0
    values: Annotated[int, Meta(ge=0, le=MAX_STEP_BYTES // 4)] = 0
    size: Annotated[int, Meta(ge=0, le=MAX_STEP_BYTES)] = 0


class StepHeader(RequestModel, frozen=True):
    """The JSON line before an input. `base` is the digest of the previous step, and `request` that
    of this step's messages.
    """

    base: Digest
    request: Digest
    report: AppReport | None = None


def routes(daemon: Daemon) -> list[ApiRoute]:
    api = StepApi(daemon)
    command = "chinwag run"
    return [
        json_route("GET", "/tasks/{id}/step", api.wait, BINARY, query=StepQuery, command=command),
        json_route(
            "POST",
            "/tasks/{id}/step",
            api.submit,
            BINARY,
            takes=BINARY,
            query=StepQuery,
            command=command,
        ),
        json_route("POST", "/tasks/{id}/app-rounds", api.report, takes=AppReport, command=command),
    ]


class StepApi:
    """The endpoints through which an app submits its input to each step and learns that the step is
    complete.
    """

    def __init__(self, daemon: Daemon) -> None:
        self._daemon = daemon

    async def wait(self, request: Request) -> Response:
        """Long-poll for an app's next instruction, which is returned as a line of JSON."""
        return await self._instruct(self._resolve(request), parse_query(request, StepQuery).step)

    async def submit(self, request: Request) -> Response:
        """Upload an app's input to a step as a line of JSON followed by binary values, and
        long-poll for the next instruction.
        """
        protocol = self._resolve(request)
        query = parse_query(request, StepQuery)
        update, report = await _read_update(request, protocol, query)
        if report is not None:
            await self._send_report(protocol, report)
        await send_command(self._daemon, protocol.run.task_id, "submit", update)
        return await self._instruct(protocol, query.step)

    async def report(self, request: Request) -> TaskNamed:
        """Report an app's rounds and metrics for display, and whether it has ended."""
        protocol = self._resolve(request)
        await self._send_report(protocol, await read_json_body(request, AppReport))
        return TaskNamed(id=protocol.run.task_id.hex())

    async def _send_report(self, protocol: AppProtocol, report: AppReport) -> None:
        try:
            summaries = [
                RoundSummary(
                    r.round, r.devices, r.examples, tuple(r.metrics), tuple(r.metrics.values())
                )
                for r in report.rounds
            ]
        except WireError as error:
            raise ControlError(f"Invalid {error}.", None, Exit.SCHEMA) from None
        await send_command(
            self._daemon, protocol.run.task_id, "finish" if report.is_final else "report", summaries
        )

    async def _instruct(self, protocol: AppProtocol, step: int) -> Response:
        action = await wait_for_action(self._daemon, lambda: _choose_action(protocol, step))
        state, reason, command = protocol.run.describe_state()
        progress = protocol.run.checkpoint.progress if protocol.run.checkpoint else None
        instruction = {
            "action": action,
            "state": state,
            "why": protocol.offers.conflict or reason,
            "next": command,
            "base": progress.digest.hex() if progress else None,
        }
        return Response(msgspec.json.encode(instruction) + b"\n", media_type=BINARY)

    def _resolve(self, request: Request) -> AppProtocol:
        from ...core.custom_models.app_protocol import AppProtocol

        protocol = resolve_protocol(self._daemon, request)
        if not isinstance(protocol, AppProtocol):
            raise ControlError(
                "This task has rounds, not the steps of an app.", "chinwag task list", Exit.USAGE
            )
        return protocol


def _choose_action(protocol: AppProtocol, step: int) -> str:
    """Return "attach" (register again), "read" (the step is stored), "submit", "wait", "conflict"
    or "stop".
    """
    run = protocol.run
    if run.decision == OwnerDecision.LEFT:
        return "stop"
    if protocol.script == "absent" or run.checkpoint is None:
        return "attach"
    progress = run.checkpoint.progress
    if progress.round >= step:
        return "read"
    if run.is_closed or progress.stopped:
        return "stop"
    if protocol.offers.conflict is not None:
        return "conflict"
    is_due = run.is_active and protocol.script == "training" and progress.round == step - 1
    return "submit" if is_due else "wait"


def _check_open_metrics(description: bytes, *, is_allowed: bool) -> None:
    """Raise ControlError if the unmasked description of a reply holds metrics to which the owner
    has not agreed.
    """
    try:
        open_metrics = Description.decode(description).open_metrics
    except WireError:
        return  # Other programs may describe their replies in a format of their own.
    if open_metrics and not is_allowed:
        raise ControlError(
            "This task masks its metrics, so they may not be sent unmasked.", None, Exit.REFUSED
        )
    if sum(map(len, open_metrics)) > MAX_OPEN_METRICS_BYTES:
        raise ControlError(
            f"The open metrics of a reply exceed {MAX_OPEN_METRICS_BYTES:,} bytes.",
            None,
            Exit.REFUSED,
        )


async def _read_update(
    request: Request, protocol: AppProtocol, query: StepQuery
) -> tuple[StepUpdate, AppReport | None]:
    from ...core.custom_models.step_aggregation import StepUpdate
    from ...learning.custom_models.weight_updates import Delta, Layout

    word_type = np.dtype(f"<i{protocol.settings.bits // 8}")
    floats_end = FLOAT_BYTES * (query.numbers + 2 * query.tensors)
    words_end = floats_end + word_type.itemsize * query.values
    body = np.empty(words_end + query.size, np.uint8)
    header = parse_body(StepHeader, await read_tensors(request, body))
    floats = body[:floats_end].view("<f8")
    numbers, sizes, scales = np.split(floats, [query.numbers, query.numbers + query.tensors])
    is_bounded = (
        np.all(np.abs(floats) <= MAX_MAGNITUDE**2)
        and np.all(scales > 0)
        and np.all(numbers[:1] > 0)
    )
    if (
        not is_bounded
        or np.any(sizes < 1)
        or np.floor(sizes).sum() != query.values
        or (query.values and not query.numbers)
    ):
        raise ControlError(
            "A masked reply needs a positive weight, finite numbers, and a size and scale per tensor.",
            None,
            Exit.SCHEMA,
        )
    if query.numbers and not (protocol.task.is_masked and query.size):
        raise ControlError(
            "A masked reply needs a masked task and a description.", None, Exit.SCHEMA
        )
    is_unmasked = query.size > 0 and not query.numbers
    progress = protocol.run.checkpoint.progress if protocol.run.checkpoint else None
    is_later_step = (
        progress is not None
        and progress.round >= INITIAL_WEIGHTS_STEP
        and progress.digest.hex() == header.base
    )
    if protocol.task.is_masked and is_unmasked and is_later_step:
        raise ControlError(
            "This task is masked, so only the initial weights may be sent unmasked.",
            None,
            Exit.REFUSED,
        )
    reply = body[words_end:].tobytes() or None
    if query.numbers and reply:
        _check_open_metrics(reply, is_allowed=protocol.task.has_open_metrics)
    offer = StepOffer(
        request=bytes.fromhex(header.request),
        size=query.size,
        numbers=query.numbers,
        tensors=query.tensors,
        values=query.values,
        reply=hashlib.sha256(reply).digest() if reply else None,
    )
    layout = Layout([SharedTensor("reply", "F32", (int(size),)) for size in sizes])
    delta = Delta(body[floats_end:words_end].view(word_type), scales)
    update = StepUpdate(
        bytes.fromhex(header.base),
        delta,
        1,
        offer=offer,
        reply=reply,
        numbers=numbers,
        layout=layout,
    )
    return update, header.report
