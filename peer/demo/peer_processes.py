"""Management of the demo's daemons, each a separate process with its own home in a temporary
folder.

The daemons discover each other by mDNS on loopback, authenticate with certificates and are
controlled through the REST API, as on a real LAN. Only the certificates are issued directly,
because invites require user interaction.
"""

from __future__ import annotations

import contextlib
import json
import os
import secrets
import subprocess
import tempfile
import threading
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from ..client import routes, subprocesses
from ..client.literal_acceptance import accept_literally
from ..local_api.api_client import LAUNCH_ID_VARIABLE, READ_TIMEOUT_S, Control
from ..schemas.task_headline import describe_state
from ..text.errors import ControlError, Exit
from ..text.install_advice import format_install_command
from .digits import CLASSES, COLUMNS, TARGET

if TYPE_CHECKING:
    from ..schemas.responses import Status


MIN_SECURE_PEERS: Final = 3
"""Two peers could subtract their own sums from a total, so they gossip instead."""

NAMES: Final = ("ada", "bob", "cleo", "dan", "eve", "fay", "gus", "hal", "ida", "joe", "kim", "leo")
"""Names of the demo peers. There are twelve, because that many daemons and trainers saturate two
cores.
"""

TASK: Final = "digits"

PERIOD_S: Final = 0.25
"""Interval between a peer's exchanges, kept short because a user is watching."""

GOSSIP_PERIOD_S: Final = 0.08
"""Interval between exchanges under `--privacy open`, whose training takes over 300 of them."""

LOST_AFTER_S: Final = 5.0
"""Time after which a killed peer is reported as lost."""

READY_TIMEOUT_S: Final = 60.0
"""Timeout for all daemons to start and accept the task. This takes 5 s on two idle cores."""

BASELINE_TIMEOUT_S: Final = 30.0
"""Extra time allowed for the centralized baseline when the demo ends. It takes 3 s, mostly to
import scikit-learn.
"""

STOP_TIMEOUT_S: Final = 5.0
"""Time to wait before killing a daemon at shutdown. It normally exits within two seconds."""

ALPHA: Final = 1e-4


@dataclass(frozen=True, slots=True)
class TaskProgress:
    """The figures of the demo's task on one peer. The defaults apply until it has the task."""

    alone: float | None = None
    now: float | None = None
    history: Sequence[float] = ()
    peers: int | None = None
    exchanges: int = 0
    bytes_sent: int = 0
    state: str = "starting"
    partner: str | None = None
    """The peer with which this one has last averaged its parameters."""

    @classmethod
    def from_status(cls, status: Status) -> TaskProgress:
        for task in status.tasks:
            if task.name == TASK:
                history = [score for _, _, score in task.history if score is not None]
                partner = status.last_exchange.name if status.last_exchange else None
                return cls(
                    task.alone,
                    task.now,
                    history,
                    task.peers,
                    task.exchanges,
                    task.bytes_sent,
                    describe_state(task),
                    partner,
                )
        return cls()


@dataclass(slots=True)
class DemoPeer:
    """A daemon process in the demo. `task` caches its latest status, which stays on display after
    the process is killed.
    """

    name: str
    knows: list[int]
    home: Path
    process: subprocess.Popen[bytes] | None = None
    is_wanted: bool = True
    task: TaskProgress = TaskProgress()
    mark: str = ""
    lock: threading.Lock = field(default_factory=threading.Lock)
    """Lock that serializes starting and killing, which the keyboard and the web page can request at
    the same time.
    """

    @property
    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def start(self) -> None:
        """Start the daemon unless it is running. It exits when this process does."""
        argv = subprocesses.command_line(
            "chinwag", "--home", str(self.home), "start", "--json", "--until-stdin-closes"
        )
        with self.lock, (self.home / "daemon.log").open("ab") as log:
            if self.is_running:
                return
            self.is_wanted = True
            self.mark = secrets.token_hex(8)
            environment = subprocesses.environment(**{LAUNCH_ID_VARIABLE: self.mark})
            self.process = subprocess.Popen(
                argv,
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
                env=environment,
                **subprocesses.new_session_options(),
            )

    def kill(self) -> None:
        """Kill the daemon without a clean shutdown, to simulate a power failure."""
        with self.lock:
            self.is_wanted = False
            if self.process is not None:
                self.process.kill()
                self.process.wait()

    def control(self, deadline: float) -> Control:
        """Wait for the daemon and return a client for it. Raise ControlError if it exits or the
        monotonic `deadline` passes.
        """
        while True:
            if not self.is_running:
                raise ControlError(
                    f"{self.name} could not start: {self.read_last_error()}",
                    "chinwag doctor",
                    Exit.FAILED,
                )
            try:
                control = Control.of(self.home)
                if control.mark == self.mark and control.is_answering():
                    return control
            except ControlError as error:
                if error.exit != Exit.NOT_RUNNING:
                    raise
            if time.monotonic() > deadline:
                raise ControlError(f"{self.name} does not answer.", "chinwag doctor", Exit.TIMEOUT)
            time.sleep(0.05)

    def poll(self) -> None:
        """Refresh the cached status. Keep the previous status if the daemon is stopped or busy."""
        if self.is_running:
            try:
                status = routes.STATUS.call(Control.of(self.home), timeout_s=2.0)
            except ControlError:
                return
            self.task = TaskProgress.from_status(status)

    def read_last_error(self) -> str:
        """Return the error message from the last line of the daemon's log, or the raw line if it
        has none.
        """
        try:
            line = (self.home / "daemon.log").read_text("utf-8", "replace").strip().splitlines()[-1]
        except OSError, IndexError:
            return "its log is empty."
        try:
            return str(json.loads(line)["error"])
        except ValueError, KeyError, TypeError:
            return line[:300]


class DemoNetwork:
    """A context manager for the demo's peers. On exit it stops them and, unless `is_kept`, deletes
    their temporary folder.
    """

    def __init__(self, names: list[str], knows: list[list[int]], model: str, is_kept: bool) -> None:
        self.folder = Path(tempfile.mkdtemp(prefix="chinwag-demo-"))
        self.model = model
        self.peers = [DemoPeer(n, k, self.folder / n) for n, k in zip(names, knows, strict=True)]
        self.pooled: float | None = None
        self.is_gossip = False
        self.is_ready = False
        """True once all peers have accepted the task."""
        self._cleanup_process = None if is_kept else subprocesses.spawn_cleanup_process(self.folder)
        self._pooled: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> DemoNetwork:
        return self

    def __exit__(self, *_: object) -> None:
        for peer in self.peers:
            if peer.process is not None and peer.process.stdin is not None:
                peer.process.stdin.close()
        others = [self._pooled] if self._pooled is not None else []
        for process in others:
            process.kill()
        deadline = time.monotonic() + STOP_TIMEOUT_S
        for process in [p.process for p in self.peers if p.process is not None] + others:
            try:
                process.wait(max(deadline - time.monotonic(), 0.1))
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()
        if self._cleanup_process is not None:
            subprocesses.remove_folder(self.folder)
            self._cleanup_process.communicate()

    def create_homes(self, period_s: float = PERIOD_S) -> None:
        """Create a network and write each peer's identity and configuration, with discovery limited
        to loopback.
        """
        from protocol.membership.identity import (
            Identity,
            found_network,
            issue_leaf,
            key_from_seed,
            peer_id,
        )

        from ..home.config import Config, Home, PeerTable, TaskTable, save_config, save_identity

        now = time.time()
        # A Flower app sees its nodes in the order of their ids. With ids in the order of the names,
        # a seed always samples the same peers.
        seeds = sorted(
            (os.urandom(32) for _ in self.peers), key=lambda seed: peer_id(key_from_seed(seed))
        )
        founder = found_network(os.urandom(32), os.urandom(32), seeds[0], now)
        assert founder.authority_key is not None
        assert founder.authority is not None
        for peer, seed in zip(self.peers, seeds, strict=True):
            home = Home(peer.home)
            identity = founder
            if peer is not self.peers[0]:
                key = key_from_seed(seed)
                leaf = issue_leaf(founder.authority_key, founder.authority, key.public_key(), now)
                identity = Identity(key, founder.root, founder.authority, leaf)
            table = PeerTable(
                name=peer.name,
                port=0,
                interfaces=("127.0.0.1",),
                period_s=period_s,
                lost_after_s=LOST_AFTER_S,
            )
            rows = TaskTable(
                source=str(self.folder / f"{peer.name}.csv"),
                test=str(self.folder / "test.csv"),
                holdout=0.0,
                use="shared",
            )
            save_config(home, Config(peer=table, tasks={TASK: rows}))
            save_identity(home, identity)

    def write_datasets(self) -> int:
        """Write each peer's dataset, start the centralized baseline in the background, and return
        the number of rows.
        """
        names = [peer.name for peer in self.peers]
        argv = subprocesses.command_line("peer.demo.digits", "rows", str(self.folder), *names)
        completed = subprocess.run(
            argv,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            env=subprocesses.environment(),
            check=False,
        )
        if completed.returncode != 0:
            reason = completed.stderr.decode("utf-8", "replace").strip().splitlines()[-1:] or [
                "no reason given"
            ]
            raise ControlError(
                f"The digits could not be read: {reason[0]}.",
                format_install_command("scikit-learn"),
                Exit.SCHEMA,
            )
        argv = subprocesses.command_line(
            "peer.demo.digits", "pooled", str(self.folder), self.model, str(ALPHA), *names
        )
        self._pooled = subprocess.Popen(
            argv,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            env=subprocesses.environment(),
            **subprocesses.new_session_options(),
        )
        return int(json.loads(completed.stdout)["rows"])

    def start_task(self, card: dict[str, Any] | None = None) -> None:
        """Create the demo's task, or `card`, on the first peer, wait for it to spread by gossip,
        and accept it on every peer.
        """
        deadline = time.monotonic() + READY_TIMEOUT_S
        controls = [peer.control(deadline) for peer in self.peers]
        card = card or build_task_card(self.model, len(self.peers))
        self.is_gossip = card.get("privacy") == "open"
        task = routes.NEW_TASK.call(controls[0], body=card).id

        def accept(control: Control) -> None:
            while not any(t.id == task for t in routes.TASKS.call(control).tasks):
                if time.monotonic() > deadline:
                    raise ControlError(
                        "The peers on this computer did not find each other.",
                        "chinwag doctor",
                        Exit.TIMEOUT,
                    )
                time.sleep(0.1)
            accept_literally(control.post, task, {}, READ_TIMEOUT_S)

        with ThreadPoolExecutor(len(controls)) as pool:
            for waiting in [pool.submit(accept, control) for control in controls]:
                waiting.result()
        self.is_ready = True

    def poll(self) -> None:
        """Refresh every peer's status and collect the centralized baseline's score if it is
        ready.
        """
        for peer in self.peers:
            peer.poll()
        if self._pooled is not None and self._pooled.poll() is not None:
            output, _ = self._pooled.communicate()
            self._pooled = None
            try:
                self.pooled = float(json.loads(output)["pooled"])
            except ValueError, KeyError:
                self.pooled = None

    def poll_final(self) -> None:
        """Wait for the centralized baseline, which may lag on a slow computer, and refresh all
        statuses one last time.
        """
        if self._pooled is not None:
            with contextlib.suppress(subprocess.TimeoutExpired):
                self._pooled.wait(BASELINE_TIMEOUT_S)
        self.poll()


def build_task_card(model: str, count: int = 1, privacy: str | None = None) -> dict[str, Any]:
    """Build the definition of the demo's digit classification task for `count` peers. Three or more
    peers use secure aggregation, unless `privacy` is "open".
    """
    is_private = count >= MIN_SECURE_PEERS and privacy != "open"
    card: dict[str, Any] = {
        "name": TASK,
        "about": "handwritten digits, 8 × 8 pixels",
        "model": model,
        "alpha": ALPHA,
        "columns": [
            {"name": name, "unit": "ink", "low": 0.0, "high": 16.0, "is_gappy": False}
            for name in COLUMNS
        ],
        "target": {"name": TARGET, "classes": list(CLASSES)},
        "privacy": "sums" if is_private else "open",
        "thresholds": {"min_rows": 20, "min_peers": count if is_private else 1},
    }
    if model == "mlp-classifier":
        # This is the neural network that `chinwag task new` proposes.
        card["settings"] = {"auto_tune": True}
        del card["alpha"]
    return card


def choose_peer_to_kill(network: DemoNetwork) -> DemoPeer | None:
    """Choose the demo peer to kill when the user presses K, or return None if only one is running.
    The task's author is chosen last.
    """
    alive = [p for p in [*network.peers[1:], network.peers[0]] if p.is_running]
    return alive[0] if len(alive) > 1 else None


def choose_peer_to_restart(network: DemoNetwork) -> DemoPeer | None:
    """Choose the stopped peer that the R key restarts, or None if all are running."""
    return next((p for p in network.peers if not p.is_running), None)
