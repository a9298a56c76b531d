"""Unit tests for each doctor check, and one full run on loopback."""

from __future__ import annotations

import asyncio
import errno
import ipaddress
import os
import shutil
import socket
import subprocess
import sys
from collections import namedtuple
from pathlib import Path

import pytest

from peer.cli.system.doctor import _format_checks
from peer.discovery.interfaces import Interface, choose_interfaces
from peer.doctor.checks import (
    DAY_S,
    Check,
    check_clock,
    check_disk_space,
    check_firewall,
    check_folder,
    check_libraries,
    check_python,
    ignore_unplugged_adapters,
    run_checks,
)
from peer.doctor.firewall import FirewallVerdict
from peer.doctor.members import MemberTable
from peer.doctor.neighbours import Outcome, check_neighbours, probe_neighbours
from peer.doctor.network import (
    check_interfaces,
    check_multicast,
    check_port,
    probe_multicast,
    try_port,
)
from peer.terminal.output import CommandOutput, GlobalOptions

NOON = 1_790_000_000.0
"""A day in September 2026."""


def test_old_python_fails() -> None:
    assert check_python((3, 13, 9)) == Check(
        "python",
        False,
        "Python 3.13.9 is too old.",
        "install Python 3.14 or newer, and Chinwag in it",
    )
    assert check_python((3, 14, 0)).is_ok
    assert check_python((4, 0, 0)).is_ok


def test_libraries_are_checked_against_requirements() -> None:
    installed = {"zeroconf": "0.154.0", "msgpack": "1.0.8", "numpy": "2.1"}
    requirements = [
        "zeroconf>=0.150",
        "msgpack >=1.1,<2",
        "numpy",
        "safetensors>=0.4",
        'aiomqtt<3,>=2.5; extra == "mqtt"',
    ]
    check = check_libraries(requirements, installed.get)
    assert not check.is_ok
    assert check.says == "msgpack 1.0.8 is older than 1.1; safetensors is missing."
    assert check_libraries(requirements[:1], installed.get).says == "All 1 libraries are installed."
    assert check_libraries([], installed.get).is_ok


def test_missing_or_world_readable_folder_suggests_fix(tmp_path: Path) -> None:
    home = tmp_path / "home"
    assert check_folder(home).next == "chinwag init"
    (home / "identity").mkdir(parents=True, mode=0o755)
    (home / "identity" / "key.pem").touch(0o644)
    home.chmod(0o755)
    check = check_folder(home)
    assert not check.is_ok
    assert (
        check.says
        == f"Others on this device can read {home}, {home / 'identity'}, {home / 'identity' / 'key.pem'}."
    )
    assert check.next == f'chmod -R go= "{home}"'
    subprocess.run(str(check.next), shell=True, check=True)
    assert check_folder(home) == Check("folder", True, f"{home} is writable and private.")
    assert not list(home.glob(".doctor*"))


def test_read_only_folder_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(path: Path, mode: int = 0) -> None:
        raise OSError(errno.EROFS, "Read-only file system")

    monkeypatch.setattr(Path, "touch", refuse)
    assert check_folder(tmp_path).says == f"{tmp_path} cannot be written (Read-only file system)."


def test_low_disk_space_is_reported_before_folder_exists(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert check_disk_space(tmp_path / "not" / "yet").is_ok
    usage = namedtuple("usage", "total used free")
    monkeypatch.setattr(shutil, "disk_usage", lambda path: usage(10**9, 10**9 - 10**7, 10**7))
    check = check_disk_space(tmp_path / "not" / "yet")
    assert not check.is_ok
    assert check.says == f"0.0 GB free at {tmp_path}; 0.3 are needed."


@pytest.mark.parametrize(
    ("now", "year"), [(0.0, 1970), (1_735_689_600.0, 2025), (4_200_000_000.0, 2103)]
)
def test_implausible_clock_fails(now: float, year: int) -> None:
    check = check_clock(now, None, "linux")
    assert check == Check(
        "clock", False, f"The clock shows the year {year}.", "sudo timedatectl set-ntp true"
    )


def test_clock_is_checked_against_certificate_validity() -> None:
    def at(days: float) -> Check:
        return check_clock(
            NOON, (int(NOON - days * DAY_S), int(NOON + (90 - days) * DAY_S)), "linux"
        )

    assert at(10) == Check(
        "clock",
        True,
        "It is 2026-09-21 14:13 UTC, and the certificate is valid for another 80 days.",
    )
    assert (
        at(-3).says
        == "It is 2026-09-21 14:13 UTC: 3 days before this peer's certificate becomes valid, so the clock is behind."
    )
    assert at(-0.25).says.startswith("It is 2026-09-21 14:13 UTC: 6 h before")
    assert (
        at(95).says
        == "It is 2026-09-21 14:13 UTC: this peer's certificate expired 5 days ago, or the clock is ahead."
    )
    assert "one that may invite" in str(at(95).next)
    assert "chinwag join LINK --leave-network" in str(at(90 + 366).next)


def test_clock_fix_is_platform_specific() -> None:
    assert [
        check_clock(0.0, None, platform).next for platform in ("win32", "darwin", "freebsd")
    ] == [
        "w32tm /resync",
        "sudo sntp -sS time.apple.com",
        "sudo timedatectl set-ntp true",
    ]


def interface(name: str, *networks: str, title: str = "") -> Interface:
    return Interface(
        name, title or name, 1, tuple(ipaddress.ip_interface(network) for network in networks)
    )


def test_interfaces_are_listed_with_reasons() -> None:
    found = [
        interface("eth0", "192.168.1.20/24"),
        interface("docker0", "172.17.0.1/16"),
        interface("{1F}", "10.0.0.1/8", title="Ethernet 2"),
    ]
    assert [
        (check.name, check.says) for check in check_interfaces(choose_interfaces(found, "auto"), [])
    ] == [
        ("interface eth0", "192.168.1.20/24: in use."),
        (
            "interface docker0",
            "172.17.0.1/16: a bridge for containers or virtual machines: its addresses repeat on every computer.",
        ),
        ("interface {1F} (Ethernet 2)", "10.0.0.1/8: in use."),
    ]


def test_missing_or_unusable_interfaces_fail() -> None:
    found = [interface("eth0", "192.168.1.20/24")]
    failed = [
        check
        for check in check_interfaces(choose_interfaces(found, ["wlan7"]), ["wlan7"])
        if not check.is_ok
    ]
    assert [check.says for check in failed] == [
        "The configuration names wlan7, which this device does not have.",
        "No interface is in use, so no neighbour can be found.",
    ]
    assert all(check.next for check in failed)


def test_excluded_bridge_suggests_config_when_it_is_the_only_network() -> None:
    found = [interface("lo", "127.0.0.1/8"), interface("virbr0", "192.168.1.20/24")]
    [check] = [
        check for check in check_interfaces(choose_interfaces(found, "auto"), []) if not check.is_ok
    ]
    assert (
        check.says
        == "Only this computer is searched. Left out as a bridge for containers or virtual machines: virbr0."
    )
    assert 'interfaces = ["virbr0"] under [peer] in config.toml' in str(check.next)
    assert all(check.is_ok for check in check_interfaces(choose_interfaces(found[:1], "auto"), []))


IN_USE = OSError(errno.EADDRINUSE, "Address already in use")


@pytest.mark.parametrize(
    ("port", "refusal", "daemon", "is_ok", "says"),
    [
        (8786, None, None, True, "TCP port 8786 is free."),
        (8786, IN_USE, 77, True, "TCP port 8786 is held by this peer's daemon (process 77)."),
        (
            8786,
            IN_USE,
            None,
            False,
            "TCP port 8786 is held by another program (Address already in use).",
        ),
        (
            80,
            PermissionError(errno.EACCES, "Permission denied"),
            None,
            False,
            "TCP port 80 may not be used by this user.",
        ),
        (8786, None, 77, False, "The daemon runs (process 77) but does not hold TCP port 8786."),
        (
            0,
            None,
            None,
            True,
            "A free TCP port is chosen at each start, so this device has no stable address.",
        ),
    ],
)
def test_port_check_identifies_holder(
    port: int, refusal: OSError | None, daemon: int | None, is_ok: bool, says: str
) -> None:
    check = check_port(port, refusal, daemon)
    assert (check.is_ok, check.says, check.next is None) == (is_ok, says, is_ok)


def test_try_port_detects_port_in_use() -> None:
    with socket.create_server(("", 0)) as listener:
        port = listener.getsockname()[1]
        refusal = try_port(port)
        assert refusal is not None
        assert refusal.errno == errno.EADDRINUSE
    assert try_port(port) is None


def test_multicast_probe_succeeds_on_loopback() -> None:
    assert probe_multicast("127.0.0.1") is None


def test_multicast_probe_fails_on_nonlocal_address() -> None:
    refusal = probe_multicast("192.0.2.200")
    assert refusal is not None
    check = check_multicast("192.0.2.200", refusal, 8786, "linux")
    assert not check.is_ok
    assert check.says.startswith("Multicast does not work here (")
    assert check.next == 'on the other devices: static = ["192.0.2.200:8786"]'


@pytest.mark.parametrize(
    ("platform", "command"),
    [
        ("linux", "sudo ss -ulpn sport = :5353"),
        ("darwin", "sudo lsof -nP -iUDP:5353"),
        ("win32", "netstat -ano -p udp | findstr :5353"),
    ],
)
def test_mdns_port_conflict_suggests_platform_command(platform: str, command: str) -> None:
    check = check_multicast("10.0.0.1", IN_USE, 8786, platform)
    assert (check.says, check.next) == (
        "UDP port 5353 cannot be shared (Address already in use).",
        command,
    )


def test_firewall_check_fails_only_when_blocked() -> None:
    assert [
        check_firewall(FirewallVerdict(answer, "Says.", "do")).is_ok
        for answer in ("open", "unknown", "shut")
    ] == [True, True, False]  # type: ignore[arg-type]


def test_unreachable_neighbours_are_reported() -> None:
    assert check_neighbours({}, MemberTable()).is_ok
    assert (
        check_neighbours({("10.0.0.1", 1): Outcome.ANSWERED}, MemberTable()).says
        == "Peers discovered: 1. All accept connections."
    )
    outcomes = {("10.0.0.1", 1): Outcome.ANSWERED, ("10.0.0.2", 2): Outcome.UNREACHABLE}
    check = check_neighbours(outcomes, MemberTable())
    assert not check.is_ok
    assert check.says.startswith("Cannot connect to 1 of 2 discovered peers (10.0.0.2:2).")


def test_full_run_has_message_per_check_and_fix_per_failure(tmp_path: Path) -> None:
    home = tmp_path / "home"
    home.mkdir(0o700)
    checks = asyncio.run(
        run_checks(home, 0, ["127.0.0.1"], validity=(0, 2**33), tag="0" * 16, run=lambda argv: None)
    )
    assert [check.name for check in checks if not check.name.startswith("interface")] == [
        "python", "libraries", "folder", "disk", "clock", "port", "multicast 127.0.0.1", "firewall",
        "neighbours",
    ]  # fmt: skip
    assert all(check.says.endswith((".", ":")) for check in checks)
    assert all(check.next for check in checks if not check.is_ok)


def test_neighbours_are_probed_over_tcp(monkeypatch: pytest.MonkeyPatch) -> None:
    from peer.discovery.mdns import Discovery

    async def work() -> tuple[object, object]:
        server = await asyncio.start_server(lambda reader, writer: writer.close(), "127.0.0.1", 0)
        port = server.sockets[0].getsockname()[1]
        with socket.socket() as refusing:
            # A bound socket that does not listen refuses connections.
            refusing.bind(("127.0.0.1", 0))
            tag = os.urandom(8).hex()
            announcers = [
                Discovery(tag, number, lambda address: None, ["lo"])
                for number in (port, refusing.getsockname()[1])
            ]
            for announcer in announcers:
                await announcer.start()
            seen = await probe_neighbours(tag, ["127.0.0.1"])
            silent = [address for address in seen if seen[address] is not Outcome.ANSWERED]
            for announcer in announcers:
                await announcer.stop()
            server.close()
            assert set(seen) == {("127.0.0.1", port), ("127.0.0.1", refusing.getsockname()[1])}
            assert silent == [("127.0.0.1", refusing.getsockname()[1])]
        return seen, silent

    asyncio.run(work())


def test_doctor_imports_without_numpy_or_sklearn() -> None:
    code = "import sys; sys.modules['numpy'] = sys.modules['sklearn'] = None; import peer.doctor.checks, peer.discovery.mdns"
    subprocess.run([sys.executable, "-c", code], check=True, cwd=Path(__file__).parents[3])


def test_incomplete_checks_are_not_shown_as_passed():
    checks = [
        check_firewall(
            FirewallVerdict("unknown", "Only root can read the rules.", "sudo nft list ruleset")
        ),
        check_libraries([], lambda name: None),
        check_neighbours({("10.0.0.1", 1): Outcome.NOT_TRIED}, MemberTable()),
    ]
    lines = _format_checks(CommandOutput(GlobalOptions(is_plain=True)), checks)
    assert lines[:2] == [
        "? firewall: Only root can read the rules.",
        "    next: sudo nft list ruleset",
    ]
    assert (
        lines[-1]
        == "No check failed, but these could not be completed: firewall, libraries, neighbours."
    )


@pytest.mark.parametrize(
    ("lan_error", "link_local_error", "used"),
    [
        (None, TimeoutError(), [True, False]),
        (None, None, [True, True]),
        (TimeoutError(), TimeoutError(), [True, True]),
    ],
)
def test_link_local_adapter_is_ignored_only_if_it_alone_fails(lan_error, link_local_error, used):
    lan = Interface("eth0", "eth0", 1, (ipaddress.ip_interface("192.168.1.2/24"),))
    link_local = Interface("eth1", "eth1", 2, (ipaddress.ip_interface("169.254.3.4/16"),))
    errors = {"192.168.1.2": lan_error, "169.254.3.4": link_local_error}
    choices = ignore_unplugged_adapters(choose_interfaces([lan, link_local], "auto"), errors)
    assert [choice.is_used for choice in choices] == used
