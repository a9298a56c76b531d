"""The choice between running a whole Flower app and running only its client, for `chinwag run`."""

from __future__ import annotations

import time
from collections.abc import Iterable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from peer.client.model_adapters import ModelError
from peer.home.model_checkpoints import locate_checkpoint
from peer.local_api.training_script_client import RETRY_S
from peer.text.errors import Exit
from protocol.custom_models.task_definition import APP

from .flower import FlowerNode, check_replacement, run_flower
from .flower_apps import adaptations
from .flower_apps.local_node import derive_node_id
from .flower_apps.project import Project
from .flower_apps.runner import AppOptions, create_app_task, run_app
from .flower_apps.script_commands import ScriptExited, ScriptOptions
from .run_results import FlowerResult
from .task_lookup import (
    CLOSED_ADVICE,
    FoundTask,
    Reporter,
    describe_closed,
    fetch_peer_id,
    fetch_run_status,
    find_task,
    resolve_settings,
)

APP_SETTINGS: Final = {
    "quorum",
    "min_devices",
    "deadline",
    "min_examples",
    "bits",
    "colluders",
    "clip_norm",
    "noise_multiplier",
    "about",
}
"""The settings that apply to a whole app. Every other one describes Chinwag's own rounds, which
replace the ServerApp.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class RunOptions(AppOptions):
    """The options of `chinwag run`. `settings` holds the task settings that the user has given.

    `is_open`, `has_open_metrics` and `seed` apply only to a whole app.
    """

    verbose: bool
    restart: bool
    # These apply only if the client runs without its ServerApp.
    train_config: tuple[str, ...]
    initial: str | None
    local: tuple[str, ...]
    extend: bool

    def list_client_flags(self) -> list[str]:
        """Return the given flags that apply only if the client runs without its ServerApp."""
        is_given = {
            "--train-config": bool(self.train_config),
            "--initial": self.initial is not None,
            "--local": bool(self.local),
            "--extend": self.extend,
        }
        return [flag for flag in is_given if is_given[flag]]


def launch_flower(
    home: Path,
    name: str,
    reference: str,
    run_config: Iterable[str],
    node_config: Iterable[str],
    options: RunOptions,
) -> FlowerResult:
    """Create or join the task `name` with a Flower app, and return its history and final
    evaluation. Raises ControlError.

    An existing task decides whether the whole app runs.
    """
    project = Project.read(reference, run_config, node_config)
    # Before whole apps could run, MODULE:APP worked on two devices without a further option.
    options = replace(options, may_open_pair=not Path(reference).is_dir())
    return _launch(home, name, project, options)


def launch_scripts(
    home: Path, name: str, scripts: ScriptOptions, node_config: Iterable[str], options: RunOptions
) -> FlowerResult:
    """Create or join the task `name` with the scripts of a Flower project. The result and the
    options are those of `launch_flower`.
    """
    adaptations.check_flower_version()
    project = Project.read_scripts(scripts, node_config)
    assert project.scripts is not None
    try:
        result = _launch(home, name, project, options)
        if project.server is None:
            project.scripts.disconnect_client()
    except adaptations.AppStopped as stop:
        raise stop.error from None
    except ScriptExited as error:
        raise ModelError(f"The script {error}.", exit=Exit.FAILED) from None
    finally:
        project.scripts.close()
    return result


def _launch(home: Path, name: str, project: Project, options: RunOptions) -> FlowerResult:
    reporter = Reporter(name, verbose=options.verbose)
    settings, may_create = resolve_settings(options.settings, create=True)
    options = replace(options, settings=settings)
    replacing = [f"--{key.replace('_', '-')}" for key in settings if key not in APP_SETTINGS]
    replacing += options.list_client_flags()
    with_closed = not options.restart
    while (found := find_task(home, name, with_closed=with_closed)) is None and not may_create:
        reporter.wait("waiting for another device to create the task")
        time.sleep(RETRY_S)
    if found is not None:
        is_whole = found.protocol == APP
    else:
        is_whole = project.server is not None and not replacing
    if not is_whole:
        reasons = replacing or ["a task that has Chinwag's own rounds"]
        return _run_client(home, name, project, options, reasons, reporter)
    if found is not None and found.is_closed:
        return _report_closed_app(home, found, reporter)
    if project.server is None:
        raise ModelError(
            f"The task {name!r} runs a whole app, but this project has no ServerApp.",
            "pass the app's folder, or add --server",
            Exit.USAGE,
        )
    if replacing:
        raise ModelError(
            f"The task {name!r} runs the app's ServerApp, so {replacing[0]} does not apply.",
            "omit it",
            Exit.USAGE,
        )
    adaptations.check_flower_version()
    task_id = found.id if found else create_app_task(home, name, project, options, reporter)
    return run_app(home, task_id, project, options, reporter)


def _report_closed_app(home: Path, task: FoundTask, reporter: Reporter) -> FlowerResult:
    """Return the history of a closed app. Raises ModelError if this device has no model of it."""
    if not locate_checkpoint(home, bytes.fromhex(task.id), "model").exists():
        raise ModelError(f"This device has no model of the task {task.id[:8]}. {CLOSED_ADVICE}")
    reporter.warn(describe_closed(task))
    reporter.report(
        f"write the model with: chinwag model export {task.id[:8]} -o model.safetensors"
    )
    return {"history": fetch_run_status(home, task.id)["history"], "evaluation": {}}


def _run_client(
    home: Path,
    name: str,
    project: Project,
    options: RunOptions,
    reasons: list[str],
    reporter: Reporter,
) -> FlowerResult:
    if project.scripts is not None and project.server is not None:
        problem = f"With {', '.join(reasons)}, only the client runs, but the script `{project.server}` sets up the rounds itself."
        raise ModelError(
            problem,
            "change the rounds in the script or its arguments, or pass --client alone",
            Exit.USAGE,
        )
    if options.is_open or options.has_open_metrics or options.seed is not None:
        if project.server:
            cause = f"with {', '.join(reasons)}, only the client runs"
        else:
            cause = "this project has no ServerApp"
        raise ModelError(
            f"--open, --open-metrics and --seed apply to a whole app, but {cause}.", exit=Exit.USAGE
        )
    if project.server is not None:
        check_replacement(
            project, options.settings, reasons, reporter, has_initial=options.initial is not None
        )
    node = FlowerNode(project, derive_node_id(fetch_peer_id(home)))
    return run_flower(
        name,
        node,
        options.initial,
        options.train_config,
        home=home,
        verbose=options.verbose,
        local=options.local,
        extend=options.extend,
        restart=options.restart,
        cluster=options.cluster,
        **options.settings,
    )
