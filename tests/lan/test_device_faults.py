"""Faults of the device under real launchers: a missing address, a busy port and an unusable disk.

The releases are this source tree under other version numbers. The test is the service manager, and
restarts the launcher without a delay. The daemon's own delay is shortened too.
"""

import os
import shutil
import sqlite3
import subprocess
import sys
import time
from contextlib import closing, contextmanager, suppress
from functools import partial
from pathlib import Path

import pytest

from peer import __version__
from peer.client.subprocesses import environment
from peer.consent.audit_log import CARD, AuditEntry
from peer.core.persisted_records import StoreValue
from peer.home.store import Store
from peer.software_updates.installation import Installation, Selection
from peer.software_updates.launcher import MAX_CRASHES
from peer.software_updates.status import POSTPONEMENT_S
from scenarios.testbed.devices import Device, provision_network, until
from tests.peer.software_updates.releases import SOURCE_PATHS, build_bundle, pin_root
from tests.promises.release import from_history

OLD, NEW = "80.0.0", "90.0.0"
PORT = 8700
RELEASED = "e5fb9ddb"

INTERPRETER = """#!{python} -P
import runpy, sys
sys.path.insert(0, {source!r})
import peer
peer.__version__ = {version!r}
import peer.cli.system.start
peer.cli.system.start.DEVICE_FAULT_WAIT_S = 0.1
sys.argv = sys.argv[sys.argv.index("-m") + 1 :]
runpy.run_module(sys.argv[0], run_name="__main__")
"""

HOLD_PORT = (
    f"import socket; server = socket.create_server(('', {PORT})); print(flush=True); input()"
)

pytestmark = pytest.mark.timeout(300)


@contextmanager
def missing_address(device):
    device.host.run(["ip", "addr", "flush", "dev", "eth0", "scope", "global"], check=True)
    yield
    device.host.move_to(device.host.address)


@contextmanager
def busy_port(device):
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with device.host.popen([sys.executable, "-c", HOLD_PORT], **pipes) as holder:
        holder.stdout.readline()
        yield
        holder.kill()


@contextmanager
def full_disk(device, free_bytes=0):
    disk = device.home.parent
    filler = disk / "filler"
    with filler.open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(disk).free - free_bytes)
    yield
    filler.unlink()


@contextmanager
def read_only_disk(device):
    subprocess.run(["mount", "-o", "remount,ro", device.home.parent], check=True)
    yield
    subprocess.run(["mount", "-o", "remount,rw", device.home.parent], check=True)


FAULTS = {
    "address": missing_address,
    "port": busy_port,
    "full": full_disk,
    # The launcher's locks still fit, but neither the database nor a copy of it.
    "nearly-full": partial(full_disk, free_bytes=24_576),
    "read-only": read_only_disk,
}


@pytest.fixture
def disk(tmp_path):
    folder = tmp_path / "disk"
    folder.mkdir()
    if subprocess.run(
        ["mount", "-t", "tmpfs", "-o", "size=64m", "x", folder], check=False
    ).returncode:
        pytest.skip("A disk cannot be mounted here.")
    yield folder
    subprocess.run(["umount", "--lazy", folder], check=True)


@pytest.fixture
def device(disk, lan, tmp_path):
    device = Device(lan(1).hosts[0], disk / "home")
    device.log = tmp_path / "service.log"
    listen = (f"{device.host.address}:{PORT + 1}",)
    provision_network([device], port=PORT, listen=listen, discovery=())
    with closing(Store(device.home)) as store:
        entry = AuditEntry(1e9, bytes(32), "task", CARD, None, "", 9, bytes(32))
        store.commit([entry, StoreValue("owner", "note", b"kept")])
    installation = pin_root(device.home)
    for version in (OLD, NEW):
        python = Path(installation.get_python(version))
        python.parent.mkdir(parents=True)
        script = INTERPRETER.format(python=sys.executable, source=SOURCE_PATHS[0], version=version)
        python.write_text(script)
        python.chmod(0o700)
    return device


def launch(device, source=SOURCE_PATHS[0]):
    """Start the launcher of the source tree `source`, as a service manager does."""
    module = "peer.software_updates.launcher"
    arguments = [device.home, "--home", device.home, "start", "--json"]
    with device.log.open("ab") as log:
        return device.host.popen(
            [sys.executable, "-Pm", module, *map(str, arguments)],
            env=environment() | {"PYTHONPATH": str(source)},
            stdout=log,
            stderr=log,
        )


def wait_for_status(device):
    def fetch():
        answer = device.chinwag("status", "--json", code=None)
        return answer.json if answer.code == 0 else None

    return until(fetch, device.read_log_tail, every_s=0.3)


def stop(launcher):
    launcher.terminate()
    assert launcher.wait(60) == 0


def prepare(device, moment):
    """Bring the device to the moment of the fault, and return the version that it should run."""
    installation = Installation(device.home)
    if moment == "first-start":
        return __version__
    if moment == "new-release":
        installation.write("selection", Selection(OLD))
        installation.write("request", {"version": NEW, "expires": time.time() + 3600})
        return NEW
    installation.write("selection", Selection(NEW, OLD, previous_format=1))
    launcher = launch(device)
    wait_for_status(device)
    stop(launcher)
    return NEW


def assert_runs_with_nothing_lost(device, version):
    assert wait_for_status(device)["version"] == version
    assert Installation(device.home).load_selection().failures == {}
    assert device.saved().values["owner"] == {"note": b"kept"}
    with closing(sqlite3.connect(device.home / "state.db")) as database:
        assert database.execute("SELECT count(*) FROM sent").fetchone() == (1,)


@pytest.mark.parametrize("moment", ["first-start", "restart", "new-release"])
@pytest.mark.parametrize("fault", FAULTS)
def test_release_outlives_a_fault_of_the_device(device, fault, moment):
    version = prepare(device, moment)
    with FAULTS[fault](device):
        # A launcher that counted crashes would roll back within one of its runs.
        assert [launch(device).wait(60) for _ in range(2)] == [1, 1], device.read_log_tail()
    launcher = launch(device)
    assert_runs_with_nothing_lost(device, version)
    stop(launcher)
    assert "Traceback" not in device.log.read_text()


@pytest.mark.parametrize("fault", FAULTS)
def test_released_launcher_counts_no_crash(device, tmp_path, fault):
    """That launcher itself exits if the disk refuses its locks, and is then started again."""
    code = from_history(RELEASED, ("chinwag", "peer", "protocol"))
    if code is None:
        pytest.skip("This clone lacks the history.")
    subprocess.run(["tar", "x", "-C", tmp_path], input=code, check=True)
    version = prepare(device, "restart")
    with FAULTS[fault](device):
        launcher = launch(device, tmp_path)
        n_exits = 0
        while n_exits + device.log.read_text().count('"exit": 75') <= MAX_CRASHES:
            with suppress(subprocess.TimeoutExpired):
                assert launcher.wait(0.1) == 1
                n_exits += 1
                launcher = launch(device, tmp_path)
        if n_exits:
            launcher.wait(60)
    if n_exits:
        launcher = launch(device, tmp_path)
    assert_runs_with_nothing_lost(device, version)
    stop(launcher)


def test_invalid_settings_keep_their_exit_code_on_a_faulty_device(device):
    prepare(device, "restart")
    device.set(listen=("not an address:port",))
    with full_disk(device, free_bytes=2**20):
        assert launch(device).wait(60) == 2


def test_probation_without_room_is_postponed_while_the_daemon_runs(device, tmp_path):
    installation = Installation(device.home)
    subprocess.run(["mount", "-o", "remount,size=1g", device.home.parent], check=True)
    device.chinwag("update", "import", str(build_bundle(tmp_path, NEW)))
    subprocess.run(["mount", "-o", "remount,size=64m", device.home.parent], check=True)
    prepare(device, "new-release")
    (device.home / "password").write_bytes(bytes(20 * 2**20))
    with full_disk(device, free_bytes=10 * 2**20):
        launcher = launch(device)
        assert_runs_with_nothing_lost(device, OLD)
        until(lambda: device.status()["updates"]["state"] == "failed", device.read_log_tail)
        assert len(device.read_events("peer.started")) == 1
    request = installation.read("request")
    request["postponed_at"] -= POSTPONEMENT_S
    installation.write("request", request)
    until(lambda: len(device.read_events("peer.started")) == 2, device.read_log_tail)
    assert_runs_with_nothing_lost(device, NEW)
    stop(launcher)
