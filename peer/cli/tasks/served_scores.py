"""The score that `chinwag status` shows for a task: that of the model with which this device makes
predictions.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from ...client import routes
from ...client.responses import unwrap_response, view_response
from ...local_api.api_client import Control, ControlError
from ...reports.metric_display import METRIC_NAMES, describe_decision_rule, format_number
from ...text.formatting import format_score

if TYPE_CHECKING:
    from ...web.responses import TaskStatus
    from ...web.routes.models import ModelReport

REPORT_TIMEOUT_S: Final = 5.0
"""Seconds to wait for the daemon to score a served model that has changed. It keeps the result, so
later calls return at once.
"""

PLAIN_SERVING: Final = {"use": "shared", "class_weight": "none", "threshold": 0.5}
"""The serving settings under which the scores in `GET /status` are those of the served model."""


def fetch_served_scores(control: Control, task: TaskStatus) -> ModelReport | None:
    """Return the assessment of a task's served model, with its variant under "served", given the
    task's entry in `GET /status`.

    Return None if the task has no test scores, or if the daemon cannot provide them in time.
    """
    if not task.assessment:
        return None
    if serves_shared_model(task):
        report: ModelReport = view_response(unwrap_response(task.assessment) | {"served": "shared"})
        return report
    try:
        return routes.MODEL_REPORT.call(control, task.id, timeout_s=REPORT_TIMEOUT_S)
    except ControlError:
        return None


def serves_shared_model(task: TaskStatus) -> bool:
    """Return True if this device predicts with the shared model and the default decision rule."""
    return not task.serving or unwrap_response(task.serving) == PLAIN_SERVING


def format_served_score(scores: ModelReport) -> str:
    """Format the main metric of the served model next to that of the model which this device would
    train alone.
    """
    text = f"{METRIC_NAMES[scores.metric]} {_format_score(scores, scores.served)}"
    if scores.served == "local":
        return f"{text} (shared model {_format_score(scores, 'shared')})"
    alone = "alone" if "alone" in scores.scores else "local"
    return f"{text} (alone {_format_score(scores, alone)})"


def describe_served_model(task: TaskStatus, scores: ModelReport) -> list[str]:
    """Return lines that name the served model, and say how certain its score is."""
    serving = task.serving or view_response(PLAIN_SERVING)
    model = f"serves the {scores.served} model"
    targets = task.submodels.targets if task.submodels else []
    has_earlier_model = task.classes or task.served_id
    if targets and targets[0].is_shared is False:
        model = "serves the local model"
    elif scores.served == "shared" and task.peers == 1 and has_earlier_model:
        model = "serves the shared model of an earlier revision; the scores are the local model's"
    elif scores.served == "shared" and task.peers == 1:
        model = "serves the local model until there is a shared one"
    elif serving.use in ("best", "auto") and scores.served != "auto":
        model += " (chosen as the best)"
    model += describe_decision_rule(unwrap_response(serving))
    if len(targets) > 1:
        model += f" for {targets[0].name}"

    variant = scores.served
    certainty = f"scored on {scores.test_rows:,} test rows"
    if scores.scores[variant][scores.metric].low is not None:
        certainty += f", 95 % interval {_format_score(scores, variant, 'low')} to {_format_score(scores, variant, 'high')}"
    certainty += f", baseline {_format_score(scores, 'baseline')}"
    if scores.versus_baseline != "better":
        certainty += "; not clearly better than the baseline"
    return [model, certainty]


def _format_score(scores: ModelReport, variant: str, field: str = "value") -> str:
    """Format the main metric of one model variant, or one end of its interval."""
    metric = scores.metric
    value = getattr(scores.scores[variant][metric], field)
    if metric == "accuracy":
        return format_score(value, metric)
    return format_number(value)
