"""The I/O driver, which feeds events to the sans-I/O core one at a time and executes the resulting
actions in order.

The problem
-----------
The core changes its state in memory at once, and returns what must be stored and sent. If a message
left before the write that it depends on, a crash would make the peer forget what it has promised.
Sockets, timers, the trainer and the owner's commands all produce events concurrently, so this
module puts them in one sequence. It makes no protocol decisions and knows nothing about tasks.

The states
----------
    state       the driver                                  next
    waiting     awaits the inbox, with the timer set        handling
    handling    calls `Core.handle`, which never blocks     executing, or stopped if it raises
    executing   performs the actions in order, and awaits   waiting, or stopped if a write fails
                each Persist                                or a shutdown is due
    stopped     drops events, and fails waiting commands

The invariants
--------------
One event at a time
    The core sees no event until all actions of the last one have been executed. Slow work, such as
    a trainer's job, runs elsewhere and returns as an event.
Write first
    A Persist is durable before the next action starts.
Stop on doubt
    After a failed write or an exception, the core's memory may be ahead of the store. The peer then
    stops without sending anything more, and its next start resumes from the intact store.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any, Protocol, assert_never

from protocol.forwarding.messages import StreamMessage
from protocol.membership.identity import PeerId

from ..core.events import (
    Action,
    Address,
    AllowJoins,
    Dial,
    Disconnect,
    Event,
    LinkId,
    Notify,
    Persist,
    PublishToBroker,
    Received,
    Seconds,
    Send,
    Tick,
    ToStreamEnd,
    Train,
    Trained,
)
from ..home.store import StoreError
from ..text.errors import ControlError, Exit
from .device_warnings import explain_internal_error
from .fair_event_queue import TIME_SLICE_S, Inbox

log = logging.getLogger(__name__)

MIN_TIMER_DELAY_S = 0.005
"""Minimum timer delay. It limits wake-ups to 200 per second when an expired deadline cannot be
handled yet.
"""

MAX_TIMER_DELAY_S = 3600.0
"""Maximum timer delay, needed because the wall clock may jump forward while the timer runs."""

TIMER_TOLERANCE_S = 0.0005
"""The timer is kept if its time would move by less than this. Most events leave the next deadline
as it is.
"""

MAX_SAVE_WAIT_S = 1.0
"""Longest time for which a status request waits for a write, so that it is answered even if the
disk stalls.
"""

MAX_WAITING_BYTES = 64 * 1024
"""Per-link backpressure threshold: reading pauses above this many queued bytes and resumes at a
quarter of it.

Without it, neighbours on a gigabit network could queue 100 MB during a one-second flush to an SD
card. Including read buffers, 64 links hold at most 20 MiB. The limit is per link so that a flooding
peer delays only itself.
"""

PendingReply = asyncio.Future[tuple[Notify, ...]]


class Core(Protocol):
    """The methods of the sans-I/O peer state machine (`peer.core.node.Node`) that the event loop
    calls.
    """

    def handle(self, event: Event, now: Seconds, *, has_backlog: bool = False) -> list[Action]: ...

    def next_deadline(self) -> Seconds | None: ...

    def is_awaited(self, link: LinkId) -> bool:
        """Return True if a pairwise averaging exchange is waiting for data from this connection."""

    def count_missing_bytes(self, link: LinkId) -> int:
        """Return the number of bytes that complete the frame that is arriving on this connection,
        or 0 between frames.
        """


class LinkTransport(Protocol):
    """The methods of the network layer (`peer.links.transport.Transport`) that the event loop calls
    to manage connections.
    """

    def dial(self, address: Address, expected: PeerId | None) -> None: ...

    def send(self, link: LinkId, data: bytes) -> None: ...

    def disconnect(self, link: LinkId) -> None: ...

    def set_join_allowed(self, is_open: bool) -> None: ...

    def set_reading_paused(self, link: LinkId, is_held: bool) -> None: ...


class MonotonicWallClock:
    """A wall clock that never runs backwards.

    It follows forward jumps immediately, as when a device without a battery boots in 1970 and then
    synchronizes. After a backward jump it runs at half speed until the system clock catches up, so
    deadlines fire late but in order.
    """

    def __init__(
        self, wall: Callable[[], float] = time.time, steady: Callable[[], float] = time.monotonic
    ) -> None:
        self._wall, self._steady = wall, steady
        self._now, self._seen = wall(), steady()

    def now(self) -> Seconds:
        steady = self._steady()
        self._now = max(self._wall(), self._now + (steady - self._seen) / 2)
        self._seen = steady
        return Seconds(self._now)


class Driver:
    """The event loop that feeds events to the protocol state machine and performs the I/O and
    training that it requests.

    `commit` stores records, in order, on the single `writer` thread, and `on_persisted` receives
    them once they are durable. `train` runs one worker job. `publish` receives status
    notifications, and `on_prediction` receives predictions to send over MQTT. `to_stream_end`
    receives the messages of the forwarded streams that end at this device.
    """

    def __init__(
        self,
        core: Core,
        transport: LinkTransport,
        *,
        commit: Callable[[tuple[Any, ...]], None],
        writer: ThreadPoolExecutor,
        train: Callable[[Train], Awaitable[Trained]],
        publish: Callable[[Notify], None],
        on_persisted: Callable[[tuple[Any, ...]], None],
        on_prediction: Callable[[PublishToBroker], None],
        clock: MonotonicWallClock,
        to_stream_end: Callable[[StreamMessage], None] = lambda message: None,
    ) -> None:
        self._core, self._transport = core, transport
        self._commit, self._writer = commit, writer
        self._train = train
        self._publish = publish
        self._on_persisted = on_persisted
        self._on_prediction = on_prediction
        self._clock = clock
        self._to_stream_end = to_stream_end
        self._admits_joiners: dict[bool, bool] = {}
        """Whether joining devices may connect, by `AllowJoins.is_for_others`."""
        self._inbox: Inbox[PendingReply | None] = Inbox(core.is_awaited, core.count_missing_bytes)
        self._timer: asyncio.TimerHandle | None = None
        self._jobs: set[asyncio.Task[None]] = set()
        self._is_tick_due = False
        self._is_cancelled = self._is_stopped = False
        self._saved = asyncio.Event()
        """Set between events, when no write is outstanding."""
        self._saved.set()

    def enqueue(self, event: Event) -> None:
        """Queue an event for the peer's state machine, or drop it after shutdown.

        Pause reading from a connection that has too much data queued.
        """
        if self._is_stopped:
            return
        self._inbox.put(event, None)
        if (
            isinstance(event, Received)
            and self._inbox.waiting_bytes(event.link) > MAX_WAITING_BYTES
        ):
            self._transport.set_reading_paused(event.link, True)

    async def submit(self, event: Event) -> tuple[Notify, ...]:
        """Queue a user command for the peer's state machine, wait until it has been executed, and
        return the resulting notifications.

        Raises ControlError if the peer stops first.
        """
        if self._is_stopped:
            raise _make_stopped_error()
        reply: PendingReply = asyncio.get_running_loop().create_future()
        self._inbox.put(event, reply)
        return await reply

    async def wait_until_saved(self, timeout_s: float = MAX_SAVE_WAIT_S) -> None:
        """Wait until the records of the current event are in the store, or the timeout expires."""
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self._saved.wait()

    async def run(self) -> None:
        """Process events until cancelled. Raises ControlError if the peer cannot continue."""
        try:
            self._set_timer()
            while True:
                event, reply = await self._inbox.get()
                yield_at = time.perf_counter() + TIME_SLICE_S
                await self._handle_and_reply(event, reply)
                # Setting the timer and polling the sockets cost as much as a small event, so
                # waiting events share them.
                while self._inbox and time.perf_counter() < yield_at:
                    await self._handle_and_reply(*self._inbox.get_nowait())
                self._set_timer()
                if self._inbox:
                    await asyncio.sleep(0)  # Yield, so that a busy inbox cannot starve the sockets.
        finally:
            self._shut_down()

    async def _handle_and_reply(self, event: Event, reply: PendingReply | None) -> None:
        self._saved.clear()
        try:
            notifications = await self._handle(event)
        except BaseException as error:
            _fail_reply(reply, error.__cause__)
            raise
        finally:
            self._saved.set()
        if reply is not None and not reply.done():
            reply.set_result(notifications)
        if self._is_cancelled:
            raise asyncio.CancelledError

    async def _handle(self, event: Event) -> tuple[Notify, ...]:
        if isinstance(event, Tick):
            self._is_tick_due = False
        elif (
            isinstance(event, Received)
            and self._inbox.waiting_bytes(event.link) <= MAX_WAITING_BYTES // 4
        ):
            self._transport.set_reading_paused(event.link, False)
        started_at = time.perf_counter()
        try:
            actions = self._core.handle(event, self._clock.now(), has_backlog=bool(self._inbox))
        except Exception:
            # Stop on doubt: the core may have changed its state without returning the Persist.
            log.exception(
                "the core failed while handling %s; stopping, the state on disk is intact",
                type(event).__name__,
            )
            raise ControlError(
                "This peer stopped because of an internal error. No data was lost.",
                "chinwag start",
                Exit.FAILED,
            ) from None
        finished_at = time.perf_counter()
        self._inbox.charge(event, finished_at - started_at, finished_at)
        # Write first: only a Persist is awaited, and the actions behind it wait with it.
        for action in actions:
            await self._execute(action)
        return tuple(action for action in actions if isinstance(action, Notify))

    async def _execute(self, action: Action) -> None:
        match action:
            case Persist(records):
                await self._persist(records)
            case Send(link, data):
                self._transport.send(link, data)
            case Dial(address, expected):
                self._transport.dial(address, expected)
            case Disconnect(link):
                self._transport.disconnect(link)
                self._inbox.discard_received(link)
            case Train():
                # One event at a time: the job runs beside the loop, and its result is queued.
                job = asyncio.create_task(self._run_job(action), name=type(action.job).__name__)
                self._jobs.add(job)
                job.add_done_callback(self._jobs.discard)
            case ToStreamEnd(message):
                self._to_stream_end(message)
            case AllowJoins(until, is_for_others):
                self._admits_joiners[is_for_others] = until is not None
                self._transport.set_join_allowed(any(self._admits_joiners.values()))
            case PublishToBroker():
                self._on_prediction(action)
            case Notify():
                self._publish(action)
            case _:
                assert_never(action)

    async def _persist(self, records: tuple[Any, ...]) -> None:
        writing = asyncio.get_running_loop().run_in_executor(self._writer, self._commit, records)
        try:
            try:
                await asyncio.shield(writing)
            except asyncio.CancelledError:
                # A shutdown finishes the event, so that a waiting neighbour learns what was stored.
                self._is_cancelled = True
                await writing
        except StoreError as error:
            # Stop on doubt: the remaining actions could announce what the store lacks.
            log.error("%s", error.sentence)
            sentence = (
                f"{error.sentence} This peer has stopped; it sent nothing that had not been saved."
            )
            raise ControlError(sentence, error.next or "chinwag start", error.exit) from error
        self._on_persisted(records)

    async def _run_job(self, job: Train) -> None:
        try:
            response = await self._train(job)
        except Exception:
            # Without a response, the job's task would wait forever.
            log.exception("the job %s failed", type(job.job).__name__)
            response = job.answer(
                explain_internal_error("An internal error occurred; see the daemon's log.")
            )
        self.enqueue(response)

    def _set_timer(self) -> None:
        deadline = None if self._is_tick_due else self._core.next_deadline()
        if deadline is None:
            self._cancel_timer()
            return
        loop = asyncio.get_running_loop()
        wait = min(max(deadline - self._clock.now(), MIN_TIMER_DELAY_S), MAX_TIMER_DELAY_S)
        due = loop.time() + wait
        if self._timer is not None and abs(self._timer.when() - due) < TIMER_TOLERANCE_S:
            return
        self._cancel_timer()
        self._timer = loop.call_at(due, self._tick)

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = None

    def _tick(self) -> None:
        self._timer = None
        self._is_tick_due = True
        self.enqueue(Tick())

    def _shut_down(self) -> None:
        self._is_stopped = True
        self._cancel_timer()
        for job in self._jobs:
            job.cancel()
        while self._inbox:
            _, reply = self._inbox.get_nowait()
            _fail_reply(reply)


def _fail_reply(reply: PendingReply | None, cause: BaseException | None = None) -> None:
    if reply is None or reply.done():
        return
    error = _make_stopped_error()
    if isinstance(cause, StoreError):
        sentence = f"{cause.sentence} Nothing has changed, and the daemon has stopped."
        error = ControlError(sentence, cause.next or "chinwag start", Exit.FAILED)
    reply.set_exception(error)


def _make_stopped_error() -> ControlError:
    return ControlError("The daemon is stopping.", "chinwag start", Exit.NOT_RUNNING)
