"""Commands for vertical tasks, in which devices hold different columns about the same entities.

`data offer`, `task extend` and `task answer` exist only for them. The `vertical_*` decorators extend the general commands.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from shlex import quote
from typing import TYPE_CHECKING, Any, Final

import click

from ..datasets.options import column_type_option, resolve_source, resolve_storable_source, select_sheet, sheet_option
from ..output import get_output, plural
from ..root_command import Command
from ..tasks.display import require_consent
from .dispatch import add_variant, find_vertical_task, select_named_task
from .display import describe_request, format_offer, format_vertical_card, format_vertical_task

if TYPE_CHECKING:
    from ...api_client import Control

UNIT_SECONDS: Final = {"s": 1, "m": 60, "min": 60, "h": 3600, "d": 86_400}


def parse_bucket(text: str | None) -> int | None:
    """Convert a duration such as "15m" to seconds. Raises BadParameter."""
    if text is None:
        return None
    if match := re.fullmatch(r"([1-9][0-9]{0,7}) ?(s|m|min|h|d)", text):
        return int(match[1]) * UNIT_SECONDS[match[2]]
    raise click.BadParameter(f"{text!r} is not a duration; write 30s, 15m, 1h or 1d")


def check_policy(text: str) -> str:
    """Return `text` if it is a valid prediction grant. Raises BadParameter."""
    if not re.fullmatch(r"never|ask|[1-9][0-9]{0,8}/day", text):
        raise click.BadParameter(f"{text!r} is not a prediction grant; write never, ask or a quota such as 1000/day")
    return text


id_kind_option = click.option(
    "--id-kind",
    type=click.Choice(["text", "exact", "integer"]),
    help="How to compare identifiers: text ignores case, and integer ignores leading zeros (default: as offered, or text).",
)
bucket_option = click.option(
    "--bucket",
    "bucket_s",
    metavar="DURATION",
    callback=lambda context, parameter, text: parse_bucket(text),
    help="Join by time in buckets, e.g. 15m.",
)
timezone_option = click.option("--timezone", metavar="ZONE", help="Time zone of joined times that state none, e.g. Europe/Berlin.")
duplicates_option = click.option(
    "--duplicates",
    type=click.Choice(["first", "last", "mean"]),
    help="How to merge rows with the same identifier (default: refuse them; with --bucket, mean).",
)
reuse_option = click.option(
    "--reuse-identifiers", is_flag=True, help="Waive differencing protection: use rows that another vertical task has used."
)
yes_option = click.option("--yes", "-y", "is_sure", is_flag=True, help="Do not ask for confirmation.")


def post_vertical(control: Control, path: str, /, **body: Any) -> dict[str, Any]:
    """Send the fields that are not None to a REST route under /vertical. Raises ControlError."""
    from ...api_client import READ_TIMEOUT_S

    return control.post(f"/vertical{path}", {name: value for name, value in body.items() if value is not None}, READ_TIMEOUT_S)


def check_all_joint(result: dict[str, Any]) -> None:
    """Raise ControlError if the local model predicted any row of `result`."""
    from ...api_client import ControlError, Exit

    if local := len(result["rows"]) - result["joint_rows"]:
        message = " ".join([f"{plural(local, 'row')} cannot be predicted jointly.", *result["notes"]])
        raise ControlError(message, result["next"] or "omit --require-all to use the local model for them", Exit.UNREACHABLE)


def _post(path: str, **body: Any) -> dict[str, Any]:
    from ...api_client import Control

    return post_vertical(Control.of(get_output().home), path, **body)


def _resolve_file(source: str | None, sheet: str | None) -> str | None:
    source = select_sheet(get_output(), source, sheet)
    return resolve_storable_source(source) if source else None


def _require_task(name: str) -> dict[str, Any]:
    from ...api_client import ControlError, Exit

    if (task := find_vertical_task(get_output(), name)) is None:
        raise ControlError(f"There is no vertical task {name!r} here.", "chinwag task list", Exit.USAGE)
    return task


@click.command(cls=Command, short_help="Offer a table's columns for vertical tasks.")
@click.argument("file")
@click.option("--join-on", metavar="COLUMN", required=True, help="Column that identifies each row, such as a customer number or a time.")
@click.option("--to", metavar="DEVICE", required=True, help="Device that has other columns about the same entities.")
@id_kind_option
@bucket_option
@timezone_option
@duplicates_option
@click.option("--drop", metavar="COLUMN", multiple=True, help="Exclude a column.")
@column_type_option
@sheet_option
def offer(file: str, to: str, sheet: str | None, kinds: Sequence[tuple[str, str]], **options: Any) -> None:
    """Offer the columns of FILE to another device, which can then propose a vertical task.

    That device learns only the column names and the number of features that encode them. Nothing else is sent until you accept a task.
    The offer replaces any earlier one to the same device.
    """
    out = get_output()
    with out.busy("reading the table"):
        offered = _post("/offers", source=_resolve_file(file, sheet), to=to, kinds=dict(kinds), **options)
    out.print_result(offered, *format_offer(offered, to))
    out.next("chinwag status", f"once the owner of {to} has run: chinwag task new NAME --join-on COLUMN --with DEVICE")


@click.command(cls=Command, short_help="Add new rows to a vertical task.")
@click.argument("name", metavar="TASK")
@click.option("--data", "source", metavar="FILE", help="File with the new rows (default: the task's file).")
@sheet_option
@timezone_option
@duplicates_option
def extend(name: str, source: str | None, sheet: str | None, **options: Any) -> None:
    """Train the vertical task TASK on the shared identifiers that it has not used yet. Changes to earlier rows are ignored."""
    task = _post(f"/tasks/{_require_task(name)['id']}/extend", source=_resolve_file(source, sheet), **options)
    get_output().print_result(task, f"Extending {task['name']}. The current model stays in use until this has finished.")
    get_output().next("chinwag status")


@click.command(cls=Command, short_help="Approve a request for joint predictions.")
@click.argument("name", metavar="TASK")
@yes_option
def answer(name: str, is_sure: bool) -> None:
    """Approve the latest request for scores in the vertical task TASK, if you accepted it with --predictions ask."""
    out, task = get_output(), _require_task(name)
    if "request" not in task["report"]:
        out.print_result(task, "No request is waiting for an answer.")
        return
    out.print_info(describe_request(task))
    require_consent(out, is_sure, "Disclose a rounded score for each of these rows?")
    task = _post(f"/tasks/{task['id']}/answer", digest=task["report"]["request"]["digest"])
    out.print_result(task, f"Approved. {task['parties'][0]['name']} receives the scores when it predicts these rows again.")


def _create(
    *, name: str, source: str | None, sheet: str | None, is_sure: bool, model: str | None, target: Sequence[str], about: str,
    drop: Sequence[str], kinds: Sequence[tuple[str, str]], alpha: float | None, size: int | None, partners: Sequence[str], is_dry_run: bool,
    **options: Any,
) -> None:  # fmt: skip
    from protocol.vertical import MAX_PARTIES, MODELS

    from ...home.config import Home, load_config

    out = get_output()
    defaults = load_config(Home(out.home)).rows
    devices = [device.strip() for text in partners for device in text.split(",")]
    if not (options["join_on"] and 0 < len(devices) < MAX_PARTIES and (source or defaults.source)):
        raise click.UsageError("A vertical task needs --data FILE, --join-on COLUMN, and --with DEVICE for one to three devices.")
    if model not in (None, *MODELS):
        raise click.UsageError(f"A vertical task can train only these models: {', '.join(MODELS)}.")
    options |= {"name": name, "about": about, "model": model, "alpha": alpha, "size": size, "drop": drop, "kinds": dict(kinds)}
    options |= {"source": _resolve_file(source or defaults.source, sheet), "partners": devices}
    if len(target) > 1:
        raise click.UsageError("A vertical task has one target.")
    options["target"] = target[0] if target else None if model == "pca" else defaults.target
    with out.busy("reading the table"):
        task = _post("/tasks", is_dry_run=is_dry_run or not is_sure, **options)
    out.print_info(*format_vertical_card(out, task, reuses_identifiers=options["reuse_identifiers"]), "")
    if is_dry_run:
        out.print_result({"card": task}, "Dry run: nothing was created or sent.")
        return
    if not is_sure:
        require_consent(out, is_sure, "Create this task and take part in it?")
        task = _post("/tasks", **options)
    out.print_result(task, f"Created {out.strong(name)} ({task['id'][:8]}).")
    out.next("chinwag status", f"the other owners take part with: chinwag task accept {quote(name)}")


def _accept(
    task: dict[str, Any], *, source: str | None, sheet: str | None, is_sure: bool, predictions: str | None, disclose_values: bool,
    reuse_identifiers: bool, **options: Any,
) -> None:  # fmt: skip
    out, source = get_output(), _resolve_file(source, sheet)
    card = format_vertical_card(out, task | {"source": source or task["source"]}, reuses_identifiers=reuse_identifiers)
    out.print_info(*card, "")
    if predictions is None and task["state"] == "offered" and out.is_terminal and not is_sure:
        predictions = click.prompt("Allow predictions? Enter never, ask or a quota such as 1000/day", "ask", value_proc=check_policy)
    predictions = None if predictions is None else check_policy(predictions)
    require_consent(out, is_sure, "Take part in this task?")
    terms = {"predictions": predictions, "disclose_values": disclose_values or None, "reuse_identifiers": reuse_identifiers or None}
    task = _post(f"/tasks/{task['id']}/accept", source=source, **terms, **options)
    grant = "" if task["is_lead"] else f" Predictions allowed: {task['predictions']} (change this with --predictions)."
    out.print_result(task, f"This device takes part in {out.strong(task['name'])}.{grant}")
    out.next("chinwag status")


def _show(task: dict[str, Any]) -> None:
    out = get_output()
    out.print_result(task, *format_vertical_card(out, task), "", *format_vertical_task(out, task))


def _watch(task: dict[str, Any]) -> None:
    """Print the status of a vertical federated learning task whenever it changes, until training has ended."""
    import time

    out, shown = get_output(), None
    while True:
        if (lines := format_vertical_task(out, task)) != shown:
            out.print_result(task, *(shown := lines))
        if task["state"] not in ("waiting", "training"):
            return
        time.sleep(1.0)
        task = _require_task(task["id"])


def _leave(task: dict[str, Any], *, erase: bool, is_sure: bool) -> None:
    outcome = "Joint predictions stop, but results that other devices have received cannot be recalled."
    get_output().print_result(_post(f"/tasks/{task['id']}/leave", erase=erase), f"Left {task['name']}. {outcome}")


def _decline(task: dict[str, Any]) -> None:
    get_output().print_result(_post(f"/tasks/{task['id']}/leave"), f"Declined {task['name']}. The other side is notified.")


def _predict(
    task: dict[str, Any], *, file: str, target: str, form: str | None, sheet: str | None, require_all: bool, timezone: str | None
) -> None:
    from pathlib import Path

    from ..models.loader import open_source

    out = get_output()
    with open_source(file, sheet) as source:
        result = _post(f"/tasks/{task['id']}/predict", source=resolve_source(source), timezone=timezone)
        count, joint = len(result["rows"]), result["joint_rows"]
        if require_all:
            check_all_joint(result)
        _write_predictions(source, task["join_on"], result, target, form)
    if target != "-":
        summary = {"task": task["name"], "rows": count, "joint_rows": joint, "out": str(Path(target).absolute()), "notes": result["notes"]}
        out.print_result(summary, f"{plural(count, 'row')} predicted into {target}")
    for note in (f"model: joint for {plural(joint, 'row')}, local for {count - joint:,}", *result["notes"]):
        out.note(note)
    if result["next"]:
        out.note(f"next: {result['next']}")


def _write_predictions(source: str, join_on: str, result: dict[str, Any], target: str, form: str | None) -> None:
    """Write the table in the file `source` to `target`, with the prediction columns from `result` appended."""
    import json

    from ...tabular.io.output_format import write_table
    from ...vertical.prediction_table import append_predictions

    header, rows, style = append_predictions(source, join_on, result, target, form)
    if target == "-" and get_output().is_json:
        for row in rows:
            click.echo(json.dumps(dict(zip(header, row, strict=True))))
    else:
        write_table(target, header, rows, style)


def _select_default_task(given: dict[str, Any], *, must_be_unique: bool = False) -> tuple[dict[str, Any]] | None:
    task = None if given.get("exported") else find_vertical_task(get_output(), given.get("name"), must_be_unique=must_be_unique)
    return None if task is None else (task,)


vertical_new = add_variant(
    _create,
    lambda given: () if given["join_on"] or given["partners"] else None,
    click.option("--join-on", metavar="COLUMN", help="Create a vertical task: join other devices' columns on this identifier or time."),
    click.option("--with", "partners", metavar="DEVICE", multiple=True, help="Device that has offered columns with `chinwag data offer`."),
    click.option("--splines", is_flag=True, help="In a vertical task, fit a piecewise linear curve to each numeric column."),
    *(id_kind_option, bucket_option, timezone_option, duplicates_option, reuse_option),
)
vertical_accept = add_variant(
    _accept,
    select_named_task,
    click.option("--predictions", metavar="never|ask|N/day", help="In a vertical task, whether its lead gets scores of single rows."),
    click.option("--disclose-values", is_flag=True, help="Allow such scores even if they reveal the approximate values of few columns."),
    *(timezone_option, duplicates_option, reuse_option),
)
vertical_predict = add_variant(
    _predict,
    lambda given: _select_default_task(given, must_be_unique=True),
    click.option("--require-all", is_flag=True, help="In a vertical task, fail if any row would fall back on the local model."),
    timezone_option,
)
vertical_watch = add_variant(_watch, _select_default_task)
vertical_show = add_variant(_show, select_named_task)
vertical_leave = add_variant(_leave, select_named_task)
vertical_decline = add_variant(_decline, select_named_task)
