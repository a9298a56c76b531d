"""Mutants of the JavaScript peer that ignore one setting, generated from a list of the settings.

A setting is a threshold, an optional field or an enumerated state of a task card, or of what the
members tell each other about a task. Its mutant verifies and validates its input as usual, and then
acts as if the field had its usual value. `measure_settings.py` runs the kit on these mutants.
"""

from __future__ import annotations

import json
from dataclasses import dataclass

from .mutant import Mutant

MAX_SETTINGS = 80
MAX_CASES = 20
"""The limits on the list, and on the cases per mutant, which keep a measurement within an hour."""


@dataclass(frozen=True, slots=True)
class Hook:
    """The text in `file` before which the expression `value` holds a verified structure."""

    file: str
    text: str
    value: str


def hook_message(name):
    return Hook("peer.js", "const isActive = exchange &&", f'name === "{name}" && m')


HOOKS = {
    "Task": Hook("tasks.js", "return { ...opened, card };\n}", "opened.value"),
    "TaskNotice": Hook("notices.js", "return { ...value, sequence:", "value"),
    "DeviceStatistics": Hook("stored_statistics.js", "return (value.state ===", "value"),
    "Offer": Hook("statements.js", "const subject = nameSubject(", "from && statement.offer"),
    "Account": Hook("statements.js", "const subject = nameSubject(", "from && statement.account"),
    **{name: hook_message(name) for name in ("Entry", "Collect", "Fetch", "Refuse")},
}

CONDITIONS = {
    "": "true",
    "open": 'root.privacy === "open"',
    "batched": 'root.updates === "batched"',
}
"""The kinds of task to which a mutant can be confined. A peer reads a threshold once in each."""


@dataclass(frozen=True, slots=True)
class Script:
    """A JavaScript expression, for a usual value that is not constant."""

    text: str


@dataclass(frozen=True, slots=True)
class Setting:
    """A field at the dotted `path`, which passes through lists, and the cases that concern it.

    `usual` is None for an absent field. With `state`, only that value of the field is replaced.
    `excuse` says why the mutant is harmless or cannot be observed.
    """

    path: str
    cases: str
    usual: object = None
    state: str | None = None
    kind: str = ""
    excuse: str | None = None

    @property
    def name(self):
        state = f" = {self.state}" if self.state else ""
        kind = f" ({self.kind})" if self.kind else ""
        return self.path + state + kind


def generate_mutant(setting):
    """Return the mutant that acts as if a setting had its usual value."""
    structure, *parents, field = setting.path.split(".")
    hook = HOOKS[structure]
    holders = "[root]" + "".join(f".flatMap((each) => each.{name} ?? [])" for name in parents)
    if setting.usual is None:
        change = f"delete holder.{field}"
    elif isinstance(setting.usual, Script):
        change = f"holder.{field} = {setting.usual.text}"
    else:
        change = f"holder.{field} = {json.dumps(setting.usual)}"
    matches = f'holder.{field} === "{setting.state}"' if setting.state else "true"
    code = (
        f"for (const root of [{hook.value}]) if (root && {CONDITIONS[setting.kind]}) "
        f"for (const holder of {holders}) if ({matches}) {change};\n"
    )
    file = f"tests/interop/js/{hook.file}"
    return Mutant(setting.name, file, hook.text, code + hook.text, tuple(setting.cases.split()))


PLANS = "10.2.2 10.2.3 10.2.4 10.2.7 20.1.2 20.1.3"
WAIVERS = "10.2.1 10.2.2 10.3.1 10.3.2"
STATUSES = "7.2.2 10.2.3 10.2.7 20.1.2 20.3.1"
CARRYING = "20.1.2 20.1.3 20.1.4 20.2.2 20.3.1"
STARTS = "10.2.3 12.1.3 12.1.4"
AMENDMENTS = "12.2.1 12.2.2/1 12.3.1"

NO_GROUPS = "Unobservable: tasks are not divided into groups with a peer that lacks `groups`."

SETTINGS = (
    # Thresholds and other fields of the card that protect privacy
    Setting("Task.thresholds.colluders", PLANS, kind="batched"),
    Setting("Task.thresholds.min_rows", "7.2.2", 1, kind="open"),
    Setting("Task.thresholds.min_rows", "7.2.2 10.6", 3, kind="batched"),
    Setting("Task.thresholds.min_peers", "7.2.2", 1, kind="open"),
    Setting("Task.thresholds.min_peers", "7.2.2 10.2.2", 3, kind="batched"),
    Setting("Task.thresholds.max_rows", "5.9.7 10.2.2 20.1.6", kind="batched"),
    *(Setting("Task.ends", "7.2.3", kind=kind) for kind in ("open", "batched")),
    Setting("Task.privacy", "5.9.12", "open", state="sums"),
    Setting("Task.updates", "10.2.2"),
    # What the members say about their rows and waivers
    Setting("Entry.permit", "10.2.2 20.1.3"),
    Setting("Offer.is_fresh", "10.2.2", True),
    Setting("Offer.is_current", f"{PLANS} 10.2.2/2"),
    Setting("Offer.unchanged", f"{PLANS} 10.2.2/2"),
    Setting("Offer.copies", PLANS),
    Setting("Offer.correctable", PLANS),
    Setting("Offer.may_correct", PLANS),
    Setting(
        "Offer.permit",
        PLANS,
        excuse="Harmless: a session whose permit was just withdrawn is retried instead.",
    ),
    *(
        Setting("Offer.status", STATUSES, "ready", state)
        for state in ("loading", "running", "paused", "frozen", "left")
    ),
    Setting(
        "Account.stage",
        WAIVERS,
        "protected",
        "approved",
        excuse="Unobservable: it changes only the `request`, which a peer need not publish (10.2.4).",
    ),
    Setting("Account.stage", f"{WAIVERS} 10.2.2/2", "protected", "waiving"),
    Setting("Account.stage", f"{WAIVERS} 10.2.2/2", "protected", "waived"),
    Setting("Account.acknowledged", f"{WAIVERS} 10.2.2/2"),
    Setting("Account.exposed_through", WAIVERS),
    Setting("Account.is_truncated", WAIVERS),
    Setting("Account.renounced", "10.2.2 10.2.5 20.2.2"),
    Setting("Account.highest", "10.2.2 10.2.3 20.1.3", 0),
    Setting("Account.versions.quorum", "10.2.2 10.2.5 20.2.2", 3),
    Setting(
        "Account.versions.cohort",
        WAIVERS,
        excuse="Only the migration of SPEC 10.5.1 makes such versions, and no level has it.",
    ),
    Setting("DeviceStatistics.state", "19.1.4", "withdrawn", "restricted"),
    Setting("DeviceStatistics.state", "19.1.4", "restricted", "withdrawn"),
    # Absent and expected devices
    Setting("Task.wait_for_absent", "20.3.1", 259_200, kind="batched"),
    Setting("Task.expected", STARTS),
    Setting("Task.created", STARTS, Script("Math.floor(Date.now() / 1000) - 3600"), kind="batched"),
    Setting("Offer.attendance", CARRYING),
    Setting("Offer.attendance.wait", "20.3.1"),
    Setting("Offer.attendance.has_started", STARTS),
    Setting("Offer.attendance.can_subtract", "20.1.2 20.1.4"),
    Setting("TaskNotice.is_excused", STARTS),
    Setting("TaskNotice.is_started", STARTS),
    Setting("TaskNotice.cluster", STARTS),
    Setting("TaskNotice.is_closed", "12.1.3"),
    Setting(
        "TaskNotice.is_taken_over",
        "12.1.5",
        excuse="No level has takeovers, and their case needs a capability that the peer lacks.",
    ),
    # The model and its rows
    Setting("TaskNotice.classes", AMENDMENTS),
    Setting("TaskNotice.categories", AMENDMENTS),
    Setting("Task.is_extensible", AMENDMENTS),
    Setting("Task.amends", "12.2.3"),
    Setting("Task.stores_statistics", "19.1.3"),
    Setting(
        "Task.is_evaluated",
        "7.6 7.6.2/1",
        excuse="The peer only declines such tasks, and no level has evaluation.",
    ),
    Setting("Task.alpha", "7.5.1 7.5.2", 0.0001),
    Setting("Task.encoding", "5.3.3", "int8", "f32"),
    Setting("Task.columns.is_gappy", "7.3.2 7.3.3 7.5.2", False),
    Setting("Task.columns.low", "7.3.1 7.3.5", kind="open"),
    Setting("Task.columns.high", "7.3.1 7.3.5", kind="open"),
    Setting("Task.columns.low", "7.3.11 20.1.3", kind="batched"),
    Setting("Task.target.low", "7.3.11 20.1.3", kind="batched"),
    Setting("Task.columns.is_other", "7.1.11 7.3.3 12.2.2/1"),
    Setting("Task.columns.part", "7.1.11", "year-sin", "years"),
    # Requests and refusals
    Setting("Entry.group", "5.9.3", excuse=NO_GROUPS),
    Setting(
        "Collect.part",
        "5.9.10",
        "statistics",
        excuse="Harmless: the member gets the masked input that it may ask for anyway.",
    ),
    Setting("Fetch.group", "5.7.1", excuse=NO_GROUPS),
    Setting("Refuse.epoch", "5.2.1 5.2.2"),
)
"""The settings on which the JavaScript peer acts, with those that protect privacy first."""

OTHER_FIELDS = {
    # The peer does not read these.
    *("abandoned", "request", "successor", "is_unreadable", "unit", "plan", "share"),
    *("last", "at_once", "is_again"),
    # It only validates these, or declines the tasks that have them.
    *("needs", "settings", "size", "gamma", "hidden", "strategy", "solver", "seed", "is_category"),
    *("epsilon", "min_version", "clusters", "prunes_clusters", "cluster_names", "extra_targets"),
    "optional_columns",
    # These are the payload of another setting, or concern membership and not a task.
    "scaling",
    *("source", "texts", "values", "starter", "account", "offer"),
    *("inviter_key", "authority", "certificate"),
}
"""The optional fields of the peer's schemas that have no mutant."""
