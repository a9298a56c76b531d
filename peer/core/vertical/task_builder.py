"""Construction of vertical learning task definitions, and of the messages in which a device offers
its columns for such tasks.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct

from protocol.membership.identity import PeerId
from protocol.model_registry import KINDS
from protocol.vertical import MAX_FEATURES, JoinRule, TableOffer, VerticalCard, VerticalParty

from ...learning.errors import DataError
from ...text.user_messages import suggest_options
from .stored_state import LocalOffer, TableSettings, VerticalTask


class TableInspection(Struct, frozen=True):
    """A local table's read settings, row count and feature count, used to plan a vertical learning
    task.

    `width` counts the encoded features without spline expansion, and `spline_width` with it.
    `has_padded_identifiers` is true if the identifiers are compared as text, although they are
    integers and some have leading zeros or decimals.
    """

    table: TableSettings
    rows: int
    width: int
    spline_width: int
    notes: tuple[str, ...]
    has_padded_identifiers: bool = False
    class_rows: dict[str, int] = {}
    """The training rows of each class, if all identifiers match."""


def build_offer(inspection: TableInspection, join: JoinRule) -> LocalOffer:
    """Build the message that offers a local table's columns to another device for vertical
    federated learning.

    Raises DataError if the table has no usable feature, or too many.
    """
    if not inspection.width:
        raise DataError(
            "The table has no column of numbers or categories that varies in enough rows.",
            "chinwag data check",
        )
    check_width(inspection.width)
    message = TableOffer(
        join,
        tuple(inspection.table.columns),
        inspection.width,
        min(inspection.spline_width, 4 * MAX_FEATURES),
    )
    return LocalOffer(message.encode(), inspection.table)


def build_task(
    lead: PeerId,
    inspection: TableInspection,
    offers: Mapping[PeerId, TableOffer],
    join: JoinRule,
    nonce: bytes,
    *,
    name: str,
    about: str = "",
    model: str | None = None,
    splines: bool = False,
    size: int = 2,
    alpha: float | None = None,
) -> VerticalTask:
    """Create a vertical learning task that joins the local table with the columns that other
    devices have offered.

    `lead` is the id of this device, which coordinates training, and `size` is the number of
    components for PCA. Raises DataError or WireError if the task is invalid.
    """
    table = inspection.table
    model = model or ("lda" if table.classes else "ridge")
    widths = [inspection.spline_width if splines else inspection.width]
    widths += [offer.spline_width if splines else offer.width for offer in offers.values()]
    check_width(sum(widths))
    columns = [tuple(table.columns), *(offer.columns for offer in offers.values())]
    parties = tuple(map(VerticalParty, (lead, *offers), columns, widths, strict=False))
    outputs = {"pca": min(size, sum(widths)), "ridge": 1}.get(model, len(table.classes) - 1)
    card = VerticalCard(
        nonce,
        name,
        about,
        model,
        table.target or "",
        outputs,
        splines,
        join,
        inspection.rows,
        parties,
    )
    return VerticalTask(
        card.encode(), 0, table, alpha=KINDS[model].alpha if alpha is None else alpha
    )


def check_width(width: int) -> None:
    """Raise DataError if a task would have too many features."""
    if width > MAX_FEATURES:
        raise DataError(
            f"The columns need {width} features, but a vertical task allows {MAX_FEATURES}.",
            suggest_options(
                "exclude columns with --drop COLUMN, or do without --splines",
                "use fewer columns or no splines",
                "drop",
            ),
        )
