"""The inputs of `chinwag predict` and `evaluate` for a model of pictures, sounds or text."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import chain
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

import click
import numpy as np
from numpy.typing import NDArray

from ...client.models import ExportedModel, StoredModel
from ...feeds.media_sources import attach_label_table, find_media_settings
from ...feeds.storage import Feed, MediaSettings
from ...home.datasets import FEEDS_FOLDER
from ...learning.embeddings import NOUNS, VECTOR_UNITS, Embedding
from ...learning.errors import DataError
from ...learning.fitted_models import Model
from ...learning.unfamiliar_inputs import NONE_OF_THESE
from ...media.examples import (
    Content,
    Skipped,
    describe_skipped,
    expand_folders,
    format_path,
    get_medium,
    locate_column,
)
from ...media.limits import UnreadableError
from ...media.losses import describe_losses
from ...tabular.io.output_format import OutputFormat, choose_output_format, make_unique_name
from ...tabular.io.table import read_table
from ...terminal.output import CommandOutput
from ...worker.file_prediction import format_predictions, list_output_names
from ...worker.predictor import apply_model
from ..datasets.media import load_with_spinner, obtain_task_encoder, show_progress, update_table
from .input_source import open_source
from .input_stream import write_rows
from .long_recordings import suggest_windows

MAX_NAMED_WINDOWS: Final = 20


@dataclass(frozen=True, slots=True)
class _Inputs:
    """Files or the rows of a table, with the cells that the output repeats for each."""

    header: tuple[str, ...]
    rows: Sequence[Sequence[str]]
    names: list[str]
    contents: Sequence[Content]
    style: OutputFormat

    @property
    def sounds(self) -> list[Path | bytes]:
        """The contents for a model of sounds, which are never texts."""
        return [content for content in self.contents if not isinstance(content, str)]


@dataclass(frozen=True, slots=True)
class _PredictionColumns:
    """The columns that a model adds. Only output that `is_for_reader` changes a prediction."""

    model: Model
    style: OutputFormat
    with_probabilities: bool
    is_for_reader: bool

    def list_names(self) -> list[str]:
        names = list_output_names(self.model, self.with_probabilities)
        return [*names, "unfamiliar"] if self.model.task.is_classification else names

    def format(self, vectors: Sequence[NDArray[np.int16]]) -> list[list[str]]:
        X = np.array(vectors) / VECTOR_UNITS
        output = apply_model(self.model, X, np.ones(len(X), dtype=bool), {})
        columns = format_predictions(self.model, output, self.style, self.with_probabilities)
        lines = [list(cells) for cells in zip(*columns, strict=True)]
        if not self.model.task.is_classification:
            return lines
        if self.model.regions is None:
            return [[*cells, ""] for cells in lines]
        for cells, is_unfamiliar in zip(lines, self.model.regions.find_unfamiliar(X), strict=True):
            if is_unfamiliar and self.is_for_reader:
                cells[0] = f"{NONE_OF_THESE} (closest: {cells[0]})"
            cells.append("true" if is_unfamiliar else "false")
        return lines


@dataclass(frozen=True, slots=True)
class MediaModel:
    """A loaded model with its embedding, and the options --text, --encoder and --sheet."""

    out: CommandOutput
    loaded: StoredModel | ExportedModel
    embedding: Embedding
    text_column: str | None
    encoder: str | None
    sheet: str | None

    def predict(
        self,
        files: Sequence[str],
        target: str,
        form: str | None,
        window_s: float | None,
        *,
        with_probabilities: bool,
    ) -> int:
        """Write one line per file, window of a sound or row of a table, and return their number.

        The prediction is empty for an input that cannot be read.
        """
        if self._is_table(files):
            inputs = self._read_table(files[0], target, form)
        else:
            inputs = self._list_files(files, target, form)
        is_for_reader = target == "-" and not self.out.is_json and sys.stdout.isatty()
        columns = _PredictionColumns(
            self.loaded.model, inputs.style, with_probabilities, is_for_reader
        )
        if window_s is not None:
            header = ["file", "start", *columns.list_names()]
            lines = self._predict_windows(inputs, window_s, columns)
            # An error should come before the header, as it does without windows.
            first = next(lines)
            header = [inputs.style.text(name) for name in header]
            return write_rows(
                self.out, target, header, chain([first], lines), inputs.style, origins=files
            )

        vectors, skipped = self._encode(inputs)
        if not vectors:
            raise DataError(f"{skipped[0]}." if skipped else "There is nothing to predict.")
        added = columns.list_names()
        predictions = dict(zip(vectors, columns.format(list(vectors.values())), strict=True))
        if self.embedding.medium == "sound":
            self._suggest_windows(inputs)
        for line in describe_skipped(skipped):
            self.out.note(line)
        header = [*inputs.header, *(make_unique_name(name, inputs.header) for name in added)]
        rows = (
            [*map(inputs.style.text, row), *predictions.get(index, [""] * len(added))]
            for index, row in enumerate(inputs.rows)
        )
        header = [inputs.style.text(name) for name in header]
        return write_rows(self.out, target, header, rows, inputs.style, origins=files)

    def _predict_windows(
        self, inputs: _Inputs, window_s: float, columns: _PredictionColumns
    ) -> Iterator[list[str]]:
        """Yield the line of each window as soon as it is known."""
        encoder = load_with_spinner(self.out, self._obtain_encoder(), self.embedding)
        from ...media.sound_windows import read_windows

        empty = [""] * len(columns.list_names())
        skipped = []
        for name, content in zip(inputs.names, inputs.sounds, strict=True):
            cell = inputs.style.text(name)
            try:
                for window in read_windows(content, window_s):
                    start = inputs.style.number(f"{round(window.start_s, 3):.10g}")
                    [result] = encoder.encode([window.content])
                    if result.vector is None:
                        skipped.append(Skipped(f"{name} at {start} s", result.problem))
                        yield [cell, start, *empty]
                    else:
                        yield [cell, start, *columns.format([result.vector])[0]]
            except UnreadableError as error:
                if len(inputs.names) == 1:
                    raise DataError(f"{name} {error}.") from None
                skipped.append(Skipped(name, str(error)))
                yield [cell, "", *empty]
        for line in describe_skipped(skipped, MAX_NAMED_WINDOWS):
            self.out.note(line)

    def _suggest_windows(self, inputs: _Inputs) -> None:
        own = self._find_own_settings()
        folder = None if own is None else Path(own.source)
        note = suggest_windows(inputs.names, inputs.sounds, folder)
        if note is not None:
            self.out.note(note)

    def _find_own_settings(self) -> MediaSettings | None:
        """Return the settings of this device's dataset for the model, if it has one."""
        if isinstance(self.loaded, StoredModel) and self.loaded.table.source:
            return find_media_settings(self.out.home, self.loaded.table.source)
        return None

    @contextmanager
    def open_labelled(self, file: str) -> Iterator[str]:
        """Yield a temporary table with the vectors and labels of a folder or a table of texts."""
        target = self.loaded.task.target.name
        text_column = self._choose_text_column() if self._is_table([file]) else None
        if text_column is None:
            self._reject_table_options()
        with open_source(file, self.sheet) as source, TemporaryDirectory(prefix="chinwag-") as root:
            settings = MediaSettings(
                source=source,
                target=self.loaded.mapping.get(target, target),
                embedding=self.embedding,
                encoder_folder=str(self._obtain_encoder()),
                text_column=text_column,
            )
            feed = Feed(Path(root) / FEEDS_FOLDER / "media-examples")
            feed.create_folder()
            update_table(self.out, feed, attach_label_table(settings))
            yield str(feed.table)

    def _is_table(self, files: Sequence[str]) -> bool:
        if self.embedding.medium != "text" or len(files) > 1:
            return False
        if self.text_column is not None or self.sheet is not None:
            return True
        path = Path(files[0])
        return not path.is_dir() and get_medium(path) != "text"

    def _choose_text_column(self) -> str:
        """Return the column that --text names, or else this device's or the author's."""
        own = self._find_own_settings()
        own_column = None if own is None else own.text_column
        return self.text_column or own_column or self.embedding.text_column or "text"

    def _read_table(self, file: str, target: str, form: str | None) -> _Inputs:
        column = self._choose_text_column()
        with open_source(file, self.sheet) as source:
            table = read_table(source, only_column=column)
            index = locate_column(table, column, "name the column with --text COLUMN")
            rows: list[tuple[str, ...]] = []
            names = []
            for block in table.blocks():
                rows += zip(*block.columns, strict=True)
                names += [table.describe_line(line) for line in block.lines]
            style = choose_output_format(table, target, form, *self.loaded.task.target.classes)
        return _Inputs(table.names, rows, names, [row[index] for row in rows], style)

    def _list_files(self, files: Sequence[str], target: str, form: str | None) -> _Inputs:
        self._reject_table_options()
        if form == "file":
            raise click.UsageError("--form file applies only to a table.")
        style = OutputFormat(is_safe=form is None and target != "-")
        if list(files) == ["-"]:
            content = sys.stdin.buffer.read()
            return _Inputs(("file",), [["-"]], ["Standard input"], [content], style)
        for file in files:
            if not Path(file).exists():
                raise DataError(f"{file} does not exist.")
        paths = expand_folders([Path(file) for file in files], self.embedding.medium)
        names = [format_path(path) for path in paths]
        return _Inputs(("file",), [[name] for name in names], names, paths, style)

    def _reject_table_options(self) -> None:
        if self.text_column is not None or self.sheet is not None:
            noun = NOUNS[self.embedding.medium]
            raise click.UsageError(
                f"--text and the options for sheets apply to one table, not to files of {noun}s."
            )

    def _obtain_encoder(self) -> Path:
        return obtain_task_encoder(self.out, self.embedding, self.encoder, is_sure=False)

    def _encode(self, inputs: _Inputs) -> tuple[dict[int, NDArray[np.int16]], list[Skipped]]:
        """Return the vectors of the readable inputs by their index, and the others."""
        encoder = load_with_spinner(self.out, self._obtain_encoder(), self.embedding)
        vectors = {}
        skipped = []
        losses = []
        with show_progress(self.out, self.embedding.medium) as on_progress:
            for done, result in enumerate(encoder.encode(inputs.contents), start=1):
                on_progress(done, len(inputs.contents))
                if result.vector is None:
                    skipped.append(Skipped(inputs.names[result.index], result.problem))
                    continue
                vectors[result.index] = result.vector
                if result.problem:
                    losses.append(Skipped(inputs.names[result.index], result.problem))
        for line in describe_losses(losses, self.embedding.medium):
            self.out.note(line)
        return vectors, skipped
