"""Conformance tests for training runs and their feature scaling (SPEC 7.9)."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import numpy as np

from protocol.tensors import decode, encode
from protocol.training_runs import TRAINING_RUNS, SharedScaling, TrainingState, derive_epoch

from ..case import case
from ..peer_test_harness import Trial
from ..verdicts import Failed
from .exchange_fixtures import READY_S, ScriptedExchange
from .task_fixtures import OWNER
from .weight_averaging import (
    FAR_AWAY,
    NEARBY,
    STATISTICS,
    WEIGHTS,
    ZERO_WEIGHTS,
    Scale,
    accept_logistic_task,
    check_relatively_close,
    compute_statistics,
    set_up_training,
)


def make_scaling(revision: int, rows: Any = NEARBY, **changes: Any) -> SharedScaling:
    statistics = compute_statistics(rows) | {"starter": 0.5} | changes
    arrays = {name: np.asarray(value, float) for name, value in statistics.items()}
    return SharedScaling(revision, False, encode(STATISTICS, arrays, "f64", None))


class ScriptedTrainer:
    """A simulated member with the capability, which has given the tested peer revision 5 of the
    scaling of run 0.
    """

    def __init__(self, t: Trial) -> None:
        self._trial = t
        self._member = t.kit.new_member()
        self.wire = t.handshake(self._member, needs=(TRAINING_RUNS,))
        self.fixture = accept_logistic_task(t)
        # An answer about the statistics shows that the tested peer has read its rows.
        exchange = self.fixture.make_exchange(
            self.fixture.part_spec(arrays=STATISTICS), compute_statistics(NEARBY)
        )
        replace(exchange, wire=self.wire, me=self._member).peek_state()
        self.first = make_scaling(5)
        self.announce(0, self.first)

    def announce(self, run: int, scaling: SharedScaling) -> None:
        self.wire.send_messages(TrainingState(self.fixture.id, run, (), scaling))

    def make_exchange(self, run: int, scaling: SharedScaling, **ours: Any) -> ScriptedExchange:
        """Prepare an exchange of weights, which the tested peer accepts only if it uses this run
        and scaling.
        """
        t = self._trial
        about = self.fixture.part_spec("weights", WEIGHTS, "f32")
        epoch = derive_epoch(run, scaling)
        return ScriptedExchange(
            t,
            self.wire,
            self._member,
            about,
            epoch,
            t.kit.xid(),
            {**ZERO_WEIGHTS, **ours},
            6,
            READY_S,
        )


@case("7.9.1", "a malformed TrainingState is skipped", profile=OWNER)
def malformed_state(t: Trial) -> None:
    t.handshake(needs=(TRAINING_RUNS,)).check_malformed_are_skipped(TrainingState)


@case("7.9.3", "a higher revision rescales the weights without changing predictions", profile=OWNER)
def higher_revision(t: Trial) -> None:
    trainer = ScriptedTrainer(t)
    weights = trainer.make_exchange(0, trainer.first).peek_state()
    revised = make_scaling(6, [(a / 2, b / 3, label) for a, b, label in NEARBY])
    trainer.announce(0, revised)
    before = Scale.from_statistics(decode(STATISTICS, trainer.first.values, "f64"))
    after = Scale.from_statistics(decode(STATISTICS, revised.values, "f64"))
    expected = {"coef": weights["coef"] * (before.factor / after.factor)[:, None]}
    check_relatively_close(
        trainer.make_exchange(0, revised).peek_state(), expected, "in the next revision"
    )


@case("7.9.3", "lower, impossible and implausibly high scalings are ignored", profile=OWNER)
def ignored_scalings(t: Trial) -> None:
    trainer = ScriptedTrainer(t)
    for scaling in (
        make_scaling(4, FAR_AWAY),
        make_scaling(6, counts=[9.0, 9.0, 9.0]),
        make_scaling(2**40),
    ):
        trainer.announce(0, scaling)
    trainer.make_exchange(0, trainer.first).peek_state()


@case("7.9.4", "a higher run discards the weights", profile=OWNER)
def higher_run(t: Trial) -> None:
    trainer = ScriptedTrainer(t)
    # Adding the same number to all intercepts changes no prediction, so training alone would never
    # remove it.
    exchange = trainer.make_exchange(0, trainer.first, intercept=np.full(3, 100.0))
    exchange.commit(exchange.swap()[1])
    trainer.announce(1, trainer.first)
    if abs(trainer.make_exchange(1, trainer.first).peek_state()["intercept"].mean()) > 1.0:
        raise Failed("the weights of the new run depend on those of the old one")


@case(
    "7.9.9",
    "a peer in a training run follows the epochs for a partner without the capability",
    profile=OWNER,
)
def older_partner(t: Trial) -> None:
    trainer = ScriptedTrainer(t)
    trainer.make_exchange(0, trainer.first).peek_state()
    set_up_training(t, given=trainer.fixture).weights()
