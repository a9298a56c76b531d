"""The life of a publication on a daemon: its reads, its announcements and its broker."""

import shlex

import pytest

from peer.core.model_jobs import PredictNewest
from peer.daemon.trainer import Trainer
from peer.worker.requests import FollowLog, RenewModel
from tests.peer.relay.mosquitto import Mosquitto

from .device import run_device, until
from .faults import FAULTS, judge

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def jobs():
    """Record the jobs of all trainers."""
    recorded = []
    run = Trainer.run

    def record(trainer, request):
        recorded.append(getattr(request.job, "query", request.job))
        return run(trainer, request)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Trainer, "run", record)
        yield recorded


@pytest.fixture(scope="module")
def device(tmp_path_factory, jobs):
    with run_device(tmp_path_factory.mktemp("publications")) as running:
        yield running


def test_foreign_row_causes_no_full_read_and_no_message(device, jobs):
    until(lambda: device.read_retained("newest", "model")["devices"] == 2)

    def add_row_under_one_model():
        """Return False if the stored model was renewed meanwhile, which rightly reads the log."""
        jobs.clear()
        device.read_retained("newest")
        n_earlier_jobs = len(jobs)
        device.heard.pop("newest/prediction", None)
        FAULTS["other-sensor"](device.pump)
        device.read_retained("newest")
        is_renewed = any(isinstance(job, RenewModel) for job in jobs)
        del jobs[:n_earlier_jobs]
        return not is_renewed

    until(add_row_under_one_model)
    assert "newest/prediction" not in device.heard
    assert not [job for job in jobs if isinstance(job, PredictNewest | FollowLog)]


def test_withdrawal_waits_for_the_grant(device):
    device.pump.recover()
    answer = device.read_retained("newest")["answer"]
    device.type_in("pause", "--yes")
    FAULTS["blank-row"](device.pump)
    until(lambda: device.heard["newest/available"] == b"offline")
    assert str(answer) in device.heard["newest/prediction"].decode()
    device.type_in("resume")
    until(lambda: device.read_retained("newest")["answer"] is None)
    device.pump.recover()


def test_withdrawal_keeps_the_granted_interval(device):
    device.type_in("grant", "newest", "--every", "4s")
    device.pump.recover()
    until(lambda: judge(device.pump, device.read_retained("newest")["answer"]).is_right)
    FAULTS["blank-row"](device.pump)
    until(lambda: device.read_retained("newest")["answer"] is None)
    lines = device.control.get("/sent?last=500")["lines"]
    lines = [line for line in lines if line["part"] == "prediction" and "newest" in line["who"]]
    times = sorted(line["at"] for line in lines)
    assert times[-1] - times[-2] >= 4
    device.type_in("grant", "newest", "--every", "0s")
    device.pump.recover()


def test_repeated_command_announces_the_entities_again(device):
    announced = {topic for topic in list(device.heard) if topic.startswith("homeassistant/")}
    for topic in announced:
        del device.heard[topic]
    assert "write access" in device.type_in("publish", "newest").err
    device.read_retained("newest")
    assert len(announced & set(device.heard)) == 6


def test_restart_without_the_log_withdraws_each_series(device):
    new_task = ("task", "new", "both", "--data", device.pump.path, "--yes")
    device.type_in(*new_task, "--forecast", "temp", "--forecast", "rpm", "--horizon", "1h")
    device.type_in("publish", "both", "--topic", "both")
    until(lambda: (device.read_retained("both", "series/rpm") or {}).get("answer"))
    device.stop()
    FAULTS["missing-file"](device.pump)
    device.start()
    until(lambda: device.read_retained("both", "series/rpm")["answer"] is None)
    device.pump.recover()
    until(lambda: device.read_retained("both", "series/rpm")["answer"])


def test_dropped_broker_is_reported_with_the_command_that_moves(device, tmp_path, request):
    other = Mosquitto(tmp_path)
    request.addfinalizer(other.kill)
    [old] = device.control.get("/status")["relays"]
    assert " publish " not in device.type_in("relay", "use", other.url).out
    command = f"publish asked --broker {other.url}"
    assert command in device.type_in("relay", "leave", old["url"]).out
    assert command in device.type_in("status").out
    published = device.control.get("/status")["published"]
    assert {entry["broker"] for entry in published} == {old["url"]}

    device.type_in(*shlex.split(command))
    device.type_in("publish", "newest", "--stop")
    status = device.type_in("status").out
    assert "publish outlook" in status
    assert "publish asked" not in status
    assert "publish newest" not in status
