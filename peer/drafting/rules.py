"""The one table of rules on which task options go together.

Every interface passes its options through `apply_rules`, so none of them ignores or replaces an
option in silence. The feature matrix in docs/reference/model-settings.md is generated from this
table. `Task.validate` remains the final check, because peers apply it to the cards that they
receive.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import Any, Final

from protocol.cards.task_record import MAX_TARGETS
from protocol.cards.tasks import PRIVATE_MODELS
from protocol.cards.tree_settings import ALTERNATIVES
from protocol.model_registry import KINDS

from .options import DraftError, TaskOptions


@dataclass(frozen=True, slots=True)
class Feature:
    """A choice that rules refer to, with its name in prose (`title`) and on the command line
    (`flag`).
    """

    title: str
    flag: str
    is_used: Callable[[TaskOptions], object]


@dataclass(frozen=True, slots=True)
class Implication:
    """A feature that fixes the value of an option.

    If the author chose another value, it is replaced with a warning if `overrides` is true, and the
    task is refused otherwise.
    """

    feature: str
    option: str
    value: Any
    reason: str
    overrides: bool = False


@dataclass(frozen=True, slots=True)
class Conflict:
    """Two features that do not go together. If `is_refused` is false, the author is only warned."""

    feature: str
    other: str
    reason: str
    is_refused: bool = True


@dataclass(frozen=True, slots=True)
class Requirement:
    """A feature that only the models for which `is_supported` returns true can have."""

    feature: str
    is_supported: Callable[[str], bool]
    reason: str


FEATURES: Final[Mapping[str, Feature]] = {
    "open": Feature("an open task", "--privacy open", lambda options: options.privacy == "open"),
    "secure": Feature(
        "secure aggregation", "--privacy secure", lambda options: options.privacy == "sums"
    ),
    "epsilon": Feature(
        "differential privacy", "--epsilon", lambda options: options.epsilon is not None
    ),
    "updates": Feature("an update policy", "--updates", lambda options: options.updates),
    "expected": Feature(
        "expected devices", "--expect", lambda options: options.expected is not None
    ),
    "wait": Feature(
        "a wait for absent devices",
        "--wait-for-absent",
        lambda options: options.wait_for_absent is not None,
    ),
    "colluders": Feature("a number of colluders", "--colluders", lambda options: options.colluders),
    "min_rows": Feature("a minimum of rows", "--min-rows", lambda options: options.min_rows),
    "max_rows": Feature("a maximum of rows", "--max-rows", lambda options: options.max_rows),
    "robust": Feature("robust rounds", "--protocol robust", lambda options: options.is_robust),
    "evaluate": Feature("shared scores", "--evaluate", lambda options: options.is_evaluated),
    "propose": Feature("proposed categories", "--propose", lambda options: options.propose),
    "gaps": Feature("missing values", "--gaps", lambda options: options.has_gaps),
    "no_gaps": Feature(
        "a ban on missing values", "--no-gaps", lambda options: options.has_gaps is False
    ),
    "clusters": Feature("automatic clusters", "--clusters", lambda options: options.clusters.count),
    "targets": Feature(
        "several targets", "a second --target", lambda options: options.extra_targets
    ),
    "optional_columns": Feature(
        "optional columns", "--optional-columns", lambda options: options.optional_columns
    ),
    "balance_classes": Feature(
        "balanced training",
        "--balance-classes",
        lambda options: options.settings.get("class_weight"),
    ),
    "auto_bins": Feature(
        "automatic bins", "--bins auto or tails", lambda options: options.settings.get("auto_bins")
    ),
    "auto_tune": Feature(
        "automatic tuning", "--auto-tune", lambda options: options.settings.get("auto_tune")
    ),
    "reshape": Feature(
        "a reshaped table", "--pivot or --carry", lambda options: options.is_reshaped
    ),
    "sample_weights": Feature(
        "sample weights", "--sample-weight", lambda options: options.has_sample_weights
    ),
    "split_time": Feature(
        "a split by time", "--split-time", lambda options: options.is_split_by_time
    ),
    "personalize": Feature("personalization", "--use", lambda options: options.is_personalized),
    "class_weight": Feature(
        "balanced predictions", "--class-weight", lambda options: options.balances_predictions
    ),
}

TITLES: Final = {name: feature.title for name, feature in FEATURES.items()}
FLAGS: Final = {name: feature.flag for name, feature in FEATURES.items()}

_FEATURES_OF_OPTION: Final = {"privacy": ("open", "secure"), "has_gaps": ("gaps", "no_gaps")}
"""The features that set an option, where they are not named after it."""

_SECURE_ONLY: Final = "it applies only to secure aggregation"
_NOT_NOISED: Final = "it uses this device's rows without noise, so the model served here is not differentially private"
_NEEDS_TARGET: Final = "that needs a built-in classifier or regressor"


def _has_target(model: str) -> bool:
    return KINDS[model].has_target


def _has_independent_rows(model: str) -> bool:
    return KINDS[model].does != "forecasts"


IMPLICATIONS: Final = (
    Implication("epsilon", "privacy", "sums", "the noise is added to masked sums"),
    Implication(
        "robust", "privacy", "open", "outlying weights are visible only if they are not masked"
    ),
    Implication("updates", "privacy", "sums", _SECURE_ONLY),
    Implication("expected", "privacy", "sums", _SECURE_ONLY),
    Implication("wait", "privacy", "sums", _SECURE_ONLY),
    Implication("max_rows", "privacy", "sums", _SECURE_ONLY),
    Implication("colluders", "privacy", "sums", _SECURE_ONLY),
    Implication("epsilon", "propose", False, "a proposal reveals values without noise"),
    Implication(
        "epsilon",
        "updates",
        "batched",
        "the model is trained once, and changed rows never enter it",
        overrides=True,
    ),
    Implication(
        "epsilon",
        "min_rows",
        1,
        "staying out of the task would reveal a device's row count without noise",
        overrides=True,
    ),
    Implication("optional_columns", "has_gaps", True, "an absent column counts as missing values"),
    Implication(
        "epsilon",
        "has_gaps",
        True,
        "refusing a row would reveal without noise that it has a missing value",
        overrides=True,
    ),
)

CONFLICTS: Final = (
    Conflict(
        "epsilon", "max_rows", "exceeding the limit would reveal a device's row count without noise"
    ),
    Conflict("epsilon", "evaluate", "the scores would be summed without noise"),
    Conflict("epsilon", "clusters", "clustering compares the devices' statistics without noise"),
    Conflict("epsilon", "targets", "one budget covers one model, so create a task for each target"),
    Conflict("epsilon", "optional_columns", "one budget covers one model"),
    Conflict(
        "epsilon", "sample_weights", "the noise assumes that every row has the same influence"
    ),
    Conflict(
        "epsilon",
        "split_time",
        "one row could move others across the split, so pass the latest rows as a test file",
    ),
    Conflict("epsilon", "reshape", "one row of the file could change several rows of the table"),
    Conflict("epsilon", "balance_classes", "the class weights would be computed without noise"),
    Conflict("epsilon", "personalize", _NOT_NOISED, is_refused=False),
    Conflict("epsilon", "class_weight", _NOT_NOISED, is_refused=False),
    Conflict("robust", "clusters", "submodels are not trained by exchanging weights"),
    Conflict("robust", "targets", "submodels are not trained by exchanging weights"),
    Conflict("robust", "optional_columns", "submodels are not trained by exchanging weights"),
    Conflict("epsilon", "auto_bins", "private trees have random splits and no bins"),
    Conflict("epsilon", "auto_tune", "the budget determines the length of training"),
    Conflict(
        "evaluate", "targets", "only the scores of the first target are shared", is_refused=False
    ),
    Conflict("sample_weights", "targets", "weights apply to a single target"),
)

REQUIREMENTS: Final = (
    Requirement(
        "epsilon",
        _has_independent_rows,
        "one reading enters many training rows, so noise for one row would not hide it",
    ),
    Requirement(
        "sample_weights", _has_independent_rows, "its rows are weighted by their own errors"
    ),
    Requirement("split_time", _has_independent_rows, "it always holds out the latest readings"),
    Requirement("max_rows", _has_independent_rows, "a log keeps growing"),
    Requirement(
        "open",
        lambda model: not KINDS[model].is_boosted,
        f"a device's own histograms would reveal its rows. {ALTERNATIVES}",
    ),
    Requirement(
        "epsilon",
        lambda model: model in PRIVATE_MODELS,
        f"it has no differentially private variant; choose one of {', '.join(PRIVATE_MODELS)}",
    ),
    Requirement(
        "secure",
        lambda model: KINDS[model].is_summed,
        "it does not support secure aggregation, because it is not a sum over rows",
    ),
    Requirement(
        "robust",
        lambda model: KINDS[model].is_trained,
        "they compare trained weights, so choose a model such as logistic",
    ),
    Requirement("evaluate", _has_target, _NEEDS_TARGET),
    Requirement("clusters", _has_target, _NEEDS_TARGET),
    Requirement("targets", _has_target, _NEEDS_TARGET),
    Requirement("optional_columns", _has_target, _NEEDS_TARGET),
    Requirement("personalize", _has_target, _NEEDS_TARGET),
    Requirement(
        "optional_columns",
        lambda model: KINDS[model].has_gaps,
        "it does not support missing values",
    ),
    Requirement("gaps", lambda model: KINDS[model].has_gaps, "it does not support missing values"),
    Requirement(
        "balance_classes",
        lambda model: "class_weight" in KINDS[model].settings,
        "it applies only to boosted-classifier",
    ),
    Requirement(
        "auto_bins", lambda model: KINDS[model].is_boosted, "they apply only to boosted trees"
    ),
    Requirement(
        "auto_tune",
        lambda model: "auto_tune" in KINDS[model].settings,
        "it applies only to mlp-classifier and mlp-regressor",
    ),
)


@dataclass(frozen=True, slots=True)
class ResolvedOptions:
    """Task options with their implied values, and a warning for each choice that was replaced or
    weakens another.
    """

    options: TaskOptions
    warnings: tuple[str, ...]


def apply_rules(options: TaskOptions, names: Mapping[str, str] = TITLES) -> ResolvedOptions:
    """Fill in the values that the options imply, and check that they go together and suit the
    model, if one is chosen.

    Parameters
    ----------
    options : TaskOptions
        The author's choices.
    names : mapping
        The names that the calling interface has for features, such as `FLAGS`. Features that it
        omits are named by their titles.

    Raises
    ------
    DraftError
        If two options contradict each other, the model does not support one of them, or there are
        too many targets.
    """
    n_targets = 1 + len(options.extra_targets)
    if n_targets > MAX_TARGETS:
        raise DraftError(f"{n_targets} targets are too many: a task has {MAX_TARGETS} at most.")
    names = {**TITLES, **names}
    resolved = _apply_implications(options, names)
    warnings = [*resolved.warnings, *_check_conflicts(resolved.options, names)]
    if options.model is not None:
        # The author's own choices come first, so that the error names one of them if it can.
        _check_model(options.model, options, names)
        _check_model(options.model, resolved.options, names)
    return ResolvedOptions(resolved.options, tuple(warnings))


def _apply_implications(chosen: TaskOptions, names: Mapping[str, str]) -> ResolvedOptions:
    options = chosen
    warnings = []
    implied_by: dict[str, str] = {}
    for rule in IMPLICATIONS:
        if not FEATURES[rule.feature].is_used(chosen):
            continue
        if getattr(options, rule.option) not in (None, rule.value):
            other = implied_by.get(rule.option) or _find_feature(options, rule.option)
            if not rule.overrides:
                problem = f"{names[rule.feature]} cannot be combined with {names[other]}"
                raise DraftError(_format_sentence(problem, rule.reason))
            problem = f"{names[other]} has no effect with {names[rule.feature]}"
            warnings.append(_format_sentence(problem, rule.reason))
        implied_by.setdefault(rule.option, rule.feature)
        options = replace(options, **{rule.option: rule.value})
    return ResolvedOptions(options, tuple(warnings))


def _find_feature(options: TaskOptions, option: str) -> str:
    """Return the feature by which the author gave `option` its value."""
    candidates = _FEATURES_OF_OPTION.get(option, (option,))
    return next(name for name in candidates if FEATURES[name].is_used(options))


def _check_conflicts(options: TaskOptions, names: Mapping[str, str]) -> list[str]:
    """Raise DraftError for a refused pair of features, and return warnings about the discouraged
    ones.
    """
    warnings = []
    for rule in CONFLICTS:
        if not (FEATURES[rule.feature].is_used(options) and FEATURES[rule.other].is_used(options)):
            continue
        if rule.is_refused:
            problem = f"{names[rule.feature]} cannot be combined with {names[rule.other]}"
            raise DraftError(_format_sentence(problem, rule.reason))
        problem = f"{names[rule.other]} is not covered by {names[rule.feature]}"
        warnings.append(_format_sentence(problem, rule.reason))
    return warnings


def _check_model(model: str, options: TaskOptions, names: Mapping[str, str]) -> None:
    if model not in KINDS:
        raise DraftError(f"There is no model {model[:64]!r}.")
    for rule in REQUIREMENTS:
        if FEATURES[rule.feature].is_used(options) and not rule.is_supported(model):
            problem = f"the model {model} cannot be used with {names[rule.feature]}"
            raise DraftError(_format_sentence(problem, rule.reason))


def _format_sentence(problem: str, reason: str) -> str:
    """Return a sentence, which is capitalized unless it starts with the name of a parameter."""
    text = f"{problem}: {reason}"
    if text.startswith((*TITLES.values(), "the model", "a second")):
        text = text[0].upper() + text[1:]
    return text.rstrip(".") + "."
