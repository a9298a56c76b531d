"""The root `chinwag` command: the command registry, global options and top-level error handling."""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import nullcontext
from importlib import import_module
from pathlib import Path
from typing import Any, Final

import click

from .. import __version__
from ..daemon.startup import permanent_imports
from ..software_updates.command_forwarding import redirect_command
from ..terminal.output import GlobalOptions
from ..text.errors import ControlError, Exit
from ..text.formatting import escape_unprintable
from ..text.password_redaction import redact_arguments
from ..text.shell_quoting import adapt_commands
from . import short_help
from .errors import convert_expected_error, convert_usage_error

SECTIONS: Final[dict[str, dict[str, str]]] = {
    "Getting started": {
        "demo": ".demo.command:demo",
        "init": "membership.init:init",
        "setup": "membership.setup:setup",
        "open": "system.open_web_page:open_page",
    },
    "Daemon": {
        "start": "system.start:start",
        "stop": "system.start:stop",
        "reload": "system.start:reload",
        "service": "system.service:service",
        "update": "system.software_update:update",
        "release": "system.release_signing:release",
    },
    "Devices": {
        "invite": "membership.invites:invite",
        "join": "membership.commands:join",
        "admit": "membership.commands:admit",
        "name": "membership.commands:name",
        "revoke": "membership.commands:revoke",
        "promote": "membership.inviters:promote",
        "renew": "membership.inviters:renew",
        "recover": "membership.recover:recover",
        "relay": "system.relay:relay",
        "identity": "membership.identity:identity",
    },
    "Data and tasks": {
        "data": "datasets.commands:data",
        "task": "tasks.commands:task",
        "leave": "tasks.leave:leave",
    },
    "Studies": {"study": "studies.commands:study", "ask": "studies.queries:ask"},
    "Models": {
        "predict": "models.predict:predict",
        "forecast": "models.forecast:forecast",
        "validate": "models.validate:validate",
        "model": "models.commands:model",
        "publish": "models.mqtt_publishing:publish",
    },
    "Consent and auditing": {
        "inbox": "inbox",
        "approve": "consent.approve:approve",
        "grant list": "consent.grants:grants",
        "grant": "consent.grants:grant",
        "allow": "consent.standing_consent:allow",
        "disallow": "consent.standing_consent:disallow",
        "pause": "consent.pause:pause",
        "resume": "consent.pause:resume",
        "budget": "datasets.budget:budget",
        "audit": "consent.audit:audit",
    },
    "Monitoring": {
        "status": "status:status",
        "peers": "peers",
        "watch": "training_dashboard:watch",
        "doctor": "system.doctor:doctor",
    },
    "Simulation and testing": {"conformance": "conformance"},
}
"""The built-in commands by help section. Each maps to "module:object" relative to this package, or
to "module" if the names are equal.
"""

SHORT_FORMS: Final = {
    "evaluate": "models.predict:evaluate",
    "compare": "models.compare:compare",
    "scores": "models.scores:scores",
    "sent": "consent.audit_log_viewer:sent",
    "grants": "consent.grants:grants",
}
"""The top-level names of commands that --help-all lists under `model`, `audit` and `grant`."""

COMMANDS: Final = {
    name: location
    for commands in (*SECTIONS.values(), SHORT_FORMS)
    for name, location in commands.items()
}

GRANT_TERM_OPTIONS: Final = (
    "--only",
    "--hours",
    "--every",
    "--until",
    "--not-on-battery",
    "--not-metered",
    "--no-terms",
)
"""`chinwag grant TASK` needs one of these. With one of them, `grant list` therefore refers to a
task that is called "list".
"""

EXAMPLES: Final = """\
Short forms: evaluate, compare and scores need no "model" before them, sent
needs no "audit", and grants stands for "grant list".

Examples:
  chinwag demo                             run three peers on this computer
  chinwag setup --data FILE --devices 2    found a network of three devices
  chinwag setup LINK --data FILE           join it from each of the others
  chinwag open                             open this device's web page"""

SHOWS_ALL_HELP: Final = "chinwag.shows_all_help"
"""The key in `Context.meta` that is set if --help-all was given."""


def is_given(name: str) -> bool:
    """Return True if a parameter of the running command was given on the command line."""
    source = click.get_current_context().get_parameter_source(name)
    return source is click.core.ParameterSource.COMMANDLINE


def _store_global_option(context: click.Context, parameter: click.Parameter, value: Any) -> None:
    """Store a global option in the shared context, regardless of its position on the command
    line.
    """
    if (
        parameter.name
        and context.get_parameter_source(parameter.name) is click.core.ParameterSource.COMMANDLINE
    ):
        setattr(context.ensure_object(GlobalOptions), parameter.name, value)


def _show_version(context: click.Context, parameter: click.Parameter, value: bool) -> None:
    if not value or context.resilient_parsing:
        return
    from protocol.messages import VERSION

    settings = context.ensure_object(GlobalOptions)
    is_json = settings.is_json or "--json" in settings.words
    versions = {"version": __version__, "protocol": VERSION, "python": sys.version.split()[0]}
    if is_json:
        click.echo(json.dumps(versions))
    else:
        click.echo("chinwag {version} (protocol {protocol}, Python {python})".format(**versions))
    context.exit()


def _show_all_help(context: click.Context, parameter: click.Parameter, value: bool) -> None:
    if not value or context.resilient_parsing:
        return
    context.meta[SHOWS_ALL_HELP] = True
    click.echo(context.get_help(), color=context.color)
    context.exit()


def _make_global_options(is_root: bool) -> list[click.Parameter]:
    def option(
        *names: str, help: str, callback: Any = _store_global_option, **more: Any
    ) -> click.Option:
        return click.Option(
            names, help=help, expose_value=False, callback=callback, hidden=not is_root, **more
        )

    return [
        option(
            "--home",
            type=click.Path(path_type=Path, file_okay=False),
            help="Home folder of this peer (default: $CHINWAG_HOME, or the user's data folder).",
        ),
        option("--json", "is_json", is_flag=True, help="Print JSON, one object per line."),
        option("--quiet", "-q", "is_quiet", is_flag=True, help="Print only the result."),
        option("--verbose", "-v", "verbosity", count=True, help="Print debug messages."),
        option("--no-color", "is_plain", is_flag=True, help="Disable colours, like NO_COLOR=1."),
        option(
            "--version",
            callback=_show_version,
            is_flag=True,
            is_eager=True,
            help="Print the version.",
        ),
        option(
            "--help-all",
            callback=_show_all_help,
            is_flag=True,
            is_eager=True,
            help="Show all commands, or all options of a command.",
        ),
    ]


FILE_PATH: Final = click.Path(dir_okay=False, path_type=Path)
"""The parameter type of a file that need not exist. Its value is a `Path`."""

EXISTING_FILE: Final = click.Path(exists=True, dir_okay=False)
"""The parameter type of a file that must exist. Its value is a string."""

yes_option: Final = click.option(
    "--yes", "-y", "is_sure", is_flag=True, help="Do not ask for confirmation."
)


def combine_options(*options: Callable[[Any], Any]) -> Callable[[Any], Any]:
    """Return one decorator that adds click options to a command, in the given order."""

    def decorate(command: Any) -> Any:
        for option in reversed(options):
            command = option(command)
        return command

    return decorate


class Command(click.Command):
    """A command that takes the global options as well as its own, which take precedence."""

    def __init__(self, *arguments: Any, **more: Any) -> None:
        super().__init__(*arguments, **more)
        own = {flag for parameter in self.params for flag in parameter.opts}
        added = [each for each in _make_global_options(is_root=False) if own.isdisjoint(each.opts)]
        self.params = [*self.params, *added]
        self._yes_option = click.Option(
            ["--yes", "is_unattended"],
            is_flag=True,
            callback=_store_global_option,
            expose_value=False,
            hidden=True,
        )

    def get_params(self, ctx: click.Context) -> list[click.Parameter]:
        """Return the parameters. Every command takes --yes, and one that needs no confirmation then
        skips its optional prompts.
        """
        parameters = super().get_params(ctx)
        if any("--yes" in parameter.opts for parameter in parameters):
            return parameters
        return [*parameters, self._yes_option]

    def format_help(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        flags = short_help.find_everyday_options(ctx)
        if flags is None or ctx.meta.get(SHOWS_ALL_HELP):
            super().format_help(ctx, formatter)
            return
        self.format_usage(ctx, formatter)
        short_help.write_summary(self, formatter)
        short_help.write_options(ctx, formatter, flags, ctx.ensure_object(GlobalOptions).words)
        if self.epilog:
            formatter.write(f"\n{self.epilog}\n")
        formatter.write(f"\nAll options and details: {ctx.command_path} --help-all\n")

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        formatter.write("\nGlobal options (--home, --json, --quiet, …): chinwag --help-all\n")


class Group(click.Group):
    """A command group that also accepts the global options."""

    command_class = Command
    group_class = type

    def __init__(self, *arguments: Any, is_root: bool = False, **more: Any) -> None:
        super().__init__(*arguments, **more)
        self.params = [*self.params, *_make_global_options(is_root)]


class Root(Group):
    """The top-level command group, which imports commands on demand and lists them by purpose."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return [*COMMANDS, *_get_extra_commands(ctx)]

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        added = _get_extra_commands(ctx)
        if cmd_name not in COMMANDS and cmd_name not in added:
            return None
        path, _, name = (COMMANDS.get(cmd_name) or added[cmd_name]).partition(":")
        owns_process = ctx.ensure_object(GlobalOptions).owns_process
        with permanent_imports() if owns_process else nullcontext():
            module = import_module(path if cmd_name in added else f".{path}", __package__)
        command = getattr(module, name or path)
        assert isinstance(command, click.Command)
        return command

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if args[:2] == ["grant", "list"] and not any(
            word.startswith(GRANT_TERM_OPTIONS) for word in args
        ):
            args = ["grant list", *args[2:]]
        known = self.list_commands(ctx)
        if args and args[0] not in known and not args[0].startswith("-"):
            import difflib

            near = difflib.get_close_matches(args[0], known, n=1)
            if args[0] in ("accept", "decline", "new", "revise", "show"):
                near = [f"task {args[0]}"]
            raise UnknownCommand(args[0], near[0] if near else None)
        return super().resolve_command(ctx, args)

    def list_sections(self, ctx: click.Context) -> dict[str, list[str]]:
        """Return a mapping from each heading of the --help-all output to the names of the commands
        listed under it.
        """
        sections = {title: list(commands) for title, commands in SECTIONS.items()}
        for name in _get_extra_commands(ctx):
            sections["Data and tasks" if name == "run" else next(reversed(sections))].append(name)
        return sections

    def format_help(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        if ctx.meta.get(SHOWS_ALL_HELP):
            super().format_help(ctx, formatter)
            return
        self.format_usage(ctx, formatter)
        self.format_help_text(ctx, formatter)
        known = self.list_commands(ctx)
        everyday = short_help.EVERYDAY_COMMANDS
        rows = [(name, summary) for name, summary in everyday.items() if name in known]
        with formatter.section("Everyday commands"):
            formatter.write_dl(rows)
        others = [name for name in sorted(known) if name not in everyday and " " not in name]
        with formatter.section("Other commands"):
            formatter.write_text(", ".join(others))
        formatter.write_paragraph()
        formatter.write_text("Every command takes --home DIRECTORY, --json, --quiet and --help.")
        formatter.write_text("All commands and global options: chinwag --help-all")

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        for title, names in self.list_sections(ctx).items():
            self._write_commands(title, names, ctx, formatter)

    def _write_commands(
        self, title: str, names: Sequence[str], ctx: click.Context, formatter: click.HelpFormatter
    ) -> None:
        name_width = max(map(len, self.list_commands(ctx)))
        # Two columns of indentation and two of spacing.
        help_width = formatter.width - name_width - 4
        rows = []
        for name in names:
            command = self.get_command(ctx, name)
            if command is not None:
                rows.append((name.ljust(name_width), command.get_short_help_str(help_width)))
        with formatter.section(title):
            formatter.write_dl(rows)

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        formatter.write("\n" + EXAMPLES + "\n")


def _get_extra_commands(context: click.Context) -> Mapping[str, str]:
    """Return the subcommands that other packages added to the CLI, as a mapping from name to
    "package.module:object".
    """
    return context.ensure_object(GlobalOptions).more


class UnknownCommand(click.UsageError):
    """A usage error for an unknown command, with the closest match as a suggestion."""

    def __init__(self, given: str, suggestion: str | None) -> None:
        super().__init__(
            f"There is no command '{given}'"
            + (f"; did you mean '{suggestion}'?" if suggestion else ".")
        )
        self.next = f"chinwag {suggestion}" if suggestion else None


@click.group(
    cls=Root,
    is_root=True,
    invoke_without_command=True,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 110},
)
@click.pass_context
def chinwag(context: click.Context) -> None:
    """Serverless federated learning. Devices train a shared model peer to peer, and raw data stays
    on each device.
    """
    if context.invoked_subcommand is None:
        click.echo(context.get_help())


def run(arguments: Sequence[str] | None = None, more: Mapping[str, str] | None = None) -> int:
    """Run the CLI with `arguments` and return the exit code. Expected errors are printed rather
    than raised.
    """
    argv = list(sys.argv[1:] if arguments is None else arguments)
    settings = GlobalOptions(words=tuple(argv), more=more or {}, owns_process=arguments is None)
    for stream in (sys.stdout, sys.stderr):
        if hasattr(stream, "reconfigure"):
            # Print "?" if the console cannot encode a character.
            stream.reconfigure(errors="replace")
    try:
        if settings.owns_process:
            redirect_command(argv)
        outcome = chinwag.main(argv, prog_name="chinwag", standalone_mode=False, obj=settings)
        sys.stdout.flush()
    except click.Abort, KeyboardInterrupt:
        return Exit.INTERRUPTED
    except BrokenPipeError:
        return _handle_broken_pipe()
    except click.exceptions.NoArgsIsHelpError as error:
        click.echo(error.format_message())  # A group without a subcommand is a request for help.
        return Exit.OK
    except click.UsageError as error:
        return report_error(convert_usage_error(error), settings)
    except click.ClickException as error:
        return report_error(ControlError(error.format_message(), None, Exit.USAGE), settings)
    except Exception as error:
        failure = convert_expected_error(error)
        if failure is None:
            raise
        return report_error(failure, settings)
    return outcome if isinstance(outcome, int) else Exit.OK


def report_error(failure: ControlError, settings: GlobalOptions) -> int:
    """Print an error, and return its exit code."""
    sentence = adapt_commands(redact_arguments(failure.sentence, settings.words))
    if failure.next:
        next = settings.add_home_option(redact_arguments(failure.next, settings.words))
    else:
        next = None
    try:
        if "--json" in settings.words:
            # Check the raw arguments, because a parse error leaves the options unset.
            print(json.dumps({"error": sentence, "next": next, "exit": failure.exit}), flush=True)
        else:
            print(
                escape_unprintable(settings.adapt_message(sentence))
                + (f"\nnext: {escape_unprintable(next)}" if next else ""),
                file=sys.stderr,
                flush=True,
            )
    except BrokenPipeError:
        return _handle_broken_pipe()
    except OSError:
        discard_unwritable_output()
    return failure.exit


def discard_unwritable_output() -> None:
    """Drop the output that a full disk refuses. Python would otherwise replace the exit code by
    120.
    """
    for stream in filter(None, (sys.stdout, sys.stderr)):  # A closed stream is None.
        try:
            stream.flush()
        except OSError:
            os.dup2(os.open(os.devnull, os.O_WRONLY), stream.fileno())


def _handle_broken_pipe() -> int:
    """Redirect stdout to the null device after a broken pipe (`chinwag peers | head -1`), so that
    the flush at exit does not fail.
    """
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
    return Exit.OK
