"""Leaving tasks and studies, and deleting the copies of rows that this device has made."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import TYPE_CHECKING

from ..core.events import ExtensionCommand, LeaveTask, TaskId
from ..core.release_rule.coordinator import DELETE_UNUSED_COPIES, LedgerCoordinator
from ..core.studies.coordinator import Studies
from ..home.datasets import FRAMES_FOLDER, is_feed_table, is_frame
from ..home.model_checkpoints import locate_checkpoint
from ..home.prediction_tokens import delete_tokens
from ..tabular.io.source_spec import Source
from ..text.errors import ControlError, Exit
from .commands import note_restriction, submit_command

if TYPE_CHECKING:
    from ..daemon.process_lifecycle import Daemon
    from ..daemon.work_history import Work


async def leave_task(
    daemon: Daemon, task: TaskId, *, erase: bool = False, at_once: bool = False
) -> list[str]:
    """Leave a task. With `erase`, also delete its state and the rows that `fit` has stored for it.

    Return notes on the rows that stay for other work, or in namesakes. Raises ControlError.
    """
    await submit_command(daemon, LeaveTask(task, erase, at_once))
    daemon.history.note_refusal(task)
    if not erase:
        return []
    work = daemon.history.find_work(task)
    namesakes = [each for each in daemon.history.list_work() if each.name == work.name]
    try:
        delete_tokens(daemon.home.path, [each for other in namesakes for each in other.ids])
        daemon.dismissed.restore(work.original_id, None)
    except OSError as error:
        sentence = (
            f"The task is erased, but its tokens or dismissed doubts remain: {error.strerror}."
        )
        raise ControlError(sentence, "free some disk space", Exit.FAILED) from None
    folder = daemon.home.path / FRAMES_FOLDER
    sources = {str(folder / f"{each[:16]}.csv") for each in work.ids}
    sources.add(daemon.sources.table(task, work.name).source or "")
    notes = _describe_namesakes(daemon, work)
    for source in sorted(sources):
        if not is_frame(daemon.home.path, source) or not Path(source).exists():
            continue
        readers = _list_readers(daemon, source)
        if readers:
            notes.append(f"The rows that fit has stored stay, for {', '.join(readers)}.")
        else:
            await delete_copy(daemon, source)
    return notes


async def leave_study(daemon: Daemon, study: bytes) -> None:
    """Decline or leave a study. Raises ControlError."""
    await submit_command(daemon, ExtensionCommand(Studies.name, "leave", {"study": study}))
    daemon.history.note_refusal(study)
    await note_restriction(daemon)


async def remove_dataset(daemon: Daemon, reference: str) -> None:
    """Remove a dataset that no work reads, with all that this device has copied of it.

    Raises ControlError.
    """
    await daemon.datasets.synchronize()
    dataset = daemon.datasets.require(reference)
    daemon.datasets.require_unused(dataset)
    await delete_copy(daemon, dataset.source)
    await daemon.ask(ExtensionCommand(LedgerCoordinator.name, DELETE_UNUSED_COPIES, {}))


async def delete_copy(daemon: Daemon, source: str) -> None:
    """Forget the dataset of a source, and delete its file if it is an upload, the table of a feed
    or the rows of `fit`. The owner's own files are never touched.

    The dataset is forgotten last, so that a file which could not be deleted stays listed.
    """
    home = daemon.home.path
    dataset = daemon.datasets.registry.find(source)
    path = Source.parse(source).path
    others = [each for each in daemon.datasets.registry.list_current() if each != dataset]
    is_shared = any(Source.parse(each.source).path == path for each in others)
    try:
        if is_frame(home, source) and not is_shared:
            path.unlink(missing_ok=True)
        elif is_feed_table(home, source) and not is_shared:
            await _delete_feed(daemon, path)
    except OSError as error:
        sentence = f"{path} cannot be deleted: {error.strerror}."
        raise ControlError(sentence, "chinwag doctor", Exit.FAILED) from None
    if dataset is not None:
        await daemon.data_file.remove(dataset.id)


async def _delete_feed(daemon: Daemon, table: Path) -> None:
    """Stop a feed, and delete its settings, its table and the examples that were taught for it."""
    from ..feeds.storage import Feed

    feed = Feed(table.parent)
    if feed.kind == "media":
        from ..feeds.taught_examples import delete_examples

        await asyncio.to_thread(delete_examples, daemon.home.path, feed)
    feed.deactivate()
    await daemon.synchronize_feeds()
    await asyncio.to_thread(feed.delete_folder)


def _describe_namesakes(daemon: Daemon, erased: Work) -> list[str]:
    """Return a note on each other task of the same name that still has a model on this device."""
    notes = []
    for work in daemon.history.list_work():
        is_namesake = work.kind == erased.kind and work.name == erased.name and work.id != erased.id
        if is_namesake and any(_has_model(daemon, bytes.fromhex(each)) for each in work.ids):
            notes.append(
                f"Another task named {work.name} keeps its model and its copies of your rows here. "
                f"To delete them: chinwag leave {work.id.hex()[:8]} --erase"
            )
    return notes


def _has_model(daemon: Daemon, task: bytes) -> bool:
    participation = daemon.node.participations.get(TaskId(task))
    if participation is None:
        return locate_checkpoint(daemon.home.path, task, "latest").exists()
    return participation.statistics.result is not None


def _list_readers(daemon: Daemon, source: str) -> list[str]:
    """Return the names of the work that reads a file, and say if it is the default dataset."""
    readers = [use.name for use in daemon.datasets.list_uses() if use.source == source]
    if source == daemon.sources.load_defaults().source:
        readers.append("the default dataset")
    return readers
