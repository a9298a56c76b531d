"""The life of a prediction token, on simulated daemons."""

import pytest

from peer.core.events import AnswerToken
from peer.home.prediction_tokens import create_token, get_token_path, list_token_paths

from .histories import SETTLE_S
from .requests import create
from .test_restrictions import find_open

pytestmark = pytest.mark.slow


@pytest.fixture
def task_id(sites):
    create(sites, "risk")
    sites.owner.type("task", "accept", "risk", "--yes")
    sites.network.run(SETTLE_S)
    task_id = bytes.fromhex(find_open(sites.owner, "risk")["id"])
    create_token(get_token_path(sites.owner.home.path, task_id))
    return task_id


def count_answers(sites):
    return sum(entry.part == "token" for entry in sites.owner.disk.sent)


def test_answers_are_logged_and_a_pause_suspends_them(sites, task_id):
    sites.owner.feed(AnswerToken(task_id, b"answer"))
    assert count_answers(sites) == 1
    sites.owner.type("pause")
    sites.owner.feed(AnswerToken(task_id, b"answer"))
    assert count_answers(sites) == 1
    sites.owner.type("resume")
    sites.owner.feed(AnswerToken(task_id, b"answer"))
    assert count_answers(sites) == 2


@pytest.mark.parametrize("erase", [True, False])
def test_only_erasing_ends_the_token(sites, task_id, erase):
    sites.owner.type("leave", "risk", *["--erase"] * erase)
    assert bool(list_token_paths(sites.owner.home.path)) != erase
