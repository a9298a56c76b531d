"""Running a whole Flower app on this device, and creating its task if necessary."""

from __future__ import annotations

import hashlib
import os
import secrets
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from peer.client.model_adapters import ModelError
from peer.home.model_checkpoints import locate_checkpoint
from peer.local_api.api_client import Control
from peer.privacy.accounting import DELTA
from peer.privacy.device_level import compute_stated_epsilon
from peer.text.errors import Exit
from protocol.cards.task_record import DEFAULT_COLLUDERS
from protocol.custom_models.messages import MAX_ROSTER
from protocol.custom_models.task_builder import TaskSettings
from protocol.custom_models.task_definition import APP, CustomTask, compute_min_quorum

from ..app_session import AppSession
from ..run_results import FlowerResult
from ..stored_tensors import save_task_file
from ..task_lookup import (
    SETTINGS_VARIABLE,
    Reporter,
    create_task,
    fetch_peer_id,
    find_task,
)
from ..task_settings import needs_masks
from . import adaptations
from .aggregation_probe import Verdict, probe_app
from .dry_run import AppPlan, make_plan
from .grid import ReplicatedGrid
from .local_node import LocalNode, create_server_context, derive_node_id, derive_run_id
from .masking_rules import Mode
from .probe_runs import ProbeSettings
from .progress import AppProgress
from .project import Project
from .random_state import RandomStates, import_torch_if_used
from .roll_call import Manifest, decode_reply
from .training_loops import track_loops

DEFAULT_DEADLINE_S: Final = 3600.0
"""The time for which a step waits for a connected device. It is the default timeout of Flower's
strategies.
"""

OPEN_ADVICE: Final = "add --open to send every reply, unmasked, to every device"
OPEN_METRICS_ADVICE: Final = "add --open-metrics, which keeps the weights masked and shows every device's metrics and number of examples"


INITIAL_ARRAYS_SLOT: Final = "initial"
"""The suffix of the file in which the author keeps the initial arrays until the app has ended."""


@dataclass(frozen=True, slots=True)
class AppOptions:
    """The user's choices for an app. `may_open_pair` lets two devices, which cannot mask anything,
    use the open mode unasked.
    """

    settings: TaskSettings
    is_open: bool = False
    may_open_pair: bool = False
    seed: int | None = None
    cluster: str | None = None
    has_open_metrics: bool = False

    @property
    def mode(self) -> Mode:
        """The requested mode. Raises ModelError if the options contradict each other."""
        if self.is_open and self.has_open_metrics:
            raise ModelError(
                "--open and --open-metrics exclude each other.",
                "use --open-metrics to keep the weights masked",
                Exit.USAGE,
            )
        if self.is_open:
            return Mode.OPEN
        return Mode.OPEN_METRICS if self.has_open_metrics else Mode.MASKED


def create_app_task(
    home: Path, name: str, project: Project, options: AppOptions, reporter: Reporter
) -> str:
    """Check the app in a dry run, create its task and return the task's id. Raises ModelError if
    the app cannot run faithfully.

    If another device has created a task of this name during the dry run, return the id of that task
    instead.
    """
    reporter.report("checking the ServerApp in a dry run")
    import_torch_if_used(project.folder)
    seed = secrets.randbits(32) if options.seed is None else options.seed
    members = 1 + Control.of(home).get("/status")["known_peers"]
    can_mask = needs_masks(home)
    n_nodes = min(
        max(members, options.settings.get("min_devices", 0), options.settings.get("quorum", 0), 2),
        MAX_ROSTER,
    )
    plan = make_plan(project, wants_masks=options.mode is not Mode.OPEN, seed=seed, n_nodes=n_nodes)
    _check_rehearsal_size(plan)
    defaults = TaskSettings(protocol=APP, deadline=DEFAULT_DEADLINE_S, bits=32)
    settings = defaults | options.settings
    settings["rounds"] = plan.rounds or project.run_config.get("num-server-rounds") or 1
    _add_privacy_settings(settings, plan, reporter)
    if options.mode is not Mode.OPEN and not plan.is_known_to_average:
        quorum = settings.get("quorum", _compute_masked_quorum(settings))
        probe_settings = ProbeSettings(seed, max(n_nodes, quorum), quorum, plan.initial_arrays)
        verdict = probe_app(project, options.mode, probe_settings)
        _check_verdict(verdict, settings, reporter, can_mask=can_mask)
    found = find_task(home, name)
    if found is not None and found.protocol == APP:
        return found.id
    mode = _choose_mode(options, settings, reporter, can_mask=can_mask)
    settings.setdefault("quorum", 2 if mode is Mode.OPEN else _compute_masked_quorum(settings))
    min_nodes = max(settings["quorum"], plan.min_nodes)
    settings["min_devices"] = max(settings.get("min_devices", min(members, 3)), min_nodes)
    app = {"is_masked": mode is not Mode.OPEN, "seed": seed, "min_nodes": min_nodes}
    if mode is Mode.OPEN_METRICS:
        app["has_open_metrics"] = True
    request = {
        "name": name,
        "tensors": [{"name": "message", "dtype": "F32", "shape": [max(plan.size, 1)]}],
        "settings": settings,
        "initial": bytes(32).hex(),
        "frozen": _hash_run_config(project).hex(),
        "app": app,
    }
    task_id = create_task(home, request, options.cluster, reporter)
    if plan.initial_arrays:
        # The command may be restarted while it waits for the other owners to accept.
        save_task_file(home, task_id, INITIAL_ARRAYS_SLOT, plan.initial_arrays)
    return task_id


def _check_rehearsal_size(plan: AppPlan) -> None:
    """Raise ModelError if a rehearsal has fewer peers than the strategy waits for. No further peer
    could ever join it.
    """
    n_peers = os.environ.get("CHINWAG_PARTITIONS", "")
    if SETTINGS_VARIABLE in os.environ and n_peers.isdecimal() and int(n_peers) < plan.min_nodes:
        problem = f"{plan.strategy} waits for {plan.min_nodes} nodes, but the rehearsal has {n_peers} peers."
        raise ModelError(
            problem, f"add --peers {plan.min_nodes}, or lower the strategy's minimum", Exit.USAGE
        )


def _add_privacy_settings(settings: TaskSettings, plan: AppPlan, reporter: Reporter) -> None:
    clipping = plan.clipping
    if clipping is None or clipping.noise_multiplier == 0:
        return
    if clipping.devices > MAX_ROSTER:
        raise ModelError(
            f"The app's noise is meant for {clipping.devices} devices, but at most {MAX_ROSTER} can take part in a round."
        )
    required = TaskSettings(
        noise_multiplier=clipping.noise_multiplier, clip_norm=clipping.clip_norm
    )
    for name, value in required.items():
        if settings.get(name, value) != value:
            raise ModelError(
                f"The app's wrapper sets {name} to {value:g}. Omit the option, or change the app.",
                exit=Exit.USAGE,
            )
    settings.update(required)
    settings.setdefault("quorum", max(clipping.devices, _compute_masked_quorum(settings)))
    if settings["quorum"] != clipping.devices:
        reporter.warn(
            f"the noise is scaled to rounds of {settings['quorum']} devices, not to the wrapper's {clipping.devices}"
        )


def _compute_masked_quorum(settings: TaskSettings) -> int:
    return compute_min_quorum(settings.get("colluders", DEFAULT_COLLUDERS), 0)


def _check_verdict(
    verdict: Verdict, settings: TaskSettings, reporter: Reporter, *, can_mask: bool
) -> None:
    """Act on the probe of the app's own code. Raises ModelError, which names the next mode that
    suffices, if it behaves differently in the requested mode.
    """
    if verdict.obstacle is None:
        if verdict.n_checked_rounds is not None:
            reporter.report(
                f"the dry run has checked the app up to round {verdict.n_checked_rounds}"
            )
        return
    advice: str | None = OPEN_ADVICE
    if "noise_multiplier" in settings:
        advice = None
    elif verdict.mode is Mode.OPEN_METRICS and can_mask:
        advice = OPEN_METRICS_ADVICE
    raise ModelError(
        f"This app cannot run under masks, because {verdict.obstacle}.", advice, Exit.REFUSED
    )


def _choose_mode(
    options: AppOptions, settings: TaskSettings, reporter: Reporter, *, can_mask: bool
) -> Mode:
    """Return the task's mode. Raises ModelError if the network or differential privacy rules out
    the requested one.
    """
    is_private = "noise_multiplier" in settings
    if options.is_open and is_private:
        raise ModelError(
            "Differential privacy needs masks: in the open mode, every device would see the updates.",
            "omit --open",
        )
    if options.has_open_metrics and is_private:
        raise ModelError(
            "Differential privacy needs masked metrics: open ones would describe single devices.",
            "omit --open-metrics",
        )
    if options.is_open or can_mask or is_private or settings.keys() & {"quorum", "colluders"}:
        return options.mode
    problem = "Masks need three devices, and this network has fewer."
    if options.has_open_metrics:
        advice = "invite another, or use --open instead, which sends every reply unmasked"
        raise ModelError(problem, advice, Exit.REFUSED)
    if not options.may_open_pair:
        raise ModelError(problem, f"invite another, or {OPEN_ADVICE}", Exit.REFUSED)
    reporter.warn("masks need three devices, so this app runs in the open mode")
    return Mode.OPEN


def run_app(
    home: Path, task_id: str, project: Project, options: AppOptions, reporter: Reporter
) -> FlowerResult:
    """Run the project's ServerApp and ClientApp to the end. Return the history and this device's
    evaluation of the final model.
    """
    assert project.server is not None
    peer = fetch_peer_id(home)
    with closing(AppSession(home, task_id, reporter)) as session:
        task = session.task
        assert task.app is not None
        _check_options(task, project, options, reporter)
        adaptations.send_rounds_together()
        if task.is_masked:
            adaptations.replace_secure_aggregation(reporter.warn)
            adaptations.move_privacy_to_devices()
            adaptations.skip_averaging_of_means()
        if task.author != peer:
            adaptations.tolerate_missing_test_set(reporter.warn)
        import_torch_if_used(project.folder)
        states = RandomStates(task.app.seed)
        run_id = derive_run_id(session.task_id)
        progress = AppProgress(session)
        with track_loops() as loops:
            server = project.load_server()
            with states.run_client():
                node = LocalNode(project, derive_node_id(peer), run_id)
            grid = ReplicatedGrid(session, node, states, progress, loops)
            _compare_copies(session, grid, project, peer)
            try:
                with states.run_server():
                    server(grid, create_server_context(project, run_id))
            except adaptations.AppStopped as stop:
                raise stop.error from None
        progress.save_model()
        session.finish()
        locate_checkpoint(home, session.task_id, INITIAL_ARRAYS_SLOT).unlink(missing_ok=True)
    if progress.rounds and not progress.history:
        raise ModelError(
            "The app has ended, but no round had a result.",
            "look for the ClientApp's error on each device",
            Exit.FAILED,
        )
    return {
        "history": progress.history,
        "evaluation": progress.evaluation,
        "mode": Mode.from_task(task).value,
    }


def _compare_copies(
    session: AppSession, grid: ReplicatedGrid, project: Project, peer: bytes
) -> None:
    """Run the first step. Report copies of the app that differ from the author's, and pass the
    author's initial arrays to the grid.
    """
    manifest = Manifest(project, session.task_id)
    path = locate_checkpoint(session.home, session.task_id, INITIAL_ARRAYS_SLOT)
    step = grid.call_roll(manifest.encode_reply(path.read_bytes() if path.exists() else b""))
    author = session.task.author
    for contributor, part in zip(step.record.contributors, step.parts, strict=True):
        reply = decode_reply(part) if author in (peer, contributor) else None
        if reply is None:
            continue
        if contributor == author:
            grid.initial_arrays = reply.initial_arrays
        differences = manifest.list_differences(reply)
        if differences and contributor != peer:
            if contributor == author:
                name = "the author's device"
            else:
                name = _find_name(session.home, contributor)
            session.reporter.warn(
                f"the app differs between this device and {name}: {', '.join(differences)}"
            )
    if author not in step.record.members:
        session.reporter.warn(
            "the author's device missed the start, so the app's files and initial arrays are not compared with its own"
        )


def _find_name(home: Path, peer: bytes) -> str:
    for row in Control.of(home).get("/peers")["peers"]:
        if row["id"] == peer.hex():
            return str(row["name"])
    return peer.hex()[:8]


def _check_options(
    task: CustomTask, project: Project, options: AppOptions, reporter: Reporter
) -> None:
    """Compare the user's choices with the task, and say how the app will run. Raises ModelError if
    a choice affects privacy.
    """
    assert task.app is not None
    settings = task.training
    fixed = {
        "quorum": task.quorum,
        "colluders": task.thresholds.colluders,
        "noise_multiplier": settings.noise_multiplier,
        "clip_norm": settings.clip_norm,
    }
    chosen = {**options.settings, "seed": task.app.seed if options.seed is None else options.seed}
    for name, value in fixed.items():
        if chosen.get(name, value) != value:
            raise ModelError(
                f"The task {task.name!r} already exists with {name}={value!r}. Omit the option, or choose another name."
            )
    mode = Mode.from_task(task)
    if options.mode not in (Mode.MASKED, mode):
        option = f"--{options.mode.value}"
        raise ModelError(
            f"The task {task.name!r} already exists in the {mode.value} mode. Omit {option}, or choose another name."
        )
    others = {
        "seed": task.app.seed,
        "bits": settings.bits,
        "deadline": settings.deadline,
        "min_examples": task.thresholds.min_rows,
    }
    for name, value in others.items():
        if chosen.get(name, value) != value:
            reporter.warn(
                f"the existing task has {name}={value!r}, so this device's value is ignored"
            )
    if task.frozen != _hash_run_config(project):
        reporter.warn("this device's run configuration differs from the author's")
    reporter.report(
        f"running the app in the {mode.value} mode; every device runs the ServerApp, so each writes its files and logs"
    )
    if settings.is_private:
        reporter.warn(
            f"each device clips its update and adds a share of the noise, and devices are weighted equally; "
            f"epsilon is {compute_stated_epsilon(task):g} at delta {DELTA:g} for a device's data as a whole"
        )


def _hash_run_config(project: Project) -> bytes:
    return hashlib.sha256(repr(sorted(project.run_config.items())).encode()).digest()
