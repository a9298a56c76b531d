"""The routing of a peer's gossip, result downloads and secure aggregation, and its epochs.

The problem
-----------
An average cannot give back the share of a peer that has left. The network therefore averages in
*epochs*, each of which starts afresh from every peer's own rows. No server announces an epoch. A
peer learns of a later one from a neighbour's PROPOSE or REFUSE, and must then catch up.

This module does that. It also passes each message and timer to `gossip/exchanges.py`, which runs
the pairwise exchanges, to the downloads, and to `secagg/`, which runs the secure sums.

The states
----------
Epochs are totally ordered (SPEC 5.1.2). For each part, the neighbour's epoch decides what happens:

    the neighbour's epoch is         this peer
    the same                         exchanges
    earlier                          refuses and names its own, so that the neighbour catches up
    later, for the statistics        enters it, and starts again from its own rows
    later, for a part that needs     downloads the statistics of that epoch first
      converged statistics
    implausibly high                 ignores it

Weights that are in a training run outlast the epochs. They follow `gossip/training_run_sync.py`.

The invariants
--------------
Forward only
    A peer never returns to an earlier epoch, where its rows would count twice.
Nothing carried over
    Entering an epoch discards the unfinished exchanges of the last one, in the same transaction.
One gate
    Gossip and downloads obtain their payloads only from `StateDisclosure`, which checks consent.
"""

from __future__ import annotations

from collections.abc import Sequence

from protocol.exchange import (
    Epoch,
    ExchangeDropped,
    SendMessage,
    SendPayload,
    Subject,
)
from protocol.frames import message_frame
from protocol.membership.identity import PeerId
from protocol.messages import Message, Propose, Total
from protocol.result_download import Fetched, Fetches
from protocol.subprotocol import Subprotocol

from .events import Action, LinkId, Seconds, TaskId, merge_persists
from .gossip.device_count_sync import DeviceCountSync
from .gossip.exchanges import GossipExchanges, draw_xid
from .gossip.training_run_sync import TrainingRunSync
from .overlay.connection_table import Link
from .persisted_records import Saved
from .protocol_extension import NodeContext
from .secagg.groups.aggregate_dissemination import GroupSync
from .secagg.sessions import SecAggCoordinator
from .state_disclosure import StateDisclosure
from .tasks.participation import Participation


class ExchangeCoordinator:
    """Runs a peer's pairwise averaging, result downloads and secure aggregation for all of its
    tasks.

    Gossip and downloads get their payloads from `disclosure`.
    """

    def __init__(
        self,
        context: NodeContext,
        saved: Saved,
        training_runs: TrainingRunSync,
        device_counts: DeviceCountSync,
    ) -> None:
        self._me = context.me
        self._tasks = context.table.supported
        self._view = context.view
        self._random = context.random
        self._training_runs = training_runs
        self.disclosure = StateDisclosure(context, training_runs, device_counts)
        self.gossip = GossipExchanges(
            context, saved, self.disclosure, device_counts, self._on_exchange_failed
        )
        self._fetches = Fetches(self.disclosure)
        self.secagg = SecAggCoordinator(context)
        self.group_sync = GroupSync(self._tasks, context.links, context.random, self.fetch)
        self.sums = context.sums

    # Interface for the node

    def receive(self, link: Link, message: Message, now: Seconds) -> list[Action]:
        """Route a peer's message to pairwise averaging, result download or secure aggregation, and
        return the resulting actions.
        """
        assert link.peer is not None
        # One gate: whatever answers this message is checked and logged for this recipient.
        self.disclosure.set_recipient(link.peer, now)
        if isinstance(message, Total):
            return self.group_sync.receive_announcement(link, message, now)
        if (handled := self.sums.receive(link, message, now)) is not None:
            return handled
        self._count_received(link, message)
        actions: list[Action] = self.secagg.receive(link, message, now)
        if isinstance(message, Propose):
            link.used_at = now
            # Catching up comes first, so that this very proposal can be accepted in the new epoch.
            actions += self._before_proposal(link, message, now)
        actions += self.gossip.receive(link, message, now)
        return actions + self._apply(self._fetches.receive(link.id, link.peer, message, now), now)

    def _count_received(self, link: Link, message: Message) -> None:
        """Add a message to its task's received bytes, as its sender adds it to the sent ones."""
        task = getattr(message, "task", None)
        subject = self.gossip.protocol.subject_on(link.id)
        if task is None and subject is not None:
            task = subject.task
        if task in self._tasks:
            self._tasks[TaskId(task)].bytes_received += len(message_frame(message))

    def receive_chunk(self, link: Link, xid: bytes, piece: bytes, now: Seconds) -> list[Action]:
        """Pass one received chunk of statistics, weights or masked values to the protocol that is
        waiting for transfer `xid`.
        """
        subject = self.gossip.protocol.subject_on(link.id)
        if subject is not None and (participation := self._tasks.get(TaskId(subject.task))):
            participation.bytes_received += len(piece)
        actions = self.gossip.apply(
            self.gossip.protocol.receive_chunk(link.id, xid, piece, now), now
        )
        actions += self._apply(self._fetches.receive_chunk(link.id, xid, piece, now), now)
        return (
            actions
            + self.secagg.receive_chunk(link, xid, piece, now)
            + self.sums.receive_chunk(link, xid, piece, now)
        )

    @property
    def wanted(self) -> set[PeerId]:
        """The peers to connect to first, because pairwise averaging or secure aggregation is
        waiting for them.
        """
        return set(self.gossip.pending_partners.values()) | self.secagg.wanted | self.sums.wanted

    def on_hello(self, link: Link, now: Seconds) -> list[Action]:
        """Resume work with a newly connected neighbour: resolve interrupted averaging exchanges and
        start those that were waiting.
        """
        assert link.peer is not None
        actions = (
            self.gossip.resolve(link, now)
            + self.secagg.on_hello(link, now)
            + self.group_sync.on_hello(link)
        )
        actions += self.sums.on_hello(link, now)
        return actions + self.gossip.begin_pending(link, now)

    def retry_requests(self, now: Seconds) -> list[Action]:
        """Resend unanswered requests to neighbours.

        These ask whether an interrupted averaging step was applied, or for the sum that a secure
        aggregation group computed.
        """
        partners = dict.fromkeys(update.partner for update in self.gossip.protocol.in_doubt)
        links = [link for link in map(self.gossip.link_to, partners) if link is not None]
        return [
            action for link in links for action in self.gossip.resolve(link, now)
        ] + self.group_sync.retry_requests(now)

    def link_lost(self, link: LinkId, now: Seconds) -> list[Action]:
        self.group_sync.link_lost(link)
        actions = self.gossip.apply(self.gossip.protocol.link_lost(link), now)
        actions += self._apply(self._fetches.link_lost(link), now)
        return actions + self.secagg.link_lost(link, now) + self.sums.link_lost(link, now)

    def tick(self, now: Seconds) -> list[Action]:
        actions = self.gossip.apply(self.gossip.protocol.tick(now), now)
        actions += self._apply(self._fetches.tick(now), now)
        return actions + self.secagg.tick(now) + self.group_sync.tick(now) + self.sums.tick(now)

    def next_deadline(self) -> float | None:
        subprotocols: tuple[Subprotocol, ...] = (self.gossip.protocol, self._fetches)
        waits = [
            self.secagg.next_deadline(),
            self.sums.next_deadline(),
            self.group_sync.next_deadline(),
            *(subprotocol.next_deadline() for subprotocol in subprotocols),
        ]
        return min((due for due in waits if due is not None), default=None)

    def is_busy(self, link: Link) -> bool:
        return self.gossip.is_awaited(link.id)

    def is_needed(self, link: Link) -> bool:
        """Return True if an exchange or an aggregation group needs this connection, so that it must
        not be evicted.
        """
        is_group_member = link.peer is not None and self.secagg.needs_link(link.peer)
        return self.is_busy(link) or is_group_member or link.peer in self.sums.members

    def advance(
        self, participation: Participation, now: Seconds, *, may_dial: bool
    ) -> list[Action]:
        """Start any pairwise averaging, secure aggregation or model download that is due for a
        task, and return the resulting actions.
        """
        actions = self._restart_ready_parts(participation, now) + self.secagg.advance(
            participation, now
        )
        self.group_sync.advance(participation, now)
        if (part := participation.due_part(now)) is not None:
            actions += self.gossip.begin(participation, part, now, may_dial=may_dial)
        participation.unlearning.check_for_answer(self._view.neighbours)
        if participation.fetches.is_wanted(now):
            actions += self._fetch_results(participation, now)
        return actions

    def _fetch_results(self, participation: Participation, now: Seconds) -> list[Action]:
        partners = self._view.partners(participation.task_id)
        links = [link for n in partners if (link := self.gossip.link_to(n.peer)) is not None]
        if not links:
            participation.fetches.await_neighbour()
            return []
        link = self._random.choice(links)
        assert link.peer is not None
        participation.unlearning.note_poll(link.peer, now)
        names = participation.fetches.plan(now)
        return [action for name in names for action in self.fetch(participation, name, link, now)]

    def _restart_ready_parts(self, participation: Participation, now: Seconds) -> list[Action]:
        """Restart gossip averaging for any of a task's statistics that were just recomputed
        locally, as in a new k-means iteration.
        """
        actions: list[Action] = []
        for part in participation.parts.values():
            if (ready := part.take_ready()) is not None:
                # Nothing carried over: an update of the last epoch does not fit the new state.
                dropped = []
                if ready[0] != part.epoch:
                    dropped = self.gossip.abandon(participation, (part.name,), now)
                actions += merge_persists([*dropped, *participation.restart(part, *ready, now)])
        return actions

    def enter(self, participation: Participation, epoch: Epoch, now: Seconds) -> list[Action]:
        """Restart the averaging of a task's statistics in a new epoch (averaging period),
        discarding unfinished exchanges.

        Both changes are persisted in one transaction. Otherwise a crash could leave the peer in the
        old epoch without its prepared updates.
        """
        dropped = self.gossip.abandon(participation, ("statistics",), now)
        return merge_persists([*dropped, *participation.enter(epoch, now)])

    # Catching up with a neighbour

    def _before_proposal(self, link: Link, message: Propose, now: Seconds) -> list[Action]:
        """Catch up if a neighbour's request to average shows that the network has restarted
        averaging without this peer.

        This peer either joins the newer averaging period (epoch), or first downloads the result
        that it needs to do so.
        """
        participation = self._tasks.get(TaskId(message.task))
        if participation is None or self.gossip.protocol.subject_on(link.id) is not None:
            return []
        theirs = Epoch(message.epoch, PeerId(message.starter))
        actions = self._compare_scalings(Subject(message.task, message.part), theirs, link, now)
        return actions + self._handle_remote_epoch(participation, message.part, theirs, link, now)

    def _on_exchange_failed(
        self, participation: Participation, dropped: ExchangeDropped, now: Seconds
    ) -> list[Action]:
        if dropped.reason == "not-taking-part" and dropped.partner in participation.epochs.partners:
            # The partner holds a share of the running average, like one that was switched off.
            participation.epochs.request(now)
        actions: list[Action] = []
        link = self.gossip.link_to(dropped.partner)
        if link is not None and (dropped.theirs is not None or dropped.reason == "nothing-yet"):
            actions += self._compare_scalings(dropped.subject, dropped.theirs, link, now)
        if dropped.theirs is not None and dropped.reason == "epoch":
            actions += self._handle_remote_epoch(
                participation, dropped.subject.part, dropped.theirs, link, now
            )
        return actions

    def _compare_scalings(
        self, subject: Subject, theirs: Epoch | None, link: Link, now: Seconds
    ) -> list[Action]:
        """Start to agree on a feature scaling if a neighbour's weights are not in this peer's."""
        if subject.part != "weights" or theirs == self.disclosure.epoch(subject):
            return []
        return self._training_runs.on_other_scaling(subject.task, link, now)

    def _handle_remote_epoch(
        self,
        participation: Participation,
        name: str,
        theirs: Epoch,
        link: Link | None,
        now: Seconds,
    ) -> list[Action]:
        part = participation.parts.get(name)
        if part is None:
            return []
        if part is not participation.statistics and participation.refit.is_in_training_run:
            return []
        is_of_this_id = theirs.starter == self._me and part is participation.statistics
        theirs = part.resolve_epoch(theirs)
        # Forward only. This is also why an implausible number is ignored: one faulty neighbour
        # could otherwise move the network to the last epoch, after which none can begin.
        if (
            part.epoch is not None and theirs <= part.epoch
        ) or not participation.is_plausible_epoch(theirs, now):
            return []
        is_contributing = participation.is_contributing(
            self._view.count_present(participation.task_id), now
        )
        if part.has_own_epochs and (part.epoch is None or not is_contributing):
            return []
        if (needed := part.get_prerequisite(theirs)) is not None:
            return self.fetch(participation, needed, link, now) if link else []
        actions = self.enter(participation, theirs, now)
        if is_of_this_id:
            # An unknown epoch with this peer's id was started by a clone, or before a restore from
            # backup.
            participation.request_own_epoch(now)
        return actions

    def fetch(
        self,
        participation: Participation,
        name: str,
        link: Link,
        now: Seconds,
        group: str | None = None,
    ) -> list[Action]:
        """Ask a neighbour for a task's aggregated arrays called `name`, such as "statistics" or
        "weights".

        If `group` is given, request only the sum computed by that secure aggregation group.
        """
        part = participation.parts.get(name)
        if part is None or link.peer is None:
            return []
        subject = Subject(participation.task_id, name)
        xid = draw_xid(self._random)
        effects = self._fetches.request(link.id, link.peer, subject, part.manifest, xid, now, group)
        return self._apply(effects, now)

    def _apply(
        self, effects: Sequence[SendMessage | SendPayload | Fetched], now: Seconds
    ) -> list[Action]:
        """Convert the download protocol's effects into actions."""
        actions: list[Action] = []
        for effect in effects:
            if not isinstance(effect, Fetched):
                actions += self.disclosure.send(effect, now)
            elif participation := self._tasks.get(TaskId(effect.subject.task)):
                actions += participation.on_fetched(effect, now)
        return actions
