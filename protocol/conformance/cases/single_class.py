"""Cases for the rules of open task cards that start with one class (SPEC 12.2.4)."""

from __future__ import annotations

from typing import Final

from protocol.cards.task_requirements import DERIVED_COLUMNS, SINGLE_CLASS

from .card_fields import TaskFields
from .card_rules import CardRules

VALID: Final[TaskFields] = {
    "model": "lda",
    "target": {"name": "state", "classes": ["normal"]},
    "needs": [SINGLE_CLASS],
}

_rules = CardRules("12.2.4", SINGLE_CLASS, VALID)
_rules.add_valid_case("an open task with one class is forwarded", {})
# Without any requirement, the card would be invalid in every version, and close the connection.
_rules.add_invalid_case(
    "an open task with one class that omits `single-class` is ignored", {"needs": [DERIVED_COLUMNS]}
)
_rules.add_invalid_case(
    "an open task with one class that permits no proposals is ignored", {"is_extensible": False}
)
