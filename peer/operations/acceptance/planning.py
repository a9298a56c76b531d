"""The planning of an acceptance: its file, its mapping and its terms.

Every plan starts from the last decision under the name of the work. Other work of that name passes
on its restrictions, and nothing that would widen the new consent.
"""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING

from protocol.light_dataclasses import dataclass

from ...consent.consent_changes import ConsentChange, ConsentRecord, change_consent
from ...consent.exposure import measure_exposure
from ...consent.grants import Grant
from ...daemon.work_history import Work
from ...home.datasets import is_frame
from ...home.standing_grants import StandingGrant, separate_ends
from ...home.withheld_columns import list_unread
from ...home.work_records import WorkRecord
from ...schemas.grant_schemas import AcceptanceOnTerms
from ...text.errors import ControlError, Exit
from ..commands import resolve_peer
from .data_choice import DataChoice, choose_data

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon
    from ...schemas.study_schemas import StudyAcceptance


@dataclass(frozen=True, slots=True)
class AcceptancePlan:
    """What an acceptance would do.

    `earlier` is the record from which it starts. `standing` is the standing grant that accepts,
    or None if the owner does.
    """

    work: Work
    request: AcceptanceOnTerms | StudyAcceptance
    standing: StandingGrant | None
    earlier: WorkRecord
    data: DataChoice
    consent: ConsentRecord

    def list_withheld(self) -> list[str]:
        """Return the card's columns that the device must withhold from now on, if it has them.

        The registry may have learned of a column only while the rows were read.
        """
        given = self.request.map or {}
        named = list_unread(given, self.work.column_names, self.data.dataset)
        return [*self.data.withheld, *named]

    def require_source(self) -> str:
        """Return the file. Raises ControlError if the owner must name one."""
        if self.data.source is not None:
            return self.data.source
        work = self.work
        sentence = f"This device has no rows for the {work.kind} {work.name!r} yet."
        if self.earlier.source is not None:
            sentence = f"The rows with which you last accepted {work.name} have been removed."
        command = shlex.join(["chinwag", work.kind, "accept", work.name, "--data", "FILE"])
        raise ControlError(sentence, command, Exit.SCHEMA)


async def plan_acceptance(
    daemon: Daemon,
    work_id: bytes,
    request: AcceptanceOnTerms | StudyAcceptance,
    standing: StandingGrant | None = None,
) -> AcceptancePlan:
    """Work out an acceptance. Raises ControlError if this caller may not make it."""
    work = daemon.history.find_work(work_id)
    earlier = daemon.history.find_record(work)
    caller = request.caller if isinstance(request, AcceptanceOnTerms) else "owner"
    if caller != "owner":
        _check_library_call(daemon, work, earlier, may_accept=caller == "accept")
    data = DataChoice(None, None, False, {}, [], [])
    if not work.is_custom:
        given = request.map or {}
        has_frame = caller != "owner"
        data = await choose_data(
            daemon, work, earlier, request.source, given, request.share, has_frame=has_frame
        )
    if standing is not None:
        _check_standing_call(daemon, earlier, data)
    consent = plan_consent(daemon, work, request, standing)
    return AcceptancePlan(work, request, standing, earlier, data, consent)


def plan_consent(
    daemon: Daemon,
    work: Work,
    request: AcceptanceOnTerms | StudyAcceptance,
    standing: StandingGrant | None,
) -> ConsentRecord:
    """Return the terms and the review that an acceptance would put in force now."""
    earlier = daemon.history.find_record(work)
    grant = earlier.grant if work.is_accepted else Grant()
    if work.study is None:
        grant = daemon.node.get_terms(work.id)
    if grant == Grant() and earlier.id not in work.ids:
        grant = earlier.inherited_grant
    change = ConsentChange()
    now = daemon.clock.now()
    if not isinstance(request, AcceptanceOnTerms):
        change = ConsentChange(is_reviewed=request.review)
    elif request.terms is not None:
        grant = request.terms.apply(grant, lambda name: resolve_peer(daemon, name), now)
    if standing is not None:
        grant = separate_ends(grant, daemon.home.path)
        change = ConsentChange(standing=standing.link)
    return change_consent(ConsentRecord(grant=grant, is_reviewed=earlier.is_reviewed), change, now)


def _check_library_call(
    daemon: Daemon, work: Work, earlier: WorkRecord, *, may_accept: bool
) -> None:
    """Raise ControlError unless a call from the Python API may supply the rows of a task.

    A script runs again without its owner, so it must not undo a refusal, or agree to more than the
    owner once read.
    """
    if work.is_accepted and work.task is not None:
        return
    command = shlex.join(["chinwag", "task", "accept", work.name])
    if work.task is None:
        raise ControlError(f"{work.name} has no built-in model.", command, Exit.USAGE)
    if may_accept and earlier.permitted_id == work.original_id:
        return
    if earlier.source is not None and is_frame(daemon.home.path, earlier.source):
        command += " --without-rows"  # The stored frame may be gone, or lack a column.
    if daemon.history.is_refused(earlier) or work.task.author.hex() in daemon.declined.authors:
        raise ControlError(f"You have declined or left {work.name}.", command, Exit.REFUSED)
    if earlier.exposure is not None and measure_exposure(work.task).exceeds(earlier.exposure):
        sentence = f"{work.name} now discloses more than when you last accepted it."
        raise ControlError(sentence, command, Exit.REFUSED)
    if not may_accept:
        remedy = f"call chinwag.accept({work.name!r}, X, y) first, or run: {command}"
        raise ControlError(f"You have not accepted {work.name}.", remedy, Exit.REFUSED)


def _check_standing_call(daemon: Daemon, earlier: WorkRecord, data: DataChoice) -> None:
    """Raise ControlError if the last decision under a name leaves a request to the owner."""
    if daemon.history.is_refused(earlier):
        raise refuse("you have left or declined an earlier request of this name")
    if earlier.grant.has_expired(daemon.clock.now()):
        raise refuse("your grant for an earlier request of this name has expired")
    if earlier.id and data.is_moved:
        raise refuse("you have accepted an earlier request of this name with another dataset")


def refuse(reason: str) -> ControlError:
    """Return the error that tells the owner why standing consent has not accepted a request."""
    return ControlError(f"{reason[:1].upper()}{reason[1:]}.", None, Exit.REFUSED)
