"""Cases for the validation of task cards with clusters, several targets or optional columns
(SPEC 17.1.1).
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from protocol.cards.submodel_rules import MAX_OUTPUTS
from protocol.cards.task_requirements import LEDGER, SUBMODEL_OPTIONS, SUBMODELS

from .card_fields import TargetFields, TaskFields
from .card_rules import CardRules

TARGET: Final[TargetFields] = {"name": "z", "classes": []}
SECURE: Final[TaskFields] = {
    "privacy": "sums",
    "updates": "batched",
    "needs": [LEDGER, SUBMODELS],
    "thresholds": {"min_rows": 1, "min_peers": 6},
}
ALL_OPTIONS: Final[TaskFields] = {
    "clusters": 2,
    "extra_targets": [TARGET],
    "optional_columns": True,
    "columns": [{"name": "a", "is_gappy": True}],
}

VALID: Final[Mapping[str, TaskFields]] = {
    "an open task with clusters, several targets and optional columns": ALL_OPTIONS,
    "a batched task with clusters, several targets and optional columns": {**SECURE, **ALL_OPTIONS},
}

INVALID: Final[Mapping[str, TaskFields]] = {
    "clusters that omits `submodels`": {"clusters": 2, "needs": None},
    "`prunes_clusters` but no `clusters`": {"prunes_clusters": True},
    "clusters and shared scores that omits `submodel-options`": {
        "clusters": 2,
        "is_evaluated": True,
    },
    "clusters but no target": {"clusters": 2, "model": "pca", "target": {**TARGET, "name": ""}},
    "fewer devices than a quorum for each cluster": {**SECURE, "clusters": 3},
    "the same target twice": {"extra_targets": [TARGET, TARGET]},
    "several targets that is extensible and omits `submodel-options`": {
        "extra_targets": [TARGET],
        "is_extensible": True,
    },
    "too many classes in all targets": {
        "extra_targets": [
            {"name": f"z{k}", "classes": list(map(str, range(MAX_OUTPUTS // 4)))} for k in range(4)
        ]
    },
    "optional columns that allow no missing values": {
        "optional_columns": True,
        "columns": [{"name": "a", "is_gappy": False}],
    },
}

_rules = CardRules("17.1.1", SUBMODEL_OPTIONS, {"needs": [SUBMODELS]})
for _what, _changes in VALID.items():
    _rules.add_valid_case(f"{_what} is forwarded", _changes)
for _what, _changes in INVALID.items():
    _rules.add_invalid_case(f"a task with {_what} is ignored", _changes)
