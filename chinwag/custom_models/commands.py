"""The `chinwag run` and `chinwag rehearse` commands, which train a user's own model."""

from __future__ import annotations

import os
import sys
from contextlib import redirect_stdout
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Final

import click

from peer.api_client import Control, ControlError, Exit
from peer.cli.output import get_output
from peer.cli.root_command import Command
from peer.cli.tasks.custom_models import format_custom_status

SETTING_OPTIONS: Final[dict[str, tuple[Any, str]]] = {
    "protocol": (click.Choice(["gossip", "synchronous", "robust"]), "Round protocol (default: synchronous from three devices up)."),
    "rounds": (int, "Number of rounds."),
    "quorum": (int, "Minimum number of devices in a round."),
    "min-devices": (int, "Minimum number of devices in the first round."),
    "deadline": (float, "Seconds to wait for slow devices once a quorum is ready (default: 120; 3600 for a whole app)."),
    "fraction": (float, "Fraction of the devices that train in each round."),
    "min-examples": (int, "Minimum number of examples that a device needs to contribute."),
    "weighting": (click.Choice(["examples", "device"]), "Weight updates by their examples, or equally."),
    "optimizer": (click.Choice(["fedavg", "damped-momentum", "momentum", "fedadam"]), "Outer optimizer of the synchronous protocol."),
    "learning-rate": (float, "Learning rate of the outer optimizer."),
    "momentum": (float, "Momentum of the outer optimizer."),
    "decay": (float, "Divide the outer learning rate by 1 + decay × completed rounds."),
    "bits": (int, "Word size of updates: 16 or 32."),
    "colluders": (int, "Number of colluding devices that the synchronous protocol protects against."),
    "clip-norm": (float, "Differential privacy: the largest L2 norm of a device's update."),
    "noise-multiplier": (float, "Differential privacy: the noise in the sum of the updates, relative to --clip-norm."),
    "attackers": (int, "Number of poisoned models that a robust round tolerates."),
    "fixed-roster": (bool, "Require the devices of the first round in every round."),
    "monitor": (str, "Metric that selects the best checkpoint and can stop the run."),
    "mode": (click.Choice(["min", "max"]), "Whether the monitored metric should fall or rise (default: from its name)."),
    "patience": (int, "Stop after this many rounds without improvement."),
    "target": (float, "Stop when the monitored metric reaches this value."),
    "about": (str, "Purpose of the task, shown to the owners of other devices."),
}


def _add_setting_options(command: Any) -> Any:
    for name, (kind, text) in reversed(SETTING_OPTIONS.items()):
        command = click.option(f"--{name}", type=kind, is_flag=kind is bool or None, default=None, help=text)(command)
    return command


@click.command(cls=Command)
@click.argument("task")
@click.option("--flower", "app", required=True, metavar="FOLDER|MODULE:APP", help="A Flower project, or a client in this folder.")
@click.option("--open", "is_open", is_flag=True, help="Send every reply, unmasked, to every device. Medians and queries need this.")
@click.option("--seed", type=click.IntRange(0, 2**32 - 1), help="Seed of the ServerApp's random numbers (default: a random one).")
@click.option("--run-config", multiple=True, metavar="'KEY=VALUE …'", help="Override the run configuration of pyproject.toml.")
@click.option("--node-config", multiple=True, metavar="'KEY=VALUE …'", help="This device's node configuration.")
@click.option("--train-config", multiple=True, metavar="'KEY=VALUE …'", help="Add to the configuration in each message.")
@click.option("--initial", metavar="MODULE:MODEL|FILE", help="Initial weights (default: from the ServerApp or get_parameters).")
@click.option("--local", multiple=True, metavar="NAME", help="A tensor or layer that never leaves this device.")
@click.option("--extend", is_flag=True, help="Continue a finished task up to --rounds, as a new task that the others accept.")
@click.option("--cluster", metavar="NAME", help="This device's cluster, if it creates the task.")
@_add_setting_options
def run(task: str, app: str, run_config: tuple[str, ...], node_config: tuple[str, ...], **options: Any) -> None:
    """Run a Flower app without a server.

    Run this on every device. The first device creates TASK, and the other owners accept it with `chinwag task accept`. Every device
    runs the app's ServerApp and ClientApp. Options that take over the ServerApp's job, such as --rounds, --optimizer and --initial, run
    only the client in Chinwag's own rounds.
    """
    out = get_output()
    if find_spec("flwr") is None:
        raise ControlError("Flower is not installed in this environment.", "pip install 'chinwag[flower]'", Exit.USAGE)
    os.environ.setdefault("FLWR_TELEMETRY_ENABLED", "0")
    from .app_session import LogReplaced

    try:
        from .flower_launch import launch_flower
    except ImportError as error:
        raise ControlError(f"The installed Flower is not supported: {error}.", "pip install 'chinwag[flower]'", Exit.VERSION) from None
    chosen = {name: value for name, value in options.items() if value is not None and value is not False and value != ()}
    try:
        # With --json, standard output must hold nothing but the result.
        with redirect_stdout(sys.stderr if out.settings.is_json else sys.stdout):
            result = launch_flower(out.home, task, app, run_config, node_config, chosen, verbose=not out.settings.is_quiet)
    except LogReplaced:
        out.print_info("The other devices have repeated a step. Starting the app again to replay their steps.")
        sys.stdout.flush()
        command = [sys.executable, *sys.orig_argv[1:]]
        if sys.platform == "win32":  # There, exec would return to the shell immediately.
            import subprocess

            raise SystemExit(subprocess.call(command)) from None
        os.execv(sys.executable, command)
    scores = ", ".join(f"{name} {value:.4g}" for name, value in result["evaluation"].items())
    out.print_result(result, f"Finished. The final model on this device's data: {scores}." if scores else "Finished.")


@click.command(cls=Command, context_settings={"allow_interspersed_args": False})
@click.argument("arguments", metavar="SCRIPT [ARGUMENTS]...", nargs=-1, type=click.UNPROCESSED)
@click.option("--peers", "-n", "count", type=click.IntRange(2, 24), default=3, show_default=True, help="Number of local peers.")
@click.option("--flower", "app", metavar="FOLDER|MODULE:APP", help="Run this Flower app instead. Arguments after -- go to `chinwag run`.")
@click.option("--open", "is_open", is_flag=True, help="Run the Flower app in the open mode, without masks.")
@click.option("--seed", type=click.IntRange(0, 2**32 - 1), help="Seed of the ServerApp's random numbers (default: a random one).")
@click.option("--run-config", multiple=True, metavar="'KEY=VALUE …'", help="Override the run configuration of pyproject.toml.")
@click.option("--node-config", multiple=True, metavar="'KEY=VALUE …'", help="Add to each peer's partition-id and num-partitions.")
@click.option("--initial", metavar="MODULE:MODEL|FILE", help="Initial weights of the Flower client, which then runs without its ServerApp.")
@_add_setting_options
def rehearse(arguments: tuple[str, ...], count: int, app: str | None, **options: Any) -> None:
    """Try a training script with local peers.

    Each temporary daemon gets its own copy of SCRIPT, and the task is accepted everywhere. A copy selects its data from
    $CHINWAG_PARTITION and $CHINWAG_PARTITIONS, which also replace {partition} and {partitions} in ARGUMENTS. Options before SCRIPT
    override its settings.
    """
    from .local_test_network import run_scripts, start_local_peers

    out = get_output()
    flower_arguments = _take_flower_arguments(options)
    if app is not None:
        partition = "partition-id={partition} num-partitions={partitions}"
        app = os.path.relpath(app) if Path(app).is_dir() else app
        app = str(Path(app).resolve()) if app.startswith("..") else app
        arguments = ("-m", "chinwag", "run", "rehearsal", "--flower", app, "--node-config", partition, *flower_arguments, *arguments)
    elif flower_arguments:
        raise click.UsageError(f"{flower_arguments[0]} applies only to --flower.")
    elif not arguments or not Path(arguments[0]).is_file():
        raise click.UsageError(
            f"There is no script {arguments[0]}." if arguments else "Name a Python script, or a Flower app with --flower."
        )
    settings = {name: value for name, value in options.items() if value is not None}
    out.print_info(f"Starting {count} peers on this computer …")
    with start_local_peers(count) as peers:
        if app is not None:  # An app sees its nodes in the order of their ids, and a seed should always sample the same partitions.
            peers = sorted(peers, key=lambda peer: Control.of(peer.home).get("/status")["peer"])
        out.print_info(f"Follow the rounds with: chinwag --home {peers[0].home} watch")
        run_scripts(peers, [sys.executable, *arguments], settings, lambda line: click.echo(line, err=True), isolate=app is not None)
        tasks = Control.of(peers[0].home).get("/status")["tasks"]
    if not tasks:
        raise ControlError(
            "The script ended without training a task.", "call chinwag.participate() and loop over run.rounds()", Exit.FAILED
        )
    out.print_result({"peers": count, "tasks": tasks}, *(line for task in tasks for line in format_custom_status(task)))


def _take_flower_arguments(options: dict[str, Any]) -> list[str]:
    """Remove the options that only a Flower app has from those of `rehearse`, and return them as arguments for `chinwag run`."""
    arguments = []
    if options.pop("is_open"):
        arguments.append("--open")
    for name in ("seed", "initial"):
        value = options.pop(name)
        if value is not None:
            arguments += [f"--{name}", str(value)]
    for name in ("run_config", "node_config"):
        for value in options.pop(name):
            arguments += [f"--{name.replace('_', '-')}", value]
    return arguments
