"""The pages of `--help`, which fit about one screen. `--help-all` prints the complete ones.

This module is the one place that says which commands and options are for everyday use. A command
that it does not list has a short page already, so both flags print the same.
"""

from __future__ import annotations

import inspect
from collections.abc import Collection, Sequence
from typing import Final

import click

EVERYDAY_COMMANDS: Final = {
    "demo": "Run a three-peer demo on this computer.",
    "setup": "Initialize, start and join in one step.",
    "start": "Start the daemon, which finds peers and trains.",
    "invite": "Create an invite link for one or more devices.",
    "open": "Open this peer's page in the browser.",
    "status": "Show this peer's connections, tasks and scores.",
    "peers": "List the other peers and how each is reached.",
    "inbox": "List and decide everything that waits for you.",
    "task": "Create, accept and manage learning tasks.",
    "forecast": "Forecast this device's next readings.",
    "predict": "Make predictions for the rows of a file.",
    "study": "Create, accept and manage studies.",
    "ask": "Ask a statistical question over all sites.",
    "run": "Run a Flower app or scripts without a server.",
    "doctor": "Diagnose network and system problems.",
    "scenario": "Run reproducible multi-peer experiments.",
    "conformance": "Test an implementation against the protocol specification.",
}
"""The commands that `chinwag --help` describes. It only names the others.

The summaries repeat those of the commands, so that the page imports none of their modules. A test
compares the two.
"""

EVERYDAY_OPTIONS: Final = {
    "allow": (
        "--data",
        "--columns",
        "--updates",
        "--trees",
        "--exact-answers",
        "--use",
        "--until",
        "--no-end",
        "--dry-run",
        "--yes",
    ),
    "ask cox": ("--strata", "--ph-test", "--event", "--by", "--where", "--study", "--output"),
    "ask glm": ("--family", "--effect", "--event", "--by", "--where", "--study", "--output"),
    "conformance run": (
        "--target",
        "--stdio",
        "--profile",
        "--only",
        "--dry-run",
        "--out",
        "--html",
    ),
    "data add": (
        "--name",
        "--replace",
        "--map",
        "--sheet",
        "--table",
        "--query",
        "--topic",
        "--every",
    ),
    "data map": ("--unit", "--readings", "--data", "--yes"),
    "data offer": ("--join-on", "--to", "--bucket", "--drop"),
    "predict": ("--out", "--task", "--probabilities", "--sheet", "--model"),
    "rehearse": (
        "--peers",
        "--flower",
        "--server",
        "--client",
        "--simulation",
        "--open-metrics",
        "--open",
        "--run-config",
        "--rounds",
    ),
    "run": (
        "--flower",
        "--server",
        "--client",
        "--simulation",
        "--open-metrics",
        "--open",
        "--run-config",
        "--node-config",
        "--min-devices",
        "--about",
    ),
    "setup": (
        "--data",
        "--name",
        "--updates",
        "--mine",
        "--allow",
        "--use",
        "--service",
        "--devices",
        "--yes",
    ),
    "study new": (
        "--plan",
        "--data",
        "--columns",
        "--about",
        "--updates",
        "--exact-times",
        "--epsilon",
        "--yes",
    ),
    "task accept": ("--data", "--map", "--sheet", "--test", "--split-by", "--yes"),
    "task new": (
        "--data",
        "--target",
        "--drop",
        "--model",
        "--forecast",
        "--horizon",
        "--privacy",
        "--dry-run",
        "--yes",
    ),
}
"""The options that `--help` shows, for each command whose complete page is longer than a screen."""

MAX_FLAGS_WIDTH: Final = 24
"""Width of the column of flags, in characters. Longer flags get a line of their own, which leaves
more room for the descriptions.
"""


def find_everyday_options(context: click.Context) -> Sequence[str] | None:
    """Return the flags on the short page of the context's command, or None if it has only one
    page.
    """
    words = context.command_path.split()
    return EVERYDAY_OPTIONS.get(" ".join(words[1:]))


def write_summary(command: click.Command, formatter: click.HelpFormatter) -> None:
    """Write the first paragraph of a command's description, and its examples."""
    first, *others = inspect.cleandoc(command.help or "").split("\n\n")
    # click marks preformatted paragraphs with a backspace character.
    examples = [paragraph for paragraph in others if paragraph.startswith("\b")]
    formatter.write_paragraph()
    with formatter.indentation():
        formatter.write_text("\n\n".join([first, *examples]))


def write_options(
    context: click.Context,
    formatter: click.HelpFormatter,
    flags: Sequence[str],
    typed: Collection[str],
) -> None:
    """Write the options with the given `flags`, and then any other that is among the `typed` words
    of the command line.

    A user who appends --help to a half-written command therefore finds all of its options
    explained.
    """
    options = {
        flag: option
        for option in context.command.params
        for flag in (*option.opts, *option.secondary_opts)
    }
    typed_flags = [word.partition("=")[0] for word in typed if word.startswith("-")]
    shown = dict.fromkeys(options[flag] for flag in (*flags, *typed_flags) if flag in options)
    write_section("Options", list(shown), context, formatter)


def write_section(
    heading: str,
    options: Sequence[click.Parameter],
    context: click.Context,
    formatter: click.HelpFormatter,
) -> None:
    """Write the visible `options` under a heading, without the notation for numeric ranges that
    click adds.
    """
    records = []
    for option in options:
        record = option.get_help_record(context)
        if record is None or not isinstance(option, click.Option):
            continue
        flags = record[0].replace("INTEGER RANGE", "N").replace("FLOAT RANGE", "X")
        text = option.help or ""
        if option.show_default:
            text = f"{text.removesuffix('.')} (default: {option.default})."
        if option.required:
            text = f"{text.removesuffix('.')} (required)."
        records.append((flags, text))
    if records:
        with formatter.section(heading):
            formatter.write_dl(records, col_max=MAX_FLAGS_WIDTH)
