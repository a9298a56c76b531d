"""Interoperability tests between daemons of earlier releases and the current code."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from peer import __version__
from peer.core.overlay.reputation import OFFENSIVE
from peer.text.errors import Exit
from protocol.connection import close_name
from scenarios.lan import Lan
from scenarios.testbed.devices import WAIT_TIMEOUT_S, Device, until
from tests.promises.homes import find_regressions, run_predict, write_rows
from tests.promises.release import PREVIOUS, VERSIONS, ReleasedHost, install, install_previous

TASKS = {
    "mould": ("--model", "lda", "--evaluate"),
    "mould-steps": ("--model", "logistic", "--alpha", "0.01"),
}
"""One closed-form and one gradient-trained task, which together cover every part of task state
except cluster centres.
"""

ENOUGH_EXCHANGES = 10
"""Number of weight exchanges after which two devices agree up to quantization error."""

AGREEMENT = 1e-3
"""Tolerance for predicted probabilities once the averages have converged."""

OFFENCES = {close_name(code) for code in OFFENSIVE} | {"banned"}
"""Keys of the daemon's `refused` counters that indicate a protocol violation by a neighbour."""

pytestmark = pytest.mark.timeout(300)


@pytest.mark.parametrize("founder", ["the release", "today's"])
def test_released_and_current_peers_converge(
    lan: Callable[[int], Lan], tmp_path: Path, founder: str
) -> None:
    one, other = lan(2).hosts
    old, new = (
        Device(ReleasedHost(one, install_previous(tmp_path / "code")), tmp_path / "old"),
        Device(other, tmp_path / "new"),
    )
    first, second = (old, new) if founder == "the release" else (new, old)
    start_pair(first, second)
    assert (old.status()["version"], new.status()["version"]) == (VERSIONS[PREVIOUS], __version__)
    for task, options in TASKS.items():
        first.chinwag("task", "new", task, *options, "--yes")
        until(lambda task=task: task in tasks(second), second.read_log_tail, every_s=0.3)
        second.chinwag("task", "accept", task, "--yes")
        new.chinwag("model", "use", task, "shared")  # The release serves that by default.
    for device in (first, second):
        until(
            lambda device=device: has_learned(device),
            device.status,
            every_s=0.5,
            patience_s=2 * WAIT_TIMEOUT_S,
        )

    trial = write_rows(tmp_path / "trial.csv", 2)
    assert (
        list(
            find_regressions(
                *(run_predict(device, trial, "--task", "mould") for device in (old, new)),
                apart=AGREEMENT,
            )
        )
        == []
    )
    assert [OFFENCES & set(device.status()["refused"]) for device in (old, new)] == [set(), set()]


def test_first_release_is_refused_and_named(lan: Callable[[int], Lan], tmp_path: Path) -> None:
    one, other = lan(2).hosts
    old = Device(ReleasedHost(one, install("99f5693", tmp_path / "code")), tmp_path / "old")
    new = Device(other, tmp_path / "new")
    start_pair(new, old)
    until(lambda: any(member["lacks"] for member in new.status()["members"]), new.status)
    assert new.status()["live_peers"] == 0
    assert "until its software is updated" in new.chinwag("status").out
    assert "until its software is updated" in new.chinwag("doctor", code=None).out
    assert "is refused, because its software" in new.chinwag("peers").out


def test_daemon_of_the_previous_release_needs_a_restart_except_to_withdraw(
    lan: Callable[[int], Lan], tmp_path: Path
) -> None:
    one, other = lan(2).hosts
    old = Device(ReleasedHost(one, install_previous(tmp_path / "code")), tmp_path / "old")
    partner = Device(other, tmp_path / "new")
    start_pair(old, partner)
    old.chinwag("task", "new", "mould", "--model", "lda", "--yes")
    old.chinwag("allow", "new", "--yes")
    upgraded = Device(one, old.home)

    refused = upgraded.chinwag("task", "new", "other", "--yes", code=Exit.VERSION)
    assert "needs a restart" in refused.err
    assert "needs a restart" in upgraded.chinwag("status").out
    upgraded.chinwag("disallow", "new")
    upgraded.chinwag("leave", "mould", "--yes")
    upgraded.chinwag("pause")
    upgraded.chinwag("revoke", "new", "--yes")
    assert tasks(old)["mould"]["state"] == "left"
    upgraded.chinwag("stop")


def start_pair(first: Device, second: Device) -> None:
    """Start two devices with their own datasets and join the second to the network of the first."""
    for number, device in enumerate((first, second)):
        rows = write_rows(device.home.with_suffix(".csv"), number)
        device.chinwag("init", "--data", str(rows), "--target", "mould", "--name", device.home.name)
        device.set(period_s=0.1)
        device.start()
    for device in (first, second):
        device.wait_until_up()
    second.chinwag("join", first.chinwag("invite", "--json").json["link"])


def tasks(device: Device) -> dict[str, dict[str, Any]]:
    return {task["name"]: task for task in device.status()["tasks"]}


def has_learned(device: Device) -> bool:
    """Return True if the device has converged over both peers and completed enough weight
    exchanges.
    """
    found = tasks(device)
    agree = all(found[name]["is_settled"] and found[name]["peers"] == 2 for name in TASKS)
    return agree and found["mould-steps"]["exchanges"] >= ENOUGH_EXCHANGES
