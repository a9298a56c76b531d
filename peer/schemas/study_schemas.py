"""The request and response schemas of the study routes."""

from __future__ import annotations

from typing import Annotated, Any, Literal

from msgspec import UNSET, Meta, UnsetType, field

from ..analytics.queries.query_results import Answer
from ..analytics.queries.request_schemas import QuestionRequest, StudyOptions
from ..consent.short_forms import ShortForm
from ..status.status_fields import WaitStatus
from ..text.reading_doubt import ReadingDoubt
from .requests import RequestModel
from .responses import ResponseModel
from .responses.base import MessageDetails

Decision = Literal["offered", "accepted", "optional", "left"]

StudyState = Literal["enrolling", "running", "closed"]

QuestionState = Literal["waiting", "running", "answered", "refused", "missed"]


class NewStudy(RequestModel, frozen=True):
    """A request to create a federated analytics study, or only to preview it if `dry_run` is true.

    Column types are inferred from the file `source`, which defaults to the device's data file.
    If this device will contribute that file, `map` holds its mapping entries, and the request is
    refused while they leave a doubt open.
    """

    terms: StudyOptions
    source: str | None = None
    dry_run: bool = False
    default_updates: Literal["batched", "per-site", "immediate"] | None = None
    """The caller's default policy, which replaces the daemon's if `terms` names none."""
    map: dict[str, str] | None = None


class StudyAcceptance(RequestModel, frozen=True):
    """A request to contribute a local data file to a federated analytics study.

    With `review`, each query needs the owner's approval. With `optional`, the owner waives the
    release rule. The file, the mapping and the review of the last study of this name stay unless
    the request changes them. An empty value in `map` removes an entry. `share` names the study's
    columns that it may read although this device withholds them.
    """

    source: str | None = None
    map: dict[str, str] = field(default_factory=dict)
    optional: bool = False
    review: bool | UnsetType = UNSET
    share: tuple[str, ...] = ()


class StudyStart(RequestModel, frozen=True):
    """A request to start an analytics study or reload its data. With `partial`, it may go ahead
    without unavailable devices.
    """

    partial: bool = False


class NewQuestion(RequestModel, frozen=True):
    """A request to run a statistical query, or only to validate it and estimate its noise if
    `dry_run` is true.
    """

    question: QuestionRequest
    dry_run: bool = False


class QuestionSeries(RequestModel, frozen=True):
    """A request to check the questions of a plan as if they were asked in this order, without
    asking any.
    """

    questions: Annotated[list[QuestionRequest], Meta(max_length=1000)]


class QuestionErrors(ResponseModel, frozen=True):
    """The reason why each question of a series is not valid, or null for one that is."""

    errors: list[str | None]
    details: list[MessageDetails | None]


class StudyPlans(ResponseModel, frozen=True):
    """The TOML text of the plan that the analyst attached to a study, if any, and of a plan that
    repeats the questions in its log.
    """

    attached: str | None
    from_log: str


class ReportOptions(RequestModel, frozen=True):
    """Query parameters of a study's report. `rounded` rounds counts and estimates for
    publication.
    """

    rounded: bool = False


class QuestionReview(RequestModel, frozen=True):
    """A device owner's decision on whether a pending statistical query may use the local data."""

    approve: bool


class AnswerWait(RequestModel, frozen=True):
    """The number of seconds for which a request may block while waiting for a query's result."""

    wait_s: Annotated[float, Meta(ge=0, le=1)] = 0.0


class StudyColumnSummary(ResponseModel, frozen=True):
    """The type, unit, categories (`levels`) and range of a column that can be queried in an
    analytics study.
    """

    name: str
    is_numeric: bool
    unit: str | None
    levels: list[str]
    low: float | None
    high: float | None

    key_order = "name is_numeric unit low high"


class StudySnapshot(ResponseModel, frozen=True):
    """The start or refresh whose rows an answer used: its `number` in the log, and when it was
    requested.
    """

    number: int
    at: float


class StudyProposal(ResponseModel, frozen=True):
    """An analytics study's name, purpose and columns, with the consent text (`disclosure`) that
    owners read before joining.
    """

    id: str
    name: str
    about: str
    updates: Literal["batched", "per-site", "immediate"]
    notes: list[str]
    columns: list[StudyColumnSummary]
    disclosure: list[str]
    form: ShortForm

    key_order = "id name about columns"


class StudyDevice(ResponseModel, frozen=True):
    """A device in an analytics study, with its owner's consent decision and whether it is online
    and included in queries.
    """

    name: str
    decision: Decision
    is_online: bool | None
    """Null if this device cannot tell. In a study of more than 32 sites, only the analyst is in
    touch with all of them.
    """
    is_in_cohort: bool


class StudySummary(StudyProposal, frozen=True):
    """The state of a federated analytics study on this device.

    `held` lists the queries that await the owner's approval, and `budget_left` is the unspent
    fraction of the study's privacy budget.
    """

    analyst: str
    is_analyst: bool
    state: StudyState
    decision: Decision
    source: str | None
    is_reviewed: bool
    until: float | None
    """The end of the standing consent that accepted the study, as a Unix time."""
    has_plan: bool
    warnings: list[str]
    """The open doubts about this device's file, and the analyst's about other sites' codes."""
    optional_warning: str | None
    devices: list[StudyDevice]
    unreadable: list[str]
    """The devices whose data file was short or could not be read for the queued start or
    refresh.
    """
    asked: int
    questions: int
    min_cell: int
    exact_times: bool
    conversions: dict[str, str]
    """The unit from which this device converts each column. Other sites do not report theirs."""
    held: list[int]
    held_forms: list[ShortForm]
    epsilon: float | None
    privacy_unit: str | None
    epsilon_spent: float | None
    budget_left: float | None
    approval: dict[str, Any] | None
    wait: WaitStatus | None
    why: str | None
    next: str | None
    former_source: str | None
    """For a study that this device takes no part in, the file last given to one of its name."""
    doubts: list[ReadingDoubt]
    """The questions about this device's file that its owner has yet to answer."""

    key_order = (
        "id name about analyst is_analyst state decision source has_plan is_reviewed columns "
        "disclosure form held_forms updates notes"
    )


class StudyAccepted(StudySummary, frozen=True):
    """The response to joining an analytics study: its state, the number of local rows and any
    warnings about the data file.
    """

    rows: int


class StudyList(ResponseModel, frozen=True):
    """The federated analytics studies that this device knows."""

    studies: list[StudySummary]


class StudyAnswerTable(Answer):
    """The result table of a statistical query. Its first `keys` columns label the rows, and text in
    the others marks a suppressed value.
    """


class AnswerSection(ResponseModel, frozen=True):
    """A further table of a result, such as its joint tests, formatted as text. The first row is its
    header.
    """

    title: str
    table: list[list[str]]


class AnswerDisplay(ResponseModel, frozen=True):
    """The result of a statistical query, formatted as text for display. The first row of `table` is
    its header.
    """

    table: list[list[str]]
    statistics: str
    statistics_table: list[list[str]]
    sections: list[AnswerSection]
    footnotes: list[str]
    warnings: list[str]
    has_plot: bool

    key_order = "warnings"


class StudyQuestion(ResponseModel, frozen=True):
    """A statistical query in a study, with its state and result.

    `number` is its sequence number, or 0 for a dry run. `share` is the fraction of the study's
    privacy budget that it uses. `title` is a heading, and `text` the exact query.
    """

    number: int
    title: str
    text: str
    at: float | None
    state: QuestionState
    """A question is "missed" if it ran without this device, for example before it joined. `at` is
    then null.
    """
    wait: WaitStatus | None
    why: str | None
    next: str | None
    error: str | None
    devices: list[str]
    absent: list[str]
    """The sites that the question went on without, because they were absent or had no approved
    rows.
    """
    outdated: list[str]
    """The sites that contributed earlier rows, because a small change was waiting for approval or
    for more rows.
    """
    snapshot: StudySnapshot | None
    share: float | None
    answer: StudyAnswerTable | None
    display: AnswerDisplay | None

    key_order = "number title text share state devices absent outdated"


class StudyQuestions(ResponseModel, frozen=True):
    """The statistical queries that have been submitted in an analytics study."""

    questions: list[StudyQuestion]
