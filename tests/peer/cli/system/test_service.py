"""Tests of `chinwag service` against a fake systemctl that records its calls and runs the unit's
command.
"""

from __future__ import annotations

import json
import os
import shlex
import signal
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from peer.cli.system.service import can_start_at_boot, starts_at_boot
from peer.cli.system.start import has_exited
from peer.local_api.api_client import Control
from peer.service import install, windows
from peer.service.service_definition import ServiceTarget
from peer.text.errors import ControlError

Run = Callable[..., Any]

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="systemd")

SYSTEMD = """\
#!/bin/sh
# The background daemon must not keep this script's output pipes open.
cd {folder}
echo "$(basename $0) $*" >> told
case "$*" in
*is-enabled*) test -e on ;;
*enable-linger*) test ! -e strict || { echo Access denied >&2; exit 1; } ;;
*enable*) touch on; sh -c "exec setsid $(sed -n 's/^ExecStart=//p' settings/systemd/user/chinwag.service)" > log 2>&1 & echo $! > pid
    for try in $(seq 1200); do test -e "$CHINWAG_HOME/control.json" && break; sleep 0.05; done ;;
*disable*) rm on; kill $(cat pid); for try in $(seq 1200); do kill -0 $(cat pid) 2>/dev/null || break; sleep 0.05; done ;;
esac
"""


@pytest.fixture(autouse=True)
def system(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Install a fake systemd in a temporary folder. It counts as running if the folder `awake`
    exists.
    """
    for name in ("systemctl", "loginctl"):
        program = tmp_path / "bin" / name
        program.parent.mkdir(exist_ok=True)
        program.write_text(SYSTEMD.replace("{folder}", shlex.quote(str(tmp_path))))
        program.chmod(0o700)
    monkeypatch.setenv("PATH", f"{tmp_path / 'bin'}{os.pathsep}{os.environ['PATH']}")
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "settings"))
    monkeypatch.setattr("peer.service.systemd.RUNTIME_DIR", tmp_path / "awake")
    return tmp_path


@pytest.fixture
def peer(chinwag: Run, home: Path) -> Iterator[Path]:
    """Provide a peer limited to loopback, and stop its daemon at teardown."""
    assert chinwag("init", "--name", "kitchen-pi").code == 0
    config = (home / "config.toml").read_text()
    (home / "config.toml").write_text(
        config.replace("[peer]\n", '[peer]\nport = 0\ninterfaces = ["127.0.0.1"]\n')
    )
    yield home
    try:
        os.kill(Control.of(home).pid, signal.SIGTERM)
    except ControlError:
        pass


def take_commands(system: Path) -> list[str]:
    """Return and clear the state-changing commands that the fake systemd has received."""
    lines = (system / "told").read_text().splitlines()
    (system / "told").write_text("")
    return [line for line in lines if "is-enabled" not in line]


ON = ["systemctl --user daemon-reload", "systemctl --user enable --now chinwag"]


@pytest.mark.slow
def test_install_reinstall_and_uninstall(chinwag: Run, peer: Path, system: Path) -> None:
    (system / "awake").mkdir()
    before = chinwag("start", "--background", "--json").json["pid"]
    installed = chinwag("service", "install", "--json")
    assert installed.code == 0, installed.out
    assert has_exited(before)
    assert take_commands(system) == [*ON, f"loginctl enable-linger {peer.owner()}"]
    assert (installed.json["is_on"], installed.json["name"]) == (True, "kitchen-pi")
    assert chinwag("status", "--json").json["pid"] == installed.json["pid"]

    shown = chinwag("service", "show", "--json").json
    assert [shown[key] for key in ("is_installed", "is_current", "is_on", "pid")] == [
        True,
        True,
        True,
        installed.json["pid"],
    ]
    assert f"--home {peer} start --quiet" in shown["text"]

    again = chinwag("service", "install", "--json").json
    assert again["pid"] != installed.json["pid"]
    assert take_commands(system)[:3] == ["systemctl --user disable --now chinwag", *ON]

    assert chinwag("service", "uninstall", "--json").json["removed"]
    assert has_exited(again["pid"])
    assert take_commands(system) == ["systemctl --user disable --now chinwag"]
    assert not Path(installed.json["file"]).exists()
    assert not chinwag("service", "uninstall", "--json").json["removed"]


@pytest.mark.slow
def test_setup_hands_its_daemon_over_to_the_service(chinwag, peer, system):
    (system / "awake").mkdir()
    log = system / "log.csv"
    log.write_text("Temp,power\n" + "".join(f"{k % 7},{k}\n" for k in range(40)))
    options = ["--data", str(log), "--map", "temp=Temp", "--service", "--devices", "2"]
    setup = chinwag("setup", *options, "--allow", "--exact-answers", "--exact-times", "--json")
    assert setup.code == 0, setup.out
    assert take_commands(system) == [*ON, f"loginctl enable-linger {peer.owner()}"]
    assert chinwag("status", "--json").json["pid"] == int((system / "pid").read_text())
    assert json.loads(setup.out)["service"]["is_on"]
    assert setup.json["command"].endswith("--allow --exact-answers --exact-times --service")
    assert len(chinwag("invite", "--list", "--json").json["invites"]) == 1
    assert chinwag("data", "list", "--json").json["datasets"][0]["map"] == {"temp": "Temp"}


@pytest.mark.slow
def test_setup_warns_if_no_service_manager_runs(chinwag, peer, system):
    setup = chinwag("setup", "--service")
    assert setup.code == 0, setup.err
    assert "will not start at boot" in " ".join(setup.out.split())
    assert "systemctl --user enable --now chinwag" in setup.out
    assert chinwag("status").code == 0


def test_linger_failure_suggests_sudo_command(chinwag: Run, peer: Path, system: Path) -> None:
    (system / "awake").mkdir()
    (system / "strict").touch()
    ran = chinwag("service", "install", "--json")
    assert ran.code == 1
    assert (
        ran.json["error"]
        == "The service is running, but will stop when you log out: Access denied."
    )
    assert ran.json["next"] == f"sudo loginctl enable-linger {peer.owner()}"


def test_install_without_systemd_writes_unit_and_prints_commands(
    chinwag: Run, peer: Path, system: Path
) -> None:
    ran = chinwag("service", "install", "--json")
    assert ran.code == 0
    assert ran.json["next"] == " && ".join([*ON, f"loginctl enable-linger {peer.owner()}"])
    assert "WatchdogSec=60" in Path(ran.json["file"]).read_text()
    assert not (system / "told").exists()
    shown = chinwag("service", "show")
    assert "systemd does not start this peer with the computer. It is not running." in " ".join(
        shown.out.split()
    )


def test_show_previews_unit_before_install(chinwag: Run, peer: Path, system: Path) -> None:
    shown = chinwag("service", "show", "--system")
    assert "Nothing starts this peer with the computer." in shown.out
    assert "ProtectSystem=strict" in shown.out
    assert shown.out.rstrip().endswith("next: chinwag service install --system")
    assert not (system / "settings").exists()


def test_service_of_another_peer_is_not_modified(chinwag: Run, peer: Path, tmp_path: Path) -> None:
    assert chinwag("service", "install").code == 0
    other = ("--home", str(tmp_path / "other"))
    assert chinwag(*other, "service", "install").err.endswith("init\n")  # there is no peer yet
    assert chinwag(*other, "init").code == 0
    for verb in ("install", "uninstall", "show"):
        ran = chinwag(*other, "service", verb)
        assert (ran.code, "starts another peer" in ran.err) == (4, True)
    assert chinwag("service", "show", "--json").json["is_current"]


def test_user_and_system_services_are_mutually_exclusive(
    chinwag: Run, peer: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert chinwag("service", "install").code == 0
    monkeypatch.setattr("peer.service.install.may_write", lambda plan: False)
    ran = chinwag("service", "install", "--system", "--json")
    assert (ran.code, ran.json["next"]) == (4, "chinwag service uninstall")
    assert "systemd starts this peer already" in ran.json["error"]
    assert "next: chinwag service show\n" in chinwag("service", "show", "--system").out


def test_missing_permission_suggests_full_sudo_command(
    chinwag: Run, peer: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("peer.service.install.may_write", lambda plan: False)
    ran = chinwag("service", "install", "--system", "--json")
    assert (ran.code, ran.json["error"]) == (
        4,
        "Only an administrator may change /etc/systemd/system/chinwag.service.",
    )
    assert (
        ran.json["next"]
        == f"sudo {sys.executable} -m chinwag --home {peer} service install --system"
    )


@pytest.mark.parametrize(
    ("changed", "said"), [(True, "applied the new settings"), (False, "Nothing under [peer]")]
)
def test_reload_reports_whether_settings_changed(
    chinwag: Run, daemon: Any, changed: bool, said: str
) -> None:
    daemon.respond("POST /reload", {"changed": changed})
    ran = chinwag("reload")
    assert (ran.code, said in ran.out) == (0, True)
    assert chinwag("reload", "--json").json == {"changed": changed}


@pytest.mark.slow
def test_uninstall_stops_the_daemon_that_the_windows_scheduler_leaves_running(
    chinwag: Run, peer: Path, system: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (scheduler := system / "bin" / "schtasks").write_text(
        f'#!/bin/sh\necho "$*" >> {shlex.quote(str(system / "told"))}\n'
    )
    scheduler.chmod(0o700)
    install.write(plan := windows.build_system_plan(ServiceTarget(peer, "ada")))
    pid = chinwag("start", "--background", "--json").json["pid"]
    monkeypatch.setattr(install, "build_service_plan", lambda home, is_system: plan)
    assert chinwag("service", "uninstall", "--json").json["removed"]
    assert take_commands(system) == ["/Query /TN chinwag", "/Delete /F /TN chinwag"]
    assert has_exited(pid)
    assert not plan.file.exists()


@pytest.mark.slow
def test_install_on_macos_checks_access_through_the_daemon(chinwag, peer, system, monkeypatch):
    (system / "awake").mkdir()
    monkeypatch.setattr("peer.cli.system.service.sys", SimpleNamespace(platform="darwin"))
    assert chinwag("service", "install", "--json").json["warnings"] == []


@pytest.mark.parametrize("error", [PermissionError, RuntimeError])
def test_account_without_a_usable_home_folder_has_no_start_at_boot(
    system: Path, monkeypatch: pytest.MonkeyPatch, error: type[Exception]
) -> None:
    def fail(*arguments: object) -> None:
        raise error

    (system / "awake").mkdir()
    monkeypatch.delenv("XDG_CONFIG_HOME")
    monkeypatch.setattr(Path, "home", fail)
    out = SimpleNamespace(home=system)
    assert not starts_at_boot(out)
    assert not can_start_at_boot(out)


def test_unreadable_service_file_does_not_start_at_boot(system: Path) -> None:
    (system / "settings").write_text("a file in place of the folder")
    assert not starts_at_boot(SimpleNamespace(home=system))
