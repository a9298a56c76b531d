"""Test devices, each with a home directory, a real daemon that can be started and killed, and
access to the CLI.

Tests observe a daemon as its owner would, through commands, logs and stored state. Nothing is
mocked. The only shortcut is `provision_network`, which issues certificates without invites for
tests that are not about joining.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, Protocol

import msgspec

from peer.client import subprocesses
from peer.core.persisted_records import KeepResult, Saved
from peer.home.config import (
    Config,
    Home,
    PeerTable,
    load_config,
    load_identity,
    save_config,
    save_identity,
)
from peer.home.store import read_saved
from protocol.membership.identity import Identity, found_network, issue_leaf
from protocol.membership.keys import key_from_seed

WAIT_TIMEOUT_S: Final = 60.0
"""The default timeout for expected events. It is generous because the machine may be busy."""

POLL_INTERVAL_S: Final = 0.05
"""The polling interval for logs and stores, in seconds."""


class ProcessHost(Protocol):
    """A host that can run a device's processes: either a `lan.Host` or the local machine."""

    name: str

    def popen(self, argv: Sequence[str], **kw: Any) -> subprocess.Popen[Any]: ...

    def run(
        self, argv: Sequence[str], *, timeout: float = ..., check: bool = ..., **kw: Any
    ) -> subprocess.CompletedProcess[str]: ...


@dataclass(frozen=True, slots=True)
class CommandResult:
    """The exit code, stdout and stderr of a completed command."""

    code: int
    out: str
    err: str

    @property
    def json(self) -> Any:
        """Parse the last line of stdout as JSON."""
        return json.loads(self.out.strip().splitlines()[-1])


class Device:
    """A test handle for one real peer, which starts and stops its daemon, runs CLI commands and
    reads its log and saved state.

    The log is a `.log` file next to the home directory.
    """

    def __init__(self, host: ProcessHost, home: Path) -> None:
        self.host, self.home = host, home
        self.log = home.with_suffix(".log")
        self._daemon: subprocess.Popen[bytes] | None = None
        self._starts = 0

    def chinwag(
        self, *args: str, code: int | None = 0, timeout_s: float = 2 * WAIT_TIMEOUT_S
    ) -> CommandResult:
        """Run a `chinwag` command and assert that it exits with `code`. Pass None to accept any
        exit code.
        """
        result = self.host.run(
            self._command(*args), env=subprocesses.environment(), timeout=timeout_s
        )
        assert "Traceback" not in result.stderr, result.stderr
        assert code in (None, result.returncode), (
            f"chinwag {' '.join(args)}: {result.returncode}\n{result.stdout}\n{result.stderr}"
        )
        return CommandResult(result.returncode, result.stdout, result.stderr)

    def set(self, **settings: Any) -> None:
        """Update the `[peer]` table of config.toml. The change takes effect when the daemon next
        starts.
        """
        config = load_config(Home(self.home))
        save_config(
            Home(self.home),
            msgspec.structs.replace(config, peer=msgspec.structs.replace(config.peer, **settings)),
        )

    # Daemon control

    def start(self, *options: str) -> None:
        """Start the daemon as a child process without waiting for it to become ready."""
        assert self._daemon is None
        self._starts = len(self.read_events("peer.started"))
        with self.log.open("ab") as log:
            args = self._command("start", "--json", *options)
            self._daemon = self.host.popen(
                args,
                env=subprocesses.environment(),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    def wait_until_up(self) -> None:
        """Wait until the most recently started daemon is ready to accept commands."""
        until(
            lambda: len(self.read_events("peer.started")) > self._starts,
            lambda: f"{self.host.name} does not start: {self.read_log_tail()}",
        )

    def kill(self) -> None:
        """Kill the daemon with SIGKILL, so that it can neither notify peers nor flush state."""
        assert self._daemon is not None
        self._daemon.kill()
        self._daemon.wait()
        self._daemon = None

    def stop(self) -> None:
        """Stop the daemon with SIGTERM and assert that it exits cleanly."""
        assert self._daemon is not None
        self._daemon.terminate()
        assert self._daemon.wait(WAIT_TIMEOUT_S) == 0, self.read_log_tail()
        self._daemon = None

    def restart(self) -> None:
        self.stop()
        self.start()
        self.wait_until_up()

    def freeze(self) -> None:
        """Suspend the daemon with SIGSTOP to simulate a sleeping laptop. `thaw` resumes it."""
        assert self._daemon is not None
        if sys.platform == "win32":
            raise OSError("Windows has no SIGSTOP.")
        os.kill(self._daemon.pid, signal.SIGSTOP)

    def thaw(self) -> None:
        assert self._daemon is not None
        if sys.platform == "win32":
            raise OSError("Windows has no SIGCONT.")
        os.kill(self._daemon.pid, signal.SIGCONT)

    @property
    def pid(self) -> int:
        """Return the process id of the running daemon."""
        assert self._daemon is not None
        return self._daemon.pid

    @property
    def is_up(self) -> bool:
        return self._daemon is not None and self._daemon.poll() is None

    def peak_mib(self) -> float | None:
        """Return the daemon's peak resident memory in MiB, excluding its trainer, or None if /proc
        does not provide it.
        """
        if self._daemon is None:
            return None
        try:
            lines = Path(f"/proc/{self._daemon.pid}/status").read_text().splitlines()
        except OSError:
            return None
        return next(
            (int(line.split()[1]) / 1024 for line in lines if line.startswith("VmHWM:")), None
        )

    # Inspection

    def read_events(self, event: str) -> list[dict[str, Any]]:
        """Return the logged events of the given kind, oldest first."""
        if not self.log.exists():
            return []
        lines = self.log.read_text(errors="replace").splitlines()
        return [
            json.loads(line)
            for line in lines
            if f'"event": "{event}"' in line and line.endswith("}")
        ]

    def read_log_tail(self) -> str:
        """Return the end of the daemon's log for use in failure messages."""
        return self.log.read_text(errors="replace")[-3000:] if self.log.exists() else "no log"

    def saved(self) -> Saved:
        """Read the state that the daemon has persisted so far."""
        return read_saved(self.home)

    def published(self) -> KeepResult | None:
        """Return the aggregated sufficient statistics that the daemon has saved, or None. With
        several tasks, return the first found.
        """
        return next(
            (result for (_, part), result in self.saved().results.items() if part == "statistics"),
            None,
        )

    def identity(self) -> Identity:
        return load_identity(Home(self.home))

    def peers(self) -> dict[str, dict[str, Any]]:
        """Return the entries listed by `chinwag peers`, keyed by peer name."""
        return {
            peer["name"] or peer["short"]: peer
            for peer in self.chinwag("peers", "--json").json["peers"]
        }

    def status(self) -> dict[str, Any]:
        result = self.chinwag("status", "--json").json
        assert isinstance(result, dict)
        return result

    def _command(self, *args: str) -> list[str]:
        return subprocesses.command_line("peer.cli", "--home", str(self.home), *args)


def until[T](
    condition: Callable[[], T],
    describe_failure: Callable[[], object],
    patience_s: float = WAIT_TIMEOUT_S,
    every_s: float = POLL_INTERVAL_S,
) -> T:
    """Poll a condition until it returns a truthy value, and return that value.

    After `patience_s` seconds, raise `AssertionError` with the message that the second callable
    returns.
    """
    deadline = time.monotonic() + patience_s
    while not (result := condition()):
        assert time.monotonic() < deadline, describe_failure()
        time.sleep(every_s)
    return result


def provision_network(devices: Sequence[Device], **settings: Any) -> None:
    """Create a network and make all devices members of it. The first device is the founder and may
    invite others.
    """
    now = time.time()
    founder = founded(now)
    for device in devices:
        identity = founder if device is devices[0] else admitted(founder, now)
        save_config(Home(device.home), Config(peer=PeerTable(name=device.host.name, **settings)))
        save_identity(Home(device.home), identity)


def founded(now: float) -> Identity:
    """Generate the keys and certificates of a new peer network, and return the identity of its
    first member, which can admit others.
    """
    return found_network(os.urandom(32), os.urandom(32), os.urandom(32), now)


def admitted(founder: Identity, now: float, days: int = 90) -> Identity:
    """Create a member identity in the founder's network, with a certificate that is valid for
    `days` days from `now`.
    """
    assert founder.authority_key is not None
    assert founder.authority is not None
    key = key_from_seed(os.urandom(32))
    return Identity(
        key,
        founder.root,
        founder.authority,
        issue_leaf(founder.authority_key, founder.authority, key.public_key(), now, days),
    )
