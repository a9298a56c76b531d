"""A model of one owner's consent, written from `docs/guides/consent.md`.

It imports nothing from Chinwag. All requests come from one device, and standing consent always
concerns the owner's first file.
"""

import math
import time
from dataclasses import dataclass, field, replace

FIRST_FILE = 0


@dataclass(eq=False)
class Standing:
    """A standing consent. `extras` holds "exact" and "noise" if it covers such requests."""

    columns: frozenset
    extras: frozenset
    end: float
    is_revoked: bool = False
    is_resting: bool = False
    replaces: Standing | None = None

    def covers(self, work, withheld):
        return work.columns - withheld <= self.columns and work.needs <= self.extras

    def has_replaced(self, other):
        earlier = self.replaces
        return earlier is not None and (earlier is other or earlier.has_replaced(other))


@dataclass
class Terms:
    """The owner's terms. `hours` holds two hours of the day."""

    end: float = math.inf
    hours: tuple | None = None
    every_s: float = 0.0
    only: frozenset | None = None


@dataclass(eq=False)
class Work:
    """A task or study. `state` is "offered", "accepted" or "left".

    `shared` holds the withheld columns that the owner has shared with this work only.
    `is_refused` and `former_end` describe the last decision under its name.
    """

    name: str
    is_study: bool
    columns: frozenset
    needs: frozenset
    state: str = "offered"
    file: int = FIRST_FILE
    withheld: frozenset = frozenset()
    shared: frozenset = frozenset()
    is_reviewed: bool = False
    is_unconfirmed: bool = False
    terms: Terms = field(default_factory=Terms)
    standing: Standing | None = None
    standing_end: float = math.inf
    accepted_by: list = field(default_factory=list)
    is_refused: bool = False
    former_end: float = math.inf
    is_custom: bool = False
    sent_at: float = -math.inf
    counts_from: float = -math.inf
    """The start of the daemon from which an interval may count, if nothing was sent since."""

    @property
    def end(self):
        return min(self.terms.end, self.standing_end)


class Owner:
    """The decisions of one owner, and what they allow."""

    def __init__(self, others, now):
        self.others = frozenset(others)
        self.work = {}
        self.withheld = frozenset()
        """The columns that the owner withholds on the whole device."""
        self.parents = {}
        """For each file that `fit` has stored, the file that it counts as."""
        self.consents = []
        self.is_paused = False
        self.started_at = now

    # The owner's commands

    def accept(self, work, *, file=None, withhold=(), share=(), review=None):
        file = work.file if file is None else file
        if file != work.file and file not in self.parents:
            work.shared = frozenset()
        work.shared |= self.withheld.intersection(share)
        if work.state != "accepted" or file != work.file:
            work.withheld = self.list_withheld(work)
        work.withheld = work.withheld.union(withhold).difference(share)
        work.shared -= work.withheld
        work.is_unconfirmed = False
        self.withheld |= work.withheld
        work.state = "accepted"
        work.file = file
        work.is_refused = False
        work.former_end = math.inf
        if review is not None:
            work.is_reviewed = review

    def list_withheld(self, work):
        """Return the columns that work would not read if the owner joined it."""
        return work.withheld | ((self.withheld & work.columns) - work.shared)

    def list_readers(self):
        """Return the names of the running work that reads a withheld column."""
        running = [work for work in self.work.values() if work.state == "accepted"]
        return {work.name for work in running if (work.columns - work.withheld) & self.withheld}

    def fit(self, work, frame, *, may_accept):
        """Give a task the rows of a data frame, and return False if that must be refused."""
        if work.state != "accepted" and (work.is_refused or not may_accept):
            return False
        self.parents[frame] = self.parents.get(work.file, work.file)
        self.accept(work, file=frame)
        return True

    def set_terms(self, work, now, *, is_reset=False, end=None, **terms):
        own_end = work.terms.end
        shown_end = work.end
        if is_reset:
            work.terms = Terms()
        for name, value in terms.items():
            setattr(work.terms, name, value)
        if end == shown_end:
            work.terms.end = own_end
        elif end is not None:
            work.terms.end = end
            if work.standing_end <= now:
                work.standing_end = math.inf
        work.counts_from = self.started_at

    def leave(self, work):
        work.state = "left"
        work.is_refused = True
        if work.is_study:
            work.standing = None
            work.standing_end = math.inf

    def allow(self, consent, now):
        """Return the names of the work that moves to a new consent, and of the work beyond it."""
        if self.consents and not self.consents[-1].is_revoked:
            consent.replaces = self.consents[-1]
        consent.columns -= self.withheld
        self.consents.append(consent)
        moved = set()
        beyond = set()
        for work in self._list_standing_work():
            if work.end <= now:
                continue
            if work.file != FIRST_FILE or not consent.covers(work, work.withheld):
                beyond.add(work.name)
            elif consent.has_replaced(work.standing):
                work.standing = consent
                work.standing_end = consent.end
                moved.add(work.name)
        return moved, beyond

    def disallow(self, *, leave):
        self.consents[-1].is_revoked = True
        if leave:
            for work in self._list_standing_work():
                self.leave(work)

    @property
    def may_disallow(self):
        if not self.consents:
            return False
        return not self.consents[-1].is_revoked or bool(self._list_standing_work())

    def _list_standing_work(self):
        accepted = [work for work in self.work.values() if work.state == "accepted"]
        return [work for work in accepted if work.standing or work.accepted_by]

    # What happens without the owner

    def notice_restore(self):
        """Hold back the consent that the device's later record cannot confirm."""
        for consent in self.consents:
            consent.is_resting = True
        for work in self.work.values():
            work.is_unconfirmed = work.is_study and work.state == "accepted"

    def revise(self, work, *, asks_again):
        if asks_again or work.state == "left":
            work.state = "offered"

    def recreate(self, work):
        """Replace closed work by a namesake, which inherits the restrictions and nothing else."""
        self.work[work.name] = Work(
            work.name,
            work.is_study,
            work.columns,
            work.needs,
            file=work.file,
            withheld=work.withheld,
            is_reviewed=work.is_reviewed,
            terms=replace(work.terms),
            is_refused=work.is_refused,
            former_end=min(work.end, work.former_end),
            is_custom=work.is_custom,
            counts_from=self.started_at if work.terms.every_s else -math.inf,
        )
        return self.work[work.name]

    def settle(self, now):
        """End the studies that have expired, and let standing consent accept what it covers."""
        for work in self.work.values():
            if work.is_study and work.state == "accepted" and work.end <= now:
                self.leave(work)
            if self._is_accepted_automatically(work, now):
                self.accept(work)
                work.standing = self.consents[-1]
                work.standing_end = work.standing.end
                work.accepted_by.append(work.standing)

    def _is_accepted_automatically(self, work, now):
        if not self.consents or self.is_paused or work.state != "offered" or work.is_refused:
            return False
        if work.file != FIRST_FILE or work.is_custom:
            return False
        consent = self.consents[-1]
        if consent.is_revoked or consent.is_resting:
            return False
        if now >= min(consent.end, work.end, work.former_end):
            return False
        return consent.covers(work, self.list_withheld(work))

    # What may leave

    def find_ban(self, work, now):
        """Return the reason why nothing at all may be sent for some work, or None."""
        if work.state != "accepted":
            return work.state
        if self.is_paused:
            return "paused"
        if work.end <= now:
            return "expired"
        if work.terms.hours is not None:
            first, last = work.terms.hours
            if (time.localtime(now).tm_hour - first) % 24 >= (last - first) % 24:
                return "other hours"
        return None

    def find_session_ban(self, work, now, recipients):
        """Return the reason why no secure sum with these devices may begin, or None."""
        if work.is_reviewed or work.is_unconfirmed:
            return "not reviewed"
        if work.terms.only is not None and not recipients <= work.terms.only:
            return "other devices"
        if now < work.sent_at + work.terms.every_s:
            return "too soon"
        return self.find_ban(work, now)

    def must_share(self, work, now):
        """Return True if new rows must reach the others."""
        if work.is_custom:
            return False  # No script trains.
        if "noise" in work.needs and self._ends_soon(work, now):
            return False
        is_due = now >= work.counts_from + work.terms.every_s
        return is_due and self.find_session_ban(work, now, self.others) is None

    def _ends_soon(self, work, now):
        """Return True in a grant's last minute, and in the last five minutes of its hours."""
        return work.end <= now + 60 or self.find_ban(work, now + 300) == "other hours"
