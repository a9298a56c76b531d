"""The score that `chinwag status` shows for a task: that of the model with which this device makes
predictions.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from ...client import routes
from ...client.responses import unwrap_response
from ...local_api.api_client import Control
from ...reports.metric_display import describe_decision_rule, describe_serving
from ...schemas.served_records import read_served
from ...schemas.task_headline import format_metric, is_training, serves_shared_model
from ...text.errors import ControlError

if TYPE_CHECKING:
    from ...schemas.responses import Assessment, TaskStatus
    from ...schemas.responses.model_report import ModelReport

REPORT_TIMEOUT_S: Final = 5.0
"""Seconds to wait for the daemon to score a served model that has changed. It keeps the result, so
later calls return at once.
"""


def fetch_served_scores(control: Control, task: TaskStatus) -> ModelReport | None:
    """Return the report on a task's served model, given the task's entry in `GET /status`.

    Return None if that entry has the scores already, if the task has none, or if the daemon cannot
    provide them in time.
    """
    if not task.assessment or serves_shared_model(task):
        return None
    try:
        return routes.MODEL_REPORT.call(control, task.id, timeout_s=REPORT_TIMEOUT_S)
    except ControlError:
        return None


def describe_served_model(task: TaskStatus, report: ModelReport | None) -> str:
    """Name the served model, given the result of `fetch_served_scores`."""
    if not task.serving or task.now is None or task.model == "forecast":
        return ""
    serving = unwrap_response(task.serving)
    if report is None and not serves_shared_model(task):
        return f"serves {describe_serving(serving)}, whose score is not ready"
    served = report.served if report else "shared"
    model = f"serves the {served} model"
    targets = task.submodels.targets if task.submodels else []
    has_earlier_model = task.classes or read_served(task).origin == "earlier-revision"
    is_earlier = task.served_id or (served == "shared" and has_earlier_model)
    if targets and targets[0].is_shared is False:
        model = "serves the local model"
    elif task.peers == 1 and is_earlier:
        model += " of an earlier revision; the scores are the local model's"
    elif task.served_id:
        model += " of an earlier revision; the scores are the new revision's"
    elif served == "shared" and task.peers == 1:
        model = "serves the local model until there is a shared one"
    elif task.serving.use in ("best", "auto") and served != "auto" and not is_training(task):
        model += " (the best)"
    model += describe_decision_rule(serving)
    if len(targets) > 1:
        model += f" for {targets[0].name}"
    return model


def describe_certainty(scores: Assessment, variant: str) -> str:
    """Say how many rows a variant's score rests on, with its interval and the baseline."""
    metric = scores.metric
    estimate = scores.scores[variant][metric]
    certainty = f"scored on {scores.test_rows:,} test rows"
    if estimate.low is not None:
        certainty += f", 95 % interval {format_metric(estimate.low, metric)} to {format_metric(estimate.high, metric)}"
    return f"{certainty}, baseline {format_metric(scores.scores['baseline'][metric].value, metric)}"
