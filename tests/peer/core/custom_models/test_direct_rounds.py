"""Tests of rounds among direct partners."""

from collections import Counter

import pytest

from protocol.custom_models.messages import RunStatus
from protocol.frames import FrameReader
from protocol.messages import CHUNK_TYPE, Collect, decode_message
from protocol.secagg import masking
from protocol.secagg.fixed_cohort_sessions import SumInput, SumKey
from scenarios.sim.custom_models import CustomSimulation
from scenarios.sim.inputs_and_results import Fault

from .round_simulation import (
    build,
    count_devices,
    drop_out_during_aggregation,
    finish,
    list_times,
    make_training_script,
)

pytestmark = pytest.mark.slow_file


@pytest.fixture
def sent(monkeypatch):
    """The messages that host 0 sends."""
    messages = []
    check_outgoing = CustomSimulation._check_outgoing

    def record(simulation, host, data):
        if host.number == 0:
            frames = [frame for frame in FrameReader().receive(data) if frame.type != CHUNK_TYPE]
            messages.extend(decode_message(frame.type, frame.payload) for frame in frames)
        return check_outgoing(simulation, host, data)

    monkeypatch.setattr(CustomSimulation, "_check_outgoing", record)
    return messages


def count_types(messages):
    return Counter(type(message) for message in messages)


def test_direct_partners_get_one_key_and_one_input_per_round(sent):
    run = finish(build([make_training_script(1)] * 4, seconds=10))
    assert count_devices(run) == [4] * 6
    counts = count_types(sent)
    assert (counts[SumKey], counts[SumInput], counts[Collect]) == (18, 18, 0)
    masked = [entry for entry in run.hosts[0].disk.sent if entry.part == "update"]
    assert len(masked) == 2 * 18


def test_no_mask_key_is_used_again_after_a_retry_or_restart(monkeypatch):
    uses = Counter()
    derive_mask_key = masking.derive_mask_key

    def count_use(*arguments):
        key = derive_mask_key(*arguments)
        uses[key] += 1
        return key

    monkeypatch.setattr(masking, "derive_mask_key", count_use)
    run = drop_out_during_aggregation()
    run.queue.at(2.5, run.start, (run.hosts[3],))
    finish(run)
    assert list_times(run, 0, "round.aborted")
    assert run.hosts[3].boots > 1
    assert max(uses.values()) == 2  # Each key is derived once by each member of its pair.


@pytest.mark.parametrize(("seconds", "n_announced"), [(0.01, 0), (0.5, 5)])
def test_start_of_a_turn_is_announced_only_if_the_turn_is_long(sent, seconds, n_announced):
    finish(build([make_training_script(1, seconds=seconds)] * 3, seconds=10))
    rounds = {
        message.round
        for message in sent
        if isinstance(message, RunStatus) and message.phase == "training"
    }
    assert len(rounds - {0}) == n_announced


def test_turn_that_becomes_long_is_announced_after_a_short_delay(sent):
    slowdown = Fault(0.3, "slow_cpu", (0,), until=10.0)
    run = build(
        [make_training_script(1, seconds=0.09)] * 3, seconds=10, rounds=10, faults=[slowdown]
    )
    finish(run)
    first_slow = next(
        message for message in sent if isinstance(message, RunStatus) and message.took_ms > 100
    )
    assert any(
        isinstance(message, RunStatus)
        and (message.phase, message.round) == ("training", first_slow.round)
        for message in sent
    )
