"""REST endpoints that make a dataset of pictures, sounds or text from a folder or from uploads.

Nothing here reaches other peers. The owner then creates or accepts a task with the dataset.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final, Literal

import msgspec
from starlette.requests import Request
from starlette.routing import Route

from ...drafting.task_request import NewColumn, NewTarget, NewTask
from ...feeds.encoder_download import EncoderDownload, fetch_size
from ...feeds.encoder_process import get_encoder_process
from ...feeds.encoder_requests import Locate, Prepare, Prepared
from ...feeds.storage import MediaSettings
from ...feeds.taught_examples import UPLOAD_ID, TaughtExamples, delete_abandoned_uploads
from ...learning.embeddings import Embedding, Medium
from ...learning.unfamiliar_inputs import describe_background_advice
from ...local_api.api_client import match_tasks
from ...media.encoder_files import DEFAULT_ENCODERS
from ...media.examples import detect_medium
from ...schemas.requests import RequestModel
from ...schemas.responses import ResponseModel
from ...tabular.io.cells.label_text import find_spelling
from ...tabular.profiling.rare_classes import ClassChoice, list_class_choices
from ...text.cell_text import MISSING
from ...text.errors import ControlError, Exit
from ...text.formatting import format_bytes
from ..example_uploads import (
    choose_suffix,
    discard_upload,
    parse_label,
    receive_example,
    report_data_errors,
    spell_class,
)
from ..routing import json_route
from .media import require_embedding
from .models import BINARY

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon

UploadId = Annotated[str, msgspec.Meta(pattern=rf"^{UPLOAD_ID}$", max_length=16)]

DOWNLOAD_WAIT_S: Final = 1.0
"""Seconds for which a request waits for a download before it reports the progress."""


class NewExample(RequestModel, frozen=True):
    """Query parameters of an uploaded example. `upload` is an id of the client's choice, such as
    "uploads-3fa9c1d2", which all examples of one dataset share. `name` is the file name.
    """

    upload: UploadId
    medium: Medium
    label: str
    name: str = "example"


class ExampleStored(ResponseModel, frozen=True):
    """The key of a stored example."""

    key: str


class UploadNamed(RequestModel, frozen=True):
    """The id of an upload."""

    upload: UploadId


class UploadDiscarded(ResponseModel, frozen=True):
    """The id of an upload that no longer exists."""

    upload: str


class MediaFormats(ResponseModel, frozen=True):
    """The optional file formats that this device can read."""

    reads_heic: bool


class NewMediaDataset(RequestModel, frozen=True):
    """A request to encode the folder `source`, or the examples of an `upload`.

    With `task`, the dataset gets that task's encoder, and otherwise the default one. `download`
    names the encoder to whose download the owner has agreed.
    """

    source: str | None = None
    upload: UploadId | None = None
    task: str | None = None
    download: str | None = None


class Preparation(ResponseModel, frozen=True):
    """The progress of a dataset, in bytes or examples. Repeat the request until it is "ready".

    While it is "encoding", `total` is the number of examples that were left before this request.
    In the state "needs-download", `notes` holds the question for the owner. Once it is ready,
    `source` is the table of vectors, and `card` a draft of a task for `POST /tasks/plan`.
    """

    state: Literal["needs-download", "downloading", "encoding", "ready"]
    encoder: str
    done: int = 0
    total: int = 0
    notes: list[str] = msgspec.field(default_factory=list)
    source: str | None = None
    card: dict[str, Any] | None = None
    class_choices: list[ClassChoice] = msgspec.field(default_factory=list)
    """The labels in the order of a card. `card` omits the rare ones."""


def routes(daemon: Daemon) -> list[Route]:
    endpoints = MediaDatasetEndpoints(daemon)
    return [
        json_route(
            "POST", "/media-datasets/examples", endpoints.upload, takes=BINARY, command=None
        ),
        json_route("POST", "/media-datasets", endpoints.prepare, command="chinwag task new"),
        json_route("POST", "/media-datasets/discard", endpoints.discard, command=None),
        json_route("GET", "/media-datasets/formats", endpoints.get_formats, command=None),
    ]


class MediaDatasetEndpoints:
    """The endpoints, with the downloads that are under way."""

    def __init__(self, daemon: Daemon) -> None:
        self._daemon = daemon
        self._home = daemon.home.path
        self._downloads: dict[str, EncoderDownload] = {}

    async def upload(self, request: Request, query: NewExample) -> ExampleStored:
        """Store the picture, clip or text in the request body as an example of a new dataset."""
        label = parse_label(query.label)
        examples = TaughtExamples.of_upload(self._home, query.upload)
        if not examples.folder.exists():
            await asyncio.to_thread(delete_abandoned_uploads, self._home)
        suffix = choose_suffix(query.name, query.medium)
        async with receive_example(self._daemon, request, query.name) as path:
            with report_data_errors():
                return ExampleStored(await asyncio.to_thread(examples.add, path, label, suffix))

    async def discard(self, request: Request, params: UploadNamed) -> UploadDiscarded:
        """Delete an upload that no task uses, with its dataset and its vectors."""
        await discard_upload(self._daemon, TaughtExamples.of_upload(self._home, params.upload))
        return UploadDiscarded(params.upload)

    async def get_formats(self, request: Request) -> MediaFormats:
        """Tell a browser which files it has to convert before it uploads them."""
        return MediaFormats(reads_heic=any(map(find_spec, ("pillow_heif", "pi_heif"))))

    async def prepare(self, request: Request, params: NewMediaDataset) -> Preparation:
        """Work for a moment on encoding a dataset, and add it to the datasets once that is done."""
        folder = self._find_folder(params)
        task = self._find_task(params.task)
        embedding = None if task is None else require_embedding(task)
        medium = await _find_medium(folder, embedding)
        name = DEFAULT_ENCODERS[medium] if embedding is None else embedding.encoder
        if name in self._downloads:
            return await self._follow_download(name)

        process = get_encoder_process(self._home)
        located = (await process.ask(Locate(medium, embedding))).located
        if located is None and params.download == name:
            if name not in self._downloads:  # Another request may have started it meanwhile.
                self._downloads[name] = EncoderDownload(name, medium)
            return Preparation("downloading", name)
        if located is None:
            size = format_bytes(await fetch_size(name, medium))
            notice = f"A helper model that turns examples into numbers ({name}, {size}) has to be downloaded from the Hugging Face Hub."
            return Preparation("needs-download", name, notes=[notice])

        settings = MediaSettings(
            source=str(folder),
            target="class" if task is None else task["target"],
            embedding=located.embedding,
            encoder_folder=located.folder,
        )
        answer = await process.ask(Prepare(settings))
        if answer.prepared is None:
            return Preparation("encoding", name, *answer.progress)
        await self._daemon.reload()
        await self._daemon.datasets.synchronize()
        prepared = answer.prepared
        notes = [*prepared.notes, describe_background_advice(medium, prepared.classes)]
        n_examples = sum(prepared.classes.values())
        choices = list_class_choices(_count_classes(prepared))
        card = _draft_task(settings, prepared, choices).to_json()
        return Preparation(
            "ready",
            name,
            n_examples,
            n_examples,
            list(filter(None, notes)),
            prepared.table,
            card,
            choices,
        )

    def _find_folder(self, params: NewMediaDataset) -> Path:
        if params.upload is not None and params.source is None:
            return TaughtExamples.of_upload(self._home, params.upload).folder
        if params.upload is not None or not params.source:
            raise ControlError("Give either a source or an upload.", None, Exit.USAGE)
        folder = Path(params.source).expanduser()
        if not folder.is_absolute() or not folder.is_dir():
            problem = f"{params.source} is not the whole path of a folder on this device."
            raise ControlError(problem, None, Exit.USAGE)
        return folder.resolve()

    def _find_task(self, reference: str | None) -> Mapping[str, Any] | None:
        if reference is None:
            return None
        matches = match_tasks(self._daemon.tasks(), reference)
        if len(matches) != 1:
            problem = f"{reference[:64]!r} does not name one task."
            raise ControlError(problem, "chinwag task list", Exit.USAGE)
        return matches[0]

    async def _follow_download(self, name: str) -> Preparation:
        download = self._downloads[name]
        await asyncio.wait([download.task], timeout=DOWNLOAD_WAIT_S)
        if download.task.done():
            self._downloads.pop(name, None)
            download.task.result()
        progress = download.progress
        return Preparation("downloading", name, progress.done_bytes, progress.size_bytes)


async def _find_medium(folder: Path, embedding: Embedding | None) -> Medium:
    if embedding is not None:
        return embedding.medium
    with report_data_errors():
        medium = await asyncio.to_thread(detect_medium, folder)
    if medium is None:
        problem = f"{folder.name} has no subfolder with pictures, sounds or texts."
        raise ControlError(problem, None, Exit.SCHEMA)
    return medium


def _count_classes(prepared: Prepared) -> dict[str, int]:
    """Return the number of examples of each class, counting other spellings with it."""
    counts: dict[str, int] = {}
    for text in sorted(prepared.classes, key=spell_class):
        label = spell_class(text)
        if label.lower() not in MISSING:
            label = find_spelling(label, list(counts)) or label
            counts[label] = counts.get(label, 0) + prepared.classes[text]
    return counts


def _draft_task(settings: MediaSettings, prepared: Prepared, choices: list[ClassChoice]) -> NewTask:
    """Return the default task for a dataset, which the owner has yet to name."""
    columns = tuple(map(NewColumn, settings.embedding.name_columns(prepared.width)))
    classes = tuple(choice.label for choice in choices if not choice.is_rare)
    return NewTask("", columns, "lda", NewTarget(settings.target, classes))
