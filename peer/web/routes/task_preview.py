"""The REST endpoint that completes a proposed task with the privacy defaults and previews it for
its author.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Annotated, Any, Literal

import msgspec
from starlette.requests import Request
from starlette.routing import Route

from protocol.cards.task_record import MAX_TARGETS
from protocol.cards.tasks import Task
from protocol.studies.queries import MAX_DEFINITIONS

from ...consent.disclosures import describe_update_policies
from ...consent.short_forms import ShortForm, build_task_form
from ...consent.task_disclosures import derive_task_record
from ...core.tasks.reporting.consent_text import describe_removal, list_published
from ...drafting.builder import Draft, build_task
from ...drafting.model_choice import ModelQuestion, build_question, draft_network
from ...drafting.network_view import NetworkView
from ...drafting.options import DraftError, TaskOptions, UpdatePolicy, parse_clusters
from ...drafting.task_request import NewTarget, NewTask
from ...home.config import ConfigError, TaskTable, load_default_privacy
from ...home.default_updates import load_default_updates
from ...home.own_devices import owns_all_devices
from ...learning.multi_model_tasks.consent_text import describe_structure
from ...learning.trees.privacy_limits import TREE_ADVICE, suggest_tree_model
from ...operations.acceptance.notes import list_terms
from ...operations.descriptions.noise_forecast import NoiseForecast, forecast_noise
from ...schemas.requests import RequestModel
from ...schemas.responses import Member, ResponseModel
from ...text.errors import ControlError, Exit
from ...text.reading_doubt import list_doubts, require_answers
from ...text.user_messages import get_error_message
from ...worker.requests import CheckRows, ExamineFile, FileExamined, ReadSettings
from ..routing import json_route
from .boosting_privacy_limits import enforce_tree_limits
from .datasets import Understood
from .invites import describe_open_links

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon


class NoiseRequest(RequestModel, frozen=True):
    """The differential privacy settings of a new task: epsilon, and the class labels, categories
    and numeric ranges that are public. `allows_few_rows` accepts a task that would probably fail if
    the other devices had as few rows as this one.
    """

    epsilon: float
    classes: list[str] = msgspec.field(default_factory=list)
    categories: dict[str, list[str]] = msgspec.field(default_factory=dict)
    ranges: dict[str, tuple[float, float]] = msgspec.field(default_factory=dict)
    allows_few_rows: bool = False


class PlanRequest(RequestModel, frozen=True):
    """A request to complete a draft task definition with privacy defaults.

    `expected` holds the ids of the members to wait for. `clusters` takes the values of --clusters,
    and `extra_targets` names further columns of the default data file to predict. `noise` turns on
    differential privacy. `shared_model` keeps the card's linear model, replaces it by a neural
    network, or takes the answer that is preselected for the default data file. With
    `allows_gossip`, that network is an open task if one person owns all devices. With `map`, the
    request fails while that mapping leaves a doubt about the default data file open.
    """

    card: NewTask
    privacy: Literal["open", "sums"] | None = None
    updates: UpdatePolicy | None = None
    min_peers: int | None = None
    expected: tuple[str, ...] | None = None
    clusters: str | None = None
    extra_targets: Annotated[tuple[str, ...], msgspec.Meta(max_length=MAX_TARGETS - 1)] = ()
    optional_columns: bool = False
    noise: NoiseRequest | None = None
    wait_for_absent: int | None = None
    allows_gossip: bool = False
    shared_model: Literal["linear", "network", "preselected"] | None = None
    map: dict[str, str] | None = None


class DefinitionsRequest(RequestModel, frozen=True):
    """The values of --define and --where for a new task on the default data file. `target` may name
    a derived column.
    """

    define: Annotated[tuple[str, ...], msgspec.Meta(max_length=MAX_DEFINITIONS)] = ()
    where: Annotated[tuple[str, ...], msgspec.Meta(max_length=MAX_DEFINITIONS)] = ()
    target: str | None = None


class TaskName(RequestModel, frozen=True):
    """The name of a task that this device is about to create."""

    name: str


class InheritedTerms(ResponseModel, frozen=True):
    """The restrictions that a new task would keep from the last acceptance of its name."""

    terms: list[str]
    has_expired: bool


class Recommendation(ResponseModel, frozen=True):
    """A model that may suit a draft task better than the chosen one."""

    model: str
    reason: str


class Plan(ResponseModel, frozen=True):
    """A task definition that is ready for `POST /tasks` (`card`), with its privacy implications for
    the author to review.

    `published` lists what the definition reveals, `disclosure` what participants reveal, and
    `removal` when a departed device's rows leave the model. If the task defaulted to no secure
    aggregation, `open_reason` says why. `question` is the choice that `shared_model` answers, if
    the request has that field and the task has that choice.
    """

    card: dict[str, Any]
    published: list[str]
    disclosure: list[str]
    removal: str
    form: ShortForm
    open_reason: str | None
    warnings: list[str]
    members: list[Member]
    update_policies: dict[str, str]
    recommendation: Recommendation | None
    question: ModelQuestion | None
    forecast: NoiseForecast | None


class _Examiner:
    """Examines the default data file for drafts. The page sends one after each change of its form,
    so the last result is kept.
    """

    def __init__(self, daemon: Daemon) -> None:
        self._daemon = daemon
        self._basis: object = None
        self._evidence = FileExamined()

    async def examine(self, task: Task, *, with_gain: bool) -> FileExamined:
        profile = (await self._daemon.data_file.get_profile())["data"]
        source = self._daemon.sources.load_defaults().source
        if profile is None or source is None:
            return FileExamined()
        basis = (profile, task.columns, task.target, task.definitions, with_gain)
        if basis != self._basis:
            job = ExamineFile(task, source, profile["said"]["map"], with_gain)
            self._evidence = await self._daemon.read_file(job)
            self._basis = basis
        return self._evidence


def routes(daemon: Daemon) -> list[Route]:
    examiner = _Examiner(daemon)

    async def plan(request: Request, params: PlanRequest) -> Plan:
        """Choose the privacy mode and start condition of a proposed task, and preview it. Nothing
        is created.
        """
        status = daemon.status()
        try:
            draft, question = await _build_draft(daemon, params, status, examiner)
        except DraftError as error:
            raise ControlError(get_error_message(error), None, Exit.SCHEMA) from None
        except ConfigError as error:
            raise ControlError(error.sentence, error.next, error.exit) from None
        task = draft.task
        card = msgspec.to_builtins(draft.request)
        enforce_tree_limits(daemon, task)
        if params.map is not None:
            await _check_own_file(daemon, task, params.map)
        trees = suggest_tree_model(card)
        recommendation = Recommendation(trees, f"{TREE_ADVICE}.") if trees else None
        record = derive_task_record(task)
        removal = describe_removal(task)
        return Plan(
            card=card,
            published=[*list_published(task), *describe_structure(task)],
            disclosure=record.list_details(),
            removal=removal,
            form=build_task_form(task, record, removal),
            open_reason=draft.open_reason,
            warnings=list(draft.warnings),
            members=msgspec.convert(status["members"], list[Member]),
            update_policies=describe_update_policies(task.quorum),
            recommendation=recommendation,
            question=question,
            forecast=await _forecast(daemon, task, params.noise),
        )

    async def define(request: Request, params: DefinitionsRequest) -> Mapping[str, Any]:
        """Profile the default data file with derived columns and a population, and propose a task.
        Nothing is created.
        """
        return {
            "data": await daemon.data_file.profile_with_definitions(
                params.target, params.define, params.where
            )
        }

    async def inherit(request: Request, params: TaskName) -> InheritedTerms:
        """Return the terms with which this device would take part in a new task of some name."""
        grant = daemon.history.find_named_record("task", params.name).inherited_grant
        return InheritedTerms(list_terms(daemon, grant), grant.has_expired(daemon.clock.now()))

    return [
        json_route("POST", "/tasks/inherited", inherit, command="chinwag task new"),
        json_route("POST", "/tasks/plan", plan, command="chinwag task new"),
        json_route("POST", "/tasks/define", define, Understood, command="chinwag task new"),
    ]


async def _build_draft(
    daemon: Daemon, params: PlanRequest, status: Mapping[str, Any], examiner: _Examiner
) -> tuple[Draft, ModelQuestion | None]:
    """Build a task from the options in the request and the defaults of this device, and return it
    with the question about its model. Raises DraftError or ConfigError.
    """
    options = TaskOptions(
        wait_for_absent=params.wait_for_absent,
        privacy=params.privacy,
        updates=params.updates,
        min_peers=params.min_peers,
        expected=params.expected,
        clusters=parse_clusters(params.clusters),
        extra_targets=tuple(
            [await _describe_target(daemon, name) for name in params.extra_targets]
        ),
        optional_columns=params.optional_columns,
    )
    if (noise := params.noise) is not None:
        categories = {column: tuple(values) for column, values in noise.categories.items()}
        options = replace(
            options,
            epsilon=noise.epsilon,
            classes=tuple(noise.classes),
            categories=categories,
            ranges=noise.ranges,
        )
    network = NetworkView.from_status(
        status,
        daemon.tasks(),
        invited_devices=sum(link.devices or 0 for link in describe_open_links(daemon).values()),
        default_privacy=load_default_privacy(daemon.home),
        default_updates=load_default_updates(daemon.home),
        is_mine=owns_all_devices(daemon.home),
    )
    build = partial(build_task, network=network, now=int(daemon.clock.now()))
    linear = build(params.card, options)
    neural = None
    if params.shared_model is not None:
        neural = draft_network(
            linear.task, params.card, options, network, build, allows_gossip=params.allows_gossip
        )
    if neural is None:
        if params.shared_model == "network":
            raise DraftError(
                "These options rule out the proposed neural network. Choose the linear model, or a model from the list."
            )
        return linear, None
    evidence = await examiner.examine(linear.task, with_gain=not network.is_mine)
    question = build_question(
        linear.task,
        neural.draft.task,
        is_mine=network.is_mine,
        time_axis=evidence.time_axis,
        gain=evidence.gain,
    )
    answer = question.preselected if params.shared_model == "preselected" else params.shared_model
    return neural.draft if answer == "network" else linear, question


async def _check_own_file(daemon: Daemon, task: Task, given: dict[str, str]) -> None:
    """Raise ControlError if its author could not accept a task with the default data file."""
    profile = (await daemon.data_file.get_profile())["data"]
    source = daemon.sources.load_defaults().source
    if profile is None or source is None:
        raise ControlError(
            "This device has no default dataset.", "chinwag init --data FILE", Exit.SCHEMA
        )
    settings = ReadSettings(source=source, map=profile["said"]["map"] | given)
    job = CheckRows(task, settings, daemon.sources.load_tree_limits(), is_new_source=True)
    report = await daemon.read_file(job)
    # The acceptance applies the readings that the file proves.
    doubts = [doubt for doubt in list_doubts(report.notes) if not doubt.proof]
    require_answers(doubts, shlex.join(["chinwag", "task", "new", task.name]))


async def _describe_target(daemon: Daemon, name: str) -> NewTarget:
    """Return the target definition (name and class labels) for predicting the column `name` of this
    device's data file.

    Raises ControlError if the column is unsuitable as a target.
    """
    profile = await daemon.data_file.profile_with_target(name)
    if profile["card"] is None:
        raise ControlError(profile["obstacle"], None, Exit.SCHEMA)
    return msgspec.convert(profile["card"]["target"], NewTarget)


async def _forecast(daemon: Daemon, task: Task, noise: NoiseRequest | None) -> NoiseForecast | None:
    """Estimate a task's error from differential privacy noise, and check that the privacy budget
    covers the task.

    Return None if the task is not differentially private or this device has no default data file.
    Raises ControlError if the task has too few rows to work.
    """
    from ...learning.differential_privacy.error_forecast import describe_row_shortage

    if task.epsilon is None or (profile := (await daemon.data_file.get_profile())["data"]) is None:
        return None
    if profile["dataset"] is None:
        profile = await daemon.data_file.profile_with_target(profile["target"])
    shortage = describe_row_shortage(task, profile["rows"])
    if shortage and not (noise and noise.allows_few_rows):
        raise ControlError(shortage, None, Exit.SCHEMA)
    return forecast_noise(
        task,
        daemon.node.budgets,
        dataset=profile["dataset"],
        label=profile["source"],
        n_rows=profile["rows"],
        holdout=TaskTable().holdout,
    )
