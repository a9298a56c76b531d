"""Cases for the rules of task cards whose neural network is tuned automatically (SPEC 7.5.12)."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from protocol.cards.task_requirements import AUTO_TUNE, DIFFERENTIAL_PRIVACY, LEDGER

from .card_fields import TaskFields
from .card_rules import CardRules

VALID: Final[TaskFields] = {
    "model": "mlp-regressor",
    "settings": {"auto_tune": True},
    "privacy": "sums",
    "updates": "batched",
    "thresholds": {"min_rows": 1, "min_peers": 3},
    "needs": [LEDGER, AUTO_TUNE],
}

INVALID: Final[Mapping[str, TaskFields]] = {
    "a linear model": {"model": "linear-sgd"},
    "noise": {"epsilon": 1.0, "needs": [LEDGER, DIFFERENTIAL_PRIVACY, AUTO_TUNE]},
    "no requirement `auto-tune`": {"needs": [LEDGER]},
}

_rules = CardRules("7.5.12", AUTO_TUNE, VALID)
_rules.add_valid_case("an automatically tuned task is forwarded", {})
for _what, _changes in INVALID.items():
    _rules.add_invalid_case(f"an automatically tuned task with {_what} is ignored", _changes)
