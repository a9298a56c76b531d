"""The routing of the owner's commands, and of changes on this device, to the parts of a node."""

from __future__ import annotations

from typing import assert_never

from . import events as ev
from .events import (
    Action,
    Seconds,
)
from .node_parts import NodeParts
from .notifications import CommandRejected
from .protocol_extension import NodeContext


def route_local_event(
    context: NodeContext, parts: NodeParts, event: ev.LocalEvent, now: Seconds
) -> list[Action]:
    """Pass an event to the part that handles it, and return the resulting actions."""
    match event:
        case ev.AddTask(card):
            if context.gate.paused_since is not None:
                reason = "sharing is paused, and a new task would be announced to all devices"
                return [CommandRejected(reason)]
            return parts.cards.add_task(card, None, now)
        case ev.AcceptTask(task, at_once, grant):
            approval = parts.exchanges.secagg.approve_in_advance(task, now) if at_once else []
            return [*approval, *parts.commands.accept(task, now, grant=grant)]
        case ev.Approve(task):
            return parts.ledger.approve(task, now)
        case ev.ChooseVersion(task, version):
            participation = context.table.supported.get(task)
            if participation is None:
                return [CommandRejected("only tasks with a built-in model keep earlier models")]
            return participation.versions.choose(version)
        case ev.DeleteSnapshots(task):
            return parts.ledger.delete_copies(task)
        case ev.LeaveTask(task, erase, at_once):
            close_frame = parts.exchanges.secagg.leave(task, now) if at_once else []
            return [*close_frame, *parts.commands.leave(task, erase, now)]
        case ev.PauseSharing():
            return parts.commands.pause(now)
        case ev.ResumeSharing():
            return parts.commands.resume(now)
        case ev.MergeBudgets(aliases):
            return [ev.Persist(context.gate.budgets.merge(aliases))]
        case ev.SetBudgetCap(dataset, epsilon, label):
            return [ev.Persist((context.gate.budgets.set_cap(dataset, epsilon, label),))]
        case ev.SetGrant(task, grant, is_in_advance):
            return parts.commands.set_grant(task, grant, now, is_in_advance=is_in_advance)
        case ev.Publish(task, part, facts):
            participation = context.table.supported.get(task)
            messages = (
                context.gate.publish(participation, part, facts, now) if participation else None
            )
            if isinstance(messages, dict):
                return [
                    ev.PublishToBroker(task, topic, message) for topic, message in messages.items()
                ]
            return []
        case ev.AnswerToken(task, payload):
            if not context.gate.release_answer(context.table.supported[task], payload, now):
                return [CommandRejected("sharing is paused, so prediction tokens are suspended")]
        case ev.OpenInvite(token, expires, may_invite, is_compared, devices):
            return context.membership.open_invite(
                token, expires, may_invite=may_invite, is_compared=is_compared, devices=devices
            )
        case ev.ConfirmMember(peer, is_same):
            return parts.commands.confirm_member(peer, is_same, now)
        case ev.RevokePeer(peer):
            return parts.commands.revoke(peer, now)
        case ev.NamePeer(peer, name):
            return parts.commands.name_peer(peer, name)
        case ev.AddressesChanged(addresses):
            if context.membership.addresses:
                context.view.reset_backoffs(now)
            context.membership.addresses = addresses
        case ev.ConditionsChanged(around):
            context.gate.conditions = around
        case ev.LogGrew(number, hash):
            parts.witnesses.set_latest_line(number, hash)
        case _:
            assert_never(event)
    return []
