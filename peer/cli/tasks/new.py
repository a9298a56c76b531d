"""The `chinwag task new` command, which defines a learning task from a local data file and publishes it to the network."""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING, Any, Final

import click

from ..datasets.options import (
    ColumnValueParam,
    accept_task,
    add_dataset_options,
    build_dataset_fields,
    column_type_option,
    select_sheet,
    value_map_option,
)
from ..output import get_output
from ..root_command import Command
from ..vertical.commands import vertical_new
from .accept import require_source
from .display import MODEL_TITLES, format_acceptance, format_task_card, get_secagg_ranges, require_consent
from .option_hooks import add_extension_options, call_hooks

if TYPE_CHECKING:
    from ...api_client import Control

_MODEL_NAMES: Final = ", ".join(MODEL_TITLES)

updates_option: Final = click.option(
    "--updates",
    type=click.Choice(["immediate", "batched"]),
    help="With secure aggregation, when changes enter the model. immediate: at once, which reveals each change. batched: once three "
    "devices have new rows or the exposed owners approve.",
)


class EndDateParam(click.ParamType):  # type: ignore[type-arg]  # generic only in click 8.4 and later
    """A click parameter type that converts an ISO date to the Unix time at which that day ends locally."""

    name = "YYYY-MM-DD"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        from datetime import date, datetime, timedelta

        if isinstance(value, int):
            return value
        try:
            day = date.fromisoformat(value)
        except ValueError:
            self.fail(f"{value!r} is not a date; write 2026-12-31", param, ctx)
        try:
            return int(datetime.combine(day + timedelta(days=1), datetime.min.time()).astimezone().timestamp())
        except (OverflowError, OSError, ValueError):
            self.fail(f"{value!r} is out of range", param, ctx)


class HiddenLayersParam(click.ParamType):  # type: ignore[type-arg]
    """A click parameter type for the sizes of one or two hidden layers, such as 64,32."""

    name = "UNITS[,UNITS]"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> tuple[int, ...]:
        if isinstance(value, tuple):
            return value
        units = [unit.strip() for unit in str(value).split(",")]
        if not all(unit.isascii() and unit.isdigit() and int(unit) for unit in units):
            self.fail(f"{value!r} is not a list of layer sizes; write 64 or 64,32", param, ctx)
        return tuple(map(int, units))


@click.command(cls=Command)
@click.argument("name")
@click.option(
    "--model",
    type=click.Choice(list(MODEL_TITLES)),
    metavar="MODEL",
    help=f"Model to train (default: chosen to suit the target): {_MODEL_NAMES}.",
)
@click.option("--target", metavar="COLUMN", multiple=True, help="Column to predict (default: the one given to init). Repeat for several.")
@click.option("--about", default="", help="Purpose of the task, shown to the owners of other devices.")
@click.option("--unit", "units", type=ColumnValueParam("COLUMN=UNIT"), multiple=True, help="Unit of a column, e.g. temp=°C.")
@click.option(
    "--range", "ranges", type=ColumnValueParam("COLUMN=LOW:HIGH"), multiple=True, help="Valid range of a column, e.g. temp=-40:120."
)
@click.option("--class", "classes", metavar="A,B,C", multiple=True, help="Additional classes that your file lacks.")
@click.option(
    "--gaps/--no-gaps",
    "has_gaps",
    default=None,
    help="Allow missing values (default: allowed if there are at most 32 columns, otherwise only where the file has them).",
)
@click.option("--drop", metavar="COLUMN", multiple=True, help="Exclude a column.")
@column_type_option
@value_map_option
@click.option(
    "--category",
    "texts",
    type=ColumnValueParam("COLUMN=A,B"),
    multiple=True,
    help="Additional categories that your file lacks.",
)
@click.option(
    "--parts",
    type=ColumnValueParam("COLUMN=PARTS"),
    multiple=True,
    help="Features to derive from a date column: weekday, hour, season, years.",
)
@click.option(
    "--min-rows", type=click.IntRange(1), default=20, show_default=True, help="Minimum number of rows that a device needs to contribute."
)
@click.option(
    "--min-peers",
    type=click.IntRange(1),
    help="Start once this many devices take part, and never use fewer (default: 2; with secure aggregation, 3 and the expected ones).",
)
@click.option(
    "--privacy",
    type=click.Choice(["open", "sums"]),
    help="sums: secure aggregation reveals only totals. open: others see each device's statistics (default: sums where possible).",
)
@updates_option
@click.option("--expect", metavar="DEVICE", multiple=True, help="Device that the first model waits for (default: all that are online).")
@click.option("--propose/--no-propose", default=None, help="Let participants add their own classes and categories (default: yes).")
@click.option("--max-rows", type=click.IntRange(1), help="With secure aggregation, the most rows per device (default: no limit).")
@click.option(
    "--colluders", type=click.IntRange(1), help="With secure aggregation, the number of colluding devices to protect against (default: 1)."
)
@click.option("--ends", type=EndDateParam(), help="The last day of the task (default: none).")
@click.option("--alpha", type=click.FloatRange(0), help="Regularization strength per row (default: depends on the model).")
@click.option("--size", type=click.IntRange(1), help="Number of components, random features, categories, bins or boosting rounds.")
@click.option(
    "--gamma",
    type=click.FloatRange(0),
    help="Coefficient of the RBF kernel exp(-gamma |x - y|²) that random features approximate (default: 1/columns).",
)
@click.option("--hidden", type=HiddenLayersParam(), help="Sizes of the hidden layers, e.g. 64,32.")
@click.option("--strategy", type=click.Choice(["mean", "median", "most-frequent"]), help="Imputation strategy for missing values.")
@click.option("--solver", type=click.Choice(["sgd", "adam"]), help="Optimizer for gradient-trained models.")
@click.option("--seed", type=click.IntRange(0), help="Random seed shared by all devices.")
@click.option("--evaluate", "is_evaluated", is_flag=True, help="Also aggregate the model's scores on each device's held-out rows.")
@click.option("--encoding", type=click.Choice(["int8", "f32"]), default="int8", show_default=True, help="Wire encoding of model weights.")
@click.option("--dry-run", "is_dry_run", is_flag=True, help="Show the card, and with --epsilon the expected noise, but create nothing.")
@add_extension_options("NEW_OPTIONS")
@add_dataset_options
@vertical_new
def new(name: str, **chosen: Any) -> None:
    """Create a task from the local data file and take part in it.

    All members see the task card. It lists the columns, their units, which may have missing values, the target and its classes. It
    contains no rows and no exact minima or maxima. Set ranges with --range, and units that the file does not state with --unit. Missing
    values are imputed with the exact mean over all devices.

    With three or more members, the task uses secure aggregation with batched updates, so devices see only the total over
    all of them. With two, each could derive the other's statistics from the total, so the task is open. CHINWAG_DEFAULT_PRIVACY or
    default_privacy in config.toml changes this default. The task replaces any of the same name that you created and then left or closed.
    """
    from ...api_client import Control
    from .card import draft_card

    out = get_output()
    call_hooks("prepare", out, chosen)
    control = Control.of(out.home)
    source = require_source(out, select_sheet(out, chosen["source"], chosen["sheet"]))
    fields = build_dataset_fields(source, chosen["test"], chosen["holdout"])
    draft = draft_card(out, control, name, source, chosen)
    summary, ranges = draft.summary, get_secagg_ranges(draft.summary)
    disclosure = "It contains no counts or measurements from your rows."
    if ranges.keys() - dict(chosen["ranges"]).keys():
        disclosure = "Its ranges reveal only the rough magnitude of your values."
    visibility = f"  Every member of the network sees this card{_describe_categories(draft.request)}. {disclosure}"
    out.print_info(*format_task_card(out, summary), visibility, "", *draft.notes)
    out.print_info(*(f"{out.bad('warning')}: {warning}" for warning in draft.warnings))
    call_hooks("edit_acceptance", out, summary, fields, chosen)
    if chosen["is_dry_run"]:
        out.print_result({"card": summary, "notes": draft.notes, "warnings": draft.warnings}, "Dry run: nothing was created or sent.")
        return
    require_consent(out, chosen["is_sure"], "Create this task and take part in it?")
    created = control.post("/tasks", draft.request)
    answer = accept_task(out, control, created["id"], name, fields, draft.mapping or None, draft.mapping)
    details = {"privacy": summary["privacy"], "min_peers": summary["thresholds"]["min_peers"]}
    details |= {"ranges": ranges, "updates": summary["updates"]} if summary["privacy"] == "sums" else {}
    details |= {"warnings": draft.warnings} if draft.warnings else {}
    lines = [f"Created {out.strong(name)} ({created['id'][:8]}).", *format_acceptance(answer.get("report") or {})]
    out.print_result(created | answer | details, *lines)
    out.next("chinwag watch", "the other devices' owners take part with: " + _format_accept_command(control, name, created["id"]))


def _format_accept_command(control: Control, name: str, task_id: str) -> str:
    """Return the `chinwag task accept` command for other members to run. It uses the task's id if the name could be ambiguous."""
    from ...api_client import match_tasks

    namesakes = match_tasks(control.get("/tasks")["tasks"], name)
    is_replacement = any(task.get("former_ids") for task in namesakes)
    is_ambiguous = len(namesakes) > 1 or (is_replacement and not all(m["is_current"] for m in control.get("/status")["members"]))
    return shlex.join(["chinwag", "task", "accept", task_id[:8] if is_ambiguous else name])


def _describe_categories(card: dict[str, Any]) -> str:
    """Return a phrase that lists the category values revealed by a task definition, or "" if there are none."""
    texts = dict.fromkeys(text for column in card["columns"] for text in column.get("texts", ()) if text)
    return f", including these categories: {', '.join(sorted(texts))}" if texts else ""
