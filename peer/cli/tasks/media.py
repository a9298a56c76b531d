"""The first step of `task new` and `task accept` for pictures, sounds and text.

It encodes the examples, and rewrites the command's options so that they name the table of vectors.
The command then goes on as for any table.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Final, Generic, TypeVar

import click
import msgspec

from protocol.model_registry import KINDS

from ...client import routes
from ...client.sources import resolve_storable_source
from ...feeds.media_sources import find_media_settings
from ...feeds.storage import MediaSettings
from ...home.config import Home, load_config
from ...learning.embeddings import NOUNS, Embedding, Medium, parse_embedding
from ...learning.errors import DataError
from ...local_api.api_client import Control, ControlError, Exit
from ...media.encoder_files import compute_digest
from ...media.examples import detect_medium, list_folder, list_texts
from ...tabular.io.table import read_table
from ...tabular.mapping.class_label_mapping import NO, YES
from ...tabular.profiling.column_profile import MAX_INTEGER_CLASSES
from ...tabular.profiling.column_types import CATEGORY
from ...terminal.output import CommandOutput
from ...text.cell_text import parse_float
from ..datasets.media import EncodedDataset, choose_encoder, encode_dataset, obtain_task_encoder
from .evaluation_options import get_evaluation_fields
from .option_records import AcceptOptions, JoinOptions, NewOptions

if TYPE_CHECKING:
    from ...web.responses import Task

Options = TypeVar("Options", bound=JoinOptions)

FOLDER_TARGET: Final = "class"
"""The name of the target whose labels are the names of subfolders."""

TABLE_OPTIONS: Final = (
    "drop", "define", "where", "keep", "units", "ranges", "parts", "has_gaps", "forecast",
    "optional_columns", "texts",
)  # fmt: skip
"""The parameters of `task new` that refer to columns which a table of vectors does not have."""


@dataclass(frozen=True, slots=True)
class MediaChoice(Generic[Options]):
    """The options of a command after its examples were encoded, and the resulting datasets."""

    options: Options
    datasets: Sequence[EncodedDataset] = ()

    def register(self, out: CommandOutput, control: Control) -> None:
        """Have the daemon follow the datasets. Call this once the owner has agreed to the task."""
        for dataset in self.datasets:
            dataset.register(out.home)
        if self.datasets:
            routes.RELOAD.call(control)


@dataclass(frozen=True, slots=True)
class _Examples:
    """A folder with one subfolder per class, or a table with texts in `text_column`."""

    source: str
    medium: Medium
    text_column: str | None
    target: str

    def check(self) -> None:
        """Raise an error for an unusable source, before anything is downloaded or stored."""
        if self.text_column is not None:
            list_texts(self.source, self.text_column, self.target)
        elif Path(self.source).is_file():
            raise ControlError(
                f"The task learns from {NOUNS[self.medium]}s, and {self.source} is not a folder.",
                "give --data a folder with one subfolder per class",
                Exit.SCHEMA,
            )
        else:
            list_folder(Path(self.source), self.medium)


def prepare_new_task(
    out: CommandOutput, source: str, chosen: NewOptions
) -> MediaChoice[NewOptions]:
    """Encode the examples of a new task. The options for an ordinary table stay as they are."""
    chosen, source = _expand_dataset(out, source, chosen)
    medium = _find_medium(out, source, chosen)
    if medium is None:
        return MediaChoice(chosen)
    _reject_table_options(chosen, medium)
    target = _choose_target(out, chosen)
    examples = _Examples(source, medium, chosen.text, target)
    examples.check()
    folder, name = choose_encoder(out, chosen.encoder, medium, is_sure=chosen.is_sure)
    embedding = Embedding(medium, name, compute_digest(folder, medium), examples.text_column)
    _check_names(embedding)
    choice = _encode(out, examples, embedding, folder, chosen)
    training = choice.datasets[0]
    kinds = dict.fromkeys(read_table(training.feed.table).names[:-1], "number")
    model = chosen.model or _choose_model(training, dict(chosen.kinds).get(target))
    if KINDS[model].does == "classifies":
        kinds[target] = CATEGORY
    alpha = chosen.alpha
    if alpha is None and model in ("ridge", "ridge-classifier"):
        alpha = 0.0  # The penalty is then chosen from the data.
    options = replace(
        choice.options, target=(target,), kinds=tuple(kinds.items()), model=model, alpha=alpha
    )
    return MediaChoice(options, choice.datasets)


def prepare_acceptance(
    out: CommandOutput, card: Task, source: str | None, chosen: AcceptOptions
) -> MediaChoice[AcceptOptions]:
    """Encode this device's examples for a task whose columns are an embedding."""
    embedding = parse_embedding([column.name for column in card.columns])
    assert embedding is not None
    medium = embedding.medium
    _reject_row_options(medium)
    if source is None:
        raise ControlError(
            f"This device has no {NOUNS[medium]}s for the task {card.name!r} yet.",
            out.settings.extend_command("--data", "FILE" if embedding.text_column else "FOLDER"),
            Exit.SCHEMA,
        )
    mapping = dict(entry.partition("=")[::2] for entry in chosen.texts)
    text_column = chosen.text or mapping.get(embedding.text_column or "")
    target = card.target
    source = resolve_storable_source(source)
    known = find_media_settings(out.home, source)
    if known is not None:
        source = known.source
        text_column = text_column or known.text_column
        target = known.target
    target = mapping.get(card.target, target)
    if text_column is not None and medium != "text":
        raise click.UsageError(f"--text does not apply to a task with {NOUNS[medium]}s.")
    if medium == "text" and text_column is None and detect_medium(Path(source)) is None:
        text_column = embedding.text_column or "text"
    examples = _Examples(source, medium, text_column, target)
    examples.check()
    folder = obtain_task_encoder(out, embedding, chosen.encoder, is_sure=chosen.is_sure)
    choice = _encode(out, examples, embedding, folder, chosen)
    entries = [entry for entry in chosen.texts if not entry.startswith(f"{embedding.text_column}=")]
    if target != card.target and card.target not in mapping:
        entries.append(f"{card.target}={target}")
    propose = chosen.propose
    labels = [*card.classes, *choice.datasets[0].update.classes]
    if propose is None and card.accepts_proposals and not (text_column and _are_codes(labels)):
        propose = True
    options = replace(choice.options, texts=tuple(entries), propose=propose)
    return MediaChoice(options, choice.datasets)


def _are_codes(labels: Iterable[str]) -> bool:
    """Return True if some of a table's labels are numbers or answers, such as 1 or "yes".

    Two tables may code the same classes differently, so the usual caution applies to these. Other
    unknown labels are taken for new classes, which is what devices join such a task for.
    """
    return any(parse_float(label) is not None or label.lower() in YES | NO for label in labels)


def _encode(
    out: CommandOutput,
    examples: _Examples,
    embedding: Embedding,
    encoder_folder: Path,
    chosen: Options,
) -> MediaChoice[Options]:
    """Encode the training examples and those of --test, and point the options at their tables."""
    test_source = chosen.test and resolve_storable_source(chosen.test)
    if test_source:
        replace(examples, source=test_source).check()
    settings = MediaSettings(
        source=examples.source,
        target=examples.target,
        embedding=embedding,
        encoder_folder=str(encoder_folder),
        text_column=examples.text_column,
    )
    training = encode_dataset(out, settings)
    options = replace(chosen, source=str(training.feed.table), sheet=None)
    if not test_source:
        return MediaChoice(options, [training])
    settings = msgspec.structs.replace(
        settings, source=test_source, training_feed=training.feed.folder.name
    )
    test = encode_dataset(out, settings)
    return MediaChoice(replace(options, test=str(test.feed.table)), [training, test])


def _expand_dataset(out: CommandOutput, source: str, chosen: NewOptions) -> tuple[NewOptions, str]:
    """Return the options and the original source, if --data names a dataset of vectors."""
    known = find_media_settings(out.home, source)
    if known is None:
        return chosen, source
    encoder = known.embedding.encoder
    if encoder.startswith("./"):
        encoder = known.encoder_folder
    expanded = replace(
        chosen,
        text=chosen.text or known.text_column,
        encoder=chosen.encoder or encoder,
        target=chosen.target or (known.target,),
    )
    return expanded, known.source


def _find_medium(out: CommandOutput, source: str, chosen: NewOptions) -> Medium | None:
    """Return the medium of a new task's examples, or None if it learns from an ordinary table."""
    if chosen.text is not None:
        return "text"
    medium = detect_medium(Path(source))
    if chosen.encoder is None:
        return None if medium is None or _is_table_meant(out, source, chosen) else medium
    if medium is None:
        raise click.UsageError(
            "--encoder needs --text COLUMN, or a folder with one subfolder per class as --data."
        )
    return medium


def _is_table_meant(out: CommandOutput, source: str, chosen: NewOptions) -> bool:
    """Return True if the options fit the files beside a folder's subfolders, read as one table.

    Otherwise those are sidecar files.
    """
    try:
        names = read_table(source).names
    except DataError:
        return False
    if chosen.forecast or chosen.define:
        return True
    if chosen.model is not None and not KINDS[chosen.model].has_target:
        return True
    targets = chosen.target or [load_config(Home(out.home)).rows.target or ""]
    return targets[0].casefold() in map(str.casefold, names)


def _check_names(embedding: Embedding) -> None:
    [name] = embedding.name_columns(1)
    if len(name.encode()) > 128 or parse_embedding([name]) != embedding:
        raise click.UsageError(
            "The names of the encoder and the text column are too long for a task. Rename the "
            "column, or copy the encoder into a folder."
        )


def _choose_target(out: CommandOutput, chosen: NewOptions) -> str:
    if chosen.target:
        return chosen.target[0]
    if chosen.text is None:
        return FOLDER_TARGET
    target = load_config(Home(out.home)).rows.target
    if target is None:
        advice = out.settings.extend_command("--target", "COLUMN")
        raise ControlError("Specify the column to predict.", advice, Exit.USAGE)
    return target


def _choose_model(dataset: EncodedDataset, target_kind: str | None) -> str:
    """Return the default model, which is a regression if a table's labels are amounts."""
    labels = dataset.update.classes
    if target_kind is not None:
        return "ridge" if target_kind == "number" else "lda"
    is_numeric = all(parse_float(label) is not None for label in labels)
    if dataset.settings.text_column and is_numeric and len(labels) > MAX_INTEGER_CLASSES:
        return "ridge"
    return "lda"


def _reject_table_options(chosen: NewOptions, medium: Medium) -> None:
    noun = NOUNS[medium]
    for parameter in click.get_current_context().command.params:
        if parameter.name in TABLE_OPTIONS and getattr(chosen, parameter.name):
            raise click.UsageError(f"{parameter.opts[0]} does not apply to a task with {noun}s.")
    if len(set(chosen.target)) > 1:
        raise click.UsageError(f"A task with {noun}s has only one --target.")
    if any(column not in chosen.target for column, _ in chosen.kinds):
        raise click.UsageError(f"In a task with {noun}s, --kind applies only to the --target.")
    if chosen.model is not None and not KINDS[chosen.model].has_target:
        raise click.UsageError(f"A task with {noun}s needs a --model that predicts its labels.")
    _reject_row_options(medium)


def _reject_row_options(medium: Medium) -> None:
    for name in ("split_by", "split_time", "sample_weight"):
        if get_evaluation_fields().get(name):
            flag = "--" + name.replace("_", "-")
            raise click.UsageError(f"{flag} does not apply to a task with {NOUNS[medium]}s.")
