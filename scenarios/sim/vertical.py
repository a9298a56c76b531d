"""Simulation of vertical federated learning, with the production protocol code and cryptography on
ideal links and a virtual clock.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path
from random import Random
from typing import Any, Final

from msgspec.structs import replace

from peer.core import events as ev
from peer.core.node import Node, NodeConfig
from peer.core.vertical.coordinator import VerticalCoordinator
from peer.core.vertical.jobs import AdvanceRun, StartPrediction
from peer.core.vertical.message_routing import FinishedRun
from peer.core.vertical.stored_state import TableSettings, VerticalTask, VerticalTerms
from peer.core.vertical.task_builder import build_offer, build_task
from peer.vertical.jobs import VerticalWorker
from peer.vertical.table_loader import inspect_table
from protocol.membership.identity import Identity, found_network
from protocol.vertical import VERTICAL, JoinRule

from .disk import Disk
from .host import START
from .simulator import issue_identity

EVENT_S: Final = 0.005
"""The virtual time that each event takes."""

BY_TEXT: Final = JoinRule("text", 0)


@dataclass(eq=False)
class SimulatedParty:
    """One simulated device in vertical federated learning. While `is_asleep` is set, it stays
    connected but ignores all events.
    """

    name: str
    identity: Identity
    home: Path
    disk: Disk = field(default_factory=Disk)
    bytes_sent: int = 0
    is_asleep: bool = False
    node: Node = field(init=False)
    worker: VerticalWorker = field(init=False)

    @property
    def coordinator(self) -> VerticalCoordinator:
        return self.node.extensions.get(VerticalCoordinator)

    @property
    def task(self) -> VerticalTask:
        """The vertical federated learning task that this device learned of most recently."""
        return [*self.coordinator.tasks.values()][-1]

    @property
    def status(self) -> dict[str, Any]:
        return self.coordinator.describe(self.task)


class VerticalSimulation:
    """A simulation of vertical federated learning, in which the label holder (`lead`) is connected
    to each feature holder (`partners`).

    The `on_send` callback receives all traffic.
    """

    def __init__(self, folder: Path, names: Sequence[str], seed: int = 0) -> None:
        self.now, self._random, self._link_ids = ev.Seconds(START), Random(seed), count()
        self.on_send: Callable[[SimulatedParty, bytes], None] = lambda party, data: None
        self._queue: deque[tuple[SimulatedParty, ev.Event | ev.Train]] = deque()
        self._partner_of: dict[ev.LinkId, SimulatedParty] = {}
        founder = found_network(
            self._random.randbytes(32),
            self._random.randbytes(32),
            self._random.randbytes(32),
            START,
        )
        self.parties = [
            SimulatedParty(name, issue_identity(founder, self._random.randbytes(32)), folder / name)
            for name in names
        ]
        self.lead, *self.partners = self.parties
        for party in self.parties:
            self._boot(party)
        for partner in self.partners:
            self._connect(partner)
        self.run()

    def _boot(self, party: SimulatedParty) -> None:
        party.node = Node(
            party.identity,
            NodeConfig(party.name),
            party.disk.saved(),
            Random(self._random.getrandbits(64)),
        )
        party.worker, party.is_asleep = VerticalWorker(), False

    def _connect(self, partner: SimulatedParty) -> None:
        link, address = ev.LinkId(next(self._link_ids)), ("192.0.2.1", 1)
        self._partner_of[link] = partner
        self._queue.append(
            (partner, ev.Connected(link, self.lead.identity.certificate, address, address))
        )
        self._queue.append(
            (self.lead, ev.Connected(link, partner.identity.certificate, None, address))
        )

    def restart(self, party: SimulatedParty) -> None:
        """Kill a device, start it from its durable state and reconnect it."""
        self._queue = deque(item for item in self._queue if item[0] is not party)
        self._boot(party)
        for link, partner in list(self._partner_of.items()):
            if party in (self.lead, partner):
                del self._partner_of[link]
                self._queue.append(
                    (partner if party is self.lead else self.lead, ev.Disconnected(link, "killed"))
                )
                self._connect(partner)

    def run(self, until: Callable[[], bool] | None = None, limit_s: float = 3600.0) -> None:
        """Process simulated events until `until()` is true or, if it is not given, until the queue
        is empty.

        Raises TimeoutError after `limit_s` virtual seconds.
        """
        deadline = self.now + limit_s
        while not (until() if until else not self._queue):
            if self.now > deadline:
                raise TimeoutError("the simulation did not reach the expected state")
            if not self._queue:
                party = min(
                    (party for party in self.parties if not party.is_asleep),
                    key=lambda party: party.node.next_deadline(),
                )
                self.now = max(self.now, party.node.next_deadline())
                self._queue.append((party, ev.Tick()))
            self.feed(*self._queue.popleft())

    def feed(self, party: SimulatedParty, event: ev.Event | ev.Train) -> None:
        """Deliver an event or worker job to a simulated device, and queue the messages, jobs and
        results that it produces.
        """
        self.now = ev.Seconds(self.now + EVENT_S)
        if party.is_asleep:
            return
        if isinstance(event, ev.Train):
            assert isinstance(event.job, AdvanceRun)
            arrays, result = party.worker.run_job(event.job, event.task, str(party.home))
            self._queue.append((party, event.answer(result, arrays)))
            return
        for action in party.node.handle(event, self.now):
            match action:
                case ev.Persist(records):
                    party.disk.commit(records)
                case ev.Train():
                    self._queue.append((party, action))
                case ev.Send(link, data) if link in self._partner_of:
                    party.bytes_sent += len(data)
                    self.on_send(party, data)
                    self._queue.append(
                        (
                            self._partner_of[link] if party is self.lead else self.lead,
                            ev.Received(link, data),
                        )
                    )

    def command(self, party: SimulatedParty, verb: str, **arguments: Any) -> None:
        """Simulate a user command, such as "accept" or "leave", on a device's most recent vertical
        learning task.
        """
        self.feed(party, ev.ExtensionCommand(VERTICAL, verb, {"task": party.task, **arguments}))

    def propose(
        self,
        tables: Sequence[TableSettings],
        join: JoinRule = BY_TEXT,
        name: str = "vertical",
        **options: Any,
    ) -> None:
        """Create a vertical learning task on the label holder after each other device has
        advertised its columns.

        `tables` has one data table per device, with the label holder's first. `options` are passed
        to `build_task`.
        """
        for partner, table in zip(self.partners, tables[1:], strict=True):
            offer = build_offer(inspect_table(table, join), join)
            self.feed(
                partner,
                ev.ExtensionCommand(
                    VERTICAL, "offer", {"to": self.lead.identity.peer, "offer": offer}
                ),
            )
        self.run()
        inspection = inspect_table(tables[0], join, options.get("model"))
        offers = self.lead.coordinator.offers
        task = build_task(
            self.lead.identity.peer,
            inspection,
            offers,
            join,
            self._random.randbytes(16),
            name=name,
            **options,
        )
        self.feed(
            self.lead,
            ev.ExtensionCommand(VERTICAL, "accept", {"task": task, "terms": VerticalTerms()}),
        )
        self.run()

    def train(self, terms: VerticalTerms | None = None) -> dict[str, Any]:
        """Run vertical training to completion and return the label holder's task status.

        If privacy `terms` are given, every feature holder first accepts the task with them.
        """
        for partner in self.partners if terms is not None else ():
            self.command(partner, "accept", terms=terms)
        task = self.lead.task
        self.run(lambda: not self._queue and (not task.is_training_due or task.error is not None))
        return self.lead.status

    def predict(self, source: str, keep_outliers: Sequence[str] = ()) -> FinishedRun:
        """Run a joint prediction by all parties for the rows in the label holder's file `source`,
        and return the result.
        """
        self.command(
            self.lead,
            "predict",
            run_id="prediction",
            start=StartPrediction(replace(self.lead.task.table, source=source), keep_outliers),
        )
        self.run(lambda: self.lead.coordinator.predictions["prediction"] is not None)
        result = self.lead.coordinator.predictions.pop("prediction")
        assert result is not None
        return result
