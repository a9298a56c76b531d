"""Options shared by the commands that select a local dataset, and the request that accepts a task
with that dataset.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from functools import wraps
from pathlib import Path
from threading import Thread
from typing import TYPE_CHECKING, Any, Final

import click

from ...client import routes
from ...client.sources import resolve_dataset_name, resolve_storable_source
from ...local_api.api_client import READ_TIMEOUT_S, Control
from ...tabular.io.source_spec import format_selector
from ...terminal.output import CommandOutput
from ...text.errors import ControlError, Exit
from ..output_option import OutputPath
from ..root_command import combine_options, yes_option
from ..tasks.evaluation_options import add_evaluation_options, get_evaluation_fields
from .profile_cache import is_large

if TYPE_CHECKING:
    from ...schemas.responses import Accepted, Task
    from ..consent.term_options import TermOptions

LAYOUT_OPTIONS: Final = {
    "sheet": ("NAME", "Worksheet, database table or archive member to read."),
    "header": (
        "LINE|NAMES|none",
        "Line number of the header, comma-separated column names, or none to number the columns.",
    ),
    "pivot": (
        "ENTITY,TIME,VALUE",
        "Pivot a long table to one column per entity. Several key columns may replace TIME.",
    ),
    "carry": ("ID", "Copy baseline values from the first row of each ID to its other rows."),
}


def sheet_option(command: Any) -> Any:
    """Add the options that select a worksheet and reshape its table to a click command.

    The command receives --sheet, --header, --pivot and --carry combined in one `sheet` string.
    """

    @wraps(command)
    def combine(
        *args: Any,
        sheet: str | None,
        header: str | None,
        pivot: str | None,
        carry: str | None,
        **kwargs: Any,
    ) -> Any:
        selector = (sheet or "") + format_selector(
            None, {"header": header, "pivot": pivot, "carry": carry}
        )
        return command(*args, sheet=selector or None, **kwargs)

    for name, (metavar, text) in reversed(LAYOUT_OPTIONS.items()):
        click.option(f"--{name}", metavar=metavar, help=text)(combine)
    return combine


def select_sheet(out: CommandOutput, source: str | None, sheet: str | None) -> str | None:
    """Return `source` qualified with the worksheet name and layout options, if `sheet` is given.

    The workbook defaults to the configured data file. Raise ControlError if a sheet is given and
    there is no workbook.
    """
    source = source and resolve_dataset_name(source)
    if sheet is None:
        return source

    from ...tabular.io.file_validation import join_sheet_source

    source = source or out.load_config().rows.source
    if source is None:
        raise ControlError(
            "Specify the workbook or data file that the option applies to.",
            out.settings.extend_command("--data", "FILE"),
            Exit.USAGE,
        )
    return join_sheet_source(source, sheet)


def resolve_table(out: CommandOutput, source: str | None, sheet: str | None) -> str | None:
    """Return the absolute source for the values of --data and the layout options, or None if
    neither was given.
    """
    source = select_sheet(out, source, sheet)
    return resolve_storable_source(source) if source else None


out_option: Final = click.option(
    "-o",
    "--out",
    "target",
    metavar="OUT",
    type=OutputPath(dir_okay=False, readable=False, allow_dash=True),
    default="-",
    help="Output file, CSV or .xlsx (default: standard output).",
)

data_option: Final = click.option(
    "--data",
    "source",
    metavar="FILE",
    help="Data file or dataset name (default: the one given to init).",
)

add_dataset_options: Final = combine_options(
    data_option,
    sheet_option,
    click.option("--test", metavar="FILE", help="Test data, used only for scoring."),
    click.option(
        "--holdout",
        type=click.FloatRange(0, 1, max_open=True),
        help="Fraction of rows held out for scoring (default: 0.2).",
    ),
    yes_option,
    add_evaluation_options,
)
"""Add the options that select the local dataset for a task: --data, --sheet, --test, --holdout
and --yes.
"""


class ColumnValueParam(click.ParamType):  # type: ignore[type-arg]
    """A click parameter type that parses COLUMN=VALUE into a tuple."""

    name = "pair"

    def __init__(self, form: str) -> None:
        self.form = form

    def get_metavar(self, param: click.Parameter, ctx: click.Context) -> str:
        return self.form

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> tuple[str, str]:
        if isinstance(value, tuple):
            return value
        column, equals, text = str(value).rpartition("=")
        if not equals or not column or not text:
            self.fail(f"{value!r} is not of the form {self.form}", param, ctx)
        return column, text


class ColumnTypeParam(ColumnValueParam):
    """A click parameter type for COLUMN=KIND, where KIND must be a known column type."""

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> tuple[str, str]:
        from ...tabular.profiling.column_types import COLUMN_TYPES

        column, kind = super().convert(value, param, ctx)
        if kind not in COLUMN_TYPES:
            self.fail(
                f"{column} cannot be {kind!r}; there are: {', '.join(COLUMN_TYPES)}", param, ctx
            )
        return column, kind


column_type_option = click.option(
    "--kind",
    "kinds",
    type=ColumnTypeParam("COLUMN=KIND"),
    multiple=True,
    help="Override the inferred type of a column: number, duration, yes/no, category, date, identifier or text.",
)


value_map_option = click.option(
    "--map",
    "meanings",
    type=ColumnValueParam("COLUMN:TEXT=MEANING"),
    multiple=True,
    help="Interpret TEXT in COLUMN as MEANING, as in `chinwag data map`. NA means a missing value.",
)


def build_dataset_fields(
    source: str | None, test: str | None, holdout: float | None
) -> dict[str, Any]:
    """Return the given dataset and evaluation options as JSON fields of the request to join a task.
    Paths are made absolute.
    """
    fields = {
        "source": resolve_storable_source(source) if source else None,
        "test": resolve_storable_source(test) if test else None,
        "holdout": holdout,
        **get_evaluation_fields(),
    }
    return {key: value for key, value in fields.items() if value is not None}


def accept_task(
    out: CommandOutput,
    control: Control,
    task_id: str,
    name: str,
    fields: dict[str, Any],
    entries: dict[str, str],
    terms: TermOptions | None = None,
    proposed: dict[str, Any] | None = None,
    share: Sequence[str] = (),
) -> Accepted:
    """Ask the daemon to load the local dataset and join a task, and return its response.

    `entries` changes the column mapping, and `proposed` is added to the task's card. The columns in
    `share` are read even if they are withheld. Raise ControlError, with a suggested fix, if the
    data is incompatible with the task.
    """
    from ...home.dataset_mappings import describe_saved_mapping
    from .doubts import send_with_answers
    from .withheld import warn_of_readers

    source = fields.get("source") or out.load_config().rows.source
    before = load_mapping(out.home, task_id, name)
    body = dict(fields)
    if share:
        body["share"] = share
    if proposed is not None:
        body["proposal"] = proposed
    if terms is not None and terms.to_body():
        body["terms"] = terms.to_body()

    def send(mapping: dict[str, str]) -> Accepted:
        progress: AbstractContextManager[object] = nullcontext()
        if source and is_large(source):
            progress = _show_read_progress(out, control, source)
        request = body | {"map": mapping} if mapping else body
        with progress:
            return routes.ACCEPT_TASK.call(control, task_id, body=request, timeout_s=READ_TIMEOUT_S)

    try:
        answer = send_with_answers(out, send, entries, is_repeatable=False)
    except ControlError as error:
        error.next = extend_map_suggestion(error.next, name, fields, entries)
        raise
    out.print_info(
        *describe_saved_mapping(load_mapping(out.home, answer.id, name), {**before, **entries})
    )
    warn_of_readers(out, entries)
    return answer


@contextmanager
def _show_read_progress(out: CommandOutput, control: Control, source: str) -> Iterator[None]:
    """Display the daemon's progress in reading a large file, using its event stream."""
    with out.progress(f"the daemon is reading {Path(source).name}") as on_progress:

        def follow() -> None:
            with suppress(ControlError):
                for event in control.events():
                    if event.kind == "task.reading":
                        on_progress(event.facts["per_cent"] / 100)

        on_progress(0.0)
        Thread(target=follow, daemon=True).start()
        yield


def extend_map_suggestion(
    next: str | None, name: str, fields: dict[str, Any], new: dict[str, str]
) -> str | None:
    """Complete the command that an error message suggests (`next`) with the dataset options and
    column mappings that the user typed.

    Commands other than `chinwag data map` are returned unchanged.
    """
    prefix = shlex.join(["chinwag", "data", "map", name]) + " "
    if not next or not next.startswith(prefix):
        return next
    values = {
        "data" if key == "source" else key.replace("_", "-"): value for key, value in fields.items()
    }
    options = [f"--{key}={value}" for key, value in values.items() if not isinstance(value, bool)]
    # Boolean fields are privacy waivers, which `chinwag data map` does not take.
    flags = [
        f"--{key}" if value else f"--no-{key}"
        for key, value in values.items()
        if isinstance(value, bool)
    ]
    advice = (
        f"   then run: {shlex.join(['chinwag', 'task', 'accept', name, *flags])}" if flags else ""
    )
    rest = next.removeprefix(prefix)
    arguments = [
        *options,
        *(
            word
            for theirs, ours in new.items()
            if (word := _format_map_argument(theirs, ours, rest))
        ),
    ]
    return prefix + "".join(shlex.quote(word) + " " for word in arguments) + rest + advice


def _format_map_argument(theirs: str, ours: str, rest: str) -> str:
    """Format a `chinwag data map` argument as TASK_COLUMN=LOCAL_COLUMN or --unit=COLUMN=UNIT.

    Return "" for a column or unit that the other arguments (`rest`) already specify.
    """
    from ...tabular.mapping.column_names import UNIT_KEY_SUFFIX

    column = theirs.removesuffix(UNIT_KEY_SUFFIX)
    if column == theirs:
        is_repeated = any(f" {mark}{column}=" in f" {rest}" for mark in ("", "'"))
        is_unit = any(f"--unit {mark}{column}=" in rest for mark in ("", "'"))
        return "" if is_repeated and not is_unit else f"{theirs}={ours}"
    if any(f"--unit {mark}{column}=" in rest for mark in ("", "'")):
        return ""
    return f"--unit={column}={ours}"


def parse_mapping(texts: Iterable[str], task: Task | None = None) -> dict[str, str]:
    """Parse TASK_COLUMN=LOCAL_COLUMN arguments into a dictionary.

    An argument with several "=" signs is split according to the task's column names. Raise
    UsageError if an argument has no "=", and ControlError if the task has no such column.
    """
    return dict(_parse_mapping_entry(text, task) for text in texts)


def _parse_mapping_entry(text: str, task: Task | None) -> tuple[str, str]:
    splits = [(text[:i], text[i + 1 :]) for i, letter in enumerate(text) if letter == "="]
    if not splits or not splits[0][0]:
        raise click.UsageError(
            f"{text!r} is not of the form THEIRS=OURS: the task's column, then this device's."
        )
    if task is None:
        return splits[0]
    known = {c.source or c.name for c in task.columns} | {
        task.target,
        *(task.extra_targets or ()),
    }
    if task.definitions:
        known |= {column.name for column in task.definitions.columns}
    if fitting := [split for split in splits if split[0] in known]:
        return fitting[0]
    if task.classes and text.startswith(f"{task.target}:"):
        return next((split for split in splits if split[1] in task.classes), splits[0])
    if any(text.startswith(f"{column}:") for column in known):
        return splits[-1]
    from ...tabular.mapping.column_names import KIND_KEY_SUFFIX
    from ...text.cell_text import find_similar_name

    if task.forecast and splits[-1][0].endswith(KIND_KEY_SUFFIX):
        return splits[-1]  # Advice repeats --readings in this form, and a series is no column.
    near = find_similar_name(splits[0][0], known)
    hint = f"; did you mean {near!r}?" if near else "."
    remedy = shlex.join(["chinwag", "task", "show", task.name])
    raise ControlError(
        f"The task {task.name} has no column {splits[0][0]!r}{hint}", remedy, Exit.SCHEMA
    )


def load_mapping(home: Path, task_id: str, name: str) -> dict[str, str]:
    """Return the column mapping saved for a task in config.toml."""
    from ...home.config import Home, NoPeerHere, load_config

    try:
        tables = load_config(Home(home)).tasks
    except NoPeerHere:
        return {}
    table = tables.get(task_id[:16]) or tables.get(name)
    return dict(table.map) if table else {}
