"""Conformance tests for training runs and their feature scaling (SPEC 7.9)."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import numpy as np

from protocol.messages import Aborted, Ping, Pong, Records, Refuse
from protocol.tensors import decode, encode
from protocol.training_runs import (
    TRAINING_RUNS,
    Contributor,
    SharedScaling,
    TrainingState,
    derive_epoch,
)

from ..case import case
from ..live_network import wait_until
from ..peer_test_harness import Trial
from ..reference_training import CONTROL_GAIN, RATE, STEPS, Scale
from ..verdicts import Failed
from .exchange_fixtures import READY_S, ScriptedExchange
from .result_download import converge
from .task_fixtures import OWNER
from .weight_averaging import (
    FAR_AWAY,
    NEARBY,
    ROWS,
    STATISTICS,
    WEIGHTS,
    ZERO_WEIGHTS,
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
    task = trainer.fixture.task
    before = Scale.from_statistics(task, decode(STATISTICS, trainer.first.values, "f64"))
    after = Scale.from_statistics(task, decode(STATISTICS, revised.values, "f64"))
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


@case("7.9.6", "in a run, a local update follows the control variate", profile=OWNER)
def control_variate_in_run(t: Trial) -> None:
    trainer = ScriptedTrainer(t)
    exchange = trainer.make_exchange(0, trainer.first, intercept=np.ones(3))
    offered = exchange.begin().weight
    exchange.wire.send_messages(Aborted(xid=exchange.xid))
    exchange.xid = t.kit.xid()
    exchange.complete()
    # No gradient changes the mean of the intercepts. The exchange adds δ to it, and the next local
    # update adds T g h. A peer may take a few more steps.
    delta = exchange.weight / (exchange.weight + offered)
    expected = STEPS * RATE * CONTROL_GAIN * delta * offered / len(ROWS)
    found = exchange.peek_state()["intercept"].mean() - delta
    if not np.isclose(found, expected, rtol=0.05):
        raise Failed(f"the control variate adds {found:.4g} to the intercepts, not {expected:.4g}")


@case("7.9.8", "a contributor's departure begins the next run", profile=OWNER)
def departure_begins_run(t: Trial) -> None:
    trainer = ScriptedTrainer(t)
    task = trainer.fixture.id
    leaver = t.kit.new_member()
    exchange = trainer.fixture.make_exchange(
        trainer.fixture.part_spec(arrays=STATISTICS), compute_statistics(NEARBY)
    )
    converge(t, replace(exchange, wire=trainer.wire))
    trainer.wire.send_messages(
        TrainingState(task, 0, (Contributor(leaver.peer, 1, False),)),
        Records(cards=(t.kit.record(leaver, sequence=2),)),
    )

    def check() -> None:
        # A proposal in an unknown scaling makes the tested peer send its own.
        proposal = trainer.make_exchange(0, make_scaling(1)).proposal()
        trainer.wire.send_messages(proposal, Ping())
        runs = [0]
        while not isinstance(
            answer := trainer.wire.expect_any(TrainingState | Refuse | Pong, "PONG"), Pong
        ):
            if isinstance(answer, TrainingState) and answer.task == task:
                runs.append(answer.run)
        if max(runs) == 0:
            raise Failed("the target's run is 0, not 1")

    wait_until(check, "the next run")
