"""Tests of the driver's action order, failure handling, backpressure and clock."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest.mock import AsyncMock

import pytest

from peer.core.events import (
    Action,
    AllowJoins,
    Candidate,
    Dial,
    Disconnect,
    Event,
    LinkId,
    Persist,
    PublishToBroker,
    Received,
    Seconds,
    Send,
    TaskId,
    Tick,
    Train,
    Trained,
)
from peer.core.jobs import ComputeStatistics, JobDone, JobFailed, LoadRows
from peer.core.notifications import SharingPaused, TaskAccepted
from peer.core.persisted_records import KeepSequence
from peer.daemon.core_event_loop import Driver, MonotonicWallClock
from peer.home.store import StoreFull
from peer.text.errors import ControlError, Exit

TASK = TaskId(b"t" * 32)


class ScriptedCore:
    """A fake core that returns scripted actions."""

    def __init__(
        self,
        answer: Callable[[Event], list[Action]],
        deadline: Callable[[], float | None] = lambda: None,
    ) -> None:
        self.answer, self.deadline = answer, deadline
        self.events: list[Event] = []

    def handle(self, event: Event, now: Seconds, *, has_backlog: bool = False) -> list[Action]:
        self.events.append(event)
        return self.answer(event)

    def next_deadline(self) -> Seconds | None:
        deadline = self.deadline()
        return None if deadline is None else Seconds(deadline)

    def count_missing_bytes(self, link: LinkId) -> int:
        return 0

    def is_awaited(self, link: LinkId) -> bool:
        return False


class DriverHarness:
    """A driver whose fake transport, store and trainer record all calls in one list."""

    def __init__(self, core: ScriptedCore) -> None:
        self.calls: list[Any] = []
        self.fault: Exception | None = None
        self.is_held = False
        self.disk = threading.Event()
        self.disk.set()
        self.clock = MonotonicWallClock()
        self.driver = Driver(
            core,
            self,
            commit=self.commit,
            writer=ThreadPoolExecutor(1),
            train=self.train,
            publish=lambda notice: self.calls.append(("notify", notice.kind)),
            on_persisted=lambda records: self.calls.append(("kept", records)),
            on_prediction=lambda said: self.calls.append(("tell", said.topic)),
            clock=self.clock,
        )

    def commit(self, records: tuple[Any, ...]) -> None:
        self.disk.wait(5)
        if self.fault is not None:
            raise self.fault
        self.calls.append(("commit", records))

    async def train(self, job: Train) -> Trained:
        self.calls.append(("train", job.job))
        return job.answer(JobDone())

    def send(self, link: LinkId, data: bytes) -> None:
        self.calls.append(("send", data))

    def dial(self, address: Any, expected: Any) -> None:
        self.calls.append(("dial", address))

    def disconnect(self, link: LinkId) -> None:
        self.calls.append(("disconnect", link))

    def set_join_allowed(self, is_open: bool) -> None:
        self.calls.append(("door", is_open))

    def set_reading_paused(self, link: LinkId, is_held: bool) -> None:
        self.is_held = is_held


async def wait_until(condition: Callable[[], bool]) -> None:
    async with asyncio.timeout(60):
        while not condition():  # noqa: ASYNC110 — there is no event to await
            await asyncio.sleep(0.001)


LINK = LinkId(1)
RECORD = (KeepSequence(1),)
HELLO = Candidate(("10.0.0.1", 8786))


def test_wait_until_saved_covers_every_write_of_the_event_unless_the_disk_stalls():
    core = ScriptedCore(lambda event: [Persist(RECORD), Persist(RECORD)])

    async def run_scenario():
        harness = DriverHarness(core)
        harness.disk.clear()
        running = asyncio.create_task(harness.driver.run())
        harness.driver.enqueue(HELLO)
        await wait_until(lambda: core.events)

        await harness.driver.wait_until_saved(timeout_s=0.01)
        assert harness.calls == []

        harness.disk.set()
        await harness.driver.wait_until_saved(timeout_s=60)
        assert harness.calls.count(("kept", RECORD)) == 2
        running.cancel()

    asyncio.run(run_scenario())


def test_actions_execute_in_order() -> None:
    actions: list[Action] = [
        Send(LINK, b"a"),
        Persist(RECORD),
        Send(LINK, b"b"),
        SharingPaused(),
        AllowJoins(None),
        AllowJoins(Seconds(9.0)),
        PublishToBroker(TaskId(b""), "home/heating", b"{}"),
        Dial(("h", 1), None),
        Disconnect(LINK),
    ]

    async def run_scenario() -> list[Any]:
        harness = DriverHarness(ScriptedCore(lambda event: actions))
        running = asyncio.create_task(harness.driver.run())
        harness.driver.enqueue(HELLO)
        await wait_until(lambda: ("disconnect", LINK) in harness.calls)
        running.cancel()
        return harness.calls

    calls = asyncio.run(run_scenario())
    assert calls == [
        ("send", b"a"),
        ("commit", RECORD),
        ("kept", RECORD),
        ("send", b"b"),
        ("notify", "sharing.paused"),
        ("door", False),
        ("door", True),
        ("tell", "home/heating"),
        ("dial", ("h", 1)),
        ("disconnect", LINK),
    ]


def test_persist_blocks_later_actions_and_events() -> None:
    async def run_scenario() -> None:
        core = ScriptedCore(
            lambda event: (
                [Persist(RECORD), Send(LINK, b"promise")]
                if event is HELLO
                else [Send(LINK, b"later")]
            )
        )
        harness = DriverHarness(core)
        running = asyncio.create_task(harness.driver.run())
        harness.disk.clear()
        harness.driver.enqueue(HELLO)
        harness.driver.enqueue(Received(LINK, b"x"))
        await asyncio.sleep(0.05)
        assert harness.calls == []
        assert core.events == [HELLO]
        harness.disk.set()
        await wait_until(lambda: ("send", b"later") in harness.calls)
        running.cancel()
        assert [t[0] for t in harness.calls] == ["commit", "kept", "send", "send"]

    asyncio.run(run_scenario())


def test_cancellation_finishes_only_current_event() -> None:
    async def run_scenario() -> None:
        core = ScriptedCore(
            lambda event: [Persist(RECORD), Send(LINK, b"done"), Persist(RECORD), SharingPaused()]
        )
        harness = DriverHarness(core)
        running = asyncio.create_task(harness.driver.run())
        harness.disk.clear()
        harness.driver.enqueue(HELLO)
        harness.driver.enqueue(Received(LINK, b"x"))
        await asyncio.sleep(0.05)
        running.cancel()
        await asyncio.sleep(0.05)
        assert not running.done()
        harness.disk.set()
        await asyncio.wait([running])
        assert running.cancelled()
        assert [t[0] for t in harness.calls] == [
            "commit",
            "kept",
            "send",
            "commit",
            "kept",
            "notify",
        ]
        assert core.events == [HELLO]

    asyncio.run(run_scenario())


def test_full_disk_stops_peer_before_sending() -> None:
    async def run_scenario() -> None:
        harness = DriverHarness(
            ScriptedCore(lambda event: [Persist(RECORD), Send(LINK, b"promise")])
        )
        harness.fault = StoreFull("The disk is full.", "free some space")
        harness.driver.enqueue(HELLO)
        harness.driver.enqueue(HELLO)
        with pytest.raises(ControlError) as caught:
            await harness.driver.run()
        assert caught.value.exit == Exit.FAILED
        assert caught.value.sentence.startswith("The disk is full.")
        assert harness.calls == []
        with pytest.raises(ControlError):
            await harness.driver.submit(HELLO)

    asyncio.run(run_scenario())


def test_core_exception_stops_peer_and_logs_traceback(caplog: pytest.LogCaptureFixture) -> None:
    def fail(event: Event) -> list[Action]:
        raise AssertionError("the mean moved")

    async def run_scenario() -> None:
        harness = DriverHarness(ScriptedCore(fail))
        asked = asyncio.create_task(harness.driver.submit(HELLO))
        await asyncio.sleep(0)
        with pytest.raises(ControlError) as caught:
            await harness.driver.run()
        assert caught.value.exit == Exit.FAILED
        with pytest.raises(ControlError):  # The pending command fails instead of hanging.
            await asked

    asyncio.run(run_scenario())
    assert "the mean moved" in caplog.text


def test_command_returns_after_its_actions_complete() -> None:
    async def run_scenario() -> None:
        harness = DriverHarness(
            ScriptedCore(lambda event: [Persist(RECORD), TaskAccepted("digits")])
        )
        running = asyncio.create_task(harness.driver.run())
        calls = await harness.driver.submit(HELLO)
        assert [n.kind for n in calls] == ["task.accepted"]
        assert ("commit", RECORD) in harness.calls
        running.cancel()

    asyncio.run(run_scenario())


def test_job_result_returns_as_event() -> None:
    async def run_scenario() -> None:
        core = ScriptedCore(
            lambda event: [Train(TASK, ComputeStatistics())] if event is HELLO else []
        )
        harness = DriverHarness(core)
        running = asyncio.create_task(harness.driver.run())
        harness.driver.enqueue(HELLO)
        await wait_until(lambda: len(core.events) == 2)
        assert core.events[1] == Trained(TASK, ComputeStatistics(), JobDone())
        running.cancel()

    asyncio.run(run_scenario())


def test_expired_deadline_ticks_without_spinning() -> None:
    async def run_scenario() -> None:
        core = ScriptedCore(lambda event: [], deadline=lambda: 0.0)
        harness = DriverHarness(core)
        running = asyncio.create_task(harness.driver.run())
        await asyncio.sleep(0.2)
        running.cancel()
        assert set(map(type, core.events)) == {Tick}
        assert 2 <= len(core.events) <= 45

    asyncio.run(run_scenario())


def test_link_is_paused_while_backlog_exceeds_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("peer.daemon.core_event_loop.MAX_WAITING_BYTES", 100)

    async def run_scenario() -> None:
        harness = DriverHarness(ScriptedCore(lambda event: [Persist(RECORD)]))
        harness.disk.clear()
        running = asyncio.create_task(harness.driver.run())
        for _ in range(11):
            harness.driver.enqueue(Received(LINK, b"x" * 10))
        assert harness.is_held
        harness.disk.set()
        await wait_until(lambda: not harness.is_held)
        await wait_until(lambda: len(harness.calls) == 22)
        assert not harness.is_held
        running.cancel()

    asyncio.run(run_scenario())


class FakeClocks:
    """A settable wall clock and monotonic clock."""

    def __init__(self) -> None:
        self.wall, self.steady = 1000.0, 50.0

    def clock(self) -> MonotonicWallClock:
        return MonotonicWallClock(lambda: self.wall, lambda: self.steady)


def test_clock_jumps_forward_but_never_backward() -> None:
    clocks = FakeClocks()
    clock = clocks.clock()
    clocks.wall, clocks.steady = 1010.0, 60.0
    assert clock.now() == 1010.0
    clocks.wall = 5000.0
    assert clock.now() == 5000.0
    clocks.wall, clocks.steady = 1400.0, 70.0
    assert clock.now() == 5005.0
    clocks.steady = 80.0
    assert clock.now() == 5010.0
    clocks.wall = 5011.0
    assert clock.now() == 5011.0


def test_job_that_raises_an_exception_is_answered_with_a_failure(monkeypatch):
    monkeypatch.setattr(DriverHarness, "train", AsyncMock(side_effect=KeyError))
    core = ScriptedCore(lambda event: [Train(TASK, LoadRows())] if event is HELLO else [])

    async def run_scenario():
        harness = DriverHarness(core)
        running = asyncio.create_task(harness.driver.run())
        harness.driver.enqueue(HELLO)
        await wait_until(lambda: len(core.events) == 2)
        running.cancel()

    asyncio.run(run_scenario())
    assert isinstance(core.events[1].result, JobFailed)
