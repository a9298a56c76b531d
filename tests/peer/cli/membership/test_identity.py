from __future__ import annotations

import os
import signal
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from peer.cli.system.start import has_exited
from peer.local_api.api_client import Control

Run = Callable[..., Any]


@pytest.mark.slow
def test_move_stops_daemon_and_preserves_identity(chinwag: Run, home: Path, tmp_path: Path) -> None:
    assert chinwag("init", "--name", "kitchen-pi").code == 0
    config = (home / "config.toml").read_text()
    (home / "config.toml").write_text(
        config.replace("[peer]\n", '[peer]\nport = 0\ninterfaces = ["127.0.0.1"]\n')
    )
    started = chinwag("start", "--background", "--json").json
    before = chinwag("status", "--json").json
    left = chinwag("identity", "move", "--to", str(tmp_path / "stick"))
    assert left.code == 0, left.err
    assert has_exited(started["pid"])
    assert "next: chinwag identity move --from FOLDER" in left.out
    assert (
        chinwag("start").err
        == f"There is no peer in {home} yet. To use another folder, name it with --home or CHINWAG_HOME.\nnext: chinwag init\n"
    )

    new = ("--home", str(tmp_path / "new"))
    assert (
        chinwag(*new, "identity", "move", "--from", str(tmp_path / "stick"), "--json").json["peer"]
        == before["peer"]
    )
    assert chinwag(*new, "start", "--background").code == 0
    after = chinwag(*new, "status", "--json").json
    os.kill(Control.of(tmp_path / "new").pid, signal.SIGTERM)
    assert [after[key] for key in ("peer", "network", "name")] == [
        before[key] for key in ("peer", "network", "name")
    ]


def test_move_requires_exactly_one_direction(chinwag: Run, tmp_path: Path) -> None:
    for words in ((), ("--to", str(tmp_path / "a"), "--from", str(tmp_path))):
        ran = chinwag("identity", "move", *words)
        assert (
            ran.code,
            "--to FOLDER on the old device, or --from FOLDER on the new one" in ran.err,
        ) == (2, True)
