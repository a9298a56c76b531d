"""Check that every command and option in the documentation exists."""

import re
from itertools import pairwise

import click
import pytest

from chinwag import _COMMANDS
from peer.cli.root_command import chinwag
from peer.terminal.output import GlobalOptions
from tests.test_documents import DOCUMENTS, read_document

INLINE_COMMAND = re.compile(r"`chinwag ([a-z-][^`]*)`")
COMMAND_LINE = re.compile(r"^(?: {4}|\w*\$ +)?chinwag (.+)$", re.MULTILINE)


def list_commands(text):
    """Return the words of each command, without its comment, quoted arguments or following shell
    commands.
    """
    commands = INLINE_COMMAND.findall(text) + COMMAND_LINE.findall(text)
    unquoted = [re.sub(r"\"[^\"]*\"|'[^']*'", "TEXT", command) for command in commands]
    return [re.split(r" # | && | \| ", command)[0].split() for command in unquoted]


def find_unknown_word(words):
    """Return the first subcommand or long option that the command line does not have, or None."""
    context = click.Context(chinwag, info_name="chinwag", obj=GlobalOptions(more=_COMMANDS))
    command = chinwag
    for previous, word in pairwise(["chinwag", *words]):
        if previous == "--home":
            continue  # A folder's name can look like a subcommand.
        if word.startswith("--"):
            options = {
                name
                for parameter in command.get_params(context)
                for name in (*parameter.opts, *parameter.secondary_opts)
            }
            if word.partition("=")[0] not in options:
                return word
        elif isinstance(command, click.Group) and re.fullmatch(r"[a-z][a-z0-9-]*", word):
            command = command.get_command(context, word)
            if command is None:
                return word
    return None


@pytest.mark.parametrize(
    "document", [name for name in DOCUMENTS if name != "docs/reference/cli.md"]
)
def test_documented_commands_and_options_exist(document):
    unknown = {
        " ".join(words): find_unknown_word(words)
        for words in list_commands(read_document(document))
    }
    assert {command: word for command, word in unknown.items() if word is not None} == {}


def test_unknown_commands_and_options_are_found():
    text = "Run `chinwag task new x --modell lda` or\n\n    chinwag task create x\n\npi$ chinwag status --json  # or --xml"
    assert [find_unknown_word(words) for words in list_commands(text)] == [
        "--modell",
        "create",
        None,
    ]


def test_command_after_a_home_folder_is_checked():
    assert find_unknown_word(["--home", "ada", "status"]) is None
    assert find_unknown_word(["--home", "ada", "state"]) == "state"
