"""The construction of a node's parts. Each receives the context and the parts that it calls."""

from __future__ import annotations

from functools import partial
from random import Random

from protocol.light_dataclasses import dataclass
from protocol.membership.identity import Identity, PeerId

from .audit_witnesses import AuditWitnesses
from .connections import ConnectionManager
from .custom_models.training_coordinator import CustomModels
from .deferred_writes import DeferredWrites
from .egress import EgressGate
from .events import TaskId
from .exchange_coordinator import ExchangeCoordinator
from .extension_router import ExtensionRouter
from .forwarding.coordinator import Forwarding
from .gossip.device_count_sync import DeviceCountSync
from .gossip.statistics_forwarding import StatisticsForwarding
from .gossip.training_run_sync import TrainingRunSync
from .node_config import NodeConfig
from .overlay.connection_table import Links
from .overlay.dissemination import Dissemination
from .overlay.membership import Membership
from .overlay.membership_commands import MembershipCommands
from .overlay.partial_view import View
from .overlay.record_offers import RecordOffers
from .overlay.reputation import Reputation
from .owner_commands import OwnerCommands
from .persisted_records import Saved
from .protocol_extension import NodeContext
from .release_rule.coordinator import LedgerCoordinator
from .secagg.groups.group_assignment import GroupAssigner
from .secagg.groups.group_runs import GroupRuns
from .secagg.sum_runner import SumRunner
from .signed_document_sync import CardSync
from .software_distribution import Releases
from .status import StatusReporter
from .studies.coordinator import Studies
from .tasks.lifecycle import TaskLifecycle
from .tasks.table import TaskTable, decode_stored_task
from .update_pacing import UpdatePacer
from .vertical.coordinator import VerticalCoordinator


@dataclass(frozen=True, slots=True)
class NodeParts:
    """The coordinators of a peer, which act on its `NodeContext`."""

    exchanges: ExchangeCoordinator
    connections: ConnectionManager
    cards: CardSync
    commands: OwnerCommands
    witnesses: AuditWitnesses
    extensions: ExtensionRouter
    ledger: LedgerCoordinator
    forwarding: Forwarding
    pacer: UpdatePacer
    status: StatusReporter


def create_context(
    identity: Identity, config: NodeConfig, saved: Saved, random: Random
) -> NodeContext:
    """Restore a peer's shared services from its stored state."""
    me = identity.peer
    membership = Membership(identity, config.name, saved)
    view_random = Random(random.getrandbits(64))
    view = View(me, config.name, view_random, config.lost_after_s, config.max_neighbours)
    view.display_names.update(saved.names)
    links = Links(membership.guests)
    dissemination = Dissemination(links, Random(random.getrandbits(64)))
    reputation = Reputation()
    table = TaskTable(me, config.period_s, random, saved)
    for record in saved.tasks.values():
        if (task := decode_stored_task(record.card)) is not None:
            table.add(record, task, saved)
    gate = EgressGate(
        saved, config, identity.key, lambda peer: view.name(PeerId(peer)), membership.guests
    )
    gate.find_columns = partial(_find_columns, table)
    return NodeContext(
        me=me,
        config=config,
        membership=membership,
        view=view,
        links=links,
        table=table,
        gate=gate,
        sums=SumRunner(me, links, random, reputation),
        grouping=GroupAssigner(me, links, view, config.most_together),
        reputation=reputation,
        dissemination=dissemination,
        deferred=DeferredWrites(),
        random=random,
    )


def create_parts(context: NodeContext, saved: Saved) -> NodeParts:
    """Create a peer's coordinators and protocol extensions."""
    extensions = ExtensionRouter(context)
    training_runs = TrainingRunSync(context, saved)
    device_counts = DeviceCountSync(context, saved)
    exchanges = ExchangeCoordinator(context, saved, training_runs, device_counts)
    forwarding = Forwarding(context, saved, lambda: exchanges.wanted | extensions.wanted)
    witnesses = AuditWitnesses(context.me, context.membership.identity.key, saved)
    connections = ConnectionManager(
        context, exchanges, witnesses, extensions, forwarding.forwards_renewals
    )
    cards = CardSync(context, connections)
    commands = OwnerCommands(context, connections, exchanges, cards)
    cards.on_restored = commands.leave_omitted
    lifecycle = TaskLifecycle(context, saved, exchanges, commands, cards)
    ledger = LedgerCoordinator(context, saved)
    exchanges.secagg.attach_ledger(ledger, saved)
    group_runs = GroupRuns(context, saved, exchanges.secagg)
    exchanges.secagg.attach_group_runs(group_runs)
    extensions.register(
        lifecycle,
        ledger,
        group_runs,
        Studies(context, saved, ledger),
        VerticalCoordinator(context, saved),
        CustomModels(context, saved),
        Releases(context, saved),
        StatisticsForwarding(context, saved),
        training_runs,
        device_counts,
        RecordOffers(context, saved),
        MembershipCommands(context, saved, commands),
        forwarding,
    )
    return NodeParts(
        exchanges=exchanges,
        connections=connections,
        cards=cards,
        commands=commands,
        witnesses=witnesses,
        extensions=extensions,
        ledger=ledger,
        forwarding=forwarding,
        pacer=UpdatePacer(context.table.supported, ledger),
        status=StatusReporter(context, connections, exchanges, forwarding, lifecycle),
    )


def _find_columns(table: TaskTable, task: TaskId) -> tuple[str, ...]:
    """Return the local columns that a task has read. A user's own script names none."""
    known = table.supported.get(task)
    if known is None or known.rows.opened is None:
        return ()
    return tuple(known.rows.opened.columns)
