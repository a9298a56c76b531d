"""Helpers that send the tested peer a case-specific task and have its owner accept it with given
rows.

A shell command plays the owner. Most implementations already have a CLI, whereas each would have to
build and secure a test interface.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import Any, Final

import numpy as np

from protocol.cards.tasks import Task
from protocol.exchange import Epoch
from protocol.membership.identity import Identity
from protocol.messages import Records, TaskCard
from protocol.signed_envelopes import card_id
from protocol.tensors import Arrays, Manifest, TensorSpec

from ..fixtures import STATISTICS, PartSpec
from ..peer_test_harness import Trial, Wire
from ..sample_tables import Table, format_csv, format_table
from ..verdicts import Refused, Unimplemented
from .exchange_fixtures import READY_S, ScriptedExchange

OWNER: Final = "owner"
"""The profile of cases that require actions by the target's owner."""


def run_owner_action(t: Trial, *words: str) -> None:
    """Run a user command, such as accepting a task or restarting, on the tested peer. Raises
    Unimplemented if it cannot be performed.
    """
    if (error := t.kit.owner(*words)) is not None:
        raise Unimplemented(error) if words == ("restart",) else Refused(error)


def make_manifest(**shapes: tuple[int, ...]) -> Manifest:
    """Build an array layout (Manifest) from array names and shapes, with every array merged by
    averaging.
    """
    return Manifest(tuple(TensorSpec(name, shape) for name, shape in shapes.items()))


@dataclass(frozen=True, slots=True)
class TaskFixture:
    """A conformance test's handle on a task, through which it makes the tested peer join or leave
    the task and averages with it.
    """

    trial: Trial
    task: Task
    id: bytes

    def accept(self, rows: Iterable[Iterable[object]], share: float = 0.0) -> None:
        """Make the tested peer accept the task with `rows` as its data, holding out the fraction
        `share` for evaluation.
        """
        run_owner_action(self.trial, "accept", self.task.name, self._to_csv(rows), str(share))

    def accept_table(self, table: Table) -> None:
        """Make the tested peer accept the task with a table that no other case uses."""
        run_owner_action(self.trial, "accept", self.task.name, format_table(table), "0")

    def try_accept(self, rows: Iterable[Iterable[object]]) -> bool:
        """Attempt to accept the task with these rows, and return True if the tested peer allows
        it.
        """
        return self.trial.kit.owner("accept", self.task.name, self._to_csv(rows), "0") is None

    def _to_csv(self, rows: Iterable[Iterable[object]]) -> str:
        names = [
            *dict.fromkeys(column.origin for column in self.task.columns),
            *filter(None, [self.task.target.name]),
        ]
        # Cases reuse the same values. The last column makes each task's rows a dataset of their
        # own, which has never been released.
        return format_csv([*names, "case"], [[*row, self.task.name] for row in rows])

    def leave(self) -> None:
        run_owner_action(self.trial, "leave", self.task.name)

    def erase(self) -> None:
        run_owner_action(self.trial, "erase", self.task.name)

    def part_spec(
        self, part: str = "statistics", arrays: Manifest = STATISTICS, encoding: str = "f64"
    ) -> PartSpec:
        return PartSpec(self.id, part, arrays, encoding)

    def make_exchange(
        self, about: PartSpec, ours: Arrays, *, epoch: Epoch | None = None, weight: int = 1
    ) -> ScriptedExchange:
        """Prepare an averaging exchange between the tested peer and a new simulated peer.

        `ours` holds the simulated peer's arrays, and `about` describes their layout.
        """
        t, me = self.trial, self.trial.kit.new_member()
        ours = {name: np.asarray(value, float) for name, value in ours.items()}
        return ScriptedExchange(
            t,
            t.handshake(me),
            me,
            about,
            epoch or Epoch(t.kit.epoch(), me.peer),
            t.kit.xid(),
            ours,
            weight,
            READY_S,
        )


def announce_task(t: Trial, wire: Wire, member: Identity, task: bytes) -> None:
    """Send a record in which a simulated member takes part in a task."""
    wire.send_messages(Records(cards=(t.kit.record(member, tasks=(task,)),)))


def offer_task(t: Trial, **changes: Any) -> TaskFixture:
    """Send the tested peer a signed variant of the default test task, and return a fixture for
    it.
    """
    task, card = t.kit.make_task(**changes)
    t.handshake().deliver(TaskCard(card=card))
    return TaskFixture(t, task, card_id(card))


def accept_task(
    t: Trial, rows: Iterable[Iterable[object]], share: float = 0.0, **changes: Any
) -> TaskFixture:
    """Create a test task and make the tested peer join it with `rows` as its data, holding out the
    fraction `share`.
    """
    if share:
        # A peer may keep one split for all tables with the same columns, which would fit the
        # fraction only in the first of them.
        suffix = t.kit.xid().hex()[:8]
        columns = changes.get("columns", t.kit.task.columns)
        changes["columns"] = tuple(
            replace(column, name=f"{column.name}_{suffix}") for column in columns
        )
    fixture = offer_task(t, **changes)
    fixture.accept(rows, share)
    return fixture
