"""The model that a device serves, with all that a prediction needs, and its stored form.

It holds no training rows. `prediction.py` derives it from them, and `served_answers.py` uses it.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cached_property, lru_cache
from pathlib import Path
from typing import Any, Final, cast

import msgspec
from safetensors.numpy import load, save

from protocol.cards.multi_model_tasks import list_target_tasks
from protocol.cards.tasks import Task

from ..core.model_jobs import InputForm
from ..home.served_files import INDEX, ServedFile, ServedIndex, read_metadata
from ..learning.encoded_dataset import InputConventions, NumberConvention, OwnValues
from ..learning.export.formats import CARD, build_model, list_arrays
from ..learning.fitted_models import Model
from ..learning.stats.sufficient_statistics import Floats
from ..learning.variants.adapted_models import remove_local_columns
from ..tabular.io.source_spec import FileStamp, stat_source
from .predictor import Predictor
from .requests import REPORT_KEY

CONTENTS: Final = "chinwag.contents"
"""Key of the `_Contents` in a file's metadata."""


@dataclass(frozen=True, slots=True, eq=False)
class ServedTarget:
    """The served model of one target, and the model of this device's rows alone (`baseline`).

    The margins bound the errors of both on the test rows of a regression. `imputed_margins` are
    those of the served model without each input. If that is another variant, the margins of the
    shared model follow, because it answers other people's rows. `local_margin` replaces `margin`
    for the rows that are predicted with a local column.
    """

    model: Model
    baseline: Model | None = None
    margin: float | None = None
    baseline_margin: float | None = None
    has_labels: bool = False
    imputed_margins: Mapping[str, float] = field(default_factory=dict)
    shared_margin: float | None = None
    shared_imputed_margins: Mapping[str, float] = field(default_factory=dict)
    local_margin: float | None = None

    @property
    def variant(self) -> str:
        return str(self.model.about.get("variant", "shared"))


@dataclass(frozen=True, eq=False)
class ServedModel:
    """The served models of a task by the index of their target, and the way to read new rows."""

    task: Task
    targets: Mapping[int, ServedTarget]
    form: InputForm
    conventions: InputConventions | None = None
    local_columns: tuple[str, ...] = ()
    """All local columns of the card. An entered row may have them, even if no model reads them."""

    @cached_property
    def public(self) -> ServedModel:
        """The models without their local columns, whose answers may leave this device."""
        targets = {
            index: replace(target, model=remove_local_columns(target.model))
            for index, target in self.targets.items()
        }
        return replace(self, targets=targets)

    @property
    def first(self) -> ServedTarget:
        return self.targets[min(self.targets)]

    @cached_property
    def predictor(self) -> Predictor:
        """The predictor of rows that have the task's column names and units."""
        return self.build_predictor({})

    def build_predictor(self, mapping: Mapping[str, str]) -> Predictor:
        """Return the predictor of a file, which is read with the device's `mapping`."""
        models = [target.model for target in self.targets.values()]
        return Predictor.build(models, self.conventions, mapping)


@lru_cache(maxsize=2)
def replace_shared(served: ServedModel, shared: Model) -> ServedModel:
    """Return a copy that serves the newest shared model of a task with one target. It is cached,
    so that its predictor is built once.
    """
    target = replace(served.first, model=shared)
    if served.first.variant != "shared":
        margins = target.shared_imputed_margins
        target = replace(target, margin=target.shared_margin, imputed_margins=margins)
    return replace(served, targets={0: target})


class _ModelEntry(msgspec.Struct, frozen=True):
    """A model's card and its metadata as JSON, and the prefix of its arrays in the file."""

    card: str
    about: str
    prefix: str


class _TargetEntry(msgspec.Struct, frozen=True):
    model: _ModelEntry
    baseline: _ModelEntry | None
    margin: float | None
    baseline_margin: float | None
    has_labels: bool
    imputed_margins: Mapping[str, float] = {}
    shared_margin: float | None = None
    shared_imputed_margins: Mapping[str, float] = {}
    local_margin: float | None = None


class _Contents(msgspec.Struct, frozen=True):
    targets: dict[int, _TargetEntry]
    form: InputForm
    conventions: InputConventions | None
    numbers: Mapping[str, NumberConvention] = {}
    unlisted: Mapping[str, tuple[str, ...]] = {}
    own_values: OwnValues | None = None
    """The last three fields of the conventions, which a release that predates them would refuse
    there after a rollback.
    """
    furthest_classes: Mapping[str, tuple[int, int]] = {}
    """The last field of the own values, for the same reason."""
    local_columns: tuple[str, ...] = ()


def store_served_model(
    file: ServedFile,
    served: ServedModel,
    index: ServedIndex,
    report: Mapping[str, Any] | None = None,
) -> None:
    """Write a served model to its file, or delete the outdated file if that is impossible.

    The disk may be full, and a plug-in's model may not be restorable from its arrays. Predictions
    then compute the model from the rows.
    """
    try:
        content = _encode(served, index, report)
        _decode(served.task, content)
        file.write(content)
    except OSError, KeyError, TypeError, ValueError:
        with suppress(OSError):
            file.delete()


def read_served_model(file: ServedFile, task: Task) -> ServedModel | None:
    """Return the stored model of a task, or None if it is missing or damaged."""
    try:
        return _read_version(file.path.parents[1], file.task, stat_source(file.path), task)
    except FileNotFoundError:
        return None


@lru_cache(maxsize=2)
def _read_version(home: Path, task_id: bytes, stamp: FileStamp | None, task: Task) -> ServedModel:
    """Read a file once for each `stamp`, because verifying its trees takes a millisecond."""
    found = ServedFile(home, task_id).read()
    if found is None:
        raise FileNotFoundError  # The failure may pass, so it must not be cached.
    return _decode(task, found[1])


def _encode(served: ServedModel, index: ServedIndex, report: Mapping[str, Any] | None) -> bytes:
    arrays: dict[str, Floats] = {}

    def add(model: Model) -> _ModelEntry:
        # The first model has no prefix, so the file is also an ordinary export of it.
        prefix = f"{len(arrays)}/" if arrays else ""
        arrays.update({prefix + name: array for name, array in list_arrays(model).items()})
        about = json.dumps(model.describe_training())
        return _ModelEntry(json.dumps(model.describe()), about, prefix)

    entries = {}
    for number, target in served.targets.items():
        model = add(target.model)
        baseline = None if target.baseline is None else add(target.baseline)
        entries[number] = _TargetEntry(
            model,
            baseline,
            target.margin,
            target.baseline_margin,
            target.has_labels,
            target.imputed_margins,
            target.shared_margin,
            target.shared_imputed_margins,
            target.local_margin,
        )
    conventions = served.conventions or InputConventions({}, {})
    older = cast(InputConventions, conventions[:-3])
    own = conventions.own_values
    contents = _Contents(
        entries,
        served.form,
        older,
        conventions.numbers,
        conventions.unlisted,
        own and cast(OwnValues, own[:-1]),
        own.furthest_classes if own else {},
        served.local_columns,
    )
    metadata = {
        CARD: entries[min(entries)].model.card,
        INDEX: msgspec.json.encode(index, enc_hook=str.__str__).decode(),
        CONTENTS: msgspec.json.encode(contents).decode(),
    }
    if report is not None:
        metadata[REPORT_KEY] = msgspec.json.encode(report).decode()
    return save(arrays, metadata)


def _decode(task: Task, content: bytes) -> ServedModel:
    arrays = load(content)
    contents = msgspec.json.decode(read_metadata(content)[CONTENTS], type=_Contents)
    tasks = list_target_tasks(task) if task.has_submodels else [task]

    def restore(entry: _ModelEntry, number: int) -> Model:
        names = [name for name in arrays if name.startswith(entry.prefix)]
        own = {name.removeprefix(entry.prefix): arrays[name] for name in names}
        about: dict[str, Any] = json.loads(entry.about)
        return build_model(tasks[number], json.loads(entry.card), about, own)

    targets = {}
    for number, entry in contents.targets.items():
        model = restore(entry.model, number)
        baseline = None if entry.baseline is None else restore(entry.baseline, number)
        targets[number] = ServedTarget(
            model,
            baseline,
            entry.margin,
            entry.baseline_margin,
            entry.has_labels,
            entry.imputed_margins,
            entry.shared_margin,
            entry.shared_imputed_margins,
            entry.local_margin,
        )
    own_values = contents.own_values and contents.own_values._replace(
        furthest_classes=contents.furthest_classes
    )
    conventions = contents.conventions and contents.conventions._replace(
        numbers=contents.numbers, unlisted=contents.unlisted, own_values=own_values
    )
    return ServedModel(task, targets, contents.form, conventions, contents.local_columns)
