"""The short form of each kind of request: the text that an owner reads before deciding.

Every form answers the same questions in the same order: who asks and why, what is read, what is sent and who sees it, the one main risk,
and what stopping achieves. The CLI and the web page show these sentences unchanged. Each adds the dataset's name and its own command or
control. The remaining caveats are in `details`.

A form must be understood without the documentation. It therefore calls masked sums "encrypted", names the requester instead of a role,
and explains epsilon wherever it appears.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, Literal

import msgspec

from protocol.custom_models.task_definition import CustomTask
from protocol.model_registry import KINDS
from protocol.studies.study_definition import StudyCard
from protocol.tasks import Task
from protocol.vertical import VerticalCard

from ..privacy.device_level import compute_epsilon
from .standing_consent import MIN_CELL, StandingTerms

MAX_WORDS: Final = 120
"""Maximum length of a displayed form, without its list of columns. It takes about half a minute to read."""

MAX_ABOUT_WORDS: Final = 12
MAX_ABOUT_CHARACTERS: Final = 90
"""Limits on the requester's own description. It could otherwise push the risk off the screen."""

RequestKind = Literal["task", "custom", "study", "question", "vertical", "scores", "approval", "standing"]

_ENCRYPTED_SUMS: Final = "Encrypted sums over your rows."

_PERMANENCE: Final = "This permanently weakens the dataset's protection in your other tasks too."

_RISK_OF_NOISE: Final = "The noise hides one row at a time, so a person with several rows is less protected."

_PURPOSES_WITHOUT_TARGET: Final = {
    "transforms": "To summarize the columns over all devices.",
    "clusters": "To find groups of similar rows.",
}

_RISKS_OF_SHOWN_VALUES: Final = {
    "min-max-scaling": "The smallest and largest value of each column belong to single rows, and everyone in the task sees them.",
    "categories": "Everyone in the task sees every text value in these columns, even one that occurs in a single row.",
}

_STANDING_AUDIENCES: Final = {
    None: "The others see only results with random noise.",
    "batched": "The others see results and totals over three or more devices.",
    "per-site": "The others see results and can work out your site's totals, but not single edits.",
    "immediate": "The others see results and can work out each change to your rows.",
}


class ShortForm(msgspec.Struct, frozen=True, kw_only=True):
    """The consent text of one request.

    `requester` asks the owner to do what `request` says. It is null for a task, whose description names the author. `about` is the start
    of the requester's own description. `reads` is empty if the request reads `columns` and `targets` from a dataset of the owner's
    choice. `stop` says what stopping achieves, and `details` lists every disclosure in full. For an approval, `subject` is the kind of
    work that the owner could leave instead, or null if the device does not take part in it.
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
    subject: RequestKind | None = None

    def to_dict(self) -> dict[str, Any]:
        """Return the form as JSON values."""
        return msgspec.structs.asdict(self)


def build_task_form(task: Task, details: Sequence[str]) -> ShortForm:
    """Build the short form of a task with a built-in model."""
    targets = [target.name for target in (task.target, *(task.extra_targets or ())) if target.name]
    columns = list(dict.fromkeys(column.origin for column in task.columns))
    if len(targets) > 1:
        purpose = f"To train models that predict {len(targets)} targets."
    elif task.is_validated:
        purpose = f"To predict {targets[0]}, and show the others how accurate the model is at each named site."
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


def _describe_noisy_sums(epsilon: float) -> str:
    return f"Encrypted sums over your rows, with random noise (privacy loss epsilon {epsilon:g}; lower is safer)."


def _describe_task_traffic(task: Task) -> str:
    if task.epsilon is not None:
        return f"{_describe_noisy_sums(task.epsilon)} Everyone in the task sees only the model and noisy totals."
    if not task.has_private_sums and task.stores_statistics:
        return "Sums over your rows. Everyone who has joined your Chinwag network can read your own sums, even while this device is off."
    if not task.has_private_sums:
        weights = ", and weights trained on them" if KINDS[task.model].is_trained else ""
        return f"Sums over your rows{weights}. Everyone in the task sees the model and can read your own sums."
    if task.updates == "immediate":
        audience = f"sees the model and can work out each change to your rows. {_PERMANENCE}"
    elif task.updates == "per-site":
        audience = f"sees the model and can work out your site's totals, but not single edits. {_PERMANENCE}"
    else:
        audience = f"sees only the model and totals over {task.quorum} or more devices."
    return f"{_ENCRYPTED_SUMS} Everyone in the task {audience}"


def _describe_task_risk(task: Task) -> str:
    """Return the task's most serious risk. The conditions are ordered by how directly they expose a single row."""
    if task.epsilon is not None:
        return _RISK_OF_NOISE
    if task.model in _RISKS_OF_SHOWN_VALUES:
        return _RISKS_OF_SHOWN_VALUES[task.model]
    if KINDS[task.model].is_boosted:
        return "The totals for trees can reveal single rows: anyone who knows a person's other columns can often read their target."
    if not task.has_private_sums:
        return "Your sums expose rare cases, such as the only row of a class, and every row that you add or edit later."
    if task.updates == "immediate":
        return "If you add, edit or remove one row, the others can work out its exact values."
    if task.extra_targets:
        return "By comparing the totals for different targets, the others can work out a single row that lacks one of them."
    if task.updates == "per-site":
        return "Your site's totals include small groups, so they can expose a rare case, such as a category's only row."
    return f"If {task.colluders + 1} of the others cooperate, they may work out your own sums, which can expose a rare case."


def _describe_task_stop(task: Task) -> str:
    if task.epsilon is not None:
        return "The model is trained once, so your rows stay in it."
    # A device that leaves a task with carried totals may still send one sum, which subtracts its earlier statistics.
    effect = "No new data is sent" if task.carries_totals else "Nothing more is sent"
    if task.has_private_sums and task.updates in (None, "batched"):
        return f"{effect}. Your rows stay in the model until enough other devices have new rows."
    return f"{effect}, but nothing sent can be recalled."


def build_custom_form(task: CustomTask, details: Sequence[str]) -> ShortForm:
    """Build the short form of a task that trains a user-defined model."""
    risk = "A model can reveal your training examples, and Chinwag cannot check what the script puts into it."
    if task.app is not None and not task.is_masked:
        risk = "The script can return anything, including raw rows. Chinwag cannot check it."
    return ShortForm(
        kind="custom",
        name=task.name,
        request=f"join the task {task.name}",
        purpose="To train a custom model." if task.app is None else "To train a model with a Flower app, a script that you run.",
        about=_shorten(task.about),
        reads="Only the files that your own training script opens when you run it.",
        sends=_describe_custom_traffic(task),
        risk=risk,
        stop="What the model has learned stays in it.",
        details=_list_details(task.about, details),
    )


def _describe_custom_traffic(task: CustomTask) -> str:
    if task.app is not None and not task.is_masked:
        return (
            "Whatever your script returns, such as a model trained on your data. Everyone in the task can read it, even if they join later."
        )
    content = "Each round, the model trained on your data, your row count and scores"
    if not task.is_masked:
        return f"{content}. Everyone in the task can read them."
    sends = f"{content}, encrypted. Everyone in the task sees only their average over {task.quorum} or more devices."
    if task.training.is_private:
        sends += f" The model gets random noise (privacy loss epsilon {compute_epsilon(task):.3g}; lower is safer)."
    return sends


def build_study_form(card: StudyCard, analyst: str, details: Sequence[str]) -> ShortForm:
    """Build the short form of a study."""
    if card.epsilon:
        sends = f"{_describe_noisy_sums(card.epsilon)} Everyone in the study sees each question and its noisy answer."
        risk = _RISK_OF_NOISE
        if card.person:
            risk = f"The noise hides each {card.person} on this device, so a person with rows at several sites is less protected."
    else:
        sends = f"{_ENCRYPTED_SUMS} Everyone in the study {_describe_study_audience(card)}"
        if card.has_exact_times:
            sends += " Survival curves show each event's time."
        risk = f"By combining answers, {analyst} or anyone else in the study can work out single rows. Accept only if you trust them."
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
        stop="Answers already given cannot be recalled.",
        details=_list_details(card.about, details),
    )


def _describe_study_audience(card: StudyCard) -> str:
    if card.update_policy == "immediate":
        return f"sees each exact answer and can work out each change to your rows. {_PERMANENCE}"
    if card.update_policy == "per-site":
        return f"sees each exact answer and can work out your site's totals, even for small groups. {_PERMANENCE}"
    return f"sees each exact answer, pooled over {card.quorum} or more devices. Groups under {card.min_cell} rows are hidden."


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
        sends = "The others learn which rows you both have, and enough of the model to guess your target roughly from their own columns."
    else:
        sends = (
            f"{lead} learns which rows you both have, and how each of your columns correlates with every other column in the task. "
            "If you allow predictions, it also gets a score per row."
        )
    goal = f"predict {card.target}" if card.target else "find patterns"
    return ShortForm(
        kind="vertical",
        name=card.name,
        requester=lead,
        request=f"join the vertical task {card.name}",
        purpose=f"To {goal} from several devices' columns, matching rows by {join_on}.",
        about=_shorten(card.about),
        columns=[join_on, *card.parties[position].columns],
        targets=[card.target] if is_lead and card.target else [],
        sends=f"Encrypted columns and sums. {sends}",
        risk="Anyone in the task can extract single rows by modifying the software. The method is experimental and has had no review.",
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
        purpose="To make predictions for these rows:",
        about=_shorten(listed),
        sends=f"One rounded score for each row, computed from your columns. Only {task.requester} sees it.",
        risk=f"{task.requester} knows how scores are computed, so each score reveals something about your values in that row.",
        stop="A score cannot be recalled.",
        details=_list_details(listed, task.details),
    )


def build_standing_form(terms: StandingTerms, last_day: str) -> ShortForm:
    """Build the short form of a standing grant. `last_day` is its end as a local date."""
    kinds = []
    if terms.updates is not None:
        kinds.append("models, including boosted trees" if terms.trees else "models other than trees")
    if terms.exact_answers:
        kinds.append("studies with exact answers")
    if terms.epsilon is not None:
        kinds.append(f"requests with noise, up to privacy loss epsilon {terms.epsilon:g} (lower is safer)")
    if terms.trees or terms.exact_answers:
        risk = "The others can work out single rows from trees or exact answers, and you will not see each request first."
    elif terms.updates == "immediate":
        risk = "The others can work out any single row that you add, edit or remove, and you will not see each request first."
    elif terms.updates is None:
        risk = "The noise hides one row at a time, and each request spends privacy budget without your review."
    else:
        risk = "Totals can expose a rare case, and you will not see each request first."
    sends = f"{_ENCRYPTED_SUMS} {_STANDING_AUDIENCES[terms.updates]}"
    if terms.updates in ("per-site", "immediate"):
        sends += f" {_PERMANENCE}"
    return ShortForm(
        kind="standing",
        name=terms.device_name,
        request=f"accept requests from {terms.device_name} automatically",
        purpose=f"To join these until {last_day}: {'; '.join(kinds)}. You are still asked about anything else.",
        columns=list(terms.columns),
        sends=sends,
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
