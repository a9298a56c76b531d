"""The consent text, cost estimate and status of a vertical task, as the CLI and the web page show
them.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from itertools import combinations
from typing import Any, Final

from protocol.vertical import VerticalCard, count_blocks

from ...consent.short_forms import build_scores_form, build_vertical_form
from ...consent.vertical_disclosures import WARNING, derive_vertical_record
from ...local_api.response_model import expand_records
from ...status.waits import Remedy, RemedyKind, Wait, WaitCause, choose_wait
from ...status.wording import Subject, describe_wait
from ...text.user_messages import restore_message
from ..tasks.owner_decision import OwnerDecision
from .stored_state import VerticalTask

REUSE_WARNING: Final = "If identifiers are reused, anyone who has the results of both tasks can compute the rows in which they differ."

OFFER_DISCLOSURE: Final = (
    "That device learns only the column names and the number of features that encode them. Nothing else is sent until you accept a task. "
    "The offer replaces any earlier one to the same device."
)

WAITING_REASONS: Final = {
    "offline": WaitCause.PARTY_OFFLINE,
    "offered": WaitCause.PARTY_CONSENT,
    "paused": WaitCause.PARTY_PAUSED,
    "left": WaitCause.PARTY_LEFT,
}

# Approximate costs on one laptop core. `benchmarks/vertical.py` compares the resulting estimate
# with a real run.
IDENTIFIER_S, IDENTIFIER_BYTES = 0.0006, 96
BLOCK_S, BLOCK_BYTES = 0.03, 470_000
MULTIPLICATION_S, PRODUCT_BYTES = 0.0025, 140_000


def estimate_cost(card: VerticalCard) -> tuple[int, int]:
    """Estimate the seconds of computation and bytes of traffic to train a vertical model, assuming
    that all parties' rows match.
    """
    identifiers = card.rows * (len(card.parties) - 1)
    seconds, size = 1.0 + IDENTIFIER_S * identifiers, IDENTIFIER_BYTES * identifiers
    widths = [
        max(card.parties[0].width + card.target_width, 1),
        *(max(party.width, 1) for party in card.parties[1:]),
    ]
    for holder, multiplier in combinations(range(len(widths)), 2):
        blocks = 1 + count_blocks(card.rows * 4 // 5, widths[holder])
        seconds += (
            blocks * (BLOCK_S + MULTIPLICATION_S * widths[multiplier])
            + BLOCK_S * widths[multiplier]
        )
        # The lead forwards between partners.
        size += (2 if holder else 1) * (blocks * BLOCK_BYTES + widths[multiplier] * PRODUCT_BYTES)
    return math.ceil(seconds), size


def _reveals_values(task: VerticalTask) -> bool:
    """Return True if this device's scores need the owner's permission to disclose values."""
    if task.is_lead:
        return False
    columns = task.report.get("columns", len(task.table.columns))
    return task.has_too_few_columns(columns) or bool(task.report.get("determined_columns"))


def _find_wait(task: VerticalTask, names: Sequence[str], states: Mapping[int, str]) -> Wait | None:
    if task.decision == OwnerDecision.OFFERED:
        return Wait(WaitCause.CONSENT, action=Remedy(RemedyKind.ACCEPT))
    if task.decision != OwnerDecision.ACCEPTED:
        return None
    if task.error:
        message, remedy = task.error
        return Wait.from_error(message, remedy and restore_message(remedy, task.remedy_details))
    parties: dict[WaitCause, list[str]] = {}
    for position, state in states.items():
        if state != "accepted":
            parties.setdefault(WAITING_REASONS[state], []).append(names[position])
    return choose_wait(Wait(cause, devices) for cause, devices in parties.items())


def describe_task(
    task: VerticalTask,
    names: Sequence[str],
    states: Mapping[int, str],
    progress: tuple[str, float] | None = None,
    explain: Callable[[Wait | None], Wait | None] = lambda wait: wait,
) -> dict[str, Any]:
    """Return a vertical learning task's definition and status as JSON values. `states` maps each
    party's index to its consent status. `explain` replaces a wait with its underlying cause.
    """
    card = task.card
    seconds, size = estimate_cost(card)
    advice = describe_wait(explain(_find_wait(task, names, states)), Subject(card.name, task.id))
    if task.decision != OwnerDecision.ACCEPTED:
        state = task.decision
        advice["why"] = None
    elif progress is not None:
        state = "training"
    elif task.report.get("batches") and (task.error or not task.is_training_due):
        state = "ready"
    else:
        state = "failed" if task.error else "waiting"
    record = derive_vertical_record(card, task.position, names[0])
    form = build_vertical_form(card, record, names, task.table.join_on)
    request_form = None
    if "request" in task.report:
        request = task.report["request"]
        request_form = build_scores_form(form, request["rows"], request["examples"]).to_dict()
    return {
        "id": task.id.hex(),
        "name": card.name,
        "about": card.about,
        "model": card.model,
        "target": card.target,
        "splines": card.splines,
        "is_lead": task.is_lead,
        "source": task.table.source,
        "join_on": task.table.join_on,
        "id_kind": card.join.kind,
        "bucket_s": card.join.bucket_s,
        "parties": [
            {"name": name, "columns": list(party.columns)}
            for name, party in zip(names, card.parties, strict=True)
        ],
        "estimated_s": seconds,
        "estimated_bytes": size,
        "form": form.to_dict(),
        "request_form": request_form,
        "disclosures": [disclosure.detail for disclosure in record.disclosures],
        "warning": WARNING,
        "reuse_warning": REUSE_WARNING,
        "disclose_values": task.terms.disclose_values,
        "predictions": task.terms.predictions,
        "reveals_values": _reveals_values(task),
        "state": state,
        "stage": progress[0] if progress else None,
        "progress": progress[1] if progress else None,
        **expand_records(advice),
        "report": task.report,
    }
