"""The facts about the network on which the defaults of a new task depend."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

import msgspec

from protocol.capabilities import SECURE_AGGREGATION
from protocol.cards.task_record import DEFAULT_COLLUDERS

from ..core.tasks.owner_decision import OwnerDecision

MIN_MASKED_DEVICES: Final = DEFAULT_COLLUDERS + 2
"""The fewest devices among which masks hide anything: a total of two reveals each input to the
other device.
"""


@dataclass(frozen=True, slots=True)
class Member:
    """Another member of the network. `capabilities` are those that it last advertised, and `lacks`
    names the families of them that it is known to lack.
    """

    id: str
    name: str
    is_online: bool = True
    version: str | None = None
    capabilities: tuple[str, ...] = ()
    lacks: tuple[str, ...] = ()

    @property
    def is_unknown(self) -> bool:
        """True if the member has never been connected to this device, so that nothing is known
        about its software.
        """
        return not (self.is_online or self.version or self.capabilities or self.lacks)

    @property
    def can_mask(self) -> bool:
        return SECURE_AGGREGATION.name not in self.lacks

    def supports(self, capability: str) -> bool:
        """Return True if the member has a capability. Devices that sleep may never meet, so an
        unknown one counts as up to date.
        """
        return self.is_unknown or capability in self.capabilities


@dataclass(frozen=True, slots=True)
class EarlierTask:
    """A task whose model includes this device's rows, with the names of its contributors. `columns`
    is None if they are unknown.
    """

    name: str
    contributors: frozenset[str]
    columns: frozenset[str] | None = None


@dataclass(frozen=True, slots=True)
class NetworkView:
    """The author's device, the other members, and the owner's defaults from config.toml or the
    environment. `is_mine` is true if one person owns all devices. `abandoned` has the ids of
    this device's own tasks that it has closed or left, by name. `invited_devices` is the number of
    devices that this device's open invites can still admit.
    """

    id: str
    name: str
    members: tuple[Member, ...] = ()
    earlier_tasks: tuple[EarlierTask, ...] = ()
    default_privacy: str | None = None
    default_updates: str | None = None
    is_mine: bool = False
    abandoned: Mapping[str, str] = field(default_factory=dict)
    invited_devices: int = 0

    @property
    def can_mask(self) -> bool:
        """True if the members and the invited devices are enough for secure aggregation.

        Members that are offline or lack it count, so that neither ever makes a task less private.
        """
        return 1 + len(self.members) + self.invited_devices >= MIN_MASKED_DEVICES

    @classmethod
    def from_status(
        cls,
        status: Mapping[str, Any],
        cards: Sequence[Mapping[str, Any]] = (),
        *,
        invited_devices: int = 0,
        default_privacy: str | None = None,
        default_updates: str | None = None,
        is_mine: bool = False,
    ) -> NetworkView:
        """Build the view from the daemon's responses to `GET /status` and `GET /tasks`."""
        columns = {}
        for card in cards:
            sources = [column.get("source") or column["name"] for column in card["columns"]]
            columns[card["id"]] = frozenset(sources)
        earlier_tasks = tuple(
            EarlierTask(task["name"], frozenset(task["contributors"]), columns.get(task["id"]))
            for task in status["tasks"]
            if task.get("is_included")
        )
        members = msgspec.convert(status["members"], tuple[Member, ...])
        abandoned = {
            card["name"]: card["id"] for card in cards if is_abandoned_by(card, status["peer"])
        }
        return cls(
            status["peer"],
            status["name"],
            members,
            earlier_tasks,
            default_privacy,
            default_updates,
            is_mine,
            abandoned,
            invited_devices,
        )


def is_abandoned_by(card: Mapping[str, Any], peer: str) -> bool:
    """Return True if a new task of `peer` may take the name of the given one."""
    is_over = card.get("decision") == OwnerDecision.LEFT or bool(card.get("is_closed"))
    return is_over and card.get("maintainer") == peer and not card.get("obstacle")
