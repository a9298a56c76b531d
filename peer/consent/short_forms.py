"""The short form of each kind of request: the text that an owner reads before deciding.

Every form answers the same questions in the same order: who asks and why, what is read, what is sent and who sees it, the one main risk,
and what stopping achieves. The CLI and the web page show these sentences unchanged. Each adds the dataset's name and its own command or
control. The remaining caveats are in `details`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final, Literal

import msgspec

from protocol.custom_models.task_definition import CustomTask
from protocol.model_registry import KINDS
from protocol.studies.study_definition import StudyCard
from protocol.tasks import Task
from protocol.vertical import VerticalCard

from .standing_consent import MIN_CELL, StandingTerms

MAX_WORDS: Final = 120
"""Maximum length of a displayed form, without its list of columns. It takes about half a minute to read."""

MAX_ABOUT_WORDS: Final = 12
MAX_ABOUT_CHARACTERS: Final = 90
"""Limits on the requester's own description. It could otherwise push the risk off the screen."""

RequestKind = Literal["task", "custom", "study", "question", "vertical", "scores", "approval", "standing"]

_PERMANENCE: Final = "That stays so for this dataset, in all tasks."

_PURPOSES_WITHOUT_TARGET: Final = {
    "transforms": "To summarize the columns over all devices.",
    "clusters": "To find groups of similar rows.",
}

_RISKS_OF_SHOWN_VALUES: Final = {
    "min-max-scaling": "The smallest and largest value of each column belong to single rows, and every participant sees them.",
    "categories": "Every participant sees every text value in these columns, even one that occurs in a single row.",
}

_STANDING_AUDIENCES: Final = {
    None: "Members see only results with random noise.",
    "batched": "Members see results and totals over three or more devices.",
    "per-site": "Members see results and can work out your site's totals, but not single edits.",
    "immediate": "Members see results and can work out each change to your rows.",
}

_APPROVAL_REQUESTS: Final = {
    "correction": "approve a change to your rows",
    "waiver": "give up the protection of your totals",
    "lost-device": "go on without an absent device",
}


class ShortForm(msgspec.Struct, frozen=True, kw_only=True):
    """The consent text of one request.

    `requester` asks the owner to do what `request` says. It is null for a task, whose description names the author. `about` is the start
    of the requester's own description. `reads` is empty if the request reads `columns` and `targets` from a dataset of the owner's
    choice. `stop` says what stopping achieves, and `details` lists every disclosure in full.
    """

    kind: RequestKind
    name: str
    requester: str | None = None
    request: str
    purpose: str
    about: str = ""
    reads: str = ""
    columns: list[str] = msgspec.field(default_factory=list)
    targets: list[str] = msgspec.field(default_factory=list)
    sends: str
    risk: str
    stop: str
    details: list[str]

    def to_dict(self) -> dict[str, Any]:
        """Return the form as JSON values."""
        return msgspec.structs.asdict(self)


def build_task_form(task: Task, details: Sequence[str]) -> ShortForm:
    """Build the short form of a task with a built-in model."""
    targets = [target.name for target in (task.target, *(task.extra_targets or ())) if target.name]
    columns = list(dict.fromkeys(column.origin for column in task.columns))
    if len(targets) > 1:
        purpose = f"To train models that predict {len(targets)} targets."
    elif targets:
        purpose = f"To train a model that predicts {targets[0]}."
    else:
        purpose = _PURPOSES_WITHOUT_TARGET[task.does]
    return ShortForm(
        kind="task",
        name=task.name,
        request=f"join the task {task.name}",
        purpose=purpose,
        about=_shorten(task.about),
        columns=columns,
        targets=targets,
        sends=_describe_task_traffic(task),
        risk=_describe_task_risk(task),
        stop=_describe_task_stop(task),
        details=_list_details(task.about, details),
    )


def _describe_task_traffic(task: Task) -> str:
    if task.epsilon is not None:
        return (
            f"Masked sums over your rows, with random noise (differential privacy, epsilon {task.epsilon:g}). "
            "Participants see only the model and noisy totals."
        )
    if not task.has_private_sums and task.stores_statistics:
        return "Unmasked sums over your rows. Every member can see your own sums, which stay in the model while this device is off."
    if not task.has_private_sums:
        weights = ", and weights trained on them" if KINDS[task.model].is_trained else ""
        return f"Unmasked sums over your rows{weights}. Participants see the model and can see your own sums."
    if task.updates == "immediate":
        audience = f"Participants see the model and can work out each change to your rows. {_PERMANENCE}"
    elif task.updates == "per-site":
        audience = f"Participants see the model and can work out your site's totals, but not single edits. {_PERMANENCE}"
    else:
        audience = f"Participants see only the model and totals over {task.quorum} or more devices."
    return f"Masked sums over your rows, never a row. {audience}"


def _describe_task_risk(task: Task) -> str:
    """Return the task's most serious risk. The conditions are ordered by how directly they expose a single row."""
    if task.epsilon is not None:
        return "The noise hides one row at a time, so a person with several rows is less protected."
    if task.model in _RISKS_OF_SHOWN_VALUES:
        return _RISKS_OF_SHOWN_VALUES[task.model]
    if KINDS[task.model].is_boosted:
        return "The totals for trees can reveal single rows: a participant who knows a person's other columns can often read their target."
    if not task.has_private_sums:
        return "Your sums expose rare cases, such as the only row of a class, and every row that you add or edit later."
    if task.updates == "immediate":
        return "If you add, edit or remove one row, other participants can work out its exact values."
    if task.updates == "per-site":
        return "Your site's totals include small groups, so they can expose a rare case, such as a category's only row."
    return f"If {task.colluders + 1} other participants work together, they may work out your own totals, which can expose a rare case."


def _describe_task_stop(task: Task) -> str:
    if task.epsilon is not None:
        return "The model is trained once, so your rows stay in it."
    if task.has_private_sums and task.updates in (None, "batched"):
        return "Your rows leave the model once enough others have new rows."
    return "Nothing more is sent, but nothing sent can be recalled."


def build_custom_form(task: CustomTask, details: Sequence[str]) -> ShortForm:
    """Build the short form of a task that trains a user-defined model."""
    is_masked = task.privacy == "sums"
    audience = "Other participants see them unmasked."
    if is_masked:
        audience = f"They are masked: participants see totals over {task.quorum} or more devices."
    sends = f"Each round, the script's trained weights, example count and metrics. {audience}"
    risk = "Trained weights can reveal training examples, and Chinwag cannot check what the script puts into them."
    if task.protocol == "app" and not is_masked:
        sends = "Every reply of your Flower app, unmasked, to every device in the task."
        risk = "A reply can contain anything that the app puts there, including raw rows. Chinwag cannot check it."
    return ShortForm(
        kind="custom",
        name=task.name,
        request=f"join the task {task.name}",
        purpose="To train a custom model.",
        about=_shorten(task.about),
        reads="No dataset. A training script that you run yourself loads its own data.",
        sends=sends,
        risk=risk,
        stop="What the model has learned stays in it.",
        details=_list_details(task.about, details),
    )


def build_study_form(card: StudyCard, analyst: str, details: Sequence[str]) -> ShortForm:
    """Build the short form of a study."""
    if card.epsilon:
        sends = (
            f"Masked sums over your rows, with random noise (differential privacy, epsilon {card.epsilon:g}). "
            "Every member sees each question and its noisy answer."
        )
        risk = "The noise hides one row at a time, so a person with several rows is less protected."
        if card.person:
            risk = f"The noise hides each {card.person} on this device, so a person with rows at several sites is less protected."
    else:
        sends = f"Masked sums over your rows. {_describe_study_audience(card)}"
        risk = "The analyst or another member can work out single rows by combining answers. Accept only if you trust them."
    return ShortForm(
        kind="study",
        name=card.name,
        requester=analyst,
        request=f"join the study {card.name}",
        purpose=f"To ask up to {card.questions:,} statistical questions.",
        about=_shorten(card.about),
        columns=[column.name for column in card.columns] + ([card.person] if card.person else []),
        sends=sends,
        risk=risk,
        stop="Answers already given stay with the members.",
        details=_list_details(card.about, details),
    )


def _describe_study_audience(card: StudyCard) -> str:
    if card.update_policy == "immediate":
        return f"Every member sees each exact answer, and can work out each change to your rows. {_PERMANENCE}"
    if card.update_policy == "per-site":
        return f"Every member sees each exact answer, and can work out your site's statistics, also for small groups. {_PERMANENCE}"
    return f"Every member sees each exact answer over {card.quorum} or more devices. Cells under {card.min_cell} rows are hidden."


def build_question_form(study: ShortForm, number: int, text: str) -> ShortForm:
    """Build the short form of a question that waits for the owner's review, from the form of its study."""
    return msgspec.structs.replace(
        study,
        kind="question",
        request=f"answer question {number} of the study {study.name}",
        purpose="The question is:",
        about=_shorten(text),
        stop="An answer cannot be recalled.",
        details=_list_details(text, study.details),
    )


def build_vertical_form(card: VerticalCard, position: int, lead: str, join_on: str, details: Sequence[str]) -> ShortForm:
    """Build the short form of a vertical task for the party at `position`, which matches rows on its column `join_on`."""
    is_lead = position == 0
    if is_lead:
        sends = "Partners learn which identifiers you share and the model's weights for their columns, which partly predict the target."
    else:
        sends = (
            f"{lead} learns which identifiers you share, cross-tabulations of all columns and, if you allow predictions, a score per row."
        )
    goal = f"predict {card.target}" if card.target else "find patterns"
    return ShortForm(
        kind="vertical",
        name=card.name,
        requester=lead,
        request=f"join the vertical task {card.name}",
        purpose=f"To {goal} from several devices' columns.",
        about=_shorten(card.about),
        columns=[join_on, *card.parties[position].columns],
        targets=[card.target] if is_lead and card.target else [],
        sends=f"Encrypted columns and sums. {sends}",
        risk="A participant with modified software can extract single records. The method is experimental and has had no review.",
        stop="Joint predictions end, but nothing sent can be recalled.",
        details=_list_details(card.about, details),
    )


def build_scores_form(task: ShortForm, rows: int, examples: Sequence[str]) -> ShortForm:
    """Build the short form of a request to score `rows` rows, from the form of its vertical task. `examples` are some identifiers."""
    count = "1 row" if rows == 1 else f"{rows:,} rows"
    listed = ", ".join(examples)
    if rows > len(examples):
        listed += ", …"
    return msgspec.structs.replace(
        task,
        kind="scores",
        request=f"score {count} in the task {task.name}",
        purpose="To make predictions for these identifiers:",
        about=_shorten(listed),
        sends=f"One rounded score for each row, computed from your columns. Only {task.requester} sees it.",
        risk=f"{task.requester} knows how the score is computed, so it tells something about each of these people or things.",
        stop="A score cannot be recalled.",
        details=_list_details(listed, task.details),
    )


def build_approval_form(name: str, approval: Mapping[str, Any]) -> ShortForm:
    """Build the short form of a request to approve an update of the task or study `name`. `approval` is the ledger's description."""
    details = [approval["exposes"], "An approval is signed and logged."]
    if approval["devices"] and approval["kind"] != "lost-device":
        details.append(f"Also asked: {', '.join(approval['devices'])}.")
    return ShortForm(
        kind="approval",
        name=name,
        requester=name,
        request=_APPROVAL_REQUESTS[approval["kind"]],
        purpose="Its next update would expose more than you agreed to.",
        reads="The dataset and columns that you already share.",
        sends="New masked sums. Participants can compare the new totals with earlier ones.",
        risk=approval["exposes"],
        stop="An approval cannot be undone. Without it, the update waits.",
        details=details,
    )


def build_standing_form(terms: StandingTerms, last_day: str) -> ShortForm:
    """Build the short form of a standing grant. `last_day` is its end as a local date."""
    kinds = []
    if terms.updates is not None:
        kinds.append("models, including boosted trees" if terms.trees else "models other than trees")
    if terms.exact_answers:
        kinds.append("studies with exact answers")
    if terms.epsilon is not None:
        kinds.append(f"requests with noise up to epsilon {terms.epsilon:g}")
    if terms.trees or terms.exact_answers:
        risk = "Members can work out single rows from trees or exact answers, and you will not see each request first."
    elif terms.updates == "immediate":
        risk = "Members can work out any single row that you add, edit or remove, and you will not see each request first."
    elif terms.updates is None:
        risk = "The noise hides one row at a time, and each request spends privacy budget without your review."
    else:
        risk = "Totals can expose a rare case, and you will not see each request first."
    return ShortForm(
        kind="standing",
        name=terms.device_name,
        request=f"accept requests from {terms.device_name} automatically",
        purpose=f"To join, through {last_day}: {'; '.join(kinds)}. Anything else still asks.",
        columns=list(terms.columns),
        sends=f"Masked sums over your rows. {_STANDING_AUDIENCES[terms.updates]}",
        risk=risk,
        stop="Tasks accepted so far go on until you leave them.",
        details=_list_standing_details(terms, last_day),
    )


def _list_standing_details(terms: StandingTerms, last_day: str) -> list[str]:
    details = [
        "Each acceptance is announced on this device, and the audit log names this standing consent. Each task or study then has its own "
        "details.",
        f"After {last_day}, nothing more is accepted, and nothing more is shared for the tasks and studies accepted this way.",
        "A task may add your classes and frequent categories to its definition, and a study lists frequent categories. Every member sees "
        "these names, and whether your rows are new or have changed.",
        "These still ask: every waiver or approval, unmasked tasks, custom models, vertical tasks, exact event times, cells with fewer "
        f"than {MIN_CELL} rows, and a request with the name of one that you have left or declined.",
        "If several other participants share what they know, they may be able to work out this device's own sums.",
    ]
    if terms.updates in ("per-site", "immediate"):
        details.append(f"The first request with {terms.updates} updates ends the protection of batched updates for this dataset, for good.")
    if terms.epsilon is not None:
        details.append("The limit on epsilon applies to each request. The dataset's privacy budget limits their total.")
    return details


def _shorten(text: str) -> str:
    words = text.split()
    start = " ".join(words[:MAX_ABOUT_WORDS])[:MAX_ABOUT_CHARACTERS]
    return start if start == " ".join(words) else f"{start}…"


def _list_details(about: str, details: Sequence[str]) -> list[str]:
    """Return `details`, preceded by the requester's description if the short form shows only its start."""
    if _shorten(about) == " ".join(about.split()):
        return list(details)
    return [f"In full: “{about}”", *details]
