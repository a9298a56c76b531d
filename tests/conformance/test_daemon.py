"""Tests that run the full conformance kit against the reference daemon in every role."""

from __future__ import annotations

import os
import subprocess
import time
from pathlib import Path

import pytest

from peer.cli.conformance_daemon import OwnDaemon, create_daemon
from peer.client import subprocesses
from peer.home.mqtt_settings import parse_broker_url, save_brokers
from protocol.conformance.broker import BrokerConnector
from protocol.conformance.case import PROFILES, Case, Role
from protocol.conformance.cases import cases
from protocol.conformance.fixtures import Kit
from protocol.conformance.managed_runs import ManagedRun
from protocol.conformance.runner import CaseOutcome, run, select_cases

from ..peer.relay.mosquitto import Mosquitto
from .saved_runs import check_all_levels, save_run
from .target import Daemon, make_target_home

RELAYED_SECTIONS = ("3.3", "5.2")
"""Listener sections that are also run through the relay: the handshake and exchange proposals."""

COSTLY_STEP = 20
"""The gate runs one in so many of the cases that take several seconds."""

SETTING_STEP = 24
"""The gate runs one in so many of the cases that vary a setting."""


def prepare_kit(folder: Path) -> Kit:
    kit = Kit(int(time.time()), os.urandom(16))
    for name, content in kit.files().items():
        (folder / name).write_bytes(content)
    return kit


def list_failures(outcomes: list[CaseOutcome]) -> list[str]:
    return [
        f"{o.case.id} {o.case.name}: {o.behaviour.value} {o.ending.value} {o.says}"
        for o in outcomes
        if not o.is_passed
    ]


@pytest.mark.timeout(1800)
def test_daemon_reaches_every_level_and_has_every_extension(tmp_path: Path) -> None:
    outcomes = check_all_levels(tmp_path, "Python")
    assert {outcome.case.id for outcome in outcomes} == {
        case.id for case in cases() if case.role is not Role.RELAYED
    }
    assert list_failures(outcomes) == []


def is_long(case: Case) -> bool:
    return case.profile == "history" or (case.role is Role.DIALER and case.is_slow)


def is_costly(case: Case) -> bool:
    """Return True if a case starts a process, or waits for a timeout or for silence."""
    starts_process = case.profile == "restart" or case.role in (Role.JOINER, Role.PARTICIPANT)
    return starts_process or case.is_slow or case.varies_setting


@pytest.mark.timeout(1800)
def test_daemon_passes_the_quick_cases_and_a_sample_of_the_others(tmp_path: Path) -> None:
    """The histories and the minute of failed dials are left to the full run."""
    direct = [case for case in cases() if case.role is not Role.RELAYED and not is_long(case)]
    costly = list(filter(is_costly, direct))
    sample = {
        case.id for case in [each for each in costly if not each.varies_setting][::COSTLY_STEP]
    }
    sample |= {case.id for case in [each for each in costly if each.varies_setting][::SETTING_STEP]}
    selected = [case for case in direct if case.id in sample or not is_costly(case)]
    managed = ManagedRun(OwnDaemon(), create_daemon, tmp_path, 20.0, jobs=3, is_strict=True)
    outcomes = list(managed.run(selected))
    save_run(outcomes, "Python", "sample")
    assert len(outcomes) == len(selected) > 1200
    assert list_failures(outcomes) == []


def test_first_group_aggregate_is_not_taken_for_the_whole_total(tmp_path: Path) -> None:
    """Run alone, this case meets a daemon that does not know yet that the network is split."""
    arguments = ["conformance", "check", "--extensions", "--only", "5.10.3/5"]
    command = subprocesses.command_line("chinwag", "--home", str(tmp_path), *arguments)
    done = subprocess.run(command, capture_output=True, text=True, env=subprocesses.environment())
    assert "1 passed, 0 failed" in done.stdout + done.stderr


def test_daemon_conforms_through_relay(tmp_path: Path) -> None:
    kit, broker = prepare_kit(tmp_path), Mosquitto(tmp_path)
    home = make_target_home(tmp_path, tmp_path / "home")
    save_brokers(home.path, (parse_broker_url(broker.url),))
    connector = BrokerConnector(broker.url, kit.founder.network, kit.target.peer)
    try:
        with Daemon(home) as daemon:
            daemon.wait_for_broker()
            kit.invites, kit.owner = daemon.invite, daemon.owner
            outcomes = list(
                run(
                    select_cases(cases(), PROFILES, Role.RELAYED),
                    kit,
                    connector,
                    timeout_s=5.0,
                    is_strict=True,
                )
            )
            others = list(
                run(
                    select_cases(cases(), PROFILES, Role.LISTENER, RELAYED_SECTIONS),
                    kit,
                    connector,
                    timeout_s=5.0,
                    is_strict=True,
                )
            )
    finally:
        broker.kill()
    assert len(outcomes) >= 10
    assert len(others) > 15
    save_run(outcomes, "Python", "relayed")
    assert list_failures(outcomes + others) == []
