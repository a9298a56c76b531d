"""The event that ends each wait, whether or not an owner can bring it about.

The type checker rejects a cause that has none.
"""

from __future__ import annotations

from typing import assert_never

from .waits import WaitCause


def describe_ending(cause: WaitCause) -> str | None:
    """Return the event that ends a wait, or None for a final state, in which nothing is awaited."""
    match cause:
        case (
            WaitCause.LEFT
            | WaitCause.FORGOTTEN
            | WaitCause.CLOSED
            | WaitCause.EXPIRED
            | WaitCause.NO_POLICY
            | WaitCause.DECLINED
            | WaitCause.FINISHED
            | WaitCause.TRAINED_ONCE
        ):
            return None
        case WaitCause.STORAGE | WaitCause.ERROR | WaitCause.UNREADABLE | WaitCause.SITE_UNREADABLE:
            return "the problem is repaired"
        case WaitCause.KEPT_ROWS | WaitCause.KEPT_MODEL:
            return "the file has its rows again, or the task is erased"
        case WaitCause.MANY_TASKS:
            return "fewer tasks run on those devices"
        case WaitCause.UNKNOWN_LABELS:
            return "the labels are added, mapped or corrected"
        case (
            WaitCause.OWN_CORRECTION
            | WaitCause.APPROVAL
            | WaitCause.CORRECTIONS
            | WaitCause.OWN_APPROVAL
            | WaitCause.CONSENT
            | WaitCause.STAYING_OUT
            | WaitCause.NOT_JOINED
            | WaitCause.PARTY_CONSENT
            | WaitCause.OWN_REVIEW
            | WaitCause.SITE_REVIEW
            | WaitCause.SITE_APPROVAL
            | WaitCause.OWN_CHANGE
        ):
            return "the owners have decided"
        case (
            WaitCause.BUDGET
            | WaitCause.PAUSED
            | WaitCause.PEER_PAUSED
            | WaitCause.PARTY_PAUSED
            | WaitCause.SITE_PAUSED
            | WaitCause.GRANT_INTERVAL
        ):
            return "the owner's limits allow sharing"
        case (
            WaitCause.UNHEARD
            | WaitCause.NO_LINK
            | WaitCause.NO_FORWARDER
            | WaitCause.INTERRUPTED
            | WaitCause.OFFLINE
            | WaitCause.RESTORED
            | WaitCause.ABSENT
            | WaitCause.ABSENT_AND_PAUSED
            | WaitCause.ABSENT_TOTAL
            | WaitCause.WAIVING
            | WaitCause.REMOVAL
            | WaitCause.RESTORED_RUN
            | WaitCause.NEW_DEVICE
            | WaitCause.EARLIER_MODEL
            | WaitCause.EARLIER_ROWS
            | WaitCause.PARTY_OFFLINE
            | WaitCause.BROKER
            | WaitCause.SITE_OFFLINE
            | WaitCause.STEP_LOST
        ):
            return "the devices are connected again"
        case WaitCause.REPLACED | WaitCause.GONE | WaitCause.FOUNDER_GONE:
            return "that device returns or is revoked"
        case WaitCause.STALLED:
            return "the model is trained afresh"
        case WaitCause.NO_MAINTAINER:
            return "a member takes the task over"
        case (
            WaitCause.START
            | WaitCause.QUORUM
            | WaitCause.FEWER_DEVICES
            | WaitCause.NO_GOSSIP
            | WaitCause.GROUP_QUORUM
            | WaitCause.FEW_PEERS
            | WaitCause.ALONE
            | WaitCause.FEW_SITES
        ):
            return "enough devices have accepted and are online"
        case WaitCause.COHORT_FULL:
            return "a contributing device leaves"
        case (
            WaitCause.REVOKED
            | WaitCause.NEW_ROWS
            | WaitCause.AFTER_RESTORE
            | WaitCause.FEW_ROWS
            | WaitCause.FEW_NEW_ROWS
            | WaitCause.FEW_EXAMPLES
        ):
            return "there are enough new rows"
        case WaitCause.OPEN_REVISION:
            return "those owners agree, or the others do after 30 days of absence"
        case WaitCause.REVOKED_AFTER_WAIVER:
            return "the owners can agree to go on, after 30 days of absence"
        case WaitCause.OUTDATED | WaitCause.UNSUPPORTED:
            return "Chinwag is updated"
        case (
            WaitCause.NOISY_RUN_FAILED
            | WaitCause.WEIGHTS_LOST
            | WaitCause.PARTY_LEFT
            | WaitCause.ANALYST_REVOKED
            | WaitCause.MANY_SITES
        ):
            return "a new task or study replaces this one"
        case (
            WaitCause.DISAGREEMENT
            | WaitCause.NO_ENTRY
            | WaitCause.FAILED
            | WaitCause.FORMING
            | WaitCause.LEFT_OUT
            | WaitCause.ROLLING_LOG
            | WaitCause.ATTEMPT_FAILED
        ):
            return "the next automatic attempt succeeds"
        case (
            WaitCause.LOADING | WaitCause.READING | WaitCause.FILE_CHANGED | WaitCause.SITE_LOADING
        ):
            return "the rows have been read"
        case WaitCause.NO_SCRIPT:
            return "the training script runs"
        case (
            WaitCause.TURN
            | WaitCause.TRAINING
            | WaitCause.GROUPS_FORMING
            | WaitCause.GROUPS_TRAINING
            | WaitCause.OTHER_SUMS
            | WaitCause.DOWNLOADING
            | WaitCause.CATCHING_UP
            | WaitCause.INITIAL_WEIGHTS
            | WaitCause.LOCAL_TRAINING
            | WaitCause.APP_RUNNING
            | WaitCause.NOT_SAMPLED
            | WaitCause.ROUND
            | WaitCause.AGGREGATING
            | WaitCause.SITE_SLOW
            | WaitCause.SITE_PERMIT
            | WaitCause.COHORT_CHECK
        ):
            return "the devices have finished the present step"
        case (
            WaitCause.SITE_LEFT
            | WaitCause.ANALYST
            | WaitCause.ENROLLING
            | WaitCause.ENROLLING_PER_SITE
            | WaitCause.HELD_BACK
            | WaitCause.SITE_OMITTED
            | WaitCause.COHORT_CHANGED
        ):
            return "the analyst starts or refreshes the study"
    assert_never(cause)
