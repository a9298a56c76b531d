"""Construction of a custom task from the settings that its author chose, with defaults for the
rest.
"""

from __future__ import annotations

import difflib
from collections.abc import Mapping, Sequence
from dataclasses import asdict
from typing import Any, Final, TypedDict, get_type_hints

import msgspec

from ..cards.task_record import DEFAULT_COLLUDERS
from ..cards.tasks import Column, Target, Thresholds
from ..wire import OutOfBounds
from .messages import CUSTOM
from .task_definition import CustomTask, RoundSettings, SharedTensor, compute_min_quorum


class TaskSettings(TypedDict, total=False):
    """The settings that a task's author has chosen; see docs/reference/custom-models.md."""

    about: str
    protocol: str
    rounds: int
    earlier_rounds: int
    quorum: int
    min_devices: int
    min_examples: int
    colluders: int
    attackers: int
    fixed_roster: bool
    deadline: float
    fraction: float
    weighting: str
    optimizer: str
    learning_rate: float
    momentum: float
    decay: float
    control_variates: bool
    bits: int
    monitor: str
    mode: str
    patience: int
    target: float
    clip_norm: float
    noise_multiplier: float


SETTING_TYPES: Final[Mapping[str, type]] = get_type_hints(TaskSettings)

SMALL_MODEL_SIZE: Final = 100_000
"""The number of values below which 32-bit words are the default, because halving the traffic would
not be noticed.
"""

MINIMIZED_METRICS: Final = ("loss", "err", "mse", "mae", "nll", "entropy", "perplexity")
"""A monitored metric is minimized by default if its name contains one of these."""


def check_settings(settings: Mapping[str, Any]) -> TaskSettings:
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
    return msgspec.convert(checked, TaskSettings)


def list_settings(task: CustomTask) -> dict[str, Any]:
    """Return the settings from which `draft_custom_task` would build the same task."""
    thresholds = {
        "quorum": task.quorum,
        "colluders": task.thresholds.colluders,
        "min_examples": task.thresholds.min_rows,
    }
    training = asdict(task.training) | {"control_variates": bool(task.training.control_variates)}
    del training["exact_parts"]
    return {"about": task.about, "protocol": task.protocol, **thresholds, **training}


def choose_control_variates(settings: Mapping[str, Any]) -> bool:
    """Return True if control variates suit a task whose settings do not mention them."""
    protocol = settings.get("protocol") or "synchronous"
    if protocol != "synchronous":
        return protocol == "gossip"
    # A fixed roster never lacks a device.
    return settings.get("noise_multiplier") is None and not settings.get("fixed_roster")


def draft_custom_task(
    name: str,
    tensors: Sequence[SharedTensor],
    settings: Mapping[str, Any],
    *,
    allows_exact_parts: bool = True,
    **fields: Any,
) -> CustomTask:
    """Build the unsigned definition of a custom-model task from its tensors and settings, filling
    in defaults. Raises WireError.

    `fields` sets the digests, network, author and creation time, which default to zero. For a
    replicated app, it also sets `app` and `privacy`. `frozen_checksums` goes into a placeholder
    field. `allows_exact_parts` is false if a member could not decode a card with `exact_parts`.
    """
    chosen = check_settings(settings)
    protocol = chosen.get("protocol", "synchronous")
    privacy = fields.pop("privacy", "sums" if protocol == "synchronous" else "open")
    colluders = chosen.get("colluders", DEFAULT_COLLUDERS if privacy == "sums" else None)
    attackers = chosen.setdefault("attackers", int(protocol == "robust"))
    quorum = chosen.get("quorum", compute_min_quorum(colluders, attackers))
    thresholds = Thresholds(
        min_rows=chosen.get("min_examples", 1), min_peers=quorum, colluders=colluders
    )
    target = Target(name="", classes=fields.pop("frozen_checksums", ()))
    training = _build_round_settings(chosen, protocol, quorum, tensors, allows_exact_parts)
    for digest in ("initial", "frozen", "network", "author"):
        fields.setdefault(digest, bytes(32))
    fields.setdefault("created", 0)
    return CustomTask(
        name=name,
        about=chosen.get("about", ""),
        columns=(Column(name="tensors", is_gappy=False),),
        target=target,
        model=CUSTOM,
        alpha=0.0,
        protocol=protocol,
        encoding="f32",
        privacy=privacy,
        thresholds=thresholds,
        tensors=tuple(tensors),
        training=training,
        **fields,
    )


def _build_round_settings(
    chosen: TaskSettings,
    protocol: str,
    quorum: int,
    tensors: Sequence[SharedTensor],
    allows_exact_parts: bool,
) -> RoundSettings:
    has_control_variates = chosen.get("control_variates", choose_control_variates(chosen))
    can_be_exact = protocol == "gossip" and has_control_variates and allows_exact_parts
    is_private = "noise_multiplier" in chosen
    if is_private or sum(tensor.size for tensor in tensors) < SMALL_MODEL_SIZE:
        bits = 32
    elif can_be_exact:
        bits = 8
    else:
        bits = 16
    bits = chosen.get("bits", bits)
    weighting = "device" if is_private or protocol == "robust" else "examples"
    optimizer = chosen.get("optimizer", "fedavg")
    is_adam = optimizer == "fedadam"
    is_minimized = any(word in chosen.get("monitor", "").lower() for word in MINIMIZED_METRICS)
    return RoundSettings(
        rounds=chosen.get("rounds", 10),
        min_devices=chosen.get("min_devices", max(quorum, 2)),
        deadline=chosen.get("deadline", 120.0),
        fraction=chosen.get("fraction", 1.0),
        weighting=chosen.get("weighting", weighting),
        optimizer=optimizer,
        learning_rate=chosen.get("learning_rate", 0.01 if is_adam else 1.0),
        momentum=chosen.get("momentum", 0.9 if is_adam else 0.7),
        decay=chosen.get("decay", 0.0),
        bits=bits,
        fixed_roster=chosen.get("fixed_roster", False),
        attackers=chosen["attackers"],
        mode=chosen.get("mode", "min" if is_minimized else "max"),
        monitor=chosen.get("monitor"),
        patience=chosen.get("patience"),
        target=chosen.get("target"),
        clip_norm=chosen.get("clip_norm"),
        noise_multiplier=chosen.get("noise_multiplier"),
        earlier_rounds=chosen.get("earlier_rounds"),
        # A card omits these fields unless it needs them, so that earlier releases can decode it.
        control_variates=has_control_variates or None,
        exact_parts=(can_be_exact and bits < 32) or None,
    )
