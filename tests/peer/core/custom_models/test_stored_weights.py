"""The schedule of checkpoints, and the weights that a simulated device keeps in memory."""

import gc

import numpy as np
import pytest

from peer.core import events as ev
from peer.core.custom_models import weight_loading
from peer.core.custom_models.checkpoints import SaveSchedule, StoreCheckpoint
from peer.core.custom_models.training_run import estimate_memory
from peer.core.jobs import JobFailed, ReadCheckpoint
from protocol.custom_models.task_builder import draft_custom_task
from protocol.custom_models.task_definition import SharedTensor
from scenarios.sim.custom_models import Script
from scenarios.sim.inputs_and_results import Fault

from .round_simulation import build, finish, get_checkpoint, list_times
from .test_control_variates import get_weight, make_scripts

pytestmark = pytest.mark.slow_file

SIZE = 3001
PROTOCOLS = [
    {"protocol": "synchronous", "optimizer": "momentum"},
    {"protocol": "gossip"},
    {"protocol": "gossip", "control_variates": False},
    {"protocol": "robust"},
]


@pytest.fixture(autouse=True)
def _unload_soon(monkeypatch):
    monkeypatch.setattr(weight_loading, "UNLOAD_AFTER_S", 0.5)


def set_attached(run, at, is_attached, hosts=None):
    for host in hosts or run.hosts:
        run.queue.at(at, run.command, (host, "attach", is_attached))


def list_held_buffers(run, host):
    """Return the sizes of the arrays and payloads of a model's size that a protocol can reach."""
    protocol = run.get_protocol(host)
    seen = {id(protocol.channel.extension), id(protocol.channel.context)}
    pending = [protocol]
    sizes = []
    while pending:
        item = pending.pop()
        if id(item) in seen or callable(item):
            continue
        seen.add(id(item))
        if isinstance(item, np.ndarray):
            sizes.append(item.nbytes)
            pending.append(item.base)
        elif isinstance(item, bytes | bytearray):
            sizes.append(len(item))
        else:
            pending += gc.get_referents(item)
    return [size for size in sizes if size >= SIZE]


def record_writes(run, host):
    """Return a list that receives the slot of each checkpoint that a device writes."""
    slots = []
    disk = run.hosts[host].disk
    commit = disk.commit

    def commit_and_record(records):
        slots.extend(each.slot for each in records if isinstance(each, StoreCheckpoint))
        commit(records)

    disk.commit = commit_and_record
    return slots


def test_interval_is_a_quarter_of_the_time_trained_and_at_most_an_hour():
    schedule = SaveSchedule()
    intervals = []
    for now in (1000, 1010, 1400, 90_000):
        schedule.record_save(100, now)
        intervals.append(schedule.due - now)
    assert intervals == [5, 5, 100, 3600]


@pytest.mark.parametrize("protocol", ["synchronous", "gossip"])
def test_long_run_saves_few_rounds_but_the_final_and_the_best_model(protocol):
    script = Script(lambda w: (w + 1, {"loss": -w[0]}), seconds=5)
    run = build(
        [script] * 3, protocol=protocol, monitor="loss", rounds=40, seconds=215, deadline=20
    )
    slots = record_writes(run, 0)
    finish(run)
    assert slots.count("best") <= slots.count("latest") < 20
    final = get_checkpoint(run, 0).progress
    assert final.round == 40
    assert get_checkpoint(run, 0, "best").progress.round == final.best.round - 1


@pytest.mark.parametrize("settings", PROTOCOLS)
@pytest.mark.parametrize("end", ["finish", "leave", "erase", "restart"])
def test_task_that_has_ended_holds_no_weights(settings, end):
    rounds = 100 if end in ("leave", "erase") else 8
    faults = [Fault(3.0, "restart", (0,), 3.1)] if end == "restart" else []
    scripts = make_scripts([1, 2, 3, 4])
    run = build(
        scripts, size=SIZE, rounds=rounds, faults=faults, seconds=3.4, monitor="loss", **settings
    )
    host = run.hosts[0]
    held = []
    run.queue.at(0.5, lambda: held.extend(list_held_buffers(run, host)))
    if end in ("leave", "erase"):
        run.queue.at(1.0, host.feed, (ev.LeaveTask(run.task_id, erase=end == "erase"),))
    set_attached(run, 2.0, False)
    run.queue.at(2.9, setattr, (run, "rejoin", lambda host: None))
    finish(run)
    assert held
    assert list_held_buffers(run, host) == []


@pytest.mark.parametrize("settings", PROTOCOLS[:2])
def test_late_device_fetches_the_models_from_unloaded_neighbours(settings):
    scripts = make_scripts([1, 2, 3]) + make_scripts([4], joins_at=4.0)
    run = build(scripts, rounds=10, seconds=5.9, monitor="loss", min_devices=3, **settings)
    set_attached(run, 3.0, False, run.hosts[:3])
    were_unloaded = []
    run.queue.at(3.9, lambda: were_unloaded.append(run.get_protocol(run.hosts[0]).run.is_unloaded))
    finish(run)
    assert were_unloaded == [True]
    assert get_checkpoint(run, 3).progress.stopped
    assert get_weight(run, 3) == get_weight(run, 0)
    if settings["protocol"] == "gossip":
        assert get_weight(run, 3, "best") == get_weight(run, 0, "best")


def build_interrupted(settings, **options):
    """Return a run whose scripts all stop after a few rounds, and start again later."""
    run = build(make_scripts([0, 0, 9], seconds=0.2), size=SIZE, rounds=30, **settings, **options)
    set_attached(run, 1.15, False)
    set_attached(run, 3.0, True)
    return run


@pytest.mark.parametrize("settings", PROTOCOLS[:2])
def test_unloading_an_interrupted_task_does_not_change_its_result(settings, monkeypatch):
    run = build_interrupted(settings, seconds=10)
    held = []
    run.queue.at(2.9, lambda: held.extend(list_held_buffers(run, run.hosts[0])))
    finish(run)
    assert held == []
    monkeypatch.setattr(weight_loading, "UNLOAD_AFTER_S", 60)
    expected = get_weight(finish(build_interrupted(settings, seconds=10)))
    assert get_checkpoint(run, 0).progress.stopped
    assert get_weight(run) == pytest.approx(expected, abs=0.02)


@pytest.mark.parametrize("settings", PROTOCOLS[:2])
@pytest.mark.parametrize("is_lost", [True, False])
def test_training_goes_on_after_a_checkpoint_could_not_be_read(settings, is_lost, monkeypatch):
    monkeypatch.setattr(weight_loading, "RETRY_LOAD_S", 0.5)
    run = build_interrupted(settings, seconds=12)
    host = run.hosts[1]
    run_job = host._run_job

    def fail_at_first(request):
        if isinstance(request.job, ReadCheckpoint) and run.queue.now < 3.2:
            return request.answer(JobFailed("out of memory"))
        return run_job(request)

    if is_lost:
        run.queue.at(2.9, host.disk.checkpoints.clear)
    else:
        host._run_job = fail_at_first
    finish(run)
    assert len([time for time in list_times(run, 1, "round.completed") if time > 3]) > 10
    assert get_weight(run, 1) == get_weight(run, 0)


@pytest.mark.slow
def test_crash_leaves_no_bias_in_the_control_variates_of_gossip():
    """The last checkpoint dates from the first round, before the control variates have grown."""
    faults = [Fault(2.0, "crash", (2,), 2.2)]
    run = build(make_scripts([0, 0, 9]), protocol="gossip", rounds=90, faults=faults, seconds=12)
    finish(run)
    assert get_checkpoint(run, 0).progress.stopped
    assert get_weight(run) == pytest.approx(3, abs=0.05)


def test_memory_estimate_includes_the_script():
    tensors = [SharedTensor("weights", "F32", (10_000_000,))]
    task = draft_custom_task("net", tensors, {"optimizer": "momentum"})
    daemon_bytes = 4 * 40e6
    script_bytes = 2.5 * 40e6
    transfer_bytes = 30e6
    assert estimate_memory(task) == daemon_bytes + script_bytes + transfer_bytes
