"""The warnings and notices in a task's status about the model that the device serves."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Sequence
from typing import Any, Final

from msgspec.structs import replace

from ..core.events import TaskId
from ..learning.score_fields import MIN_SCORE_GAP, Assessment, compare_scores
from ..status.task_messages import MessageField, add_messages, make_message
from ..status.task_records import ClassCoverage, Served
from ..text.user_messages import add_hint
from .served_models import ServedModels

REPLACED_NOTICE: Final = (
    "Until a cluster fits this device, it serves a model that is fitted to its own rows."
)


def add_serving_warning(status: dict[str, Any]) -> dict[str, Any]:
    """Return a task's entry in `GET /status`, with the warning and `is_worse_than_local` if they
    apply.

    If another variant has replaced a cluster's model, `serving` names that one instead.
    """
    assessment: Assessment | None = status.get("assessment")
    if assessment and assessment.default != "shared" and status["serving"]["use"] == "shared":
        status = _add_message(status, "notice", REPLACED_NOTICE)
        return status | {"serving": status["serving"] | {"use": assessment.default}}
    if assessment and _is_training(status):
        return status | {"assessment": replace(assessment, better=None)}  # The model is not final.
    if not assessment or assessment.versus_local != "worse":
        return status
    # A device that lacks classes has an easier task alone, and no test rows to show its gain.
    classes: ClassCoverage | None = status.get("classes")
    has_gained_classes = classes is not None and bool(classes.learned_from_others)
    metric = assessment.metric
    shared = assessment.scores["shared"][metric].value
    local = assessment.scores["local"][metric].value
    if status["serving"]["use"] != "shared" or has_gained_classes:
        return status
    if shared is None or local is None or local - shared < MIN_SCORE_GAP:
        return status
    scores = compare_scores(metric, shared, local)
    command = shlex.join(["chinwag", "model", "use", status["name"], "auto"])
    warning = add_hint(
        f"This device serves the shared model, which is clearly worse on its test rows than its own: {scores}.",
        f"To serve the best one: {command}",
    )
    status = _add_message(status, "warning", warning)
    return status | {"is_worse_than_local": True}


def add_threshold_warning(status: dict[str, Any], classes: Sequence[str]) -> dict[str, Any]:
    """Return a task's entry in `GET /status`, with a warning if its threshold does not suit its
    `classes`. That follows a new class, an edit of config.toml, or a later task of the same name.
    """
    if status["serving"]["threshold"] == 0.5 or len(classes) < 2:
        return status
    positive = status["serving"].get("positive")
    if len(classes) > 2:
        problem = "The threshold has no effect, because this task has more than two classes."
    elif positive not in (None, *classes):
        problem = f"This task has no class {positive!r}, so the threshold applies to the default positive class."
    else:
        return status
    command = shlex.join(["chinwag", "model", "use", status["name"], "--threshold", "0.5"])
    return _add_message(status, "warning", add_hint(problem, f"To remove it: {command}"))


def add_stored_model_facts(status: dict[str, Any], models: ServedModels) -> dict[str, Any]:
    """Return a task's entry in `GET /status`, with the facts about the served model's columns."""
    task_id = TaskId(bytes.fromhex(status.get("served_id") or status["id"]))
    index = models.get_file(task_id).read_index()
    if index is not None and index.local_columns:
        status = status | {"local_columns": index.local_columns}
    return status | index.importance.describe() if index and index.importance else status


def add_stored_model_notices(
    status: dict[str, Any],
    models: ServedModels,
    advise_network: Callable[[str], dict[str, Any] | None],
) -> dict[str, Any]:
    """Return a task's entry in `GET /status`, with `auto_gain` if that variant would be clearly
    better, or with a notice if the stored model is fitted to rows that cannot be read.

    If local trees help, or the model cannot separate a class, `advise_network` gives the
    `network_advice` for the task's id.
    """
    assessment: Assessment | None = status.get("assessment")
    hidden = None if assessment is None else assessment.hidden_class
    if hidden and hidden.model and (advice := advise_network(status["id"])):
        text = f"A shared neural network may learn to find {hidden.name}."
        status = status | {"network_advice": advice | {"text": text}}
    index = models.get_file(TaskId(bytes.fromhex(status["id"]))).read_index()
    if index is None or index.basis.serving.use != status["serving"]["use"]:
        return status
    gain = index.gain if index.problem is None and not _is_training(status) else None
    if gain is not None and gain.favours_network and (advice := advise_network(status["id"])):
        status = status | {"network_advice": advice}
    if gain is not None and gain.is_clear and index.basis.serving.use != "auto":
        return status | {
            "auto_gain": {
                "metric": gain.metric,
                "served": gain.present,
                "auto": gain.auto,
                "text": f"A model adapted to this device would be clearly better: {gain.describe()}.",
                "next": shlex.join(["chinwag", "model", "use", status["name"], "auto"]),
            }
        }
    if index.problem is None or index.basis.serving.use == "shared":
        return status
    notice = f"the stored {index.variant} model predicts while the file cannot be used"
    return _add_message(status, "notice", notice)


def _is_training(status: dict[str, Any]) -> bool:
    """Return True while gossip changes the model. Advice does not wait for a stalled training."""
    served: Served | None = status.get("served")
    return served is not None and served.progress is not None and served.phase == "working"


def _add_message(status: dict[str, Any], field: MessageField, text: str) -> dict[str, Any]:
    return {**status, **add_messages(status, [make_message(field, text)])}
