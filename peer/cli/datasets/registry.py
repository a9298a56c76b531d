"""The commands `chinwag data add`, `list` and `remove`, which manage the named datasets."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from ..output import get_output, plural
from ..root_command import Command
from .options import resolve_storable_source, select_sheet, sheet_option

if TYPE_CHECKING:
    from ...api_client import Control


@click.command(cls=Command, short_help="Register a file as a named dataset.")
@click.argument("file")
@click.option("--name", help="Name of the dataset (default: derived from the file name).")
@click.option("--replace", is_flag=True, help="Point the existing dataset --name at FILE. Its tasks, studies and privacy budget follow.")
@click.option("--map", "entries", metavar="THEIRS=OURS", multiple=True, help="Save a mapping entry, as in `chinwag data map`.")
@sheet_option
def add(file: str, name: str | None, replace: bool, entries: tuple[str, ...], sheet: str | None) -> None:
    """Register FILE as a dataset, so that --data can name it. This shares nothing.

    A dataset keeps its privacy budget, its mapping and its split when its file changes. Give a dataset's name as FILE to rename it or to
    edit its mapping. --map THEIRS= with an empty right side deletes an entry.
    """
    from ...api_client import READ_TIMEOUT_S

    out = get_output()
    if replace and name is None:
        raise click.UsageError("--replace needs --name, the dataset to point at FILE.")
    if not all("=" in entry for entry in entries):
        raise click.UsageError("--map takes THEIRS=OURS or COLUMN:CELL=VALUE.")
    mapping = dict(entry.rsplit("=", 1) for entry in entries)
    source = resolve_storable_source(select_sheet(out, file, sheet) or file)
    control = _connect(out.home)
    with out.busy(f"reading {Path(source).name}"):
        if control is None:
            result = _add_offline(out.home, source, name, replace, mapping)
        else:
            result = control.post("/datasets", {"source": source, "name": name, "replace": replace, "map": mapping}, READ_TIMEOUT_S)
    dataset = result["dataset"]
    summary = f"The dataset {out.strong(dataset['name'])} reads {dataset['source']}: {plural(result['rows'], 'row')}."
    out.print_result(result, summary, *_format_mapping(dataset), *result["notes"])
    studies = [use["name"] for use in dataset["used_by"] if use["kind"] == "study"]
    if replace and studies:
        out.print_info(f"These studies use the new rows after their next refresh: {', '.join(studies)}.")
    vertical = [use["name"] for use in dataset["used_by"] if use["kind"] == "vertical"]
    if replace and vertical:
        out.print_info(f"These vertical tasks train on the new rows when their creator runs chinwag task extend: {', '.join(vertical)}.")
    out.next(shlex.join(["chinwag", "data", "check", dataset["name"]]), "to see how it is read")


@click.command("list", cls=Command, short_help="List the datasets and what uses them.")
def list_datasets() -> None:
    """List this device's datasets with their files, their saved mappings and the tasks and studies that read them."""
    from ...api_client import READ_TIMEOUT_S

    out = get_output()
    control = _connect(out.home)
    datasets = _describe_offline(out.home) if control is None else control.get("/datasets", timeout_s=READ_TIMEOUT_S)["datasets"]
    lines = []
    for dataset in datasets:
        lines.append(f"{out.strong(dataset['name'])}{' (default)' if dataset['is_default'] else ''}   {dataset['source']}")
        if dataset["used_by"]:
            lines.append(f"  used by   {', '.join(use['name'] for use in dataset['used_by'])}")
        lines += _format_mapping(dataset)
        if dataset["split_by"] or dataset["split_time"]:
            lines.append(f"  split by  {', '.join(filter(None, [dataset['split_by'], dataset['split_time']]))}")
        if dataset["shares_budget_with"]:
            lines.append(f"  budget    shared with {dataset['shares_budget_with']}, whose rows it repeats")
    out.print_result({"datasets": datasets}, *(lines or ["There are no datasets."]))
    if not datasets:
        out.next("chinwag data add FILE")
    elif control is None:
        out.next("chinwag start", "to see which tasks and studies use them")


@click.command(cls=Command, short_help="Remove a dataset from the list.")
@click.argument("name")
@click.option("--yes", "-y", "is_sure", is_flag=True, help="Do not ask for confirmation.")
def remove(name: str, is_sure: bool) -> None:
    """Remove the dataset NAME, which no task or study may still use, and forget its mapping.

    Your own file stays where it is. A copy that was uploaded in the web page is deleted. The privacy budget that the dataset has spent
    still counts if the file is added again.
    """
    from ...api_client import READ_TIMEOUT_S, Control, ControlError, Exit
    from ..tasks.display import require_consent

    out = get_output()
    control = Control.of(out.home)
    datasets = control.get("/datasets", timeout_s=READ_TIMEOUT_S)["datasets"]
    dataset = next((each for each in datasets if name in (each["name"], each["id"])), None)
    if dataset is None:
        raise ControlError(f"There is no dataset {name!r}.", "chinwag data list", Exit.USAGE)
    if dataset["is_copy"] and not dataset["used_by"]:
        require_consent(out, is_sure, f"Delete the uploaded copy of {dataset['label']}?")
    result = control.post(f"/datasets/{dataset['id']}/remove", timeout_s=READ_TIMEOUT_S)
    file = "Its uploaded copy was deleted." if dataset["is_copy"] else "Its file was not touched."
    out.print_result(result, f"Removed {dataset['name']}. {file}")


def _connect(home: Path) -> Control | None:
    """Return a client of the daemon, or None if the daemon is not running."""
    from ...api_client import Control, ControlError, Exit

    try:
        control = Control.of(home)
    except ControlError as error:
        if error.exit != Exit.NOT_RUNNING:
            raise
        return None
    return control if control.is_answering() else None


def _add_offline(home: Path, source: str, name: str | None, replace: bool, mapping: dict[str, str]) -> dict[str, Any]:
    from ...worker.dataset_registration import add_dataset

    _describe_offline(home)  # --replace may name a dataset that only config.toml knows so far.
    result = add_dataset(home, source, name, replace=replace, mapping=mapping)
    dataset = next(each for each in _describe_offline(home) if each["id"] == result["id"])
    return {"dataset": dataset, "rows": result["rows"], "notes": result["notes"]}


def _describe_offline(path: Path) -> list[dict[str, Any]]:
    """Describe the datasets without the daemon, after registering the files that config.toml names."""
    from ...daemon.dataset_catalog import describe_datasets
    from ...home.config import Home, load_config
    from ...home.datasets import DatasetRegistry, find_by_source
    from ...worker.dataset_registration import register_sources

    home = Home(path)
    config = load_config(home)
    registry = DatasetRegistry(path)
    sources = [config.rows.source, *(table.source for table in config.tasks.values())]
    known = registry.load()
    register_sources(path, [source for source in sources if source and find_by_source(known, source) is None])
    return describe_datasets(home, registry.load(), config.rows.source, [])


def _format_mapping(dataset: dict[str, Any]) -> list[str]:
    entries = ", ".join(f"{key}={value}" for key, value in dataset["map"].items())
    return [f"  mapping   {entries}"] if entries else []
