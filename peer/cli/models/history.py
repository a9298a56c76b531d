"""The `chinwag model history` command, and the choice of one of the models that it lists."""

from __future__ import annotations

import shlex
import time
from contextlib import closing, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click
import msgspec

from ...client import routes
from ...client.models import load_own_split
from ...client.task_lookup import load_saved_task, open_data_sources
from ...local_api.api_client import Control
from ...terminal.output import get_output
from ...text.errors import ControlError, Exit
from ...text.formatting import format_list, format_score
from ..root_command import Command

if TYPE_CHECKING:
    from protocol.cards.tasks import Task

    from ...core.events import TaskId
    from ...core.persisted_records import Saved
    from ...status.task_records import KeptVersion, ModelVersions

NOT_KEPT: Final = (
    "{} keeps no earlier models. Only open table tasks with one target do, if gossip trains them "
    "without robust rounds."
)


@click.command(cls=Command, short_help="List the earlier models that this device keeps.")
@click.argument("task", required=False)
def history(task: str | None) -> None:
    """List the settled models of TASK that this device keeps, with their scores on its present
    rows. The daemon need not run.

    A device keeps up to five models of a task that gossip trains. It serves the best of them while
    the newest is clearly worse. All are deleted when rows are withdrawn or the task is revised.
    """
    out = get_output()
    task_id, card, saved = _load_task(out.home, task)
    versions = summarize_versions(out.home, task_id, card, saved)
    versions = _score_again(out.home, task_id, card, saved, versions)
    result = {"task": card.name, "metric": card.metric, **versions.to_dict()}
    rows = [_format_row(each, versions, card) for each in versions.models]
    header = [
        "version",
        "kept",
        "accuracy" if card.is_classification else "R²",
        "rows",
        "devices",
        "",
    ]
    lines = out.table([header, *rows]) if rows else [f"No model of {card.name} has settled yet."]
    out.print_result(result, *lines, *filter(None, [versions.summary]))
    command = shlex.join(["chinwag", "model", "use", task or card.name])
    if versions.pinned or versions.held:
        out.next(f"{command} --latest", "to serve the newest model")
    elif rows:
        out.next(f"{command} --version {versions.models[-1].version}", "to pin a version")


def _format_row(model: KeptVersion, versions: ModelVersions, task: Task) -> list[str]:
    marks = {versions.held: "served", versions.pinned: "pinned"}
    return [
        str(model.version),
        time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(model.kept_at)),
        format_score(model.score, task.metric),
        f"{model.n_rows:,}",
        f"{model.n_devices} ({format_list(model.devices)})",
        marks.get(model.version, ""),
    ]


def _load_task(home: Path, reference: str | None) -> tuple[TaskId, Task, Saved]:
    """Load a task from the store. Raises ControlError unless it is of a kind that keeps models."""
    from ...core.tasks.serving.model_history import can_keep_models

    task_id, task, saved = load_saved_task(home, reference)
    if not can_keep_models(task):
        remedy = shlex.join(["chinwag", "model", "export", task.name, "-o", "FILE"])
        raise ControlError(NOT_KEPT.format(task.name), remedy, Exit.USAGE)
    return task_id, task, saved


def summarize_versions(home: Path, task_id: TaskId, task: Task, saved: Saved) -> ModelVersions:
    """Describe the kept models in the store, with the scores that the daemon last stored."""
    from protocol.membership.identity import format_short_id

    from ...core.tasks.serving.history_status import describe_history
    from ...core.tasks.serving.model_history import ModelHistory
    from .participants import load_device_names

    kept = ModelHistory.from_saved(saved, task_id)
    names = load_device_names(home, saved) if kept.index.models else {}
    statistics = saved.results.get((task_id, "statistics"))
    return describe_history(
        kept, task, statistics, lambda peer: names.get(peer, format_short_id(peer)), time.time()
    )


def _score_again(
    home: Path, task_id: TaskId, task: Task, saved: Saved, versions: ModelVersions
) -> ModelVersions:
    """Score the kept models on the file as it is now. If it is unusable, the stored scores stay."""
    from ...core.tasks.serving.model_history import ModelHistory
    from ...learning.errors import DataError
    from ...learning.models import fit
    from ...worker.jobs import split_model_arrays
    from ...worker.version_comparison import sample_present_rows

    kept = ModelHistory.from_saved(saved, task_id)
    table = open_data_sources(home, saved).table(task_id, task.name)
    with suppress(DataError):
        rows = sample_present_rows(load_own_split(home, task_id, task, table))
        models = []
        for entry, model in zip(versions.models, kept.index.models, strict=True):
            fitted = fit(task, *split_model_arrays(kept.get_result(model).arrays))
            models.append(msgspec.structs.replace(entry, score=fitted.score(rows)))
        return msgspec.structs.replace(versions, models=models)
    return versions


def choose_version(home: Path, reference: str, version: int | None) -> None:
    """Pin a kept model, or with None serve the newest, through the daemon or else in its store."""
    from ...core.tasks.serving.model_history import ModelHistory
    from ...home.store import Store

    task_id, task, saved = _load_task(home, reference)
    if version is not None and ModelHistory.from_saved(saved, task_id).find(version) is None:
        remedy = shlex.join(["chinwag", "model", "history", reference])
        sentence = f"This device keeps no version {version} of {task.name}."
        raise ControlError(sentence, remedy, Exit.USAGE)
    try:
        routes.CHOOSE_VERSION.call(Control.of(home), task_id.hex(), body={"version": version})
    except ControlError as error:
        if error.exit != Exit.NOT_RUNNING:
            raise
        with closing(Store(home)) as store:
            saved = store.load()
            kept = ModelHistory.from_saved(saved, task_id)
            store.commit(kept.choose(version, saved.results.get((task_id, "weights"))))
