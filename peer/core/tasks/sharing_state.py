"""The conditions under which a device may share anything for a task.

The owner decides whether to take part, the grant can forbid sharing for a time, and the author can
end the task. `Participation` makes each transition, together with its effects on the model.
"""

from __future__ import annotations

from protocol.light_dataclasses import dataclass

from ...consent.grants import DenialReason
from .owner_decision import OwnerDecision


@dataclass(slots=True)
class SharingState:
    """The owner's decision on one task, and the reasons for which it may not apply now."""

    decision: OwnerDecision
    ends: int | None
    """The task's end date, if it has one."""
    lacks_update_policy: bool = False
    """True for a secure task whose sums the release rule cannot plan."""
    denial: DenialReason | None = None
    """The reason why all disclosures for the task are currently denied, if they are."""
    is_closed: bool = False
    """True if the author has closed the task or a revision has superseded it."""

    @property
    def is_allowed(self) -> bool:
        """True if the owner has accepted the task, and its terms do not forbid all sharing now."""
        return self.decision is OwnerDecision.ACCEPTED and self.denial is None

    @property
    def is_away(self) -> bool:
        """True while a term that ends by itself, such as the sharing hours, forbids sharing."""
        return self.denial is not None and self.denial.means_away

    @property
    def is_suspended(self) -> bool:
        """True while a pause or an expired grant forbids sharing, which withdraws the rows."""
        return self.denial is not None and not self.denial.means_away

    def has_ended(self, now: float) -> bool:
        if self.is_closed or self.lacks_update_policy:
            return True
        return self.ends is not None and now >= self.ends
