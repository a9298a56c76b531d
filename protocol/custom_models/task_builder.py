"""Construction of a custom task from the settings that its author chose, with defaults for the
rest.
"""

from __future__ import annotations

import difflib
from collections.abc import Mapping, Sequence
from dataclasses import asdict
from typing import Any, Final

from ..cards.task_record import DEFAULT_COLLUDERS
from ..cards.tasks import Column, Target, Thresholds
from ..wire import OutOfBounds
from .messages import CUSTOM
from .task_definition import CustomTask, RoundSettings, SharedTensor, compute_min_quorum

SETTING_TYPES: Final[Mapping[str, type]] = {
    **dict.fromkeys(("about", "protocol", "weighting", "optimizer", "monitor", "mode"), str),
    **dict.fromkeys(
        (
            "rounds",
            "quorum",
            "min_devices",
            "min_examples",
            "colluders",
            "attackers",
            "bits",
            "patience",
        ),
        int,
    ),
    **dict.fromkeys(
        ("deadline", "fraction", "learning_rate", "momentum", "decay", "target"), float
    ),
    **dict.fromkeys(("clip_norm", "noise_multiplier"), float),
    "earlier_rounds": int,
    "fixed_roster": bool,
    "control_variates": bool,
}

SMALL_MODEL_SIZE: Final = 100_000
"""The number of values below which 32-bit words are the default, because halving the traffic would
not be noticed.
"""

MINIMIZED_METRICS: Final = ("loss", "err", "mse", "mae", "nll", "entropy", "perplexity")
"""A monitored metric is minimized by default if its name contains one of these."""


def check_settings(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Validate the names and types of a user-defined model's training settings, and return those
    that are not None. Raises OutOfBounds.
    """
    checked = {}
    for name, value in settings.items():
        if (kind := SETTING_TYPES.get(name)) is None:
            similar = difflib.get_close_matches(name, SETTING_TYPES, 1) or sorted(SETTING_TYPES)
            raise OutOfBounds(f"there is no setting {name!r}; try {', '.join(similar)}")
        if value is None:
            continue
        if not isinstance(value, (int, float) if kind is float else kind):
            raise OutOfBounds(f"{name} must be of type {kind.__name__}, not {value!r}")
        checked[name] = kind(value)
    return checked


def list_settings(task: CustomTask) -> dict[str, Any]:
    """Return the settings from which `draft_custom_task` would build the same task."""
    thresholds = {
        "quorum": task.quorum,
        "colluders": task.thresholds.colluders,
        "min_examples": task.thresholds.min_rows,
    }
    training = asdict(task.training) | {"control_variates": bool(task.training.control_variates)}
    return {"about": task.about, "protocol": task.protocol, **thresholds, **training}


def choose_control_variates(settings: Mapping[str, Any]) -> bool:
    """Return True if control variates suit a task whose settings do not mention them."""
    protocol = settings.get("protocol") or "synchronous"
    if protocol != "synchronous":
        return protocol == "gossip"
    # A fixed roster never lacks a device.
    return settings.get("noise_multiplier") is None and not settings.get("fixed_roster")


def draft_custom_task(
    name: str, tensors: Sequence[SharedTensor], settings: Mapping[str, Any], **fields: Any
) -> CustomTask:
    """Build the unsigned definition of a custom-model task from its tensors and settings, filling
    in defaults. Raises WireError.

    `fields` sets the digests, network, author and creation time, which default to zero. For a
    replicated app, it also sets `app` and `privacy`. `frozen_checksums` goes into a placeholder
    field.
    """
    chosen = check_settings(settings)
    # A card without control variates omits the field, so that earlier releases can decode it.
    has_control_variates = chosen.pop("control_variates", choose_control_variates(chosen))
    chosen["control_variates"] = has_control_variates or None
    about = chosen.pop("about", "")
    protocol = chosen.pop("protocol", "synchronous")
    privacy = fields.pop("privacy", "sums" if protocol == "synchronous" else "open")
    frozen_checksums = fields.pop("frozen_checksums", ())
    colluders = chosen.pop("colluders", DEFAULT_COLLUDERS if privacy == "sums" else None)
    chosen.setdefault("attackers", int(protocol == "robust"))
    quorum = chosen.pop("quorum", compute_min_quorum(colluders, chosen["attackers"]))
    thresholds = Thresholds(
        min_rows=chosen.pop("min_examples", 1), min_peers=quorum, colluders=colluders
    )
    if "noise_multiplier" in chosen:
        chosen.setdefault("weighting", "device")
        chosen.setdefault("bits", 32)
    if protocol == "gossip" and has_control_variates:
        chosen.setdefault("bits", 8)
    is_adam = chosen.setdefault("optimizer", "fedavg") == "fedadam"
    is_minimized = any(word in chosen.get("monitor", "").lower() for word in MINIMIZED_METRICS)
    defaults: dict[str, Any] = {
        "rounds": 10,
        "min_devices": max(quorum, 2),
        "deadline": 120.0,
        "fraction": 1.0,
        "weighting": "device" if protocol == "robust" else "examples",
        "learning_rate": 0.01 if is_adam else 1.0,
        "momentum": 0.9 if is_adam else 0.7,
        "decay": 0.0,
        "bits": 32 if sum(tensor.size for tensor in tensors) < SMALL_MODEL_SIZE else 16,
        "fixed_roster": False,
        "mode": "min" if is_minimized else "max",
    }
    unsigned: dict[str, Any] = dict.fromkeys(
        ("initial", "frozen", "network", "author"), bytes(32)
    ) | {"created": 0}
    return CustomTask(
        name=name,
        about=about,
        columns=(Column(name="tensors", is_gappy=False),),
        target=Target(name="", classes=frozen_checksums),
        model=CUSTOM,
        alpha=0.0,
        protocol=protocol,
        encoding="f32",
        privacy=privacy,
        thresholds=thresholds,
        tensors=tuple(tensors),
        training=RoundSettings(**defaults | chosen),
        **unsigned | fields,
    )
