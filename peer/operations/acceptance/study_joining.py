"""The steps of an acceptance that only studies need."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from protocol.cards.tasks import DEFAULT_MIN_ROWS
from protocol.studies.study_definition import StudyCard

from ...consent.study_disclosures import OPTIONAL_WARNING
from ...core.events import ExtensionCommand, Seconds
from ...core.studies.coordinator import Studies
from ...core.studies.jobs import (
    PreviewStudy,
    RegisterStudyFile,
    StudyFile,
    StudyFileRegistered,
    StudyPreviewed,
)
from ...core.studies.stored_state import Enrolment
from ...schemas.study_schemas import StudyAcceptance
from ..commands import submit_command
from ..descriptions.study_reports import StudyReporter
from .doubts import require_settled
from .planning import AcceptancePlan, plan_consent

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon

SPELLINGS_NOTE: Final = "If this device contributes, all members see its categories that have at least {min_cell} rows, so that they can match the spelling."


@dataclass(frozen=True, slots=True)
class StudyJoined:
    """The report on the rows with which this device has joined a study, and the warnings that the
    consent includes.
    """

    rows: StudyFileRegistered
    warnings: list[str]


def plan_study_file(daemon: Daemon, plan: AcceptancePlan) -> StudyFile:
    """Return the file and the mapping with which a study would read. Raises ControlError."""
    enrolment = daemon.node.extensions.get(Studies).members[plan.work.id].log.record.enrolment
    may_settle = enrolment is None or enrolment.settles
    return StudyFile(plan.require_source(), plan.data.mapping, settles=may_settle)


async def join_study(
    daemon: Daemon, plan: AcceptancePlan, request: StudyAcceptance, confirm: Callable[[], None]
) -> StudyJoined:
    """Read a study's rows and enrol this device. Raises ControlError."""
    studies = daemon.node.extensions.get(Studies)
    study = StudyReporter(studies, plan.work.id, Seconds(daemon.clock.now()))
    card = study.log.card
    file = plan_study_file(daemon, plan)
    if card.epsilon:
        # Registering would replace the frozen rows of a private study.
        preview = await daemon.read_file(PreviewStudy(card.encode(), file, {}))
        require_settled(plan, preview.doubts if isinstance(preview, StudyPreviewed) else ())
    report = await daemon.read_file(RegisterStudyFile(card.encode(), plan.work.id, file))
    require_settled(plan, report.doubts)
    confirm()
    # Only the owner can approve the release of very few rows.
    warnings = warn_of_few_rows(card, report.rows) if plan.standing is None else []
    enrolment = Enrolment(
        file.source,
        plan.data.mapping | report.settled,
        report.origin,
        report.label,
        dataset=report.dataset,
        few_rows=report.rows if warnings else 0,
        settles=file.settles,
    )
    work = daemon.history.find_work(plan.work.id)
    enrolment = enrolment.with_consent(plan_consent(daemon, work, request, plan.standing))
    daemon.datasets.withhold(file.source, plan.list_withheld())
    if plan.standing is None:
        entries = request.map | plan.data.mapping | report.units
        daemon.datasets.remember_mapping(file.source, entries, work.columns, work.id.hex())

    disclosure = list(study.disclosure)
    if request.optional and not card.epsilon and not card.is_per_site:
        disclosure.append(OPTIONAL_WARNING)
    disclosure += warnings
    spellings = report.spellings if study.analyst is not None else None
    if spellings:
        disclosure.append(SPELLINGS_NOTE.format(min_cell=card.min_cell))
    arguments = {
        "study": work.id,
        "enrolment": enrolment,
        "is_optional": request.optional,
        "disclosure": disclosure,
        "spellings": spellings,
    }
    await submit_command(daemon, ExtensionCommand(Studies.name, "accept", arguments))
    return StudyJoined(report, warnings)


def warn_of_few_rows(card: StudyCard, n_rows: int) -> list[str]:
    """Return the warning for a site whose rows the per-site rule would hold back. Accepting after
    it approves their first release.
    """
    if card.update_policy != "per-site" or not 0 < n_rows < DEFAULT_MIN_ROWS:
        return []
    rows = "1 row" if n_rows == 1 else f"{n_rows} rows"
    return [
        f"This site has only {rows}, so the totals that other members can work out are nearly the rows themselves. "
        "Accepting approves their release. Later changes will ask you again."
    ]
