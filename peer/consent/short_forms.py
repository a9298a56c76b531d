"""The short form of each kind of request: the text that an owner reads before deciding.

Every form answers the same questions in the same order: who asks and why, who may take part, what
is read, what is sent and who sees it, the risk, and what stopping achieves. A form summarizes a
`DisclosureRecord`, whose full text is in `details`. The CLI and the web page show these sentences
unchanged. Each adds the dataset's name and its own command or control.

A form must be understood without the documentation. It therefore calls masked sums "encrypted",
names the requester instead of a role, and explains epsilon wherever it appears.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from typing import Any, Final, Literal, TypedDict

import msgspec

from protocol.cards.tasks import Task
from protocol.custom_models.task_definition import CustomTask
from protocol.studies.study_definition import StudyCard
from protocol.vertical import VerticalCard

from ..learning.embeddings import NOUNS, find_embedding
from ..learning.local_statistics import uses_stored_statistics
from .disclosures import TRUST_WARNING, DisclosureRecord, Kind, Topic

MAX_WORDS: Final = 120
"""Maximum length of a displayed form, without its list of columns. It takes about half a minute to
read.
"""

MAX_ABOUT_WORDS: Final = 12
MAX_ABOUT_CHARACTERS: Final = 90
"""Limits on the requester's own description. It could otherwise push the risk off the screen."""

MAX_LISTED_MEMBERS: Final = 4
"""Number of devices that a form names. It covers the others in a consortium of five, and keeps the
form within its length.
"""

RequestKind = Literal[
    "task", "custom", "study", "question", "vertical", "scores", "approval", "standing"
]

PERMANENCE: Final = "That then holds for your other tasks too, permanently."

FORMAT_DISCLOSURE: Final = "whether your file's format fits"
"""The one fact about a file that noise does not hide, because a device that cannot read it stays
out (`tabular/private_reading.py`).
"""

_RISK_OF_NOISE: Final = (
    "The noise hides one row at a time, so a person with several rows is less protected."
)

_PURPOSES_WITHOUT_TARGET: Final = {
    "transforms": "To summarize the columns over all devices.",
    "clusters": "To find groups of similar rows.",
}


class ShortForm(msgspec.Struct, frozen=True, kw_only=True):
    """The consent text of one request.

    `requester` asks the owner to do what `request` says. It is null for a task, whose description
    names the author. `about` is the start of the requester's own description. `who` says who may
    take part, now and later. `reads` is empty if the request reads `columns` and `targets` from a
    dataset of the owner's choice. `stop` says what stopping achieves, and `details` lists every
    disclosure in full. For an approval, `subject` is the kind of work that the owner could leave
    instead, or null if the device does not take part in it.
    """

    kind: RequestKind
    name: str
    requester: str | None = None
    request: str
    purpose: str
    about: str = ""
    who: str = ""
    reads: str = ""
    columns: list[str] = msgspec.field(default_factory=list)
    targets: list[str] = msgspec.field(default_factory=list)
    also_reads: str = ""
    """Columns that the request cannot name because each device finds them itself, as the last item
    of the list of columns.
    """
    sends: str
    risk: str
    stop: str
    details: list[str]
    subject: RequestKind | None = None
    noun: str = "row"
    """The word for one of the owner's examples, such as "picture"."""
    headings: list[str] = msgspec.field(default_factory=list)
    """The heading of each of the `details`, unless they are too few to need any."""

    def to_dict(self) -> dict[str, Any]:
        """Return the form as JSON values."""
        return msgspec.structs.asdict(self)


def describe_participants(members: Sequence[str] = ()) -> str:
    """Say who may take part in a task or study, given the names of the network's other known
    members.
    """
    names = sorted(members)[:MAX_LISTED_MEMBERS]
    if len(members) > MAX_LISTED_MEMBERS:
        names[-1] += "…"
    listed = f" ({', '.join(names)})" if names else ""
    return f"Any device in your network{listed}, including those invited later."


def rename_rows(text: str, noun: str) -> str:
    """Call the rows in a sentence by another noun. The sentence must hold no user's text."""
    return re.sub(r"\brow(?=s?\b)", noun, text)


def _describe_content(record: DisclosureRecord, *, is_masked: bool) -> str:
    """Name everything that is sent, and state the total epsilon if there is noise."""
    nouns = [disclosure.noun for disclosure in record.disclosures if disclosure.noun]
    content = nouns[-1]
    if len(nouns) > 1:
        content = f"{', '.join(nouns[:-1])} and {content}"
    if is_masked:
        content = f"encrypted {content}"
    if record.epsilon is None:
        return f"{content.capitalize()} from your rows."
    return f"{content.capitalize()} from your rows, with random noise ({_describe_epsilon(record.epsilon)})."


def _describe_epsilon(epsilon: float) -> str:
    return f"total privacy loss epsilon {epsilon:g}; lower is safer"


def _describe_audience(record: DisclosureRecord, results: str, quorum: int) -> str:
    """Say how much of this device's own contribution the others see, besides the `results`."""
    kinds = record.kinds
    if record.epsilon is not None:
        return f"The others see only {results}, noisy totals and {FORMAT_DISCLOSURE}."
    if Kind.STORED_SUMS in kinds:
        return "Your whole network can read your own sums, even while this device is off."
    if Kind.OWN_SUMS in kinds:
        return f"The others see {results} and can read your own sums."
    if Kind.ROW_CHANGES in kinds:
        return f"The others can work out each change to your rows. {PERMANENCE}"
    if Kind.SITE_TOTALS in kinds:
        return f"The others can work out your site's totals. {PERMANENCE}"
    return f"The others see {results} and totals over {quorum} or more devices."


def _describe_risk(record: DisclosureRecord) -> str:
    if record.epsilon is not None:
        return _RISK_OF_NOISE
    return f"{TRUST_WARNING} {record.find_warning()}".strip()


def build_task_form(task: Task, record: DisclosureRecord, withdrawal: str) -> ShortForm:
    """Build the short form of a task with a built-in model. `withdrawal` says in full what leaving
    achieves.
    """
    content = _describe_content(record, is_masked=task.has_private_sums)
    audience = _describe_audience(record, "the model", task.quorum)
    examples = _describe_examples(task)
    embedding = find_embedding(task)
    noun = "row" if embedding is None else NOUNS[embedding.medium]
    # The first column of a vector names the encoder, and the others would only be numbered.
    columns = record.columns[:1] if examples else record.columns
    return ShortForm(
        kind="task",
        name=task.name,
        request=f"join the task {task.name}",
        purpose=_describe_task_purpose(task, record),
        about=_shorten(task.about),
        who=describe_participants(),
        reads=examples,
        columns=list(columns),
        targets=list(record.targets),
        also_reads=_describe_unnamed_columns(task),
        noun=noun,
        sends=rename_rows(f"{content} {audience}", noun),
        risk=rename_rows(_describe_risk(record), noun),
        stop=rename_rows(_describe_task_stop(task), noun),
        **_list_details(task.about, [*record.list_topics(), (Topic.WITHDRAWAL, withdrawal)]),
    )


def _describe_examples(task: Task) -> str:
    """Say which pictures, sounds or texts a task reads, or return "" for an ordinary table."""
    embedding = find_embedding(task)
    if embedding is None:
        return ""
    return f"Your {NOUNS[embedding.medium]}s, encoded by {embedding.encoder}, and their labels."


def _describe_unnamed_columns(task: Task) -> str:
    if task.forecast is None:
        return ""
    if "*" in task.columns[1].name:
        return "any column that matches, now or later, or holds the date or time"
    if " by " in task.columns[1].name:
        return "every sensor named there, now or later, and any date or time column"
    return "any separate date or time-of-day column"


def _describe_task_purpose(task: Task, record: DisclosureRecord) -> str:
    if task.forecast is not None:
        return f"To forecast each device's own {task.columns[1].name}."
    # The record lists only the targets that are read, and not those that are derived.
    targets = [target.name for target in (task.target, *(task.extra_targets or ())) if target.name]
    if not targets:
        return _PURPOSES_WITHOUT_TARGET[task.does]
    if len(targets) > 1:
        return f"To predict {len(targets)} targets."
    if task.epsilon is not None and Kind.DEFINITIONS in record.kinds:
        return f"To predict {targets[0]}, using formulas or filters (see Details)."
    if Kind.SITE_SCORES in record.kinds:
        return f"To predict {targets[0]}, using held-out rows too, and share named sites' accuracy."
    if task.model in ("mlp-classifier", "mlp-regressor"):
        return f"To predict {targets[0]} with a neural network."
    return f"To train a model that predicts {targets[0]}."


def _describe_task_stop(task: Task) -> str:
    if task.epsilon is not None:
        return "The model is trained once, so your rows stay in it."
    if task.has_private_sums and task.updates in (None, "batched"):
        return "Your rows stay in the model until enough others have new rows."
    if uses_stored_statistics(task):
        return "Nothing sent can be recalled. Switching off or limiting hours removes no rows."
    return "Nothing sent can be recalled."


def build_custom_form(task: CustomTask, record: DisclosureRecord, withdrawal: str) -> ShortForm:
    """Build the short form of a task that trains a user-defined model. `withdrawal` says in full
    what leaving achieves.
    """
    risk = _describe_risk(record)
    if record.epsilon is not None:
        risk = f"Row counts and scores get no noise. {record.find_warning()}"
    return ShortForm(
        kind="custom",
        name=task.name,
        request=f"join the task {task.name}",
        purpose=_describe_custom_purpose(task),
        about=_shorten(task.about),
        who=describe_participants(),
        reads="Whatever your own training script opens.",
        sends=_describe_custom_traffic(task, record),
        risk=risk,
        stop="The model keeps what it has learned.",
        **_list_details(task.about, [*record.list_topics(), (Topic.WITHDRAWAL, withdrawal)]),
    )


def _describe_custom_purpose(task: CustomTask) -> str:
    if task.app is None:
        return "To train a custom model."
    if task.has_open_metrics:
        return "To run a Flower app with open metrics."
    return "To train a model with a Flower app."


def _describe_custom_traffic(task: CustomTask, record: DisclosureRecord) -> str:
    if Kind.APP_REPLIES in record.kinds:
        return "Whatever your script returns, such as a trained model. The others can read it, even if they join later."
    if Kind.DEVICE_METRICS in record.kinds:
        weights = f"Each round, your encrypted model, averaged over {task.quorum} or more devices."
        return f"{weights} The others can read your own row count and scores."
    content = "Each round, your trained model, row count and scores"
    if not task.is_masked:
        return f"{content}. The others can read them."
    sends = f"{content}, encrypted. The others see averages over {task.quorum} or more devices."
    if record.epsilon is not None:
        sends += f" The model gets noise ({_describe_epsilon(record.epsilon)})."
    return sends


def build_study_form(
    card: StudyCard, analyst: str, record: DisclosureRecord, members: Sequence[str] = ()
) -> ShortForm:
    """Build the short form of a study. `members` are the names of the network's other known
    members.
    """
    content = _describe_content(record, is_masked=True)
    results = "exact answers" if record.epsilon is None else "the questions"
    audience = _describe_audience(record, results, card.quorum)
    risk = _describe_risk(record)
    if card.person:
        risk = f"The noise hides each {card.person} on this device, so a person with rows at several sites is less protected."
    precision = "exact" if record.epsilon is None else "noisy"
    purpose = f"To get {precision} answers to up to {card.questions:,} questions."
    if card.plan is not None:
        purpose = f"Up to {card.questions:,} {precision} answers, even beyond its plan."
    return ShortForm(
        kind="study",
        name=card.name,
        requester=analyst,
        request=f"join the study {card.name}",
        purpose=purpose,
        about=_shorten(card.about),
        who=describe_participants(members),
        columns=list(record.columns),
        sends=f"{content} {audience}",
        risk=risk,
        stop="Answers already given cannot be recalled.",
        **_list_details(card.about, record.list_topics()),
    )


def build_question_form(
    study: ShortForm, number: int, title: str, text: str, columns: Collection[str]
) -> ShortForm:
    """Build the short form of a question that waits for the owner's review, from the form of its
    study. `title` states it in words, `text` is the exact query, and `columns` are those it reads.
    """
    read = [name for name in study.columns if name in columns]
    return msgspec.structs.replace(
        study,
        kind="question",
        request=f"answer question {number} of the study {study.name}",
        purpose="The question is:",
        about=title,
        reads="" if read else "Only the number of your rows.",
        columns=read,
        stop="An answer cannot be recalled.",
        details=[f"The exact query: {text}", *study.details],
        headings=[Topic.REQUEST.value, *study.headings],
    )


def build_vertical_form(
    card: VerticalCard, record: DisclosureRecord, parties: Sequence[str], join_on: str
) -> ShortForm:
    """Build the short form of a vertical task whose rows are matched on `join_on`. `parties` are
    all names, with the lead's first.
    """
    lead = parties[0]
    if Kind.CROSS_PRODUCTS in record.kinds:
        sends = f"{lead} learns which rows you both have, how your columns correlate with all others, and scores for some rows."
    else:
        sends = "The others learn which rows you both have, and enough of the model to guess your target roughly."
    goal = f"predict {card.target}" if card.target else "find patterns"
    return ShortForm(
        kind="vertical",
        name=card.name,
        requester=lead,
        request=f"join the vertical task {card.name}",
        purpose=f"To {goal}, matching rows by {join_on}.",
        about=_shorten(card.about),
        who=f"Only {', '.join(parties)}. Nobody can join later.",
        columns=[join_on, *record.columns],
        targets=list(record.targets),
        sends=f"Encrypted columns and sums. {sends}",
        risk=_describe_risk(record),
        stop="Joint predictions end. Nothing sent can be recalled.",
        **_list_details(card.about, record.list_topics()),
    )


def build_scores_form(task: ShortForm, rows: int, examples: Sequence[str]) -> ShortForm:
    """Build the short form of a request to score `rows` rows, from the form of its vertical task.
    `examples` are some identifiers.
    """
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
        risk=f"{TRUST_WARNING} Each score reveals something about your values in that row.",
        stop="A score cannot be recalled.",
        **_list_details(listed, list(zip(task.headings, task.details, strict=True))),
    )


def _shorten(text: str) -> str:
    words = text.split()
    start = " ".join(words[:MAX_ABOUT_WORDS])[:MAX_ABOUT_CHARACTERS]
    return start if start == " ".join(words) else f"{start}…"


class _Details(TypedDict):
    details: list[str]
    headings: list[str]


def _list_details(about: str, topics: Sequence[tuple[str, str]]) -> _Details:
    """Return the fields for pairs of a heading and a text. The requester's description precedes
    them if the short form shows only its start.
    """
    if _shorten(about) != " ".join(about.split()):
        topics = [(Topic.REQUEST, f"In full: “{about}”"), *topics]
    return _Details(
        details=[text for _, text in topics], headings=[str(heading) for heading, _ in topics]
    )
