"""Tests of `--help`, `--help-all` and the global options, over every command."""

import click
import pytest

import chinwag as package
from peer.cli.root_command import chinwag as root
from peer.cli.short_help import EVERYDAY_COMMANDS, EVERYDAY_OPTIONS
from peer.terminal.output import GlobalOptions

MAX_LINES = 42
"""The height of a laptop's terminal window."""


def walk(command, context, words):
    yield words, command
    if isinstance(command, click.Group):
        for name in command.list_commands(context):
            yield from walk(command.get_command(context, name), context, (*words, *name.split()))


@pytest.fixture(scope="module")
def commands():
    return dict(walk(root, click.Context(root, obj=GlobalOptions(more=package._COMMANDS)), ()))


@pytest.fixture
def show(capsys, monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")

    def run(*words):
        assert package.main(words) == 0, words
        return capsys.readouterr().out

    return run


def test_help_of_every_command_fits_a_screen(commands, show):
    heights = {" ".join(words): len(show(*words, "--help").splitlines()) for words in commands}
    assert {name: height for name, height in heights.items() if height > MAX_LINES} == {}


def test_complete_help_shows_every_option(commands, show):
    for words, command in commands.items():
        page = show(*words, "--help-all")
        options = [
            option
            for option in command.params
            if isinstance(option, click.Option) and not option.hidden
        ]
        assert [option.opts[0] for option in options if option.opts[0] not in page] == [], words


def test_every_command_takes_the_global_options(commands, show, tmp_path):
    for words in commands:
        assert "Usage:" in show(
            *words,
            "--home",
            str(tmp_path),
            "--json",
            "--quiet",
            "--verbose",
            "--no-color",
            "--help",
        )


def test_everyday_lists_name_existing_commands_and_options(commands):
    assert all((name,) in commands for name in EVERYDAY_COMMANDS)
    for name, flags in EVERYDAY_OPTIONS.items():
        options = commands[tuple(name.split())].params
        assert set(flags) <= {flag for option in options for flag in option.opts}, name
        assert all(
            set(option.opts) & set(flags)
            for option in options
            if isinstance(option, click.Option) and option.required
        ), name


def test_everyday_summaries_are_those_of_the_commands(commands):
    summaries = {name: commands[name,].get_short_help_str(limit=80) for name in EVERYDAY_COMMANDS}
    assert summaries == EVERYDAY_COMMANDS


def test_short_help_names_every_command(commands, show):
    named = show("--help").replace(",", " ").split()
    assert [words[0] for words in commands if len(words) == 1 and words[0] not in named] == []


@pytest.mark.parametrize("name", ["start", "peers", "scenario", "conformance"])
def test_short_help_describes_the_daemon_and_the_test_tools_in_full(show, name):
    [line] = [line for line in show("--help").splitlines() if line.startswith(f"  {name} ")]
    assert line.endswith(".")
    assert not line.endswith("...")


def test_short_help_also_explains_the_options_already_typed(show):
    assert "--solver" not in show("task", "new", "--help")
    assert "Optimizer of a neural network" in show("task", "new", "net", "--solver=adam", "--help")
