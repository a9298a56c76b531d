"""The update policies, which say what members may work out by comparing aggregates. Each policy is
declared once, here.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final


@dataclass(frozen=True, slots=True)
class Policy:
    """An update policy.

    Attributes
    ----------
    name
        The value of `updates` on a card.
    hides_device_totals
        True if a device's rows are summed only in versions. An owner who accepts any other policy
        approves a waiver.
    has_local_rule
        True if each device compares its rows with its own earlier releases, so that its totals hide
        single edits.
    reveals_edits
        True if every edit may be derived. An owner who accepts such a policy approves all
        corrections in advance.
    """

    name: str
    hides_device_totals: bool = False
    has_local_rule: bool = False
    reveals_edits: bool = False


BATCHED: Final = Policy("batched", hides_device_totals=True)
PER_SITE: Final = Policy("per-site", has_local_rule=True)
IMMEDIATE: Final = Policy("immediate", reveals_edits=True)

POLICIES: Final = {policy.name: policy for policy in (BATCHED, PER_SITE, IMMEDIATE)}
