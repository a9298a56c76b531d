"""Starting, declining, amending, revising and closing tasks, all by gossiped notices (SPEC 12).

A revision is a task with its own id. This module moves the owner's consent to it and ends its
predecessor, so training and aggregation never see a schema change. A declared cluster is also a
revision, which only the devices in that cluster derive.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any

from protocol.cards.task_notices import (
    MAX_NOTICE_BYTES,
    MAX_NOTICES_PER_MESSAGE,
    NOTICE,
    NOTICES,
    Notices,
    ProposedCategories,
    TaskNotice,
    open_notice,
)
from protocol.cards.task_record import MAX_EXPECTED
from protocol.cards.task_revisions import is_covered_by_consent
from protocol.cards.tasks import TASK, Task
from protocol.membership.identity import PeerId
from protocol.messages import Message
from protocol.signed_envelopes import card_id, sign_card
from protocol.wire import OutOfBounds, WireError

from ..events import Action, ExtensionCommand, Persist, Seconds, TaskId, merge_persists
from ..exchange_coordinator import ExchangeCoordinator
from ..gossip.earlier_model import carry_model
from ..notifications import CommandRejected, TaskChanged, TaskRevised
from ..overlay.connection_table import Link
from ..overlay.peer_versions import MemberVersions
from ..owner_commands import OwnerCommands
from ..persisted_records import KeepGrant, KeepTask, Saved, StoredRecord
from ..protocol_extension import Extension, NodeContext
from ..signed_document_sync import CardSync
from .known_task import KnownTask
from .notices import (
    CLUSTER_BYTES,
    NoticeBoard,
    amend_task,
    assign_cluster,
    merge_proposals,
    reduce_own_proposal,
)
from .owner_decision import OwnerDecision
from .participation import Participation
from .reporting.data_waits import is_file_unusable
from .serving.superseded_revisions import (
    erase_revision,
    hand_over_waits,
    list_replaced_revisions,
    review_contributor_wait,
    review_earlier_model,
)


class TaskLifecycle(Extension):
    """The subprotocol that gossips and applies signed announcements (notices) that start, decline,
    extend, revise or close a task.
    """

    name = NOTICES
    messages = (Notices,)

    def __init__(
        self,
        context: NodeContext,
        saved: Saved,
        exchanges: ExchangeCoordinator,
        commands: OwnerCommands,
        cards: CardSync,
    ) -> None:
        super().__init__(context, saved)
        self._exchanges = exchanges
        self._commands = commands
        self._cards = cards
        self.versions = MemberVersions(context.links, context.view, saved)
        self._board = NoticeBoard(saved)
        self._table = context.table
        self._tasks = context.table.supported
        self._lineage = context.table.lineage
        self._applied = (-1, -1)
        """The numbers of tasks and revocations when all notices were last applied."""
        self._was_paused = False
        self._announce_at: float | None = None
        """The time of a change that this device's record must reflect without delay."""
        self.is_declined: Callable[[str, str], bool] = lambda task, author: False
        """Tells whether the owner has declined a task or blocked its author, given their ids in
        hexadecimal.
        """
        self._update_flags()

    def list_participants(self, task: TaskId, now: float) -> tuple[bytes, ...]:
        """Return the sorted ids of the devices that take part in a task or are still expected to
        join it.
        """
        participation = self._tasks[task]
        is_waiting = not participation.is_started and now < participation.task.start_deadline
        expected = (
            set(participation.task.expected or ()) - participation.excused if is_waiting else set()
        )
        clusters = (task, *participation.other_clusters)
        view = self.context.view
        partners = {peer for cluster in clusters for peer in view.list_participants(cluster)}
        return tuple(sorted({self.context.me, *expected, *partners})[:MAX_EXPECTED])

    def find_maintainer(self, task: TaskId) -> PeerId | None:
        """Return the member that answers for a task, preferring this device, or None if its author
        was revoked and nobody took it over.
        """
        known = self._table.get(task)
        assert known is not None
        maintainers = self._board.list_maintainers(known.original_id, known.task.author)
        if self.context.me in maintainers:
            return self.context.me
        return next(
            (peer for peer in maintainers if not self.context.membership.is_known_revoked(peer)),
            None,
        )

    def describe_maintainer(self, task: TaskId) -> dict[str, str | None]:
        """Return the id and name of the member that answers for a task, as JSON values."""
        maintainer = self.find_maintainer(task)
        if maintainer is None:
            return {"maintainer": None, "maintainer_name": None}
        return {
            "maintainer": maintainer.hex(),
            "maintainer_name": self.context.view.name(maintainer),
        }

    # Gossip

    def on_link_up(self, link: Link, now: Seconds) -> list[Action]:
        is_paused = self.context.gate.paused_since is not None
        keys = [
            (task, signer)
            for task, signer in self._board.cards
            if not (is_paused and signer == self.context.me)
        ]
        # A takeover comes first, because a new member ignores the task and all other notices about
        # it until then.
        keys.sort(key=lambda key: not self._board.get(key[0])[key[1]].is_taken_over)
        return self._send_notices([link], [self._board.cards[key] for key in keys])

    def on_message(self, link: Link, message: Message, now: Seconds) -> list[Action]:
        assert isinstance(message, Notices)
        opened = [
            (card, *open_notice(card))
            for card in message.cards
            if card not in self._board.cards.values()
        ]
        return self._add_notices(opened, link, now)

    def _add_notices(
        self, notices: Iterable[tuple[bytes, PeerId, TaskNotice]], source: Link | None, now: Seconds
    ) -> list[Action]:
        """Store, apply and forward members' announcements about tasks, skipping outdated ones and
        those about unknown tasks.
        """
        records, cards, tasks = [], [], set()
        adopted: list[Action] = []
        for card, signer, notice in notices:
            if notice.is_taken_over and not self.context.membership.is_barred(signer):
                adopted += self._cards.adopt_task(TaskId(notice.task), now)
            known = self._table.get(TaskId(notice.task))
            if known is None or known.original_id != notice.task:
                continue
            if not self._accepts_notice(known.task.author, signer, notice):
                continue
            is_exempt = signer == known.task.author or bool(notice.is_taken_over) or source is None
            if record := self._board.add(card, signer, notice, is_exempt=is_exempt):
                records.append(record)
                cards.append(card)
                tasks.add(known.task_id)
        if not records:
            return adopted
        actions = [*adopted, Persist(tuple(records))]
        is_withheld = source is None and self.context.gate.paused_since is not None
        if not is_withheld:
            others = [link for link in self.links.values() if link is not source]
            actions += self._send_notices(others, cards)
        actions += self._apply_notices(tasks, now)
        actions += [TaskChanged(task.hex()) for task in sorted(tasks)]
        return merge_persists(actions)

    def _accepts_notice(self, author: bytes, signer: PeerId, notice: TaskNotice) -> bool:
        """Return True if a member's announcement about a task of `author` counts (SPEC 12.1.3,
        12.1.5).
        """
        membership = self.context.membership
        if signer == author and membership.is_barred(signer):
            # A device that joins after a takeover needs the author's proposals to derive the same
            # definition as the others.
            is_taken_over = len(self._board.list_maintainers(notice.task, author)) > 1
            return (
                is_taken_over
                and signer not in self._board.get(notice.task)
                and not notice.is_closed
            )
        if signer == author:
            return True
        if notice.is_taken_over:
            return membership.is_known_revoked(PeerId(author)) and not membership.is_barred(signer)
        return notice.task not in self._table.closed

    def _send_notices(self, links: Iterable[Link], cards: Sequence[bytes]) -> list[Action]:
        starts = range(0, len(cards), MAX_NOTICES_PER_MESSAGE)
        return [
            self.send(link, Notices(tuple(cards[k : k + MAX_NOTICES_PER_MESSAGE])))
            for link in links
            for k in starts
        ]

    # This device's notices

    def on_command(self, command: ExtensionCommand, now: Seconds) -> list[Action]:
        """Run a user command on a task: `start`, `close`, `take-over`, `excuse` (this device),
        `declare` (its cluster) or `propose`.

        Every command takes the argument `task`. `close` may also take `successor`, `excuse` takes
        `is_excused`, `declare` takes `cluster`, and `propose` takes `classes` and `categories`.
        """
        verb = command.verb
        arguments = command.arguments
        task_id = self._lineage.find_newest(arguments["task"])
        participation = self._tasks.get(task_id)
        if verb == "excuse":
            if participation is None:
                return []
            return self._excuse(participation, arguments["is_excused"], now)
        # Tasks of every kind can be closed and taken over.
        known = self._table.get(task_id) if verb in ("close", "take-over") else participation
        if known is None:
            return _refuse("only tasks with a built-in model support that")
        task = known.task
        if self.context.gate.paused_since is not None:
            return _refuse("sharing is paused, and this would be announced to all devices")
        if task_id in self._table.closed and verb != "close":
            return _refuse(f"{task.name} is closed")
        if verb == "propose":
            return self._propose(
                self._tasks[task_id], arguments["classes"], arguments["categories"], now
            )
        if verb == "declare":
            problem = self._check_cluster(self._tasks[task_id], arguments["cluster"])
            if problem:
                return _refuse(problem)
            return self._declare(self._tasks[task_id], arguments["cluster"], now)
        if verb == "start" and (ended := self._exchanges.secagg.end_wait(task_id)):
            # Any member can end the wait for absent devices, because the author may be among them.
            return ended
        if verb == "start" and (records := self._tasks[task_id].end_waits(now)):
            return [Persist(tuple(records))]
        author_name = self.context.view.name(PeerId(task.author))
        if verb == "take-over":
            if not self.context.membership.is_known_revoked(PeerId(task.author)):
                return _refuse(
                    f"{task.name} can be taken over only after its author {author_name} has been revoked"
                )
            return self._announce(known, now, is_taken_over=True)
        maintainer = self.find_maintainer(known.task_id)
        if maintainer not in (self.context.me, task.author):
            remedy = f"chinwag task take-over {task_id.hex()[:8]}"
            return _refuse(
                f"the author of {task.name} was revoked; to {verb} it, first run: {remedy}"
            )
        if maintainer != self.context.me:
            return _refuse(f"only {author_name}, the author of {task.name}, can {verb} it")
        if verb == "start":
            return self._announce(known, now, is_started=True)
        return self._announce(known, now, is_closed=True, successor=arguments.get("successor"))

    def _get_notice(self, task: bytes, signer: bytes) -> TaskNotice:
        return self._board.get(task).get(PeerId(signer)) or TaskNotice(task, 0)

    def _sign(
        self, known: KnownTask, now: Seconds, **changes: Any
    ) -> tuple[bytes, PeerId, TaskNotice]:
        """Sign an updated announcement from this device about a task. Return its bytes, the signer
        and the decoded announcement.

        The sequence number is based on the clock, so it keeps increasing after a backup is
        restored.
        """
        last = self._get_notice(known.original_id, self.context.me)
        notice = replace(last, sequence=max(last.sequence + 1, int(now)), **changes)
        card = sign_card(NOTICE, notice.encode(), self.context.membership.identity.key)
        return card, self.context.me, notice

    def _announce(self, known: KnownTask, now: Seconds, **changes: Any) -> list[Action]:
        """Sign, apply and send this device's notice about a task, with some fields changed."""
        return self._add_notices([self._sign(known, now, **changes)], None, now)

    def _excuse(self, participation: Participation, is_excused: bool, now: Seconds) -> list[Action]:
        """Tell the other members not to wait for this device, or retract that if `is_excused` is
        false.
        """
        task, me = participation.task, self.context.me
        notice = self._board.get(participation.original_id).get(me)
        if is_excused == bool(notice and notice.is_excused) or participation.is_closed:
            return []
        is_expected = me in (task.expected or ()) and now < task.start_deadline
        # An open revision of a secure task waits for its contributors without a deadline.
        is_awaited = is_expected or self._table.find_secure_predecessor(participation.task_id)
        if self.context.gate.paused_since is not None or (is_excused and not is_awaited):
            return []
        return self._announce(participation, now, is_excused=is_excused or None)

    def _check_cluster(self, participation: Participation, cluster: str | None) -> str | None:
        """Return the reason why this device cannot move to a cluster of a task, or None if it
        can.
        """
        task = participation.task
        if task.lacks_update_policy:
            return f"the task {task.name} has ended, because it has no update policy"
        if task.cluster_names and cluster not in (None, *task.cluster_names):
            return f"the task {task.name} has no cluster {cluster!r}; choose one of {', '.join(task.cluster_names)}"
        try:
            self._sign_task(assign_cluster(participation.original_id, task, cluster))
        except WireError as error:
            return f"the cluster's name cannot be used ({error})"
        if self._table.is_full:
            return "this device has reached its limit on the number of tasks"
        return None

    def _declare(
        self, participation: Participation, cluster: str | None, now: Seconds
    ) -> list[Action]:
        """Announce which cluster of devices this device trains with, and switch to that cluster's
        copy of the task.

        The owner must then accept that copy.
        """
        return self._announce(participation, now, cluster=cluster)

    def _sign_task(self, task: Task) -> bytes:
        return sign_card(TASK, task.encode(), self.context.membership.identity.key)

    def _propose(
        self,
        participation: Participation,
        classes: Sequence[str],
        categories: Mapping[str, Sequence[str]],
        now: Seconds,
    ) -> list[Action]:
        """Propose adding local classes and categories to a task definition, if they fit its size
        limits and the owner's terms allow it.
        """
        original = self._tasks[participation.original_id]
        last = self._get_notice(original.task_id, self.context.me)
        try:
            proposed = (
                *(last.categories or ()),
                *(ProposedCategories(source, tuple(texts)) for source, texts in categories.items()),
            )
            card, me, notice = self._sign(
                original,
                now,
                classes=(*(last.classes or ()), *classes) or None,
                categories=proposed or None,
            )
            if len(card) > MAX_NOTICE_BYTES - CLUSTER_BYTES - 128:
                # Later notices repeat the proposal and may add every other field.
                raise OutOfBounds("the names are too long for one notice")
            notices = [*self._board.get(original.task_id).values(), notice]
            amend_task(original.task_id, original.task, notices)
        except WireError as error:
            return _refuse(
                f"{original.task.name} has no room for this device's categories ({error}); accept it with --no-propose"
            )
        if not self.context.gate.release_proposal(participation, card, now):
            return _refuse(
                "your grant does not allow sending categories to all members now; accept the task with --no-propose"
            )
        return self._add_notices([(card, me, notice)], None, now)

    def advance(self, now: Seconds) -> list[Action]:
        actions = self.versions.update(now)
        if self._applied != (basis := (len(self._tasks), len(self.context.membership.revocations))):
            self._applied = basis
            actions += merge_persists(
                self._apply_notices({TaskId(task) for task, _ in self._board.cards}, now)
            )
        actions += self._review_revisions(now)
        was_paused, self._was_paused = self._was_paused, self.context.gate.paused_since is not None
        if was_paused and not self._was_paused:
            actions += self._send_notices(self.links.values(), list(self._board.cards.values()))
        for participation in [p for p in self._tasks.values() if not p.is_closed]:
            actions += self._announce_availability(participation, now)
        for participation in list(self._tasks.values()):
            actions += self._announce_file_state(participation, now)
        return actions

    def next_deadline(self) -> float | None:
        return self._announce_at

    def _review_revisions(self, now: Seconds) -> list[Action]:
        """End the waits for which earlier revisions are served, and erase those that are not."""
        records: list[StoredRecord] = []
        self._announce_at = None
        for task_id in self._lineage.list_newest_successors():
            revision = self._tasks.get(task_id)
            if revision is None:
                continue
            if revision.contributor_wait.state.revision is not None:
                author = revision.task.author.hex()
                is_declined = self.is_declined(revision.original_id.hex(), author)
                records += review_contributor_wait(
                    self.context, revision, now, is_declined=is_declined
                )
                if revision.contributor_wait.state.revision is None:
                    self._announce_at = now
            if revision.statistics.number == 0 or revision.earlier_model.is_served:
                records += review_earlier_model(self.context, revision, now)
        for revision in list_replaced_revisions(self.context):
            self._exchanges.gossip.forget(revision.task_id)
            records += erase_revision(revision)
        return [Persist(tuple(records))] if records else []

    def _announce_availability(self, participation: Participation, now: Seconds) -> list[Action]:
        """Tell the members that wait for this device whether it is going to contribute."""
        task = participation.task
        if not task.expected and not self._table.find_secure_predecessor(participation.task_id):
            return []
        is_unable = (
            participation.decision == OwnerDecision.LEFT or participation.rows.problem is not None
        )
        if participation.decision == OwnerDecision.OFFERED:
            is_unable = self.is_declined(participation.original_id.hex(), task.author.hex())
        if not is_unable and participation.rows.opened is None:
            return []
        return self._excuse(participation, is_unable or not participation.rows.are_enough, now)

    def _announce_file_state(self, participation: Participation, now: Seconds) -> list[Action]:
        """Tell the other members when this device's data file becomes unusable or recovers, because
        nobody may be watching this device.
        """
        is_accepted = participation.decision == OwnerDecision.ACCEPTED
        is_unreadable = is_accepted and is_file_unusable(participation)
        is_announced = self.context.me in participation.unreadable
        if is_unreadable == is_announced or participation.sharing.has_ended(now):
            return []
        if self.context.gate.paused_since is not None or participation.denial is not None:
            return []
        if is_accepted and not is_unreadable and participation.rows.opened is None:
            return []  # The file has not been read since the restart.
        return self._announce(participation, now, is_unreadable=is_unreadable or None)

    # Effects of notices

    def _apply_notices(self, tasks: Iterable[TaskId], now: Seconds) -> list[Action]:
        """Close or extend each of the given tasks according to the members' stored
        announcements.
        """
        actions: list[Action] = []
        for original in [self._tasks[task] for task in sorted(tasks) if task in self._tasks]:
            current = self._tasks[self._lineage.find_newest(original.task_id)]
            if current.original_id != original.task_id:
                continue
            closer = self._board.find_closer(original.task_id, original.task.author)
            if closer is None:
                actions += self._amend(original, current, now)
            else:
                actions += self._close(current, closer, now)
        self._update_flags()
        return actions

    def _amend(self, original: Participation, current: Participation, now: Seconds) -> list[Action]:
        """Replace a task with a new revision if the members' proposals or this device's cluster
        change its definition.

        Every device derives and signs the revision locally, so it is never sent.
        """
        notices = self._board.get(original.task_id)
        kept = reduce_own_proposal(original.task_id, original.task, notices, self.context.me)
        if kept is not None:
            return self._announce(original, now, categories=kept or None)
        merged = merge_proposals(original.task_id, original.task, notices)
        task = assign_cluster(
            original.task_id, merged, self._get_notice(original.task_id, self.context.me).cluster
        )
        is_move = task.cluster != current.task.cluster
        actions: list[Action] = []
        if is_move and task == original.task:
            actions, current = self._move(current, original, now), original
        elif task not in (current.task, original.task) and not self._table.is_full:
            card = self._sign_task(task)
            has_left = current.decision == OwnerDecision.LEFT
            decision = OwnerDecision.LEFT if has_left else OwnerDecision.OFFERED
            record = KeepTask(TaskId(card_id(card)), card, decision)
            if record.task not in self._tasks:
                self._table.add(record, task, Saved())
            new = self._tasks[record.task]
            actions.append(Persist((replace(record, decision=new.decision),)))
            if is_move:
                actions += self._move(current, new, now)
            else:
                actions += self._supersede(current, new, now, keeps_consent=True)
            current = new
        others = self._list_other_clusters(original.task_id, merged, current.task.cluster)
        current.note_clusters(others)
        return actions

    def _list_other_clusters(
        self, original: TaskId, task: Task, own: str | None
    ) -> tuple[TaskId, ...]:
        """Return the task ids used by the device clusters other than `own`. Each cluster trains its
        own copy of the task.
        """
        names = {None, *(notice.cluster for notice in self._board.get(original).values())} - {own}
        ids = []
        for name in names:
            with suppress(WireError):  # A card near the size limit has no room for a cluster.
                ids.append(TaskId(card_id(self._sign_task(assign_cluster(original, task, name)))))
        return tuple(sorted(ids))

    def _move(self, old: Participation, new: Participation, now: Seconds) -> list[Action]:
        """Move this device from one cluster's copy of a task to another's, keeping the owner's
        sharing restrictions.
        """
        is_accepted = old.decision == OwnerDecision.ACCEPTED
        actions = self._commands.leave(old.task_id, False, now) if is_accepted else []
        records: tuple[StoredRecord, ...] = (
            *self._lineage.supersede(old.task_id, new.task_id),
            *self._copy_restrictions(old, new, now),
        )
        return [Persist(records), *actions]

    def _copy_restrictions(
        self, old: Participation, new: Participation, now: Seconds
    ) -> list[KeepGrant]:
        """Apply the owner's sharing restrictions to a task's replacement, unless that is already
        accepted.
        """
        grant = self.context.gate.get_restrictions(old.task_id)
        if grant is not None and grant.is_whole and new.decision != OwnerDecision.ACCEPTED:
            return [self.context.gate.allow(new, grant, now)]
        return []

    def _close(self, current: Participation, closer: PeerId, now: Seconds) -> list[Action]:
        """End a task that the maintainer `closer` has closed, and switch to its successor if that
        task's definition has arrived.
        """
        task = current.task
        successor_id = self._get_notice(current.original_id, closer).successor
        pruned = self._board.prune(current.original_id, task.author)
        actions: list[Action] = [Persist(tuple(pruned))] if pruned else []
        if not current.is_closed:
            actions += self._exchanges.gossip.abandon(current, task.parts, now)
        successor = self._tasks.get(self._lineage.find_newest(TaskId(successor_id or b"")))
        if (
            successor is None
            or successor is current
            or (successor.task.author, successor.task.name) != (closer, task.name)
        ):
            return actions
        is_undecided = (
            successor.decision == OwnerDecision.OFFERED and successor.task.cluster is None
        )
        if (
            task.cluster is not None
            and is_undecided
            and self._check_cluster(successor, task.cluster) is None
        ):
            actions += self._declare(successor, task.cluster, now)
            successor = self._tasks[self._lineage.find_newest(successor.task_id)]
        # The author accepts its own revision explicitly, possibly with other data.
        needs_acceptance = closer == self.context.me
        is_covered = not needs_acceptance and is_covered_by_consent(task, successor.task)
        is_covered &= successor.task.cluster == task.cluster
        return actions + self._supersede(current, successor, now, keeps_consent=is_covered)

    def _supersede(
        self, old: Participation, new: Participation, now: Seconds, *, keeps_consent: bool
    ) -> list[Action]:
        """Replace a task with its revision, copying the owner's sharing restrictions.

        The revision is accepted automatically only if `keeps_consent` is true.
        """
        grant = self.context.gate.grant(old)
        records: list[StoredRecord] = [
            *self._lineage.supersede(old.task_id, new.task_id),
            KeepTask(old.task_id, old.card, OwnerDecision.OFFERED),
            *carry_model(old, new, now),
            *hand_over_waits(old, new),
        ]
        actions = self._exchanges.gossip.abandon(old, old.task.parts, now)
        old.retire()
        self._update_flags()
        records += self._copy_restrictions(old, new, now)
        if (
            keeps_consent
            and grant is not None
            and grant.is_whole
            and new.decision == OwnerDecision.OFFERED
        ):
            actions += self._commands.accept(new.task_id, now)
        return [
            Persist(tuple(records)),
            *actions,
            TaskRevised(new.task.name, new.task_id.hex()),
        ]

    def _update_flags(self) -> None:
        """Update each task's started and closed flags, and its set of non-participating devices,
        from the members' announcements.
        """
        self._table.closed.clear()
        for known in self._table.list_all():
            if self._board.is_closed(known.original_id, known.task.author):
                self._table.closed.add(known.task_id)
        for task_id, participation in self._tasks.items():
            task = participation.task
            notices = self._board.get(participation.original_id)
            is_closed = task_id in self._table.closed or self._lineage.is_superseded(task_id)
            revoked = filter(self.context.membership.is_barred, map(PeerId, task.expected or ()))
            absent = (
                peer
                for peer, notice in notices.items()
                if notice.is_excused or notice.cluster not in (None, task.cluster)
            )
            unreadable = (
                peer
                for peer, notice in notices.items()
                if notice.is_unreadable and not self.context.membership.is_barred(peer)
            )
            participation.apply_notices(
                is_closed=is_closed,
                is_started=self._board.is_started(participation.original_id, task.author),
                excused=frozenset((*revoked, *absent)),
                unreadable=frozenset(unreadable),
            )


def _refuse(reason: str) -> list[Action]:
    return [CommandRejected(reason)]
