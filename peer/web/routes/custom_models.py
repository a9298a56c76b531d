"""REST endpoints through which a user's own training script takes part in federated training.

Tensors travel in binary form, as one line of JSON followed by raw little-endian values. They are
streamed in both directions, so the daemon holds no second copy of a model. A script that has opened
its shared memory (`peer/local_api/script_buffer.py`) names it in a request, and the values are then
exchanged there instead of following the line.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import aclosing, suppress
from typing import TYPE_CHECKING, Annotated, Any, Final

import msgspec
import numpy as np
from msgspec import UNSET, Meta, UnsetType
from numpy.typing import NDArray
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response, StreamingResponse
from starlette.types import Receive, Scope, Send

from protocol.cards.tasks import TASK
from protocol.custom_models.messages import (
    CUSTOM,
    MAX_EXAMPLES,
    MAX_MAGNITUDE,
    MAX_METRICS,
    METRIC_NAME,
    Progress,
)
from protocol.custom_models.task_definition import OPTIMIZER_SLOTS, AppSettings, SharedTensor
from protocol.signed_envelopes import card_id, sign_card
from protocol.wire import OutOfBounds, WireError

from ...core.custom_models.training_coordinator import CustomModels
from ...core.events import AddTask, ExtensionCommand, TaskId
from ...core.tasks.lifecycle import TaskLifecycle
from ...core.tasks.owner_decision import OwnerDecision
from ...local_api.script_buffer import ScriptBuffer, create_buffer
from ...operations.commands import explain_task_limit, submit_command
from ...schemas.requests import RequestModel, parse_body
from ...schemas.responses import TaskNamed
from ...text.errors import ControlError, Exit
from ..auth import MAX_BODY_BYTES
from ..routing import ApiRoute, json_route, parse_query, resolve_task

if TYPE_CHECKING:
    from ...core.custom_models.base import RoundProtocol
    from ...daemon.process_lifecycle import Daemon

BINARY: Final = "application/octet-stream"

POLL_S: Final = 2.0
"""Seconds after which a waiting script gets an answer in any case, so that it can show what the run
is waiting for.
"""

PIECE_VALUES: Final = 1 << 18
"""The number of weights per write to a script."""

HEAP_BLOCK_BYTES: Final = 6 * 1024 * 1024
"""Half of the free heap to keep. The chunks in flight take up to 4 MiB in each direction."""

Digest = Annotated[str, Meta(pattern="^[0-9a-f]{64}$", max_length=64)]
Count = Annotated[int, Meta(ge=1, le=MAX_EXAMPLES)]


class NewTensor(RequestModel, frozen=True):
    """The description of one model tensor to be averaged across devices.

    `dtype` is F16, BF16, F32 or F64. `role` is "buffer" or "variance" for a running statistic, as
    in batch normalization.
    """

    name: str
    dtype: str
    shape: tuple[int, ...]
    role: str | None = None


class NewApp(RequestModel, frozen=True):
    """The settings of a replicated app: whether its replies are masked, the seed of its program,
    and the devices that a step needs.

    With `has_open_metrics`, only the arrays of a reply are masked.
    """

    is_masked: bool
    seed: int
    min_nodes: int
    has_open_metrics: bool = False


class NewCustomTask(RequestModel, frozen=True):
    """A request to create a task that trains a user-defined model.

    `initial` and `frozen` are hashes of its initial and frozen weights. See
    docs/reference/custom-models.md for `settings`. `frozen_checksums` is copied to the card, so
    that other scripts can tell which of their frozen tensors differ.
    """

    name: str
    tensors: list[NewTensor]
    initial: Digest
    frozen: Digest
    settings: dict[str, str | int | float | bool | None]
    app: NewApp | None = None
    frozen_checksums: tuple[str, ...] = ()


class CreateQuery(RequestModel, frozen=True):
    """Query parameters with which a task is created.

    If `newest` is true, the task has control variates unless its settings rule them out. The
    script must then send words of at least 16 bits, whatever the card's `bits`.
    `exact` is true if the script can also decode a card with `exact_parts`.
    """

    newest: bool = False
    exact: bool = False


class AttachQuery(RequestModel, frozen=True):
    """Query parameters with which a training script attaches.

    If `buffer` is true and the daemon can share memory, the address of that memory follows the task
    definition after a space.
    """

    buffer: bool = False


class TurnQuery(RequestModel, frozen=True):
    """Query parameters with which a training script polls for its next instruction.

    `have` identifies the model weights that the script already holds, and `last` is the number of
    rounds after which it wants to stop. `buffer` names the shared memory that should receive the
    weights.
    """

    have: str = ""
    last: int | None = None
    buffer: str = ""


class UpdateQuery(RequestModel, frozen=True):
    """Query parameters of a model update. `buffer` names the shared memory that holds its values,
    if they are not in the body. With `statistics`, the header line is followed first by the changes
    of the tensors with a role, as float32 values.
    """

    buffer: str = ""
    statistics: bool = False


class UpdateHeader(RequestModel, frozen=True):
    """The JSON metadata that precedes the quantized values of a model update from a training
    script.

    `base` identifies the weights that training started from, and `scales` holds one quantization
    scale per tensor.
    """

    base: Digest
    examples: Annotated[int, Meta(ge=0, le=MAX_EXAMPLES)]
    metrics: Annotated[
        dict[str, tuple[Annotated[float, Meta(ge=-MAX_MAGNITUDE, le=MAX_MAGNITUDE)], Count]],
        Meta(max_length=MAX_METRICS),
    ]
    scales: list[Annotated[float, Meta(ge=1e-36)]]
    is_retry: bool = False


class TurnHeader(msgspec.Struct, kw_only=True):
    """A script's next instruction. If `has_weights` is true, the script also needs the weights of
    the current checkpoint. Only "train" and "stop" have the fields that describe a checkpoint.
    """

    state: str
    why: str | None
    next: str | None
    action: str
    round: int | UnsetType = UNSET
    base: str | UnsetType = UNSET
    version: str | UnsetType = UNSET
    notice: str | UnsetType | None = UNSET
    warning: str | UnsetType | None = UNSET
    has_weights: bool = False
    metrics: dict[str, float] | UnsetType = UNSET
    devices: int | UnsetType = UNSET
    examples: int | UnsetType = UNSET
    is_buffered: bool | UnsetType = UNSET
    takes_statistics: bool | UnsetType = UNSET
    candidate: str | UnsetType = UNSET
    best: str | UnsetType = UNSET


class FiniteStream(StreamingResponse):
    """A streamed response whose content is ready. It ends by itself, so it needs no task that
    watches for a disconnection.
    """

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        await self.stream_response(send)


def routes(daemon: Daemon) -> list[ApiRoute]:
    api, command = ScriptApi(daemon), "chinwag run"
    return [
        json_route("POST", "/custom-tasks", api.create, command=command),
        json_route("POST", "/tasks/{id}/script", api.attach, BINARY, command=command),
        json_route("GET", "/tasks/{id}/turn", api.wait_for_turn, BINARY, command=command),
        json_route("POST", "/tasks/{id}/initial-weights", api.seed, takes=BINARY, command=command),
        json_route(
            "POST",
            "/tasks/{id}/update",
            api.submit,
            takes=BINARY,
            query=UpdateQuery,
            command=command,
        ),
        json_route("POST", "/tasks/{id}/checkpoint", api.save, command="chinwag model export"),
    ]


class ScriptApi:
    """The REST endpoints through which a user's training script creates a task, fetches model
    weights and submits updates.
    """

    def __init__(self, daemon: Daemon) -> None:
        self._daemon = daemon
        self._detaching: set[asyncio.Task[None]] = set()
        self._buffers: dict[tuple[TaskId, str], ScriptBuffer] = {}
        """The shared memory of the attached scripts, by task and name."""

    async def create(self, request: Request, query: CreateQuery, new: NewCustomTask) -> TaskNamed:
        """Create a task for a custom model and offer it to every device in the network."""
        from protocol.custom_models.task_builder import draft_custom_task

        identity = self._daemon.identity
        origin = {
            "network": identity.network,
            "author": identity.peer,
            "created": int(self._daemon.clock.now()),
        }
        try:
            tensors = [
                SharedTensor(tensor.name, tensor.dtype, tensor.shape, tensor.role)
                for tensor in new.tensors
            ]
            fields: dict[str, Any] = {
                "initial": bytes.fromhex(new.initial),
                "frozen": bytes.fromhex(new.frozen),
                **origin,
            }
            fields["frozen_checksums"] = new.frozen_checksums
            if new.app is not None:
                fields["app"] = AppSettings(
                    new.app.seed, new.app.min_nodes, new.app.has_open_metrics or None
                )
                fields["privacy"] = "sums" if new.app.is_masked else "open"
            settings = dict(new.settings)
            members = self._daemon.node.extensions.get(TaskLifecycle).versions.describe()
            settings["control_variates"] = _choose_control_variates(
                settings, 1 + len(members), is_default=query.newest
            )
            fields["allows_exact_parts"] = query.exact
            card = sign_card(
                TASK,
                draft_custom_task(new.name, tensors, settings, **fields).encode(),
                identity.key,
            )
        except WireError as error:
            raise ControlError(f"The task cannot be created: {error}.", None, Exit.SCHEMA) from None
        await submit_command(self._daemon, AddTask(card))
        if card_id(card) not in self._models.runs:
            raise explain_task_limit(self._daemon)
        return TaskNamed(id=card_id(card).hex())

    async def attach(self, request: Request, query: AttachQuery) -> Response:
        """Register a training script for as long as this response stays open.

        Its first line is the signed task definition in hexadecimal.
        """
        protocol = resolve_protocol(self._daemon, request)
        if protocol.script != "absent":
            raise ControlError(
                f"Another script is already training {protocol.task.name!r} on this device.",
                "stop it first",
                Exit.REFUSED,
            )
        return StreamingResponse(self._hold(protocol, wants_buffer=query.buffer), media_type=BINARY)

    async def wait_for_turn(self, request: Request, query: TurnQuery) -> Response:
        """Long-poll for a training script's next instruction.

        Return a line of JSON and, if its `has_weights` is true, the float32 weights.
        """
        protocol = _resolve_rounds(self._daemon, request)
        action = await wait_for_action(self._daemon, lambda: _choose_action(protocol, query))
        if action == "stop":
            # The script may now read the best checkpoint from its file.
            await send_command(self._daemon, protocol.run.task_id, "save", None)
        buffer = self._buffers.get((protocol.run.task_id, query.buffer))
        if buffer is None:
            return FiniteStream(_stream_turn(protocol, query), media_type=BINARY)
        turn = _describe_turn(protocol, query)
        if turn.has_weights:
            assert protocol.run.checkpoint is not None
            buffer.weights[:] = protocol.run.checkpoint.state[0].data.cast("B")
        turn.is_buffered = True
        return Response(msgspec.json.encode(turn) + b"\n", media_type=BINARY)

    async def seed(self, request: Request) -> TaskNamed:
        """Upload a model's initial weights as an empty line followed by float32 values.

        They are ignored if the task already has saved weights.
        """
        protocol = _resolve_rounds(self._daemon, request)
        state = np.zeros(
            (1 + OPTIMIZER_SLOTS[protocol.settings.optimizer], protocol.layout.size), np.float32
        )
        await read_tensors(request, state[0])
        try:
            protocol.layout.measure_peaks(state[0])
        except ValueError as error:
            raise ControlError(f"{error}.", None, Exit.SCHEMA) from None
        await send_command(self._daemon, protocol.run.task_id, "seed", state)
        return TaskNamed(id=protocol.run.task_id.hex())

    async def submit(self, request: Request) -> TaskNamed:
        """Submit a locally trained model update as a line of JSON (`base`, `examples`, `metrics`,
        `scales`) followed by quantized integers.
        """
        from ...learning.custom_models.weight_updates import Delta, Update, split_blocks

        protocol = _resolve_rounds(self._daemon, request)
        query = parse_query(request, UpdateQuery)
        blocks = protocol.layout.statistic_blocks if query.statistics else []
        n_statistics = sum(block.stop - block.start for _, block in blocks)
        word_size = protocol.settings.update_bits // 8
        body = np.empty(4 * n_statistics + word_size * protocol.layout.size, np.uint8)
        statistics = body[: 4 * n_statistics].view("<f4")
        words = body[statistics.nbytes :].view(f"<i{word_size}")
        if query.buffer:
            line = await read_tensors(request, statistics)
            words.data.cast("B")[:] = self._get_buffer(protocol, query.buffer).update
        else:
            line = await read_tensors(request, body)
        header = parse_body(UpdateHeader, line)
        if (
            len(header.scales) != len(protocol.task.tensors)
            or max(header.scales) * np.iinfo(words.dtype).max > 1.01 * MAX_MAGNITUDE
            or not np.all(np.abs(statistics) <= MAX_MAGNITUDE)
        ):
            raise ControlError(
                "An update needs one scale per tensor, within the limit on magnitudes.",
                None,
                Exit.SCHEMA,
            )
        try:
            metrics = {
                METRIC_NAME.check(name, "metric name"): value
                for name, value in header.metrics.items()
            }
        except WireError as error:
            raise ControlError(f"Invalid {error}.", None, Exit.SCHEMA) from None
        update = Update(
            bytes.fromhex(header.base),
            Delta(words, np.array(header.scales), split_blocks(statistics, blocks)),
            header.examples,
            metrics,
            header.is_retry,
        )
        await send_command(self._daemon, protocol.run.task_id, "submit", update)
        return TaskNamed(id=protocol.run.task_id.hex())

    async def save(self, request: Request) -> TaskNamed:
        """Write a custom model's latest and best weights to their checkpoint files now, instead of
        at the next interval.
        """
        protocol = resolve_protocol(self._daemon, request)
        await send_command(self._daemon, protocol.run.task_id, "save", None)
        return TaskNamed(id=protocol.run.task_id.hex())

    def _get_buffer(self, protocol: RoundProtocol, name: str) -> ScriptBuffer:
        buffer = self._buffers.get((protocol.run.task_id, name))
        if buffer is None:
            # The script treats this like a restart of the daemon, and attaches again.
            raise ControlError(
                "The script that had this buffer is no longer attached.", None, Exit.NOT_RUNNING
            )
        return buffer

    @property
    def _models(self) -> CustomModels:
        return self._daemon.node.extensions.get(CustomModels)

    async def _hold(self, protocol: RoundProtocol, *, wants_buffer: bool) -> AsyncIterator[bytes]:
        line = protocol.run.card.hex()
        buffer = None
        if wants_buffer and protocol.task.app is None:
            buffer = create_buffer(
                4 * protocol.layout.size, protocol.settings.update_bits // 8 * protocol.layout.size
            )
        if buffer is not None:
            self._buffers[protocol.run.task_id, buffer.name] = buffer
            line += f" {buffer.address}"
            _keep_heap_between_rounds()
        try:
            await send_command(self._daemon, protocol.run.task_id, "attach", True)
            yield line.encode() + b"\n"
            async for _ in self._daemon.ring.follow(None):
                # The stream ends when the daemon stops, and is cancelled when the script
                # disconnects.
                pass
        finally:
            if buffer is not None:
                del self._buffers[protocol.run.task_id, buffer.name]
                buffer.close()
            detaching = asyncio.create_task(self._detach(protocol))
            self._detaching.add(detaching)
            detaching.add_done_callback(self._detaching.discard)

    async def _detach(self, protocol: RoundProtocol) -> None:
        with suppress(ControlError):  # The daemon is stopping.
            if self._models.runs.get(protocol.run.task_id) is protocol.run:
                # A reload replaces the core.
                await send_command(self._daemon, protocol.run.task_id, "attach", False)


def _choose_control_variates(
    settings: Mapping[str, Any], n_members: int, *, is_default: bool
) -> bool:
    """Return True if a new task gets control variates. Without `is_default`, it has them only if
    its settings say so. Raises OutOfBounds if another setting needs them.
    """
    from protocol.custom_models.task_builder import choose_control_variates

    requested = settings.get("control_variates")
    if requested is None:
        requested = is_default and choose_control_variates(settings)
    stops_early = settings.get("target") is not None or settings.get("patience") is not None
    if settings.get("protocol") == "gossip" and stops_early and not requested and n_members > 2:
        raise OutOfBounds(
            "target and patience need a model that all devices share, which gossip has only with "
            "control variates; use the synchronous protocol, or pass control_variates=True"
        )
    return bool(requested)


def _keep_heap_between_rounds() -> None:
    """Stop glibc from returning a round's temporary memory to the system, only to fault it in again
    for the next round.

    That cost some daemons a tenth of their CPU time. glibc keeps up to twice the largest block that
    it has freed, and this block is never touched, so it takes no memory itself.
    """
    np.empty(HEAP_BLOCK_BYTES, np.uint8)


def resolve_protocol(daemon: Daemon, request: Request) -> RoundProtocol:
    """Return the state machine of the custom task that the request's path names. Raises
    ControlError.
    """
    models = daemon.node.extensions.get(CustomModels)
    runs = {task.hex(): run for task, run in models.runs.items()}
    run = runs.get(request.path_params["id"]) or runs.get(resolve_task(daemon, request)[0].hex())
    if run is None:
        raise ControlError(
            "This task trains a built-in model, not a script's.", "chinwag task list", Exit.USAGE
        )
    return models.get_protocol(run)


def _resolve_rounds(daemon: Daemon, request: Request) -> RoundProtocol:
    protocol = resolve_protocol(daemon, request)
    if protocol.task.app is not None:
        raise ControlError(
            "This task runs a whole Flower app.", "chinwag run TASK --flower FOLDER", Exit.USAGE
        )
    return protocol


async def wait_for_action(daemon: Daemon, choose_action: Callable[[], str]) -> str:
    """Return a script's next instruction as soon as it is not "wait", or after `POLL_S` seconds."""
    if choose_action() == "wait":
        with suppress(TimeoutError):
            async with asyncio.timeout(POLL_S), aclosing(daemon.ring.follow(None)) as events:
                async for _ in events:
                    if choose_action() != "wait":
                        break
    return choose_action()


async def send_command(daemon: Daemon, task: TaskId, verb: str, value: Any) -> None:
    await submit_command(daemon, ExtensionCommand(CUSTOM, verb, {"task": task, "value": value}))


def _choose_action(protocol: RoundProtocol, query: TurnQuery) -> str:
    """Return the next instruction for a user's training script.

    It is "attach" (register with the daemon), "seed" (upload initial weights), "train", "wait" or
    "stop".
    """
    run = protocol.run
    if run.is_unloaded:
        # Attaching loads the weights, which even the instruction to stop carries.
        return "attach" if protocol.script == "absent" else "wait"
    if run.decision == OwnerDecision.LEFT or run.is_closed:
        return "stop"
    if protocol.script == "absent":
        return "attach"
    if run.checkpoint is None:
        if run.is_active and (protocol.may_seed or query.have == protocol.task.initial.hex()):
            return "seed"
        return "wait"
    if not protocol.has_results:
        return "wait"
    if run.checkpoint.progress.stopped or (
        query.last is not None and run.checkpoint.progress.round >= query.last
    ):
        return "stop"
    return "train" if protocol.script == "training" and run.is_active else "wait"


def _describe_turn(protocol: RoundProtocol, query: TurnQuery) -> TurnHeader:
    checkpoint = protocol.run.checkpoint
    action = _choose_action(protocol, query)
    state, why, next_step = protocol.run.describe_state()
    header = TurnHeader(state=state, why=why, next=next_step, action=action)
    if checkpoint is None or action not in ("train", "stop"):
        return header
    progress = checkpoint.progress
    turn = protocol.turn
    header.round = progress.round
    header.base = turn.base.hex()
    header.version = turn.version
    header.notice = protocol.run.notice
    header.warning = protocol.run.warning
    header.has_weights = turn.version != query.have or action == "stop"
    header.metrics = {}
    if progress.history:
        latest = progress.history[-1]
        header.metrics = latest.metrics
        header.devices = latest.devices
        header.examples = latest.examples
    header.takes_statistics = True
    if protocol.settings.monitor is not None:
        _name_scored_weights(protocol, progress, header)
    return header


def _name_scored_weights(protocol: RoundProtocol, progress: Progress, header: TurnHeader) -> None:
    """Tell a script which of its local layers belong to the best weights."""
    from ...home.local_layers import name_weights, scores_common_models

    task = protocol.task
    base = protocol.turn.base
    if base != progress.digest or not scores_common_models(task):
        header.candidate = name_weights(task, progress.round, base)
    if progress.best is not None:
        header.best = name_weights(task, progress.best.round - 1, progress.best_digest or b"")


async def _stream_turn(
    protocol: RoundProtocol, query: TurnQuery
) -> AsyncIterator[bytes | memoryview]:
    header = _describe_turn(protocol, query)
    if not header.has_weights:
        yield msgspec.json.encode(header) + b"\n"
        return
    checkpoint = protocol.run.checkpoint
    assert checkpoint is not None
    checkpoint.readers += 1
    try:
        yield msgspec.json.encode(header) + b"\n"
        for start in range(0, protocol.layout.size, PIECE_VALUES):
            yield checkpoint.state[0, start : start + PIECE_VALUES].data.cast("B")
    finally:
        checkpoint.readers -= 1


async def read_tensors(request: Request, target: NDArray[Any]) -> bytes:
    """Read a request body that consists of a header line and raw tensor values. Fill the array
    `target` and return the header line.

    Raises ControlError if the size of the values differs from that of the array.
    """
    line = b""
    free = target.view(np.uint8).data
    with suppress(ClientDisconnect):
        async for received in request.stream():
            start = 0 if line.endswith(b"\n") else received.find(b"\n") + 1 or len(received)
            line, values = line + received[:start], memoryview(received)[start:]
            if len(line) > MAX_BODY_BYTES or len(values) > len(free):
                break
            free[: len(values)] = values
            free = free[len(values) :]
        else:
            if not free:
                return line
    raise ControlError(
        f"The body must be one line followed by exactly {target.nbytes:,} bytes.", None, Exit.SCHEMA
    )
