"""The disclosures of a vertical task, derived from its card (see `disclosures.py`)."""

from __future__ import annotations

from typing import Final

from protocol.vertical import MAX_EVALUATION_ROWS, VerticalCard

from .disclosures import Disclosure, DisclosureRecord, Kind

WARNING: Final = (
    "This protects only against participants who follow the protocol: one who runs modified software can extract individual records. "
    "The construction is experimental and has had no cryptographic review."
)


def derive_vertical_record(card: VerticalCard, position: int, lead: str) -> DisclosureRecord:
    """Return the record of everything that the party at `position` discloses. `lead` is the name of
    the first party.
    """
    identifiers = Disclosure(
        Kind.IDENTIFIERS,
        "Both sides learn which identifiers they share, and how many the other has.",
        warning="The method is experimental and has had no review.",
    )
    columns = card.parties[position].columns
    if position == 0:
        weights = "Each partner learns all column names and the model's weights for its own, with which it can partly predict the target."
        requests = "When you predict, a partner learns which of its identifiers you ask about."
        disclosures = (
            identifiers,
            Disclosure(Kind.WEIGHTS, weights),
            Disclosure(Kind.IDENTIFIERS, requests),
        )
        targets = (card.target,) if card.target else ()
        return DisclosureRecord(disclosures, (WARNING,), columns=columns, targets=targets)

    products = f"{lead} learns cross-tabulations of your columns with each other and with all other columns, and may add new rows later."
    scores = (
        f"If you allow predictions, {lead} receives a rounded score for each row that it asks about. A changed row is scored again, within "
        f"the same limits, which shows how it has changed. To test the model, {lead} also receives "
        f"scores for up to {MAX_EVALUATION_ROWS:,} held-out rows per batch, without asking and outside the quota. "
        "Scores are withheld if they would reveal the values of a column, unless you allow that too."
    )
    disclosures = (
        identifiers,
        Disclosure(Kind.CROSS_PRODUCTS, products),
        Disclosure(Kind.ROW_SCORES, scores),
    )
    return DisclosureRecord(disclosures, (WARNING,), columns=columns)
