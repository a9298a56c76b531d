"""REST endpoints that describe a model's inputs and predict one row with the federated and local
models. Inputs are not stored.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Literal

from msgspec import UNSET, UnsetType
from starlette.requests import Request
from starlette.routing import Route

from ...core.jobs import R_co
from ...core.model_jobs import DescribeForm, ModelQuery, PredictRow
from ...learning.embeddings import parse_embedding
from ...schemas.requests import RequestModel
from ...schemas.responses import Number, ResponseModel
from ...text.errors import Exit
from ..auth import RequestRefused
from ..routing import json_route, resolve_task

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon


Values = Mapping[str, str | int | float | None]


class Question(RequestModel, frozen=True):
    """One input row, keyed by the column names from `GET /predict/{id}`. Omitted or null values
    count as missing. A model of text takes one value, the text, under any name. The columns
    `keep_outliers` are predicted even if the model has learned from nothing like their values.
    """

    values: dict[str, str | int | float | None]
    keep_outliers: tuple[str, ...] = ()


class Field(ResponseModel, frozen=True):
    """One input field of the prediction form.

    A numeric field has the local minimum, maximum, typical value and histogram. A text field lists
    the task's categories; any other value counts as "other", and an empty one as missing.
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
    alone: Answer | None


class Answers(ResponseModel, frozen=True):
    """Predictions of the served model (`now`) and the local baseline, if any (`alone`), with notes
    on how the row was parsed.

    `imputed` names the inputs that the row lacks, which the margin allows for. If `has_inputs` is
    false, it lacks all of them, apart from a time. If the row cannot be predicted, `refusal` says
    why, and every answer is null. `is_doubtful` is true if a value is a limit such as "<5", an
    unknown category or clipped. `model_version` names a kept model that is served instead of the
    newest.
    """

    now: Answer
    alone: Answer | None
    notes: list[str]
    imputed: list[str]
    has_inputs: bool
    is_doubtful: bool
    refusal: str | None
    variant: str
    targets: list[TargetAnswers] | UnsetType = UNSET
    model_version: int | UnsetType = UNSET


async def run_model_job(
    daemon: Daemon, request: Request, query: ModelQuery[R_co]
) -> tuple[Mapping[str, Any], R_co]:
    """Run a worker job, such as a prediction, on the model of the task in the request URL.

    Return the task's summary and the job's result. Raises a 409 error if there is no model yet.
    """
    task, card = resolve_task(daemon, request, for_model=True)
    result = await daemon.ask_model(task, query)
    if result is None:
        raise RequestRefused(
            409,
            f"There is no model of {card['name']} on this device yet.",
            "chinwag status",
            Exit.FAILED,
        )
    return card, result


async def _encode_text(daemon: Daemon, request: Request, values: Values) -> Values:
    """Replace the single value of a question to a model of text by its vector."""
    _, card = resolve_task(daemon, request, for_model=True)
    embedding = parse_embedding([column["name"] for column in card.get("columns", ())])
    if embedding is None or embedding.medium != "text" or len(values) != 1:
        return values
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
        """Predict one row without storing it."""
        values = await _encode_text(daemon, request, question.values)
        # Pass integers as text, as in a table cell: 5 may be a category name, whereas 5.0 is not.
        cells = {
            name: str(value) if isinstance(value, int) else value for name, value in values.items()
        }
        _, result = await run_model_job(daemon, request, PredictRow(cells, question.keep_outliers))
        return result.to_json()

    return [
        json_route("GET", "/predict/{id}", get_form, Form, command=None),
        json_route("POST", "/predict/{id}", predict, Answers, command="chinwag predict"),
    ]
