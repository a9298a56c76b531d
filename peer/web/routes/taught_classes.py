"""REST endpoints that list the classes of a model of pictures, sounds or text, and that rename,
merge or delete this device's examples of one class.

A task's definition only ever gains classes. One that no example holds stays there, but is not
listed.
"""

from __future__ import annotations

import asyncio

from starlette.requests import Request
from starlette.routing import Route

from ...core.tasks.reporting.class_coverage import ClassSummary
from ...feeds.media_sources import list_source
from ...schemas.requests import RequestModel
from ...schemas.responses import ResponseModel
from ...text.errors import ControlError, Exit, NotFound
from ...text.formatting import format_list
from ..example_uploads import report_data_errors
from ..routing import json_route
from ..teaching import Label, Taught, TaughtDataset, Teacher, match_label


class ClassList(ResponseModel, frozen=True):
    """The classes that this device's examples or the shared model hold.

    After a deletion, `notes` tells the owner what remains of the examples.
    """

    classes: list[ClassSummary]
    notes: list[str]


class ClassRenaming(Label, frozen=True, kw_only=True):
    """A request to give all of this device's examples of the class `former` the class `label`. If
    that class exists, the two are merged.
    """

    former: str


class ClassDeletion(RequestModel, frozen=True):
    """A request to delete all of this device's examples of a class."""

    label: str


def routes(teacher: Teacher) -> list[Route]:
    classes = ClassEndpoints(teacher)
    path = "/media/{id}/classes"
    command = "chinwag task classes"
    return [
        json_route("GET", path, classes.list_classes, command=command),
        json_route("POST", f"{path}/rename", classes.rename, command=f"{command} --rename"),
        json_route("POST", f"{path}/delete", classes.delete, command=f"{command} --delete"),
    ]


class ClassEndpoints:
    """The endpoints. They never change the owner's own folder or table."""

    def __init__(self, teacher: Teacher) -> None:
        self._teacher = teacher

    async def list_classes(self, request: Request) -> ClassList:
        """List the classes, with this device's number of examples and whether they are shared."""
        dataset = self._teacher.find_dataset(request)
        return ClassList(self._teacher.list_classes(dataset), [])

    async def rename(self, request: Request, params: ClassRenaming) -> Taught:
        """Move this device's examples of a class to a new or an existing one."""
        async with self._teacher.lock:
            dataset = self._teacher.find_dataset(request)
            former = self._require_own_class(dataset, params.former)
            if match_label(params.label, dataset.task["classes"]) == former:
                problem = f"{params.label!r} and {former!r} count as the same name."
                raise ControlError(problem, None, Exit.USAGE)
            taught = await self._teacher.settle_label(request, dataset, params)
            if taught.similar:
                similar = [label for label in taught.similar if label != former]
                return Taught(taught.label, taught.question, similar)
            if taught.question is None:
                await self._change(request, dataset, former, taught.label)
        return taught

    async def delete(self, request: Request, params: ClassDeletion) -> ClassList:
        """Delete this device's uploaded examples of a class, and stop using those of its folder."""
        async with self._teacher.lock:
            dataset = self._teacher.find_dataset(request)
            label = self._require_own_class(dataset, params.label)
            if self._list_own_classes(dataset) == [label]:
                problem = "This is the last class here. Leave the task, and remove its dataset."
                raise ControlError(problem, None, Exit.REFUSED)
            with report_data_errors():
                renamed = dataset.examples.load_renamed_labels()
            keys = await self._change(request, dataset, label, None)
            notes = await self._teacher.erase_copies(dataset, keys)
        if dataset.examples.load_renamed_labels() != renamed:
            notes.append(f"The examples in {dataset.settings.source} stay there, but are not used.")
        return ClassList(self._teacher.list_classes(dataset), notes)

    def _list_own_classes(self, dataset: TaughtDataset) -> list[str]:
        return [each.label for each in self._teacher.list_classes(dataset) if each.examples]

    def _require_own_class(self, dataset: TaughtDataset, text: str) -> str:
        label = match_label(text, dataset.task["classes"])
        own = self._list_own_classes(dataset)
        if label not in own:
            raise NotFound(f"This device has no example of {label!r}. It has {format_list(own)}.")
        return label

    async def _change(
        self, request: Request, dataset: TaughtDataset, former: str, label: str | None
    ) -> list[str]:
        """Rename a class, or delete it if `label` is None. Return the keys of its stored files."""
        mapping = self._teacher.daemon.sources.table(dataset.task_id, dataset.task["name"]).map
        prefix = f"{dataset.task['target']}:"
        aliases = [key.removeprefix(prefix) for key, value in mapping.items() if value == former]
        with report_data_errors():
            keys = await asyncio.to_thread(_change_examples, dataset, [former, *aliases], label)
        await self._teacher.learn(request, dataset)
        return keys


def _change_examples(dataset: TaughtDataset, formers: list[str], label: str | None) -> list[str]:
    examples = dataset.examples
    if not examples.is_source:
        examples.rename_source_labels(list_source(dataset.settings).examples, formers, label)
    return examples.relabel_class(formers, label)
