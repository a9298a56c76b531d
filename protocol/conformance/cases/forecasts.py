"""Cases for the rules of forecast task cards (SPEC 22.1.1)."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from protocol.cards.forecasts import FORECAST_MODEL
from protocol.cards.task_requirements import DERIVED_COLUMNS, FORECASTS

from .card_fields import ColumnFields, TaskFields
from .card_rules import CardRules

TIME_COLUMN: Final[ColumnFields] = {
    "name": "time: years",
    "is_gappy": True,
    "source": "time",
    "part": "years",
}
READING_COLUMN: Final[ColumnFields] = {"name": "kwh", "is_gappy": True}

VALID: Final[TaskFields] = {
    "model": FORECAST_MODEL,
    "columns": [TIME_COLUMN, READING_COLUMN],
    "target": {"name": "", "classes": []},
    "needs": [DERIVED_COLUMNS, FORECASTS],
    "forecast": {"step": 3600, "horizon": 24},
}

INVALID: Final[Mapping[str, TaskFields]] = {
    "no requirement `forecasts`": {"needs": [DERIVED_COLUMNS]},
    "no step and horizon": {"forecast": None},
    "a step that does not divide a day": {"forecast": {"step": 420, "horizon": 24}},
    "a horizon of 29 days": {"forecast": {"step": 86_400, "horizon": 29}},
    "no column of times": {"columns": [READING_COLUMN]},
}

_rules = CardRules("22.1.1", FORECASTS, VALID)
_rules.add_valid_case("a forecast task is forwarded", {})
for _what, _changes in INVALID.items():
    _rules.add_invalid_case(f"a forecast task with {_what} is ignored", _changes)
