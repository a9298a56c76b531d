"""REST endpoints that evaluate, select and download a task's model, and apply it to a file. Nothing
here reaches other peers.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from dataclasses import asdict
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Any, Final, Literal

import msgspec
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response
from starlette.routing import Route

from ...core.model_jobs import ExportModel, PredictFile
from ...home.uploads import PendingUpload
from ...learning.model_plugins import list_all_kinds
from ...local_api.api_client import check_task_supported
from ...schemas.requests import RequestModel, ServingChoice
from ...schemas.responses import ResponseModel, Serving, TaskStatus
from ...schemas.responses.model_report import ModelReport
from ...schemas.task_headline import build_headline, is_training, serves_shared_model
from ...text.errors import ControlError, Exit
from ...text.user_messages import get_plain_text
from ..model_reports import ModelReports
from ..routing import json_route, parse_query, resolve_task
from . import site_validation
from .datasets import FileName
from .predict import run_model_job
from .uploads import UploadQuery

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon

BINARY: Final = "application/octet-stream"

MAX_NOTES: Final = 10
"""Number of reading notes returned with a file of predictions, which keeps the header within
clients' limits.
"""


class TargetChoice(RequestModel, frozen=True):
    """Query parameters that select one target column of a multi-target task. The default is the
    first.
    """

    target: str | None = None


class ExportFormat(TargetChoice, frozen=True):
    """Query parameters that select the file format of a model download."""

    format: Literal["safetensors", "npz", "onnx", "skops", "lightgbm"] = "safetensors"


class ModelFamily(ResponseModel, frozen=True):
    """A built-in type of supervised model, with the inputs and hyperparameters that it supports."""

    name: str
    title: str
    does: str
    has_gaps: bool
    has_negatives: bool
    settings: list[str]


class ModelFamilies(ResponseModel, frozen=True):
    """All built-in types of supervised model."""

    models: list[ModelFamily]


class TaskHeadline(ResponseModel, frozen=True):
    """The phrases with which `chinwag status` sums up a task. Their wording may change, and those
    that do not apply are empty. `scope` says which rows `own_score` covers. After a loss,
    `advice` recommends the variant `advised_use`, or says why there is none.
    """

    state: str
    outcome: str
    joint_score: str
    scope: str
    own_score: str
    caveat: str
    advice: str
    advised_use: str


class StoredState(ResponseModel, frozen=True):
    """Whether the device has a stored model for the owner's present settings."""

    is_stored: bool


def _describe_count(daemon: Daemon, request: Request) -> dict[str, float | bool]:
    """Return the numbers of devices and rows in an open task's status, as model card fields."""
    task_id, card = resolve_task(daemon, request)
    status = next((task for task in daemon.status()["tasks"] if task["id"] == task_id.hex()), None)
    if status is None or not status["peers"] or card["privacy"] != "open":
        return {}
    flags = ("is_peers_estimated", "is_rows_estimated")
    fields = {name: status[name] for name in flags if name in status}
    if not status.get("submodels"):
        fields["peers"] = float(status["peers"])
        fields["rows"] = float(status["rows_total"])
    return fields


def routes(daemon: Daemon) -> list[Route]:
    reports = ModelReports(daemon)

    async def list_families(request: Request) -> ModelFamilies:
        """List the predictive model families."""
        families = [
            ModelFamily(
                name=name,
                title=kind.title,
                does=kind.does,
                has_gaps=kind.has_gaps,
                has_negatives=kind.has_negatives,
                settings=list(kind.settings),
            )
            for name, kind in list_all_kinds().items()
            if kind.has_target
        ]
        return ModelFamilies(models=families)

    async def report(request: Request, query: TargetChoice) -> Mapping[str, Any]:
        """Score the baseline and the local, shared and personalized models on this device's test
        rows.
        """
        return await reports.get(request, query.target)

    async def headline(request: Request) -> TaskHeadline:
        """Sum up what this device can do with a task's model, and what joining has changed."""
        task_id = resolve_task(daemon, request)[0].hex()
        entries = [entry for entry in daemon.status()["tasks"] if entry["id"] == task_id]
        if not entries:
            raise ControlError("This task has been revised.", "chinwag task list", Exit.FAILED)
        task = msgspec.convert(entries[0], TaskStatus)
        served = None
        if task.assessment and not serves_shared_model(task) and not is_training(task):
            with suppress(ControlError):  # The headline then says that it scores the shared model.
                served = msgspec.convert(await reports.get(request, None), ModelReport)
        return TaskHeadline(**asdict(build_headline(task, served)))

    async def use(request: Request, choice: ServingChoice) -> Serving:
        """Set the model variant, class weights and decision threshold with which this device makes
        predictions for a task.
        """
        task, card = resolve_task(daemon, request)
        check_task_supported(card)
        before = daemon.sources.table(task, card["name"])
        table = choice.apply(before, card)
        daemon.tables.save(task, card["name"], before, table)
        return Serving(**table.serving)

    async def renew(request: Request) -> StoredState:
        """Wait until the stored model is renewed, if that is due. The daemon also does this by
        itself, and before every prediction.
        """
        task, _ = resolve_task(daemon, request)
        return StoredState(await daemon.served_models.refresh(task) is not None)

    async def export(request: Request, query: ExportFormat) -> Response:
        """Download the shared model, or the one that the owner has chosen by name. Any other than
        the shared one is fitted to this device's rows and may reveal them.
        """
        count = _describe_count(daemon, request)
        with TemporaryDirectory(prefix="chinwag-") as folder:
            path = Path(folder) / "model"
            job = ExportModel(query.format, str(path), count, target=query.target)
            _, result = await run_model_job(daemon, request, job)
            return await send_file(path, BINARY, result.to_json())

    async def predict_file(request: Request) -> Response:
        """Return the uploaded table as CSV with predictions appended, and delete the upload.

        The X-Chinwag-Result header holds JSON with the model `variant`, the number of `rows` and
        `notes` on how they were read.
        """
        task, card = resolve_task(daemon, request)
        mapping = dict(daemon.sources.table(task, card["name"]).map)
        query = parse_query(request, UploadQuery)
        async with receive_named_file(daemon, request, query.name) as upload:
            source = upload + query.selector
            path = Path(f"{upload}.csv")
            _, result = await run_model_job(
                daemon, request, PredictFile(source, mapping, str(path))
            )
            notes = [get_plain_text(note) for note in result.notes[:MAX_NOTES]]
            return await send_file(path, "text/csv", result.to_json() | {"notes": notes})

    return [
        json_route("GET", "/models", list_families, command=None),
        json_route("GET", "/models/{id}/report", report, ModelReport, command="chinwag compare"),
        json_route("GET", "/models/{id}/headline", headline, command="chinwag status"),
        json_route("POST", "/models/{id}/use", use, command="chinwag model use"),
        json_route("POST", "/models/{id}/renew", renew, command="chinwag predict"),
        json_route("GET", "/models/{id}/export", export, BINARY, command="chinwag model export"),
        json_route(
            "POST",
            "/predict/{id}/file",
            predict_file,
            "text/csv",
            takes=BINARY,
            query=UploadQuery,
            command="chinwag predict",
        ),
        *site_validation.routes(daemon),
    ]


def receive_file(daemon: Daemon, request: Request) -> AbstractAsyncContextManager[str]:
    """Receive the file that the query parameter `name` describes, as `receive_named_file` does."""
    return receive_named_file(daemon, request, parse_query(request, FileName).name)


@asynccontextmanager
async def receive_named_file(daemon: Daemon, request: Request, name: str) -> AsyncIterator[str]:
    """Store the request body in a private folder and yield its path. The whole folder is deleted
    afterwards.
    """
    upload = await asyncio.to_thread(PendingUpload, daemon.home.path, name)
    try:
        async for chunk in request.stream():
            await asyncio.to_thread(upload.write, chunk)
        await asyncio.to_thread(upload.finish)
        yield str(upload.path)
    except ClientDisconnect:
        raise ControlError(
            "The upload was interrupted.", "upload the file again", Exit.FAILED
        ) from None
    finally:
        await asyncio.shield(asyncio.to_thread(upload.discard))


async def send_file(path: Path, media_type: str, result: Mapping[str, Any]) -> Response:
    """Return a file as a download, with `result` as JSON in the X-Chinwag-Result header."""
    headers = {
        "Content-Type": media_type,
        "Content-Disposition": "attachment",
        "Cache-Control": "no-store",
    }
    return Response(
        await asyncio.to_thread(path.read_bytes),
        headers=headers | {"X-Chinwag-Result": json.dumps(result)},
    )
