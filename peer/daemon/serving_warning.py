"""The warning that a device serves a shared model which is clearly worse than its own."""

from __future__ import annotations

import shlex
from typing import Any, Final

from ..text.user_messages import add_hint, join_messages

MIN_SCORE_GAP: Final = 0.02
"""The smallest loss of R², AUC or accuracy that is worth a warning. Many test rows make smaller
ones significant too.
"""

REPLACED_NOTICE: Final = (
    "Until a cluster fits this device, it serves a model that is fitted to its own rows."
)

METRIC_NAMES: Final = {"r2": "R²", "auc": "AUC"}


def add_serving_warning(status: dict[str, Any]) -> dict[str, Any]:
    """Return a task's entry in `GET /status`, with the warning and `is_worse_than_local` if they
    apply.

    If another variant has replaced a cluster's model, `serving` names that one instead.
    """
    assessment = status.get("assessment")
    if assessment and assessment["default"] != "shared" and status["serving"]["use"] == "shared":
        notice = "; ".join(filter(None, (status["notice"], REPLACED_NOTICE)))
        return status | {
            "serving": status["serving"] | {"use": assessment["default"]},
            "notice": notice,
        }
    if not assessment or assessment["versus_local"] != "worse":
        return status
    # A device that lacks classes has an easier task alone, and no test rows to show its gain.
    has_gained_classes = bool(status.get("classes", {}).get("learned_from_others"))
    metric = assessment["metric"]
    shared = assessment["scores"]["shared"][metric]["value"]
    local = assessment["scores"]["local"][metric]["value"]
    if status["serving"]["use"] != "shared" or has_gained_classes:
        return status
    if shared is None or local is None or local - shared < MIN_SCORE_GAP:
        return status
    scores = f"{METRIC_NAMES.get(metric, metric)} {shared:.2f} against {local:.2f}"
    command = shlex.join(["chinwag", "model", "use", status["name"], "best"])
    warning = add_hint(
        f"This device serves the shared model, which is clearly worse on its test rows than its own: {scores}.",
        f"To serve the best one: {command}",
    )
    warnings = filter(None, (status["warning"], warning))
    return status | {"warning": join_messages(*warnings), "is_worse_than_local": True}
