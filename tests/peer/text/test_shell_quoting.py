"""Suggested commands can be pasted into a POSIX shell, cmd.exe and PowerShell."""

import ast
import asyncio
import json
import logging
import re
import shlex
import sys
from pathlib import Path, PureWindowsPath

import click
import pytest
from hypothesis import given
from hypothesis import strategies as st

import chinwag
from peer.cli import root_command
from peer.daemon.logs import TextFormatter
from peer.terminal.output import CommandOutput, GlobalOptions
from peer.text.errors import ControlError, Exit
from peer.text.shell_quoting import (
    adapt_commands,
    adapt_message_fields,
    append_next_step,
    requote_for_windows,
)
from peer.web.auth import JsonResponse

ROOT = Path(__file__).parents[3]

POSIX_MESSAGE = (
    "The column 'a b' isn't here. Run: chinwag data map 'my task' 'a b=c', then accept it."
)
WINDOWS_MESSAGE = (
    """The column 'a b' isn't here. Run: chinwag data map "my task" "a b=c", then accept it."""
)

OPEN_COMMAND = re.compile(r"\bchinwag [a-z][\w<> -]* $")
"""Text that ends inside a command, where the next argument begins."""

RAW_VALUE = re.compile(r"(.*\.(name|url)|.*\['name'\]|path|folder|url|task|peer)")
"""Expressions whose values the user or another device has chosen."""


@pytest.fixture
def windows(monkeypatch):
    monkeypatch.setattr(sys, "platform", "win32")


@pytest.mark.parametrize(
    ("word", "expected"),
    [
        ("pumps", "pumps"),
        ("défauts", '"défauts"'),
        ("Ada's table", '"Ada\'s table"'),
        ("'quoted'", "\"'quoted'\""),
        ("a & b", '"a & b"'),
        ("", '""'),
        ("@home", '"@home"'),
        ("price ($)", '"price ($)"'),
        ("5% to 10%", '"5% to 10%"'),
        ("C:\\my data\\", '"C:\\my data\\\\"'),
        (r"\\nas\c$\meter.db", r'"\\nas\c$\meter.db"'),
        ("$(date)'s", "'$(date)''s'"),
        ("%PATH% x", "'%PATH% x'"),
    ],
)
def test_words_are_requoted_for_windows(word, expected):
    command = f"chinwag task accept {shlex.quote(word)}   if it's the owners' choice"
    assert (
        requote_for_windows(command)
        == f"chinwag task accept {expected}   if it's the owners' choice"
    )


@pytest.mark.parametrize(
    ("message", "expected"),
    [
        (POSIX_MESSAGE, WINDOWS_MESSAGE),
        ("Add --kind 'my column'=category.", 'Add --kind "my column=category".'),
        ("(with --drop a,'b c','d e')", '(with --drop "a,b c,d e")'),
        ("give --sample-weight ''", 'give "--sample-weight="'),
        ("\x1b[2mchinwag leave 'a b'\x1b[0m", '\x1b[2mchinwag leave "a b"\x1b[0m'),
        ("chinwag status\nIt reads 'a b' as text.", "chinwag status\nIt reads 'a b' as text."),
        (
            "chinwag ask describe --where \"sex == 'F' \"",
            "chinwag ask describe --where \"sex == 'F' \"",
        ),
    ],
)
def test_commands_inside_messages_are_requoted(windows, message, expected):
    assert adapt_commands(message) == expected


@given(st.lists(st.text("ab '\"$%\\=,.:&@", max_size=6), max_size=3))
def test_every_quoted_word_is_converted_exactly_once(words):
    converted = requote_for_windows(shlex.join(["chinwag", *words]))
    assert converted == " ".join(
        ["chinwag", *(requote_for_windows(shlex.quote(word)) for word in words)]
    )
    assert requote_for_windows(converted) == converted


def test_posix_quotes_stay_on_other_platforms(monkeypatch):
    monkeypatch.setattr(sys, "platform", "darwin")
    assert adapt_commands(POSIX_MESSAGE) == POSIX_MESSAGE


def test_data_in_json_is_not_requoted(windows):
    value = {"tasks": [{"name": POSIX_MESSAGE, "notes": [POSIX_MESSAGE], "next": None}]}
    assert adapt_message_fields(value) == {
        "tasks": [{"name": POSIX_MESSAGE, "notes": [WINDOWS_MESSAGE], "next": None}]
    }


def test_suggestion_quotes_home_for_windows(windows):
    options = GlobalOptions(home=PureWindowsPath(r"peers\one"))
    assert (
        options.add_home_option("chinwag data check 'my meter'")
        == r'chinwag --home "peers\one" data check "my meter"'
    )


def test_command_output_is_requoted(windows, capsys):
    out = CommandOutput(GlobalOptions())
    out.print_result({}, POSIX_MESSAGE)
    out.print_info(POSIX_MESSAGE)
    out.note(POSIX_MESSAGE)
    captured = capsys.readouterr()
    assert (captured.out + captured.err).splitlines() == [WINDOWS_MESSAGE] * 3

    CommandOutput(GlobalOptions(is_json=True)).print_result({"why": POSIX_MESSAGE})
    assert json.loads(capsys.readouterr().out) == {"why": WINDOWS_MESSAGE}


def test_errors_are_requoted(windows, monkeypatch, capsys):
    def fail(*arguments, **options):
        raise ControlError(POSIX_MESSAGE, POSIX_MESSAGE, Exit.FAILED)

    monkeypatch.setattr(root_command.chinwag, "main", fail)
    root_command.run(["status"])
    assert capsys.readouterr().err == f"{WINDOWS_MESSAGE}\nnext: {WINDOWS_MESSAGE}\n"
    assert append_next_step("It failed.", POSIX_MESSAGE) == f"It failed. Next: {WINDOWS_MESSAGE}"


def test_log_is_requoted(windows):
    record = logging.makeLogRecord({"msg": POSIX_MESSAGE, "levelno": logging.INFO})
    assert TextFormatter().format(record).endswith(WINDOWS_MESSAGE)


@pytest.mark.parametrize(
    ("headers", "expected"), [([(b"x-chinwag", b"key")], WINDOWS_MESSAGE), ([], POSIX_MESSAGE)]
)
def test_responses_are_requoted_for_the_page_only(monkeypatch, headers, expected):
    sent = []

    async def send(message):
        sent.append(message)

    async def respond():
        with monkeypatch.context() as patch:
            patch.setattr(sys, "platform", "win32")
            await JsonResponse({"error": POSIX_MESSAGE})(
                {"type": "http", "headers": headers}, None, send
            )

    asyncio.run(respond())
    start, body = sent
    assert json.loads(body["body"]) == {"error": expected}
    assert int(dict(start["headers"])[b"content-length"]) == len(body["body"])


def find_unquoted_arguments(source):
    """Return the line numbers of the f-strings that put a name or a path into a command without
    quoting it.
    """
    lines = []
    for node in ast.walk(ast.parse(source)):
        if not isinstance(node, ast.JoinedStr):
            continue
        text = ""
        for part in node.values:
            if isinstance(part, ast.Constant):
                text += part.value
                continue
            if OPEN_COMMAND.search(text) and RAW_VALUE.fullmatch(ast.unparse(part.value)):
                lines.append(node.lineno)
            text += "<value>"
    return lines


def test_unquoted_argument_is_found():
    assert find_unquoted_arguments("f'chinwag leave {task.name}'") == [1]
    assert (
        find_unquoted_arguments("f'chinwag leave {quote(task.name)}, to stop {task.name}.'") == []
    )


@pytest.mark.slow
def test_names_in_suggested_commands_are_quoted():
    unquoted = []
    for package in ("chinwag", "peer", "scenarios"):
        for path in (ROOT / package).rglob("*.py"):
            source = path.read_text(encoding="utf-8")
            if re.search(r"chinwag [a-z].*\{", source):  # Parsing every file would take seconds.
                unquoted += [
                    f"{path.relative_to(ROOT)}:{line}" for line in find_unquoted_arguments(source)
                ]
    assert unquoted == []


def test_help_has_no_single_quoted_arguments():
    context = click.Context(root_command.chinwag, obj=GlobalOptions(more=chinwag._COMMANDS))
    pending = [root_command.chinwag]
    examples = []
    while pending:
        command = pending.pop()
        if isinstance(command, click.Group):
            pending += [
                command.get_command(context, name) for name in command.list_commands(context)
            ]
        examples += re.findall(r"--[a-z-]+ '[^']*'", command.get_help(context))
    assert examples == []
