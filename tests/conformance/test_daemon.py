"""Tests that run the full conformance kit against the reference daemon in every role."""

from __future__ import annotations

import os
import sys
import time
from pathlib import Path

import pytest

from peer.client import subprocesses
from peer.home.mqtt_settings import parse_broker_url, save_brokers
from protocol.conformance.broker import BrokerConnector
from protocol.conformance.case import PROFILES, Role
from protocol.conformance.cases import cases
from protocol.conformance.fixtures import Kit
from protocol.conformance.runner import CaseOutcome, run, select_cases
from protocol.conformance.transports import JoinerLauncher, ListeningConnector, TcpConnector

from ..peer.relay.mosquitto import Mosquitto
from .saved_runs import save_run
from .target import Daemon, make_target_home

RELAYED_SECTIONS = ("3.3", "5.2")
"""Listener sections that are also run through the relay: the handshake and exchange proposals."""


def prepare_kit(folder: Path) -> Kit:
    kit = Kit(int(time.time()), os.urandom(16))
    for name, content in kit.files().items():
        (folder / name).write_bytes(content)
    return kit


def list_failures(outcomes: list[CaseOutcome]) -> list[str]:
    return [f"{o.case.id} {o.case.name}: {o.behaviour.value} {o.ending.value} {o.says}" for o in outcomes if not o.is_passed]


CROWDED_SECTIONS = (("5.9",), ("5.10",), ("5.11", "20"))
"""Sections whose cases add many members and tasks. Each group gets a new daemon.

Together the cases bring over 600 members, but a daemon keeps 512 records and ignores further ones until it can evict one. A case that
waits for its record to be forwarded then times out. The cases also accept about 80 tasks, and the core visits each one after every event.
"""


def run_against_new_daemon(folder, picked):
    folder.mkdir()
    kit = prepare_kit(folder)
    with Daemon(make_target_home(folder, folder / "home")) as daemon:
        kit.invites, kit.owner = daemon.invite, daemon.owner
        return list(run(picked, kit, TcpConnector("127.0.0.1", daemon.port), timeout_s=5.0, is_strict=True))


@pytest.mark.timeout(1800)
def test_daemon_conforms_as_listener(tmp_path: Path) -> None:
    picked = select_cases(cases(), PROFILES, Role.LISTENER)
    batches = [select_cases(picked, PROFILES, Role.LISTENER, sections) for sections in CROWDED_SECTIONS]
    crowded_ids = {case.id for batch in batches for case in batch}
    batches.append([case for case in picked if case.id not in crowded_ids])
    outcomes = []
    for number, batch in enumerate(batches):
        outcomes += run_against_new_daemon(tmp_path / f"daemon{number}", batch)
    assert len(outcomes) == len(picked) > 250
    save_run(outcomes, "Python")
    assert list_failures(outcomes) == []


def test_daemon_conforms_as_dialer(tmp_path: Path) -> None:
    kit = prepare_kit(tmp_path)
    picked = select_cases(cases(), PROFILES, Role.DIALER)
    connector = ListeningConnector.bind("127.0.0.1", 0, len(picked), 60.0)
    with Daemon(make_target_home(tmp_path, tmp_path / "home", static=tuple(connector.addresses))):
        outcomes = list(run(picked, kit, connector, timeout_s=5.0, is_strict=True))
    assert outcomes
    save_run(outcomes, "Python")
    assert list_failures(outcomes) == []


def test_daemon_conforms_through_relay(tmp_path: Path) -> None:
    kit, broker = prepare_kit(tmp_path), Mosquitto(tmp_path)
    home = make_target_home(tmp_path, tmp_path / "home")
    save_brokers(home.path, (parse_broker_url(broker.url),))
    connector = BrokerConnector(broker.url, kit.founder.network, kit.target.peer)
    try:
        with Daemon(home) as daemon:
            daemon.wait_for_broker()
            kit.invites, kit.owner = daemon.invite, daemon.owner
            outcomes = list(run(select_cases(cases(), PROFILES, Role.RELAYED), kit, connector, timeout_s=5.0, is_strict=True))
            others = list(
                run(select_cases(cases(), PROFILES, Role.LISTENER, RELAYED_SECTIONS), kit, connector, timeout_s=5.0, is_strict=True)
            )
    finally:
        broker.kill()
    assert len(outcomes) >= 10
    assert len(others) > 15
    save_run(outcomes, "Python")
    assert list_failures(outcomes + others) == []


def test_daemon_conforms_as_joiner(tmp_path: Path) -> None:
    kit, joiner = prepare_kit(tmp_path), Path(__file__).with_name("joiner.py")
    connector = JoinerLauncher([sys.executable, str(joiner)], environment=subprocesses.environment())
    try:
        outcomes = list(run(select_cases(cases(), PROFILES, Role.JOINER), kit, connector, timeout_s=5.0, is_strict=True))
    finally:
        connector.close()
    assert outcomes
    save_run(outcomes, "Python")
    assert list_failures(outcomes) == []
