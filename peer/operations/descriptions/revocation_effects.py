"""The sentences that tell an owner, before a revocation, what it does to the models and to new
tasks.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Set
from typing import NamedTuple

from protocol.cards.tasks import Task
from protocol.membership.identity import PeerId
from protocol.release_rule.plans import ACTIVE, find_latest
from protocol.release_rule.statements import Offer

from ...core.events import TaskId
from ...core.node import Node
from ...core.tasks.reporting.consent_text import has_exact_unlearning
from ...status.references import format_reference


class TrainedTask(NamedTuple):
    """A task with a built-in model, and the devices whose rows its latest model holds."""

    id: TaskId
    task: Task
    contributors: Collection[PeerId]
    is_closed: bool = False
    waived: Collection[PeerId] = ()
    """The participants whose new rows hide nothing, because they have waived."""
    participants: Collection[PeerId] = ()
    """The devices that take part, including those that the latest model lacks."""


def list_trained_tasks(node: Node) -> list[TrainedTask]:
    """Return the tasks that a device knows, whether or not it takes part in them."""
    tasks = []
    for task_id, task in node.built_in_tasks.items():
        if node.lineage.is_superseded(task_id):
            continue
        offers = node.ledger.state.offers.get(task_id, {})
        if offers and task.epsilon is None:
            contributors = _list_contributors(offers)
        else:
            contributors = set(node.list_partners(task_id))
        graph = node.ledger.state.graph
        participants = {peer for peer, offer in offers.items() if offer.status in ACTIVE}
        participants -= node.ledger.state.absences.revoked
        waived = [peer for peer in participants if graph.resolve(peer + task_id) in graph.begun]
        is_closed = node.participations[task_id].is_closed
        tasks.append(TrainedTask(task_id, task, contributors, is_closed, waived, participants))
    return tasks


def _list_contributors(offers: Mapping[PeerId, Offer]) -> set[PeerId]:
    """Return the devices in a task's latest aggregates. A large task has one aggregate for each
    group.
    """
    contributors = set()
    for peer, offer in offers.items():
        partners = [offers[member] for member in map(PeerId, offer.members) if member in offers]
        _, members = find_latest([offer, *partners])
        if peer in members:
            contributors.add(peer)
    return contributors


def describe_effects(tasks: Iterable[TrainedTask], leaving: Set[PeerId], names: str) -> list[str]:
    """Say what happens to the rows of the devices `leaving`, which the sentences call `names`.
    Tasks that fare alike share a sentence.
    """
    outcomes: dict[str, list[str]] = {}
    delayed = []
    needs_device = False
    for task_id, task, contributors, is_closed, waived, participants in tasks:
        if leaving.isdisjoint(contributors):
            continue
        remaining = {*contributors, *participants} - leaving
        n_remaining = len(remaining)
        is_protected = _is_batched(task) and not set(contributors).intersection(leaving).issubset(
            waived
        )
        outcome = _describe_outcome(task, n_remaining, is_protected=is_protected)
        if is_protected and len(remaining.difference(waived)) < min(task.quorum, n_remaining):
            outcome = (
                "stay in the model until the other owners agree to go on after 30 days of absence. "
                "New rows on the present devices cannot remove them, because too many of those have waived"
            )
            is_protected = False
        if is_closed:
            outcome = "stay in the model, because the task is closed"
        outcomes.setdefault(outcome, []).append(task.name)
        if is_protected:
            delayed.append(format_reference(task.name, task_id))
            needs_device |= n_remaining < _count_needed_devices(task)
    sentences = [
        f"In {', '.join(task_names)}, the rows of {names} {outcome}."
        for outcome, task_names in outcomes.items()
    ]
    if delayed:
        reference = delayed[0] if len(delayed) == 1 else "TASK"
        sentences += [
            "New tasks and studies on the same data wait for new rows, because comparing totals would expose those rows.",
            "Without new rows, the remaining owners can agree to go on after 30 days of absence, with `chinwag approve`.",
            f"To get on sooner, add the rows, or run `chinwag leave {reference} --at-once` on {names} before you revoke.",
        ]
    if needs_device:
        sentences.append(
            "Too few devices remain, so another one has to join first, unless the task can go on by gossip."
        )
    return sentences


def _count_needed_devices(task: Task) -> int:
    return max(task.thresholds.min_peers, task.quorum)


def _is_batched(task: Task) -> bool:
    return (
        task.has_private_sums
        and task.epsilon is None
        and task.updates not in ("immediate", "per-site")
    )


def _describe_outcome(task: Task, n_remaining: int, *, is_protected: bool) -> str:
    if task.epsilon is not None:
        return "stay in the model, which is trained only once, with noise"
    if not task.has_private_sums:
        if has_exact_unlearning(task):
            return "leave the model with its next update"
        if task.protocol == "robust":
            return "lose their influence as training goes on, but some of it may stay"
        return "leave the model once the remaining devices have trained it afresh together"
    conditions = []
    n_needed = _count_needed_devices(task)
    if n_remaining < n_needed:
        conditions.append(f"{n_needed} devices take part again")
    if is_protected:
        devices = "all" if task.has_submodels else task.quorum
        conditions.append(
            f"{devices} devices each have {task.thresholds.min_rows} new rows for training"
        )
    if not conditions:
        return "leave the model with its next update"
    return f"stay in the model until {' and '.join(conditions)}"
