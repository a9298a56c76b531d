"""CLI support for tasks that train a user-defined model: display, acceptance and export."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from ...client import routes
from ...client.responses import unwrap_response
from ...local_api.api_client import Control
from ...terminal.output import CommandOutput, sparkline
from ...terminal.short_form import format_request
from ...text.errors import ControlError, Exit
from ...text.formatting import escape_unprintable, format_bytes, plural
from ..consent.own_columns import fetch_task_plan
from .display import format_custom_card, name_requester, require_consent

if TYPE_CHECKING:
    from numpy.typing import NDArray

    from protocol.custom_models.task_definition import CustomTask

    from ...core.events import TaskId
    from ...schemas.responses import Task, TaskStatus
    from ...status.task_records import DeviceShare
    from .option_records import AcceptOptions

WRAPPER_NAMES: Final = re.compile(r"^(_orig_mod\.|_module\.)+|(?<=\.)_orig_mod\.")
"""The prefixes that Opacus adds to a tensor's name, and that torch.compile adds to the name of any
compiled submodule.
"""


def format_custom_status(task: TaskStatus) -> list[str]:
    """Format the training progress of a user-defined model as lines of text, with a sparkline for
    each metric.
    """
    run = task.custom
    assert run
    cluster = f"   cluster {run.cluster}" if run.cluster else ""
    total = "" if run.is_endless else f" of {run.rounds:,}"
    lines = [f"  task {task.name} (custom)   {task.state}   round {run.round:,}{total}{cluster}"]
    lines += [f"    {text}" for text in (task.why, task.notice) if text]
    if task.warning:
        lines.append(f"    warning: {task.warning}")
    if run.epsilon is not None:
        lines.append(f"    epsilon {run.epsilon:.3g} spent, for this device's data as a whole")
    for latest in run.history[-1:]:
        lines.append(
            f"    {plural(latest.devices, 'device')}, {plural(latest.examples, 'example')}, {format_bytes(task.bytes_sent)} sent"
        )
        for name, value in latest.metrics.items():
            values = [entry.metrics[name] for entry in run.history if name in entry.metrics]
            lines.append(
                f"    {name:{max(map(len, latest.metrics))}}  {value:<9.4g} {sparkline(values, 24, None)}"
            )
    return lines + _format_devices(run.devices or ())


def _format_devices(devices: Sequence[DeviceShare]) -> list[str]:
    """Format each device's pace and share of the model as a table without its empty columns."""
    if len(devices) < 2:
        return []
    formats = (
        ("device", "name", "{}"),
        ("state", "state", "{}"),
        ("s/round", "seconds_per_round", "{:,.2f}"),
        ("rounds", "rounds", "{:,}"),
        ("examples", "examples", "{:,}"),
        ("share of model", "share", "{:.0%}"),
    )
    columns = []
    for title, key, template in formats:
        values = [getattr(device, key) for device in devices]
        if all(value is None for value in values):
            continue
        cells = [title, *("–" if value is None else template.format(value) for value in values)]
        align = str.ljust if key in ("name", "state") else str.rjust
        width = max(map(len, cells))
        columns.append([align(cell, width) for cell in cells])
    return [f"    {'  '.join(row)}".rstrip() for row in zip(*columns, strict=True)]


def accept_custom(out: CommandOutput, control: Control, card: Task, chosen: AcceptOptions) -> None:
    """Show the terms of a task that trains a user-defined model, ask the owner for consent, and
    join the task.
    """
    if chosen.source or chosen.test or chosen.texts:
        raise click.UsageError(
            f"{card.name} reads no table. Your training script loads its own data."
        )
    out.print_info(*fetch_task_plan(control, card.id, {}, {}).notes)
    if card.form:
        out.print_info(*format_request(out, card.form, author=name_requester(out, card)), "")
    else:
        out.print_info(*format_custom_card(out, card), "")
    require_consent(out, chosen.is_sure, "Take part in this task?")
    body: dict[str, object] = {"cluster": chosen.cluster}
    if terms := chosen.terms.to_body():
        body["terms"] = terms
    answer = routes.ACCEPT_TASK.call(control, card.id, body=body)
    out.print_result(
        unwrap_response(answer),
        f"This device takes part in {out.strong(card.name)} while your training script runs.",
    )
    out.next("chinwag watch", "after starting the script")


def export_custom(
    out: CommandOutput,
    name: str,
    target: Path,
    form: str,
    *,
    is_best: bool,
    with_local: bool = False,
    is_replaced: bool = False,
) -> bool:
    """Write the federated weights of a user-defined model to the safetensors file `target`.

    Return False if `name` is not the name or id of a task with such a model.
    """
    import safetensors.numpy

    from protocol.custom_models.messages import CUSTOM
    from protocol.custom_models.task_definition import open_custom_task

    from ...client.output_files import OutputWriter
    from ...core.custom_models.training_run import describe_missing_devices
    from ...home.model_checkpoints import locate_checkpoint
    from ...home.store import read_saved

    tasks = {
        task_id: task
        for task_id, stored in read_saved(out.home).tasks.items()
        if (task := open_custom_task(stored.card))
    }
    matches = [
        task_id
        for task_id, task in tasks.items()
        if task.name == name or (len(name) >= 6 and task_id.hex().startswith(name))
    ]
    options = {"--best": is_best, "--with-local": with_local, "--replaced": is_replaced}
    given = [option for option in options if options[option]]
    if not matches and given:
        raise click.UsageError(f"{given[0]} applies only to custom models.")
    if is_best and is_replaced:
        raise click.UsageError("--best and --replaced name different models. Give one of them.")
    if not matches:
        return False
    if form != "safetensors":
        raise ControlError(
            "Chinwag knows only the tensors of a custom model, so it exports safetensors.",
            "-o FILE.safetensors",
            Exit.USAGE,
        )
    task_id = _choose_namesake(out.home, {match: tasks[match] for match in matches})
    task = tasks[task_id]
    local = _read_local_layers(out.home, task_id, task, is_best=is_best) if with_local else {}
    if task.app is not None and not is_replaced:
        tensors, facts = _read_app_model(out.home, task_id, name, is_best=is_best)
    else:
        slot = "replaced" if is_replaced else "latest"
        tensors, completed = _read_shared_tensors(out, task_id, task, "best" if is_best else slot)
        if not completed and is_best:
            sentence = f"The best weights of {task.name} on this device are the untrained ones."
            raise ControlError(sentence, "omit --best", Exit.FAILED)
        if not completed:
            raise ControlError(
                f"{task.name} has completed no round here, so its weights are untrained.",
                "chinwag status",
                Exit.FAILED,
            )
        facts = {
            "task": task.name,
            "id": task_id.hex(),
            "round": completed,
            "protocol": task.protocol,
        }
        stored = read_saved(out.home).values.get(CUSTOM, {}).get(f"missing/{task_id.hex()}", b"")
        missing = stored.decode().splitlines()
        if missing and not is_replaced:
            facts["missing_devices"] = missing
            out.print_info(f"{out.bad('warning')}: {describe_missing_devices(missing)}")
            if locate_checkpoint(out.home, task_id, "replaced").exists():
                out.print_info("--replaced writes the model with which this device had finished.")
        tensors = _remove_wrapper_names(out, tensors | local)
    if local:
        facts["local_tensors"] = len(local)
    metadata = {"format": "pt", "chinwag.custom": json.dumps(facts)}
    if task.frozen_checksums:
        metadata["chinwag.checksums"] = json.dumps(task.frozen_checksums)
    content = _sort_metadata(safetensors.numpy.save(tensors, metadata))
    OutputWriter(out.home).write({target: content})
    summary = f"Wrote {plural(len(tensors) - len(local), 'shared tensor')} of {task.name} ({task_id.hex()[:8]}) after round {facts['round']} to {target}."
    if local:
        summary += f" It also holds {plural(len(local), 'private tensor')} of this device, which can reveal its data."
    out.print_result(facts | {"path": str(target)}, summary)
    return True


def _choose_namesake(home: Path, tasks: Mapping[TaskId, CustomTask]) -> TaskId:
    """Return the newest of `tasks` that has completed a round here, or else the newest of all."""

    def rank(task_id: TaskId) -> tuple[int, int]:
        return tasks[task_id].created, tasks[task_id].training.earlier_rounds or 0

    ids = sorted(tasks, key=rank, reverse=True)
    chosen = next((each for each in ids if _is_trained(home, each, tasks[each])), ids[0])
    if chosen != ids[0]:
        newer = f"the newer task {ids[0].hex()[:8]} of this name has completed no round here"
        _warn(f"{newer}, so this is the model of {chosen.hex()[:8]}")
    return chosen


def _is_trained(home: Path, task_id: TaskId, task: CustomTask) -> bool:
    """Bring a task's checkpoint up to date, and return True if a round has changed it."""
    from ...home.model_checkpoints import locate_checkpoint, read_checkpoint
    from ...local_api.training_script_client import request_checkpoint

    if task.app is not None:
        return locate_checkpoint(home, task_id, "model").exists()
    request_checkpoint(home, task_id.hex())
    checkpoint = read_checkpoint(home, task_id, with_values=False)
    return checkpoint is not None and checkpoint.progress.round > 0


def _warn(warning: str) -> None:
    # --quiet and --json must not hide it.
    click.echo(escape_unprintable(f"warning: {warning}"), err=True)


def _sort_metadata(file: bytes) -> bytes:
    """Return a safetensors file with sorted metadata, which the library writes in random order.

    Equal models then give equal files.
    """
    end = 8 + int.from_bytes(file[:8], "little")
    header = json.loads(file[8:end])
    header["__metadata__"] = dict(sorted(header["__metadata__"].items()))
    encoded = json.dumps(header, separators=(",", ":")).encode()
    encoded += b" " * (-len(encoded) % 8)
    return b"".join([len(encoded).to_bytes(8, "little"), encoded, memoryview(file)[end:]])


def _read_shared_tensors(
    out: CommandOutput, task_id: bytes, task: CustomTask, slot: str
) -> tuple[dict[str, NDArray[Any]], int]:
    """Return the weights of a task's checkpoint by name, and the rounds that led to them."""
    import msgspec

    from protocol.custom_models.task_definition import SharedTensor
    from protocol.custom_models.tensor_groups import is_grouped

    from ...home.model_checkpoints import describe_missing_best, locate_checkpoint, read_checkpoint
    from ...learning.custom_models.weight_updates import Layout

    is_best = slot == "best"
    checkpoint = read_checkpoint(out.home, task_id, slot)
    if checkpoint is None and is_best and task.training.monitor is None:
        sentence = f"{task.name} monitors no metric, so it has no best checkpoint."
        raise ControlError(sentence, "omit --best", Exit.FAILED)
    if checkpoint is None:
        missing = "checkpoint" if slot == "latest" else f"{slot} checkpoint"
        raise ControlError(
            f"This device has no {missing} of {task.name} yet.", "chinwag status", Exit.FAILED
        )
    offset = task.training.earlier_rounds or 0
    if is_best and (warning := describe_missing_best(out.home, task_id, checkpoint, offset)):
        _warn(warning)
    tensors = task.tensors
    if is_grouped(tensors):
        path = locate_checkpoint(out.home, task_id, "tensors")
        if not path.exists():
            raise ControlError(
                f"Only the script of {task.name} knows its tensors' names.",
                "run it once on this device",
                Exit.FAILED,
            )
        tensors = msgspec.json.decode(path.read_bytes(), type=tuple[SharedTensor, ...])
    return Layout(tensors).split(checkpoint.state[0]), offset + checkpoint.progress.round


def _read_local_layers(
    home: Path, task_id: bytes, task: CustomTask, *, is_best: bool
) -> dict[str, NDArray[Any]]:
    """Return the private layers that this device's script has stored with the latest or the best
    weights.
    """
    from ...home.local_layers import MISSING_BEST_WARNING, read_best_layers, read_layers
    from ...home.model_checkpoints import read_checkpoint
    from ...local_api.training_script_client import request_checkpoint

    layers = read_layers(home, task_id)
    if layers is None:
        raise ControlError(
            f"This device has stored no private layers of {task.name}. A script stores those in "
            "its local=[...] after each round.",
            "omit --with-local",
            Exit.FAILED,
        )
    if not is_best:
        return layers
    request_checkpoint(home, task_id.hex())
    checkpoint = read_checkpoint(home, task_id, "best", with_values=False)
    if checkpoint is None:
        return layers  # Reading the shared tensors reports it.
    best = read_best_layers(home, task_id, task, checkpoint.progress)
    if best is None:
        click.echo(f"warning: {MISSING_BEST_WARNING}", err=True)
    return best or layers


def _read_app_model(
    home: Path, task_id: bytes, name: str, *, is_best: bool
) -> tuple[dict[str, NDArray[Any]], dict[str, Any]]:
    """Return the arrays that a Flower app's strategy held most recently, and the facts about
    them.
    """
    import safetensors.numpy

    from ...home.model_checkpoints import locate_checkpoint

    path = locate_checkpoint(home, task_id, "model")
    if is_best or not path.exists():
        problem = f"This device has no {'best ' if is_best else ''}model of the app {name}."
        raise ControlError(
            problem,
            "run the app to its end on this device, or use the files that it writes",
            Exit.FAILED,
        )
    with safetensors.safe_open(path, "numpy") as file:
        facts = json.loads(file.metadata()["chinwag.custom"])
    return safetensors.numpy.load_file(path), facts


def _remove_wrapper_names(
    out: CommandOutput, tensors: dict[str, NDArray[Any]]
) -> dict[str, NDArray[Any]]:
    """Rename the tensors of a compiled or Opacus-wrapped module, so that the plain module can load
    them.
    """
    renamed = {WRAPPER_NAMES.sub("", name): tensor for name, tensor in tensors.items()}
    if len(renamed) < len(tensors):
        return tensors
    if renamed.keys() != tensors.keys():
        out.print_info(
            "The tensors are named as in the plain module, without the prefix of torch.compile or Opacus."
        )
    if all(name.startswith("module.") for name in renamed):
        out.print_info(
            "Every name starts with `module.`. If DataParallel added that, load the file into the wrapped model."
        )
    return renamed
