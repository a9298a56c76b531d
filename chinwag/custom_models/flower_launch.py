"""The choice between running a whole Flower app and running only its client, for `chinwag run`."""

from __future__ import annotations

import time
from collections.abc import Iterable
from pathlib import Path
from typing import Any, Final

from peer.client.model_adapters import ModelError
from peer.local_api.api_client import Control, Exit
from peer.local_api.training_script_client import RETRY_S
from protocol.custom_models.task_definition import APP

from .flower import FlowerNode, check_replacement, run_flower
from .flower_apps import adaptations
from .flower_apps.local_node import derive_node_id
from .flower_apps.project import Project
from .flower_apps.runner import AppOptions, create_app_task, run_app
from .flower_apps.script_commands import ScriptExited, ScriptOptions
from .task_lookup import Reporter, find_card, resolve_settings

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

CLIENT_OPTIONS: Final = ("train_config", "initial", "local", "extend")
APP_OPTIONS: Final = ("is_open", "has_open_metrics", "seed")


def launch_flower(
    home: Path,
    name: str,
    reference: str,
    run_config: Iterable[str],
    node_config: Iterable[str],
    options: dict[str, Any],
    *,
    verbose: bool,
) -> dict[str, Any]:
    """Create or join the task `name` with a Flower app, and return its history and final
    evaluation. Raises ControlError.

    `options` holds only the options that the user has given. An existing task decides whether the
    whole app runs.
    """
    project = Project.read(reference, run_config, node_config)
    # Before whole apps could run, MODULE:APP worked on two devices without a further option.
    return _launch(
        home, name, project, options, may_open_pair=not Path(reference).is_dir(), verbose=verbose
    )


def launch_scripts(
    home: Path,
    name: str,
    scripts: ScriptOptions,
    node_config: Iterable[str],
    options: dict[str, Any],
    *,
    verbose: bool,
) -> dict[str, Any]:
    """Create or join the task `name` with the scripts of a Flower project. The result and the
    options are those of `launch_flower`.
    """
    adaptations.check_flower_version()
    project = Project.read_scripts(scripts, node_config)
    assert project.scripts is not None
    try:
        result = _launch(home, name, project, options, may_open_pair=False, verbose=verbose)
        if project.server is None:
            project.scripts.disconnect_client()
    except adaptations.AppStopped as stop:
        raise stop.error from None
    except ScriptExited as error:
        raise ModelError(f"The script {error}.", exit=Exit.FAILED) from None
    finally:
        project.scripts.close()
    return result


def _launch(
    home: Path,
    name: str,
    project: Project,
    options: dict[str, Any],
    *,
    may_open_pair: bool,
    verbose: bool,
) -> dict[str, Any]:
    reporter = Reporter(name, verbose=verbose)
    task_options = {
        key: value
        for key, value in options.items()
        if key not in (*CLIENT_OPTIONS, *APP_OPTIONS, "cluster")
    }
    settings, may_create = resolve_settings(task_options, create=True)
    replacing = [
        f"--{key.replace('_', '-')}"
        for key in (*settings, *options)
        if key in CLIENT_OPTIONS or key in settings.keys() - APP_SETTINGS
    ]
    replacing = list(dict.fromkeys(replacing))
    while (card := find_card(home, name)) is None and not may_create:
        reporter.wait("waiting for another device to create the task")
        time.sleep(RETRY_S)
    is_whole = (
        card["custom"]["protocol"] == APP if card else project.server is not None and not replacing
    )
    if not is_whole:
        return _run_client(
            home,
            name,
            project,
            options,
            settings,
            replacing or ["a task that has Chinwag's own rounds"],
            reporter,
            verbose,
        )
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
    app_options = AppOptions(
        settings,
        "is_open" in options,
        may_open_pair,
        options.get("seed"),
        options.get("cluster"),
        has_open_metrics="has_open_metrics" in options,
    )
    task_id = card["id"] if card else create_app_task(home, name, project, app_options, reporter)
    return run_app(home, task_id, project, app_options, reporter)


def _run_client(
    home: Path,
    name: str,
    project: Project,
    options: dict[str, Any],
    settings: dict[str, Any],
    reasons: list[str],
    reporter: Reporter,
    verbose: bool,
) -> dict[str, Any]:
    if project.scripts is not None and project.server is not None:
        problem = f"With {', '.join(reasons)}, only the client runs, but the script `{project.server}` sets up the rounds itself."
        raise ModelError(
            problem,
            "change the rounds in the script or its arguments, or pass --client alone",
            Exit.USAGE,
        )
    if options.keys() & APP_OPTIONS:
        if project.server:
            cause = f"with {', '.join(reasons)}, only the client runs"
        else:
            cause = "this project has no ServerApp"
        raise ModelError(
            f"--open, --open-metrics and --seed apply to a whole app, but {cause}.", exit=Exit.USAGE
        )
    if project.server is not None:
        check_replacement(project, settings, reasons, reporter, has_initial="initial" in options)
    node = FlowerNode(
        project, derive_node_id(bytes.fromhex(Control.of(home).get("/status")["peer"]))
    )
    others = {
        key: value for key, value in options.items() if key not in ("initial", "train_config")
    }
    return run_flower(
        name,
        node,
        options.get("initial"),
        options.get("train_config", ()),
        home=home,
        verbose=verbose,
        **others,
    )
