"""The steps by which commands obtain an encoder, encode a dataset and register it."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

import click
from msgspec.structs import replace

from ...feeds.media_datasets import EncodedDataset, report_write_errors
from ...feeds.media_sources import (
    choose_media_feed,
    list_encoder_folders,
    require_encoder,
)
from ...feeds.media_table import MediaTable, MediaUpdate
from ...feeds.storage import Feed, MediaSettings, describe_feed
from ...learning.embeddings import NOUNS, Embedding, Medium
from ...media import encoder_files
from ...media.examples import describe_skipped
from ...tabular.io.file_validation import source_label
from ...terminal.output import CommandOutput
from ...text.errors import ControlError, Exit
from ...text.formatting import escape_unprintable, format_bytes, plural
from ..tasks.display import require_consent

if TYPE_CHECKING:
    from ...media.encoders import Encoder


def choose_encoder(
    out: CommandOutput, reference: str | None, medium: Medium, *, is_sure: bool
) -> tuple[Path, str]:
    """Return the folder and the name of the encoder that the owner named, or of the default one.

    An encoder that is not on the device is downloaded, if the owner agrees.
    """
    encoder_files.require_media_extra()
    if reference is not None and Path(reference).expanduser().is_dir():
        folder = Path(reference).expanduser().resolve()
        return folder, encoder_files.name_folder(folder)
    name = encoder_files.DEFAULT_ENCODERS[medium] if reference is None else reference
    if not encoder_files.HUB_NAME.fullmatch(name):
        raise click.UsageError(f"--encoder {name} is neither a folder nor a name on the Hub.")
    cached = encoder_files.find_cached(name, medium)
    return cached or _download(out, name, medium, is_sure=is_sure), name


def obtain_task_encoder(
    out: CommandOutput, embedding: Embedding, reference: str | None, *, is_sure: bool
) -> Path:
    """Return the folder of a task's encoder. `reference` is the value of --encoder."""
    encoder_files.require_media_extra()
    medium = embedding.medium
    if reference is not None:
        folder, _ = choose_encoder(out, reference, medium, is_sure=is_sure)
        return require_encoder(out.home, embedding, folder)
    found = encoder_files.find_encoder(embedding, list_encoder_folders(out.home))
    if found is not None:
        return found
    name = embedding.encoder
    downloaded = encoder_files.find_cached(name, medium)
    if downloaded is None:
        is_known = name == encoder_files.DEFAULT_ENCODERS[medium]
        downloaded = _download(out, name, medium, is_sure=is_sure, is_known=is_known)
    return require_encoder(out.home, embedding, downloaded)


def _download(
    out: CommandOutput, name: str, medium: Medium, *, is_sure: bool, is_known: bool = True
) -> Path:
    """Download an encoder with the owner's consent.

    --yes covers only an encoder that the owner knows of, and not one that another device chose.
    """
    size = format_bytes(encoder_files.plan_download(name, medium))
    notice = f"The encoder {name} ({size}) has to be downloaded from the Hugging Face Hub."
    if is_sure and not is_known:
        advice = out.settings.extend_command("--encoder", name)
        raise ControlError(f"{notice} To agree, name it.", advice, Exit.USAGE)
    click.echo(notice, err=True)  # Neither --quiet nor --json may hide what the owner agrees to.
    require_consent(out, is_sure, "Download it?")
    return encoder_files.download_encoder(name, medium)


def load_with_spinner(out: CommandOutput, folder: Path, embedding: Embedding) -> Encoder:
    """Load an encoder, and say so, because it can take several seconds."""
    with out.busy(f"loading {embedding.encoder}"):
        from ...media.encoders import load_encoder

        return load_encoder(folder, embedding)


@contextmanager
def show_progress(out: CommandOutput, medium: Medium) -> Iterator[Callable[[int, int], None]]:
    """Yield a callback for the numbers of encoded and of all examples. It draws a progress bar on a
    terminal, and otherwise prints a line every few seconds.
    """
    message = f"encoding {NOUNS[medium]}s"
    if sys.stderr.isatty() and not out.settings.is_quiet:
        with _draw_progress_bar(out, message) as draw:
            yield draw
        return
    reported_at = time.monotonic()

    def report(done: int, total: int) -> None:
        nonlocal reported_at
        if done == 1:
            reported_at = time.monotonic()
        elif not out.is_json and time.monotonic() > reported_at + 10.0:
            reported_at = time.monotonic()
            out.note(f"{message}: {done:,} of {total:,}")

    yield report


@contextmanager
def _draw_progress_bar(out: CommandOutput, message: str) -> Iterator[Callable[[int, int], None]]:
    from rich.console import Console
    from rich.progress import MofNCompleteColumn, Progress

    console = Console(stderr=True, no_color=not out.has_colour)
    columns = (*Progress.get_default_columns(), MofNCompleteColumn())
    progress = Progress(*columns, console=console, transient=True, redirect_stdout=False)
    bar = progress.add_task(message)

    def draw(done: int, total: int) -> None:
        progress.update(bar, completed=done, total=total)
        progress.start()

    try:
        yield draw
    finally:
        if progress.live.is_started:
            progress.stop()


def encode_dataset(out: CommandOutput, settings: MediaSettings) -> EncodedDataset:
    """Bring the table of vectors for `settings` up to date, and describe it."""
    feed = choose_media_feed(out.home, settings)
    with report_write_errors(feed):
        feed.create_folder()
    return EncodedDataset(feed, settings, update_table(out, feed, settings))


def refresh_media(out: CommandOutput, name: str, feed: Feed, settings: MediaSettings) -> None:
    """Update a media dataset now, try its unreadable files again, and name all that are skipped."""
    folder = require_encoder(out.home, settings.embedding)
    MediaTable(feed, settings).forget_failures()
    update = update_table(out, feed, replace(settings, encoder_folder=str(folder)), max_named=None)
    feed.save_state(update.state)
    out.print_result(
        {
            "feed": describe_feed(feed, name, settings, update.state),
            "encoded": update.n_encoded,
            "skipped": [str(each) for each in update.skipped],
        }
    )


def update_table(
    out: CommandOutput, feed: Feed, settings: MediaSettings, max_named: int | None = 20
) -> MediaUpdate:
    """Encode a feed's new examples, and name up to `max_named` of those that are skipped."""
    embedding = settings.embedding
    folder = Path(settings.encoder_folder)
    with show_progress(out, embedding.medium) as on_progress:
        table = MediaTable(feed, settings)
        update = table.update(lambda: load_with_spinner(out, folder, embedding), on_progress)
    examples = plural(update.state.rows, NOUNS[embedding.medium])
    labels = plural(len(update.classes), "label")
    source = escape_unprintable(source_label(settings.source))
    out.print_info(f"{source}: {examples} with {labels}; {update.n_encoded:,} newly encoded.")
    if update.n_copies:
        out.print_info(f"Copies count once, which leaves out {update.n_copies:,}.")
    if update.n_groups < update.state.rows:
        groups = plural(update.n_groups, "group")
        out.print_info(f"Counting a burst or near copies as one, they form {groups}.")
        if update.n_groups <= len(update.classes) and settings.training_feed is None:
            out.note("Each class is one burst. For a score, add files from another time.")
    for line in describe_skipped(update.skipped, max_named):
        out.note(line)
    if update.state.warning is not None:
        out.note(f"warning: {update.state.warning}")
    return update
