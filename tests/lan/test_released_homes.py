"""Tests that home folders written by earlier releases (see tests/promises/make.py) produce the same
output with the current code.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from hashlib import sha256
from pathlib import Path
from typing import Any

import pytest

from protocol.membership.joining import read_link
from scenarios.lan import Lan
from scenarios.testbed.devices import Device
from tests.promises import homes
from tests.promises.promised import RELEASES

pytestmark = pytest.mark.timeout(300)


@pytest.mark.parametrize("name", homes.DEVICES)
@pytest.mark.parametrize("release", RELEASES)
def test_released_home_loads_without_loss(
    lan: Callable[[int], Lan], tmp_path: Path, release: str, name: str
) -> None:
    folder = homes.unpack(release, tmp_path)
    told = json.loads((folder / "told.json").read_text())
    device = Device(homes.HostAt(lan(1).hosts[0], told["at"]), folder / name)
    assert (
        list(
            homes.find_regressions(
                correct_legacy_output(told[name]), homes.inspect_home(device, folder, told["at"])
            )
        )
        == []
    )
    if name == "north":
        invite = sha256(read_link((folder / "invite.txt").read_text()).token).digest()
        assert invite in device.saved().invites, "the invite that was open is not any more"


def correct_legacy_output(told: dict[str, Any]) -> dict[str, Any]:
    """Correct the recorded output for two bugs in 0.1.0. It reported revoked members as quiet after
    a restart, and a model as settled after fewer than half of its exchanges.
    """
    told["status"]["tasks"]["mould-steps"]["is_settled"] = False
    peers = told["peers"]["peers"]
    if revoked := peers.pop("east", None):
        peers[revoked["short"]] = revoked | {
            "name": revoked["short"],
            "state": "revoked",
            "tasks": [],
        }
        told["status"]["known_peers"] -= 1
    return told
