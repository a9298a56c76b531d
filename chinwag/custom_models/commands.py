"""The `chinwag run` and `chinwag rehearse` commands, which train a user's own model."""

from __future__ import annotations

import os
import sys
from contextlib import redirect_stdout
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from peer.cli.root_command import Command, combine_options, is_given
from peer.cli.tasks.custom_models import format_custom_status
from peer.client.responses import view_response
from peer.local_api.api_client import Control
from peer.terminal.output import get_output
from peer.text.errors import ControlError, Exit
from peer.text.install_advice import format_install_command

from .flower_versions import FLOWER_REQUIREMENT, explain_unsupported_version

if TYPE_CHECKING:
    from .flower_apps.script_commands import ScriptOptions

CONFIG_METAVAR: Final = '"KEY=VALUE …"'

MAX_REHEARSAL_PEERS: Final = 24
PEER_COUNT: Final = click.IntRange(2, MAX_REHEARSAL_PEERS)

SETTING_OPTIONS: Final[dict[str, tuple[Any, str]]] = {
    "protocol": (
        click.Choice(["gossip", "synchronous", "robust"]),
        "Round protocol (default: synchronous from three devices up).",
    ),
    "rounds": (int, "Number of rounds."),
    "quorum": (int, "Minimum number of devices in a round."),
    "min-devices": (int, "Minimum number of devices in the first round."),
    "deadline": (
        float,
        "Seconds to wait for slow devices once a quorum is ready (default: 120; 3600 for a whole app).",
    ),
    "fraction": (float, "Fraction of the devices that train in each round."),
    "min-examples": (int, "Minimum number of examples that a device needs to contribute."),
    "weighting": (
        click.Choice(["examples", "device"]),
        "Weight updates by their examples, or equally.",
    ),
    "optimizer": (
        click.Choice(["fedavg", "damped-momentum", "momentum", "fedadam"]),
        "Outer optimizer of the synchronous protocol.",
    ),
    "learning-rate": (float, "Learning rate of the outer optimizer."),
    "momentum": (float, "Momentum of the outer optimizer."),
    "decay": (float, "Divide the outer learning rate by 1 + decay × completed rounds."),
    "bits": (int, "Word size of updates: 8, 16 or 32."),
    "colluders": (
        int,
        "Number of colluding devices that the synchronous protocol protects against.",
    ),
    "clip-norm": (float, "Differential privacy: the largest L2 norm of a device's update."),
    "noise-multiplier": (
        float,
        "Differential privacy: the noise in the sum of the updates, relative to --clip-norm.",
    ),
    "attackers": (int, "Number of poisoned models that a robust round tolerates."),
    "fixed-roster": (bool, "Require the devices of the first round in every round."),
    "monitor": (str, "Metric that selects the best checkpoint and can stop the run."),
    "mode": (
        click.Choice(["min", "max"]),
        "Whether the monitored metric should fall or rise (default: from its name).",
    ),
    "patience": (int, "Stop after this many rounds without improvement."),
    "target": (float, "Stop when the monitored metric reaches this value."),
    "about": (str, "Purpose of the task, shown to the owners of other devices."),
}


def _add_setting_options(command: Any) -> Any:
    for name, (kind, text) in reversed(SETTING_OPTIONS.items()):
        command = click.option(
            f"--{name}", type=kind, is_flag=kind is bool or None, default=None, help=text
        )(command)
    return command


_add_app_options = combine_options(
    click.option(
        "--server",
        metavar="COMMAND",
        help="A Flower script that calls start_server, and its arguments, in quotes.",
    ),
    click.option(
        "--client",
        "clients",
        multiple=True,
        metavar="COMMAND",
        help="A Flower script that calls start_client, and its arguments. If repeated, the partition-id selects one.",
    ),
    click.option(
        "--simulation",
        metavar="COMMAND",
        help="A Flower script that calls start_simulation or run_simulation.",
    ),
    click.option(
        "--open",
        "is_open",
        is_flag=True,
        help="Send every reply, unmasked, to every device. Medians and queries need this.",
    ),
    click.option(
        "--open-metrics",
        "has_open_metrics",
        is_flag=True,
        help="Mask the weights, but show each device's metrics and count.",
    ),
    click.option(
        "--seed",
        type=click.IntRange(0, 2**32 - 1),
        help="Seed of the ServerApp's random numbers (default: a random one).",
    ),
    click.option(
        "--run-config",
        multiple=True,
        metavar=CONFIG_METAVAR,
        help="Override the run configuration of pyproject.toml.",
    ),
)


def _take_scripts(
    options: dict[str, Any], app: str | None, run_config: tuple[str, ...]
) -> ScriptOptions | None:
    """Remove the script options from a command's options and return them, or None if none is
    given.
    """
    from .flower_apps.script_commands import ScriptOptions

    scripts = ScriptOptions(
        options.pop("server"), options.pop("clients"), options.pop("simulation")
    )
    if scripts == ScriptOptions():
        return None
    if app is not None:
        raise click.UsageError(
            "Pass either an app with --flower, or scripts with --server, --client or --simulation."
        )
    if scripts.simulation is not None and (scripts.server is not None or scripts.clients):
        raise click.UsageError(
            "A simulation script contains its server and its clients. Omit --server and --client."
        )
    if scripts.server is not None and not scripts.clients:
        raise click.UsageError("--server needs --client, because every device runs both scripts.")
    if run_config:
        raise click.UsageError(
            "Scripts have no run configuration. Put their arguments after their names, in the same quotes."
        )
    return scripts


@click.command(cls=Command)
@click.argument("task")
@click.option(
    "--flower", "app", metavar="FOLDER|MODULE:APP", help="A Flower app, or a client in this folder."
)
@_add_app_options
@click.option(
    "--node-config", multiple=True, metavar=CONFIG_METAVAR, help="This device's node configuration."
)
@click.option(
    "--train-config",
    multiple=True,
    metavar=CONFIG_METAVAR,
    help="Add to the configuration in each message.",
)
@click.option(
    "--initial",
    metavar="MODULE:MODEL|FILE",
    help="Initial weights (default: from the ServerApp or get_parameters).",
)
@click.option(
    "--local",
    multiple=True,
    metavar="NAME",
    help="A tensor or layer that never leaves this device.",
)
@click.option(
    "--extend",
    is_flag=True,
    help="Continue a finished task up to --rounds, as a new task that the others accept.",
)
@click.option(
    "--restart", is_flag=True, help="If the task is closed, create or await a new one of its name."
)
@click.option("--cluster", metavar="NAME", help="This device's cluster, if it creates the task.")
@_add_setting_options
def run(
    task: str,
    app: str | None,
    run_config: tuple[str, ...],
    node_config: tuple[str, ...],
    **options: Any,
) -> None:
    """Run a Flower app or scripts without a server.

    Run this on every device. The first device creates TASK, and the other owners accept it with
    `chinwag task accept`. Every device runs the app's ServerApp and ClientApp, or the server script
    and the client script. Options that take over the ServerApp's job, such as --rounds, --optimizer
    and --initial, run only the client in Chinwag's own rounds.
    """
    out = get_output()
    scripts = _take_scripts(options, app, run_config)
    if app is None and scripts is None:
        raise click.UsageError(
            "Pass an app with --flower, a pair of scripts with --server and --client, or a script with --simulation."
        )
    if find_spec("flwr") is None:
        raise ControlError(
            "Flower is not installed in this environment.",
            format_install_command(FLOWER_REQUIREMENT),
            Exit.USAGE,
        )
    os.environ.setdefault("FLWR_TELEMETRY_ENABLED", "0")
    from protocol.custom_models.task_builder import check_settings

    from .app_session import LogReplaced

    try:
        with explain_unsupported_version():
            from .flower_launch import RunOptions, launch_flower, launch_scripts
    except ImportError as error:
        remedy = format_install_command(FLOWER_REQUIREMENT)
        raise ControlError(
            f"The installed Flower cannot be imported: {error}.", remedy, Exit.VERSION
        ) from None
    chosen = RunOptions(
        cluster=options.pop("cluster"),
        train_config=options.pop("train_config"),
        initial=options.pop("initial"),
        local=options.pop("local"),
        extend=options.pop("extend"),
        restart=options.pop("restart"),
        is_open=options.pop("is_open"),
        has_open_metrics=options.pop("has_open_metrics"),
        seed=options.pop("seed"),
        verbose=not out.settings.is_quiet,
        # An absent flag is False or None.
        settings=check_settings(
            {name: value for name, value in options.items() if value is not False}
        ),
    )
    try:
        # With --json, standard output must hold nothing but the result.
        with (
            redirect_stdout(sys.stderr if out.settings.is_json else sys.stdout),
            explain_unsupported_version(),
        ):
            if scripts is not None:
                result = launch_scripts(out.home, task, scripts, node_config, chosen)
            else:
                assert app is not None
                result = launch_flower(out.home, task, app, run_config, node_config, chosen)
    except LogReplaced:
        out.print_info(
            "The other devices have repeated a step. Starting the app again to replay their steps."
        )
        sys.stdout.flush()
        command = [sys.executable, *sys.orig_argv[1:]]
        if sys.platform == "win32":  # There, exec would return to the shell immediately.
            import subprocess

            raise SystemExit(subprocess.call(command)) from None
        os.execv(sys.executable, command)
    scores = ", ".join(f"{name} {value:.4g}" for name, value in result["evaluation"].items())
    out.print_result(
        dict(result),
        f"Finished. The final model on this device's data: {scores}." if scores else "Finished.",
    )


@click.command(cls=Command, context_settings={"allow_interspersed_args": False})
@click.argument("arguments", metavar="SCRIPT [ARGUMENTS]...", nargs=-1, type=click.UNPROCESSED)
@click.option(
    "--peers",
    "-n",
    "count",
    type=PEER_COUNT,
    default=3,
    show_default=True,
    help="Number of local peers.",
)
@click.option(
    "--flower",
    "app",
    metavar="FOLDER|MODULE:APP",
    help="Run this Flower app instead. Arguments after -- go to `chinwag run`.",
)
@_add_app_options
@click.option(
    "--node-config",
    multiple=True,
    metavar=CONFIG_METAVAR,
    help="Add to each peer's partition-id and num-partitions.",
)
@click.option(
    "--initial",
    metavar="MODULE:MODEL|FILE",
    help="Initial weights of the Flower client, which then runs without its ServerApp.",
)
@_add_setting_options
def rehearse(arguments: tuple[str, ...], count: int, app: str | None, **options: Any) -> None:
    """Try a training script with local peers.

    Each temporary daemon gets its own copy of SCRIPT, and the task is accepted everywhere. A copy
    selects its data from $CHINWAG_PARTITION and $CHINWAG_PARTITIONS, which also replace {partition}
    and {partitions} in ARGUMENTS and in the command lines of Flower scripts. Options before SCRIPT
    override its settings.
    """
    from protocol.custom_models.task_builder import check_settings

    from .local_test_network import run_scripts, start_local_peers

    out = get_output()
    scripts = _take_scripts(options, app, options["run_config"])
    flower_arguments = _take_flower_arguments(options)
    project_arguments = []
    if scripts is not None:
        count = _count_peers(scripts, count)
        project_arguments = _format_scripts(scripts, count)
    elif app is not None:
        project_arguments = ["--flower", _locate_app(app)]
    elif flower_arguments:
        raise click.UsageError(
            f"{flower_arguments[0]} applies only to a Flower app or Flower scripts."
        )
    else:
        _check_training_script(arguments)
    is_flower = bool(project_arguments)
    if is_flower:
        partition = "partition-id={partition} num-partitions={partitions}"
        command = ("-m", "chinwag", "run", "rehearsal", *project_arguments)
        arguments = (*command, "--node-config", partition, *flower_arguments, *arguments)
    settings = check_settings(options)
    out.print_info(f"Starting {count} peers on this computer …")
    with start_local_peers(count) as peers:
        out.print_info(f"Follow the rounds with: chinwag --home {peers[0].home} watch")
        run_scripts(
            peers,
            [sys.executable, *arguments],
            settings,
            lambda line: click.echo(line, err=True),
            isolate=is_flower,
        )
        tasks = Control.of(peers[0].home).get("/status")["tasks"]
    if not tasks:
        raise ControlError(
            "The script ended without training a task.",
            "call chinwag.participate() and loop over run.rounds()",
            Exit.FAILED,
        )
    out.print_result(
        {"peers": count, "tasks": tasks},
        *(line for task in tasks for line in format_custom_status(view_response(task))),
    )


def _count_peers(scripts: ScriptOptions, count: int) -> int:
    """Return the number of peers for a rehearsal. If --client is repeated, there is one peer for
    each.
    """
    if len(scripts.clients) < 2:
        return count
    if is_given("count") and count != len(scripts.clients):
        raise click.UsageError(
            f"--client is given {len(scripts.clients)} times, but --peers is {count}. Give it once, or once per peer."
        )
    if len(scripts.clients) > MAX_REHEARSAL_PEERS:
        raise click.UsageError(
            f"A rehearsal has at most {MAX_REHEARSAL_PEERS} peers, but --client is given {len(scripts.clients)} times."
        )
    return len(scripts.clients)


def _format_scripts(scripts: ScriptOptions, count: int) -> list[str]:
    """Check every peer's scripts, and return the arguments with which `chinwag run` finds them from
    a copy of the working directory.
    """
    from .flower_apps.script_commands import ScriptCommand

    for partition in range(count):
        scripts.resolve({"partition-id": partition, "num-partitions": count})
    lines = [("--server", scripts.server), ("--simulation", scripts.simulation)]
    lines += [("--client", line) for line in scripts.clients]
    return [
        f"{option}={ScriptCommand.parse(line).make_portable()}"
        for option, line in lines
        if line is not None
    ]


def _locate_app(app: str) -> str:
    """Return the reference with which `chinwag run` finds an app from a copy of the working
    directory.
    """
    from .flower_apps.script_advice import check_not_scripts

    check_not_scripts(Path(app))
    if Path(app).is_dir():
        app = os.path.relpath(app)
    if app.startswith(".."):
        app = str(Path(app).resolve())
    return app


def _check_training_script(arguments: tuple[str, ...]) -> None:
    from .flower_apps.script_advice import GENERAL_ADVICE, is_flower_script, suggest_options

    if not arguments:
        raise click.UsageError(
            "Name a Python script, a Flower app with --flower, or Flower scripts with --server and --client."
        )
    script = Path(arguments[0])
    options = suggest_options(script) if script.is_dir() or is_flower_script(script) else None
    if options is not None or is_flower_script(script):
        advice = GENERAL_ADVICE if options is None else f"chinwag rehearse {options}"
        raise ControlError(
            f"{script} would start Flower's own server or client.", advice, Exit.USAGE
        )
    if not script.is_file():
        raise click.UsageError(f"There is no script {script}.")


def _take_flower_arguments(options: dict[str, Any]) -> list[str]:
    """Remove the options that only a Flower app has from those of `rehearse`, and return them as
    arguments for `chinwag run`.
    """
    arguments = []
    if options.pop("is_open"):
        arguments.append("--open")
    if options.pop("has_open_metrics"):
        arguments.append("--open-metrics")
    for name in ("seed", "initial"):
        value = options.pop(name)
        if value is not None:
            arguments += [f"--{name}", str(value)]
    for name in ("run_config", "node_config"):
        for value in options.pop(name):
            arguments += [f"--{name.replace('_', '-')}", value]
    return arguments
