"""The short forms of requests to approve an update that the release rule holds back (see
`short_forms.py`).

The ledger's own description of the exposure can be of any length, so a form summarizes it and keeps
it whole in the details.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from msgspec.structs import replace

from .disclosures import TRUST_WARNING
from .short_forms import ShortForm, describe_participants, rename_rows

MAX_CAUSE_WORDS: Final = 10
"""Length above which the list of changes to the rows is replaced by their number."""

# One approval can expose several things. These phrases mark the ledger's sentence about each.
_CHANGED_ROWS: Final = "the statistics of these rows"
_UNCHANGED_ROWS: Final = "shared together with them"
_ABSENT_DEVICES: Final = "absent for 30 days"

_SENDS: Final = "New encrypted sums, whose totals can be compared with earlier ones."


class ApprovalRequest(NamedTuple):
    """The ledger's description of a request, and the name of the dataset that it concerns.

    `kind` is "correction", "waiver" or "lost-device". `rows` and `smallest_group` count the rows
    that a correction exposes. `per_site` describes the milder answer to a request for a waiver.
    """

    kind: str
    exposes: str
    devices: list[str]
    rows: int | None = None
    smallest_group: int | None = None
    per_site: str | None = None
    dataset: str | None = None


class _Wording(NamedTuple):
    request: str
    purpose: str
    risk: str


_WAIVER: Final = _Wording(
    "give up the protection of your totals",
    "The next update cannot keep your totals hidden.",
    "This exposes your totals and every later change, in all tasks and studies.",
)

_PER_SITE: Final = _Wording(
    "reveal your site's totals",
    _WAIVER.purpose,
    "This exposes your site's totals, even for small groups, in all tasks and studies.",
)

_LOST_DEVICE: Final = _Wording(
    "go on without an absent device",
    "A device has been absent for 30 days or more.",
    "This exposes its earlier totals, although its owner has not agreed.",
)


def build_approval_form(
    name: str, approval: ApprovalRequest, subject: ShortForm | None = None
) -> ShortForm:
    """Build the short form of a request to approve an update of the task or study `name`.

    Parameters
    ----------
    approval
        The ledger's description of the request.
    subject
        The short form of that task or study, if this device takes part in it.
    """
    if approval.kind == "correction":
        wording = _describe_correction(approval)
    elif approval.kind == "waiver":
        wording = _WAIVER
    else:
        wording = _LOST_DEVICE
    exposes = approval.exposes
    if subject is not None and approval.kind == "correction":
        exposes = rename_rows(exposes, subject.noun)
    return _build_form(name, approval, subject, wording, [exposes])


def build_per_site_form(
    name: str, approval: ApprovalRequest, subject: ShortForm | None = None
) -> ShortForm | None:
    """Build the short form of the milder answer to a request for a waiver. Return None if the
    request has no such answer.
    """
    if approval.per_site is None:
        return None
    exposures = [approval.per_site, f"If you expose single edits too: {approval.exposes}"]
    return _build_form(name, approval, subject, _PER_SITE, exposures)


def _describe_correction(approval: ApprovalRequest) -> _Wording:
    # The ledger's first sentence says what changed, such as "3 rows were removed".
    cause = approval.exposes.partition(". ")[0]
    if len(cause.split()) > MAX_CAUSE_WORDS:
        cause = f"{approval.rows:,} rows differ from those shared before"
    risk = "This exposes the changed rows' totals, and their values if they are few."
    smallest = approval.smallest_group
    if smallest == 1:
        risk = "This exposes the changed rows' totals, down to the values of 1 row."
    elif smallest:
        risk = f"This exposes the total of a group of {smallest:,} rows, and possibly single ones."
    return _Wording("approve a change to your rows", f"{cause}. The update cannot hide this.", risk)


def _describe_further_risk(approval: ApprovalRequest) -> str:
    """Return a sentence about an exposure that the approval has besides that of its kind, or an
    empty string.
    """
    exposes = approval.exposes
    if approval.kind == "waiver" and _ABSENT_DEVICES in exposes:
        return "It also exposes an absent device's totals."
    if approval.kind == "lost-device" and _CHANGED_ROWS in exposes:
        return "It also exposes your changed rows."
    if _UNCHANGED_ROWS in exposes:
        return "It also exposes your unchanged rows that were shared with them."
    return ""


def _build_form(
    name: str,
    approval: ApprovalRequest,
    subject: ShortForm | None,
    wording: _Wording,
    exposures: list[str],
) -> ShortForm:
    details = [
        *exposures,
        "An approval also serves the other tasks and studies on the same dataset.",
        "An approval is signed and logged.",
    ]
    if approval.devices and approval.kind != "lost-device":
        details.append(f"Also asked: {', '.join(approval.devices)}.")
    dataset = f" from {approval.dataset}" if approval.dataset else ""
    form = ShortForm(
        kind="approval",
        name=name,
        requester=name,
        request=wording.request,
        purpose=wording.purpose,
        who=describe_participants(),
        reads=f"Only the rows that you have already shared{dataset}.",
        sends="Your approval. New totals can then be compared with earlier ones.",
        risk=" ".join(
            filter(None, [wording.risk, _describe_further_risk(approval), TRUST_WARNING])
        ),
        stop="Declining delays the update. Approval is final and covers other tasks.",
        details=details,
    )
    if subject is None:
        return replace(form, stop=f"{form.stop} Pausing stops all sharing.")
    return replace(
        form,
        subject=subject.kind,
        requester=f"The {subject.kind} {name}",
        noun=subject.noun,
        request=rename_rows(form.request, subject.noun),
        purpose=rename_rows(form.purpose, subject.noun),
        risk=rename_rows(form.risk, subject.noun),
        who=subject.who,
        reads=subject.reads,
        columns=subject.columns,
        targets=subject.targets,
        sends=_SENDS,
    )
