"""Evaluate nftables and iptables rules against a peer's first packet.

Chains are traversed in the kernel's order. Only the packet's protocol, port, connection state (new)
and interface are known. A rule that tests anything else, such as an address or a rate, counts as a
possible match. This module performs no I/O.
"""

from __future__ import annotations

import json
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Literal

MAX_JUMPS = 32
"""Maximum nesting depth of chains. The kernel allows 16."""

FilterOutcome = Literal["open", "shut", "unknown"]


@dataclass(frozen=True, slots=True)
class Packet:
    """The known attributes of the first inbound packet from a peer."""

    protocol: Literal["tcp", "udp"]
    port: int
    interfaces: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class Rule:
    """A firewall rule evaluated against one packet.

    `matches` is None if the rule tests an unknown attribute (address, rate, country). The action is
    either `verdict` ("accept", "drop" or "return") or a jump to `chain`.
    """

    matches: bool | None
    verdict: str | None
    chain: str | None = None
    is_goto: bool = False


def evaluate_chains(chains: Mapping[str, Sequence[Rule]], start: str, policy: str) -> FilterOutcome:
    """Traverse `chains` from `start` and return the packet's outcome, applying `policy` if no rule
    decides.

    A drop rule that only possibly matches is ignored, since such rules target specific offenders.
    An accept rule that possibly matches turns a final drop into "unknown".
    """
    may_pass = False

    def traverse(name: str, depth: int) -> str | None:
        nonlocal may_pass
        for rule in chains.get(name, ()) if depth < MAX_JUMPS else ():
            if rule.matches is False:
                continue
            outcome = rule.verdict if rule.chain is None else traverse(rule.chain, depth + 1)
            if rule.matches is None:
                may_pass = may_pass or outcome == "accept"
            elif outcome in ("accept", "drop"):
                return outcome
            elif outcome == "return" or rule.is_goto:
                return None
        return None

    outcome = traverse(start, 0) or policy
    return "open" if outcome == "accept" else "unknown" if may_pass else "shut"


def evaluate_nft(
    ruleset: str, packet: Packet, is_iptables_read: bool = False
) -> dict[str, FilterOutcome]:
    """Return the outcome of each nftables input base chain that does not definitely accept the
    packet.

    The packet must pass all base chains. `ruleset` is the output of `nft --json list ruleset`. If
    `is_iptables_read` is true, tables managed by iptables are skipped, because only iptables can
    display their rules.
    """
    try:
        objects = json.loads(ruleset)["nftables"]
    except ValueError, KeyError, TypeError:
        return {"the ruleset": "unknown"}
    tables: dict[tuple[str, str], dict[str, list[Any]]] = {}
    for rule in (o["rule"] for o in objects if "rule" in o):
        tables.setdefault((rule["family"], rule["table"]), {}).setdefault(rule["chain"], []).append(
            rule["expr"]
        )
    sets = {
        (o["set"]["family"], o["set"]["table"], "@" + o["set"]["name"]): o["set"].get("elem", [])
        for o in objects
        if "set" in o
    }
    outcomes: dict[str, FilterOutcome] = {}
    for base in (
        o["chain"]
        for o in objects
        if o.get("chain", {}).get("hook") == "input" and o["chain"].get("type") == "filter"
    ):
        rules = tables.get((base["family"], base["table"]), {})
        is_iptables = any(
            "xt" in expression for chain in rules.values() for rule in chain for expression in rule
        )
        if base["family"] not in ("ip", "inet") or (is_iptables and is_iptables_read):
            continue
        named = {
            name: elements
            for (family, table, name), elements in sets.items()
            if (family, table) == (base["family"], base["table"])
        }
        chains = {
            name: [_parse_nft_rule(rule, packet, named) for rule in chain]
            for name, chain in rules.items()
        }
        outcome = evaluate_chains(chains, base["name"], base.get("policy", "accept"))
        if outcome != "open":
            outcomes[f"{base['family']} {base['table']} {base['name']}"] = outcome
    return outcomes


def _parse_nft_rule(
    expressions: Sequence[Mapping[str, Any]], packet: Packet, sets: Mapping[str, list[Any]]
) -> Rule:
    matches: bool | None = True
    for expression in expressions:
        [(kind, body)] = expression.items()
        if kind in ("counter", "log", "comment", "mangle"):
            continue
        if (rule := _parse_nft_verdict(matches, kind, body)) is not None:
            return rule
        if kind == "vmap" and isinstance(body["data"], dict):
            for element, verdict in body["data"].get("set", []):
                key_matches = _match_nft_expression(
                    {"left": body["key"], "right": element}, packet, sets
                )
                [(action, target)] = verdict.items()
                if (
                    key_matches is not False
                    and (
                        rule := _parse_nft_verdict(
                            _ternary_and(matches, key_matches), action, target
                        )
                    )
                    is not None
                ):
                    return rule
            continue
        matches = _ternary_and(
            matches, _match_nft_expression(body, packet, sets) if kind == "match" else None
        )
    return Rule(matches, None)


def _parse_nft_verdict(matches: bool | None, kind: str, body: Any) -> Rule | None:
    if kind in ("accept", "drop", "return"):
        return Rule(matches, kind)
    if kind == "reject":
        return Rule(matches, "drop")
    return Rule(matches, None, body["target"], kind == "goto") if kind in ("jump", "goto") else None


def _match_nft_expression(
    body: Mapping[str, Any], packet: Packet, sets: Mapping[str, list[Any]]
) -> bool | None:
    left, right, operator = body["left"], body["right"], body.get("op", "==")
    selector: Mapping[str, Any] = left if isinstance(left, dict) else {}
    payload = selector.get("payload", {})
    meta = selector.get("meta", {})
    ct = selector.get("ct", {})
    is_match: bool | None = None
    if payload.get("field") == "dport":
        protocol = payload.get("protocol")
        is_match = protocol in (packet.protocol, "th") and _is_element(right, packet.port, sets)
        if protocol not in (packet.protocol, "th"):
            return False  # A rule for another protocol never matches, regardless of its operator.
    elif (
        payload.get("protocol") in ("tcp", "udp", "icmp", "icmpv6")
        and payload["protocol"] != packet.protocol
    ):
        return False
    elif meta.get("key") == "l4proto" or payload.get("field") in ("protocol", "nexthdr"):
        is_match = _is_element(right, packet.protocol, sets)
    elif ct.get("key") == "state":
        is_match = _is_element(right, "new", sets)
    elif meta.get("key") in ("iifname", "iif"):
        if packet.interfaces:
            is_match = any(_is_element(right, name, sets) for name in packet.interfaces)
        else:
            is_match = None
        if right == "lo":
            is_match = False
    elif meta.get("key") in ("nfproto", "protocol"):
        is_match = _is_element(right, "ipv4", sets) or _is_element(right, "ip", sets)
    if operator in ("==", "in") or is_match is None:
        return is_match
    if operator == "!=":
        return not is_match
    return None


def _is_element(right: Any, value: int | str, sets: Mapping[str, list[Any]]) -> bool:
    if isinstance(right, str) and right.startswith("@"):
        return any(_is_element(element, value, sets) for element in sets.get(right, []))
    if isinstance(right, list):
        return any(_is_element(element, value, sets) for element in right)
    if isinstance(right, dict):
        if "set" in right:
            return _is_element(right["set"], value, sets)
        if "range" in right and isinstance(value, int):
            low, high = right["range"]
            return bool(low <= value <= high)
        return "elem" in right and _is_element(right["elem"].get("val"), value, sets)
    if isinstance(right, str) and right.endswith("*"):
        return str(value).startswith(right[:-1])
    return bool(right == value)


def evaluate_iptables(tables: str, packet: Packet) -> FilterOutcome:
    """Evaluate the output of `iptables -S` and return the packet's outcome in the INPUT chain."""
    chains: dict[str, list[Rule]] = {}
    policy = "accept"
    for line in tables.splitlines():
        tokens = shlex.split(line)
        if tokens[:2] == ["-P", "INPUT"]:
            policy = "accept" if tokens[2] == "ACCEPT" else "drop"
        elif tokens[:1] == ["-A"]:
            chains.setdefault(tokens[1], []).append(_parse_iptables_rule(tokens[2:], packet))
    return evaluate_chains(chains, "INPUT", policy)


KNOWN_MODULES = ("tcp", "udp", "multiport", "conntrack", "state", "comment")
"""The iptables match modules whose options are parsed. Any other module counts as a possible
match.
"""


def _parse_iptables_rule(tokens: Sequence[str], packet: Packet) -> Rule:
    matches: bool | None = True
    options: list[tuple[bool, str, list[str]]] = []
    is_negated = False
    for token in tokens:
        if token == "!":
            is_negated = True
        elif token.startswith("-"):
            options.append((is_negated, token, []))
            is_negated = False
        elif options:
            options[-1][2].append(token)
    for is_not, option, values in options:
        value = values[0] if values else ""
        if option in ("-j", "-g"):
            verdict = {
                "ACCEPT": "accept",
                "DROP": "drop",
                "REJECT": "drop",
                "RETURN": "return",
            }.get(value)
            return Rule(
                matches, verdict, None if verdict or value == "LOG" else value, option == "-g"
            )
        is_match: bool | None = None
        if option == "-p":
            is_match = value in (packet.protocol, "all")
        elif option in ("--dport", "--dports"):
            is_match = contains_port(value, packet.port)
        elif option in ("--ctstate", "--state"):
            is_match = "NEW" in value.split(",")
        elif option == "-i":
            matching = (
                name.startswith(value[:-1]) if value.endswith("+") else name == value
                for name in packet.interfaces
            )
            is_match = any(matching) if packet.interfaces or value == "lo" else None
        elif option == "-m":
            is_match = True if value in KNOWN_MODULES else None
        elif option == "--comment":
            is_match = True
        matches = _ternary_and(
            matches, is_match if not is_not or is_match is None else not is_match
        )
    return Rule(matches, None)


def _ternary_and(one: bool | None, other: bool | None) -> bool | None:
    """Compute a three-valued AND, in which None means unknown."""
    if one is False or other is False:
        return False
    return None if one is None or other is None else True


def contains_port(ports: str, port: int) -> bool:
    """Return whether a port list such as "22,80,8000:9000" contains `port`."""
    ranges = [part.partition(":") for part in ports.split(",") if part]
    return any(
        int(low) <= port <= int(high or low)
        for low, _, high in ranges
        if low.isdigit() and (high or low).isdigit()
    )
