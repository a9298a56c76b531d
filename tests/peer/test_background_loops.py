"""Tests of the backoff, reporting and cancellation of background loops."""

import asyncio
import re
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

import peer
from peer import background_loops
from peer.background_loops import RECOVERY_S, list_failing_loops, start_loop

OTHER_TASKS = {
    "background_loops.py": (1, "the supervisor itself"),
    "daemon/core_event_loop.py": (1, "one job, whose failure reaches the core"),
    "daemon/default_dataset.py": (1, "one profile, whose failure reaches the request"),
    "daemon/forecast_cache.py": (1, "one renewal, which a later poll repeats"),
    "daemon/process_lifecycle.py": (2, "one notification and one reload"),
    "daemon/runtime_supervisor.py": (1, "essential work, whose failure stops the daemon"),
    "daemon/runtime.py": (3, "the driver and the updater, which stop the daemon, and one event"),
    "discovery/mdns.py": (1, "one announcement or lookup"),
    "feeds/encoder_download.py": (1, "one download, whose failure reaches the page"),
    "feeds/mqtt_feed.py": (2, "parts of a feed, whose failure restarts it"),
    "links/concurrent_dials.py": (1, "one dial"),
    "links/forwarded_join.py": (1, "one join"),
    "links/forwarded_streams.py": (3, "parts of one connection, whose failure closes it"),
    "links/transport.py": (1, "one dial or handshake"),
    "relay/broker_probe.py": (1, "one probe"),
    "relay/inviter_connection.py": (1, "one join"),
    "relay/mqtt_client.py": (1, "one request"),
    "relay/stream_multiplexer.py": (2, "parts of one connection, whose failure closes it"),
    "web/routes/custom_models.py": (1, "one script's departure"),
    "web/server.py": (1, "a server's start and shutdown around its supervised loop"),
    "operations/descriptions/study_file_reviews.py": (
        1,
        "one read, whose failure reaches the request",
    ),
}
"""The number of tasks that each module starts without `start_loop`, and why that is safe."""


def test_every_unsupervised_task_is_accounted_for():
    root = Path(peer.__file__).parent
    found = {}
    for path in root.rglob("*.py"):
        calls = re.findall(r"\b(?:create_task|ensure_future)\(", path.read_text("utf-8"))
        if calls:
            found[path.relative_to(root).as_posix()] = len(calls)
    assert found == {name: count for name, (count, _) in OTHER_TASKS.items()}


class VirtualClock:
    def __init__(self):
        self.now = 0.0
        self.delays = []

    def monotonic(self):
        return self.now

    async def sleep(self, delay_s):
        self.delays.append(delay_s)
        self.now += delay_s


@pytest.fixture
def clock(monkeypatch):
    virtual = VirtualClock()
    monkeypatch.setattr(background_loops, "time", virtual)
    monkeypatch.setattr(asyncio, "sleep", virtual.sleep)
    return virtual


async def finish_loop(run, **options):
    await start_loop("test", run, **options)


@pytest.mark.parametrize("error", [KeyError, asyncio.CancelledError])
def test_backoff_doubles_up_to_its_limit(clock, error):
    run = AsyncMock(side_effect=[*[error] * 5, None])
    asyncio.run(finish_loop(run, max_delay_s=5))
    assert clock.delays == [1, 2, 4, 5, 5]
    assert list_failing_loops() == []


def test_recovery_ends_the_warning_and_resets_the_backoff(clock):
    durations_s = [0, 0, RECOVERY_S - 1, RECOVERY_S + 1, 0]
    reported = []

    async def run():
        clock.now += durations_s.pop(0)
        reported.append([failure.n_failures for failure in list_failing_loops()])
        if durations_s:
            raise KeyError

    asyncio.run(finish_loop(run))
    assert reported == [[], [1], [2], [], [1]]
    assert clock.delays == [1, 2, 4, 1]


def test_error_during_cleanup_does_not_undo_a_cancellation(caplog):
    async def run():
        try:
            await asyncio.Event().wait()
        finally:
            raise KeyError

    async def run_scenario():
        task = start_loop("test", run)
        await asyncio.sleep(0)
        task.cancel()
        await asyncio.wait([task], timeout=0.5)
        assert task.cancelled()

    asyncio.run(run_scenario())
    assert "KeyError" in caplog.text
