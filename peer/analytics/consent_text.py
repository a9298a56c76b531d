"""The consent text of a study. The CLI and the page show it, and the signed grant records it."""

from __future__ import annotations

from typing import Final

from protocol.studies.study_definition import StudyCard

from ..core.tasks.consent_text import WHOLE_ROW_WARNING, describe_update_policies
from ..privacy.accounting import DELTA

TRUST_WARNING: Final = (
    "Every member sees the answers, and by combining them could work out individual rows. Accept only if you trust the analyst and the "
    "members."
)

OPTIONAL_WARNING: Final = (
    "As an optional device, you waive differencing protection for this dataset in all studies and tasks, for good. By comparing answers "
    "with and without this device, members can derive its own statistics, including cells with a single row."
)


def list_disclosures(card: StudyCard, analyst: str) -> list[str]:
    """Return the consent text that tells a device owner what joining an analytics study reveals, with the main caveat last."""
    sentences = [
        f"{analyst} may ask up to {card.questions:,} questions about these columns and values computed from them. "
        "Every member sees each question and its answer.",
        f"Only masked sums leave this device. They are added up over at least {card.quorum} devices.",
        "This device keeps a frozen copy of the rows. The file is read again when the analyst starts or refreshes the study.",
    ]
    if card.is_large:
        sentences.append(
            f"Up to {card.max_sites} sites take part. The masked sums travel encrypted, possibly through another member, to {analyst}, "
            "who adds them up. A sum does not show the total of any group of its sites, unless all its other devices collude."
        )
    if card.has_release_groups:
        sentences.append("New rows enter by groups of sites. A refresh that changes or omits just one group shows that difference.")
    if card.epsilon:
        unit = f"the rows of one {card.person} on this device" if card.person else "one row"
        return [
            *sentences,
            "The cost counts against the dataset's privacy budget. Members can estimate this device's overall statistics.",
            f"All answers together are differentially private for {unit}, with epsilon {card.epsilon:g} and delta {DELTA:f}, "
            f"unless {card.colluders + 1} or more devices collude.",
        ]
    sentences.append(f"Answers are exact. Cells and categories with fewer than {card.min_cell} rows over all devices are suppressed.")
    sentences += _list_policy_disclosures(card)
    if card.update_policy != "immediate":
        sentences.append(WHOLE_ROW_WARNING)
    sentences.append("All members of the network see whether this device's rows are new or have changed, and which tasks share them.")
    if card.has_exact_times:
        sentences.append("Survival curves reveal each event time and the censoring between event times, for every group.")
    return [*sentences, TRUST_WARNING]


def _list_policy_disclosures(card: StudyCard) -> list[str]:
    if card.update_policy == "batched":
        return ["If this device is absent for 30 days, the others may agree to go on without it, which exposes its statistics."]
    sentences = [describe_update_policies(card.quorum)[card.update_policy], "Answers can name this site and give its own results."]
    if card.quorum == 2:
        sentences.append(
            "With only two sites, the other site can work out this site's totals from every answer. Each site suppresses its own "
            "small cells."
        )
    return sentences
