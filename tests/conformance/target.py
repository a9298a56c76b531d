"""The reference daemon as a conformance target, configured from the kit's setup folder.

`python -m tests.conformance.target DIR HOME` starts it manually. It prints its address and runs
until standard input closes or Ctrl-C.
"""

from __future__ import annotations

import sys
import time
from contextlib import suppress
from pathlib import Path

from peer.cli.conformance_daemon import READY_S, DaemonProcess, make_target_home


class Daemon(DaemonProcess):
    """A daemon that can run from another source `tree`, such as a mutated one."""

    def __init__(self, home, tree=None, *, waits_for_rows=True):
        super().__init__(home, waits_for_rows=waits_for_rows)
        if tree is not None:
            self._environment["PYTHONPATH"] = str(tree)

    def wait_for_broker(self) -> None:
        """Wait until the daemon is connected to its MQTT broker."""
        deadline = time.monotonic() + READY_S
        while not self.status()["relays"][0]["is_connected"]:
            assert time.monotonic() < deadline
            time.sleep(0.05)


if __name__ == "__main__":
    with (
        Daemon(make_target_home(Path(sys.argv[1]), Path(sys.argv[2]))) as running,
        suppress(KeyboardInterrupt),
    ):
        print(f"127.0.0.1:{running.port}", flush=True)
        sys.stdin.read()
