"""The reasons why a task or study does not advance, and the actions that help.

Each component reports the waits that it knows of. `choose_wait` picks the one to show, and
`wording.py` turns it into sentences. `endings.py` names the event that ends each of them.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from enum import StrEnum
from typing import Final, Literal, NamedTuple


class WaitCause(StrEnum):
    """The cause of a wait. If several apply, the one that is listed first is shown."""

    # This device has left, and must stay on until another participant knows.
    UNHEARD = "unheard"

    # A secure aggregate cannot run. These also concern a device that has left while its rows are
    # still in the model.
    BUDGET = "budget"
    NOISY_RUN_FAILED = "noisy-run-failed"
    STORAGE = "storage"
    OWN_CORRECTION = "own-correction"
    NO_LINK = "no-link"
    NO_FORWARDER = "no-forwarder"
    APPROVAL = "approval"
    CORRECTIONS = "corrections"
    DISAGREEMENT = "disagreement"
    NO_ENTRY = "no-entry"
    START = "start"
    QUORUM = "quorum"
    GROUP_QUORUM = "group-quorum"
    REVOKED = "revoked"
    REVOKED_AFTER_WAIVER = "revoked-after-waiver"
    OUTDATED = "outdated"
    UNREADABLE = "unreadable"
    PEER_PAUSED = "peer-paused"
    INTERRUPTED = "interrupted"
    OFFLINE = "offline"
    RESTORED = "restored"
    ABSENT = "absent"
    ABSENT_AND_PAUSED = "absent-and-paused"
    ABSENT_TOTAL = "absent-total"
    LOADING = "loading"
    WAIVING = "waiving"
    FAILED = "failed"
    FORMING = "forming"
    TURN = "turn"
    NEW_ROWS = "new-rows"
    AFTER_RESTORE = "after-restore"
    OWN_APPROVAL = "own-approval"

    # This device does not contribute.
    LEFT = "left"
    FORGOTTEN = "forgotten"
    CLOSED = "closed"
    EXPIRED = "expired"
    NO_POLICY = "no-policy"
    UNSUPPORTED = "unsupported"
    DECLINED = "declined"
    CONSENT = "consent"
    PAUSED = "paused"
    ERROR = "error"
    READING = "reading"
    FEW_ROWS = "few-rows"
    OPEN_REVISION = "open-revision"
    FEW_PEERS = "few-peers"

    # Rows that this device has deleted are still in the model.
    REMOVAL = "removal"
    ROLLING_LOG = "rolling-log"

    # This device was restored from a backup, and the fresh run would lose a sleeping device.
    RESTORED_RUN = "restored-run"

    # An iterative model lacks a new device, and the fresh fit would lose a sleeping one.
    NEW_DEVICE = "new-device"

    ALONE = "alone"

    # These accompany a task's other waits, and do not compete with them.
    REPLACED = "replaced"
    GONE = "gone"
    FOUNDER_GONE = "founder-gone"
    NO_MAINTAINER = "no-maintainer"
    FEWER_DEVICES = "fewer-devices"
    NO_GOSSIP = "no-gossip"
    STAYING_OUT = "staying-out"
    NOT_JOINED = "not-joined"
    MANY_TASKS = "many-tasks"
    UNKNOWN_LABELS = "unknown-labels"
    FILE_CHANGED = "file-changed"
    KEPT_ROWS = "kept-rows"
    KEPT_MODEL = "kept-model"
    EARLIER_MODEL = "earlier-model"
    EARLIER_ROWS = "earlier-rows"
    STALLED = "stalled"

    # The task is running.
    TRAINING = "training"
    TRAINED_ONCE = "trained-once"
    GROUPS_FORMING = "groups-forming"
    GROUPS_TRAINING = "groups-training"
    FEW_NEW_ROWS = "few-new-rows"
    COHORT_FULL = "cohort-full"
    OTHER_SUMS = "other-sums"
    LEFT_OUT = "left-out"

    # A custom model is trained in rounds.
    FINISHED = "finished"
    NO_SCRIPT = "no-script"
    FEW_EXAMPLES = "few-examples"
    DOWNLOADING = "downloading"
    CATCHING_UP = "catching-up"
    STEP_LOST = "step-lost"
    WEIGHTS_LOST = "weights-lost"
    INITIAL_WEIGHTS = "initial-weights"
    LOCAL_TRAINING = "local-training"
    APP_RUNNING = "app-running"
    NOT_SAMPLED = "not-sampled"
    GRANT_INTERVAL = "grant-interval"
    ROUND = "round"
    AGGREGATING = "aggregating"

    # A vertical task needs all its parties.
    PARTY_LEFT = "party-left"
    PARTY_CONSENT = "party-consent"
    PARTY_PAUSED = "party-paused"
    PARTY_OFFLINE = "party-offline"

    # A study or one of its questions waits.
    ANALYST_REVOKED = "analyst-revoked"
    OWN_REVIEW = "own-review"
    BROKER = "broker"
    SITE_SLOW = "site-slow"
    SITE_LOADING = "site-loading"
    SITE_OFFLINE = "site-offline"
    SITE_PAUSED = "site-paused"
    SITE_REVIEW = "site-review"
    SITE_UNREADABLE = "site-unreadable"
    SITE_LEFT = "site-left"
    SITE_APPROVAL = "site-approval"
    SITE_PERMIT = "site-permit"
    COHORT_CHECK = "cohort-check"
    FEW_SITES = "few-sites"
    ATTEMPT_FAILED = "attempt-failed"
    OWN_CHANGE = "own-change"
    ANALYST = "analyst"
    MANY_SITES = "many-sites"
    ENROLLING = "enrolling"
    ENROLLING_PER_SITE = "enrolling-per-site"
    HELD_BACK = "held-back"
    SITE_OMITTED = "site-omitted"
    COHORT_CHANGED = "cohort-changed"


BLOCKED_CAUSES: Final[Mapping[WaitCause, str]] = {
    WaitCause.BUDGET: "budget",
    WaitCause.NOISY_RUN_FAILED: "budget",
    WaitCause.STORAGE: "storage",
    WaitCause.OWN_CORRECTION: "approval",
    WaitCause.APPROVAL: "approval",
    WaitCause.OPEN_REVISION: "approval",
    WaitCause.CORRECTIONS: "own-approval",
    WaitCause.NO_LINK: "unreachable",
    WaitCause.NO_FORWARDER: "unreachable",
    WaitCause.DISAGREEMENT: "unreachable",
    WaitCause.NO_ENTRY: "unreachable",
    WaitCause.FORMING: "unreachable",
    WaitCause.START: "start",
    WaitCause.QUORUM: "quorum",
    WaitCause.GROUP_QUORUM: "quorum",
    WaitCause.REVOKED: "offline",
    WaitCause.REVOKED_AFTER_WAIVER: "offline",
    WaitCause.OUTDATED: "offline",
    WaitCause.UNREADABLE: "offline",
    WaitCause.PEER_PAUSED: "offline",
    WaitCause.INTERRUPTED: "offline",
    WaitCause.OFFLINE: "offline",
    WaitCause.RESTORED: "absent",
    WaitCause.ABSENT: "absent",
    WaitCause.ABSENT_AND_PAUSED: "absent",
    WaitCause.ABSENT_TOTAL: "absent",
    WaitCause.LOADING: "loading",
    WaitCause.WAIVING: "waiving",
    WaitCause.FAILED: "failed",
    WaitCause.TURN: "new-rows",
    WaitCause.NEW_ROWS: "new-rows",
    WaitCause.AFTER_RESTORE: "new-rows",
}
"""The causes that hold up an aggregate, each with the coarser keyword that a status gives as
`blocked.cause`.
"""

ROUTINE_CAUSES: Final = (
    WaitCause.TURN,
    WaitCause.NEW_ROWS,
    WaitCause.AFTER_RESTORE,
    WaitCause.RESTORED,
)
"""The causes among those that clear up as rows arrive, so that the task still counts as running."""


class RemedyKind(StrEnum):
    """An action with which an owner ends a wait, or finds out more about it."""

    REVIEW = "review"
    ACCEPT = "accept"
    ACCEPT_IN_CLUSTER = "accept-in-cluster"
    APPROVE = "approve"
    START_WITHOUT = "start-without"
    START_DAEMON = "start-daemon"
    RESUME = "resume"
    CLOSE = "close"
    ERASE = "erase"
    INVITE = "invite"
    REVOKE = "revoke"
    REVOKE_ON_FOUNDER = "revoke-on-founder"
    RECOVER = "recover"
    TAKE_OVER = "take-over"
    REVISE_TO_OPEN = "revise-to-open"
    REVISE_TO_SECURE = "revise-to-secure"
    TRAIN_AGAIN = "train-again"
    RENEW = "renew"
    TRAIN_AFRESH = "train-afresh"
    LOWER_MINIMUM = "lower-minimum"
    PROPOSE_CLASSES = "propose-classes"
    REVISE_CLASSES = "revise-classes"
    MAP_LABELS = "map-labels"
    RESET_GRANT = "reset-grant"
    RAISE_BUDGET = "raise-budget"
    UPDATE = "update"
    CHECK_GRANTS = "check-grants"
    CHECK_PEERS = "check-peers"
    CHECK_STATUS = "check-status"
    DIAGNOSE = "diagnose"
    FORWARD = "forward"
    CONNECT = "connect"
    REPAIR = "repair"
    EXPORT = "export"
    ACCEPT_STUDY = "accept-study"
    REVIEW_QUESTIONS = "review-questions"
    START_STUDY = "start-study"
    REFRESH = "refresh"
    APPROVE_AND_REFRESH = "approve-and-refresh"
    NEW_STUDY = "new-study"
    CHECK_STUDY = "check-study"
    CHECK_RELAY = "check-relay"


class Remedy(NamedTuple):
    """An action and the place to take it."""

    kind: RemedyKind
    devices: Sequence[str] | None = ()
    """The devices whose owners must act. An empty list means this device, and None means any
    further one.
    """
    argument: str | None = None
    """The name of a cluster, or the advice that came with an error."""
    values: Sequence[str] = ()
    """The last arguments of the command, such as the id of a device or mapping entries."""


class Progress(NamedTuple):
    """A count of rounds, steps, rows or devices, and the count that ends the wait if that is
    known.
    """

    done: int
    total: int | None = None


class Wait(NamedTuple):
    """A reason why a task or study does not advance. The fields after `action` are set only for the
    causes that mention them.
    """

    cause: WaitCause
    devices: Sequence[str] = ()
    deadline: float | None = None
    """The Unix time at which the wait ends by itself."""
    progress: Progress | None = None
    action: Remedy | None = None
    offline: Sequence[str] = ()
    paused: Sequence[str] = ()
    others: Sequence[str] = ()
    """Further devices in the role that the cause implies, such as the restored ones."""
    excluded: Sequence[str] = ()
    """The devices with which the owner's terms forbid sharing."""
    lacking: Sequence[str] = ()
    """The devices that have yet to gain the `n_rows` new rows which would end the wait."""
    unreadable: Sequence[str] = ()
    """The devices without which there cannot be enough new rows, but whose file is unusable."""
    tasks: Sequence[str] = ()
    """The earlier tasks and studies that used the same rows."""
    n_rows: int | None = None
    n_devices: int | None = None
    cluster: str | None = None
    """The declared cluster that the wait concerns, or "" for the devices outside all clusters."""
    is_suspended: bool = False
    """True if this device takes no gradient steps while it waits."""
    is_kept: bool = False
    """True if earlier rows or an earlier model stay in use."""
    is_final: bool = False
    """True if the model of an ended task no longer follows withdrawals."""
    needs_refresh: bool = False
    """True if the waiting rows enter only once a study's analyst refreshes it."""
    precedes_approval: bool = False
    """True if this device's owner will be asked to approve an edit once the wait has ended."""
    can_skip: Literal["always", "if-safe"] | None = None
    """The condition under which a question could go on without the devices, if it can."""
    detail: str | None = None
    """A name, or the message of the underlying error."""

    @classmethod
    def from_error(cls, message: str, advice: str | None) -> Wait:
        """Return the wait for the owner to repair an error."""
        if advice is None:
            return cls(WaitCause.ERROR, detail=message)
        return cls(
            WaitCause.ERROR, action=Remedy(RemedyKind.REPAIR, argument=advice), detail=message
        )


_RANKS: Final = {cause: rank for rank, cause in enumerate(WaitCause)}


def choose_wait(waits: Iterable[Wait | None]) -> Wait | None:
    """Return the wait that the owner should see, or None if nothing waits."""
    present = [wait for wait in waits if wait is not None]
    return min(present, key=lambda wait: _RANKS[wait.cause], default=None)
