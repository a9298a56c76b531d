"""Environment and connectivity checks for `chinwag doctor`.

Silent discovery failure is the most common complaint about peer-to-peer software, so every check
reports a sentence and every failed check suggests a next step.

The checks change nothing and avoid heavy imports, because they must run on a broken installation.
Most are pure functions of the observations that `run_checks` collects.
"""

from __future__ import annotations

import asyncio
import os
import re
import secrets
import shlex
import shutil
import sys
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from importlib import metadata
from pathlib import Path

from ..discovery.interfaces import (
    InterfaceChoice,
    InterfaceSetting,
    choose_interfaces,
    find_unknown_interfaces,
    list_local_addresses,
    list_multicast_sources,
    read_interfaces,
)
from ..home.phone_files import read_phone_port
from ..learning.model_plugins import list_plugin_problems
from ..software_updates.installation import Installation, UpdateError
from ..text.clock_sync_advice import clock_sync_command
from ..text.formatting import format_duration
from ..text.user_messages import NO_PEER
from . import firewall
from .check_result import Check as Check
from .datasets import check_datasets
from .members import MemberTable, check_members
from .neighbours import check_neighbours, probe_neighbours
from .network import (
    check_interfaces,
    check_multicast,
    check_port,
    probe_multicast,
    try_port,
)

MIN_FREE_BYTES = 256 * 1024 * 1024
"""Required disk space, enough for the stored, incoming and partly written copies of the largest
model (64 MiB).
"""

MIN_PLAUSIBLE_TIME = datetime(2026, 1, 1, tzinfo=UTC).timestamp()
"""Earliest plausible Unix time. It predates this program, so a clock that reports less was never
set.
"""

MAX_PLAUSIBLE_TIME = datetime(2100, 1, 1, tzinfo=UTC).timestamp()

MIN_PYTHON = (3, 14)

DAY_S = 86_400


async def run_checks(
    home: Path,
    port: int,
    interfaces: InterfaceSetting = "auto",
    *,
    validity: tuple[int, int] | None = None,
    tag: str | None = None,
    daemon: int | None = None,
    members: MemberTable | None = None,
    uses_mdns: bool = True,
    run: firewall.CommandRunner = firewall.run_tool,
) -> list[Check]:
    """Run all diagnostic checks in dependency order.

    Parameters
    ----------
    home : Path
        The peer's home folder, which need not exist.
    port : int
        The configured TCP port.
    interfaces : "auto" or sequence of str
        The configured network interfaces.
    validity : (int, int), optional
        Start and end of the certificate's validity period, in Unix seconds.
    tag : str, optional
        The network's mDNS tag. Without it, the search for neighbours is skipped.
    daemon : int, optional
        Process id of the daemon running from `home`.
    members : MemberTable, optional
        That daemon's table of the other members.
    uses_mdns : bool
        If False, skip the multicast and neighbour checks.
    run : callable
        Runs the firewall tools.
    """
    try:
        available = read_interfaces()
    except OSError:
        available = []
    choices = choose_interfaces(available, interfaces)
    multicast_errors: dict[str, OSError | None] = {}
    if uses_mdns:
        addresses = [address for address in list_multicast_sources(choices) if ":" not in address]
        errors = await asyncio.gather(
            *(asyncio.to_thread(probe_multicast, address) for address in addresses)
        )
        multicast_errors = dict(zip(addresses, errors, strict=True))
    if interfaces == "auto":
        choices = ignore_unplugged_adapters(choices, multicast_errors)
    names = [choice.interface.name for choice in choices if choice.is_used]
    checks = [
        check_python(sys.version_info[:3]),
        check_libraries(_read_requirements(), _get_installed_version),
        *check_model_packages(),
        check_folder(home),
        check_disk_space(home),
        *check_datasets(home),
        check_clock(time.time(), validity),
        *check_interfaces(choices, find_unknown_interfaces(available, interfaces)),
        check_port(port, try_port(port), daemon),
    ]
    for address in list_multicast_sources(choices):
        if address in multicast_errors:
            checks.append(check_multicast(address, multicast_errors[address], port))
    verdict = await asyncio.to_thread(firewall.inspect_firewall, port or 8786, names, run)
    if verdict.next == firewall.ROOT_DOCTOR_COMMAND:
        # Root has another PATH and home folder. -B keeps root's bytecode files out of the user's
        # environment.
        command = ["sudo", sys.executable, "-B", "-m", "chinwag", "--home", str(home), "doctor"]
        verdict = replace(verdict, next=shlex.join(command))
    checks.append(check_firewall(verdict))
    if (phone_port := read_phone_port(home)) is not None:
        for_phones = await asyncio.to_thread(firewall.inspect_firewall, phone_port, names, run)
        checks.append(check_phones(phone_port, for_phones, verdict))
    if sys.platform == "darwin" and daemon is not None:
        message = "These checks use the permissions of this terminal. A service needs its own Local Network permission."
        checks.append(Check("permissions", True, message, "chinwag peers", is_verified=False))
    table = members or MemberTable()
    if uses_mdns and tag is not None and names:
        own_hosts = list_local_addresses(choices) if daemon is not None else ()
        outcomes = await probe_neighbours(tag, interfaces, {(host, port) for host in own_hosts})
        checks.append(check_neighbours(outcomes, table))
    checks += check_members(table)
    return checks + await check_brokers(home) + check_updates(home)


def ignore_unplugged_adapters(
    choices: Sequence[InterfaceChoice], multicast_errors: Mapping[str, OSError | None]
) -> list[InterfaceChoice]:
    """Mark adapters as unused if they have only link-local addresses and fail the multicast test
    that another adapter passes.

    Windows keeps a 169.254 address on a disconnected adapter. A direct cable has such an address
    too, but passes the test.
    """
    if None not in multicast_errors.values():
        return list(choices)
    result = []
    for choice in choices:
        is_link_local = all(network.is_link_local for network in choice.networks)
        has_failed = any(
            multicast_errors.get(str(network.ip)) is not None for network in choice.networks
        )
        if is_link_local and has_failed:
            result.append(
                InterfaceChoice(choice.interface, (), "ignored, because it appears to be unplugged")
            )
        else:
            result.append(choice)
    return result


def check_updates(home: Path) -> list[Check]:
    """Check that the newest known software release is valid and usable on this device, if the owner
    has enabled updates.
    """
    installation = Installation(home)
    try:
        if installation.load_trust() is None:
            return []
        from ..software_updates.status import PROBLEM_STATES, describe_updates

        status = describe_updates(installation)
    except UpdateError as error:
        return [Check("updates", False, error.sentence, error.next)]
    return [
        Check("updates", status["state"] not in PROBLEM_STATES, status["message"], status["next"])
    ]


async def check_brokers(home: Path) -> list[Check]:
    """Check that each configured MQTT broker delivers messages."""
    from ..home.config import ConfigError
    from ..home.mqtt_settings import load_brokers

    try:
        brokers = load_brokers(home)
    except ConfigError as error:
        return [Check("broker", False, error.sentence, error.next)]
    if not brokers:
        return []
    from ..relay.broker_probe import probe_broker

    errors = await asyncio.gather(*map(probe_broker, brokers))
    return [
        Check(
            "broker",
            reason is None,
            f"{broker.url} {'delivers messages' if reason is None else f'cannot be used: {reason}'}.",
            "see docs/guides/relay.md",
        )
        for broker, reason in zip(brokers, errors, strict=True)
    ]


# Checks


def check_python(version: tuple[int, int, int]) -> Check:
    """Check that the Python version is supported."""
    message = f"Python {'.'.join(map(str, version))}"
    if version < MIN_PYTHON:
        oldest = ".".join(map(str, MIN_PYTHON))
        return Check(
            "python",
            False,
            f"{message} is too old.",
            f"install Python {oldest} or newer, and Chinwag in it",
        )
    return Check("python", True, f"{message}.")


def check_libraries(requirements: Iterable[str], installed: Callable[[str], str | None]) -> Check:
    """Check installed versions against requirements such as "zeroconf>=0.150", skipping optional
    ones (those with a marker).
    """
    problems, count = [], 0
    for requirement in requirements:
        parts = re.fullmatch(r"([\w.-]+)\s*(.*)", requirement)
        if ";" in requirement or parts is None:
            continue
        count += 1
        version = installed(parts[1])
        minimum = re.search(r">=\s*([\d.]+)", parts[2])
        if version is None:
            problems.append(f"{parts[1]} is missing")
        elif minimum and _parse_version(version) < _parse_version(minimum[1]):
            problems.append(f"{parts[1]} {version} is older than {minimum[1]}")
    if problems:
        return Check(
            "libraries",
            False,
            f"{'; '.join(problems)}.",
            "install Chinwag again: see docs/guides/install.md",
        )
    if count == 0:
        return Check(
            "libraries",
            True,
            "Not installed as a package; libraries were not checked.",
            is_verified=False,
        )
    return Check("libraries", True, f"All {count} libraries are installed.")


def check_folder(home: Path) -> Check:
    """Check that the home folder exists, is writable and is private to its owner."""
    if not home.is_dir():
        return Check("folder", False, NO_PEER.format(home=home), "chinwag init")
    try:
        probe = home / f".doctor-{secrets.token_hex(4)}"
        probe.touch(0o600)
        probe.unlink()
    except OSError as error:
        program = "icacls" if sys.platform == "win32" else "ls -ld"
        return Check(
            "folder", False, f"{home} cannot be written ({error.strerror}).", f'{program} "{home}"'
        )
    if sys.platform == "win32":
        return Check(
            "folder",
            True,
            f"{home} is writable. Its access control list was not checked.",
            is_verified=False,
        )
    # A private folder protects its contents regardless of their permissions.
    inside = [
        home / "config.toml",
        home / "state.db",
        home / "identity",
        *sorted((home / "identity").glob("*")),
    ]
    if _is_readable_by_others(home):
        readable = [path for path in (home, *inside) if _is_readable_by_others(path)]
    else:
        readable = []
    if readable:
        names = ", ".join(str(path) for path in readable[:3])
        return Check(
            "folder", False, f"Others on this device can read {names}.", f'chmod -R go= "{home}"'
        )
    return Check("folder", True, f"{home} is writable and private.")


def check_disk_space(home: Path) -> Check:
    """Check the free disk space at `home` or its nearest existing ancestor."""
    folder = next((path for path in (home, *home.parents) if path.is_dir()), Path("/"))
    free = shutil.disk_usage(folder).free
    message = f"{free / 1e9:.1f} GB free at {folder}"
    if free < MIN_FREE_BYTES:
        return Check(
            "disk",
            False,
            f"{message}; {MIN_FREE_BYTES / 1e9:.1f} are needed.",
            f"free up space at {folder}, or move the peer with --home",
        )
    return Check("disk", True, f"{message}.")


def check_model_packages() -> list[Check]:
    """Return a failed check for each installed package whose model family cannot be used."""
    remedy = "repair or uninstall the package, then restart Chinwag"
    return [Check("models", False, problem, remedy) for problem in list_plugin_problems()]


def check_clock(
    now: float, validity: tuple[int, int] | None, platform: str = sys.platform
) -> Check:
    """Check that the system time is plausible and within the certificate's validity period."""
    remedy = clock_sync_command(platform)
    if not MIN_PLAUSIBLE_TIME <= now <= MAX_PLAUSIBLE_TIME:
        return Check(
            "clock", False, f"The clock shows the year {time.gmtime(now).tm_year}.", remedy
        )
    message = datetime.fromtimestamp(now, UTC).strftime("%Y-%m-%d %H:%M UTC")
    if validity is not None and now < validity[0]:
        behind = format_duration(validity[0] - now)
        return Check(
            "clock",
            False,
            f"It is {message}: {behind} before this peer's certificate becomes valid, so the clock is behind.",
            remedy,
        )
    if validity is not None and now > validity[1]:
        # This import is safe: loading the certificate already required it.
        from protocol.membership.identity import LAPSED_DAYS

        past = format_duration(now - validity[1])
        is_renewable = now <= validity[1] + LAPSED_DAYS * DAY_S
        renewed = (
            "start this peer and one that may invite: it renews the certificate when they connect"
        )
        remedy_if_right = (
            renewed if is_renewable else "get a new invite: chinwag join LINK --leave-network"
        )
        return Check(
            "clock",
            False,
            f"It is {message}: this peer's certificate expired {past} ago, or the clock is ahead.",
            f"{remedy}; if the time is right, {remedy_if_right}; if every device that may invite is lost: chinwag recover",
        )
    if validity is not None:
        message += (
            f", and the certificate is valid for another {format_duration(validity[1] - now)}"
        )
    return Check("clock", True, f"It is {message}.")


def check_firewall(verdict: firewall.FirewallVerdict) -> Check:
    """Convert the outcome of a firewall inspection to a diagnostic result, which fails only if
    peers are definitely blocked.
    """
    return Check(
        "firewall",
        verdict.answer != "shut",
        verdict.says,
        verdict.next,
        is_verified=verdict.answer != "unknown",
    )


def check_phones(
    port: int, for_phones: firewall.FirewallVerdict, for_peers: firewall.FirewallVerdict
) -> Check:
    """Report that access from phones is on, and whether the firewall blocks their port."""
    message = f"Access from phones is on, at port {port}."
    # An obstacle that does not depend on the port, such as blocked mDNS, is reported only once.
    is_reported = for_phones.answer == "shut" and for_phones.says == for_peers.says
    if for_phones.answer == "open" or is_reported:
        return Check("phones", True, message)
    check = replace(check_firewall(for_phones), name="phones", says=f"{message} {for_phones.says}")
    if check.next == firewall.ROOT_DOCTOR_COMMAND:
        return replace(check, next=for_peers.next)
    return check


# System probes


def _is_readable_by_others(path: Path) -> bool:
    try:
        return os.name == "posix" and bool(path.stat().st_mode & 0o077)
    except OSError:
        return False


def _read_requirements() -> list[str]:
    try:
        return metadata.requires("chinwag") or []
    except metadata.PackageNotFoundError:
        return []


def _get_installed_version(name: str) -> str | None:
    try:
        return metadata.version(name)
    except metadata.PackageNotFoundError:
        return None


def _parse_version(version: str) -> tuple[int, ...]:
    return tuple(int(number) for number in re.findall(r"\d+", version)[:3])
