"""Saving and loading of model files. A file holds arrays and a model card, never executable code.

    safetensors, npz    the model's arrays, with the model card as JSON
    onnx                a float64 graph from rows to predictions (`onnx_tracer.py`)
    skops               the equivalent scikit-learn estimator, without pickle (`to_sklearn.py`)
    lightgbm            boosted trees as LightGBM text, for export only (`lightgbm_text.py`)

`load` restores a bit-identical model from the others: onnx and skops files also embed the arrays
and the card, which other programs ignore. These two formats need the extra of the same name (skops
only for writing).
"""

from __future__ import annotations

import base64
import io
import json
import re
import zipfile
from collections.abc import Callable, Mapping
from dataclasses import fields
from pathlib import Path
from typing import Any, Final

import msgspec
import numpy as np

from protocol.cards.forecasts import Forecast
from protocol.cards.task_definitions import TaskDefinitions
from protocol.cards.task_drafts import draft_task
from protocol.cards.task_record import DEFAULT_COLLUDERS, list_derived_names
from protocol.cards.tasks import Column, Settings, Target, Task, Thresholds
from protocol.model_registry import KINDS, PACKAGE_NAME
from protocol.wire import WireError

from ...text.install_advice import format_install_command
from ..encoded_dataset import InputConventions, NumberConvention
from ..errors import DataError
from ..fitted_models import LOCAL_COLUMNS, REGIONS, Classifier, Model, form_of
from ..input_limits import INPUT_LIMITS, add_own_sides, find_input_limits
from ..pooled_classes import POOLED_CLASSES
from ..stats.alarm_classes import FURTHEST_CLASSES
from ..stats.sufficient_statistics import Floats
from ..unfamiliar_inputs import restore_regions
from ..variants.adapted_models import FORM as ADAPTED_FORM
from ..variants.adapted_models import Adaptation, AdaptedModel, remove_local_columns, select_part
from ..variants.personalized_models import restore_correction
from .category_values import Spellings
from .onnx_tracer import SAMPLE_ROWS, OnnxGraph, gather_labels

CARD: Final = "chinwag"
"""Key of the model card inside a file."""

ARRAYS: Final = "chinwag.safetensors"
"""Key of the embedded arrays in onnx and skops files."""

MAX_FILE_BYTES: Final = 256 * 1024 * 1024
"""Maximum size of a model file to load: four times the largest possible task state."""

MAX_CARD_BYTES: Final = 1024 * 1024
"""Maximum size of a model card. It fits 1,024 columns and 256 classes with names of maximum
length.
"""

Card = Mapping[str, Any]


class MissingExtra(DataError):
    """The file format needs an optional dependency that is not installed."""

    def __init__(self, extra: str) -> None:
        super().__init__(
            f"The format {extra} needs a library that is not installed.",
            format_install_command(extra),
        )


def can_reveal_rows(model: Model) -> bool:
    """Return True if a model is fitted to one device's rows, wholly or in a correction."""
    is_alone = round(model.about.get("peers") or 1) <= 1
    return is_alone or model.about.get("variant", "shared") != "shared"


def prepare_export(model: Model, form: str) -> tuple[Model, str | None]:
    """Return the model that a format can hold, and a warning if it has local columns."""
    names = ", ".join(model.local_columns)
    if not names:
        return model, None
    if form in ("safetensors", "npz"):
        return (
            model,
            f"The file holds this device's values of {names}, which otherwise never leave it.",
        )
    return remove_local_columns(model), f"The format {form} holds the model without {names}."


def serialize_model(
    model: Model, form: str, card: Card, conventions: InputConventions | None = None
) -> bytes:
    """Serialize a model in the given format.

    `model` comes from `prepare_export`, `card` is its description plus any extra metadata, and
    `conventions` are those of the training rows. Raises MissingExtra if the format's library is not
    installed.
    """
    if model.task.forecast is not None and form not in ("safetensors", "npz"):
        raise DataError(
            f"A forecast needs Chinwag to compute its features, so it cannot be written as {form}.",
            "--format safetensors",
        )
    if isinstance(model, AdaptedModel) and form in ("skops", "lightgbm"):
        raise DataError(
            f"The format {form} cannot hold the local adaptation of the auto model.",
            "--format onnx, or --use shared",
        )
    if model.task.package is not None:
        card = {**card, "package": model.task.package}
    spellings = conventions.spellings if conventions is not None else {}
    if conventions is not None and conventions.time_zones:
        card = {**card, "time_zones": dict(conventions.time_zones)}
    if conventions is not None and conventions.date_orders:
        card = {**card, "date_orders": dict(conventions.date_orders)}
    if conventions is not None and conventions.numbers and model.task.epsilon is None:
        confirmed = conventions.own_values.confirmed if conventions.own_values else ()
        numbers = {
            name: each.accept_codes() if name in confirmed else each
            for name, each in conventions.numbers.items()
        }
        card = {**card, "number_formats": numbers}
    own = conventions.own_values if conventions and model.task.epsilon is None else None
    if model.task.forecast is None:
        card = {INPUT_LIMITS: find_input_limits(model, own), **card}
    if sides := add_own_sides(model, own).about.get(FURTHEST_CLASSES):
        card = {**card, FURTHEST_CLASSES: sides}
    if own is not None and own.missing_words:
        card = {**card, "missing_words": dict(own.missing_words)}
    if conventions is not None and conventions.date_ranges and model.task.epsilon is None:
        # The first and last day belong to single rows, so a file that may be passed on gets only
        # their months.
        months = {
            name: " to ".join(day[:-3] for day in text.split(" to "))
            for name, text in conventions.date_ranges.items()
        }
        card = {**card, "date_ranges": months}
    if form == "lightgbm":
        from .lightgbm_text import write_lightgbm

        return write_lightgbm(model, spellings)
    if form == "skops":
        return _write_skops(model, card, spellings)
    return FORMATS[form](model, card)


def list_encoded_inputs(task: Task, form: str) -> list[str]:
    """Return the source columns that another library cannot take as they are from a file in the
    given format.

    The caller must supply their features instead. ONNX takes only numbers, and no library derives
    Chinwag's date features.
    """
    if form == "onnx":
        derived = [
            column for column in task.columns if column.source is not None or column.is_category
        ]
    elif form in ("skops", "lightgbm"):
        derived = [column for column in task.columns if column.part is not None]
    else:
        derived = []
    return list(dict.fromkeys(column.origin for column in derived))


def list_derived_inputs(task: Task) -> list[str]:
    """Return the derived columns among a model's inputs. Chinwag computes them, but another library
    expects them ready-made.
    """
    derived = list_derived_names(task)
    return list(dict.fromkeys(column.origin for column in task.columns if column.origin in derived))


def load(path: Path) -> Model:
    """Load a model file, choosing the format by its suffix. Raises DataError if the file is
    unreadable or malformed.
    """
    if path.suffix == ".lightgbm":
        raise DataError(
            f"Chinwag does not read LightGBM files such as {path}.",
            "chinwag model export TASK -o FILE.safetensors",
        )
    try:
        if path.stat().st_size > MAX_FILE_BYTES:
            raise DataError(f"{path} is larger than any model ({MAX_FILE_BYTES >> 20} MiB).")
        arrays, text = READERS.get(path.suffix, _read_safetensors)(path)
        card = json.loads(text[:MAX_CARD_BYTES])
        _require_package(path, card)
        read_number_formats(card)
        read_missing_words(card)
        return build_model(_build_task(card), card, _select_about(card), arrays)
    except OSError as error:
        raise DataError(
            f"{path} cannot be read: {error.strerror or error}.",
            "check the name and folder of the model file",
        ) from None
    except (
        KeyError,
        TypeError,
        ValueError,
        IndexError,
        AttributeError,
        EOFError,
        zipfile.BadZipFile,
        WireError,
        msgspec.ValidationError,
    ):
        remedy = "chinwag model export TASK -o FILE.safetensors"
        raise DataError(f"{path} is not a model that Chinwag has written.", remedy) from None


def read_missing_words(card: Card) -> dict[str, str]:
    """Return the mapping entries for the words that a model file's training rows had in place of
    numbers. Raises msgspec.ValidationError if they are malformed.
    """
    return msgspec.convert(card.get("missing_words", {}), dict[str, str])


def read_number_formats(card: Card) -> dict[str, NumberConvention]:
    """Return the number formats of a model file's training rows. Raises
    msgspec.ValidationError if they are malformed.
    """
    return msgspec.convert(card.get("number_formats", {}), dict[str, NumberConvention])


def _require_package(path: Path, card: Card) -> None:
    """Import the installed plug-in that a model file needs, or raise DataError if it is missing."""
    package = card.get("package")
    if package is None:
        return
    if not re.fullmatch(PACKAGE_NAME, package):
        raise ValueError("not the name of a package")
    kind = KINDS.get(card["model"])
    if kind is None or kind.package != package:
        raise DataError(
            f"{path} holds a model from the package {package!r}, which is missing or unusable here.",
            "the file supplied that name, so install the package only from a source that you trust",
        )


def _select_about(card: Card) -> dict[str, Any]:
    """Return the entries of a model card that do not define the task."""
    known = (
        "model",
        "form",
        "task",
        "alpha",
        "settings",
        "columns",
        "target",
        "target_range",
        "classes",
        "definitions",
    )
    return {name: value for name, value in card.items() if name not in known}


def build_model(
    task: Task, card: Card, about: dict[str, Any], arrays: Mapping[str, Floats]
) -> Model:
    """Reconstruct a fitted model from the JSON metadata (`card`) and parameter arrays of a model
    file, and check that it can predict.
    """
    if card["form"] == ADAPTED_FORM:
        shared = _build_part(task, card, arrays, "shared")
        base = _build_part(task, card, arrays, "base")
        n_columns = len(about.get(LOCAL_COLUMNS, ()))
        model = Adaptation.restore(shared, base, arrays, n_columns).build_model(about)
    else:
        fill = np.array([c["fill"] for c in card["columns"]], dtype=np.float64)
        model = _instantiate(task, card, about, {**arrays, "fill": fill})
    if task.forecast is None:  # A forecast model checks its own shape.
        # Detect mismatched shapes now rather than at prediction time.
        model.predict(model.build_inputs(np.zeros((1, len(task.columns))), {}))
    return model


def _build_part(task: Task, card: Card, arrays: Mapping[str, Floats], part: str) -> Model:
    """Reconstruct one of the two models inside an adapted one."""
    entry = card["parts"][part]
    return _instantiate(task, entry, _select_about(entry), select_part(arrays, part))


def _instantiate(
    task: Task, card: Card, about: dict[str, Any], arrays: Mapping[str, Floats]
) -> Model:
    form = _model_classes()[card.get("shared_form", card["form"])]
    fill = arrays["fill"]
    about.pop(REGIONS, None)
    about.pop(POOLED_CLASSES, None)
    regions = restore_regions(arrays, len(task.columns))
    if regions is not None:
        about[REGIONS] = regions
    rest = {f.name: arrays[f.name] for f in fields(form) if f.name not in ("task", "fill", "about")}
    if not all(np.isfinite(a).all() for a in (fill, *rest.values())):
        raise ValueError("not finite")
    model: Model = form(
        task,
        fill,
        about,
        **{name: a.astype(bool) if name.startswith("is_") else a for name, a in rest.items()},
    )
    return restore_correction(model, arrays) if "shared_form" in card else model


def _model_classes() -> dict[str, type[Model]]:
    """Return the allowlist of model classes that a model file may instantiate, keyed by the type
    name stored in the file.
    """
    from .. import models  # noqa: F401  (importing defines the Model subclasses)

    classes: list[type[Any]] = [Model]
    for form in classes:
        classes += form.__subclasses__()
    return {form_of(form): form for form in classes}


def _build_task(card: Card) -> Task:
    settings = {name: _restore_tuple(value) for name, value in card["settings"].items()}
    names = {field.name for field in fields(Column)}  # Files from older versions have fewer fields.
    columns = tuple(
        Column(**{name: _restore_tuple(value) for name, value in c.items() if name in names})
        for c in card["columns"]
    )
    target = Target(card["target"], tuple(card["classes"]), *card.get("target_range", ()))
    task_settings = Settings(**settings) if settings else None
    if card.get("privacy") == "sums":
        secagg_options = {"privacy": "sums", "thresholds": Thresholds(1, DEFAULT_COLLUDERS + 2)}
    else:
        secagg_options = {}
    secagg_options |= {"updates": card["updates"]} if card.get("updates") else {}
    definitions = msgspec.convert(card.get("definitions"), TaskDefinitions | None)
    options = {
        "name": card["task"],
        "encoding": "f32",
        "settings": task_settings,
        "definitions": definitions,
        **secagg_options,
    }
    options["forecast"] = Forecast(**card["forecast"]) if "forecast" in card else None
    return draft_task(columns, target, card["model"], float(card["alpha"]), **options)


def _restore_tuple(value: Any) -> Any:
    """Convert a JSON list back to a tuple, leaving other values unchanged."""
    return tuple(value) if isinstance(value, list) else value


# Writers and readers


def list_arrays(model: Model) -> dict[str, Floats]:
    """Return the arrays that a model file holds."""
    arrays = model.arrays()
    if model.regions is not None:
        arrays = arrays | model.regions.arrays()
    return {name: np.array(value, dtype=np.float64, order="C") for name, value in arrays.items()}


def _write_safetensors(model: Model, card: Card) -> bytes:
    from safetensors.numpy import save

    return save(list_arrays(model), metadata={CARD: json.dumps(card, ensure_ascii=False)})


def _read_safetensors(path: Path) -> tuple[dict[str, Floats], str]:
    from safetensors import SafetensorError, safe_open

    try:
        with safe_open(path, "np") as file:
            return {name: file.get_tensor(name) for name in file.keys()}, file.metadata()[CARD]  # noqa: SIM118
    except SafetensorError as error:
        raise ValueError(str(error)) from None


def _write_npz(model: Model, card: Card) -> bytes:
    file = io.BytesIO()
    text = np.frombuffer(json.dumps(card, ensure_ascii=False).encode(), dtype=np.uint8)
    np.savez(file, allow_pickle=False, **list_arrays(model), **{CARD: text})
    return file.getvalue()


def _decode_embedded_arrays(data: bytes) -> dict[str, Floats]:
    """Decode the safetensors data embedded in an onnx or skops file."""
    from safetensors import SafetensorError
    from safetensors.numpy import load

    try:
        return load(data)
    except SafetensorError as error:
        raise ValueError(str(error)) from None


def _check_unpacked_size(archive: zipfile.ZipFile) -> None:
    if sum(entry.file_size for entry in archive.infolist()) > MAX_FILE_BYTES:
        raise ValueError("larger than any model when unpacked")


def _read_npz(path: Path) -> tuple[dict[str, Floats], str]:
    with zipfile.ZipFile(path) as archive:
        _check_unpacked_size(archive)
    with np.load(path, allow_pickle=False) as file:
        return {name: file[name] for name in file.files if name != CARD}, file[
            CARD
        ].tobytes().decode()


def _write_onnx(model: Model, card: Card) -> bytes:
    """Serialize a model as an ONNX graph with the input `rows` (n, d).

    Classifiers output `label` (n,) as strings and `probabilities` (n, K). All other models output
    `output`.
    """
    try:
        import onnx  # noqa: F401
    except ImportError:
        raise MissingExtra("onnx") from None
    graph = OnnxGraph()
    sample = np.linspace(0.0, 1.0, SAMPLE_ROWS * len(model.task.columns)).reshape(SAMPLE_ROWS, -1)
    rows: Any = graph.add_input("rows", sample)
    outputs: dict[str, Any]
    if isinstance(model, Classifier):
        predicted: Any = model.predict(rows)
        outputs = {
            "label": gather_labels(predicted, model.task.target.classes),
            "probabilities": model.predict_proba(rows),
        }
    else:
        outputs = {"output": model.predict(rows)}
    metadata = {
        CARD: json.dumps(card, ensure_ascii=False),
        ARRAYS: base64.b64encode(_write_safetensors(model, card)).decode(),
    }
    content: bytes = graph.build_model({"rows": rows}, outputs, metadata).SerializeToString()
    return content


def _read_onnx(path: Path) -> tuple[dict[str, Floats], str]:
    try:
        import onnx
        from google.protobuf.message import DecodeError
    except ImportError:
        raise MissingExtra("onnx") from None
    try:
        metadata = {
            entry.key: entry.value
            for entry in onnx.load(path, load_external_data=False).metadata_props
        }
    except DecodeError as error:
        raise ValueError(str(error)) from None
    return _decode_embedded_arrays(base64.b64decode(metadata[ARRAYS])), metadata[CARD]


def _write_skops(model: Model, card: Card, spellings: Spellings | None = None) -> bytes:
    try:
        from skops.io import dumps
    except ImportError:
        raise MissingExtra("skops") from None
    from .to_sklearn import as_sklearn

    file = io.BytesIO(dumps(as_sklearn(model, spellings)))
    with zipfile.ZipFile(file, "a") as archive:
        archive.writestr(ARRAYS, _write_safetensors(model, card))
        archive.writestr(CARD, json.dumps(card, ensure_ascii=False))
    return file.getvalue()


def _read_skops(path: Path) -> tuple[dict[str, Floats], str]:
    with zipfile.ZipFile(path) as archive:
        _check_unpacked_size(archive)
        return _decode_embedded_arrays(archive.read(ARRAYS)), archive.read(CARD).decode()


FORMATS: Final[Mapping[str, Callable[[Model, Card], bytes]]] = {
    "safetensors": _write_safetensors,
    "npz": _write_npz,
    "onnx": _write_onnx,
    "skops": _write_skops,
}

EXPORT_FORMATS: Final = (*FORMATS, "lightgbm")
"""All formats that can be written. `load` reads those in FORMATS."""

READERS: Final[Mapping[str, Callable[[Path], tuple[dict[str, Floats], str]]]] = {
    ".safetensors": _read_safetensors,
    ".npz": _read_npz,
    ".onnx": _read_onnx,
    ".skops": _read_skops,
}
"""Reader for each file suffix. A reader returns the arrays and the model card as JSON text."""
