"""The layout of the entries that `chinwag grants` lists."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from ...client.own_columns import label_columns
from ...terminal.output import CommandOutput, UserText, format_time

if TYPE_CHECKING:
    from ...consent.short_forms import ShortForm
    from ...schemas.study_schemas import StudySummary


def format_study_grant(
    out: CommandOutput,
    study: StudySummary,
    form: ShortForm | None,
    mapping: Mapping[str, str],
) -> list[str]:
    """Format the owner's consent to a study. Without the short `form`, the disclosures are given in
    full.
    """
    columns = label_columns([column.name for column in study.columns], mapping)
    fields = {"for": study.about or "(no description)", "reads": ", ".join(columns)}
    fields |= describe_disclosure(" ".join(study.disclosure), form)
    review = "each after your review" if study.is_reviewed else "without review"
    fields["terms"] = (
        f"answers the questions of {study.analyst}, {review}; {study.asked:,} of {study.questions:,} asked"
    )
    if study.until:
        fields["terms"] += f"; until {format_time(study.until)}, under standing consent"
    if study.decision == "optional" and study.optional_warning:
        fields["waiver"] = study.optional_warning
    return format_fields(out, f"study {study.name}", fields)


def describe_disclosure(full_text: str, form: ShortForm | None) -> dict[str, str]:
    """Return the labelled fields that say what leaves this device."""
    return {"leaves": full_text} if form is None else {"leaves": form.sends, "risk": form.risk}


def format_fields(out: CommandOutput, title: str, fields: Mapping[str, str]) -> list[str]:
    """Format a title and its labelled fields as lines of text. "for" holds a user's words."""
    lines = {label: f"  {label:<8}{text}" for label, text in fields.items()}
    marked = [UserText(line) if label == "for" else line for label, line in lines.items()]
    return [out.strong(title), *marked]
