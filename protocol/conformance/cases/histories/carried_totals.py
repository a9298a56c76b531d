"""The model of a default secure task over many updates (SPEC 10.2, 10.6, 11.3, 20.1).

Masks hide the single inputs, so the first simulated member contributes for all of them. Each result
must then hold every device's current snapshot exactly once, whatever the tested peer has stored.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

import numpy as np

from protocol.cards.task_requirements import LEDGER
from protocol.membership.identity import PeerId
from protocol.release_rule.statements import Offer, Status
from protocol.secagg import masking
from protocol.secagg.attendance import ABSENT_DEVICES, Attendance, Carry, StandingSnapshot

from ...awkward_values import FULL_ROWS, draw_table, use_awkward_values
from ...reference_session import decode_power_sums, encode_first_input, encode_second_input
from ...reference_statistics import (
    Floats,
    check_statistics,
    compute_result,
    compute_statistics,
    derive_moments,
)
from ...sample_tables import Table, describe_secure_task
from ..exchange_fixtures import fetch_arrays
from ..secagg.absent_devices import ScriptedFleet
from ..secagg.cohort_fixtures import MIN_ROWS, ScriptedCohort, connect_secagg
from ..secagg.standardization import run_step
from .history import History, Model

N_ROLLING_ROWS: Final = FULL_ROWS
"""The number of added rows with which the table also loses its oldest ones. They keep every
category frequent.
"""


class CarriedTotalModel(Model):
    """The rows in the latest total, and those that the tested peer has not yet released."""

    def __init__(self, history: History) -> None:
        super().__init__(history)
        model = self.random.choice(["ridge", "lda"])
        self._fields = use_awkward_values(describe_secure_task(model))
        self._table = self._draw_rows(FULL_ROWS)
        self._released: Table = []
        self._others: Table = []
        self._total: tuple[StandingSnapshot, ...] = ()
        self._sleepers: frozenset[PeerId] = frozenset()
        self._fleet = ScriptedFleet(
            self.trial, lambda fixture: fixture.accept_table(self._table), **self._fields
        )
        history.steps[self.update] = 10
        self._releases: list[Table] = []
        history.after_restart.append(self.restore_rows)

    def _draw_rows(self, n_rows: int) -> Table:
        return draw_table(str(self.random.random()), n_rows, self._fields["target"].classes)

    def update(self) -> None:
        """Run a session in which the simulated members have fresh rows, and perhaps the target."""
        fleet = self._fleet
        self._reconnect()
        # Before the first release, a fresh offer would not show that added rows have been read.
        n_added = self.draw("rows", [0, 1, MIN_ROWS, N_ROLLING_ROWS, 300]) if self._released else 0
        self._table = self._table + self._draw_rows(n_added)
        n_new = len(self._table) - len(self._released)
        if n_added == N_ROLLING_ROWS:
            # The latest release then lacks rows that an earlier one had.
            self._table = self._table[2 * MIN_ROWS :]
        is_fresh = n_new >= MIN_ROWS
        self.note("10.6.1", f"the target has {n_new} rows that it has never released")
        self._supply(self._table, is_fresh=is_fresh)
        if is_fresh:
            self._releases.append(self._table)
        carry = self._declare_offers()
        fresh = {*fleet.partners, fleet.target} if is_fresh else set(fleet.partners)
        stale = {fleet.target, *self._sleepers} - fresh
        version = fleet.account.highest + 1
        permit = fleet.make_permit(fleet.latest, version, fresh, stale, carry)
        cohort = fleet.join_session(permit)
        n_rows = self._run_session(cohort, carry, permit)
        # A peer whose rows are not fresh may contribute the few new ones or keep them back.
        self._released = (
            self._table if is_fresh else self._table[: max(n_rows, len(self._released))]
        )
        fleet.latest = cohort.roster.number
        fleet.account = replace(fleet.account, highest=version)
        self._check_result()

    def restore_rows(self) -> None:
        """Return to the rows of the first release, and then to the current ones."""
        if len(self._releases) < 2:
            return
        self._reconnect()
        for table, age in ((self._releases[0], "first"), (self._table, "latest")):
            # A fresh offer in between shows that the next offer is one of the restored rows.
            self.note("10.6.1", "the owner adds rows, which no session releases")
            self._supply(self._table + self._draw_rows(MIN_ROWS), is_fresh=True)
            self.note(
                "10.6.1",
                f"the owner restores the rows of the {age} of {len(self._releases)} releases",
            )
            self._supply(table, is_fresh=False)

    def _reconnect(self) -> None:
        for member in self._fleet.members:
            member.wire = connect_secagg(self.trial, member.me, LEDGER, ABSENT_DEVICES)

    def _supply(self, table: Table, *, is_fresh: bool) -> None:
        self._fleet.fixture.accept_table(table)
        self._fleet.expect_offer(
            lambda offer: offer.status == Status.READY and bool(offer.is_fresh) == is_fresh,
            f"an offer of rows that are {'fresh' if is_fresh else 'not fresh'}",
        )

    def _declare_offers(self) -> Carry | None:
        """Let the members make their offers, and return what the next total must carry."""
        fleet = self._fleet
        kept = tuple({each.session for each in self._total if each.peer in fleet.partners})
        holders = self.draw("holders", ["all", "the target", "the members"]) if kept else "all"
        self.note("20.1.2", f"the holders of the newest total are {holders}")
        holder = min(fleet.target, *fleet.partners)
        if holders == "the members":
            # A newcomer has contributed without the target, and is now switched off.
            newcomer = StandingSnapshot(self.kit.new_member().peer, kept[0], 0, 0)
            self._sleepers |= {newcomer.peer}
            self._others += self._draw_rows(30)
            self._total = tuple(sorted([*self._total, newcomer], key=lambda each: each.peer))
            fleet.latest += 1
            holder = fleet.partners[0]
        offer = fleet.make_offer(fleet.latest, self._total)
        offer = replace(offer, attendance=Attendance(self._total, kept, ()))
        if holders == "the target":
            offer = replace(fleet.make_offer(), attendance=Attendance((), kept, ()))
            holder = fleet.target
        fleet.declare_all(offer)
        return Carry(self._total, holder, self._sleepers) if self._sleepers else None

    def _run_session(self, cohort: ScriptedCohort, carry: Carry | None, permit: bytes) -> int:
        """Run both sums, and return the number of rows that the total holds of the target."""
        fleet = self._fleet
        task = fleet.fixture.task
        added = self._draw_rows(self.random.choice([9, 200]))
        self._others += added
        self.note("20.1.3", f"a session carries {len(self._sleepers)} absent devices")
        # These rows remain if the target's specified input is subtracted from the new total.
        rest = self._others
        if carry is not None:
            rest = added if carry.holder == fleet.target else self._others + self._released
        words = encode_first_input(task, rest, has_single_words=False)
        if carry is not None and carry.holder != fleet.target:
            words[: self._scaling.size] = self._scaling.ravel().view(np.int64)
        power_sums = decode_power_sums(
            task, words + run_step(cohort, [words, 0 * words, 0 * words])
        )
        if carry is None:
            self._scaling: Floats = derive_moments(task, power_sums)

        # Members that are running keep the target from planning the next session already.
        for member in fleet.members:
            fleet.declare(member, Offer(fleet.scope, Status.RUNNING, 0, (), permit=permit))
        cohort = replace(cohort, step=1, point=masking.hash_arrays({"moments": self._scaling}))
        words = encode_second_input(compute_statistics(task, rest, self._scaling), None)
        run_step(cohort, [words, 0 * words, 0 * words])
        return int(power_sums[0]) - len(self._others)

    def _check_result(self) -> None:
        fleet = self._fleet
        self.note("20.1.3", "the new total must hold each device's latest snapshot exactly once")
        offer = fleet.expect_offer(
            lambda offer: offer.number == fleet.latest and offer.status == Status.READY,
            "an offer of that total",
        )
        self._total = offer.attendance.total if offer.attendance is not None else ()
        # The mean depends only on the pooled rows and on the number of devices.
        tables = [self._others + self._released, *([] for _ in (*fleet.partners, *self._sleepers))]
        expected = compute_result(fleet.fixture.task, tables)
        result = fetch_arrays(
            self.trial, self.trial.handshake(), fleet.scope, "statistics", expected
        )
        check_statistics(result, expected, "the result", 1e-7)
