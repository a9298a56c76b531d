"""The reference daemon as a conformance target, configured from the kit's setup folder.

`python -m tests.conformance.target DIR HOME` starts it manually. It prints its address and runs until standard input closes or Ctrl-C.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key

from peer.api_client import Control, ControlError
from peer.client import subprocesses
from peer.core.events import TaskId
from peer.core.persisted_records import KeepTask
from peer.home.config import Config, Home, PeerTable, TaskTable, load_config, save_config, save_identity
from peer.home.store import Store
from protocol.conformance.transports import write_accept_args
from protocol.identity import Identity
from protocol.signed_envelopes import card_id

READY_S = 120.0
"""A generous startup timeout, because the machine may be under load."""


def load_kit_identity(folder: Path) -> Identity:
    """Load the target's identity from the kit's setup folder."""

    def certificates(name: str) -> list[bytes]:
        return [c.public_bytes(Encoding.DER) for c in x509.load_pem_x509_certificates((folder / name).read_bytes())]

    def key(name: str) -> Ed25519PrivateKey:
        found = load_pem_private_key((folder / name).read_bytes(), None)
        assert isinstance(found, Ed25519PrivateKey)
        return found

    [leaf, inviter], [root], [authority] = certificates("chain.pem"), certificates("root.pem"), certificates("authority.pem")
    return Identity(key("key.pem"), root, inviter, leaf, key("authority-key.pem"), authority, key("root-key.pem"))


def make_target_home(folder: Path, path: Path, **peer: Any) -> Home:
    """Create a daemon home from the setup folder, with loopback-only discovery, the task accepted and no holdout."""
    home, card = Home(path), (folder / "task.card").read_bytes()
    table = {"name": "target", "port": 0, "discovery": ("mdns", "static"), "interfaces": ("127.0.0.1",), "period_s": 0.2, **peer}
    rows = TaskTable(source=str(folder / "rows.csv"), holdout=0.0)
    save_config(home, Config(peer=PeerTable(**table), tasks={"conformance": rows}))
    save_identity(home, load_kit_identity(folder))
    store = Store(path)
    store.commit([KeepTask(TaskId(card_id(card)), card, "accepted")])
    store.close()
    return home


def label_rows(table: str, task: str) -> str:
    """Add a column with the task's name to a CSV table.

    The cases reuse the same rows for unrelated tasks. The daemon would recognize them as one dataset, and no longer call them fresh. A
    case that needs one dataset for several tasks brings this column itself.
    """
    header, *rows = table.splitlines()
    if header.endswith(",case"):
        return table
    lines = [f"{header},case", *(f"{row},{task}" for row in rows)]
    return "\n".join(lines) + "\n"


class Daemon:
    """Context manager that runs the daemon in a subprocess, optionally from the source `tree` given."""

    def __init__(self, home: Home, tree: Path | None = None) -> None:
        self.home = home
        self._environment = subprocesses.environment() if tree is None else os.environ | {"PYTHONPATH": str(tree)}
        self._process: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> Daemon:
        self._start()
        return self

    def _launch(self) -> subprocess.Popen[bytes]:
        argv = subprocesses.command_line("chinwag", "--home", str(self.home.path), "start", "--json", "--until-stdin-closes")
        with (self.home.path / "daemon.log").open("ab") as log:
            return subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=log, stderr=log, env=self._environment, cwd=self.home.path)

    def _start(self) -> None:
        self._process = self._launch()
        deadline = time.monotonic() + READY_S
        while not self._is_ready():
            if time.monotonic() > deadline or self._process.poll() is not None:
                raise RuntimeError((self.home.path / "daemon.log").read_text())
            time.sleep(0.05)

    def __exit__(self, *_: object) -> None:
        self._kill()

    def _kill(self) -> None:
        assert self._process is not None
        self._process.kill()
        self._process.wait()

    def owner(self, action: str, *arguments: str) -> str | None:
        """Perform an owner action for the kit. Return an error message, or None on success."""
        if action == "restart":
            config, port = load_config(self.home), self.port
            self._kill()
            save_config(self.home, msgspec.structs.replace(config, peer=msgspec.structs.replace(config.peer, port=port)))
            self._start()
            return None
        if action == "accept":
            # Each case brings a new dataset. The stored split of an earlier one would hold out only roughly the requested share.
            (self.home.path / "splits.json").unlink(missing_ok=True)
            task, rows, share = arguments
            task, path, share = write_accept_args(str(self.home.path), task, label_rows(rows, task), share)
            argv = ["task", "accept", task, "--data", path, "--holdout", share, "--yes"]
        else:
            argv = ["leave", *arguments, *(["--erase"] if action == "erase" else [])]
        command = subprocesses.command_line("chinwag", "--home", str(self.home.path), "--quiet", *argv)
        done = subprocess.run(command, capture_output=True, text=True, check=False, env=self._environment, cwd=self.home.path)
        return None if done.returncode == 0 else f"{' '.join(argv)}: {done.stderr}"

    def status(self) -> dict[str, Any]:
        return Control.of(self.home.path).get("/status")

    def wait_for_broker(self) -> None:
        """Wait until the daemon is connected to its MQTT broker."""
        deadline = time.monotonic() + READY_S
        while not self.status()["relays"][0]["is_connected"]:
            assert time.monotonic() < deadline
            time.sleep(0.05)

    def invite(self, may_invite: bool = False) -> str:
        """Create an invite and return its link."""
        answer = Control.of(self.home.path).post("/invites", {"ttl_s": 60, "may_invite": may_invite})
        return str(answer["link"])

    @property
    def port(self) -> int:
        return int(self.status()["port"])

    def _is_ready(self) -> bool:
        """Return True once the daemon is listening and has loaded its rows."""
        try:
            found = self.status()
        except ControlError:
            return False
        return all(t["state"] != "preparing" for t in found["tasks"]) and bool(found["tasks"])


def expected(folder: Path) -> dict[str, Any]:
    found: dict[str, Any] = json.loads((folder / "expected.json").read_text())
    return found


if __name__ == "__main__":
    with Daemon(make_target_home(Path(sys.argv[1]), Path(sys.argv[2]))) as running, suppress(KeyboardInterrupt):
        print(f"127.0.0.1:{running.port}", flush=True)
        sys.stdin.read()
