"""Conformance tests for training runs and their feature scaling (SPEC 7.9)."""

from __future__ import annotations

from functools import partial

import numpy as np

from protocol.backward_compat import LATER_CARDS
from protocol.messages import Done, Message, Records, Refuse, Revocation
from protocol.training_runs import TRAINING_RUNS, Contributor, TrainingState, derive_epoch

from ..case import add_case, case
from ..live_network import wait_until
from ..peer_test_harness import Trial
from ..verdicts import Failed
from .dissemination import revoke_by_root
from .exchange_fixtures import READY_S, check_arrays_close, decode_payload, request_result
from .local_training import COPIES, N_ROWS, VARIED_TABLE, TrainingProbe, check_class_means
from .result_download import converge
from .run_fixtures import ScriptedTrainer
from .several_partners import await_proposal, resolve_doubt
from .task_fixtures import OWNER
from .weight_averaging import (
    NEARBY,
    STATISTICS,
    ZERO_WEIGHTS,
    accept_logistic_task,
    compute_statistics,
    prepare_exchange,
    set_up_training,
)


@case("7.9.1", "a malformed TrainingState is skipped", profile=OWNER)
def malformed_state(t: Trial) -> None:
    t.handshake(needs=(TRAINING_RUNS,)).check_malformed_are_skipped(TrainingState)


@case("7.9.2", "the scaling is sent to a partner in another epoch, and is served", profile=OWNER)
def scaling_is_shown(t: Trial) -> None:
    trainer = set_up_training(t)
    prepare_exchange(trainer).complete()
    state, scaling = trainer.read_state(ZERO_WEIGHTS)
    if derive_epoch(state.run, scaling) != trainer.epoch:
        raise Failed(f"the target sends {state}, not the scaling that it was given")

    def check() -> None:
        found = request_result(t, trainer.link.wire, trainer.fixture.id)
        if found is None or (found[0].epoch, found[0].starter) != trainer.epoch:
            raise Failed(f"FETCH of `statistics` gives {found}, not the epoch {trainer.epoch}")

    wait_until(check, "the scaling as a result", READY_S)


@case("7.9.3", "lower, impossible and implausibly high scalings are ignored", profile=OWNER)
def ignored_scalings(t: Trial) -> None:
    trainer = set_up_training(t)
    valid = compute_statistics(NEARBY)
    trainer.announce(0, trainer.revision - 1, valid)
    trainer.announce(0, 2**40, valid)
    trainer.announce(2**40, 1, valid)
    for changes in (
        {"counts": [9.0, 9.0, 9.0]},
        {"counts": [5.0, -1.0, -1.0]},
        {"rows": 0.0, "counts": [0.0, 0.0, 0.0]},
        {"starter": 1.0},
        {"starter": 0.0},
    ):
        invalid = valid | {name: np.array(value) for name, value in changes.items()}
        trainer.announce(0, trainer.revision + 1, invalid)
    prepare_exchange(trainer).peek_state()


@case("7.9.3", "a higher scaling is completed with a lost class and column", profile=OWNER)
def scaling_is_completed(t: Trial) -> None:
    trainer = set_up_training(t)
    # These two rows lack the class elm, and their first column is constant.
    trainer.revise(compute_statistics([(7.0, 1.0, "oak"), (7.0, 3.0, "ash")]))
    _, scaling = trainer.read_state(ZERO_WEIGHTS)
    if scaling.revision != trainer.revision + 1:
        raise Failed(f"the target's revision is {scaling.revision}, not {trainer.revision + 1}")
    expected = {
        "counts": np.array([0.75, 0.75, 0.5]),
        "sums": np.array([0.0, 4.0]),
        "squares": np.array([4 / 3, 10.0]),
    }
    check_arrays_close(decode_payload(STATISTICS, scaling.values, "f64"), expected, "the scaling")


@case("7.9.4", "a higher run discards the weights", profile=OWNER)
def higher_run(t: Trial) -> None:
    trainer = set_up_training(t)
    # Adding the same number to all intercepts changes no prediction, so training alone would never
    # remove it. A control variate that is kept would add it again.
    prepare_exchange(trainer, intercept=np.full(3, 1000.0)).complete()
    trainer.run += 1
    trainer.revise(compute_statistics(NEARBY))
    if abs(mean := prepare_exchange(trainer).peek_state()["intercept"].mean()) > 1.0:
        raise Failed(f"the intercepts of the new run have the mean {mean:.4g}, not 0")


@case("7.9.5", "a peer makes its first scaling from the agreed statistics", profile=OWNER)
def first_scaling(t: Trial) -> None:
    trainer = ScriptedTrainer(accept_logistic_task(t), compute_statistics(NEARBY))
    trainer.link.xid = t.kit.xid()
    _, agreed = converge(t, trainer.link)
    expected = {name: agreed[name] for name in ("rows", "counts", "sums", "squares")}

    def check() -> None:
        state, scaling = trainer.read_state(ZERO_WEIGHTS)
        found = decode_payload(STATISTICS, scaling.values, "f64")
        check_arrays_close(found, expected, "the scaling")
        trainer.epoch = derive_epoch(state.run, scaling)
        prepare_exchange(trainer).complete()

    wait_until(check, "the first scaling", READY_S)


@case("7.9.6", "the control variate is scaled inversely to the number of rows", profile=OWNER)
def control_variate_follows_rows(t: Trial) -> None:
    probe = TrainingProbe(t)
    probe.exchange()
    probe.fixture.accept_table(COPIES * 3)
    rows = {"rows": np.array(3.0 * N_ROWS)}
    wait_until(lambda: check_arrays_close(probe.link.peek_state(), rows, "the state"), "new rows")
    probe.n_rows *= 3
    probe.expected.control /= 3
    probe.exchange(is_echo=True)
    check_class_means(probe.read_weights(), probe.expected.weights, "after a local update")


@case("7.9.6", "DONE in a later revision still changes the control variate", profile=OWNER)
def late_done(t: Trial) -> None:
    probe = TrainingProbe(t, VARIED_TABLE)
    probe.exchange(is_echo=True)
    partner = probe.prepare_weights(1.0 - probe.read_weights()).connect_new_peer()
    answer = await_proposal(partner)
    offered = answer.run_until_commit()
    partner.wire.link.close()
    partner.their_weight = answer.proposal.weight
    probe.follow_exchange(partner, offered, offered)
    probe.expected.rescale(probe.change_scale(shift=1.0, stretch=0.8))
    resolve_doubt(partner, Done(answer.proposal.xid))
    probe.exchange(is_echo=True)
    check_class_means(probe.read_weights(), probe.expected.weights, "after a local update")


@case("7.9.7", "a peer names itself and the other contributors before its weights", profile=OWNER)
def contributors_are_named(t: Trial) -> None:
    trainer = set_up_training(t)
    other = Contributor(t.kit.new_member().peer, 2**63, False)
    trainer.link.wire.deliver(TrainingState(trainer.fixture.id, 0, (other,)))
    exchange = prepare_exchange(trainer).connect_new_peer()
    exchange.propose()
    named = exchange.wire.expect(TrainingState, task=trainer.fixture.id).contributors
    if other not in named or t.kit.target.peer not in [entry.peer for entry in named]:
        raise Failed(f"the target names {named}, not itself and {other}")


def departure_begins_run(t: Trial, *, is_revoked: bool = False) -> None:
    trainer = set_up_training(t)
    trainer.link.xid = t.kit.xid()
    converge(t, trainer.link)
    leaver = t.kit.new_member()
    departure: Message = Records((t.kit.record(leaver, sequence=2),))
    if is_revoked:
        departure = Revocation(revoke_by_root(t, leaver.peer))
    contributors = (Contributor(leaver.peer, 1, False),)
    trainer.link.wire.deliver(TrainingState(trainer.fixture.id, 0, contributors), departure)

    def check() -> None:
        if (run := trainer.read_state(ZERO_WEIGHTS)[0].run) != 1:
            raise Failed(f"the target's run is {run}, not 1")

    wait_until(check, "the next run")


add_case(
    "7.9.8", "a contributor's departure begins the next run", departure_begins_run, profile=OWNER
)
add_case(
    "7.9.8",
    "a contributor's revocation begins the next run",
    partial(departure_begins_run, is_revoked=True),
    profile=OWNER,
)


@case("7.9.9", "a partner without the capability is refused weights", profile=OWNER)
def partner_without_runs(t: Trial) -> None:
    exchange = prepare_exchange(set_up_training(t))
    exchange.peek_state()
    wire = t.handshake(capabilities=(LATER_CARDS,))
    wire.send_messages(exchange.proposal(xid=t.kit.xid()))
    wire.expect(Refuse, reason="policy")
