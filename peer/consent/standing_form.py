"""The short form of a standing grant (see `short_forms.py`), derived from the kinds of disclosure
that its terms cover.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from ..learning.embeddings import summarize_columns
from .disclosures import TRUST_WARNING, VECTOR_WARNING, Kind
from .short_forms import FORMAT_DISCLOSURE, PERMANENCE, ShortForm, describe_participants
from .standing_consent import MIN_CELL, StandingTerms, list_covered_kinds

_AUDIENCES: Final = {
    None: f"The others see only noisy results and {FORMAT_DISCLOSURE}.",
    "batched": "The others see results and totals over three or more devices.",
    "per-site": f"The others can work out your site's totals. {PERMANENCE}",
    "immediate": f"The others can work out each change to your rows. {PERMANENCE}",
}


def build_standing_form(
    terms: StandingTerms,
    last_day: str | None,
    total_epsilon: float | None = None,
    moved: Sequence[str] = (),
) -> ShortForm:
    """Build the short form of a standing grant.

    `last_day` is its end as a local date, or None if it has none. `total_epsilon` is the cap of the
    dataset's privacy budget, which limits all requests together. `moved` names the running work
    that the grant takes over from the one that it replaces.
    """
    content = "Encrypted sums and scores; frequent labels unencrypted."
    risk = TRUST_WARNING
    if terms.updates is None:
        content = "Encrypted sums, but no labels."
        risk = "The noise hides one row at a time, and each request spends privacy budget without your review."
    if terms.open_tasks:
        content = "Sums, scores and frequent labels, possibly unencrypted."
    columns = summarize_columns(terms.columns)
    if terms.updates is not None and columns != list(terms.columns):
        risk = f"{risk} {VECTOR_WARNING}"
    requests = "; ".join(_list_requests(terms, total_epsilon))
    stop = "Accepted tasks go on until you leave them."
    if last_day is not None:
        stop = "Accepted tasks end with its last day."
    if moved:
        stop = f"This consent and its end now also apply to {', '.join(moved)}."
    return ShortForm(
        kind="standing",
        name=terms.device_name,
        request=f"accept requests from {terms.device_name} automatically",
        purpose=f"Until {last_day or 'revoked'}: {requests}. Anything else still asks.",
        who=describe_participants(),
        columns=columns,
        also_reads=_describe_later_columns(terms),
        sends=f"{content} {_AUDIENCES[terms.updates]}",
        risk=risk,
        stop=stop,
        details=_list_details(terms, last_day),
    )


def _describe_later_columns(terms: StandingTerms) -> str:
    if terms.later_columns:
        return "any column that is added later"
    if not terms.topics:
        return ""
    return f"future sensors on {', '.join(terms.topics)}"


def _list_requests(terms: StandingTerms, total_epsilon: float | None) -> list[str]:
    requests = []
    if terms.trees:
        requests.append("models, even those that often reveal rows")
    elif terms.updates is not None:
        requests.append("ordinary models")
    if terms.exact_times:
        requests.append("formulas and exact studies, with event times")
    elif terms.exact_answers:
        requests.append("formulas and studies with exact answers")
    if terms.epsilon is not None:
        total = "" if total_epsilon is None else f", {total_epsilon:g} in total"
        requests.append(
            f"noisy requests (privacy loss epsilon {terms.epsilon:g} each{total}; lower is safer)"
        )
    return requests


def _list_details(terms: StandingTerms, last_day: str | None) -> list[str]:
    covered = list_covered_kinds(terms)
    listed = "; ".join(kind.value for kind in Kind if kind in covered)
    ending = "This consent has no end date. It lasts until you revoke it."
    if last_day is not None:
        ending = f"After {last_day}, nothing more is accepted, and nothing more is shared for the tasks and studies accepted this way."
    uncovered = "unmasked tasks, custom models"
    if terms.open_tasks:
        uncovered = "custom models"
    if not terms.trees:
        uncovered += ", boosted trees, k-means"
    details = [
        f"A request is accepted only if it discloses nothing but these: {listed}.",
        "Each acceptance is announced on this device, and the audit log names this standing consent. Each task or study then has its own "
        "details.",
        ending,
        f"Anything else still asks, such as every waiver or approval, {uncovered}, vertical tasks, cells with fewer "
        f"than {MIN_CELL} rows, a task with several targets if some of your rows lack a label, and a request with the name of one that you "
        "have left or declined.",
        "If several other participants share what they know, they may be able to work out this device's own sums.",
    ]
    if terms.use is not None:
        details.append(
            f"For a task that is accepted this way, this device serves the {terms.use} model."
        )
    if terms.updates in ("per-site", "immediate"):
        details.append(
            f"The first request with {terms.updates} updates ends the protection of batched updates for this dataset, for good."
        )
    if terms.open_tasks:
        details.append(
            "In a task without secure aggregation, as between two devices, every member can read and store this device's own sums."
        )
    if terms.epsilon is not None:
        details.append(
            "The limit on epsilon applies to each request. The dataset's privacy budget limits their total."
        )
    if terms.topics and not terms.later_columns:
        details.append(
            f"Requests may read every column that these topics at {terms.broker} yield, now or later. While the feed records any other "
            "topic or broker, only the listed columns are covered."
        )
    if terms.updates is not None:
        details.append(
            f"Joining a task can show every member of the network the class labels and categories that {MIN_CELL} or more of your rows "
            "have. A task that needs a rarer label still asks."
        )
        details.append(TRUST_WARNING)
    return details
