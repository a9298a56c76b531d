"""Chinwag's own daemon as a conformance target, and as a member of the network that another target
joins.

Once its home folder is set up, the daemon is controlled only through its commands and its REST API.
"""

from __future__ import annotations

import subprocess
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final, Self

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key
from msgspec.structs import replace

from protocol.conformance.fixtures import TASK_NAME
from protocol.conformance.live_network import SharedModel
from protocol.conformance.targets import HOST, describe_crash, read_log_tail, set_time_zone
from protocol.conformance.transports import write_accept_args
from protocol.conformance.verdicts import SetupFailed
from protocol.membership.identity import Identity
from protocol.signed_envelopes import card_id

from ..client import subprocesses
from ..client.literal_acceptance import accept_literally
from ..client.models import load_stored_model
from ..core.events import TaskId
from ..core.persisted_records import KeepTask
from ..home.config import (
    Config,
    Home,
    PeerTable,
    TaskTable,
    load_config,
    save_config,
    save_identity,
)
from ..home.store import Store
from ..learning.fitted_models import Classifier
from ..local_api.api_client import Control
from ..text.errors import ControlError, Exit

READY_S: Final = 120.0
"""Time allowed for starting and for each command. It is generous, because the computer may be
busy.
"""

SETTINGS: Final[dict[str, Any]] = {
    "name": "target",
    "port": 0,
    "discovery": ("static",),
    "interfaces": (HOST,),
    "period_s": 0.2,
}
"""The [peer] table of a daemon that uses only the loopback interface."""

TARGET_SETTINGS: Final[dict[str, Any]] = SETTINGS | {"discovery": ("mdns", "static")}


class DaemonProcess:
    """A daemon in a subprocess, which ends with this process at the latest."""

    def __init__(
        self, home: Home, *, waits_for_rows: bool = True, time_zone: str | None = None
    ) -> None:
        self.home = home
        self._waits_for_rows = waits_for_rows
        # A daemon listens on all loopback addresses, so it needs no setting for this one.
        self.host = HOST
        self.port = 0
        # The user's own defaults must not change the cards that the daemon makes.
        self._environment = {
            name: value
            for name, value in set_time_zone(subprocesses.environment(), time_zone).items()
            if not name.startswith("CHINWAG_")
        }
        self._process: subprocess.Popen[bytes] | None = None
        self._crash: str | None = None

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    def start(self) -> None:
        if self.port:
            config = load_config(self.home)
            save_config(self.home, replace(config, peer=replace(config.peer, port=self.port)))
        process = self._launch()
        self._process = process
        deadline = time.monotonic() + READY_S
        while not self._is_ready():
            if time.monotonic() > deadline or process.poll() is not None:
                raise SetupFailed(
                    f"a daemon did not start. {read_log_tail(self.home.path / 'daemon.log')}"
                )
            time.sleep(0.05)
        self.port = int(self.status()["port"])

    def kill(self) -> None:
        process = self._process
        if process is None:
            return
        self._process = None
        exit_code = process.poll()
        if exit_code is not None:
            self._crash = describe_crash("a daemon", exit_code, self.home.path / "daemon.log")
        process.kill()
        process.wait()

    def take_crash(self) -> str | None:
        process = self._process
        if process is not None and process.poll() is not None:
            self.kill()
        crash = self._crash
        self._crash = None
        return crash

    def owner(self, action: str, *arguments: str) -> str | None:
        if action == "restart":
            self.kill()
            self.start()
            return None
        try:
            control = Control.of(self.home.path)
            if action == "accept":
                task, source, share = write_accept_args(str(self.home.path), *arguments)
                body = {"source": source, "holdout": float(share), "use": "shared"}
                accept_literally(control.post, task, body, READY_S)
            else:
                control.post(f"/tasks/{arguments[0]}/leave", {"erase": action == "erase"}, READY_S)
        except ControlError as error:
            if error.exit in (Exit.NOT_RUNNING, Exit.TIMEOUT):
                raise SetupFailed(error.sentence) from None
            return f"the daemon cannot {action}: {error.sentence}"
        return None

    def invite(self, may_invite: bool = False) -> str:
        return str(self.post("/invites", {"ttl_s": 60, "may_invite": may_invite})["link"])

    def status(self) -> dict[str, Any]:
        try:
            return Control.of(self.home.path).get("/status")
        except ControlError as error:
            raise SetupFailed(f"a daemon gave no status: {error.sentence}") from None

    def post(self, path: str, body: dict[str, Any]) -> dict[str, Any]:
        try:
            return Control.of(self.home.path).post(path, body, READY_S)
        except ControlError as error:
            raise SetupFailed(f"a daemon refused {path}: {error.sentence}") from None

    def run_command(self, *words: str) -> None:
        argv = _build_command(self.home.path, *words)
        try:
            done = subprocess.run(
                argv,
                input="",
                capture_output=True,
                text=True,
                check=False,
                env=self._environment,
                timeout=READY_S,
            )
        except subprocess.TimeoutExpired:
            raise SetupFailed(
                f"chinwag {' '.join(words[:2])} did not finish within {READY_S:g} s"
            ) from None
        if done.returncode != 0:
            raise SetupFailed(f"chinwag {' '.join(words[:2])} failed: {done.stderr.strip()}")

    def load_model(self, name: str) -> SharedModel | None:
        try:
            stored = load_stored_model(self.home.path, name)
        except ControlError:
            return None
        model = stored.model
        predict = model.predict_proba if isinstance(model, Classifier) else model.predict
        return SharedModel(
            stored.task_id, stored.task, round(model.about.get("rows") or 0), predict
        )

    def _launch(self) -> subprocess.Popen[bytes]:
        argv = _build_command(self.home.path, "start", "--json", "--until-stdin-closes")
        with (self.home.path / "daemon.log").open("ab") as log:
            return subprocess.Popen(
                argv,
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
                env=self._environment,
                cwd=self.home.path,
            )

    def _is_ready(self) -> bool:
        """Return True once the daemon is listening and has loaded its rows."""
        try:
            status = self.status()
        except SetupFailed:
            return False
        return not self._waits_for_rows or all(
            task["state"] != "preparing" for task in status["tasks"]
        )


class OwnDaemon:
    """The implementation that is tested unless the user names another."""

    def create(
        self, folder: Path, dial: Sequence[str], time_zone: str | None = None
    ) -> DaemonProcess:
        home = Home(folder / "home")
        if home.path.exists():  # The join command has made it.
            settings: dict[str, Any] = TARGET_SETTINGS | {"static": tuple(dial)}
            save_config(home, Config(peer=PeerTable(**settings)))
            return DaemonProcess(home, time_zone=time_zone)
        # The daemon dials at once, so the kit must answer before the rows are loaded.
        return DaemonProcess(
            make_target_home(folder, home.path, static=tuple(dial)),
            waits_for_rows=not dial,
            time_zone=time_zone,
        )

    def build_join_command(self, folder: Path) -> list[str]:
        return _build_command(folder / "home", "join", "--name", "target")


def create_daemon(folder: Path, identity: Identity, dial: Sequence[str] | None) -> DaemonProcess:
    """Return a daemon without tasks that is named after its home folder. If `dial` is None, it
    finds other members by mDNS.
    """
    home = Home(folder)
    settings: dict[str, Any] = SETTINGS | {"name": folder.name, "static": tuple(dial or ())}
    if dial is None:
        settings["discovery"] = ("mdns",)
    save_config(home, Config(peer=PeerTable(**settings)))
    save_identity(home, identity)
    return DaemonProcess(home)


def make_target_home(folder: Path, path: Path, **changes: Any) -> Home:
    """Create a home at `path` with the identity, task and rows of a prepared folder. `changes`
    overrides the [peer] table.
    """
    home = Home(path)
    settings: dict[str, Any] = TARGET_SETTINGS | changes
    rows = TaskTable(source=str(folder / "rows.csv"), holdout=0.0, use="shared")
    save_config(home, Config(peer=PeerTable(**settings), tasks={TASK_NAME: rows}))
    save_identity(home, _load_identity(folder))
    card = (folder / "task.card").read_bytes()
    store = Store(path)
    store.commit([KeepTask(TaskId(card_id(card)), card, "accepted")])
    store.close()
    return home


def _build_command(home: Path, *words: str) -> list[str]:
    return subprocesses.command_line("chinwag", "--home", str(home), *words)


def _load_identity(folder: Path) -> Identity:
    def load_certificates(name: str) -> list[bytes]:
        certificates = x509.load_pem_x509_certificates((folder / name).read_bytes())
        return [certificate.public_bytes(Encoding.DER) for certificate in certificates]

    def load_key(name: str) -> Ed25519PrivateKey:
        key = load_pem_private_key((folder / name).read_bytes(), None)
        assert isinstance(key, Ed25519PrivateKey)
        return key

    leaf, inviter = load_certificates("chain.pem")
    [root] = load_certificates("root.pem")
    [authority] = load_certificates("authority.pem")
    return Identity(
        load_key("key.pem"),
        root,
        inviter,
        leaf,
        load_key("authority-key.pem"),
        authority,
        load_key("root-key.pem"),
    )
