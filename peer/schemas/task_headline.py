"""The headline of a task: what the device can do now, and what joining has changed.

`chinwag status`, `watch`, `task list` and the web page all show this text. The commands word it
themselves, so this module imports no schema at run time.
"""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Final

from ..reports.metric_display import METRIC_NAMES, format_number
from ..text.formatting import format_list, format_score, plural
from .served_records import read_served

if TYPE_CHECKING:
    from ..learning.score_fields import Assessment
    from .responses.model_report import ModelReport
    from .responses.task_status import TaskStatus

DOUBTFUL_CAUSES: Final = ("error", "replaced", "stalled", "unknown-labels")
"""The causes for which the model of a running task may not match the files."""

LARGE_LOSS: Final = 0.1
"""The loss on a device's own classes that is named beside a gain of classes. Some loss is expected,
because the model has more classes to tell apart.
"""

MAX_NAMES_CHARACTERS: Final = 36
"""The room for class names in a caveat of 100 columns."""

FEW_TEST_ROWS: Final = 50
"""The number of test rows below which it is named beside an unclear verdict."""

TOO_EARLY: Final = "too early to compare"
ANSWERS_ALONE: Final = "answers from its own rows alone"

VERDICTS: Final = {
    "better": "does better than alone",
    "worse": "does worse than alone",
    "unclear": "no clear gain or loss from joining",
}


@dataclass(frozen=True, slots=True)
class Headline:
    """The phrases that sum up a task, in the order of display. Those that do not apply are empty.

    `state` tells whether training has ended, and `outcome` what joining has changed. `joint_score`
    covers the test rows of several devices. `own_score` covers this device's, which `scope` says.
    After a loss, `advice` names the variant `advised_use`, or says why no variant helps.
    """

    state: str
    outcome: str = ""
    joint_score: str = ""
    scope: str = ""
    own_score: str = ""
    caveat: str = ""
    advice: str = ""
    advised_use: str = ""

    def list_lines(self) -> list[str]:
        """Return the lines that follow the state."""
        own_score = ": ".join(filter(None, (self.scope, self.own_score)))
        return list(filter(None, (self.outcome, self.joint_score, own_score, self.caveat)))

    def format_advice(self, task_name: str) -> str:
        """Return the advice with the command that follows it, or "" if there is none."""
        if not self.advised_use:
            return self.advice
        command = shlex.join(["chinwag", "model", "use", task_name, self.advised_use])
        return f"{self.advice}; to serve it, run: {command}"


def build_headline(task: TaskStatus, report: ModelReport | None) -> Headline:
    """Sum up a task with a built-in model.

    `report` scores the served model. Without it, the headline describes the shared one.
    """
    state = describe_state(task)
    if task.model == "forecast":
        return Headline(state)
    own_score = _format_own_score(task, report)
    is_joint = (task.peers or 0) > 1 and task.now is not None
    if not is_joint and not task.classes:
        return Headline(state, own_score=own_score)
    scope = "on its own test rows"
    if task.assessment and task.assessment.untested_classes:
        scope = "on its own classes only"
    outcome = _describe_outcome(task, report)
    caveat = _describe_caveat(task, report)
    headline = Headline(state, outcome, _format_joint_score(task), scope, own_score, caveat)
    if outcome == VERDICTS["worse"] and (task.auto_gain or task.is_worse_than_local):
        # The status has advised `auto` already.
        return replace(
            headline, advice="a model adapted to this device may do better", advised_use="auto"
        )
    return _add_advice(headline, report or task.assessment, report.served if report else "shared")


def summarize_report(report: ModelReport, *, is_training: bool) -> Headline:
    """Sum up the report on a joint model in the words of `build_headline`, without a status."""
    outcome = TOO_EARLY if is_training else _describe_verdict(report, report.versus_alone)
    if report.served == "local":
        outcome = ANSWERS_ALONE
    headline = Headline("", outcome, own_score=_format_scores(report, report.served))
    return _add_advice(headline, report, report.served)


def summarize_export(scores: Assessment, variant: str, *, is_training: bool) -> Headline:
    """Sum up the result of `ModelServer.assess_export` in the words of `build_headline`."""
    outcome = TOO_EARLY if is_training else _describe_verdict(scores, scores.versus_local)
    return Headline(
        "",
        ANSWERS_ALONE if variant == "local" else outcome,
        scope="on its own classes only" if scores.untested_classes else "on its own test rows",
        own_score=_format_scores(scores, "shared"),
        caveat=_describe_uncertainty(scores, scores.versus_local),
    )


def describe_state(task: TaskStatus) -> str:
    """Return a task's state. For one that runs, it tells whether training has ended."""
    cause = task.wait.cause if task.wait else None
    if task.state != "running":
        return task.state
    if cause in DOUBTFUL_CAUSES:
        return "needs attention"
    served = read_served(task)
    if served.progress is not None:
        return f"training, {100 * served.progress:.0f} % done"
    if cause in ("training", "groups-training"):
        return "training"
    if served.is_converged and task.model != "forecast":
        return "converged"
    return task.state


def is_training(task: TaskStatus) -> bool:
    """Return True while gossip is still changing the model."""
    return task.state == "running" and read_served(task).progress is not None


def serves_shared_model(task: TaskStatus) -> bool:
    """Return True if this device predicts with the shared model and the default decision rule."""
    rule = task.serving
    return not rule or (rule.use, rule.class_weight, rule.threshold) == ("shared", "none", 0.5)


def format_metric(value: float | None, metric: str) -> str:
    """Format the main metric of an assessment."""
    if metric == "accuracy":
        return format_score(value, metric)
    return format_number(value)


def _describe_outcome(task: TaskStatus, report: ModelReport | None) -> str:
    """Say what joining has changed. A difference needs a final model and a paired test."""
    if report and report.served == "local":
        return ANSWERS_ALONE
    if task.classes and task.classes.learned_from_others:
        return _describe_classes(task, report)
    if is_training(task):
        return TOO_EARLY
    if task.peers == 1 or not (report or serves_shared_model(task)):
        return ""  # The scores are not those of the model that answers.
    scores = report or task.assessment
    return _describe_verdict(scores, _get_verdict(task, report)) if scores else ""


def _describe_verdict(scores: Assessment, verdict: str) -> str:
    if scores.lacks_test_rows:
        return "too few test rows to compare"
    return VERDICTS.get(verdict, "")


def _add_advice(headline: Headline, scores: Assessment | None, served: str) -> Headline:
    """Name the first scored variant that recovers half of a loss, or say why there is none."""
    if scores is None or headline.outcome != VERDICTS["worse"]:
        return headline
    alone = _get_score(scores, "alone") or 0.0
    enough = (alone + (_get_score(scores, served) or 0.0)) / 2.0
    for variant in ("auto", "personalized", "shared", "local"):
        score = _get_score(scores, variant) if variant in scores.scores else None
        if score is None or score <= enough:
            continue
        if variant == "local" and scores.untested_classes:
            advice = "the local model scores higher here, but it may lack the untested classes"
            return replace(headline, advice=advice)
        advice = f"the {variant} model scores {format_metric(score, scores.metric)} here"
        return replace(headline, advice=advice, advised_use=variant)
    advice = "no model that this device can serve makes up even half of that loss"
    return replace(headline, advice=advice)


def _describe_classes(task: TaskStatus, report: ModelReport | None) -> str:
    assert task.classes
    n_learned = len(task.classes.learned_from_others)
    if is_training(task):
        return f"learning {plural(n_learned, 'class', 'classes')} from others"
    n_known = task.classes.known
    if task.classes.can_personalize and task.serving and task.serving.use != "shared":
        n_known += len(task.classes.waiting)
    gain = f"knows {n_known:,} classes, {n_learned:,} learned from others"
    scores = report or task.assessment
    if scores and _get_verdict(task, report) == "worse":
        served = _get_score(scores, report.served if report else "shared")
        if (_get_score(scores, "alone") or 0.0) - (served or 0.0) > LARGE_LOSS:
            return f"{gain}, but does worse on its own classes"
    return gain


def _get_verdict(task: TaskStatus, report: ModelReport | None) -> str:
    if report:
        return report.versus_alone or report.versus_local
    return task.assessment.versus_local if task.assessment else ""


def _get_score(scores: Assessment, variant: str) -> float | None:
    """Return a variant's main metric. "alone" is the local model, unless `auto` is served."""
    estimates = scores.scores.get(variant) or scores.scores["local"]
    return estimates[scores.metric].value


def _format_own_score(task: TaskStatus, report: ModelReport | None) -> str:
    """Format the score on this device's test rows, beside the one that it reaches alone."""
    scores = report or task.assessment
    subject = "" if report or serves_shared_model(task) else "shared model's "
    if task.served_id and not task.classes:
        subject = "local model's "  # An earlier revision answers, but only the newest is scored.
    if scores:
        return subject + _format_scores(scores, report.served if report else "shared")
    metric = task.metric
    if task.now is None and task.alone is None:
        is_unscored = metric is None and task.rows is not None
        return "not scored" if is_unscored else "no score yet"
    label = subject + METRIC_NAMES.get(metric or "", metric or "score")
    return f"{label} {format_score(task.now, metric)} (alone {format_score(task.alone, metric)})"


def _format_scores(scores: Assessment, served: str) -> str:
    rival = "shared" if served == "local" else "alone"
    score = format_metric(_get_score(scores, served), scores.metric)
    rival_score = format_metric(_get_score(scores, rival), scores.metric)
    return f"{METRIC_NAMES[scores.metric]} {score} ({rival} {rival_score})"


def _format_joint_score(task: TaskStatus) -> str:
    """Format the shared model's score over all devices, and say if some of them are missing.

    A joint R² is left to the details, because it can exceed that of every device.
    """
    evaluation = task.evaluation
    if not evaluation or evaluation.score is None or not task.metric or task.metric == "r2":
        return ""
    value = min(evaluation.score, 1.0)  # An average that has not converged can overshoot.
    score = f"{METRIC_NAMES[task.metric]} {format_score(value, task.metric)}"
    if evaluation.recall and task.assessment and task.assessment.rare_class:
        # Accuracy says little if one class is rare.
        recalls = [recall for recall in evaluation.recall.values() if recall is not None]
        score = f"balanced accuracy {format_score(sum(recalls) / len(recalls), 'accuracy')}"
        if len(recalls) < len(evaluation.recall):
            score += f" over {len(recalls)} of {len(evaluation.recall)} classes"
    n_devices = round(evaluation.devices or 0)
    devices = f"{n_devices or 'several'}"
    if 0 < n_devices < (task.peers or 0):
        devices = f"only {n_devices} of {task.peers}"
    return f"joint {score}, on the test rows of {devices} devices"


def _describe_caveat(task: TaskStatus, report: ModelReport | None) -> str:
    """Return the most important thing that the scores do not show."""
    scores = report or task.assessment
    learned = task.classes.learned_from_others if task.classes else []
    untested = (scores.untested_classes if scores else None) or []
    if learned and not is_training(task) and set(untested) in (set(), set(learned)):
        remark = f"; {_describe_untested(task, untested)}" if untested else ""
        return f"learned from others: {_format_classes(learned)}{remark}"
    if untested:
        return (
            f"untested classes: {_format_classes(untested)}; {_describe_untested(task, untested)}"
        )
    shared = task.assessment
    if not scores or not shared or is_training(task):
        return ""
    if report and shared.versus_local == "worse" and _get_verdict(task, report) != "worse":
        score = format_metric(_get_score(shared, "shared"), shared.metric)
        return f"the shared model by itself does worse than alone: {score}"
    return _describe_uncertainty(scores, _get_verdict(task, report))


def _describe_uncertainty(scores: Assessment, verdict: str) -> str:
    if shortage := scores.shortage:
        lacking = plural(shortage.test_rows, "more test row")
        label = "" if shortage.label is None else f" of {shortage.label}"
        return f"a comparison needs {lacking}{label}, which takes about {shortage.rows:,} more rows in all"
    has_few_rows = 0 < (scores.test_rows or 0) < FEW_TEST_ROWS
    # Nothing beats the baseline on test rows of a single class.
    if scores.versus_baseline != "better" and _get_score(scores, "baseline") != 1.0:
        remark = f", on only {scores.test_rows} test rows" if has_few_rows else ""
        return f"not clearly better than the baseline, which always gives the same answer{remark}"
    if has_few_rows and verdict == "unclear":
        return f"with only {scores.test_rows} test rows, a small difference cannot be seen"
    return ""


def _describe_untested(task: TaskStatus, classes: Sequence[str]) -> str:
    """Give the others' recall of classes that this device cannot test, if they share it."""
    joint = (task.evaluation.recall if task.evaluation else None) or {}
    recalls = [recall for name in classes if (recall := joint.get(name)) is not None]
    if len(recalls) < len(classes) or is_training(task):
        return "no test row of them here"
    ends = dict.fromkeys(f"{100 * recall:.0f}" for recall in (min(recalls), max(recalls)))
    return f"recall {' to '.join(ends)} % on other devices"


def _format_classes(names: Sequence[str]) -> str:
    limit = min(len(names), MAX_NAMES_CHARACTERS)
    while limit > 1 and len(format_list(names, limit)) > MAX_NAMES_CHARACTERS:
        limit -= 1
    return format_list(names, limit)
