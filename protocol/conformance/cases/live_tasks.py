"""A task that a real daemon creates with `chinwag task new`, and the comparison of its model with a
pooled fit.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any, Final

import numpy as np

from protocol.backward_compat import LATER_CARDS
from protocol.cards.task_notices import NOTICES
from protocol.cards.tasks import open_built_in_task
from protocol.messages import TaskCard
from protocol.signed_envelopes import card_id

from ..live_network import LiveNetwork, ReferenceDaemon, SharedModel, wait_until
from ..peer_test_harness import Trial, Wire
from ..pooled_fit import predict_pooled
from ..reference_statistics import check_statistics, compute_result, encode_table
from ..sample_tables import Table, format_table
from ..targets import Target
from ..verdicts import Failed, Refused, SetupFailed, Unimplemented
from .exchange_fixtures import fetch_arrays

TOLERANCE: Final = 1e-6
"""Accepted difference from the pooled fit, in probabilities or in deviations of the predictions."""


class LiveTask:
    """A task of the first daemon. `tables` holds the rows that the model must contain, by peer."""

    def __init__(self, t: Trial, table: Table, *options: str) -> None:
        if not isinstance(t.connector, LiveNetwork):
            raise Unimplemented(
                "the target does not run beside daemons: use `chinwag conformance check`"
            )
        self._trial = t
        self._observer = t.kit.new_member()
        self._stopped: list[Target] = []
        self.network = t.connector
        self.target = self.network.target
        self.author, self.second, self.third = self.network.daemons
        self.name = f"task-{t.kit.xid().hex()}".ljust(64, "x")  # This is the longest valid name.
        self.tables: dict[Target, Table] = {self.author: table}

        self.network.wait_until_connected()
        path = self.network.folder / f"{self.name}.csv"
        path.write_text(format_table(table), encoding="utf-8")
        self.author.run_command(
            "task",
            "new",
            self.name,
            "--data",
            str(path),
            "--target",
            "y",
            "--holdout",
            "0",
            "--yes",
            *options,
        )
        self.card_id = bytes.fromhex(self.get_status(self.author)["id"])

    def get_status(self, daemon: ReferenceDaemon) -> dict[str, Any]:
        for task in daemon.status()["tasks"]:
            if task["name"] == self.name:
                return dict(task)
        raise Failed("a daemon does not know the task")

    def wait_for_card(self) -> None:
        def is_card(message: object) -> bool:
            return isinstance(message, TaskCard) and card_id(message.card) == self.card_id

        def check() -> None:
            for daemon in self._list_running_daemons():
                self.get_status(daemon)
            with self.observe() as wire:
                message = wire.expect_matching(is_card, "the target to forward it")
            self.card = open_built_in_task(message.card)

        wait_until(check, "the task's card")

    def accept(self, peer: Target, table: Table) -> None:
        """Make a peer take part with these rows, in place of any earlier ones."""
        refusal = peer.owner("accept", self.name, format_table(table), "0")
        if refusal is not None and peer is self.target:
            raise Refused(refusal)
        if refusal is not None:
            raise SetupFailed(refusal)
        self.tables[peer] = table

    def switch_off(self, peer: Target) -> None:
        peer.kill()
        self._stopped.append(peer)

    def switch_on(self) -> None:
        """Start the peers that were switched off."""
        while self._stopped:
            self._stopped.pop().start()

    def expect_pooled_model(self) -> None:
        """Wait until every running participant has the model of all rows."""
        for daemon in self.list_training_daemons():
            wait_until(partial(self._check_daemon, daemon), "the daemons to reach the pooled model")
        if self.is_training(self.target):
            model = self._check_daemon(self.author)
            wait_until(
                partial(self._check_target, model), "the target to serve the pooled statistics"
            )

    def is_training(self, peer: Target) -> bool:
        """Return True if a peer takes part and is switched on."""
        return peer in self.tables and peer not in self._stopped

    def list_training_daemons(self) -> list[ReferenceDaemon]:
        return [daemon for daemon in self.network.daemons if self.is_training(daemon)]

    def _list_running_daemons(self) -> list[ReferenceDaemon]:
        return [daemon for daemon in self.network.daemons if daemon not in self._stopped]

    def _check_daemon(self, daemon: ReferenceDaemon) -> SharedModel:
        rows = [row for table in self.tables.values() for row in table]
        model = daemon.load_model(self.name)
        if model is not None and model.n_rows > len(rows):
            raise Failed(
                f"a daemon's model counts {model.n_rows} rows, but the devices have only {len(rows)}. Some rows count twice, as when a member subtracts another snapshot than it contributed (SPEC 20.1.3) or rejoins an epoch (SPEC 5.1.8)"
            )
        if model is None or model.n_rows != len(rows):
            status = self.get_status(daemon)
            n_rows = model.n_rows if model is not None else 0
            raise Failed(
                f"a daemon's model has {n_rows} of {len(rows)} rows, and its status says: {status['why'] or status['state']}"
            )
        encoded = encode_table(model.task, rows)
        expected = predict_pooled(model.task, encoded)
        error = np.abs(model.predict(encoded[:, :-1]) - expected).max()
        if not error <= TOLERANCE * max(expected.std(), 1.0):
            raise Failed(
                f"a daemon's predictions differ from those of a pooled fit by up to {error:.3g}"
            )
        return model

    def _check_target(self, model: SharedModel) -> None:
        expected = compute_result(model.task, list(self.tables.values()))
        with self.observe() as wire:
            served = fetch_arrays(self._trial, wire, model.task_id, "statistics", expected)
        check_statistics(served, expected, "its result", TOLERANCE)

    @contextmanager
    def observe(self) -> Iterator[Wire]:
        """Connect to the target as a member without a record, of which the daemons never learn."""
        wire = self._trial.handshake(self._observer, capabilities=(LATER_CARDS, NOTICES))
        try:
            yield wire
        finally:
            wire.link.close()


@contextmanager
def create_task(t: Trial, table: Table, *options: str) -> Iterator[LiveTask]:
    """Create a task from the author's table, and afterwards leave the network ready for the next
    case.
    """
    task = LiveTask(t, table, *options)
    try:
        task.wait_for_card()
        yield task
    finally:
        task.author.post(f"/tasks/{task.name}/close", {})
        task.switch_on()
