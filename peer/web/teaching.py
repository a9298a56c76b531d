"""The steps that all changes to a task's taught examples share: finding the dataset, agreeing on
the name of a class, refitting the model, and erasing the copies of deleted examples.

An example of a new class is stored only after the owner has agreed to disclose the class's name,
because a task cannot learn from a label that it does not know.
"""

from __future__ import annotations

import asyncio
import difflib
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

import msgspec
from msgspec import UNSET, UnsetType
from starlette.requests import Request

from ..core.events import RowsChanged, TaskId
from ..core.tasks.owner_decision import OwnerDecision
from ..core.tasks.reporting.class_coverage import ClassSummary
from ..feeds.encoder_process import get_encoder_process
from ..feeds.storage import Feed, MediaSettings, find_feed, list_feeds
from ..feeds.taught_examples import TaughtExamples, find_taught_examples
from ..learning.embeddings import NOUNS
from ..operations.commands import find_task_status, send_notice, submit_command
from ..schemas.requests import RequestModel
from ..schemas.responses import ResponseModel
from ..status.task_records import Served
from ..tabular.io.cells.label_text import find_spelling, fold_separators
from ..text.errors import ControlError, Exit
from ..text.formatting import format_list
from .example_uploads import discard_upload, list_readers, parse_label, report_data_errors
from .routes.media import require_embedding
from .routes.task_lifecycle import LifecycleEndpoints
from .routing import resolve_task

if TYPE_CHECKING:
    from ..daemon.process_lifecycle import Daemon

MIN_SIMILARITY: Final = 0.75
"""The similarity from which a class is suggested. One wrong letter among four reaches it."""

MAX_REFIT_WAIT_S: Final = 5.0
REFIT_POLL_S: Final = 0.05
"""Seconds for which a request waits until the task uses the new rows, and between its checks."""


class Label(RequestModel, frozen=True):
    """The class of an example. `propose` is true if the owner agrees to add a new class to the
    task, where every member sees its name.
    """

    label: str
    propose: bool = False


class Taught(ResponseModel, frozen=True):
    """The class that an example has got, as the task spells it.

    If `question` is not null, nothing was stored: the class is new, and the owner must answer the
    question before the request is repeated with `propose`. `similar` then lists the classes whose
    names nearly equal the new one.
    """

    label: str
    question: str | None = None
    similar: list[str] | UnsetType = UNSET


@dataclass(frozen=True, slots=True)
class TaughtDataset:
    """A classifier of pictures, sounds or text, and the feed from which this device trains it."""

    task_id: TaskId
    task: Mapping[str, Any]
    feed: Feed
    settings: MediaSettings

    @property
    def examples(self) -> TaughtExamples:
        return TaughtExamples.of_feed(self.feed, self.settings)


class Teacher:
    """Applies an owner's changes to a task. Hold `lock` during a change.

    The methods raise ControlError.
    """

    def __init__(self, daemon: Daemon) -> None:
        self.daemon = daemon
        self.encoder = get_encoder_process(daemon.home.path)
        self.lock = asyncio.Lock()

    def find_dataset(self, request: Request) -> TaughtDataset:
        """Return the dataset of the task in the request's path."""
        task_id, task = resolve_task(self.daemon, request)
        require_embedding(task)
        source = self.daemon.sources.table(task_id, task["name"]).source
        feed = find_feed(self.daemon.home.path, source or "")
        settings = None if feed is None else feed.load_settings()
        if (
            task["decision"] != OwnerDecision.ACCEPTED
            or feed is None
            or not isinstance(settings, MediaSettings)
        ):
            problem = f"This device has no examples of its own in {task['name']}."
            raise ControlError(problem, None, Exit.REFUSED)
        if not task["classes"]:
            raise ControlError(f"{task['name']} has no classes to teach.", None, Exit.USAGE)
        return TaughtDataset(task_id, task, feed, settings)

    def list_classes(self, dataset: TaughtDataset) -> list[ClassSummary]:
        """Return the classes that this device's examples or the shared model hold."""
        has_partners = any(dataset.task["name"] in peer["tasks"] for peer in self.daemon.peers())
        status = find_task_status(self.daemon, dataset.task_id)
        served = msgspec.convert(status.get("served"), Served | None)
        return self.daemon.node.list_classes(dataset.task_id, served, has_partners=has_partners)

    async def settle_label(self, request: Request, dataset: TaughtDataset, choice: Label) -> Taught:
        """Return the task's spelling of a label. A new class is proposed, or else asked about."""
        classes = dataset.task["classes"]
        label = match_label(choice.label, classes)
        if label in classes:
            return Taught(label)
        task_id, _ = LifecycleEndpoints(self.daemon).resolve_extensible(request)
        if not choice.propose:
            noun = NOUNS[dataset.settings.embedding.medium]
            question = (
                f"Add the class “{label}” to {dataset.task['name']}? Every member will see this "
                f"name. No {noun} is sent, but the total of a class that only you have is your own sum."
            )
            return Taught(label, question, _find_similar(label, self.list_classes(dataset)))
        await send_notice(self.daemon, "propose", task_id, classes=(label,), categories={})
        if label not in resolve_task(self.daemon, request)[1]["classes"]:
            problem = f"The class {label!r} cannot be added to {dataset.task['name']}."
            raise ControlError(problem, None, Exit.REFUSED)
        return Taught(label)

    async def learn(self, request: Request, dataset: TaughtDataset) -> None:
        """Update the table and read it now, instead of at the next polls."""
        await self.encoder.update(dataset.feed, dataset.settings)
        task_id, task = resolve_task(self.daemon, request)  # A new class has revised the task.
        table = self.daemon.sources.table(task_id, task["name"])
        opened = await self.daemon.try_rows(task_id, table)
        await submit_command(self.daemon, RowsChanged(task_id))
        participation = self.daemon.node.participations[task_id]
        deadline = time.monotonic() + MAX_REFIT_WAIT_S
        while time.monotonic() < deadline:
            if (
                participation.rows.opened is not None
                and participation.rows.opened.classes == opened.classes
            ):
                return
            await asyncio.sleep(REFIT_POLL_S)

    async def erase_copies(self, dataset: TaughtDataset, keys: Sequence[str]) -> list[str]:
        """Delete the copies of deleted examples in datasets that nothing reads, with their vectors.

        Return sentences that tell the owner what remains.
        """
        home = self.daemon.home.path
        notes = []
        for examples in TaughtExamples.list_all(home):
            copies = list(filter(None, map(examples.find, keys)))
            if not copies:
                continue
            if readers := list_readers(self.daemon, examples):
                notes.append(f"A copy stays among the examples of {format_list(readers)}.")
                continue
            with report_data_errors():
                for path in copies:
                    examples.delete(path)
            await self._erase_vectors(examples)
        snapshot = self.daemon.node.ledger.describe(dataset.task_id, self.daemon.clock.now())
        if snapshot["snapshot"] is not None and snapshot["snapshot"].has_copy:
            notes.append(
                "If an example was here at the last shared update, its vector stays in the shared "
                "model, and in this device's copy of that update, until a later one."
            )
        return notes

    async def _erase_vectors(self, examples: TaughtExamples) -> None:
        """Remove the vectors of deleted files from a dataset that nothing reads."""
        feeds = list_feeds(self.daemon.home.path)
        feeds = [feed for feed in feeds if find_taught_examples(feed) == examples]
        if examples.is_source and not (feeds and examples.list_examples()):
            # The upload was interrupted, or nothing is left of it.
            await discard_upload(self.daemon, examples)
            return
        for feed in feeds:
            settings = feed.load_settings()
            assert isinstance(settings, MediaSettings)
            await self.encoder.update(feed, settings)


def match_label(text: str, classes: Sequence[str]) -> str:
    """Return the class that a typed label spells, or else the name of a new class. Raises
    ControlError if it cannot be one.
    """
    if text in classes:
        return text
    label = parse_label(text)
    return find_spelling(label, classes) or label


def _find_similar(label: str, classes: Sequence[ClassSummary]) -> list[str]:
    offered = {fold_separators(each.label): each.label for each in classes if each.is_offered}
    matches = difflib.get_close_matches(fold_separators(label), offered, cutoff=MIN_SIMILARITY)
    return [offered[match] for match in matches]
