"""Tests of the recorded time of a model's last update."""

from peer.core.persisted_records import KeepResult, Saved
from peer.daemon.model_update_times import NAMESPACE, ModelUpdateTimes
from protocol.exchange import Epoch

TASK = b"t" * 32


def make_result(number, part="statistics"):
    return KeepResult(TASK, part, Epoch(number, b"s" * 32), {}, {})


def test_only_a_new_epoch_counts_as_an_update_even_after_a_restart():
    [stamp] = ModelUpdateTimes(Saved()).stamp([make_result(1)], 100.0)
    times = ModelUpdateTimes(Saved(values={NAMESPACE: {stamp.key: stamp.value}}))
    assert times.stamp([make_result(1), make_result(2, "story")], 200.0) == []
    assert times.get(TASK.hex()) == 100.0
    times.stamp([make_result(2)], 300.0)
    assert times.get(TASK.hex()) == 300.0
