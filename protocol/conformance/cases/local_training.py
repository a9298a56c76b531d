"""Cases that compare exchanges of weights and local updates with their specified values (SPEC 5.2
to 5.4, 7.5).

A peer may draw its batches as it likes, so the tested peer usually gets many copies of one row. All
batches then have the same gradient. It trains after every exchange, so an exchange is observed in
the mean of the weights over the classes, which no gradient of the loss changes.

Each case adds one rule to those before it. The first failure therefore names the broken rule.
"""

from __future__ import annotations

from functools import partial
from typing import Final

import numpy as np

from protocol.tensors import Arrays

from ..awkward_values import draw_table
from ..case import Level, add_case, case
from ..live_network import wait_until
from ..peer_test_harness import Trial
from ..reference_statistics import Floats, check_statistics, compute_result, compute_statistics
from ..reference_training import ReferenceTrainer, Scale, split_weights, stack_weights
from ..sample_tables import CLASSES, Table, describe_open_task, make_table
from ..verdicts import Failed
from .exchange_fixtures import ScriptedExchange, expect_rejection, fetch_arrays
from .restarts.fixtures import restart_case, restart_target
from .run_fixtures import ScriptedTrainer
from .task_fixtures import OWNER, offer_task

N_ROWS: Final = 300
"""The tested peer's rows. The number needs two bytes, and exceeds the usual sizes of a batch."""

COPIES: Final = make_table("target", 2, CLASSES)[1:] * N_ROWS
"""Copies of a row that has a blank, and whose class is the last on the card."""

COMPLETE_COPIES: Final = make_table("target", 1, CLASSES) * N_ROWS
"""Copies of a row without a blank."""

N_SORTED_COPIES: Final = 1100
"""Rows per class in a sorted table. Neither 60 batches of 32 rows nor one of 2,048 reach its last
class.
"""

PARTNER_TABLE: Final = make_table("partner", 30, CLASSES)
"""So few rows that the copies lie near the pooled mean, where no peer clips its gradient."""

VARIED_TABLE: Final = draw_table("target", N_ROWS, CLASSES)
"""Rows for the cases with two scalings, in which every column has to vary."""

TOLERANCES: Final = {"f32": 1e-4, "int8": 0.1}
"""The accepted error in each encoding. In int8, the weights are rounded both before and after the
update, in steps of up to 0.04.
"""


class TrainingProbe(ScriptedTrainer):
    """A simulated partner that keeps a model of the tested peer's state in `expected`."""

    def __init__(
        self,
        t: Trial,
        own: Table = COPIES,
        partner: Table = PARTNER_TABLE,
        encoding: str = "f32",
        alpha: float = 0.01,
    ) -> None:
        # With varied rows, the penalty's effect would depend on how often a gradient is clipped.
        alpha = 0.0 if own is VARIED_TABLE else alpha
        fields = describe_open_task("logistic")
        fixture = offer_task(t, **fields, alpha=alpha, encoding=encoding)
        fixture.accept_table(own)
        super().__init__(fixture, compute_statistics(fixture.task, partner))
        self.n_rows = len(own)
        self._tables = (own, partner)
        self.expected = ReferenceTrainer(fixture.task, own, self.change_scale())

    def change_scale(self, shift: float = 0.0, stretch: float = 1.0) -> Scale:
        """Announce the scaling of both sides' rows, and return it.

        The column `load` is first stretched, and shifted by so many deviations. A peer may shrink
        its weights if `stretch` grows by half (SPEC 7.9.3), or its rate after a large `shift`.
        """
        loads = [row["load"] for table in self._tables for row in table]
        offset = (1.0 - stretch) * np.mean(loads) + shift * np.std(loads)
        tables = [
            [{**row, "load": stretch * row["load"] + offset} for row in table]
            for table in self._tables
        ]
        statistics = compute_result(self.fixture.task, tables)
        self.revise(statistics)
        return Scale.from_statistics(self.fixture.task, statistics)

    def prepare_weights(self, ours: Floats, weight: int = 100) -> ScriptedExchange:
        return self.prepare(split_weights(ours), weight)

    def read_weights(self) -> Floats:
        return stack_weights(self.prepare_weights(self.expected.weights).peek_state())

    def exchange(self, weight: int = 100, *, is_echo: bool = False) -> float:
        """Exchange weights, advance `expected` to the end of the next local update, and return the
        partner's share.

        An echo returns the tested peer's own weights, so its control variate stays the same. Any
        other exchange undoes its training, so that the next gradients are large.
        """
        ours = self.read_weights()
        if not is_echo:
            pattern = np.sin(np.arange(ours.size) + self.expected.n_exchanges) + 0.5
            ours = pattern.reshape(ours.shape) - ours
        exchange = self.prepare_weights(ours, weight)
        offered, digest = exchange.swap()
        exchange.commit(digest)
        self.follow_exchange(exchange, offered, offered)
        return weight / (weight + exchange.their_weight)

    def follow_exchange(self, exchange: ScriptedExchange, offered: Arrays, held: Arrays) -> None:
        """Advance `expected` from the `held` weights through an exchange and a local update."""
        self.expected.weights = stack_weights(held)
        difference = stack_weights(exchange.ours) - stack_weights(offered)
        share = exchange.weight / (exchange.weight + exchange.their_weight)
        self.expected.apply_exchange(share * difference, exchange.their_weight / self.n_rows)
        self.expected.train()

    def check_first_weights(self) -> None:
        """Check the magnitude of the weights before any exchange, and adopt them as `expected`.

        They are not known exactly, because a peer may have trained alone for a while.
        """
        self.expected.train()
        expected = np.linalg.norm(self.expected.weights)
        self.expected.weights = self.read_weights()
        norm = np.linalg.norm(self.expected.weights)
        if not expected / 3 < norm < 3 * expected:
            raise Failed(f"the first weights have the norm {norm:.3g}, not about {expected:.3g}")

    def check_weights(self, what: str) -> None:
        """Raise Failed unless the tested peer offers the expected weights."""
        found = split_weights(self.read_weights())
        tolerance = TOLERANCES[self.fixture.task.encoding]
        check_statistics(found, split_weights(self.expected.weights), what, tolerance)


def check_class_means(found: Floats, expected: Floats, what: str) -> None:
    name = "the mean over the classes"
    means = {name: found.mean(axis=1)}
    check_statistics(means, {name: expected.mean(axis=1)}, what, TOLERANCES["f32"])


def check_int8_scale(found: Floats, expected: Floats) -> None:
    """Raise Failed if the range of an int8 array is too small for its largest weight.

    Faulty training can shrink weights too, but does not move their mean over the classes.
    """
    for name, values in split_weights(expected).items():
        sent = split_weights(found)[name]
        peak = values.flat[np.abs(values).argmax()]
        reach = np.abs(sent).max()
        shift = np.abs((sent - values).mean(axis=-1)).max()
        if reach < 0.8 * abs(peak) and shift > 0.05 * abs(peak) + TOLERANCES["int8"]:
            raise Failed(
                f"the int8 scale of {name} is too small: its values reach ±{reach:.3g}, but the "
                f"largest weight is {peak:.3g}. The scale must cover the largest absolute value"
            )


@case("5.3.7", "the int8 scale covers large weights of either sign", profile=OWNER)
def int8_scale(t: Trial) -> None:
    probe = TrainingProbe(t, COMPLETE_COPIES, encoding="int8")
    for value in (-40.0, 80.0):
        exchange = probe.prepare_weights(np.full_like(probe.expected.weights, value), N_ROWS)
        offered, digest = exchange.swap()
        exchange.commit(digest)
        probe.follow_exchange(exchange, offered, offered)
        check_int8_scale(probe.read_weights(), probe.expected.weights)


def check_layout(encoding: str, t: Trial) -> None:
    # Both sides have the same rows, one of each class. Almost any training separates them.
    table = make_table("layout", len(CLASSES), CLASSES)
    probe = TrainingProbe(t, table, table, encoding)
    probe.check_first_weights()
    model = probe.expected
    if (model.predict() != model.labels).any():
        raise Failed(
            f"the decoded weights give the target's rows the classes {model.predict()}, not {model.labels}"
        )


for _encoding in TOLERANCES:
    add_case(
        "5.3.3",
        f"weights in {_encoding} have the specified order, sign and magnitude",
        partial(check_layout, _encoding),
        profile=OWNER,
    )


@case("5.4.5", "an exchange moves the weights by the partner's share of the rows", profile=OWNER)
def weighted_mean(t: Trial) -> None:
    # The control variate enlarges both moves by the same factor.
    moves = []
    shares = []
    for weight in (N_ROWS // 99, N_ROWS):
        probe = TrainingProbe(t)
        probe.exchange(is_echo=True)  # A peer may offer less weight in its first exchange.
        shares.append(probe.exchange(weight=weight))
        moves.append(probe.read_weights()[-1].mean())
    if not np.isclose(moves[1] * shares[0], moves[0] * shares[1], rtol=0.05):
        raise Failed(
            f"partners with shares of {shares[0]:.3g} and {shares[1]:.3g} move the intercepts by {moves[0]:.4g} and {moves[1]:.4g}, not in the same ratio"
        )


@case("7.4.1", "weights of a norm above 10,000 are refused", profile=OWNER, level=Level.SHOULD)
def implausible_weights(t: Trial) -> None:
    probe = TrainingProbe(t)
    exchange = probe.prepare_weights(probe.expected.weights + 2200.0)
    exchange.swap()
    expect_rejection(exchange.wire, exchange.xid)


@case("7.5.1", "a local update of constant columns follows the mean loss", profile=OWNER)
def mean_loss(t: Trial) -> None:
    probe = TrainingProbe(t, partner=COPIES)
    probe.check_first_weights()
    probe.exchange(is_echo=True)
    probe.check_weights("after a local update")


@case("7.5.1", "the penalty is the card's `alpha`", profile=OWNER)
def penalty_follows_alpha(t: Trial) -> None:
    # Only the penalty shrinks the mean of the coefficients over the classes, whatever the scale.
    norms = []
    for alpha in (0.001, 0.1):
        probe = TrainingProbe(t, COMPLETE_COPIES, alpha=alpha)
        probe.exchange()
        norms.append(np.linalg.norm(probe.read_weights()[:-1].mean(axis=1)))
    if norms[1] > 0.9 * norms[0]:
        raise Failed(
            "the target ignores the card's `alpha`: with 0.001 and with 0.1, a local update leaves "
            f"mean coefficients of the norms {norms[0]:.3g} and {norms[1]:.3g}"
        )


def pooled_scale(t: Trial, table: Table = COMPLETE_COPIES) -> None:
    probe = TrainingProbe(t, table)
    probe.exchange(is_echo=True)
    probe.check_weights("after a local update")


add_case(
    "7.5.2", "a local update uses the scale of the pooled statistics", pooled_scale, profile=OWNER
)
add_case(
    "7.5.2",
    "a missing value is 0 after scaling",
    partial(pooled_scale, table=COPIES),
    profile=OWNER,
)


@case(
    "7.5.4",
    "batches cover a long table that is sorted by class, also after it is replaced",
    profile=OWNER,
)
def batches_cover_rows(t: Trial) -> None:
    rows = make_table("layout", len(CLASSES), CLASSES)
    table = [row for row in rows for _ in range(N_SORTED_COPIES)]
    probe = TrainingProbe(t, table, rows)
    check_table_is_learned(probe, table)
    # The same features now have other classes, and the number of rows changes too.
    table = [{**row, "y": CLASSES[CLASSES.index(row["y"]) - 1]} for row in table[::2]]
    probe.fixture.accept_table(table)
    wait_until(partial(check_table_is_learned, probe, table), "training on the new rows")


def check_table_is_learned(probe: TrainingProbe, table: Table) -> None:
    """Let the tested peer train alone in a new run, and check that it classifies all rows."""
    probe.link = probe.link.connect_new_peer()  # An earlier attempt may have left messages behind.
    probe.run += 2  # The peer may itself begin a run for its lost rows (SPEC 7.9.8).
    probe.change_scale()
    for _ in range(3):
        probe.exchange(is_echo=True)
    model = ReferenceTrainer(probe.fixture.task, table, probe.expected.scale)
    model.weights = probe.read_weights()
    if n_wrong := (model.predict() != model.labels).sum():
        raise Failed(f"{n_wrong} of the target's own {len(table)} rows get the wrong class")


@case(
    "7.5.3",
    "the served weights are the running average",
    profile=OWNER,
    level=Level.SHOULD,
    is_last=True,
)
def running_average(t: Trial) -> None:
    probe = TrainingProbe(t)
    probe.exchange(is_echo=True)  # A peer may start its average from the first exchange.
    for _ in range(3):
        probe.exchange()
    arrays = split_weights(probe.expected.average)

    def check() -> None:
        served = fetch_arrays(t, probe.link.wire, probe.fixture.id, "weights", arrays)
        check_class_means(stack_weights(served), probe.expected.average, "the served weights")

    wait_until(check, "the average of three exchanges")


def check_updates(encoding: str, t: Trial) -> None:
    probe = TrainingProbe(t, encoding=encoding)
    for number, weight in enumerate((100, N_ROWS, 7), 1):
        probe.exchange(weight=weight)
        probe.check_weights(f"after exchange {number} and a local update")


add_case(
    "7.5.4",
    "local updates follow the control variate and the decaying rate",
    partial(check_updates, "f32"),
    profile=OWNER,
)
case("5.3.8", "exchanges in int8 use the decoded weights", profile=OWNER, is_last=True)(
    partial(check_updates, "int8")
)


@restart_case("7.5.4", "after a restart: training goes on with its control variate and rate")
def training_survives(t: Trial) -> None:
    probe = TrainingProbe(t)
    probe.exchange()
    restart_target(t)
    probe.link.wire = t.handshake(probe.link.me)
    probe.exchange()
    probe.check_weights("after the restart, an exchange and a local update")


@case("7.5.5", "new statistics rescale the control variate", profile=OWNER)
def control_variate_rescaled(t: Trial) -> None:
    probe = TrainingProbe(t, VARIED_TABLE)
    probe.exchange()
    probe.read_weights()  # The local update must be complete before the scale changes.
    probe.expected.rescale(probe.change_scale(shift=-1.0, stretch=1.4))
    probe.exchange(is_echo=True)
    check_class_means(probe.read_weights(), probe.expected.weights, "after a local update")
