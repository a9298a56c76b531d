"""Every mutant is found by the case that names its clause."""

from __future__ import annotations

import os
import re
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

import pytest

from peer.home.mqtt_settings import parse_broker_url, save_brokers
from protocol.conformance.broker import BrokerConnector
from protocol.conformance.case import PROFILES, Role
from protocol.conformance.cases import cases
from protocol.conformance.fixtures import Kit
from protocol.conformance.runner import run, select_cases
from protocol.conformance.transports import JoinerLauncher, ListeningConnector, TcpConnector
from protocol.conformance.verdicts import Behaviour

from ...peer.relay.mosquitto import Mosquitto
from ..target import Daemon, make_target_home
from .forked_daemon import ForkedDaemon, find_changed_function
from .table import MUTANTS, Mutant

ROOT = Path(__file__).parents[3]

JOINER = Path(__file__).parents[1] / "joiner.py"

CONCURRENCY = 4
"""Number of mutants to run in parallel. Cases spend most of their time waiting."""


def build_mutated_tree(mutant: Mutant, folder: Path) -> Path:
    """Build a source tree with the mutation applied. Other files and their bytecode are symlinked
    to avoid recompiling.
    """
    file, text = Path(mutant.file), (ROOT / mutant.file).read_text(encoding="utf-8")
    folder.mkdir()
    for package in {"protocol", "peer", "chinwag"} - {file.parts[0]}:
        (folder / package).symlink_to(ROOT / package)
    for place in [*file.parents][-2::-1]:  # from the package down to where the file lies
        own = {file.relative_to(place).parts[0]} | (
            {"__pycache__"} if place == file.parent else set()
        )
        _link(place, folder, lambda name, own=own: name not in own)
    if (ROOT / (cached := file.parent / "__pycache__")).exists():
        _link(cached, folder, lambda name: not name.startswith(f"{file.stem}."))
    (folder / file).write_text(text.replace(mutant.old, mutant.new), encoding="utf-8")
    return folder


def _link(place: Path, folder: Path, is_linked: Callable[[str], bool]) -> None:
    (folder / place).mkdir(parents=True)
    for found in (ROOT / place).iterdir():
        if is_linked(found.name):
            (folder / place / found.name).symlink_to(found)


@pytest.mark.timeout(3000)
def test_each_is_found_by_a_case_that_names_its_clause(tmp_path: Path) -> None:
    """The environment variable MUTANTS, a regular expression, selects mutants by name, and
    MUTANT_STEP thins them out.
    """
    chosen_mutants = [
        mutant for mutant in MUTANTS if re.fullmatch(os.environ.get("MUTANTS", ".*"), mutant.name)
    ]
    chosen_mutants = chosen_mutants[:: int(os.environ.get("MUTANT_STEP", "1"))]
    assert chosen_mutants, "MUTANTS must match the whole name of at least one mutant"
    with ThreadPoolExecutor(CONCURRENCY) as pool:
        found = pool.map(
            lambda mutant: is_caught(mutant, tmp_path / mutant.name, may_fork=True), chosen_mutants
        )
        survivors = [
            mutant.name for mutant, dead in zip(chosen_mutants, found, strict=True) if not dead
        ]
    # The parallel pass only saves time: a case can stop waiting before a slow mutant misbehaves. A
    # run on its own decides the rest.
    assert [
        m.name
        for m in chosen_mutants
        if m.name in survivors and not is_caught(m, tmp_path / f"{m.name}-again")
    ] == []


@pytest.mark.parametrize("role", ["listener", "dialer", "relayed"])
def test_harmless_change_survives_in_a_forked_daemon(role, tmp_path):
    """A daemon that failed its cases merely because it is forked would make every mutant look
    caught.
    """
    mutant = next(mutant for mutant in MUTANTS if mutant.role == role)
    harmless = replace(
        mutant,
        file="peer/core/node.py",
        old="actions += self._route(event, now)",
        new="actions.extend(self._route(event, now))",
    )
    assert find_changed_function(harmless)
    assert not is_caught(harmless, tmp_path / role, may_fork=True)


def start_daemon(mutant, home, tree, may_fork):
    # A dial that the kit leaves waiting times out, and the mutant would look caught.
    waits_for_rows = Role(mutant.role) is not Role.DIALER
    if may_fork and find_changed_function(mutant):
        return ForkedDaemon(home, tree, mutant, waits_for_rows=waits_for_rows)
    return Daemon(home, tree, waits_for_rows=waits_for_rows)


def is_caught(mutant: Mutant, folder: Path, may_fork: bool = False) -> bool:
    """Return True if a case for one of the mutant's clauses fails."""
    folder.mkdir()
    kit = Kit(int(time.time()), os.urandom(16))
    for name, content in kit.files().items():
        (folder / name).write_bytes(content)
    tree, role = build_mutated_tree(mutant, folder / "tree"), Role(mutant.role)
    scripted = [profile for profile in PROFILES if profile != "history"]
    picked = select_cases(cases(), scripted, role, mutant.clauses)
    if role is Role.JOINER:
        guest = JoinerLauncher(
            [sys.executable, str(JOINER)], environment=os.environ | {"PYTHONPATH": str(tree)}
        )
        try:
            return any(
                o.behaviour is Behaviour.FAILED
                for o in run(picked, kit, guest, timeout_s=5.0, is_strict=True)
            )
        finally:
            guest.close()
    if role is Role.RELAYED:
        broker, home = Mosquitto(folder), make_target_home(folder, folder / "home")
        save_brokers(home.path, (parse_broker_url(broker.url),))
        door = BrokerConnector(broker.url, kit.founder.network, kit.target.peer)
        try:
            with start_daemon(mutant, home, tree, may_fork) as daemon:
                daemon.wait_for_broker()
                return any(
                    o.behaviour is Behaviour.FAILED for o in run(picked, kit, door, is_strict=True)
                )
        finally:
            broker.kill()
    if role is Role.DIALER:
        awaited = ListeningConnector.bind("127.0.0.1", 0, len(picked), 20.0)
        home = make_target_home(folder, folder / "home", static=tuple(awaited.addresses))
        with start_daemon(mutant, home, tree, may_fork):
            return any(
                o.behaviour is Behaviour.FAILED for o in run(picked, kit, awaited, is_strict=True)
            )
    with start_daemon(mutant, make_target_home(folder, folder / "home"), tree, may_fork) as daemon:
        kit.invites, kit.owner = daemon.invite, daemon.owner
        return any(
            o.behaviour is Behaviour.FAILED
            for o in run(picked, kit, TcpConnector("127.0.0.1", daemon.port), is_strict=True)
        )
