"""The click parameter types of the `chinwag task` commands."""

from __future__ import annotations

import difflib
from typing import Any, Final

import click

from protocol.model_registry import KINDS, MODELS

from ..duration_option import DurationOption

MODEL_SUGGESTIONS: Final = {
    "boosted-classifier or boosted-regressor": (
        "xgb",
        "lightgbm",
        "lgb",
        "catboost",
        "gbm",
        "gbdt",
        "boost",
        "tree",
        "forest",
    ),
    "mlp-classifier or mlp-regressor": ("mlp", "neural", "deep"),
    "logistic": ("logreg", "logit", "logistic"),
    "ridge": ("linear-reg", "linreg", "ols", "lasso", "regression"),
    "gaussian-nb": ("bayes",),
    "k-means": ("kmeans", "cluster"),
}
"""The models to suggest for an unknown name that contains one of the given words, which other
libraries use.
"""


class ModelParam(click.Choice):  # type: ignore[type-arg]  # generic only in click 8.4 and later
    """A click parameter type for the name of a model, which suggests the closest one after a
    mistake.
    """

    def __init__(self, extra: str | None = None) -> None:
        super().__init__(MODELS)
        self._extra = extra

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        if value in MODELS or value == self._extra:
            return str(value)
        if value in KINDS and KINDS[value].package is not None:
            return str(value)
        if "forecast" in value.lower():
            self.fail("create a forecast with --forecast COLUMN instead", param, ctx)
        suggestion = suggest_model(value)
        if suggestion is None:
            self.fail(
                f"there is no model {value!r}; chinwag task new --help lists them", param, ctx
            )
        self.fail(f"there is no model {value!r}; did you mean {suggestion}?", param, ctx)


def suggest_model(name: str) -> str | None:
    """Return the model or models that the unknown `name` probably means, or None."""
    from ...learning.model_plugins import load_plugins

    name = name.lower().replace("_", "-")
    for match in difflib.get_close_matches(name, [*MODELS, *load_plugins()], n=1, cutoff=0.8):
        return match
    for models, words in MODEL_SUGGESTIONS.items():
        if any(word in name for word in words):
            return models
    return None


class PrivacyParam(click.Choice):  # type: ignore[type-arg]
    """A click parameter type for a privacy mode. Cards and earlier releases call secure aggregation
    "sums".
    """

    def __init__(self) -> None:
        super().__init__(["secure", "open", "sums"])

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        if value not in self.choices:
            self.fail(f"{value!r} is not a privacy mode; write secure or open", param, ctx)
        return "sums" if value == "secure" else str(value)


class BinsParam(click.IntRange):
    """A click parameter type for a number of histogram bins, "auto" or "tails"."""

    def __init__(self) -> None:
        super().__init__(2, 255)

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        if value in ("auto", "tails"):
            return value
        if not str(value).isdecimal():
            self.fail(f"{value!r} is neither a number nor auto or tails", param, ctx)
        return super().convert(value, param, ctx)


class WaitParam(click.ParamType):  # type: ignore[type-arg]
    """A click parameter type that converts 0 or a duration such as 30m, 12h or 3d to seconds."""

    name = "DURATION"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        from protocol.secagg.attendance import MAX_WAIT_FOR_ABSENT_S

        seconds = 0 if value == "0" else DurationOption().convert(value, param, ctx)
        if seconds > MAX_WAIT_FOR_ABSENT_S:
            self.fail(f"{value!r} is longer than {MAX_WAIT_FOR_ABSENT_S // 86_400}d", param, ctx)
        return seconds


class EndDateParam(click.ParamType):  # type: ignore[type-arg]
    """A click parameter type that converts an ISO date to the Unix time at which that day ends
    locally.
    """

    name = "YYYY-MM-DD"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        from datetime import date, datetime, timedelta

        if isinstance(value, int):
            return value
        try:
            day = date.fromisoformat(value)
        except ValueError:
            self.fail(f"{value!r} is not a date; write 2026-12-31", param, ctx)
        try:
            return int(
                datetime.combine(day + timedelta(days=1), datetime.min.time())
                .astimezone()
                .timestamp()
            )
        except OverflowError, OSError, ValueError:
            self.fail(f"{value!r} is out of range", param, ctx)


class HiddenLayersParam(click.ParamType):  # type: ignore[type-arg]
    """A click parameter type for the sizes of one or two hidden layers, such as 64,32."""

    name = "UNITS[,UNITS]"

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> tuple[int, ...]:
        if isinstance(value, tuple):
            return value
        units = [unit.strip() for unit in str(value).split(",")]
        if not all(unit.isascii() and unit.isdigit() and int(unit) for unit in units):
            self.fail(f"{value!r} is not a list of layer sizes; write 64 or 64,32", param, ctx)
        return tuple(map(int, units))
