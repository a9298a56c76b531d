"""The choice between the current and the earlier form of a new custom task (SPEC 14.1).

Releases up to 0.6 cannot decode a card with control variates or 8-bit words. A task therefore gets
control variates by default only if no member is known to run such a release. Release 0.7 has
them, but does not wait for its partner in a pair, which gossip without them does.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from protocol.custom_models.task_builder import choose_control_variates
from protocol.wire import OutOfBounds


def is_unpaced_pair(settings: Mapping[str, Any], has_unpaced_member: bool, n_members: int) -> bool:
    """Return True if a task is better off without control variates, because it gossips between two
    devices of which one would not wait for the other. 8-bit words need them nevertheless.
    """
    is_gossip_pair = settings.get("protocol") == "gossip" and n_members == 2
    return is_gossip_pair and has_unpaced_member and settings.get("bits") != 8


def choose_form(
    settings: Mapping[str, Any], outdated: Sequence[str], n_members: int, *, is_default: bool
) -> bool:
    """Return True if a new task with these settings gets control variates.

    `outdated` names the members that lack them. `is_default` is false if the task should have them
    only when the settings say so.

    Raises
    ------
    OutOfBounds
        If the settings ask for something that the form cannot provide.
    """
    requested = settings.get("control_variates")
    upgrade = f"upgrade Chinwag on {', '.join(outdated)}"
    if outdated and requested:
        raise OutOfBounds(f"control variates need a newer release; {upgrade}")
    if outdated and settings.get("bits") == 8:
        raise OutOfBounds(f"8-bit words need a newer release; omit bits, or {upgrade}")
    if requested is None:
        requested = is_default and not outdated and choose_control_variates(settings)
    stops_early = settings.get("target") is not None or settings.get("patience") is not None
    if settings.get("protocol") == "gossip" and stops_early and not requested and n_members > 2:
        remedy = upgrade if outdated else "pass control_variates=True"
        raise OutOfBounds(
            "target and patience need a model that all devices share, which gossip has only with "
            f"control variates; use the synchronous protocol, or {remedy}"
        )
    return bool(requested)
