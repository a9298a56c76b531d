from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from peer.doctor import checks as doctor
from peer.doctor.checks import Check

Run = Callable[..., Any]


@pytest.fixture
def checks(monkeypatch: pytest.MonkeyPatch) -> list[Check]:
    """Stub `run_checks` to return this list, and record its arguments in `checks.asked`."""

    class Found(list[Check]):
        asked: dict[str, Any]

    found = Found([Check("python", True, "Python 3.13.")])

    async def run_checks(
        home: Path, port: int, interfaces: Any = "auto", **more: Any
    ) -> list[Check]:
        found.asked = {"port": port, "interfaces": interfaces} | more
        return list(found)

    monkeypatch.setattr(doctor, "run_checks", run_checks)
    return found


def test_passing_checks_exit_with_0(chinwag: Run, checks: Any) -> None:
    ran = chinwag("doctor")
    assert (ran.code, ran.out.splitlines()[0]) == (0, "✓ python: Python 3.13.")


def test_failed_check_shows_fix_and_exits_with_5(chinwag: Run, checks: Any) -> None:
    checks.append(Check("firewall", False, "It is shut.", "sudo ufw allow 8786/tcp"))
    ran = chinwag("doctor")
    assert ran.code == 5
    assert "✗ firewall: It is shut.\n    next: sudo ufw allow 8786/tcp\n" in ran.out
    assert chinwag("doctor", "--json").json["checks"][1]["next"] == "sudo ufw allow 8786/tcp"


def test_defaults_are_used_before_init(chinwag: Run, checks: Any) -> None:
    chinwag("doctor")
    assert checks.asked == {"port": 8786, "interfaces": "auto"}


def test_checks_receive_config_certificate_and_daemon(
    chinwag: Run, checks: Any, home: Path, daemon: Any, sample: Any
) -> None:
    (home / "identity").rmdir()
    chinwag("init")
    text = (home / "config.toml").read_text()
    (home / "config.toml").write_text(
        text.replace(
            "[peer]\n", '[peer]\nport = 0\ninterfaces = ["eth9"]\ndiscovery = ["static"]\n'
        )
    )
    daemon.respond("GET /status", sample.status(port=40_000, pid=77))
    chinwag("doctor")
    asked = checks.asked
    assert (asked["port"], asked["interfaces"], asked["daemon"], asked["uses_mdns"]) == (
        40_000,
        ("eth9",),
        77,
        False,
    )
    assert asked["validity"][1] - asked["validity"][0] > 86_400
    assert len(asked["tag"]) == 16


@pytest.mark.parametrize(("code", "n_failed"), [(8, 1), (3, 0)], ids=["hangs", "has stopped"])
def test_hanging_daemon_is_named_as_the_holder_of_its_port(
    chinwag: Run, checks: Any, daemon: Any, code: int, n_failed: int
) -> None:
    daemon.respond("GET /status", {"error": "No answer.", "next": None, "exit": code}, 503)
    found = chinwag("doctor", "--json").json["checks"]
    assert sum(check["name"] == "daemon" and not check["is_ok"] for check in found) == n_failed
    assert checks.asked.get("daemon") == (os.getpid() if n_failed else None)


def test_invalid_config_is_a_failed_check(chinwag: Run, checks: Any, home: Path) -> None:
    chinwag("init")
    (home / "config.toml").write_text("[peer]\nname = 5\n")
    ran = chinwag("doctor")
    assert ran.code == 5
    assert "✗ config:" in ran.out
