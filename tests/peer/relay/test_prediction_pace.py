"""Only a log that is always slow to read delays the published predictions."""

import asyncio
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from peer.relay import prediction_publisher
from peer.relay.prediction_publisher import LocalRows


@pytest.mark.parametrize(("durations_s", "n_reads"), [((10.0, 0.1, 0.1), 3), ((10.0,) * 3, 2)])
def test_slow_start_of_the_worker_causes_no_pause(monkeypatch, durations_s, n_reads):
    clock = SimpleNamespace(now=1.0)
    clock.time = clock.monotonic = lambda: clock.now
    reads = []

    async def run_job(task, query):
        clock.now += durations_s[len(reads)]
        reads.append(query)

    monkeypatch.setattr(prediction_publisher, "time", clock)
    monkeypatch.setattr(prediction_publisher, "MqttClient", Mock())
    monkeypatch.setattr(prediction_publisher, "start_loop", Mock())
    owner = SimpleNamespace(
        id_secret=b"", run_job=run_job, rows=lambda task: LocalRows("log.csv", {}, clock.now)
    )
    publisher = prediction_publisher._TaskPublisher(owner, b"task", Mock(), Mock(), Mock())
    for _ in durations_s:
        asyncio.run(publisher._renew_latest_prediction())
        clock.now += 5.0
    assert len(reads) == n_reads
