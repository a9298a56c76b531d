from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click
import pytest

from peer.cli.root_command import COMMANDS, Root, discard_unwritable_output

ROOT = Path(__file__).parents[3]


def run(*words: str, home: Path, **more: Any) -> subprocess.CompletedProcess[str]:
    environment = os.environ | {
        "CHINWAG_HOME": str(home),
        "PYTHONPATH": str(ROOT),
        "PYTHONUTF8": "1",
    }
    return subprocess.run(
        [sys.executable, "-m", "peer.cli", *words],
        capture_output=True,
        text=True,
        env=environment,
        check=False,
        **more,
    )


def test_no_arguments_prints_help(chinwag: Callable[..., Any]) -> None:
    assert chinwag().out == chinwag("--help").out


def test_complete_help_lists_every_command_and_examples(chinwag: Callable[..., Any]) -> None:
    ran = chinwag("--help-all")
    assert ran.code == 0
    assert all(name in ran.out for name in COMMANDS)
    assert ran.out.rstrip().count("\n  chinwag ") == 4


@pytest.mark.parametrize("name", COMMANDS)
def test_every_command_has_help(chinwag: Callable[..., Any], name: str) -> None:
    ran = chinwag(name, "--help")
    assert ran.code == 0
    assert "Usage: chinwag " + name in ran.out


def test_mistyped_command_suggests_closest_match(chinwag: Callable[..., Any]) -> None:
    ran = chinwag("statsu")
    assert (ran.code, ran.out) == (2, "")
    assert "did you mean 'status'?" in ran.err
    assert ran.err.count("\n") == 2


def test_global_options_work_before_or_after_command(
    chinwag: Callable[..., Any], daemon: Any
) -> None:
    daemon.respond("GET /peers", {"peers": []})
    before, after = chinwag("--json", "peers"), chinwag("peers", "--json")
    assert before.json == after.json == {"peers": []}


def test_home_option_works_after_command(chinwag: Callable[..., Any], tmp_path: Path) -> None:
    ran = chinwag("status", "--home", str(tmp_path / "other"))
    assert str(tmp_path / "other") in ran.err


@pytest.mark.parametrize(
    "words",
    [
        ("status", "--json"),
        ("--json", "status"),
        ("statsu", "--json"),
        ("status", "--bogus", "--json"),
    ],
)
def test_json_error_is_one_object_on_stdout(
    chinwag: Callable[..., Any], words: tuple[str, ...]
) -> None:
    ran = chinwag(*words)
    assert ran.err == ""
    assert set(ran.json) == {"error", "next", "exit"}
    assert ran.json["exit"] == ran.code != 0
    assert ran.out.count("\n") == 1


def test_version_is_printed_as_text_or_json(chinwag: Callable[..., Any]) -> None:
    assert chinwag("--version").out.startswith("chinwag ")
    assert chinwag("status", "--version", "--json").json["protocol"] == 1


def test_group_without_subcommand_prints_help(chinwag: Callable[..., Any]) -> None:
    ran = chinwag("task")
    assert ran.code == 0
    assert "\nOptions:\n" in ran.out


def test_broken_pipe_exits_quietly(tmp_path: Path) -> None:
    read, write = os.pipe()
    os.close(read)
    environment = os.environ | {"CHINWAG_HOME": str(tmp_path), "PYTHONPATH": str(ROOT)}
    with os.fdopen(write, "wb") as pipe:
        ran = subprocess.run(
            [sys.executable, "-m", "peer.cli", "--help"],
            stdout=pipe,
            stderr=subprocess.PIPE,
            env=environment,
            check=False,
        )
    assert ran.stderr == b""


def test_control_characters_in_peer_names_are_escaped(
    chinwag: Callable[..., Any], daemon: Any
) -> None:
    peer = {
        "id": "ab" * 32,
        "short": "AAAA-BBBB",
        "name": "evil\x1b[2J\x07",
        "addresses": [],
        "state": "live",
        "last_heard": None,
    }
    daemon.respond("GET /peers", {"peers": [peer | {"exchanges": 0, "tasks": []}]})
    ran = chinwag("peers")
    assert "evil" in ran.out
    assert "\x1b" not in ran.out
    assert "\x07" not in ran.out


def test_help_works_on_ascii_console(tmp_path: Path) -> None:
    environment = os.environ | {
        "CHINWAG_HOME": str(tmp_path),
        "PYTHONPATH": str(ROOT),
        "PYTHONIOENCODING": "ascii",
    }
    ran = subprocess.run(
        [sys.executable, "-m", "peer.cli", "demo", "--help"],
        capture_output=True,
        env=environment,
        check=False,
    )
    assert ran.returncode == 0


def test_json_error_includes_next_command(tmp_path: Path) -> None:
    ran = run("status", "--json", home=tmp_path)
    assert ran.returncode == 3
    assert json.loads(ran.stdout)["next"] == "chinwag init"


def test_every_command_accepts_yes_once():
    def check(command):
        context = click.Context(command)
        if isinstance(command, click.Group):
            for name in command.list_commands(context):
                check(command.get_command(context, name))
        else:
            assert (
                sum("--yes" in parameter.opts for parameter in command.get_params(context)) == 1
            ), command.name

    check(Root("chinwag"))


@pytest.mark.skipif(not Path("/dev/full").exists(), reason="needs a device that is always full")
def test_unwritable_output_is_discarded_beside_a_closed_stream(monkeypatch):
    with Path("/dev/full").open("w") as full, monkeypatch.context() as patch:
        patch.setattr(sys, "stdout", full)
        patch.setattr(sys, "stderr", None)
        full.write("The daemon has stopped.")
        discard_unwritable_output()
        assert os.path.samestat(os.fstat(full.fileno()), Path(os.devnull).stat())
