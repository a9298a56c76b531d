"""Cases for the rules of task cards that ask for leave-one-site-out validation (SPEC 17.3.1)."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from protocol.cards.task_record import PER_SITE
from protocol.cards.task_requirements import LEDGER, SITE_VALIDATION

from .card_fields import TaskFields
from .card_rules import CardRules

VALID: Final[TaskFields] = {
    "model": "lda",
    "target": {"name": "z", "classes": ["no", "yes"]},
    "privacy": "sums",
    "updates": PER_SITE,
    "thresholds": {"min_rows": 1, "min_peers": 3},
    "needs": [LEDGER, SITE_VALIDATION],
    "is_validated": True,
}

INVALID: Final[Mapping[str, TaskFields]] = {
    "batched updates": {"updates": "batched"},
    "three classes": {"target": {"name": "z", "classes": ["a", "b", "c"]}},
    "no requirement `site-validation`": {"needs": [LEDGER]},
}

_rules = CardRules("17.3.1", SITE_VALIDATION, VALID)
_rules.add_valid_case("a validated task is forwarded", {})
for _what, _changes in INVALID.items():
    _rules.add_invalid_case(f"a validated task with {_what} is ignored", _changes)
