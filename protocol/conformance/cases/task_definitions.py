"""Cases for the rules of task cards with derived columns or a population (SPEC 7.1.14)."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from protocol.cards.task_requirements import DEFINITIONS

from .card_fields import DefinitionFields, NodeFields, TaskFields
from .card_rules import CardRules

AGE: Final[dict[str, str | bool]] = {"name": "age", "is_numeric": True}
IS_ADULT: Final[NodeFields] = {
    "operation": "test",
    "test": {"column": "age", "operator": ">=", "numbers": [18.0], "labels": []},
}
VALID_DEFINITIONS: Final[DefinitionFields] = {
    "columns": [AGE],
    "variables": [{"name": "adult", "nodes": [IS_ADULT]}],
    "where": [IS_ADULT],
}
VALID: Final[TaskFields] = {"needs": [DEFINITIONS], "definitions": VALID_DEFINITIONS}

INVALID: Final[Mapping[str, TaskFields]] = {
    "no requirement `definitions`": {"needs": None},
    "a derived column with the name of a source column": {
        "definitions": {**VALID_DEFINITIONS, "variables": [{"name": "age", "nodes": [IS_ADULT]}]}
    },
    "a condition that leaves two values": {
        "definitions": {**VALID_DEFINITIONS, "where": [IS_ADULT, IS_ADULT]}
    },
}

_rules = CardRules("7.1.14", DEFINITIONS, VALID)
_rules.add_valid_case("a task with definitions is forwarded", {})
for _what, _changes in INVALID.items():
    _rules.add_invalid_case(f"a task with definitions and {_what} is ignored", _changes)
