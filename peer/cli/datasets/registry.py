"""The commands `chinwag data add`, `list`, `refresh` and `remove`, which manage the named
datasets.
"""

from __future__ import annotations

import shlex
import time
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from ...client import routes
from ...client.responses import unwrap_response, view_response
from ...client.sources import FEED_URL, resolve_storable_source
from ...local_api.api_client import READ_TIMEOUT_S, Control
from ...terminal.output import CommandOutput, get_output
from ...text.errors import ControlError, Exit
from ...text.formatting import plural
from ..duration_option import DurationOption
from ..feed_status import format_feed
from ..root_command import EXISTING_FILE, Command, yes_option
from ..unencrypted_option import unencrypted_option
from .media_options import describe_unread_media
from .options import select_sheet, sheet_option
from .withheld import warn_of_readers

if TYPE_CHECKING:
    from ...feeds.storage import Feed
    from ...schemas.responses.device_status import FeedStatus
    from ...web.routes.dataset_registry import DatasetAdded, DatasetReader, DatasetSummary


password_file_option = click.option(
    "--password-file",
    type=EXISTING_FILE,
    help="File with the feed's password (default: $CHINWAG_FEED_PASSWORD, or a prompt).",
)


@click.command(
    cls=Command, short_help="Register a file, a database or an MQTT topic as a named dataset."
)
@click.argument("file")
@click.option("--name", help="Name of the dataset (default: derived from the file name).")
@click.option(
    "--replace",
    is_flag=True,
    help="Point the existing dataset --name at FILE. Its tasks, studies and privacy budget follow.",
)
@click.option(
    "--map",
    "entries",
    metavar="THEIRS=OURS",
    multiple=True,
    help="Save a mapping entry, as in `chinwag data map`.",
)
@sheet_option
@click.option(
    "--table", metavar="NAME", help="Table or view to copy from a database, as NAME or SCHEMA.NAME."
)
@click.option(
    "--query", metavar="SQL", help="SELECT statement whose result is copied from a database."
)
@click.option("--query-file", type=EXISTING_FILE, help="File with such a statement.")
@click.option(
    "--timeout", type=DurationOption(), help="Time after which a query is stopped (default: 10m)."
)
@click.option(
    "--topic", metavar="FILTER", multiple=True, help="MQTT topic to record. It may contain + and #."
)
@click.option(
    "--max-size",
    metavar="MIB",
    type=click.IntRange(1, 250),
    help="Size limit of an MQTT log (default: 64).",
)
@click.option(
    "--ca", type=EXISTING_FILE, help="CA certificate used to verify the database or MQTT broker."
)
@click.option(
    "--every",
    type=DurationOption(),
    help="Time between queries (default: 1h), or period whose MQTT messages make one row.",
)
@password_file_option
@unencrypted_option
def add(
    file: str,
    name: str | None,
    replace: bool,
    entries: tuple[str, ...],
    sheet: str | None,
    **feed_options: Any,
) -> None:
    """Register FILE as a dataset, so that --data can name it. This shares nothing.

    A dataset keeps its privacy budget, its mapping and its split when its file changes. Give a
    dataset's name as FILE to rename it or to edit its mapping. --map THEIRS= with an empty right
    side deletes an entry. --map COLUMN=NA withholds a column, as `chinwag data withhold` does.

    Running tasks and studies follow an answer about the dataset, such as --map temp:999=NA or the
    option in 'exports#files=visit_id'.

    FILE may also be the address of a database or an MQTT broker. The daemon then keeps a local
    table up to date from it:

    \b
      chinwag data add postgresql://reader@db/ward --table stays --every 1d
      chinwag data add mqtt://broker --topic "home/+/power" --name power
    """
    out = get_output()
    if replace and name is None:
        raise click.UsageError("--replace needs --name, the dataset to point at FILE.")
    if not all("=" in entry for entry in entries):
        raise click.UsageError("--map takes THEIRS=OURS or COLUMN:CELL=VALUE.")
    mapping = dict(entry.rsplit("=", 1) for entry in entries)
    if FEED_URL.match(file):
        from .feeds import FeedOptions, add_feed

        if sheet is not None or mapping:
            raise click.UsageError(
                "--sheet and --map do not apply to an address. Add the feed, then: chinwag data add NAME --map …"
            )

        def register(source: str, name: str) -> None:
            out.print_info(*_register(out.home, source, name, replace, {}).notes)

        add_feed(
            out, file, name, FeedOptions(**feed_options), is_replaced=replace, register=register
        )
        return
    for option, value in feed_options.items():
        if value not in (None, ()):
            raise click.UsageError(
                f"--{option.replace('_', '-')} needs the address of a database or an MQTT broker instead of a file."
            )
    source = resolve_storable_source(select_sheet(out, file, sheet) or file)
    _announce_edit(out, source, mapping)
    with out.busy(f"reading {Path(source).name}"):
        result = _register(out.home, source, name, replace, mapping)
    dataset = result.dataset
    summary = f"The dataset {out.strong(dataset.name)} reads {dataset.source}: {plural(result.rows, 'row')}."
    out.print_result(unwrap_response(result), summary, *_format_mapping(dataset), *result.notes)
    out.print_info(*describe_unread_media(source))
    warn_of_readers(out, mapping)
    if replace:
        _print_replacement_notes(out, dataset.used_by)
    out.next(shlex.join(["chinwag", "data", "check", dataset.name]), "to see how it is read")


def _announce_edit(out: CommandOutput, source: str, mapping: dict[str, str]) -> None:
    """Name the work that follows an answer about a dataset, and ask before it is changed."""
    from ...home.datasets import DatasetRegistry
    from ...tabular.io.reading import ANSWER_OPTIONS
    from ...tabular.io.source_spec import Source

    has_options = not Source.parse(source).layout.keys().isdisjoint(["encoding", *ANSWER_OPTIONS])
    dataset = DatasetRegistry(out.home).find(source)
    if dataset is None or not (has_options or any(":" in key for key in mapping)):
        return
    control = Control.find(out.home)
    work = "Any accepted work on this dataset"
    if control is not None:
        listed = routes.DATASETS.call(control, timeout_s=READ_TIMEOUT_S).datasets
        uses = [use for each in listed if each.id == dataset.id for use in each.used_by]
        work = ", ".join(use.name for use in uses)
    if not work:
        return
    out.note(
        f"{work} will follow this answer, unless its own mapping differs. If the answer "
        "changes rows that were shared, that counts as an edit."
    )
    if out.is_terminal and control is not None:
        click.confirm("Go on?", default=True, abort=True, err=True)


def _print_replacement_notes(out: CommandOutput, uses: list[DatasetReader]) -> None:
    """Name the activities that do not use a dataset's new file at once."""
    from ..activity_handlers import HANDLERS

    names_by_note: dict[str, list[str]] = {}
    for use in uses:
        note = HANDLERS[use.kind].replacement_note
        if note is not None:
            names_by_note.setdefault(note, []).append(use.name)
    for note, names in names_by_note.items():
        out.print_info(f"{note}: {', '.join(names)}.")


@click.command("list", cls=Command, short_help="List the datasets and what uses them.")
def list_datasets() -> None:
    """List this device's datasets with their files, their saved mappings and the tasks and studies
    that read them.
    """
    out = get_output()
    control = Control.find(out.home)
    if control is None:
        datasets = _describe_offline(out.home)
    else:
        datasets = routes.DATASETS.call(control, timeout_s=READ_TIMEOUT_S).datasets
    lines = []
    entries = []
    for dataset in datasets:
        entry = unwrap_response(dataset)
        entries.append(entry)
        lines.append(
            f"{out.strong(dataset.name)}{' (default)' if dataset.is_default else ''}   {dataset.source}"
        )
        feed = _find_feed(out.home, dataset.source)
        if feed is not None:
            status = _describe_feed(control, feed, dataset.name)
            entry["feed"] = unwrap_response(status)
            lines += format_feed(out, status, "feed      ", time.time())
            lines += _format_encoder(feed)
        if dataset.used_by:
            lines.append(f"  used by   {', '.join(use.name for use in dataset.used_by)}")
        lines += _format_mapping(dataset)
        if dataset.split_by or dataset.split_time:
            lines.append(
                f"  split by  {', '.join(filter(None, [dataset.split_by, dataset.split_time]))}"
            )
        if dataset.shares_budget_with:
            lines.append(
                f"  budget    shared with {dataset.shares_budget_with}, whose rows it repeats"
            )
    out.print_result({"datasets": entries}, *(lines or ["There are no datasets."]))
    if not datasets:
        out.next("chinwag data add FILE")
    elif control is None:
        out.next("chinwag start", "to see which tasks and studies use them")


@click.command(
    cls=Command, short_help="Update a dataset from its database or folder, or repair its feed."
)
@click.argument("name")
@click.option("--new-password", is_flag=True, help="Replace the stored password.")
@password_file_option
@click.option(
    "--new-columns",
    is_flag=True,
    help="Accept the columns and types that the database now returns.",
)
def refresh(name: str, new_password: bool, password_file: str | None, new_columns: bool) -> None:
    """Copy the rows of the dataset NAME from its database now. For an MQTT feed, test the
    connection. For pictures, sounds and text, encode the new examples, try the unreadable ones
    again, and name all that are skipped.

    If this fails, the table and the stored password stay as they are.
    """
    from .feeds import refresh_feed

    refresh_feed(
        get_output(),
        name,
        password_file,
        has_new_password=new_password,
        has_new_columns=new_columns,
    )


@click.command(cls=Command, short_help="Remove a dataset from the list.")
@click.argument("name")
@yes_option
def remove(name: str, is_sure: bool) -> None:
    """Remove the dataset NAME, which no task or study may still use, and forget its mapping.

    Your own file stays where it is. A copy that was uploaded in the web page or stored by an
    estimator is deleted, and so are a feed's table and password. The dataset's spent privacy budget
    still counts if the file is added again.
    """
    from ..tasks.display import require_consent

    out = get_output()
    control = Control.of(out.home)
    datasets = routes.DATASETS.call(control, timeout_s=READ_TIMEOUT_S).datasets
    dataset = next((each for each in datasets if name in (each.name, each.id)), None)
    if dataset is None:
        raise ControlError(f"There is no dataset {name!r}.", "chinwag data list", Exit.USAGE)
    is_stored = dataset.is_copy or dataset.is_frame
    if is_stored and not dataset.used_by:
        require_consent(out, is_sure, f"Delete the stored copy of {dataset.label}?")
    if dataset.is_fed and not dataset.used_by:
        require_consent(
            out,
            is_sure,
            f"Stop the feed of {dataset.name} and delete the rows that it has collected?",
        )
    result = routes.REMOVE_DATASET.call(control, dataset.id)
    file = "Its stored copy was deleted." if is_stored else "Its file was not touched."
    if dataset.is_fed:
        file = "Its feed was stopped, and its table and password were deleted."
    out.print_result(unwrap_response(result), f"Removed {dataset.name}. {file}")


def _find_feed(home: Path, source: str) -> Feed | None:
    """Return the feed that writes a dataset's file, or None. A device without feeds does not load
    their code.
    """
    from ...home.datasets import FEEDS_FOLDER

    if not (home / FEEDS_FOLDER).is_dir():
        return None
    from ...feeds.storage import find_feed

    return find_feed(home, source)


def _describe_feed(control: Control | None, feed: Feed, name: str) -> FeedStatus:
    """Return a feed's status from the daemon, or else as it was last stored."""
    from ...feeds.storage import describe_feed

    if control is not None:
        for status in routes.STATUS.call(control).feeds or ():
            if status.source == str(feed.table):
                return status
    fields = describe_feed(feed, name, feed.load_settings(), feed.load_state())
    stored: FeedStatus = view_response(fields)
    return stored


def _register(
    home: Path, source: str, name: str | None, replace: bool, mapping: dict[str, str]
) -> DatasetAdded:
    """Add a file as a dataset, through the daemon if it is running."""

    control = Control.find(home)
    if control is None:
        return _add_offline(home, source, name, replace, mapping)
    body = {"source": source, "name": name, "replace": replace, "map": mapping}
    return routes.ADD_DATASET.call(control, body=body)


def _add_offline(
    home: Path, source: str, name: str | None, replace: bool, mapping: dict[str, str]
) -> DatasetAdded:
    from ...worker.dataset_registration import add_dataset

    _describe_offline(home)  # --replace may name a dataset that only config.toml knows so far.
    result = add_dataset(home, source, name, replace=replace, mapping=mapping)
    dataset = next(each for each in _describe_offline(home) if each.id == result.id)
    fields = {"dataset": dataset, "rows": result.rows, "notes": result.notes}
    added: DatasetAdded = view_response(fields)
    return added


def _describe_offline(path: Path) -> list[DatasetSummary]:
    """Describe the datasets without the daemon, after registering the files that config.toml
    names.
    """
    from ...daemon.dataset_catalog import describe_datasets
    from ...home.config import Home, load_config
    from ...home.datasets import DatasetRegistry, find_by_source
    from ...worker.dataset_registration import register_sources

    home = Home(path)
    config = load_config(home)
    registry = DatasetRegistry(path)
    sources = [config.rows.source, *(table.source for table in config.tasks.values())]
    known = registry.load()
    register_sources(
        path, [source for source in sources if source and find_by_source(known, source) is None]
    )
    descriptions = describe_datasets(home, registry.load(), config.rows.source, [])
    datasets: list[DatasetSummary] = view_response(descriptions)
    return datasets


def _format_encoder(feed: Feed) -> list[str]:
    from ...feeds.storage import MediaSettings

    try:
        settings = feed.load_settings()
    except ControlError:
        return []  # The feed's status reports that.
    if not isinstance(settings, MediaSettings):
        return []
    return [f"  encoder   {settings.embedding.encoder} in {settings.encoder_folder}"]


def _format_mapping(dataset: DatasetSummary) -> list[str]:
    entries = ", ".join(f"{key}={value}" for key, value in dataset.map.items())
    lines = [f"  mapping   {entries}"] if entries else []
    if dataset.withheld:
        lines.append(f"  withheld  {', '.join(dataset.withheld)}")
    return lines
