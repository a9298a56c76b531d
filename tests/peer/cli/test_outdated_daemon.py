"""Tests of commands beside a daemon whose installation has been upgraded."""

import pytest

from peer import __version__
from peer.daemon import device_warnings
from peer.daemon.device_warnings import UPGRADED, explain_internal_error
from peer.local_api.api_client import RESTART_COMMAND

VERSIONS = [("0.13.0", True), (__version__, False), ("90.0.0", False)]


@pytest.mark.parametrize(("version", "is_outdated"), VERSIONS)
def test_status_asks_to_restart_an_older_daemon(chinwag, daemon, sample, version, is_outdated):
    daemon.respond("GET /status", sample.status(version=version))
    ran = chinwag("status")
    assert ran.code == 0
    assert ("chinwag stop" in ran.out) is is_outdated


def test_status_asks_once_if_the_daemon_has_noticed_too(chinwag, daemon, sample):
    warnings = [UPGRADED._asdict()]
    daemon.respond("GET /status", sample.status(version="0.13.0", device_warnings=warnings))
    assert chinwag("status").out.count("chinwag stop") == 1


def test_daemon_blames_an_upgrade_only_after_its_files_have_changed(monkeypatch):
    assert explain_internal_error("A bug.").error == "A bug."
    monkeypatch.setattr(device_warnings, "_INSTALLED_AT", 0)
    assert explain_internal_error("A bug.").next == RESTART_COMMAND
