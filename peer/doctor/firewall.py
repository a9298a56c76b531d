"""Detect whether the local firewall blocks peers, and suggest the command that allows them.

ufw, firewalld and the Windows and macOS firewalls are queried through their own tools. Otherwise,
the nftables or iptables rules are evaluated against a packet that a peer would send. Reading them
requires root; unreadable rules are reported as unknown.

This module changes nothing. Tools run through an injected `CommandRunner`, so tests can supply
their output as text.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass

from .netfilter import (
    FilterOutcome,
    Packet,
    Rule,
    contains_port,
    evaluate_chains,
    evaluate_iptables,
    evaluate_nft,
)

CommandRunner = Callable[[Sequence[str]], str | None]
"""A function that runs a command and returns its output, or None if the command is missing, fails
or is not permitted.
"""

RUN_TIMEOUT_S = 5.0
"""Timeout per firewall command. They normally finish in milliseconds, but firewalld blocks forever
if D-Bus hangs.
"""

MDNS_PORT = 5353
MAC_TOOL = "/usr/libexec/ApplicationFirewall/socketfilterfw"
UFW_SETTINGS = "/etc/ufw/ufw.conf"
ROOT_DOCTOR_COMMAND = "sudo chinwag doctor"

SYSTEM_TOOL_FOLDERS = ("/usr/local/sbin", "/usr/sbin", "/sbin")
"""Folders that hold the firewall tools. Debian leaves them out of an ordinary user's PATH."""

WINDOWS_RULES_KEY = (
    r"HKLM\SYSTEM\CurrentControlSet\Services\SharedAccess\Parameters\FirewallPolicy\FirewallRules"
)
"""The registry key of the local firewall rules. Unlike the output of netsh, its values are not
localized.
"""

WINDOWS_RULE_ADVICE = "To allow peers on the local subnet, run this as administrator (for peers elsewhere, give their range as remoteip):"


@dataclass(frozen=True, slots=True)
class FirewallVerdict:
    """Result of a firewall inspection. `says` is the message, and `next` is the command that allows
    peers, or None if they are allowed.
    """

    answer: FilterOutcome
    says: str
    next: str | None = None


def find_tool(name: str) -> str | None:
    """Return the path of a system tool, or None if it is not installed."""
    return shutil.which(name) or shutil.which(name, path=os.pathsep.join(SYSTEM_TOOL_FOLDERS))


def run_tool(argv: Sequence[str]) -> str | None:
    """Run a system command and return its standard output, or None on any failure."""
    program = find_tool(argv[0])
    if program is None:
        return None
    # The parsers expect English output.
    environment = os.environ | {"LC_ALL": "C"}
    try:
        result = subprocess.run(
            [program, *argv[1:]],
            capture_output=True,
            timeout=RUN_TIMEOUT_S,
            env=environment,
            stdin=subprocess.DEVNULL,
        )
    except OSError, subprocess.SubprocessError:
        return None
    if result.returncode != 0:
        return None
    encoding = "oem" if sys.platform == "win32" else "utf-8"
    return result.stdout.decode(encoding, errors="replace")


def inspect_firewall(
    port: int,
    interfaces: Iterable[str],
    run: CommandRunner = run_tool,
    platform: str = sys.platform,
) -> FirewallVerdict:
    """Determine whether the firewall allows inbound TCP `port` and mDNS traffic on `interfaces`."""
    if platform == "win32":
        return inspect_windows(port, run)
    if platform == "darwin":
        return inspect_macos(sys.executable, run)
    return inspect_linux(port, frozenset(interfaces), run)


def inspect_linux(port: int, interfaces: frozenset[str], run: CommandRunner) -> FirewallVerdict:
    """Inspect ufw or firewalld if one is active, and otherwise the kernel's rules."""
    status = run(["ufw", "status", "verbose"])
    if status is not None and "inactive" not in status:
        return inspect_ufw(status, port, interfaces)
    if status is None and _ufw_is_enabled():
        return FirewallVerdict(
            "unknown",
            "ufw is enabled, but only root can read its rules. To allow peers, run:",
            ufw_command(port),
        )
    if (run(["firewall-cmd", "--state"]) or "").strip() == "running" and run(
        ["firewall-cmd", "--list-all"]
    ) is not None:
        return inspect_firewalld(port, interfaces, run)
    return inspect_netfilter(port, interfaces, run)


def inspect_netfilter(port: int, interfaces: frozenset[str], run: CommandRunner) -> FirewallVerdict:
    """Evaluate the nftables and iptables rules for the peer's TCP port and for mDNS."""
    ruleset = run(["nft", "--json", "list", "ruleset"])
    tables = run(["iptables", "-S"])
    if ruleset is None and tables is None:
        if find_tool("nft") is None and find_tool("iptables") is None:
            return FirewallVerdict("open", "No firewall is installed.")
        return FirewallVerdict(
            "unknown", "Only root can read the firewall's rules.", ROOT_DOCTOR_COMMAND
        )
    blocked, is_unsure, command = [], False, None
    for label, packet in (
        (f"TCP {port}", Packet("tcp", port, interfaces)),
        (f"UDP {MDNS_PORT}", Packet("udp", MDNS_PORT, interfaces)),
    ):
        if ruleset is not None:
            outcomes = evaluate_nft(ruleset, packet, is_iptables_read=tables is not None)
        else:
            outcomes = {}
        if tables is not None and evaluate_iptables(tables, packet) != "open":
            outcomes |= {"iptables": evaluate_iptables(tables, packet)}
        if "shut" in outcomes.values():
            blocked.append(label)
            chain = next(chain for chain, outcome in outcomes.items() if outcome == "shut")
            command = iptables_command(port) if chain == "iptables" else nft_command(port, chain)
        is_unsure = is_unsure or "unknown" in outcomes.values()
    if blocked:
        return FirewallVerdict(
            "shut", f"The kernel's firewall drops {' and '.join(blocked)}.", command
        )
    if is_unsure:
        return FirewallVerdict(
            "unknown",
            "The kernel's firewall allows some devices, but its rules could not be fully evaluated.",
        )
    return FirewallVerdict("open", "The kernel's firewall lets peers in.")


# Firewall-specific commands and parsers


def ufw_command(port: int) -> str:
    return f"sudo ufw allow {port}/tcp"


def firewalld_command(port: int, zone: str) -> str:
    add = f"--permanent --zone={zone} --add-port={port}/tcp --add-service=mdns"
    return f"sudo firewall-cmd {add} && sudo firewall-cmd --reload"


def nft_command(port: int, chain: str) -> str:
    return f"sudo nft insert rule {chain} tcp dport {port} accept && sudo nft insert rule {chain} udp dport {MDNS_PORT} accept"


def iptables_command(port: int) -> str:
    return f"sudo iptables -I INPUT -p tcp --dport {port} -j ACCEPT && sudo iptables -I INPUT -p udp --dport {MDNS_PORT} -j ACCEPT"


def windows_command(port: int) -> str:
    # The rule also applies on public networks, which Windows assumes of every new one, so it admits
    # the local subnet only.
    rule = (
        "netsh advfirewall firewall add rule name=Chinwag dir=in action=allow remoteip=localsubnet"
    )
    # Run through cmd, because the PowerShell bundled with Windows does not support "&&".
    return f'cmd /c "{rule} protocol=TCP localport={port} && {rule} protocol=UDP localport={MDNS_PORT}"'


def mac_command(program: str) -> str:
    return f'sudo {MAC_TOOL} --add "{program}" && sudo {MAC_TOOL} --unblockapp "{program}"'


def inspect_ufw(
    status: str, port: int, interfaces: frozenset[str] = frozenset()
) -> FirewallVerdict:
    """Evaluate the output of `ufw status verbose` for a TCP port.

    Each rule is one line: `8786/tcp on eth0  ALLOW IN  192.168.0.0/16  # comment`.
    mDNS is not checked, because ufw allows it in
    `before.rules`. The multicast probe detects a change to that default.
    """
    packet = Packet("tcp", port, interfaces)
    rules, sources = [], []
    for line in status.splitlines():
        rule = re.fullmatch(
            r"(.+?)\s+(ALLOW|LIMIT|DENY|REJECT)(?: (IN|OUT|FWD))?\s+(.+?)\s*(?:#.*)?", line
        )
        if rule is None or rule[3] in ("OUT", "FWD") or "(v6)" in rule[1]:
            continue
        matches = _match_ufw_rule(rule[1], rule[4], packet)
        is_allowed = rule[2] in ("ALLOW", "LIMIT")
        rules.append(Rule(matches, "accept" if is_allowed else "drop"))
        if matches is None and is_allowed:
            sources.append(rule[4])
    policy = (
        "accept" if re.search(r"^Default: allow \(incoming\)", status, re.MULTILINE) else "drop"
    )
    answer = evaluate_chains({"ufw": rules}, "ufw", policy)
    if answer == "unknown":
        return _make_restricted_verdict("ufw", sources, ufw_command(port))
    return _make_verdict("ufw", [] if answer == "open" else [f"TCP {port}"], ufw_command(port))


def _match_ufw_rule(to: str, source: str, packet: Packet) -> bool | None:
    """Return whether a ufw rule's To and From columns match the packet, or None if that depends on
    the sender's IP address.
    """
    # Parentheses hold an application name.
    to, _, interface = re.sub(r" \(.*\)", "", to).partition(" on ")
    ports, _, protocol = to.split()[-1].partition("/")  # A local address may precede the ports.
    protocols = {protocol, source.rpartition("/")[2]} & {"tcp", "udp"}
    if (interface and packet.interfaces and interface not in packet.interfaces) or protocols - {
        packet.protocol
    }:
        return False
    if ports != "Anywhere" and "." not in ports and not contains_port(ports, packet.port):
        return False
    return True if source.startswith("Anywhere") else None


def inspect_firewalld(port: int, interfaces: frozenset[str], run: CommandRunner) -> FirewallVerdict:
    """Inspect the firewalld zone of each interface, falling back to the default zone.

    Zones bound to source addresses take precedence, so they may allow some peers that the
    interface's zone blocks.
    """
    default = (run(["firewall-cmd", "--get-default-zone"]) or "public").strip()
    zones = {
        (run(["firewall-cmd", f"--get-zone-of-interface={name}"]) or default).strip()
        for name in interfaces
    } or {default}
    for zone in sorted(zones):
        blocked = _find_blocked_ports(run, zone, port)
        if blocked:
            active = run(["firewall-cmd", "--get-active-zones"]) or ""
            others = re.findall(
                r"^(\S+).*(?:\n\s+interfaces:.*)?\n\s+sources: (.+)", active, re.MULTILINE
            )
            sources = [
                addresses
                for other, addresses in others
                if not _find_blocked_ports(run, other, port)
            ]
            command = firewalld_command(port, zone)
            if sources:
                return _make_restricted_verdict("firewalld", sources, command)
            return _make_verdict(f"firewalld's zone {zone}", blocked, command)
    return _make_verdict("firewalld", [], None)


def _find_blocked_ports(run: CommandRunner, zone: str, port: int) -> list[str]:
    """Return the required ports, such as "TCP 8786", that a firewalld zone does not open."""
    text = run(["firewall-cmd", f"--zone={zone}", "--list-all"]) or ""
    lines = {
        name: value.split()
        for name, _, value in (line.strip().partition(":") for line in text.splitlines())
    }
    if lines.get("target") == ["ACCEPT"]:
        return []
    ports = [entry.partition("/") for entry in lines.get("ports", [])]
    return [
        f"{protocol.upper()} {required_port}"
        for required_port, protocol, service in (
            (port, "tcp", "chinwag"),
            (MDNS_PORT, "udp", "mdns"),
        )
        if service not in lines.get("services", [])
        and not any(
            contains_port(numbers.replace("-", ":"), required_port) and kind == protocol
            for numbers, _, kind in ports
        )
    ]


def inspect_windows(port: int, run: CommandRunner, program: str | None = None) -> FirewallVerdict:
    """Check the local rules of Windows Defender Firewall for `port` and for `program`, which
    defaults to this interpreter.

    Windows adds block rules for a program when its firewall prompt is cancelled, and they take
    precedence over allow rules.
    """
    if program is None:
        # The python.exe of a virtual environment is a launcher. The base interpreter opens the
        # sockets.
        program = getattr(sys, "_base_executable", sys.executable)
    listing = run(["reg", "query", WINDOWS_RULES_KEY])
    if listing is None:
        message = f"The rules of Windows Defender Firewall cannot be read. {WINDOWS_RULE_ADVICE}"
        return FirewallVerdict("unknown", message, windows_command(port))
    rules = _parse_windows_rules(listing)
    blocking = [rule for rule in rules if {"action=block", f"app={program.lower()}"} <= rule]
    if blocking:
        # A rule that names profiles applies only while the network has one of them, which is not
        # known here.
        profiles = [
            name
            for name in ("domain", "private", "public")
            if any(f"profile={name}" in rule for rule in blocking)
        ]
        scope = f" on {' and '.join(profiles)} networks" if profiles else ""
        message = f"Windows Defender Firewall has a rule that blocks {program}{scope}. To delete its rules, run this as administrator:"
        command = f'netsh advfirewall firewall delete rule name=all dir=in program="{program}"'
        return FirewallVerdict("unknown" if profiles else "shut", message, command)
    if any({"action=allow", "name=chinwag", f"lport={port}"} <= rule for rule in rules):
        return FirewallVerdict("open", "Windows Defender Firewall has a rule for Chinwag.")
    message = (
        f"Windows Defender Firewall has no rule for Chinwag on port {port}. {WINDOWS_RULE_ADVICE}"
    )
    return FirewallVerdict("unknown", message, windows_command(port))


def _parse_windows_rules(listing: str) -> list[set[str]]:
    """Return the lowercase fields of each active inbound rule, from lines such as
    `… v2.30|Action=Block|Active=TRUE|Dir=In|`.
    """
    rules = [set(line.lower().split("|")) for line in listing.splitlines()]
    return [rule for rule in rules if {"active=true", "dir=in"} <= rule]


def inspect_macos(program: str, run: CommandRunner) -> FirewallVerdict:
    """Check whether the macOS application firewall allows incoming connections to `program`."""
    state = run([MAC_TOOL, "--getglobalstate"])
    if state is None:
        return FirewallVerdict(
            "unknown",
            "The state of the macOS firewall cannot be read.",
            "System Settings → Network → Firewall",
        )
    if "State = 0" in state:
        return FirewallVerdict("open", "The macOS firewall is off.")
    if "State = 2" in state:
        return FirewallVerdict(
            "shut",
            "The macOS firewall blocks all incoming connections.",
            f"sudo {MAC_TOOL} --setblockall off",
        )
    if "permitted" in (run([MAC_TOOL, "--getappblocked", program]) or ""):
        return FirewallVerdict("open", "The macOS firewall lets peers in.")
    return FirewallVerdict(
        "shut",
        f"The macOS firewall blocks incoming connections to {program}.",
        mac_command(program),
    )


def _make_verdict(firewall: str, blocked: Sequence[str], command: str | None) -> FirewallVerdict:
    if not blocked:
        return FirewallVerdict("open", f"{firewall} lets peers in.")
    return FirewallVerdict("shut", f"{firewall} blocks {' and '.join(blocked)}.", command)


def _make_restricted_verdict(
    firewall: str, sources: Sequence[str], command: str
) -> FirewallVerdict:
    return FirewallVerdict(
        "unknown",
        f"{firewall} lets peers in from {' and '.join(sources)} only. To allow all peers, run:",
        command,
    )


def _ufw_is_enabled() -> bool:
    try:
        with open(UFW_SETTINGS, encoding="utf-8") as settings:
            return any(line.strip().lower() == "enabled=yes" for line in settings)
    except OSError:
        return False
