"""The result of comparing a scope's current rows with everything that its dataset has released
(SPEC 10.6).

The trainer process computes it (`peer/worker/release_rule/row_comparison.py`). A *view* is the id
of the rows that one task or study reads from one snapshot of the data file.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

ChangeCounts = Mapping[str, int]
"""The number of rows that a correction would expose, by cause. The keys are the fields of
`RowCounts` in the trainer.
"""


@dataclass(slots=True)
class LocalRuleOutcome:
    """The rows that the per-site policy releases without the owner's approval."""

    view: str | None
    """The current view, an earlier one, or None if there is none to contribute."""
    waiting_rows: int = 0
    """The number of added rows that the earlier view lacks, if the rows differ from it in no other
    way.
    """
    change: ChangeCounts | None = None
    """The change that the owner must approve before the current view may be released, if it is held
    back.
    """
    needs_all: bool = False
    """True if the task should train on its test rows too, because they are too few to be left
    out.
    """


@dataclass(slots=True)
class Comparison:
    """How the current rows relate to the earlier releases. The keys of the dictionaries are version
    ids.
    """

    is_fresh: bool = False
    """True if at least `min_rows` of the rows cannot be cancelled by any combination of earlier
    releases.
    """
    equal: list[str] = field(default_factory=list)
    """The scope's released views that hold the same input as the current one."""
    unchanged: dict[bytes, str] = field(default_factory=dict)
    """The view to contribute to each version that the current rows repeat."""
    copies: dict[bytes, str] = field(default_factory=dict)
    """The view of a kept copy of the file, for each other version that such a copy repeats."""
    appended: dict[bytes, int] = field(default_factory=dict)
    """The number of rows added since each of those copies, if the rows differ from it in no other
    way.
    """
    correctable: dict[bytes, ChangeCounts] = field(default_factory=dict)
    """The exposure for each version in which the current rows could replace the earlier ones as a
    correction.
    """
    site: LocalRuleOutcome | None = None
    """The outcome under the per-site policy, if that protects the dataset."""
    inherited: list[str] = field(default_factory=list)
    """The scope's views that hold the same input as a release of the task that it revises."""
