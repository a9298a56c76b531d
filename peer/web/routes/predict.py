"""REST endpoints that describe a model's inputs and predict rows with the federated and local
models. Inputs are not stored.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import nullcontext
from typing import TYPE_CHECKING, Annotated, Any, Final, Literal

from msgspec import UNSET, Meta, UnsetType
from msgspec.structs import replace
from starlette.requests import Request
from starlette.routing import Route

from ...core.jobs import JobResult
from ...core.model_jobs import (
    REFUSAL,
    DescribeForm,
    ExplainRow,
    ExportModel,
    FilePredicted,
    ModelQuery,
    PredictFile,
    PredictRow,
    PredictRows,
    RowPredicted,
    RowsPredicted,
    explain_missing_joint_model,
)
from ...learning.embeddings import Embedding, parse_embedding
from ...learning.score_fields import Explanation
from ...schemas.requests import RequestModel
from ...schemas.responses import Number, ResponseModel
from ...text.errors import ControlError, Exit
from ..auth import TOKEN_TASK, RequestRefused
from ..routing import json_route, resolve_task

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon


Values = Mapping[str, str | int | float | None]

MAX_ROWS: Final = 1000
"""Number of rows in one request, which keep the trainer busy for about a tenth of a second."""


class Question(RequestModel, frozen=True):
    """One input row in `values`, or a list of `rows`, keyed by the column names from
    `GET /predict/{id}`. Omitted or null values count as missing. A model of text takes one value,
    the text, under any name. The columns `keep_outliers` are predicted even if the model has
    learned from nothing like their values. With `explain`, the owner also gets each column's
    contribution to the answer to `values`.
    """

    values: dict[str, str | int | float | None] | None = None
    rows: Annotated[list[dict[str, str | int | float | None]], Meta(max_length=MAX_ROWS)] | None = (
        None
    )
    keep_outliers: tuple[str, ...] = ()
    explain: bool = False


class Field(ResponseModel, frozen=True):
    """One input field of the prediction form.

    A numeric field has the local minimum, maximum, typical value and histogram. A text field lists
    the task's categories; any other value counts as "other", and an empty one as missing. A field
    that `is_local` takes any text, and only this device's model reads it.
    """

    name: str
    kind: Literal["number", "text", "date", "time", "moment"]
    unit: str | None
    low: Number
    high: Number
    usual: float | str | None
    histogram: list[int]
    is_whole: bool
    texts: list[str]
    is_local: bool


class Form(ResponseModel, frozen=True):
    """The input fields, target and classes of a task's model."""

    id: str
    name: str
    about: str
    target: str
    classes: list[str]
    columns: list[Field]


class Answer(ResponseModel, frozen=True):
    """One model's prediction: a class with all class probabilities (`chances`), or a number.

    `margin` bounds the error on 80% of the local rows. `made` holds the output columns of a
    transformer. A classifier of pictures, sounds or text adds `unfamiliar`, which is true if the
    input resembles none of its classes; `answer` is then only the most likely one.
    """

    answer: float | str | None
    chances: dict[str, Number] | None
    margin: Number
    made: dict[str, Number] | None
    unfamiliar: bool | UnsetType = UNSET


class TargetAnswers(ResponseModel, frozen=True):
    """The predictions of the selected model (`now`) and the local baseline (`alone`) for one target
    of a multi-target task.
    """

    name: str
    now: Answer
    alone: Answer | UnsetType | None = UNSET


class Answers(ResponseModel, frozen=True, kw_only=True):
    """Predictions of the served model (`now`) and the local baseline, if any (`alone`), with notes
    on how the row was parsed.

    `imputed` names the inputs that the row lacks, which the margin allows for. If `has_inputs` is
    false, it lacks all of them, apart from a time. If the row cannot be predicted, `refusal` says
    why, and every answer is null. `is_doubtful` is true if a value is a limit such as "<5", an
    unknown category, clipped or distant. A row that `is_distant` keeps its answer although a value
    lies beyond the training rows. `variant` and `epoch` name the model, and `model_version` a kept
    one that is served instead of the newest. The holder of a prediction token gets no `alone` and
    no notes. A row that has an answer gets an `explanation` on request.
    """

    now: Answer
    alone: Answer | UnsetType | None = UNSET
    notes: list[str]
    imputed: list[str]
    has_inputs: bool
    is_doubtful: bool
    is_distant: bool
    refusal: str | None
    variant: str
    epoch: int | None
    targets: list[TargetAnswers] | UnsetType = UNSET
    model_version: int | UnsetType = UNSET
    explanation: Explanation | UnsetType = UNSET


class AnswerList(ResponseModel, frozen=True):
    """The answers to a list of rows, in their order, and the `notes` on them all. Only the
    first 20 odd rows have notes of their own.
    """

    rows: list[Answers]
    notes: list[str]


async def run_model_job[R: JobResult](
    daemon: Daemon, request: Request, query: ModelQuery[R]
) -> tuple[Mapping[str, Any], R]:
    """Run a worker job, such as a prediction, on the model of the task in the request URL.

    Return the task's summary and the job's result. Raises a 409 error if there is no model yet.
    """
    task, card = resolve_task(daemon, request, for_model=True)
    is_published = request.scope.get(TOKEN_TASK) is not None
    if is_published and isinstance(query, ExplainRow):
        problem = "An explanation reveals this device's rows, so a prediction token gets none."
        raise RequestRefused(403, problem, "leave out 'explain'", Exit.REFUSED)
    turn = request.app.state.predictions.take_turn(request, task, has_token=is_published)
    async with turn if isinstance(query, PredictRow | PredictRows | PredictFile) else nullcontext():
        result = await daemon.ask_model(task, query, is_published=is_published)
    if result is None and (is_published or isinstance(query, ExportModel)):
        refusal = explain_missing_joint_model(card["name"])
        raise RequestRefused(409, refusal.sentence, refusal.next, refusal.exit)
    if result is None:
        raise RequestRefused(
            409,
            f"There is no model of {card['name']} on this device yet.",
            "chinwag status",
            Exit.FAILED,
        )
    return card, _hide_own_rows(result) if is_published else result


def _hide_own_rows(result: Any) -> Any:
    """Return a prediction without the local baseline, and without the notes, which can quote this
    device's values and files.
    """
    if isinstance(result, RowsPredicted):
        return RowsPredicted([_hide_own_rows(row) for row in result.rows])
    if isinstance(result, FilePredicted):
        return replace(result, notes=[])
    assert isinstance(result, RowPredicted)
    targets = result.targets and [replace(each, alone=UNSET) for each in result.targets]
    refusal = result.refusal and REFUSAL
    return replace(result, alone=UNSET, notes=[], targets=targets, refusal=refusal)


async def _read_row(daemon: Daemon, embedding: Embedding | None, values: Values) -> Values:
    """Return a row's cells. The single value of a question to a model of text becomes a vector."""
    if embedding is None or embedding.medium != "text" or len(values) != 1:
        # Pass integers as text, as in a table cell: 5 may be a category name, whereas 5.0 is not.
        return {name: str(cell) if isinstance(cell, int) else cell for name, cell in values.items()}
    from ...feeds.encoder_process import get_encoder_process
    from ...feeds.encoder_requests import Encode

    [text] = values.values()
    question = Encode(embedding, "The text", text="" if text is None else str(text))
    return await get_encoder_process(daemon.home.path).encode(question)


def routes(daemon: Daemon) -> list[Route]:
    async def get_form(request: Request) -> Mapping[str, Any]:
        """Describe a model's input fields and their typical values on this device."""
        card, result = await run_model_job(daemon, request, DescribeForm())
        summary = {name: card[name] for name in ("id", "name", "about", "target", "classes")}
        return summary | result.to_json()

    async def predict(request: Request, question: Question) -> Mapping[str, Any]:
        """Predict one row, or a list of rows, without storing them."""
        if (question.values is None) == (question.rows is None):
            raise ControlError("Send either 'values' or 'rows'.", None, Exit.USAGE)
        if question.explain and question.values is None:
            raise ControlError("'explain' applies to one row.", "send 'values'", Exit.USAGE)
        _, card = resolve_task(daemon, request, for_model=True)
        embedding = parse_embedding([column["name"] for column in card.get("columns", ())])
        query: ModelQuery[RowPredicted | RowsPredicted]
        if question.values is not None:
            row = await _read_row(daemon, embedding, question.values)
            query_type = ExplainRow if question.explain else PredictRow
            query = query_type(row, question.keep_outliers)
        else:
            rows = [await _read_row(daemon, embedding, values) for values in question.rows or ()]
            query = PredictRows(rows, question.keep_outliers)
        _, result = await run_model_job(daemon, request, query)
        return result.to_json()

    return [
        json_route("GET", "/predict/{id}", get_form, Form, command=None),
        json_route(
            "POST",
            "/predict/{id}",
            predict,
            Answers,
            command="chinwag predict",
            alternative=AnswerList,
        ),
    ]
