"""The requests to stop or reload that reach the daemon from the operating system: signals and the
end of standard input.
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Final

STDIN: Final = 0


@contextmanager
def handle_signals(stop: Callable[[], None], reload: Callable[[], None]) -> Iterator[None]:
    """Install handlers that stop the daemon on SIGINT, SIGTERM or Ctrl-Break, for the duration of
    the block.

    SIGHUP stops a daemon that has a terminal, and otherwise reloads the configuration. This has no
    effect outside the main thread.
    """
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    loop = asyncio.get_running_loop()
    overrides: dict[str, Callable[[], None]] = {"SIGINT": stop, "SIGTERM": stop, "SIGBREAK": stop}
    if sys.platform != "win32" and signal.getsignal(signal.SIGHUP) is signal.SIG_DFL:
        # Respect nohup.
        # A closing terminal also sends SIGHUP, and then the user expects the daemon to stop.
        overrides["SIGHUP"] = stop if _has_terminal() else reload
    previous = {}
    for name, callback in overrides.items():
        if (number := getattr(signal, name, None)) is not None:
            # loop.add_signal_handler is not available on Windows.
            previous[number] = signal.signal(
                number, lambda *_, callback=callback: loop.call_soon_threadsafe(callback)
            )
    try:
        yield
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler)


def watch_stdin(stop: Callable[[], None]) -> None:
    """Call `stop` in the running event loop when standard input closes."""
    loop = asyncio.get_running_loop()

    def wait() -> None:
        try:
            while os.read(STDIN, 4096):
                pass
        except OSError:
            pass
        try:
            loop.call_soon_threadsafe(stop)
        except RuntimeError:
            pass  # The loop is closed, so the daemon has already stopped.

    # A thread blocked in sys.stdin would prevent interpreter shutdown, so os.read is used.
    threading.Thread(target=wait, name="stdin", daemon=True).start()


async def wait_for_stop(timeout_s: float) -> bool:
    """Return True as soon as a signal or the end of standard input asks the process to stop, or
    False after `timeout_s` seconds.
    """
    stopped = asyncio.Event()
    with handle_signals(stopped.set, lambda: None), suppress(TimeoutError):
        watch_stdin(stopped.set)
        await asyncio.wait_for(stopped.wait(), timeout_s)
    return stopped.is_set()


def _has_terminal() -> bool:
    """Return True if the process has a controlling terminal, even with redirected output. Always
    False on Windows.
    """
    if sys.platform == "win32":
        return False
    try:
        os.close(os.open("/dev/tty", os.O_RDONLY | os.O_NOCTTY))
    except OSError:
        return False
    return True
