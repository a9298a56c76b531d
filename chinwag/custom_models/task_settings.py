"""The settings of a task that a script creates, continues or joins.

Updates go unmasked only if the network has too few devices for masks, or if the script says so.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from peer.client.model_adapters import ModelError
from peer.client.network_view import fetch_network_view
from peer.local_api.api_client import Control
from protocol.custom_models.task_builder import TaskSettings, check_settings, list_settings
from protocol.custom_models.task_definition import CustomTask

from .task_lookup import Reporter

PRIVACY_SETTINGS: Final = (
    "protocol",
    "quorum",
    "colluders",
    "fixed_roster",
    "clip_norm",
    "noise_multiplier",
)
"""The settings in which a script must not differ from an existing task."""

UNMASKED_ADVICE: Final = 'pass protocol="gossip", or --protocol gossip to `chinwag run`'


def needs_masks(home: Path) -> bool:
    """Return True if the members and the open invites can make three devices, or if the owner's
    `default_privacy` demands secure aggregation.
    """
    network = fetch_network_view(Control.of(home), home)
    return network.can_mask or network.default_privacy == "sums"


def choose_settings(home: Path, requested: TaskSettings, rounds: int | None) -> TaskSettings:
    """Return the settings of a new task."""
    settings = requested.copy()
    if rounds is not None:
        settings["rounds"] = rounds
    is_masked = "noise_multiplier" in settings or needs_masks(home)
    settings.setdefault("protocol", "synchronous" if is_masked else "gossip")
    # Outer momentum is no default, because it oscillates with a script's own momentum.
    if settings["protocol"] == "synchronous" and "momentum" in settings:
        settings.setdefault("optimizer", "damped-momentum")
    return settings


def choose_continuation_settings(
    home: Path, task: CustomTask, requested: TaskSettings, rounds: int, completed: int
) -> TaskSettings:
    """Return the settings of a task that adds `rounds` rounds to the `completed` ones of `task`.

    Raises ModelError if it would inherit gossip unasked, although masks have become possible.
    """
    if task.protocol == "gossip" and "protocol" not in requested and needs_masks(home):
        raise ModelError(
            f"The task {task.name!r} sends unmasked updates, and more rounds would too, although "
            f"this network can mask them. To go on unmasked, {UNMASKED_ADVICE}. Otherwise train "
            "under a new name."
        )
    inherited = list_settings(task)
    if not inherited["control_variates"]:
        del inherited["control_variates"]
    settings = check_settings({**inherited, **requested, "earlier_rounds": completed or None})
    settings["rounds"] = rounds
    return settings


def compare_settings(task: CustomTask, requested: TaskSettings, reporter: Reporter) -> None:
    """Report the script's settings that differ from those of the existing task. Raises ModelError
    if one affects privacy.
    """
    for name, value in list_settings(task).items():
        if requested.get(name, value) == value or name in ("rounds", "about"):
            continue
        if name in PRIVACY_SETTINGS:
            raise ModelError(
                f"The task {task.name!r} already exists with {name}={value!r}. Omit the setting, "
                "or choose another name."
            )
        reporter.report(
            f"the existing task has {name}={value!r}, so this script's value is ignored"
        )
