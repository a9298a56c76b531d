"""HTTP routes of the demo page, which report the peers' status and their predictions for a drawn
digit.

The routes call the peers' ordinary REST API, and share authentication and static files with the
daemon's page. This module is imported only in the demo's server thread.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

import numpy as np
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route
from starlette.types import ASGIApp

from ..client import routes
from ..local_api.api_client import Control
from ..schemas.requests import Entry, RequestModel
from ..schemas.responses import Entered, Number, ResponseModel
from ..text.errors import ControlError, Exit, NotFound
from ..web import static
from ..web.auth import AuthMiddleware, JsonResponse, RequestRefused, build_error_response
from ..web.routing import json_route
from .digits import CLASSES, COLUMNS
from .peer_processes import TASK, DemoNetwork, DemoPeer
from .terminal import describe_progress

if TYPE_CHECKING:
    from ..web.routes.predict import Answer
    from ..web.server import WebServer


PREDICT_TIMEOUT_S: Final = 3.0
"""Timeout for one peer's prediction, which normally takes milliseconds. It stops a restarting peer
from delaying the others.
"""


class Drawing(RequestModel, frozen=True):
    """A drawn digit as 8 × 8 pixel intensities from 0 to 16, in row-major order."""

    ink: tuple[float, ...]


class PeerStateRequest(RequestModel, frozen=True):
    """A request to start or kill a peer."""

    is_running: bool


class DemoPeerStatus(ResponseModel, frozen=True):
    """The latest status of a demo peer. `alone` and `now` are the test accuracies of its local and
    federated models. `partner` is the peer with which it has last averaged its parameters.
    """

    name: str
    knows: list[int]
    is_running: bool
    alone: Number
    now: Number
    exchanges: int
    partner: str | None


class DemoStatus(ResponseModel, frozen=True):
    """The status of the demo. `pooled` is the centralized baseline's accuracy, and `is_ready` is
    True once all peers participate. `progress` says whether training has ended.
    """

    is_ready: bool
    pooled: Number
    peers: list[DemoPeerStatus]
    is_gossip: bool
    progress: str


class Examples(ResponseModel, frozen=True):
    """Sample images for the demo page: one per digit, each a list of 64 pixel intensities."""

    examples: list[list[float]]


class DigitPrediction(ResponseModel, frozen=True):
    """The digits predicted by a peer's local model (`alone`) and federated model (`now`). Both are
    None if it does not respond.
    """

    alone: str | None
    now: str | None


class DigitPredictions(ResponseModel, frozen=True):
    """The predictions for a drawing, keyed by peer name."""

    readings: dict[str, DigitPrediction]


def create_demo_app(network: DemoNetwork, web: WebServer) -> ASGIApp:
    """Create the ASGI application for the demo page."""

    async def log_in(request: Request, params: Entry) -> Response:
        """Exchange a link's single-use token for a session cookie."""
        cookie = web.sessions.redeem_token(params.word)
        if cookie is None:
            raise RequestRefused(
                401, "This link has already been used or has expired.", "chinwag demo", Exit.REFUSED
            )
        return JsonResponse({"name": "demo"}, headers=web.sessions.build_login_headers(cookie))

    async def get_status(request: Request) -> DemoStatus:
        """Return the status of all peers."""
        peers = [_describe_peer(peer) for peer in network.peers]
        return DemoStatus(
            network.is_ready, network.pooled, peers, network.is_gossip, describe_progress(network)
        )

    async def examples(request: Request) -> Examples:
        """Return example digits that the user can submit instead of drawing."""
        if not network.is_ready:
            raise RequestRefused(503, "The dataset is not ready yet.", None, Exit.NOT_RUNNING)
        return Examples(await asyncio.to_thread(_select_examples, network))

    async def classify(request: Request, drawing: Drawing) -> DigitPredictions:
        """Ask every peer to classify a drawn digit."""
        ink = drawing.ink
        if len(ink) != len(COLUMNS) or not all(0 <= value <= 16 for value in ink):
            raise ControlError(
                f"A drawing must have {len(COLUMNS)} pixels with values from 0 to 16.",
                None,
                Exit.USAGE,
            )
        predictions = await asyncio.gather(
            *(asyncio.to_thread(_predict_digit, peer, ink) for peer in network.peers)
        )
        names = [peer.name for peer in network.peers]
        return DigitPredictions(dict(zip(names, predictions, strict=True)))

    async def set_running(request: Request, params: PeerStateRequest) -> DemoPeerStatus:
        """Kill or restart a peer."""
        peer = next(
            (peer for peer in network.peers if peer.name == request.path_params["name"]), None
        )
        if peer is None or not network.is_ready:
            raise NotFound("There is no such peer in the demo.")
        await asyncio.to_thread(peer.start if params.is_running else peer.kill)
        return _describe_peer(peer)

    page = static.load_page_files()["/demo.html"]

    async def serve(request: Request) -> Response:
        return Response(page[1], media_type=page[0], headers=static.HEADERS)

    app_routes = [
        json_route("POST", "/session", log_in, Entered, command=None),
        json_route("GET", "/demo", get_status, command=None),
        json_route("GET", "/demo/examples", examples, command=None),
        json_route("POST", "/demo/readings", classify, command=None),
        json_route("POST", "/demo/peers/{name}", set_running, command=None),
        Route("/", serve),
        *static.routes(),
    ]
    return AuthMiddleware(
        Starlette(routes=app_routes, exception_handlers={ControlError: _on_error}),
        web.token,
        web.sessions,
    )


async def _on_error(request: Request, error: Exception) -> Response:
    assert isinstance(error, ControlError)
    return build_error_response(error)


def _describe_peer(peer: DemoPeer) -> DemoPeerStatus:
    task = peer.task
    return DemoPeerStatus(
        peer.name, peer.knows, peer.is_running, task.alone, task.now, task.exchanges, task.partner
    )


def _predict_digit(peer: DemoPeer, ink: Sequence[float]) -> DigitPrediction:
    try:
        result = routes.PREDICT.call(
            Control.of(peer.home),
            TASK,
            body={"values": dict(zip(COLUMNS, ink, strict=True))},
            timeout_s=PREDICT_TIMEOUT_S,
        )
    except ControlError:  # The peer is stopped or has no model yet.
        return DigitPrediction(None, None)
    return DigitPrediction(_read_label(result.alone or None), _read_label(result.now))


def _read_label(answer: Answer | None) -> str | None:
    if answer is None or answer.answer is None:
        return None
    return str(answer.answer)


def _select_examples(network: DemoNetwork) -> list[list[float]]:
    """Return the test example closest to the mean image of each digit."""
    rows = np.loadtxt(network.folder / "test.csv", delimiter=",", skiprows=1)
    examples = []
    for digit in range(len(CLASSES)):
        ink = rows[rows[:, -1] == digit, :-1]
        examples.append(ink[np.square(ink - ink.mean(axis=0)).sum(axis=1).argmin()].tolist())
    return examples
