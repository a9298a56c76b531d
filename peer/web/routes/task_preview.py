"""The REST endpoint that completes a proposed task with the privacy defaults and previews it for its author."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Annotated, Any, Literal

import msgspec
from starlette.requests import Request
from starlette.routing import Route

from protocol.model_registry import KINDS
from protocol.multi_model_tasks import MAX_TARGETS
from protocol.tasks import Task
from protocol.wire import WireError

from ...api_client import ControlError, Exit
from ...core.multi_model_task_options import parse_clusters
from ...core.new_task_defaults import TaskChoices, TaskPlan, plan_task
from ...core.tasks.consent_text import describe_removal, describe_update_policies, list_disclosures, list_published
from ...core.tasks.summary import check_size
from ...home.config import ConfigError, TaskTable, load_default_privacy
from ...learning.multi_model_tasks.consent_text import describe_structure
from ...learning.trees.privacy_limits import TREE_ADVICE, suggest_tree_model
from ..noise_forecast import NoiseForecast, forecast_noise
from ..requests import NewTask, RequestModel, parse_body
from ..responses import Member, ResponseModel
from ..routing import json_route, read_json_body
from .boosting_privacy_limits import enforce_tree_limits

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon


class NoiseRequest(RequestModel, frozen=True):
    """The differential privacy settings of a new task: epsilon, and the class labels, categories and numeric ranges that are public."""

    epsilon: float
    classes: list[str] = msgspec.field(default_factory=list)
    categories: dict[str, list[str]] = msgspec.field(default_factory=dict)
    ranges: dict[str, tuple[float, float]] = msgspec.field(default_factory=dict)


class PlanRequest(RequestModel, frozen=True):
    """A request to complete a draft task definition with privacy defaults.

    `expected` holds the ids of the members to wait for. `clusters` takes the values of --clusters, and `extra_targets` names further
    columns of the default data file to predict. `noise` turns on differential privacy.
    """

    card: NewTask
    privacy: Literal["open", "sums"] | None = None
    updates: Literal["immediate", "batched"] | None = None
    min_peers: int | None = None
    expected: tuple[str, ...] | None = None
    clusters: str | None = None
    extra_targets: Annotated[tuple[str, ...], msgspec.Meta(max_length=MAX_TARGETS - 1)] = ()
    optional_columns: bool = False
    noise: NoiseRequest | None = None


class Recommendation(ResponseModel, frozen=True):
    """A model that may suit a draft task better than the chosen one."""

    model: str
    reason: str


class Plan(ResponseModel, frozen=True):
    """A task definition that is ready for `POST /tasks` (`card`), with its privacy implications for the author to review.

    `published` lists what the definition reveals, `disclosure` what participants reveal, and `removal` when a departed device's rows
    leave the model. If the task defaulted to no secure aggregation, `open_reason` says why.
    """

    card: dict[str, Any]
    published: list[str]
    disclosure: list[str]
    removal: str
    open_reason: str | None
    warnings: list[str]
    members: list[Member]
    update_policies: dict[str, str]
    recommendation: Recommendation | None
    forecast: NoiseForecast | None


def routes(daemon: Daemon) -> list[Route]:
    async def plan(request: Request) -> Mapping[str, Any]:
        """Choose the privacy mode and start condition of a proposed task, and preview it. Nothing is created."""
        params, identity, status = await read_json_body(request, PlanRequest), daemon.identity, daemon.status()
        try:
            planned = await _complete_draft(daemon, params, status)
            card = planned.card
            task = parse_body(NewTask, msgspec.json.encode(card)).build_card(identity.network, identity.peer, int(daemon.clock.now()))
            check_size(task)
        except WireError as error:
            problem = re.sub(r"^[A-Z]\w+\.(?=\w+:)", "", str(error))  # The class in "Settings.depth" means nothing to the author.
            raise ControlError(f"The task cannot be created: {problem}.", None, Exit.SCHEMA) from None
        except ConfigError as error:
            raise ControlError(error.sentence, error.next, error.exit) from None
        enforce_tree_limits(daemon, task)
        trees = suggest_tree_model(card)
        return {
            "card": card,
            "published": [*list_published(task), *describe_structure(task)],
            "disclosure": list_disclosures(task),
            "removal": describe_removal(task),
            "open_reason": planned.open_reason,
            "warnings": planned.warnings,
            "members": status["members"],
            "update_policies": describe_update_policies(task.quorum),
            "recommendation": {"model": trees, "reason": f"{TREE_ADVICE}."} if trees else None,
            "forecast": await _forecast(daemon, task),
        }

    return [json_route("POST", "/tasks/plan", plan, Plan, takes=PlanRequest, command="chinwag task new")]


async def _complete_draft(daemon: Daemon, params: PlanRequest, status: Mapping[str, Any]) -> TaskPlan:
    """Complete a new task's definition with the options in the request and this device's default privacy settings."""
    if params.card.model not in KINDS:
        raise WireError(f"there is no model {params.card.model[:64]!r}")
    card = await _add_submodels(daemon, msgspec.to_builtins(params.card), params)
    default = load_default_privacy(daemon.home)
    choices = TaskChoices(params.privacy, params.updates, params.min_peers, params.expected, default_privacy=default)
    if params.noise is not None:
        if params.privacy == "open":
            raise WireError("differential privacy needs secure aggregation (masking)")
        card, choices = _add_noise(card, params.noise), replace(choices, privacy="sums", updates="batched", propose=False)
    planned = plan_task(card, choices, {**status, "cards": daemon.tasks()})
    return replace(planned, card=_add_ranges(planned.card, await daemon.data_file.get_profile())) if planned.needs_ranges else planned


async def _add_submodels(daemon: Daemon, card: dict[str, Any], params: PlanRequest) -> dict[str, Any]:
    """Return a task definition with the request's settings for clustering devices, predicting extra targets and allowing absent columns."""
    try:
        card = card | parse_clusters(params.clusters)
    except ValueError as error:
        raise ControlError(str(error), None, Exit.USAGE) from None
    if params.extra_targets:
        card["extra_targets"] = [await _describe_target(daemon, name) for name in params.extra_targets]
        card["columns"] = [column for column in card["columns"] if (column["source"] or column["name"]) not in params.extra_targets]
    if params.optional_columns:
        card |= {"optional_columns": True, "columns": [column | {"is_gappy": not column["texts"]} for column in card["columns"]]}
    return card


async def _describe_target(daemon: Daemon, name: str) -> dict[str, Any]:
    """Return the target definition (name and class labels) for predicting the column `name` of this device's data file.

    Raises ControlError if the column is unsuitable as a target.
    """
    profile = await daemon.data_file.profile_with_target(name)
    if profile["card"] is None:
        raise ControlError(profile["obstacle"], None, Exit.SCHEMA)
    return dict(profile["card"]["target"])


def _add_noise(card: dict[str, Any], noise: NoiseRequest) -> dict[str, Any]:
    """Return a draft task definition with differential privacy enabled, using only the values and ranges that `noise` declares public."""
    from ...tabular.dp_task_schema import make_private_card

    bounds = {name: {"low": low, "high": high} for name, (low, high) in noise.ranges.items()}
    *columns, target = (column | bounds.get(column["name"], {}) for column in (*card["columns"], card["target"]))
    return make_private_card(card | {"columns": columns, "target": target}, noise.epsilon, noise.classes, noise.categories)


async def _forecast(daemon: Daemon, task: Task) -> dict[str, Any] | None:
    """Estimate a task's error from differential privacy noise, and check that the privacy budget covers the task.

    Return None if the task is not differentially private or this device has no default data file.
    """
    if task.epsilon is None or (profile := (await daemon.data_file.get_profile())["data"]) is None:
        return None
    if profile["dataset"] is None:
        profile = await daemon.data_file.profile_with_target(profile["target"])
    return forecast_noise(task, daemon.node.budgets, profile, TaskTable().holdout)


def _add_ranges(card: dict[str, Any], profile: Mapping[str, Any]) -> dict[str, Any]:
    """Add column bounds and a row limit from the local data profile to a task definition.

    Secure aggregation in version 0.2.0 requires them.
    """
    if (proposed := (profile["data"] or {}).get("private")) is None:
        return card
    ranges = {c["name"]: {"low": c.get("low"), "high": c.get("high")} for c in (*proposed["columns"], proposed["target"])}
    *columns, target = (c | ranges.get(c["name"], {}) if c["low"] is None else c for c in (*card["columns"], card["target"]))
    return card | {"columns": columns, "target": target, "thresholds": card["thresholds"] | proposed["thresholds"]}
