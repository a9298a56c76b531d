"""Tests that parse the generated service files and verify the units with systemd-analyze."""

from __future__ import annotations

import os
import plistlib
import re
import shutil
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace
from xml.etree import ElementTree

import pytest

from peer.service import install, launchd, launchd_job, systemd, windows
from peer.service.install import build_service_plan
from peer.service.service_definition import ServicePlan, ServiceTarget

PEER = ServiceTarget(Path("/home/ada/.local/share/chinwag"), "ada", "/opt/chinwag/bin/python")
START_COMMAND = [
    "/opt/chinwag/bin/python",
    "-X",
    "faulthandler",
    "-P",
    "-m",
    "chinwag",
    "--home",
    "/home/ada/.local/share/chinwag",
    "start",
]


def parse_unit(plan: ServicePlan) -> dict[str, str]:
    """Parse a systemd unit into a dict, keeping the last value of each key."""
    return dict(line.split("=", 1) for line in plan.text.splitlines() if re.match("[A-Z]", line))


def test_user_unit_starts_peer_at_boot() -> None:
    plan = systemd.build_user_plan(PEER, {"XDG_CONFIG_HOME": "/home/ada/.settings"})
    assert plan.file == Path("/home/ada/.settings/systemd/user/chinwag.service")
    values = parse_unit(plan)
    assert values["ExecStart"].split() == [*START_COMMAND, "--quiet"]
    assert values["ExecReload"].split() == [*START_COMMAND[:-1], "reload"]
    assert (values["Type"], values["WatchdogSec"], values["WantedBy"]) == (
        "notify",
        "60",
        "default.target",
    )
    assert "User" not in values
    assert plan.enable_commands == (
        ("systemctl", "--user", "daemon-reload"),
        ("systemctl", "--user", "enable", "--now", "chinwag"),
    )
    assert plan.linger_command == ("loginctl", "enable-linger", "ada")


def test_system_unit_runs_as_owner_and_writes_only_to_home() -> None:
    plan = systemd.build_system_plan(PEER)
    assert plan.file == Path("/etc/systemd/system/chinwag.service")
    values = parse_unit(plan)
    assert (values["User"], values["WantedBy"]) == ("ada", "multi-user.target")
    assert (values["ProtectSystem"], values["ReadWritePaths"]) == ("strict", str(PEER.home))
    assert values["CapabilityBoundingSet"] == ""
    assert plan.enable_commands[-1] == ("systemctl", "enable", "--now", "chinwag")
    assert plan.linger_command == ()


@pytest.mark.skipif(sys.platform != "linux", reason="systemd runs only on Linux")
def test_system_unit_allows_decoding_sounds_and_downloading_encoders(tmp_path: Path) -> None:
    owner = tmp_path.owner()
    cache = Path(f"~{owner}/.cache/huggingface").expanduser()
    lines = build_service_plan(tmp_path, is_system=True).text.splitlines()
    assert f"ExecStartPre=-+runuser -u {owner} -- mkdir -p {cache}/hub {cache}/xet" in lines
    assert f"ReadWritePaths=-{cache}/hub -{cache}/xet" in lines
    assert not any(line.startswith("MemoryDenyWriteExecute") for line in lines)


@pytest.mark.parametrize(
    ("word", "text"),
    [
        ("/home/ada/chinwag", "/home/ada/chinwag"),
        ("/home/Ada L/chinwag", '"/home/Ada L/chinwag"'),
        ('50% of "it"\\', '"50%% of \\"it\\"\\\\"'),
        ("/home/grün", '"/home/grün"'),
    ],
)
def test_values_are_quoted_for_systemd(word: str, text: str) -> None:
    assert systemd.quote_value(word) == text


def analyze_unit(plan: ServicePlan, folder: Path, *args: str) -> str:
    """Run systemd-analyze on the plan's unit and return its output."""
    unit = folder / plan.file.name
    unit.write_text(plan.text)
    result = subprocess.run(
        ["systemd-analyze", *args, unit],
        capture_output=True,
        text=True,
        check=False,
        env=os.environ | {"XDG_RUNTIME_DIR": str(folder)},
    )
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout + result.stderr


@pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="systemd-analyze is not installed")
def test_units_pass_systemd_analyze(tmp_path: Path) -> None:
    python = tmp_path / "100% $HOME"  # Verification fails unless the executable exists.
    python.symlink_to(sys.executable)
    home = tmp_path / 'a "home" of 100%, $HOME'
    peer = ServiceTarget(home, "daemon", str(python), model_cache=home / "cache")
    assert analyze_unit(systemd.build_user_plan(peer), tmp_path, "--user", "verify") == ""
    assert analyze_unit(systemd.build_system_plan(peer), tmp_path, "verify") == ""
    output = analyze_unit(systemd.build_system_plan(peer), tmp_path, "--offline=true", "security")
    exposure = re.search(r"exposure level for chinwag.service: ([\d.]+)", output)
    assert exposure is not None
    assert float(exposure[1]) < 2


def test_launchd_job_fails_only_if_a_restart_can_help(monkeypatch) -> None:
    monkeypatch.setattr("chinwag.main", lambda: 2)
    launchd_job.main()
    monkeypatch.setattr("chinwag.main", lambda: 1)
    with pytest.raises(SystemExit, match="1"):
        launchd_job.main()


def test_launch_agent_restarts_only_after_failure() -> None:
    plan = launchd.build_user_plan(PEER, 501)
    assert plan.file == Path.home() / "Library/LaunchAgents/chinwag.plist"
    values = plistlib.loads(plan.text.encode())
    command = ["peer.service.launchd_job" if word == "chinwag" else word for word in START_COMMAND]
    assert values["ProcessType"] == "Interactive"
    assert values["ProgramArguments"] == [*command, "--json", "--own-log"]
    assert values["KeepAlive"] == {"SuccessfulExit": False}
    assert (
        values["StandardOutPath"]
        == values["StandardErrorPath"]
        == "/home/ada/.local/share/chinwag/daemon.log"
    )
    assert "UserName" not in values
    assert plan.enable_commands == (("launchctl", "bootstrap", "gui/501", str(plan.file)),)
    assert plan.disable_commands == (("launchctl", "bootout", "gui/501/chinwag"),)


def test_launch_daemon_runs_as_owner() -> None:
    plan = launchd.build_system_plan(PEER)
    assert plan.file == Path("/Library/LaunchDaemons/chinwag.plist")
    assert plistlib.loads(plan.text.encode())["UserName"] == "ada"


def test_windows_task_starts_at_boot_without_time_limit() -> None:
    peer = ServiceTarget(
        Path("C:\\Users\\Ada L & Co\\chinwag"), "PC\\Ada", "C:\\Python\\python.exe"
    )
    plan = windows.build_system_plan(peer)
    task = ElementTree.fromstring(plan.text.encode(plan.encoding))
    output = {
        element.tag.removeprefix(f"{{{windows.XML_NAMESPACE}}}"): element.text
        for element in task.iter()
    }
    assert output["Command"] == "C:\\Python\\python.exe"
    arguments = '--home "C:\\Users\\Ada L & Co\\chinwag" start --json --own-log'
    assert output["Arguments"] == f"-X faulthandler -P -m peer.service.supervisor {arguments}"
    assert (output["UserId"], output["LogonType"], output["ExecutionTimeLimit"]) == (
        "PC\\Ada",
        "S4U",
        "PT0S",
    )
    assert "BootTrigger" in output


@pytest.mark.parametrize(
    ("platform", "is_system", "file"),
    [
        ("linux", False, "settings/systemd/user/chinwag.service"),
        ("linux", True, "/etc/systemd/system/chinwag.service"),
        ("darwin", False, "Library/LaunchAgents/chinwag.plist"),
        ("darwin", True, "/Library/LaunchDaemons/chinwag.plist"),
        ("win32", False, "peer/service.xml"),
    ],
)
def test_service_file_path_matches_platform(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, platform: str, is_system: bool, file: str
) -> None:
    home = tmp_path / "peer"
    home.mkdir()
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "settings"))
    monkeypatch.setattr(install, "sys", SimpleNamespace(platform=platform))
    plan = install.build_service_plan(home, is_system=is_system)
    assert str(plan.file).endswith(file)
    assert plan.home in plan.text


@pytest.mark.parametrize(
    "plan",
    [
        systemd.build_user_plan(PEER),
        systemd.build_system_plan(PEER),
        launchd.build_user_plan(PEER, 501),
        windows.build_system_plan(PEER),
    ],
    ids=str,
)
def test_service_file_identifies_home_folder(plan: ServicePlan) -> None:
    assert plan.home in plan.text
    assert plan.home not in plan.text.replace("share/chinwag", "share/chinwag2")
