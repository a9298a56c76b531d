"""REST endpoints that give, list and revoke standing consent."""

from __future__ import annotations

import shlex
import time
from collections.abc import Sequence
from typing import TYPE_CHECKING, Annotated, Final

import msgspec
from msgspec import UNSET, Meta, UnsetType
from starlette.requests import Request
from starlette.routing import Route

from ...consent.standing_consent import (
    StandingTerms,
    UpdatePolicy,
    Variant,
    derive_limits,
    find_excess_disclosure,
    list_local_columns,
)
from ...consent.standing_form import build_standing_form
from ...core.tasks.owner_decision import OwnerDecision
from ...home.config import load_config
from ...home.datasets import Dataset
from ...home.standing_grants import StandingGrant, Statement
from ...operations.commands import note_restriction, resolve_peer
from ...operations.standing.acceptor import StandingAcceptor
from ...operations.standing.renewal import plan_renewal
from ...operations.standing.requests import OwnerRequest
from ...schemas.requests import RequestModel
from ...schemas.responses import ResponseModel
from ...schemas.responses.standing_grants import (
    StandingGrants,
    StandingGrantSummary,
    UncoveredRequest,
)
from ...text.errors import ControlError, Exit, NotFound
from ..routing import json_route
from .default_updates import read_default_updates

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon

DEFAULT_DURATION_S: Final = 90 * 86_400
"""Duration of a standing grant without an end date. It covers a typical analysis, and a forgotten
grant does not last for years.
"""

MAX_TIME: Final = 2**35
"""The latest end of a standing grant as a Unix time, which every platform can still format as a
date.
"""


class NewStandingGrant(RequestModel, frozen=True):
    """A request to accept one device's tasks and studies on one dataset automatically, within the
    limits of `StandingTerms`.

    `device` is a name or id, and `source` a dataset or file. By default, the grant covers all
    columns of the default dataset under the device's default update policy for 90 days. With
    `like`, the id of an accepted task or study, the defaults are the narrowest that cover it. If
    `until` is null, the grant has no end date. With `dry_run`, the consent text is returned and
    nothing is granted. If `topics` is true, or lists the topics of the dataset's MQTT feed, the
    grant also covers sensors that first report there later.
    """

    device: str | None = None
    like: str | None = None
    source: str | None = None
    columns: Annotated[list[str], Meta(min_length=1)] | UnsetType = UNSET
    until: Annotated[float, Meta(le=MAX_TIME)] | UnsetType | None = UNSET
    updates: UpdatePolicy | UnsetType | None = UNSET
    trees: bool | UnsetType = UNSET
    exact_answers: bool | UnsetType = UNSET
    exact_times: bool | UnsetType = UNSET
    epsilon: Annotated[float, Meta(ge=0.1, le=100)] | UnsetType | None = UNSET
    topics: bool | list[str] = False
    open_tasks: bool = False
    later_columns: bool = False
    use: Variant | None = None
    dry_run: bool = False


class StandingRevocation(RequestModel, frozen=True):
    """A request to revoke a standing grant. With `leave`, the device also leaves the tasks and
    studies that the grant accepted.
    """

    leave: bool = False


class StandingMove(RequestModel, frozen=True):
    """A request to move a standing grant to another device. With `dry_run`, the consent text is
    returned and nothing is moved.
    """

    device: str
    dry_run: bool = False


class SuggestionQuery(RequestModel, frozen=True):
    """A request for the standing grant that would cover requests like the accepted task or study
    with this id.
    """

    id: str


class StandingSuggestion(ResponseModel, frozen=True):
    """A grant that has not been given, or null if standing consent cannot cover such requests."""

    draft: StandingGrantSummary | None


def routes(daemon: Daemon, acceptor: StandingAcceptor) -> list[Route]:
    api = StandingGrantApi(daemon, acceptor)
    path = "/standing-grants"
    return [
        json_route("GET", path, api.list_grants, command="chinwag grants"),
        json_route("POST", path, api.create, command="chinwag allow"),
        json_route("POST", path + "/suggest", api.suggest, command="chinwag task accept"),
        json_route("POST", path + "/{id}/revoke", api.revoke, command="chinwag disallow"),
        json_route(
            "POST", path + "/{id}/move", api.move, command="chinwag recover LINK --move-consent"
        ),
    ]


def _is_repeated(grant: StandingGrant, terms: StandingTerms, *, has_default_end: bool) -> bool:
    """Return True if a grant has these terms, apart from the defaults that move with time."""
    given = grant.statement.terms
    terms = msgspec.structs.replace(
        terms, device_name=given.device_name, dataset_name=given.dataset_name
    )
    if terms.later_columns or terms.topics:
        terms = msgspec.structs.replace(terms, columns=given.columns)
    default_end = grant.statement.at + DEFAULT_DURATION_S
    if has_default_end and given.until is not None and abs(given.until - default_end) < 60.0:
        terms = msgspec.structs.replace(terms, until=given.until)
    return terms == given


class StandingGrantApi:
    """The REST endpoints for standing consent."""

    def __init__(self, daemon: Daemon, acceptor: StandingAcceptor) -> None:
        self._daemon = daemon
        self._acceptor = acceptor

    async def list_grants(self, request: Request) -> StandingGrants:
        """List the standing grants, with the requests that each has accepted or does not cover."""
        return StandingGrants(grants=[self._describe(grant) for grant in self._acceptor.load()])

    async def create(self, request: Request, params: NewStandingGrant) -> StandingGrantSummary:
        """Give a device standing consent, replacing its earlier one for the same dataset, and
        accept the requests that it covers. A repeated request returns the grant that is in force.
        """
        terms = await self._build_terms(params)
        if not params.dry_run:
            await self._daemon.datasets.keep(self._daemon.datasets.require(terms.dataset).source)

        grants = self._acceptor.load()
        renewal = plan_renewal(self._daemon, self._acceptor, terms, grants)
        for earlier in self._acceptor.list_active():
            has_all_work = all(work.runs_under(earlier) for work in renewal.moved)
            if has_all_work and _is_repeated(earlier, terms, has_default_end=params.until is UNSET):
                return msgspec.structs.replace(
                    self._describe(earlier),
                    moved=[],
                    uncovered=renewal.uncovered,
                    kept=renewal.kept,
                    changed=False,
                )
        moved = [work.card.name for work in renewal.moved]
        grant = self._sign(terms, moved)
        if params.dry_run:
            subscription = self._acceptor.find_subscription(terms)
            topics = list(subscription.topics) if subscription else []
            summary = msgspec.structs.replace(self._describe_draft(grant), feed_topics=topics)
        else:
            summary = await self._add(grant, grants, renewal.moved)
        return msgspec.structs.replace(
            summary, moved=moved, uncovered=renewal.uncovered, kept=renewal.kept, changed=True
        )

    async def move(self, request: Request, params: StandingMove) -> StandingGrantSummary:
        """Revoke a standing grant and give another device one with the same limits, as after a
        recovery. Accepted tasks go on. A grant that the device has for the same dataset is never
        replaced.
        """
        if request.path_params["id"] not in [grant.id for grant in self._acceptor.list_active()]:
            raise NotFound("No such standing grant is in force.", "chinwag grants")
        grants = self._acceptor.load()
        earlier = next(grant for grant in grants if grant.id == request.path_params["id"])
        peer = resolve_peer(self._daemon, params.device).hex()
        names = {known["id"]: known["name"] for known in self._daemon.peers()}
        grant = self._sign(
            msgspec.structs.replace(earlier.statement.terms, device=peer, device_name=names[peer])
        )
        if params.dry_run:
            return self._describe_draft(grant)
        terms = grant.statement.terms
        others = [other for other in self._acceptor.list_active() if other.id != earlier.id]
        if any(other.has_subject_of(terms) for other in others):
            problem = f"{terms.device_name} already has standing consent for {terms.dataset_name}."
            command = ["chinwag", "allow", terms.device_name, "--data", terms.dataset_name]
            raise ControlError(problem, shlex.join(command), Exit.REFUSED)
        earlier.revoked_at = grant.statement.at
        return await self._add(grant, grants)

    async def _add(
        self,
        grant: StandingGrant,
        grants: list[StandingGrant],
        moved: Sequence[OwnerRequest] = (),
    ) -> StandingGrantSummary:
        """Store a new grant after the earlier `grants`, move running work to it, and accept the
        requests that it covers.
        """
        terms = grant.statement.terms
        for earlier in grants:
            if earlier.has_subject_of(terms) and earlier.revoked_at is None:
                earlier.revoked_at = grant.statement.at
        self._acceptor.save([*grants, grant])
        for work in moved:
            await work.move(grant)
        await note_restriction(self._daemon)
        self._daemon.publish("standing.changed", {"name": terms.device_name})
        await self._acceptor.review()
        self._acceptor.start()
        return next(
            self._describe(stored) for stored in self._acceptor.load() if stored.id == grant.id
        )

    async def suggest(self, request: Request, params: SuggestionQuery) -> StandingSuggestion:
        """Draft the narrowest standing grant that covers requests like an accepted one. Nothing is
        granted.
        """
        try:
            terms = await self._build_terms_like(params.id)
        except ControlError:
            return StandingSuggestion(draft=None)
        return StandingSuggestion(draft=self._describe_draft(self._sign(terms)))

    def _sign(self, terms: StandingTerms, moved: Sequence[str] = ()) -> StandingGrant:
        if terms.until is None:
            last_day = None
        else:
            last_day = time.strftime("%d %B %Y", time.localtime(terms.until - 1)).lstrip("0")
        budget = self._daemon.datasets.require(terms.dataset).budget
        cap = self._daemon.node.budgets.get_cap(budget)
        form = build_standing_form(terms, last_day, cap, moved)
        statement = Statement(terms, form, self._daemon.clock.now())
        return StandingGrant.sign(statement, self._daemon.identity.key)

    async def revoke(self, request: Request, params: StandingRevocation) -> StandingGrantSummary:
        """Revoke a standing grant, so that further requests ask again."""
        grants = self._acceptor.load()
        grant = next((grant for grant in grants if grant.id == request.path_params["id"]), None)
        if grant is None:
            raise NotFound("There is no such standing grant.", "chinwag grants")
        if grant.revoked_at is None:
            grant.revoked_at = self._daemon.clock.now()
            self._acceptor.save(grants)
            await note_restriction(self._daemon)
        if params.leave:
            for running in self._list_running(grant):
                await running.leave()
        self._daemon.publish("standing.changed", {"name": grant.statement.terms.device_name})
        return self._describe(grant)

    async def _build_terms(self, params: NewStandingGrant) -> StandingTerms:
        if (params.device is None) == (params.like is None):
            raise ControlError(
                "Name either a device or a request that you have accepted.",
                "chinwag allow DEVICE",
                Exit.USAGE,
            )
        if params.like is not None and params.source is not None:
            raise ControlError(
                "A grant that is modelled on a request covers that request's dataset.",
                None,
                Exit.USAGE,
            )
        if params.like is None:
            terms = await self._build_default_terms(str(params.device), params.source)
        else:
            terms = await self._build_terms_like(params.like)
        names = ("columns", "until", "updates", "trees", "exact_answers", "exact_times", "epsilon")
        given = {
            name: getattr(params, name) for name in names if getattr(params, name) is not UNSET
        }
        terms = msgspec.structs.replace(
            terms,
            open_tasks=params.open_tasks,
            later_columns=params.later_columns,
            use=params.use,
            serves_auto=True,
            **given,
        )
        self._check_terms(terms)
        if params.topics:
            terms = self._add_topics(terms, params.topics)
        # Standing consent never reads a withheld column, and must not cover it once it is released.
        withheld = self._daemon.datasets.registry.load_withheld()
        columns = [name for name in terms.columns if name not in withheld]
        return msgspec.structs.replace(terms, columns=columns)

    def _has_all_columns(self, terms: StandingTerms) -> bool:
        """Return True if the terms name every column of their dataset that is not withheld."""
        omitted = set(self._daemon.datasets.require(terms.dataset).columns) - set(terms.columns)
        withheld = self._daemon.datasets.registry.load_withheld()
        return all(name in withheld for name in omitted)

    def _add_topics(self, terms: StandingTerms, topics: bool | list[str]) -> StandingTerms:
        """Extend the terms to the topics of the dataset's feed. A list holds the topics that the
        owner has already reviewed.
        """
        subscription = self._acceptor.find_subscription(terms)
        if subscription is None:
            raise ControlError(
                f"{terms.dataset_name} is not an MQTT feed, so it has no topics.",
                "chinwag data list",
                Exit.USAGE,
            )
        if isinstance(topics, list) and set(topics) != set(subscription.topics):
            message = (
                f"{terms.dataset_name} records other topics: {', '.join(subscription.topics)}."
            )
            raise ControlError(message, "chinwag allow DEVICE --topics", Exit.USAGE)
        if not self._has_all_columns(terms):
            raise ControlError(
                "Consent for a feed's topics covers all its columns, so it cannot be limited to some.",
                None,
                Exit.USAGE,
            )
        return msgspec.structs.replace(
            terms, topics=list(subscription.topics), broker=subscription.broker
        )

    async def _build_default_terms(self, device: str, source: str | None) -> StandingTerms:
        peer = resolve_peer(self._daemon, device).hex()
        if peer == self._daemon.identity.peer.hex():
            raise ControlError(
                "This device needs no consent from itself.", "chinwag peers", Exit.USAGE
            )
        names = {known["id"]: known["name"] for known in self._daemon.peers()}
        dataset = await self._find_dataset(source)
        terms = StandingTerms(
            device=peer,
            device_name=names[peer],
            dataset=dataset.id,
            dataset_name=dataset.name,
            columns=dataset.columns,
            until=self._daemon.clock.now() + DEFAULT_DURATION_S,
        )
        return msgspec.structs.replace(
            terms, updates=read_default_updates(self._daemon) or "batched"
        )

    async def _build_terms_like(self, reference: str) -> StandingTerms:
        uses = {use.id: use for use in self._daemon.datasets.list_uses()}
        for request in self._acceptor.list_requests():
            use = uses.get(request.id.hex())
            # Another device may have caused a revision while the owner read the prompt.
            if use is None or reference not in map(bytes.hex, request.known_ids):
                continue
            terms = await self._build_default_terms(request.author, use.source)
            terms = derive_limits(terms, request.card)
            excess = find_excess_disclosure(terms, request.card)
            if excess is not None:
                raise ControlError(
                    f"Standing consent cannot cover a request like {use.name}: {excess}.",
                    None,
                    Exit.REFUSED,
                )
            available = self._daemon.datasets.require(terms.dataset).columns
            withheld = self._daemon.datasets.registry.load_withheld()
            read = list_local_columns(request.card, use.mapping)
            columns = [name for name in read if name in available and name not in withheld]
            return msgspec.structs.replace(terms, columns=columns)
        raise NotFound(
            f"This device takes part in no task or study {reference[:64]!r}.", "chinwag task list"
        )

    async def _find_dataset(self, reference: str | None) -> Dataset:
        catalog = self._daemon.datasets
        source = reference or load_config(self._daemon.home).rows.source
        if source is None:
            raise ControlError(
                "This device has no dataset yet.", "chinwag data add FILE", Exit.SCHEMA
            )
        source = catalog.registry.resolve(source)
        await catalog.register([source])
        dataset = catalog.registry.find(source)
        if dataset is None:
            # This raises the reason why the file cannot be read.
            added = await catalog.add(source, None, replace=False, mapping={})
            return catalog.require(added["dataset"]["id"])
        return dataset

    def _check_terms(self, terms: StandingTerms) -> None:
        available = self._daemon.datasets.require(terms.dataset).columns
        unknown = [name for name in terms.columns if name not in available]
        if unknown:
            message = f"{terms.dataset_name} has no column {unknown[0][:64]!r}. Its columns are: {', '.join(available)}."
            raise ControlError(message, None, Exit.USAGE)
        if terms.has_ended(self._daemon.clock.now()):
            raise ControlError("The end date has passed.", None, Exit.USAGE)
        if terms.exact_times and not terms.exact_answers:
            raise ControlError(
                "Exact event times belong to studies with exact answers, so allow those too.",
                None,
                Exit.USAGE,
            )
        if terms.later_columns and not self._has_all_columns(terms):
            message = "Consent for later columns covers all columns, so it cannot name only some."
            raise ControlError(message, None, Exit.USAGE)
        if terms.open_tasks and terms.updates != "immediate":
            message = "Open tasks show each change to the rows, so allow immediate updates too."
            raise ControlError(message, None, Exit.USAGE)
        if terms.updates is None and (terms.epsilon is None or terms.trees or terms.exact_answers):
            message = "A grant only for requests with noise needs an epsilon, and cannot allow trees or answers without noise."
            raise ControlError(message, None, Exit.USAGE)

    def _list_running(self, grant: StandingGrant) -> list[OwnerRequest]:
        """Return the tasks and studies in which the device takes part under a standing grant."""
        return [request for request in self._acceptor.list_requests() if request.runs_under(grant)]

    def _describe_draft(self, grant: StandingGrant) -> StandingGrantSummary:
        """Describe a grant that has not been given, and so has no id."""
        return msgspec.structs.replace(self._describe(grant), id="")

    def _describe(self, grant: StandingGrant) -> StandingGrantSummary:
        statement = grant.statement
        state = self._acceptor.get_state(grant)
        waiting = []
        for request in self._acceptor.list_requests():
            is_waiting = (
                state == "active"
                and request.decision == OwnerDecision.OFFERED
                and request.author == statement.terms.device
            )
            if is_waiting and request.id in self._acceptor.reasons:
                reason = self._acceptor.reasons[request.id]
                waiting.append(UncoveredRequest(request.id.hex(), request.card.name, reason))
        return StandingGrantSummary(
            id=grant.id,
            state=state,
            terms=statement.terms,
            form=statement.form,
            at=statement.at,
            accepted=grant.accepted,
            running=[request.card.name for request in self._list_running(grant)],
            waiting=waiting,
        )
