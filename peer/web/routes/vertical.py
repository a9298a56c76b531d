"""REST endpoints for vertical tasks, which join the columns of several devices. `GET /status`
reports their state.
"""

from __future__ import annotations

import asyncio
import math
import secrets
from collections.abc import Mapping
from datetime import date, timedelta
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import msgspec
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from ...core.vertical.jobs import StartPrediction, WritePredictions
from ...core.vertical.stored_state import VerticalTask
from ...operations.acceptance.vertical import VerticalOperations, translate_errors
from ...schemas.responses import VerticalTaskStatus
from ...schemas.responses.vertical import JointPredictions
from ...schemas.vertical_requests import (
    NewTableOffer,
    NewVerticalTask,
    OfferedTable,
    PredictionApproval,
    PredictionRows,
    VerticalAcceptance,
    VerticalDeparture,
    VerticalSource,
)
from ...text.errors import ControlError, Exit, NotFound
from ...text.user_messages import get_plain_text
from ...vertical.protocol_generators import CURRENT_DAY
from ..routing import json_route, parse_query
from .models import BINARY, MAX_NOTES, receive_named_file, send_file
from .uploads import UploadQuery

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon

POLL_S: Final = 0.01


def routes(daemon: Daemon) -> list[Route]:
    api, task, status = VerticalApi(daemon), "/vertical/tasks/{id}", VerticalTaskStatus
    return [
        json_route("POST", "/vertical/offers", api.offer, command="chinwag data offer"),
        json_route("POST", "/vertical/tasks", api.create, status, command="chinwag task new"),
        json_route("POST", f"{task}/accept", api.accept, status, command="chinwag task accept"),
        json_route("POST", f"{task}/answer", api.answer, status, command="chinwag task answer"),
        json_route("POST", f"{task}/extend", api.extend, status, command="chinwag task extend"),
        json_route("POST", f"{task}/leave", api.leave, status, command="chinwag leave"),
        json_route("POST", f"{task}/predict", api.predict, command="chinwag predict"),
        json_route(
            "POST",
            f"{task}/predict/file",
            api.predict_file,
            "text/csv",
            takes=BINARY,
            query=UploadQuery,
            command="chinwag predict",
        ),
    ]


class VerticalApi:
    """The REST endpoints for vertical federated learning, in which devices hold different features
    of the same entities.
    """

    def __init__(self, daemon: Daemon) -> None:
        self._daemon = daemon
        self._operations = VerticalOperations(daemon)

    async def offer(self, request: Request, body: NewTableOffer) -> OfferedTable:
        """Offer a local table to another device for vertical learning. That device learns only the
        column names and the feature count.
        """
        return await self._operations.offer(body)

    async def create(self, request: Request, body: NewVerticalTask) -> Mapping[str, Any]:
        """Create a vertical learning task that this device coordinates. It replaces an untrained
        task of the same name.
        """
        return await self._operations.create(body)

    async def accept(self, request: Request, body: VerticalAcceptance) -> Mapping[str, Any]:
        """Join a vertical learning task, or change the owner's permissions for it. Training that
        has failed is tried again.
        """
        return await self._operations.accept(self._resolve(request), body)

    async def answer(self, request: Request, body: PredictionApproval) -> Mapping[str, Any]:
        """Approve or decline another device's pending prediction request in a vertical task.

        Partial predictions are sent when that device asks again.
        """
        task = self._resolve(request)
        if body.digest != task.report.get("request", {}).get("digest"):
            raise ControlError(
                "This request is no longer waiting for an answer.", "chinwag status", Exit.REFUSED
            )
        return await self._operations.submit(
            "approve", task, digest=body.digest if body.approve else ""
        )

    async def extend(self, request: Request, body: VerticalSource) -> Mapping[str, Any]:
        """Continue training a vertical task on the records that all parties hold and that have not
        been used yet.
        """
        return await self._operations.extend(self._resolve(request, as_lead=True), body)

    async def leave(self, request: Request, body: VerticalDeparture) -> Mapping[str, Any]:
        """Decline or leave a vertical task.

        This stops joint predictions, but statistics already sent to the task's creator remain
        there.
        """
        return await self._operations.leave(self._resolve(request), body)

    async def predict(self, request: Request, body: PredictionRows) -> JointPredictions:
        """Predict the rows of a local file with a vertical federated model. Rows that another party
        does not score use the local model.
        """
        body = self._operations.resolve_dataset(body)
        task = self._resolve(request, as_lead=True)
        if body.probabilities and not task.table.classes:
            raise ControlError(
                f"The model of {task.card.name} has no classes.",
                "leave out --probabilities",
                Exit.USAGE,
            )
        numeric = [name for name in task.table.numeric_columns if name != task.table.target]
        for name in set(body.keep_outliers).difference(numeric):
            sentence = f"This device has no numeric input {name!r} in {task.card.name}."
            remedy = f"name one of {', '.join(numeric)}" if numeric else None
            raise ControlError(sentence, remedy, Exit.USAGE)
        return await self._predict(task, body)

    async def predict_file(self, request: Request) -> Response:
        """Return the uploaded table as CSV with the predictions of a vertical federated model
        appended, and delete the upload.

        The X-Chinwag-Result header holds JSON with the numbers of `rows` and `joint_rows`, and
        `notes` that explain any fallback.
        """
        task = self._resolve(request, as_lead=True)
        query = parse_query(request, UploadQuery)
        async with receive_named_file(self._daemon, request, query.name) as upload:
            source = upload + query.selector
            result = await self._predict(
                task, PredictionRows(source, probabilities=bool(task.table.classes))
            )
            job = WritePredictions(source, task.table.join_on, f"{upload}.json", f"{upload}.csv")
            with translate_errors():
                await asyncio.to_thread(
                    Path(job.predictions).write_bytes, msgspec.json.encode(result, enc_hook=str)
                )
            written = await self._daemon.read_file(job)
            notes = [get_plain_text(note) for note in result.notes[-MAX_NOTES:]]
            summary = {
                "rows": written.rows,
                "joint_rows": result.joint_rows,
                "refused": result.refused,
                "notes": notes,
            }
            return await send_file(Path(job.out), "text/csv", summary)

    async def _predict(self, task: VerticalTask, body: PredictionRows) -> JointPredictions:
        if not task.report.get("batches"):
            raise ControlError(
                f"The task {task.card.name} has no model.", "chinwag status", Exit.FAILED
            )
        coordinator = self._operations.coordinator
        run_id = secrets.token_hex(8)
        try:
            start = StartPrediction(body.apply_to(task.table), body.keep_outliers)
            await self._operations.submit("predict", task, run_id=run_id, start=start)
            while (result := coordinator.predictions[run_id]) is None:
                if coordinator is not self._operations.coordinator:
                    raise ControlError("This device has joined another network.", None, Exit.FAILED)
                await asyncio.sleep(POLL_S)
        finally:
            coordinator.predictions.pop(run_id, None)
        outcome = result.outcome
        if outcome.error:
            raise ControlError(outcome.error, outcome.next, Exit.SCHEMA)
        outputs = result.arrays["outputs"].tolist()
        columns, rows = await asyncio.to_thread(
            _tabulate, task, outputs, result.arrays["is_joint"].tolist(), body.probabilities
        )
        days = result.arrays["scored_on"]
        if (days != CURRENT_DAY).any():
            columns.append("scored_on")
            for row, day in zip(rows, days.tolist(), strict=True):
                row.append("" if day == CURRENT_DAY else str(date(1970, 1, 1) + timedelta(day)))
        joint_rows = int(result.arrays["is_joint"].sum())
        return JointPredictions(
            columns=columns,
            rows=rows,
            joint_rows=joint_rows,
            refused=sum(math.isnan(output[0]) for output in outputs),
            classes=list(task.table.classes),
            notes=list(outcome.notes),
            next=outcome.next,
        )

    def _resolve(self, request: Request, *, as_lead: bool = False) -> VerticalTask:
        task = next(
            (
                task
                for task in self._operations.coordinator.tasks.values()
                if task.id.hex() == request.path_params["id"]
            ),
            None,
        )
        if task is None:
            raise NotFound("No vertical task has this id.", "chinwag status")
        if as_lead and not task.is_lead:
            raise ControlError(
                f"Only the device that created {task.card.name} has its model.",
                "run this command there",
                Exit.REFUSED,
            )
        return task


def _tabulate(
    task: VerticalTask, outputs: list[list[float]], is_joint: list[float], with_probabilities: bool
) -> tuple[list[str], list[list[str | float]]]:
    values: list[list[str | float]]
    if classes := task.table.classes:
        columns = ["prediction", "probability"]
        values = [[classes[row.index(max(row))], round(max(row), 6)] for row in outputs]
        if with_probabilities:
            columns += [f"probability_{label}" for label in classes]
            for cells, row in zip(values, outputs, strict=True):
                cells.extend(round(value, 6) for value in row)
    elif task.card.model == "pca":
        columns = [f"component_{k + 1}" for k in range(task.card.outputs)]
        values = [[round(value, 6) for value in row] for row in outputs]
    else:
        columns, values = ["prediction"], [[*row] for row in outputs]
    rows: list[list[str | float]] = []
    for cells, output, flag in zip(values, outputs, is_joint, strict=True):
        if math.isnan(output[0]):
            rows.append([*[""] * len(cells), "none"])
        else:
            rows.append([*cells, "joint" if flag else "local"])
    return [*columns, "used"], rows
