"""The shorter dialogue of `chinwag task new` for an owner of all devices, who has already agreed to
the form in `peer/home/own_devices.py`.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from ...client import routes
from ...terminal.output import CommandOutput
from ...terminal.short_form import format_columns
from ...text.formatting import join_names

if TYPE_CHECKING:
    from ...local_api.api_client import Control
    from ...web.responses import Task


def is_agreed_already(out: CommandOutput, card: Mapping[str, Any]) -> bool:
    """Return True if the owner of all devices need not read a task's own form.

    A task with noise, another update policy or a further risk shows it as usual. An open task, as
    between two devices, has no update policy and reveals no more than the form says.
    """
    from ...consent.disclosures import TRUST_WARNING
    from ...home.config import Home
    from ...home.own_devices import UPDATES, owns_all_devices

    has_usual_risk = card["form"]["risk"] == TRUST_WARNING
    shows_each_change = card.get("updates") == UPDATES or card["privacy"] == "open"
    has_usual_policy = shows_each_change and not card.get("epsilon")
    return has_usual_risk and has_usual_policy and owns_all_devices(Home(out.home))


def is_first_device(out: CommandOutput) -> bool:
    """Return True on the founder, whose tasks the owner's other devices accept without asking."""
    from ...home.config import Home, load_identity

    return load_identity(Home(out.home)).may_make_inviters


def format_reminder(control: Control, card: Task, dataset: str) -> list[str]:
    """Say what a task reads, and name the devices that can work it out."""
    form = card.form
    assert form
    columns = ", and ".join(filter(None, [format_columns(form), form.also_reads]))
    names = [member.name for member in routes.STATUS.call(control).members]
    audience = "Any device that you add later"
    if names:
        audience = f"Your other devices ({join_names(names)}), and any that you add later,"
    return [f"From {dataset}, the task reads {columns}. {audience} can work out these values."]
