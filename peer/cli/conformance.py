"""The `chinwag conformance` commands, which test whether a peer implementation follows the protocol
specification (SPEC.md).
"""

from __future__ import annotations

import json
import secrets
import shlex
import subprocess
import time
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from ..terminal.output import get_output
from ..text.errors import ControlError, Exit
from ..text.formatting import plural
from .conformance_check import check
from .conformance_options import (
    SharedOptions,
    add_repeat_command,
    add_shared_options,
    check_report_paths,
    find_exit_code,
    parse_command,
    print_outcome,
    write_reports,
)
from .output_option import OUTPUT_FILE
from .root_command import Command, Group, is_given

if TYPE_CHECKING:
    from protocol.conformance.case import Role
    from protocol.conformance.fixtures import Kit
    from protocol.conformance.runner import CaseOutcome

INVITE_TIMEOUT_S: Final = 30.0
"""Timeout for the command that prints an invite."""

SEED_FILE: Final = "kit.json"
"""Name of the file that stores the random seed from which all keys of the test network are
derived.
"""

FOLDER = click.Path(file_okay=False, path_type=Path)


@dataclass(frozen=True, kw_only=True)
class RunOptions(SharedOptions):
    """The options of `chinwag conformance run`."""

    profiles: tuple[str, ...]
    target: str | None
    listen: str | None
    stdio: str | None
    join: str | None
    relay: str | None
    links: tuple[str, ...]
    invite_command: str | None
    owner: str | None


@click.group(cls=Group, short_help="Test an implementation against the protocol specification.")
def conformance() -> None:
    """Test an implementation in any language against each clause of the protocol specification.

    \b
    chinwag conformance check --peer COMMAND   start an implementation and test a level
    chinwag conformance prepare DIR            key, certificates, task and rows for the target
    chinwag conformance run DIR --target HOST:PORT --out ours.json
    chinwag conformance matrix ours.json theirs.json --html matrix.html
    chinwag conformance vectors export DIR     test vectors for offline use
    """


conformance.add_command(check)


@conformance.command(cls=Command)
@click.argument("folder", metavar="DIR", type=FOLDER)
def prepare(folder: Path) -> None:
    """Create a test network for a target.

    This writes the target's key, its certificates, one task and four rows to DIR. If DIR holds
    an earlier test network, its keys are kept.
    """
    from protocol.conformance.fixtures import Kit

    from ..client.output_files import OutputWriter, has_signature
    from ..home.atomic_files import make_folder

    out = get_output()
    now = int(time.time())
    seed = secrets.token_bytes(16)
    with suppress(OSError, ValueError, KeyError, TypeError):
        seed = bytes.fromhex(json.loads((folder / SEED_FILE).read_bytes())["seed"])
    secret = {"now": now, "seed": seed.hex()}
    kit = Kit(now, seed)
    contents = {SEED_FILE: json.dumps(secret).encode() + b"\n", **kit.files()}
    # The keys of an earlier kit come from the same seed, so they are among the unchanged files.
    files = {
        folder / name: content
        for name, content in contents.items()
        if not (folder / name).is_file() or (folder / name).read_bytes() != content
    }
    writer = OutputWriter(out.home)
    writer.check_unnamed(*files, is_own=has_signature(folder / SEED_FILE, seed.hex()))
    make_folder(folder)
    writer.write(files, is_private=True)
    out.print_result(
        {
            "folder": str(folder.absolute()),
            "peer": kit.target.peer.hex(),
            "task": kit.task_id.hex(),
        },
        f"{folder}: ready for a target",
    )
    out.next(
        f"chinwag conformance run {shlex.quote(str(folder))} --target HOST:PORT",
        "when the target runs",
    )


@conformance.command(cls=Command)
@click.argument("folder", metavar="[DIR]", type=FOLDER, required=False)
@click.option(
    "--target", metavar="HOST:PORT", help="Connect to a target that listens at this address."
)
@click.option(
    "--listen",
    metavar="HOST:PORT",
    help="Wait for the target to connect, on one port per case starting at PORT.",
)
@click.option(
    "--stdio",
    metavar="COMMAND",
    help="Run COMMAND as a listener on standard input and output, without TLS.",
)
@click.option(
    "--join",
    metavar="COMMAND",
    help="Run COMMAND as a joiner, with the invite link as its last argument.",
)
@click.option(
    "--relay", metavar="URL", help="Reach the target through this MQTT broker, e.g. mqtt://HOST."
)
@click.option(
    "--profile",
    "profiles",
    type=click.Choice(
        ["core", "exchange", "join", "records", "owner", "restart", "history", "relay"]
    ),
    multiple=True,
    help="Profile to run (default: all).",
)
@click.option(
    "--invite",
    "links",
    metavar="LINK",
    multiple=True,
    help="An invite issued by the target, used for one case of the join profile.",
)
@click.option(
    "--invite-command",
    metavar="COMMAND",
    help="Command that prints a new invite from the target. It must accept --may-invite.",
)
@click.option(
    "--owner",
    metavar="COMMAND",
    help="Command that acts as the target's owner in the profiles owner, restart and history. See docs/development/conformance.md.",
)
@click.option(
    "--timeout",
    "timeout_s",
    type=click.FloatRange(0.05),
    default=2.0,
    show_default=True,
    help="Seconds to wait for each response.",
)
@add_shared_options
def run(folder: Path | None, **values: Any) -> int:
    """Run the test cases against a target configured from DIR.

    The exit code is 0 if no case failed, 1 if any failed, and 2 if the cases could not be run.
    """
    from protocol.conformance.case import PROFILES, repeat_histories
    from protocol.conformance.cases import cases
    from protocol.conformance.report import case_to_dict
    from protocol.conformance.runner import check_network, select_cases
    from protocol.conformance.runner import run as run_cases
    from protocol.conformance.transports import OwnerCommand
    from protocol.conformance.verdicts import Behaviour

    out = get_output()
    options = RunOptions(**values)
    roles = _select_roles(options)
    profiles = options.profiles or PROFILES
    picked = [
        case for role in roles for case in select_cases(cases(), profiles, role, options.only)
    ]
    picked = repeat_histories(picked, options.seed, options.n_histories)
    if not picked:
        raise ControlError(
            "No test case matches this target and selection.",
            "chinwag conformance run --dry-run",
            Exit.USAGE,
        )
    if options.is_dry:
        for case in picked:
            out.print_result(
                case_to_dict(case),
                f"{case.id:9} {case.profile:9} {case.role.value:9} {case.level.value:6} {case.name}",
            )
        return 0
    if folder is None:
        raise ControlError(
            "Specify the folder that the target was prepared with.",
            "chinwag conformance prepare DIR",
            Exit.USAGE,
        )
    kit = _load_kit(folder)
    check_report_paths(options, [folder / name for name in (SEED_FILE, *kit.files())])
    kit.invites = _make_invite_source(options.links, options.invite_command)
    if options.owner:
        kit.owner = OwnerCommand(parse_command(options.owner), str(folder.absolute()))
    if options.relay:
        from protocol.conformance.broker import BrokerConnector

        connector: Any = BrokerConnector(options.relay, kit.founder.network, kit.target.peer)
        name = options.name or options.relay
    else:
        connector, name = _make_connector(options, len(picked))
    if options.target:
        check_network(connector, kit)
    if options.listen:
        out.note("Tell the target to dial: " + " ".join(connector.addresses))
    outcomes: list[CaseOutcome] = []
    results = run_cases(
        picked,
        kit,
        connector,
        timeout_s=options.timeout_s,
        is_strict=options.is_strict,
        is_traced=options.is_traced,
    )
    given = [name for name in (*ROLE_BY_OPTION, "owner") if getattr(options, name)]
    words = ["run", str(folder), *(f"--{name}={getattr(options, name)}" for name in given)]
    for outcome in results:
        outcomes.append(add_repeat_command(outcome, words, options))
        print_outcome(out, outcomes[-1])
    write_reports(outcomes, name, options)
    counts = Counter(outcome.behaviour for outcome in outcomes)
    summary = [plural(len(outcomes), "case"), f"{counts[Behaviour.FAILED] or 'none'} failed"]
    if counts[Behaviour.ERROR]:
        summary.append(plural(counts[Behaviour.ERROR], "error"))
    if counts[Behaviour.INCONCLUSIVE]:
        summary.append(f"{counts[Behaviour.INCONCLUSIVE]} inconclusive")
    if counts[Behaviour.UNIMPLEMENTED]:
        summary.append(f"{counts[Behaviour.UNIMPLEMENTED]} not implemented")
    out.print_info(", ".join(summary))
    if options.is_strict and counts[Behaviour.UNIMPLEMENTED] == len(outcomes):
        raise ControlError("None of the selected cases could run.", None, Exit.USAGE)
    if counts[Behaviour.UNIMPLEMENTED]:
        out.next(
            "chinwag conformance check --peer COMMAND", "to learn which tasks the target can join"
        )
    return find_exit_code(outcomes)


@conformance.command(cls=Command)
@click.argument(
    "runs",
    metavar="RESULT.json…",
    nargs=-1,
    required=True,
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
)
@click.option(
    "--html",
    "page",
    type=OUTPUT_FILE,
    default=Path("matrix.html"),
    show_default=True,
    help="Output file.",
)
def matrix(runs: tuple[Path, ...], page: Path) -> int:
    """Compare several runs on one HTML page.

    The page has a row per case and a column per target. Runs with the same name share a column. The
    exit code is 1 if any case failed.
    """
    from protocol.conformance.report import load_run

    from ..client.output_files import OutputWriter, has_signature
    from ..reports.conformance_html import render_conformance_page as render_page

    out = get_output()
    columns: dict[str, list[CaseOutcome]] = {}
    for path in runs:
        try:
            name, outcomes = load_run(path.read_text(encoding="utf-8"))
        except ValueError as error:
            raise ControlError(
                f"{path} cannot be read: {error}.",
                "chinwag conformance run DIR … --out FILE.json",
                Exit.USAGE,
            ) from None
        columns.setdefault(name, []).extend(outcomes)
    writer = OutputWriter(out.home, runs)
    if not is_given("page"):
        writer.check_unnamed(page, is_own=has_signature(page, "· Chinwag</title>"))
    writer.write({page: render_page(columns).encode()})
    counts = {name: sum(o.is_failed for o in outcomes) for name, outcomes in columns.items()}
    lines = [
        f"{name}: {plural(len(columns[name]), 'case')}, {f'{count} failed' if count else 'none failed'}"
        for name, count in counts.items()
    ]
    out.print_result({"page": str(page), "failed": counts}, *lines, f"{page}: written")
    return 1 if any(counts.values()) else 0


@conformance.group(cls=Group)
def vectors() -> None:
    """Export test vectors for offline testing."""


@vectors.command(cls=Command)
@click.argument("folder", metavar="DIR", type=FOLDER)
def export(folder: Path) -> None:
    """Write the test vectors to DIR as JSON.

    The vectors cover structures, frames, payloads, signed envelopes, exchanges, statistics, secure
    sessions, gossip training and invalid input. They are deterministic for a given version of
    Chinwag. index.json describes each file.
    """
    from protocol.conformance.vectors import generate_vectors

    from ..client.output_files import OutputWriter, has_signature
    from ..home.atomic_files import make_folder

    out = get_output()
    files = generate_vectors()
    paths = {folder / name: content for name, content in files.items()}
    writer = OutputWriter(out.home)
    writer.check_unnamed(*paths, is_own=has_signature(folder / "index.json", '"made_at"'))
    make_folder(folder)
    writer.write(paths)
    out.print_result(
        {"folder": str(folder.absolute()), "files": sorted(files)},
        f"{folder}: {plural(len(files), 'file')}, begin with index.json",
    )


def _load_kit(folder: Path) -> Kit:
    from protocol.conformance.fixtures import Kit

    try:
        secret = json.loads((folder / SEED_FILE).read_text(encoding="utf-8"))
        return Kit(int(secret["now"]), bytes.fromhex(secret["seed"]))
    except OSError, ValueError, KeyError, TypeError:
        remedy = f"chinwag conformance prepare {shlex.quote(str(folder))}"
        raise ControlError(
            f"No target was prepared in {folder}: {SEED_FILE} is missing or damaged.",
            remedy,
            Exit.USAGE,
        ) from None


ROLE_BY_OPTION: Final = {
    "target": "listener",
    "stdio": "listener",
    "listen": "dialer",
    "join": "joiner",
    "relay": "relayed",
}
"""The protocol role of the target for each connection option."""


def _select_roles(options: RunOptions) -> list[Role]:
    """Return the roles (such as listener or dialer) in which to test an implementation: those that
    the options imply, or else all.
    """
    from protocol.conformance.case import Role

    given = [role for option, role in ROLE_BY_OPTION.items() if getattr(options, option)]
    return [role for role in Role if not given or role.value in given]


def _make_connector(options: RunOptions, count: int) -> tuple[Any, str]:
    """Return a connector to the implementation under test, and its display name. `count` is the
    number of test cases to run.
    """
    from protocol.conformance.managed_runs import DIAL_TIMEOUT_S
    from protocol.conformance.transports import (
        JoinerLauncher,
        ListeningConnector,
        StdioConnector,
        TcpConnector,
    )
    from protocol.conformance.verdicts import Unclean

    given = [name for name in ROLE_BY_OPTION if getattr(options, name)]
    if len(given) != 1:
        raise ControlError(
            "Specify the target with exactly one of --target, --listen, --stdio, --join and --relay.",
            None,
            Exit.USAGE,
        )
    location: str = getattr(options, given[0])
    if given[0] in ("stdio", "join"):
        argv = parse_command(location)
        launcher = StdioConnector if given[0] == "stdio" else JoinerLauncher
        return launcher(argv), options.name or location
    host, _, port = location.rpartition(":")
    if not port.isdecimal() or int(port) > 65535:
        raise ControlError(f"{location!r} is not of the form HOST:PORT.", None, Exit.USAGE)
    host, name = host.strip("[]"), options.name or location
    if options.listen:
        return ListeningConnector.bind(host, int(port), count, DIAL_TIMEOUT_S), name
    connector = TcpConnector(host, int(port))
    try:
        connector.open_tcp().close()
    except Unclean as error:
        raise ControlError(
            f"Nothing was run: {error}.", "start the target, then run the command again", Exit.USAGE
        ) from None
    return connector, name


def _make_invite_source(
    links: tuple[str, ...], command: str | None
) -> Callable[[bool], str | None]:
    """Return a function that supplies a fresh invite link for joining the network of the
    implementation under test.

    The function runs `command` to obtain a link. If there is no command, it uses each of `links`
    once and then returns None.
    """
    from protocol.conformance.verdicts import SetupFailed

    unused = list(links)
    program = parse_command(command) if command is not None else []

    def next_invite(may_invite: bool) -> str | None:
        if command is None:
            return unused.pop(0) if unused and not may_invite else None
        argv = [*program, *(["--may-invite"] if may_invite else [])]
        try:
            done = subprocess.run(
                argv, capture_output=True, text=True, check=False, timeout=INVITE_TIMEOUT_S
            )
        except subprocess.TimeoutExpired:
            raise SetupFailed(
                f"{shlex.join(argv)} did not finish within {INVITE_TIMEOUT_S:g} s"
            ) from None
        if link := next(
            (word for word in done.stdout.split() if word.startswith("chinwag:")), None
        ):
            return link
        raise SetupFailed(
            f"{shlex.join(argv)} printed no invite: {(done.stderr or done.stdout).strip() or 'nothing'}"
        )

    return next_invite
