"""Storage of task notices, the signed announcements with which members start, decline, extend or
close a task (SPEC 12).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Final

from protocol.cards.task_notices import NOTICES, ProposedCategories, TaskNotice, open_notice
from protocol.cards.task_revisions import accepts_classes, extend_task, list_categories
from protocol.cards.tasks import Task
from protocol.membership.identity import PeerId
from protocol.signed_envelopes import MAX_BODY_BYTES
from protocol.wire import OutOfBounds, WireError

from ..persisted_records import Saved, StoreValue
from .reporting.summary import check_size

MAX_NOTICES: Final = 2048
"""Number of stored notices above which only those of a task's author are added. They take at most
14 MiB.
"""

CLUSTER_BYTES: Final = 80
"""The space that cards and notices reserve for the field that names a cluster."""


class NoticeBoard:
    """Stores each member's latest signed announcement (notice) about each task, such as declining
    it or proposing new classes.

    Methods that change the store return the records to persist.
    """

    def __init__(self, saved: Saved) -> None:
        self.cards: dict[tuple[bytes, PeerId], bytes] = {}
        """The signed notices, by task and signer."""
        self._notices: dict[bytes, dict[PeerId, TaskNotice]] = {}
        for card in saved.values.get(NOTICES, {}).values():
            with suppress(WireError):  # A neighbour replaces a damaged notice.
                self.add(card, *open_notice(card), is_exempt=True)

    def get(self, task: bytes) -> Mapping[PeerId, TaskNotice]:
        """Return each member's latest announcement about a task, keyed by the member's id."""
        return self._notices.get(task, {})

    def list_maintainers(self, task: bytes, author: bytes) -> list[PeerId]:
        """Return the members that can start, revise and close a task: its author, and then those
        that have taken it over.
        """
        successors = sorted(
            signer
            for signer, notice in self.get(task).items()
            if notice.is_taken_over and signer != author
        )
        return [PeerId(author), *successors]

    def find_closer(self, task: bytes, author: bytes) -> PeerId | None:
        """Return the maintainer that has closed a task, or None if it is open."""
        notices = self.get(task)
        for maintainer in self.list_maintainers(task, author):
            if maintainer in notices and notices[maintainer].is_closed:
                return maintainer
        return None

    def is_closed(self, task: bytes, author: bytes) -> bool:
        """Return True if a task's author, or a member that has taken it over, has closed it."""
        return self.find_closer(task, author) is not None

    def is_started(self, task: bytes, author: bytes) -> bool:
        """Return True if a maintainer has started a task without the devices that it expects."""
        notices = self.get(task)
        return any(
            notices[maintainer].is_started
            for maintainer in self.list_maintainers(task, author)
            if maintainer in notices
        )

    def add(
        self, card: bytes, signer: PeerId, notice: TaskNotice, *, is_exempt: bool
    ) -> StoreValue | None:
        """Store a member's verified announcement about a task, and return the record to persist.

        Return None if a newer one is known or the store is full. `is_exempt` lifts the size limit.
        """
        known = self.get(notice.task).get(signer)
        if known is None and len(self.cards) >= MAX_NOTICES and not is_exempt:
            return None
        if known is not None and (notice.sequence, card) <= (
            known.sequence,
            self.cards[notice.task, signer],
        ):
            return None
        self.cards[notice.task, signer] = card
        self._notices.setdefault(notice.task, {})[signer] = notice
        return StoreValue(NOTICES, (notice.task + signer).hex(), card)

    def prune(self, task: bytes, author: bytes) -> list[StoreValue]:
        """Delete the announcements about a closed task, except its maintainers', and return the
        deletions to persist.
        """
        maintainers = self.list_maintainers(task, author)
        signers = [signer for signer in self.get(task) if signer not in maintainers]
        for signer in signers:
            del self.cards[task, signer], self._notices[task][signer]
        return [StoreValue(NOTICES, (task + signer).hex(), None) for signer in signers]


def amend_task(task_id: bytes, task: Task, notices: Iterable[TaskNotice]) -> Task:
    """Extend a task definition with the classes and categories that members proposed, where the
    task permits this.

    Raises WireError if the result would exceed a size limit.
    """
    classes: list[str] = []
    categories: dict[str, list[str]] = {}
    for notice in notices:
        classes += notice.classes or ()
        for proposed in notice.categories or ():
            categories.setdefault(proposed.source, []).extend(proposed.texts)
    extended = extend_task(
        task, classes if accepts_classes(task) else (), categories if task.is_extensible else {}
    )
    if extended == task:
        return task
    # A peer that does not know `local_columns` must derive the same card.
    amended = replace(extended, amends=task_id, local_columns=None)
    check_size(amended)
    if len(amended.encode()) > MAX_BODY_BYTES - CLUSTER_BYTES:
        raise OutOfBounds(f"its card would be longer than {MAX_BODY_BYTES - CLUSTER_BYTES:,} bytes")
    return amended


def assign_cluster(task_id: bytes, task: Task, cluster: str | None) -> Task:
    """Return the copy of a task definition that the devices in the named cluster train on, or
    `task` itself if `cluster` is None.

    `task_id` is the id of the original definition. Each copy has its own id, so clusters never
    exchange data or models.
    """
    if cluster is None:
        return task
    return replace(task, amends=task_id, cluster=cluster, local_columns=None)


def merge_proposals(task_id: bytes, task: Task, notices: Mapping[PeerId, TaskNotice]) -> Task:
    """Return the task definition extended with the members' proposed classes and categories.

    If the result exceeds a size limit, the newer half of the proposals is dropped repeatedly until
    it fits.
    """
    ordered = sorted(notices.items(), key=lambda item: (item[1].sequence, item[0]))
    proposals = [notice for _, notice in ordered if notice.classes or notice.categories]
    while proposals:
        with suppress(WireError):
            return amend_task(task_id, task, proposals)
        proposals = proposals[: len(proposals) // 2]
    return task


def reduce_own_proposal(
    task_id: bytes, task: Task, notices: Mapping[PeerId, TaskNotice], me: PeerId
) -> tuple[ProposedCategories, ...] | None:
    """Return this device's proposed categories without the longest list, or None if all may stay.

    Simultaneous proposals may not fit together. `merge_proposals` then drops whole notices, with
    their classes and with all later proposals. The device with the greater id yields, so that the
    devices never all withdraw. One whose classes were dropped yields in any case.
    """
    own = notices.get(me)
    if own is None or not own.categories:
        return None
    merged = merge_proposals(task_id, task, notices)
    lacks_classes = not set(own.classes or ()).issubset(merged.target.classes)
    rivals = [notice for signer, notice in notices.items() if signer <= me or lacks_classes]
    with suppress(WireError):
        amend_task(task_id, task, rivals)
        return None
    features = [each for each in own.categories if each.source in list_categories(task)]
    longest = max(features, key=lambda each: len(each.texts), default=None)
    return tuple(each for each in own.categories if each is not longest) if features else None
