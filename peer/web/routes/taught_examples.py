"""REST endpoints with which the owner teaches a classifier of pictures, sounds or text.

An example joins the task's dataset, and its sums are sent when the update policy allows. The name
of a new class is sent at once, but only if the request says that the owner has agreed.
"""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from ...feeds.encoder_requests import Encode
from ...media.examples import MAX_EXCERPT_CHARACTERS
from ...schemas.responses import ResponseModel
from ...text.errors import ControlError, Exit, NotFound
from ..example_uploads import choose_suffix, receive_example, report_data_errors
from ..routing import json_route
from ..teaching import Label, Taught, TaughtDataset, Teacher, match_label
from . import taught_classes
from .media import render_preview
from .models import BINARY

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon

PATH: Final = "/media/{id}/examples"


class LabelledFile(Label, frozen=True):
    """Query parameters of an example to teach. `name` is the file name.

    With `defer`, the example is only stored. The model learns all such examples at once, on
    `POST /media/{id}/learn` or else within seconds.
    """

    name: str = "The example"
    defer: bool = False


class TaughtExample(ResponseModel, frozen=True):
    """An example that was uploaded or taught. `text` is its start if it is a text."""

    key: str
    label: str
    text: str | None


class TaughtList(ResponseModel, frozen=True):
    """The examples of a task's dataset that are stored in the home folder, newest first.

    After a deletion, `notes` tells the owner what remains of the example.
    """

    examples: list[TaughtExample]
    notes: list[str] = msgspec.field(default_factory=list)


def routes(daemon: Daemon) -> list[Route]:
    teacher = Teacher(daemon)
    taught = TeachingEndpoints(teacher)
    one = PATH + "/{key}"
    return [
        json_route("GET", PATH, taught.list_examples, command=None),
        json_route("POST", PATH, taught.add, takes=BINARY, command=None),
        json_route("POST", "/media/{id}/learn", taught.learn, command=None),
        json_route("GET", f"{one}/preview", taught.get_preview, BINARY, command=None),
        json_route("POST", f"{one}/label", taught.relabel, command=None),
        json_route("POST", f"{one}/delete", taught.delete, command=None),
        *taught_classes.routes(teacher),
    ]


class TeachingEndpoints:
    """The endpoints. A change has reached the personalized model when its request returns, unless
    it is deferred.
    """

    def __init__(self, teacher: Teacher) -> None:
        self._teacher = teacher

    async def list_examples(self, request: Request) -> TaughtList:
        """List the examples that were uploaded or taught."""
        dataset = self._teacher.find_dataset(request)
        return TaughtList(await asyncio.to_thread(_list_examples, dataset))

    async def get_preview(self, request: Request) -> Response:
        """Return a JPEG thumbnail or a WAV excerpt of an example."""
        dataset = self._teacher.find_dataset(request)
        medium = dataset.settings.embedding.medium
        path = _require_example(dataset, request)
        return await render_preview(self._teacher.daemon, request, medium, bytes(path))

    async def add(self, request: Request, query: LabelledFile) -> Taught:
        """Add the picture, clip or text in the request body to the task's dataset."""
        teacher = self._teacher
        dataset = teacher.find_dataset(request)
        embedding = dataset.settings.embedding
        match_label(query.label, dataset.task["classes"])  # Refuse it before the upload.
        async with receive_example(teacher.daemon, request, query.name) as path, teacher.lock:
            dataset = teacher.find_dataset(request)
            # No name is disclosed for an example that is then refused.
            await teacher.encoder.encode(Encode(embedding, query.name, str(path)))
            with report_data_errors():
                await asyncio.to_thread(dataset.examples.check_room, path)
                taught = await teacher.settle_label(request, dataset, query)
                if taught.question is not None:
                    return taught
                suffix = choose_suffix(query.name, embedding.medium)
                await asyncio.to_thread(dataset.examples.add, path, taught.label, suffix)
            if not query.defer:
                await teacher.learn(request, dataset)
        return taught

    async def learn(self, request: Request) -> TaughtList:
        """Refit the model with the examples that were stored with `defer`."""
        async with self._teacher.lock:
            await self._teacher.learn(request, self._teacher.find_dataset(request))
        return await self.list_examples(request)

    async def relabel(self, request: Request, choice: Label) -> Taught:
        """Give an example another class."""
        async with self._teacher.lock:
            dataset = self._teacher.find_dataset(request)
            path = _require_example(dataset, request)
            taught = await self._teacher.settle_label(request, dataset, choice)
            if taught.question is None:
                with report_data_errors():
                    await asyncio.to_thread(dataset.examples.relabel, path, taught.label)
                await self._teacher.learn(request, dataset)
        return taught

    async def delete(self, request: Request) -> TaughtList:
        """Delete an example. If its sums were sent, they leave with a later update."""
        async with self._teacher.lock:
            dataset = self._teacher.find_dataset(request)
            path = _require_example(dataset, request)
            if dataset.examples.is_source and len(dataset.examples.list_examples()) == 1:
                problem = "This is the last example. Leave the task, and remove its dataset."
                raise ControlError(problem, None, Exit.REFUSED)
            with report_data_errors():
                await asyncio.to_thread(dataset.examples.delete, path)
            await self._teacher.learn(request, dataset)
            notes = await self._teacher.erase_copies(dataset, [path.stem])
        return TaughtList(await asyncio.to_thread(_list_examples, dataset), notes)


def _require_example(dataset: TaughtDataset, request: Request) -> Path:
    """Return the file of the example that a request names."""
    path = dataset.examples.find(request.path_params["key"])
    if path is None:
        raise NotFound("There is no such example.")
    return path


def _list_examples(dataset: TaughtDataset) -> list[TaughtExample]:
    listed = []
    for example in dataset.examples.list_examples():
        path = Path(example.content)
        text = None
        try:
            if dataset.settings.embedding.medium == "text":
                with path.open(encoding="utf-8-sig", errors="replace") as file:
                    text = file.read(MAX_EXCERPT_CHARACTERS)
            listed.append((path.stat().st_mtime_ns, TaughtExample(path.stem, example.label, text)))
        except FileNotFoundError:
            continue  # Another request has just moved it.
    listed.sort(key=lambda pair: pair[0], reverse=True)
    return [example for _, example in listed]
