"""REST endpoints with which the owner teaches a classifier of pictures, sounds or text.

An example joins the task's dataset, and its sums are sent when the update policy allows. The name
of a new class is sent at once, but only if the request says that the owner has agreed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from ...core.events import RowsChanged
from ...feeds.encoder_process import get_encoder_process
from ...feeds.encoder_requests import Encode
from ...feeds.storage import Feed, MediaSettings, find_feed
from ...feeds.taught_examples import TaughtExamples
from ...learning.embeddings import NOUNS
from ...local_api.api_client import ControlError, Exit
from ...media.examples import MAX_EXCERPT_CHARACTERS
from ...tabular.io.label_text import find_spelling
from ..auth import NotFound
from ..example_uploads import choose_suffix, parse_label, receive_example, report_data_errors
from ..requests import RequestModel
from ..responses import ResponseModel
from ..routing import json_route, resolve_task, submit_command
from .media import render_preview, require_embedding
from .models import BINARY
from .task_lifecycle import LifecycleEndpoints, send_notice

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon

PATH: Final = "/media/{id}/examples"


class Label(RequestModel, frozen=True):
    """The class of an example. `propose` is true if the owner agrees to add a new class to the
    task, where every member sees its name.
    """

    label: str
    propose: bool = False


class LabelledFile(Label, frozen=True):
    """Query parameters of an example to teach. `name` is the file name."""

    name: str = "The example"


class Taught(ResponseModel, frozen=True):
    """The class that an example has got, as the task spells it.

    If `question` is not null, nothing was stored: the class is new, and the owner must answer the
    question before the request is repeated with `propose`.
    """

    label: str
    question: str | None = None


class TaughtExample(ResponseModel, frozen=True):
    """An example that was uploaded or taught. `text` is its start if it is a text."""

    key: str
    label: str
    text: str | None


class TaughtList(ResponseModel, frozen=True):
    """The examples of a task's dataset that are stored in the home folder, newest first."""

    examples: list[TaughtExample]


@dataclass(frozen=True, slots=True)
class _Dataset:
    task: Mapping[str, Any]
    feed: Feed
    settings: MediaSettings

    @property
    def examples(self) -> TaughtExamples:
        return TaughtExamples.of_feed(self.feed, self.settings)

    def require(self, request: Request) -> Path:
        """Return the file of the example that a request names."""
        path = self.examples.find(request.path_params["key"])
        if path is None:
            raise NotFound("There is no such example.")
        return path


def routes(daemon: Daemon) -> list[Route]:
    taught = TeachingEndpoints(daemon)
    one = PATH + "/{key}"
    return [
        json_route("GET", PATH, taught.list_examples, command=None),
        json_route("POST", PATH, taught.add, takes=BINARY, command=None),
        json_route("GET", f"{one}/preview", taught.get_preview, BINARY, command=None),
        json_route("POST", f"{one}/label", taught.relabel, command=None),
        json_route("POST", f"{one}/delete", taught.delete, command=None),
    ]


class TeachingEndpoints:
    """The endpoints. A change has reached the personalized model when its request returns."""

    def __init__(self, daemon: Daemon) -> None:
        self._daemon = daemon
        self._process = get_encoder_process(daemon.home.path)
        self._lock = asyncio.Lock()

    async def list_examples(self, request: Request) -> TaughtList:
        """List the examples that were uploaded or taught."""
        return await asyncio.to_thread(_list_examples, self._find_dataset(request))

    async def get_preview(self, request: Request) -> Response:
        """Return a JPEG thumbnail or a WAV excerpt of an example."""
        dataset = self._find_dataset(request)
        medium = dataset.settings.embedding.medium
        return await render_preview(self._daemon, medium, bytes(dataset.require(request)))

    async def add(self, request: Request, query: LabelledFile) -> Taught:
        """Add the picture, clip or text in the request body to the task's dataset."""
        dataset = self._find_dataset(request)
        embedding = dataset.settings.embedding
        _match_label(query.label, dataset.task["classes"])  # Refuse it before the upload.
        async with receive_example(self._daemon, request, query.name) as path, self._lock:
            dataset = self._find_dataset(request)
            # No name is disclosed for an example that is then refused.
            await self._process.encode(Encode(embedding, query.name, str(path)))
            with report_data_errors():
                await asyncio.to_thread(dataset.examples.check_room, path)
                taught = await self._settle_label(request, dataset, query)
                if taught.question is None:
                    suffix = choose_suffix(query.name, embedding.medium)
                    await asyncio.to_thread(dataset.examples.add, path, taught.label, suffix)
                    await self._learn(request, dataset)
        return taught

    async def relabel(self, request: Request, choice: Label) -> Taught:
        """Give an example another class."""
        async with self._lock:
            dataset = self._find_dataset(request)
            path = dataset.require(request)
            taught = await self._settle_label(request, dataset, choice)
            if taught.question is None:
                with report_data_errors():
                    await asyncio.to_thread(dataset.examples.relabel, path, taught.label)
                await self._learn(request, dataset)
        return taught

    async def delete(self, request: Request) -> TaughtList:
        """Delete an example. If its sums were sent, they leave with a later update."""
        async with self._lock:
            dataset = self._find_dataset(request)
            path = dataset.require(request)
            if dataset.examples.is_source and len(dataset.examples.list_examples()) == 1:
                problem = "This is the last example. Leave the task, and remove its dataset."
                raise ControlError(problem, None, Exit.REFUSED)
            with report_data_errors():
                await asyncio.to_thread(dataset.examples.delete, path)
            await self._learn(request, dataset)
        return await self.list_examples(request)

    def _find_dataset(self, request: Request) -> _Dataset:
        task_id, task = resolve_task(self._daemon, request)
        require_embedding(task)
        source = self._daemon.tables.resolve(task_id, task["name"]).source
        feed = find_feed(self._daemon.home.path, source or "")
        settings = None if feed is None else feed.load_settings()
        if (
            task["decision"] != "accepted"
            or feed is None
            or not isinstance(settings, MediaSettings)
        ):
            problem = f"This device has no examples of its own in {task['name']}."
            raise ControlError(problem, None, Exit.REFUSED)
        if not task["classes"]:
            raise ControlError(f"{task['name']} has no classes to teach.", None, Exit.USAGE)
        return _Dataset(task, feed, settings)

    async def _settle_label(self, request: Request, dataset: _Dataset, choice: Label) -> Taught:
        """Return the task's spelling of a label. A new class is proposed, or else asked about."""
        classes = dataset.task["classes"]
        label = _match_label(choice.label, classes)
        if label in classes:
            return Taught(label)
        task_id, _ = LifecycleEndpoints(self._daemon).resolve_extensible(request)
        if not choice.propose:
            noun = NOUNS[dataset.settings.embedding.medium]
            question = (
                f"Add the class “{label}” to {dataset.task['name']}? Every member will see this "
                f"name. No {noun} is sent, but the total of a class that only you have is your own sum."
            )
            return Taught(label, question)
        await send_notice(self._daemon, "propose", task_id, classes=(label,), categories={})
        if label not in resolve_task(self._daemon, request)[1]["classes"]:
            problem = f"The class {label!r} cannot be added to {dataset.task['name']}."
            raise ControlError(problem, None, Exit.REFUSED)
        return Taught(label)

    async def _learn(self, request: Request, dataset: _Dataset) -> None:
        """Update the table and read it now, instead of at the next polls."""
        await self._process.update(dataset.feed, dataset.settings)
        task_id, task = resolve_task(self._daemon, request)  # A new class has revised the task.
        await self._daemon.try_rows(task_id, self._daemon.tables.resolve(task_id, task["name"]))
        await submit_command(self._daemon, RowsChanged(task_id))


def _match_label(text: str, classes: Sequence[str]) -> str:
    """Return the class that a typed label spells, or else the name of a new class. Raises
    ControlError if it cannot be one.
    """
    if text in classes:
        return text
    label = parse_label(text)
    return find_spelling(label, classes) or label


def _list_examples(dataset: _Dataset) -> TaughtList:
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
    return TaughtList([example for _, example in listed])
