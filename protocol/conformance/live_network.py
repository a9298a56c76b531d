"""A network of three real daemons on the loopback interface, which the target joins by
invitation.
"""

from __future__ import annotations

import os
import subprocess
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, Protocol

from protocol.cards.tasks import Task
from protocol.membership.identity import Identity

from .fixtures import Kit
from .peer_test_harness import ByteStream
from .reference_statistics import Floats
from .targets import (
    HOST,
    LOG_TAIL_CHARACTERS,
    REPLY_TIMEOUT_S,
    Implementation,
    Target,
    set_time_zone,
)
from .transports import TcpConnector
from .verdicts import Failed, Hung, InvalidFrame, Unclean

DAEMON_NAMES: Final = ("daemon-1", "daemon-2", "daemon-3")
"""With the target, three daemons leave a quorum when one device is switched off."""

PATIENCE_S: Final = 60.0
"""Time allowed for the network to reach a state. An update alone waits 15 s for a device that has
disconnected.
"""

POLL_S: Final = 0.4


@dataclass(frozen=True, slots=True)
class SharedModel:
    """A daemon's model. `predict` maps encoded features to numbers or class probabilities."""

    task_id: bytes
    task: Task
    n_rows: int
    predict: Callable[[Floats], Floats]


class ReferenceDaemon(Target, Protocol):
    """Chinwag's daemon. The command line supplies it, because this package does not import the
    daemon's code.
    """

    def status(self) -> dict[str, Any]: ...

    def run_command(self, *words: str) -> None:
        """Run `chinwag` with these arguments on the daemon's home folder."""

    def post(self, path: str, body: dict[str, Any]) -> dict[str, Any]:
        """Call the daemon's REST API."""

    def load_model(self, name: str) -> SharedModel | None: ...


DaemonFactory = Callable[[Path, Identity, Sequence[str] | None], ReferenceDaemon]
"""A function of a home folder, an identity and the addresses to dial, or None for mDNS."""


def wait_until(check: Callable[[], object], what: str, patience_s: float = PATIENCE_S) -> None:
    """Repeat `check` until it raises no verdict. Raises Hung, with the last complaint, if that
    takes too long.
    """
    deadline = time.monotonic() + patience_s
    while True:
        try:
            check()
        except InvalidFrame:
            raise
        except (Failed, Hung, Unclean) as verdict:
            if time.monotonic() > deadline:
                raise Hung(f"timed out waiting for {what}: {verdict}") from None
            time.sleep(POLL_S)
        else:
            return


class LiveNetwork:
    """The connector of the cases that run beside daemons. `launch` starts a peer and sees to it
    that it is killed in the end.
    """

    def __init__(
        self,
        kit: Kit,
        folder: Path,
        implementation: Implementation,
        create_daemon: DaemonFactory,
        launch: Callable[[Target], None],
        time_zone: str | None = None,
    ) -> None:
        self.folder = folder
        self._create_daemon = create_daemon
        self._launch = launch
        self.daemons: list[ReferenceDaemon] = []
        addresses: list[str] = []
        for name in DAEMON_NAMES:
            daemon = create_daemon(folder / name, _choose_identity(kit), addresses)
            launch(daemon)
            self.daemons.append(daemon)
            addresses.append(f"{HOST}:{daemon.port}")

        target_folder = folder / "target"
        target_folder.mkdir()
        self._join(implementation.build_join_command(target_folder), time_zone)
        self.target = implementation.create(target_folder, addresses, time_zone)
        launch(self.target)
        self.wait_until_connected()

    def open(self, identity: Identity | None) -> ByteStream:
        return TcpConnector(HOST, self.target.port).open(identity)

    def launch_newcomer(self, identity: Identity) -> ReferenceDaemon:
        """Start a daemon that knows no address. Unlike the other daemons, it uses mDNS."""
        daemon = self._create_daemon(self.folder / "newcomer", identity, None)
        self._launch(daemon)
        return daemon

    def wait_until_connected(self) -> None:
        def check() -> None:
            for daemon in self.daemons:
                status = daemon.status()
                online = [member["name"] for member in status["members"] if member["is_online"]]
                if len(online) < len(self.daemons):
                    raise Failed(
                        f"{status['name']} is connected only to {', '.join(online) or 'itself'}"
                    )

        wait_until(check, "the target to greet every daemon and send its record")

    def _join(self, command: list[str], time_zone: str | None) -> None:
        link = self.daemons[0].invite(False)
        assert link is not None
        try:
            done = subprocess.run(
                [*command, link],
                input="",
                env=set_time_zone(os.environ, time_zone),
                capture_output=True,
                errors="replace",
                check=False,
                timeout=REPLY_TIMEOUT_S,
            )
        except subprocess.TimeoutExpired:
            raise Hung("timed out waiting for the target to join with a daemon's invite") from None
        if done.returncode != 0:
            raise Failed(
                f"the target cannot join with a daemon's invite: {(done.stderr or done.stdout)[-LOG_TAIL_CHARACTERS:].strip()}"
            )


def _choose_identity(kit: Kit) -> Identity:
    """Return an inviter with a high peer id. The target then almost always has the lowest, and must
    start cohorts and hold totals.
    """
    while True:
        name = kit.fresh_name()
        if kit.peer(name).peer[0] >= 0xFC:
            return kit.inviter(name)
