"""Tests that a message keeps its values on the way from the trainer to each interface."""

import asyncio
import json
import re
from pathlib import Path

import pytest

import peer.web
from peer.daemon.trainer_pipe import LENGTHS, pack, unpack
from peer.local_api.api_client import parse_error_response
from peer.status.controls import describe_step
from peer.tabular.preview import inspect_source
from peer.text.errors import ControlError, Exit
from peer.text.user_messages import UserMessage, add_hint, suggest_options
from peer.web.auth import build_error_response


def send_response(response, headers):
    events = []

    async def send(event):
        events.append(event)

    asyncio.run(response({"type": "http", "headers": headers}, None, send))
    return events[-1]["body"]


def test_error_reaches_programs_and_the_page_in_their_own_wordings():
    sentence = add_hint("There are two sheets.", "See chinwag data check.", cause="sheets")
    step = suggest_options("add --sheet NAME", "choose a sheet", "sheet")
    header, _ = unpack(pack({"error": sentence, "facts": {"next": step}}, {})[LENGTHS.size :], b"")
    error = ControlError(header["error"], header["facts"]["next"], Exit.SCHEMA)

    received = parse_error_response(422, send_response(build_error_response(error), []))
    assert (received.sentence, received.sentence.cause, received.next) == (sentence, "sheets", step)
    shown = json.loads(send_response(build_error_response(error), [(b"x-chinwag", b"key")]))
    assert (shown["error"], shown["action"]["control"], shown["action"]["options"]) == (
        sentence.plain,
        step.plain,
        ["sheet"],
    )


def test_password_is_removed_from_every_field():
    url = "postgresql://ada:secret@nas/db"
    error = ControlError(UserMessage(f"No column {url}", column=url), None, Exit.USAGE)
    assert b"secret" not in build_error_response(error).body


@pytest.mark.parametrize(
    ("step", "has_control", "options"),
    [
        ("chinwag task accept start --data FILE", True, ["data"]),
        ("chinwag doctor", False, []),
        ("choose another name", True, []),
    ],
)
def test_only_a_command_without_a_control_is_left_to_the_terminal(step, has_control, options):
    action = describe_step(step)
    assert (action.control is not None, action.options) == (has_control, options)


@pytest.mark.parametrize("name", ["owner's rating", "x If it is: task new … --kind y"])
def test_column_name_cannot_confuse_the_choices_of_a_file(tmp_path, name):
    source = tmp_path / "rows.csv"
    source.write_text(
        f"size,{name}\n" + "".join(f"{row * 1.5},{row % 4}\n" for row in range(60)),
        encoding="utf-8",
    )
    profile = inspect_source(str(source), name, {"kinds": {}, "map": {}}, {})
    assert [choice["kinds"] for choice in profile["choices"]] == [{name: "number"}]


def test_page_takes_no_sentence_of_the_daemon_apart():
    parsing = re.compile(
        r"\b(next|why|message|note|warning)\??\.(startsWith|endsWith|includes|match|replace|split)\("
    )
    scripts = list(Path(peer.web.__file__).with_name("page").rglob("*.js"))
    assert scripts
    assert [
        script.name for script in scripts if parsing.search(script.read_text(encoding="utf-8"))
    ] == []
