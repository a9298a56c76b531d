"""The model of the tested peer's statistics in one open task (SPEC 5.1, 5.4, 5.5)."""

from __future__ import annotations

from contextlib import suppress

import numpy as np

from protocol.exchange import Epoch
from protocol.membership.identity import Identity, PeerId
from protocol.messages import Aborted, Done, Resolve
from protocol.tensors import Arrays

from ...awkward_values import FULL_ROWS, MIN_CATEGORY_ROWS, draw_table, use_awkward_values
from ...reference_statistics import build_manifest, check_statistics, compute_statistics
from ...sample_tables import Table, describe_open_task
from ...verdicts import Verdict
from ..exchange_fixtures import READY_S, ScriptedExchange
from ..task_fixtures import TaskFixture, offer_task
from .history import History, Model


class Subject(Model):
    """A task that the tested peer has accepted, with values in one column of the size `unit`.

    Attributes
    ----------
    original, fixture : TaskFixture
        The author's card, and the task that is run, which is amended once there are `labels`.
    applied : dict
        The xid of each initiator's last applied exchange.
    doubts : dict
        The xid of the exchange in doubt with each responder, and the update that DONE would apply.
    """

    def __init__(self, history: History, model: str, unit: float) -> None:
        super().__init__(history)
        fields = use_awkward_values(describe_open_task(model))
        self.original = offer_task(self.trial, **fields, is_extensible=True)
        self.labels: list[str] = []
        self._unit = unit
        self.table = self.draw_table(FULL_ROWS)
        self.earlier_tables: list[Table] = []
        self.original.accept_table(self.table)
        self.begin(self.original)

    def note(self, clause: str, action: str) -> None:
        super().note(clause, f"{self.fixture.task.name}, epoch {self.epoch.number}: {action}")

    def begin(self, fixture: TaskFixture) -> None:
        """Lead the peer into the first epoch of a task."""
        self.fixture = fixture
        self.applied: dict[bytes, bytes] = {}
        self.enter(Epoch(9, self.kit.founder.peer))
        self.check(self.kit.new_member())

    def enter(self, epoch: Epoch | None = None) -> None:
        """Start an epoch from the peer's own rows. By default it is any higher one."""
        if epoch is None:
            starter = PeerId((int.from_bytes(self.epoch.starter) + 1).to_bytes(32))
            epoch = Epoch(self.epoch.number + self.draw("epoch", [0, 1, 1, 9000]), starter)
        self.epoch: Epoch = epoch
        self.state: Arrays = {
            **compute_statistics(self.fixture.task, self.table),
            "starter": np.array(float(epoch.starter == self.kit.target.peer)),
        }
        self._peaks = {name: np.abs(array) for name, array in self.state.items()}
        self.doubts: dict[bytes, tuple[bytes, Arrays]] = {}

    def add(self, delta: Arrays) -> None:
        self.state = {name: array + delta[name] for name, array in self.state.items()}
        for name, array in self.state.items():
            self._peaks[name] = np.maximum(self._peaks[name], np.abs(array))

    def settle(self, partner: bytes) -> Done | Aborted:
        """Decide an exchange in doubt, and return the message that tells the peer."""
        xid, delta = self.doubts.pop(partner)
        if self.random.random() < 0.3:
            return Aborted(xid)
        self.add(delta)
        return Done(xid)

    def draw_table(self, n_rows: int | None = None) -> Table:
        n_rows = n_rows or self.random.choice([MIN_CATEGORY_ROWS, FULL_ROWS, 300])
        table = draw_table(str(self.random.random()), n_rows, self.original.task.target.classes)
        return [{**row, "load": row["load"] * self._unit} for row in table]

    def draw_state(self) -> Arrays:
        """Return a partner's running average, which holds a fraction or a multiple of a table."""
        factor = self.random.choice([1e-3, 1.0, 1e4])
        statistics = compute_statistics(self.fixture.task, self.draw_table())
        return {name: np.asarray(factor * array) for name, array in statistics.items()}

    def prepare(self, member: Identity, ours: Arrays) -> ScriptedExchange:
        """Connect as a member, and return its exchange in the current epoch."""
        about = self.fixture.part_spec(arrays=build_manifest(ours))
        wire = self.trial.handshake(member)
        return ScriptedExchange(
            self.trial, wire, member, about, self.epoch, self.kit.xid(), ours, 1, READY_S
        )

    def check(self, member: Identity) -> None:
        """Compare the peer's state, and what it remembers of a member, with the model."""
        self.trial.end()
        self.note("5.4.6", "the state is read")
        exchange = self.prepare(member, compute_statistics(self.fixture.task, self.table[:3]))
        check_statistics(exchange.peek_state(), self.state, "the state", peaks=self._peaks)
        self.note("5.5.2", "one member sends RESOLVE for each member's last exchange")
        for initiator, xid in self.applied.items():
            exchange.wire.send_messages(Resolve(xid, self.fixture.id))
            exchange.wire.expect(Done if initiator == member.peer else Aborted, xid=xid)

    def follow_own_epoch(self) -> bool:
        """Return True if the peer has begun an epoch by itself, and enter that epoch then."""
        with suppress(Verdict):
            refusal = self.prepare(self.kit.new_member(), self.state).expect_refusal(
                "epoch", epoch=0
            )
            epoch = Epoch(refusal.epoch or 0, self.kit.target.peer)
            if refusal.starter == epoch.starter and epoch > self.epoch:
                self.applied.clear()
                self.enter(epoch)
                return True
        return False
