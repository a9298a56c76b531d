"""The first step of `task new` and `task accept` for pictures, sounds and text.

It encodes the examples, and rewrites the command's options so that they name the table of vectors.
The command then goes on as for any table.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click
import msgspec

from protocol.model_registry import KINDS

from ...client import routes
from ...client.sources import resolve_storable_source
from ...feeds.media_datasets import EncodedDataset, create_embedding
from ...feeds.media_sources import CURRENT_LAYOUT, choose_layout, find_media_settings
from ...feeds.storage import MediaSettings
from ...learning.embeddings import NOUNS, Embedding, Medium, parse_embedding
from ...learning.errors import DataError
from ...learning.unfamiliar_inputs import describe_background_advice
from ...local_api.api_client import Control
from ...media.encoder_files import DEFAULT_ENCODERS
from ...media.examples import Example, detect_medium, find_subfolder, list_folder, list_texts
from ...media.label_tables import LabelTable, find_label_table, list_labelled_files
from ...tabular.io.cells.label_text import find_spelling
from ...tabular.io.table import read_table
from ...tabular.mapping.class_label_mapping import NO, YES
from ...tabular.profiling.column_profile import MAX_INTEGER_CLASSES
from ...tabular.profiling.column_types import CATEGORY
from ...terminal.output import CommandOutput
from ...text.cell_text import parse_float
from ...text.errors import ControlError, Exit
from ...text.formatting import escape_unprintable
from ...worker.media_split import FOLDER_COLUMN
from ..datasets.media import choose_encoder, encode_dataset, obtain_task_encoder
from .evaluation_options import get_evaluation_fields
from .option_records import AcceptOptions, JoinOptions, NewOptions

if TYPE_CHECKING:
    from ...schemas.responses import Task


FOLDER_TARGET: Final = "class"
"""The name of the target whose labels are the names of subfolders."""

TABLE_OPTIONS: Final = (
    "drop", "define", "where", "keep", "units", "ranges", "parts", "has_gaps", "forecast",
    "optional_columns", "texts",
)  # fmt: skip
"""The parameters of `task new` that refer to columns which a table of vectors does not have."""


@dataclass(frozen=True, slots=True)
class MediaChoice[Options: JoinOptions]:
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
    """A folder with one subfolder per class, or a table with texts in `text_column` or the names of
    files in `file_column`.
    """

    source: str
    medium: Medium
    text_column: str | None
    target: str
    file_column: str | None = None

    @property
    def is_table(self) -> bool:
        return self.text_column is not None or self.file_column is not None

    def list_examples(self) -> list[Example]:
        """Raise an error for an unusable source, before anything is downloaded or stored."""
        if self.text_column is not None:
            return list_texts(self.source, self.text_column, self.target).examples
        if self.file_column is not None:
            listing = list_labelled_files(self.source, self.file_column, self.target, self.medium)
            return listing.examples
        if Path(self.source).is_file():
            raise ControlError(
                f"The task learns from {NOUNS[self.medium]}s, and {self.source} names none.",
                "give --data a folder with one subfolder per class, or a table of file names",
                Exit.SCHEMA,
            )
        return list_folder(Path(self.source), self.medium).examples

    def check(self) -> None:
        """Raise an error unless the examples can be listed, and split as the options say."""
        examples = self.list_examples()
        if not get_evaluation_fields().get("split_by"):
            return
        if self.text_column is not None:
            raise click.UsageError("--split-by does not apply to a task with a table of texts.")
        folders = {find_subfolder(each, is_in_class=not self.is_table) for each in examples}
        if len(folders) < 2:
            raise DataError(
                f"--split-by {FOLDER_COLUMN} needs at least two subfolders in {self.source}.",
                "arrange the files as CLASS/VISIT/FILE, with the same name for a visit in each class",
            )


def prepare_new_task(
    out: CommandOutput, source: str, chosen: NewOptions
) -> MediaChoice[NewOptions]:
    """Encode the examples of a new task. The options for an ordinary table stay as they are."""
    chosen, source = _expand_dataset(out, source, chosen)
    examples = _find_examples(out, source, chosen)
    if examples is None:
        return MediaChoice(chosen)
    medium = examples.medium
    target = examples.target
    _reject_table_options(chosen, medium)
    examples.check()
    folder, name = choose_encoder(out, chosen.encoder, medium, is_sure=chosen.is_sure)
    embedding = create_embedding(folder, name, medium, examples.text_column)
    _check_names(embedding)
    choice = _encode(out, examples, embedding, folder, chosen)
    training = choice.datasets[0]
    if advice := describe_background_advice(medium, training.update.classes):
        out.print_info(advice)
    names = read_table(training.feed.table).names
    n_features = names.index(target)
    kinds = dict.fromkeys(names[:n_features], "number")
    model = chosen.model or _choose_model(training, dict(chosen.kinds).get(target))
    if KINDS[model].does == "classifies":
        kinds[target] = CATEGORY
    alpha = chosen.alpha
    if alpha is None and model in ("ridge", "ridge-classifier"):
        alpha = 0.0  # The penalty is then chosen from the data.
    options = replace(
        choice.options,
        target=(target,),
        kinds=tuple(kinds.items()),
        drop=tuple(names[n_features + 1 :]),
        model=model,
        alpha=alpha,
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
    examples = _Examples(source, medium, text_column, target)
    if text_column is None and (known is None or known.file_column is not None):
        examples = _attach_label_table(examples, is_target_given=card.target in mapping)
    if medium == "text" and not examples.is_table and detect_medium(Path(source)) is None:
        examples = replace(examples, text_column=embedding.text_column or "text")
    target = examples.target
    examples.check()
    folder = obtain_task_encoder(out, embedding, chosen.encoder, is_sure=chosen.is_sure)
    choice = _encode(out, examples, embedding, folder, chosen)
    entries = [entry for entry in chosen.texts if not entry.startswith(f"{embedding.text_column}=")]
    if target != card.target and card.target not in mapping:
        entries.append(f"{card.target}={target}")
    propose = chosen.propose
    labels = [*card.classes, *choice.datasets[0].update.classes]
    is_coded = examples.is_table and _are_codes(labels)
    if propose is None and card.accepts_proposals and not is_coded:
        propose = True
    for label in choice.datasets[0].update.classes:
        spelling = find_spelling(label, card.classes)
        if spelling not in (None, label) and f"{card.target}:{label}" not in mapping:
            out.print_info(escape_unprintable(f"{label} counts as the task's class {spelling}."))
    options = replace(choice.options, texts=tuple(entries), propose=propose)
    return MediaChoice(options, choice.datasets)


def _attach_label_table(examples: _Examples, *, is_target_given: bool = False) -> _Examples:
    """Return the examples with their labels from a table that names their files, if there is one.

    Subfolders that tell those files apart are the classes, unless the table has the target.
    """
    table = find_label_table(examples.source)
    if table is None or table.medium != examples.medium:
        return examples
    if not table.gives_labels(examples.source, examples.target):
        return examples
    target = table.find_column(examples.target)
    if target is None and not is_target_given:
        target = table.guess_target(f"add --map {examples.target}=COLUMN")
    return _Examples(table.source, table.medium, None, target or examples.target, table.file_column)


def _are_codes(labels: Iterable[str]) -> bool:
    """Return True if some of a table's labels are numbers or answers, such as 1 or "yes".

    Two tables may code the same classes differently, so the usual caution applies to these. Other
    unknown labels are taken for new classes, which is what devices join such a task for.
    """
    return any(parse_float(label) is not None or label.lower() in YES | NO for label in labels)


def _encode[Options: JoinOptions](
    out: CommandOutput,
    examples: _Examples,
    embedding: Embedding,
    encoder_folder: Path,
    chosen: Options,
) -> MediaChoice[Options]:
    """Encode the training examples and those of --test, and point the options at their tables."""
    test = None
    if chosen.test:
        test = replace(examples, source=resolve_storable_source(chosen.test), file_column=None)
        if test.text_column is None:
            test = _attach_label_table(test, is_target_given=True)
        test.list_examples()
    settings = MediaSettings(
        source=examples.source,
        target=examples.target,
        embedding=embedding,
        encoder_folder=str(encoder_folder),
        text_column=examples.text_column,
        file_column=examples.file_column,
        layout=CURRENT_LAYOUT,
    )
    if not get_evaluation_fields().get("split_by"):
        settings = choose_layout(out.home, settings)
    if examples.file_column is not None:
        noun = NOUNS[examples.medium]
        line = f"Learning {examples.target} from the {noun}s that {examples.file_column} names."
        out.print_info(escape_unprintable(line))
    training = encode_dataset(out, settings)
    options = replace(chosen, source=str(training.feed.table), sheet=None)
    if test is None:
        return MediaChoice(options, [training])
    settings = msgspec.structs.replace(
        settings,
        source=test.source,
        file_column=test.file_column,
        training_feed=training.feed.folder.name,
    )
    held_out = encode_dataset(out, settings)
    return MediaChoice(replace(options, test=str(held_out.feed.table)), [training, held_out])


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


def _find_examples(out: CommandOutput, source: str, chosen: NewOptions) -> _Examples | None:
    """Return the examples of a new task, or None if it learns from an ordinary table."""
    table = _choose_label_table(out, source, chosen)
    if table is not None:
        if chosen.target:
            target = table.find_column(chosen.target[0]) or chosen.target[0]
        else:
            target = table.guess_target(out.settings.extend_command("--target", "COLUMN"))
        return _Examples(table.source, table.medium, None, target, table.file_column)
    medium = _find_medium(out, source, chosen)
    if medium is None:
        return None
    return _Examples(source, medium, chosen.text, _choose_target(out, chosen))


def _choose_label_table(out: CommandOutput, source: str, chosen: NewOptions) -> LabelTable | None:
    """Return the table of file names in `source`, unless the owner means its other columns."""
    if chosen.text is not None or chosen.forecast or chosen.define:
        return None
    if chosen.model is not None and not KINDS[chosen.model].has_target:
        return None
    table = find_label_table(source)
    target = chosen.target[0] if chosen.target else ""
    if table is None or not table.gives_labels(source, target):
        return None
    if table.file_column in (*chosen.drop, *chosen.target):
        return None
    is_plain = len(table.other_columns) == 1 or table.file_column == "file_name"
    if is_plain or chosen.encoder is not None:
        return table
    if Path(source).is_dir() and not any(getattr(chosen, name) for name in TABLE_OPTIONS):
        return table
    out.note(
        f"The column {table.file_column} names {NOUNS[table.medium]}s, which are not read. To learn "
        f"from them instead of the other columns, add --encoder {DEFAULT_ENCODERS[table.medium]}."
    )
    return None


def _find_medium(out: CommandOutput, source: str, chosen: NewOptions) -> Medium | None:
    """Return the medium of a new task's examples, or None if it learns from an ordinary table."""
    if chosen.text is not None:
        return "text"
    medium = detect_medium(Path(source))
    if chosen.encoder is None:
        return None if medium is None or _is_table_meant(out, source, chosen) else medium
    if medium is None:
        raise click.UsageError(
            "--encoder needs --text COLUMN, or as --data a folder with one subfolder per class or "
            "a table that names files."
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
    targets = chosen.target or [out.load_config().rows.target or ""]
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
    target = out.load_config().rows.target
    if target is None:
        advice = out.settings.extend_command("--target", "COLUMN")
        raise ControlError("Specify the column to predict.", advice, Exit.USAGE)
    return target


def _choose_model(dataset: EncodedDataset, target_kind: str | None) -> str:
    """Return the default model, which is a regression if a table's labels are amounts."""
    labels = dataset.update.classes
    if target_kind is not None:
        return "ridge" if target_kind == "number" else "lda"
    numbers = [number for number in map(parse_float, labels) if number is not None]
    if len(numbers) < len(labels) or len(labels) <= MAX_INTEGER_CLASSES:
        return "lda"
    # Whole numbers beside file names are usually the codes of classes.
    are_amounts = dataset.settings.file_column and not all(map(float.is_integer, numbers))
    return "ridge" if dataset.settings.text_column or are_amounts else "lda"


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
    if (get_evaluation_fields().get("split_by") or FOLDER_COLUMN) != FOLDER_COLUMN:
        raise click.UsageError(f"With {NOUNS[medium]}s, --split-by takes only `{FOLDER_COLUMN}`.")
    for name in ("split_time", "sample_weight"):
        if get_evaluation_fields().get(name):
            flag = "--" + name.replace("_", "-")
            raise click.UsageError(f"{flag} does not apply to a task with {NOUNS[medium]}s.")
