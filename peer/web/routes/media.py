"""REST endpoints for models of pictures, sounds and text: predictions, and this device's mistakes.

Only the owner's page and programs receive these. Nothing here reaches other peers.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final, Literal

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from ...core.model_jobs import PredictRow
from ...learning.embeddings import Embedding, Medium, parse_embedding
from ...operations.commands import find_task_status
from ...schemas.responses import ResponseModel
from ...text.errors import ControlError, Exit, NotFound
from ...worker.requests import ReviewModel
from ..byte_ranges import build_range_response
from ..routing import json_route, resolve_task
from .datasets import FileName
from .models import BINARY, receive_file
from .predict import Answers, run_model_job

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon
    from ...feeds.encoder_process import EncoderProcess

PREVIEW_TYPES: Final = {"image": "image/jpeg", "sound": "audio/wav"}


class Mistake(ResponseModel, frozen=True):
    """A held-out example that the served model gets wrong.

    `name` is the file's path within its folder, or the start of the text. For a picture or a clip,
    `preview` is the key for `GET /media/{id}/previews/{key}`.
    """

    name: str
    label: str
    predicted: str
    preview: str | None


class MediaReview(ResponseModel, frozen=True):
    """The results of a model of pictures, sounds or text on this device.

    `learned_from_others` lists the classes that the model knows although this device has no
    training example of them. `mistakes` holds the most confident of the `wrong` predictions.
    """

    medium: Literal["image", "sound", "text"]
    encoder: str
    learned_from_others: list[str]
    test_rows: int
    wrong: int
    mistakes: list[Mistake]


def routes(daemon: Daemon) -> list[Route]:
    previews: dict[str, dict[str, bytes]] = {}
    """The paths of each task's latest mistakes, by key. No other file can be requested."""

    def get_process() -> EncoderProcess:
        from ...feeds.encoder_process import get_encoder_process

        return get_encoder_process(daemon.home.path)

    async def predict_example(request: Request) -> Mapping[str, Any]:
        """Predict the picture, clip or text in the request body, without keeping it."""
        from ...feeds.encoder_requests import Encode

        _, card = resolve_task(daemon, request)
        embedding = require_embedding(card)
        async with receive_file(daemon, request) as path:
            name = request.query_params.get("name", "The example")
            values = await get_process().encode(Encode(embedding, name, path))
        _, result = await run_model_job(daemon, request, PredictRow(values))
        return result.to_json()

    async def review(request: Request) -> MediaReview:
        """List the served model's mistakes on this device, and the classes learned from others."""
        from ...feeds.encoder_requests import Identify

        task, card = resolve_task(daemon, request)
        embedding = require_embedding(card)
        _, reviewed = await run_model_job(daemon, request, ReviewModel())
        result = reviewed.review
        table = daemon.sources.table(task, card["name"])
        vectors = [mistake.vector for mistake in result.mistakes]
        examples = []
        if vectors:
            question = Identify(table.test or table.source or "", vectors)
            examples = (await get_process().ask(question)).examples
        paths = {}
        mistakes = []
        for mistake, example in zip(result.mistakes, examples, strict=False):
            if example is None:
                continue
            key = None
            if example.path is not None and embedding.medium in PREVIEW_TYPES:
                key = hashlib.sha256(example.path).hexdigest()[:16]
                paths[key] = example.path
            mistakes.append(Mistake(example.name, mistake.label, mistake.predicted, key))
        previews[card["id"]] = paths
        learned = result.learned_from_others
        classes = find_task_status(daemon, task).get("classes")
        if classes:
            # The model alone cannot tell a deleted class from one of other devices.
            learned = [label for label in learned if label in classes["learned_from_others"]]
        return MediaReview(
            embedding.medium,
            embedding.encoder,
            learned,
            result.test_rows,
            result.wrong,
            mistakes,
        )

    async def get_preview(request: Request) -> Response:
        """Return a JPEG thumbnail or a WAV excerpt of a listed mistake."""
        _, card = resolve_task(daemon, request)
        medium = require_embedding(card).medium
        path = previews.get(card["id"], {}).get(request.path_params["key"])
        if path is None:
            raise NotFound("There is no such example.")
        return await render_preview(daemon, request, medium, path)

    return [
        json_route(
            "POST",
            "/predict/{id}/example",
            predict_example,
            Answers,
            takes=BINARY,
            query=FileName,
            command="chinwag predict",
        ),
        json_route("GET", "/media/{id}", review, command=None),
        json_route("GET", "/media/{id}/previews/{key}", get_preview, BINARY, command=None),
    ]


async def render_preview(daemon: Daemon, request: Request, medium: Medium, path: bytes) -> Response:
    """Return a thumbnail of a picture, or an excerpt of a sound."""
    from ...feeds.encoder_process import get_encoder_process
    from ...feeds.encoder_requests import Render

    if medium not in PREVIEW_TYPES:
        raise NotFound("A text has no preview.")
    answer = await get_encoder_process(daemon.home.path).ask(Render(medium, path))
    range_header = request.headers.get("range", "")
    return build_range_response(answer.content, PREVIEW_TYPES[medium], range_header)


def require_embedding(card: Mapping[str, Any]) -> Embedding:
    """Return the embedding of a task. Raises ControlError for an ordinary table."""
    embedding = parse_embedding([column["name"] for column in card["columns"]])
    if embedding is None:
        problem = f"{card['name']} does not learn from pictures, sounds or text."
        raise ControlError(problem, None, Exit.USAGE)
    return embedding
