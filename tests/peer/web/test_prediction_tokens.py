"""The requests that a prediction token allows."""

import asyncio

import pytest

from peer.home.prediction_tokens import create_token, get_token_path
from peer.web.auth import TOKEN_TASK, AuthMiddleware
from peer.web.browser_sessions import Sessions

TASK_ID = bytes(range(32))


def find_task(home, method, path, token):
    """Return the task to which the middleware limits a request, or its status if it is refused."""
    outcomes = []

    async def app(scope, receive, send):
        outcomes.append(scope[TOKEN_TASK])

    async def send(message):
        outcomes.append(message.get("status"))

    headers = [(b"host", b"localhost"), (b"authorization", b"Bearer " + token)]
    scope = {"type": "http", "scheme": "http", "method": method, "path": f"/api/v1{path}"}
    scope |= {"headers": headers, "query_string": b""}
    middleware = AuthMiddleware(app, "control", Sessions(home / "page.json"), None, home)
    asyncio.run(middleware(scope, None, send))
    return outcomes[0]


@pytest.mark.parametrize(
    ("method", "path", "expected"),
    [
        ("POST", "/predict/pumps", TASK_ID.hex()),
        ("POST", "/predict/pumps/file", TASK_ID.hex()),
        ("GET", "/predict/pumps", 401),
        ("GET", "/metrics", 401),
        ("POST", "/vertical/tasks/pumps/predict", 401),
        ("POST", "/stop", 401),
    ],
)
def test_token_allows_only_posting_predictions(tmp_path, method, path, expected):
    file = get_token_path(tmp_path, TASK_ID)
    create_token(file)
    assert find_task(tmp_path, method, path, file.read_bytes()) == expected


def test_replaced_or_emptied_token_is_refused_and_the_owner_is_not_limited(tmp_path):
    file = get_token_path(tmp_path, TASK_ID)
    create_token(file)
    earlier = file.read_bytes()
    create_token(file)
    assert find_task(tmp_path, "POST", "/predict/pumps", earlier) == 401
    file.write_bytes(b"")
    assert find_task(tmp_path, "POST", "/predict/pumps", b"") == 401
    assert find_task(tmp_path, "POST", "/predict/pumps", b"control") is None
