"""Detection of a cloned identity or of a restore from an older backup.

A peer's records carry increasing sequence numbers, and neighbours send the newest one back to it. A
record that has this peer's key but an unfamiliar number has one of two causes.

A number above this peer's newest was signed by a running clone. The two devices would count as one
peer with two sets of statistics, so one of them, chosen deterministically, stays silent until its
owner gives it a new identity.

A number between the last one on disk and the first one signed since startup means that this peer
was restored from a backup. Its state for the current epoch is then stale. After the clock has once
been ahead, numbers are consecutive and leave no such gap. A restored peer then finds that one of
its first numbers was already used for another record.
"""

from __future__ import annotations

from collections import deque
from enum import Enum, auto
from typing import Final

from protocol.membership.peer_records import PeerRecord

from ...status.membership_records import Copy

SILENT_S: Final = 3600.0
"""Seconds before a silenced clone tries again, since the other device may be gone or have a new
identity by then.

If the conflict persists, averaging restarts, but no more often than it does anyway
(`model_state/gossip_average.EPOCH_S`).
"""

REPORT_CLONE_S: Final = 1.5 * SILENT_S
"""Seconds for which the status reports a clone after it was last seen. A silenced clone reappears
every SILENT_S.
"""

MAX_ANSWERS: Final = 8
"""Maximum number of records signed in response to a clone within SILENT_S.

Two suffice to inform both devices. Clones with the same address and name cannot break the tie and
would otherwise respond forever.
"""

FIRST_RECORDS: Final = 16
"""Number of records after startup that are kept for comparison. A device signs a few before it
meets a neighbour.
"""


class CloneVerdict(Enum):
    """The outcome of checking whether a peer advertisement signed with this device's key indicates
    a clone or a restored backup.
    """

    NOTHING = auto()
    PAST = auto()
    """This peer signed the record before it was restored from an older backup."""
    COPY = auto()
    """The record is a new one signed by a clone."""
    KNOWN = auto()
    """The record is from a clone but is not new, so the clone may be gone."""


class CloneDetector:
    """Detects that another device is using this peer's key, or that this device was restored from a
    backup.

    `saved` is the sequence number of this peer's last signed advertisement, as stored on disk at
    startup.
    """

    def __init__(self, saved: int) -> None:
        self._saved = saved
        self._first: int | None = None
        self._first_records: dict[int, PeerRecord] = {}
        self._other: PeerRecord | None = None
        self._noticed = 0.0
        self._silent_until = 0.0
        self._answers: deque[float] = deque(maxlen=MAX_ANSWERS)

    def note_signed(self, record: PeerRecord) -> None:
        """Remember the first peer advertisements signed since startup, which are used to detect a
        restored backup.
        """
        if self._first is None:
            self._first = record.sequence
        if len(self._first_records) < FIRST_RECORDS:
            self._first_records[record.sequence] = record

    def classify(self, theirs: PeerRecord, mine: PeerRecord, now: float) -> CloneVerdict:
        """Detect a cloned device or a restored backup by comparing two peer advertisements signed
        with this device's key.

        `theirs` came from the network, and `mine` is the newest local one. Detecting a clone may
        suspend this device.
        """
        if theirs.sequence > mine.sequence:
            if self._other is not None and theirs.sequence <= self._other.sequence:
                return CloneVerdict.KNOWN
            self._other, self._noticed = theirs, now
            if theirs.addresses and (mine.addresses, mine.name) > (theirs.addresses, theirs.name):
                self._silent_until = now + SILENT_S
            return CloneVerdict.COPY
        is_in_gap = self._first is not None and theirs.sequence < self._first
        is_reused = self._first_records.get(theirs.sequence, theirs) != theirs
        if theirs.sequence > self._saved and (is_in_gap or is_reused):
            self._saved = theirs.sequence
            return CloneVerdict.PAST
        return CloneVerdict.NOTHING

    def may_answer(self, now: float) -> bool:
        """Return True if the rate limit allows another warning to a device that uses this peer's
        key, and count that warning.
        """
        if len(self._answers) == MAX_ANSWERS and now - self._answers[0] < SILENT_S:
            return False
        self._answers.append(now)
        return True

    def is_silent(self, now: float) -> bool:
        """Return True if this device has suspended its participation because another device is
        using the same key.
        """
        return now < self._silent_until

    def status(self, now: float) -> Copy | None:
        """Return the name and addresses of another device recently seen using this peer's key, or
        None if there is none.
        """
        if self._other is None or now - self._noticed >= REPORT_CLONE_S:
            return None
        return Copy(
            name=self._other.name,
            addresses=list(self._other.addresses),
            is_silent=self.is_silent(now),
            at=self._noticed,
        )
