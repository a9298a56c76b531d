"""The disclosures of a study, derived from its card (see `disclosures.py`)."""

from __future__ import annotations

from typing import Final

from protocol.studies.study_definition import StudyCard

from ..privacy.accounting import DELTA
from .disclosures import (
    WHOLE_ROW_WARNING,
    Disclosure,
    DisclosureRecord,
    Kind,
    list_policy_disclosures,
)

OPTIONAL_WARNING: Final = (
    "As an optional device, you waive the release rule for this dataset in all studies and tasks, for good. By comparing answers "
    "with and without this device, members can derive its own statistics, including cells with a single row."
)


def derive_study_record(card: StudyCard, analyst: str = "The analyst") -> DisclosureRecord:
    """Return the record of everything that a device discloses by joining a study. `analyst` is the
    name of its author.
    """
    questions = (
        f"{analyst} may ask up to {card.questions:,} questions about these columns and values computed from them. "
        "Every member sees each question and its answer."
    )
    if card.epsilon:
        disclosures = [Disclosure(Kind.NOISY_SUMS, questions, "sums")]
    else:
        disclosures = [Disclosure(Kind.ANSWERS, questions, "sums"), *_list_exact_disclosures(card)]
    if card.has_release_groups:
        detail = "New rows enter by groups of sites. A refresh that changes or omits just one group shows that difference."
        disclosures.append(Disclosure(Kind.GROUP_TOTALS, detail))
    columns = [column.name for column in card.columns]
    if card.person:
        columns.append(card.person)
    return DisclosureRecord(
        tuple(disclosures), tuple(_list_caveats(card, analyst)), card.epsilon, tuple(columns)
    )


def _list_exact_disclosures(card: StudyCard) -> list[Disclosure]:
    disclosures = list_policy_disclosures(card.update_policy)
    if card.is_per_site:
        detail = "Answers can name this site and give its own results."
        if card.quorum == 2:
            detail += (
                " With only two sites, the other site can work out this site's totals from every answer. Each site suppresses its own "
                "small cells."
            )
        disclosures.append(Disclosure(Kind.SITE_TOTALS, detail))
    if any(not column.is_numeric and column.levels is None for column in card.columns):
        disclosures.append(
            Disclosure(
                Kind.CATEGORY_NAMES,
                "Every member sees the names of the frequent categories in these columns.",
            )
        )
    if card.checks_units:
        detail = (
            "To notice a site in another unit, every member also gets the rough count, mean and "
            "spread, over all rows of all sites, of each numeric column that a question reads."
        )
        disclosures.append(Disclosure(Kind.ANSWERS, detail, "unit checks"))
    if card.has_exact_times:
        detail = "Survival curves reveal each event time and the censoring between event times, for every group."
        disclosures.append(
            Disclosure(Kind.EVENT_TIMES, detail, warning="Survival curves show each event's time.")
        )
    return disclosures


def _list_caveats(card: StudyCard, analyst: str) -> list[str]:
    caveats = [
        f"Only masked sums leave this device. They are added up over at least {card.quorum} devices.",
        "This device keeps a frozen copy of the rows. The file is read again when the analyst starts or refreshes the study.",
    ]
    if card.plan is not None:
        caveats.append(
            "The analysis plan states an intention and does not limit the questions. To check each one, accept with --review."
        )
    if card.is_large:
        caveats.append(
            f"Up to {card.max_sites} sites take part. The masked sums travel encrypted, possibly through another member, to {analyst}, "
            "who adds them up. A sum does not show the total of any group of its sites, unless all its other devices collude."
        )
    if card.epsilon:
        return caveats + _list_noise_caveats(card)
    caveats.append(
        f"Answers are exact. Printed cells and categories with fewer than {card.min_cell} rows over all devices are suppressed. This "
        "catches common accidents only. A single answer, a refusal, or the same question before and after a refresh can still show one "
        "person's values."
    )
    if card.update_policy == "batched":
        caveats.append(
            "If this device is absent for 30 days, the others may agree to go on without it, which exposes its statistics."
        )
    if card.update_policy != "immediate":
        caveats.append(WHOLE_ROW_WARNING)
    return caveats


def _list_noise_caveats(card: StudyCard) -> list[str]:
    unit = f"the rows of one {card.person} on this device" if card.person else "one row"
    return [
        "The cost counts against the dataset's privacy budget. Members can estimate this device's overall statistics.",
        f"All answers together are differentially private for {unit}, with epsilon {card.epsilon:g} and delta {DELTA:f}, "
        f"unless {card.colluders + 1} or more devices collude.",
    ]
