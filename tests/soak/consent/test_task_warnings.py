"""What the commands say about a new description, and about one task too many."""

import pytest

from peer.text.errors import Exit
from protocol.membership.peer_records import MAX_TASKS

from .daemons import simulate_daemons
from .histories import NAMES, History

pytestmark = pytest.mark.slow

OPEN_TASK = ("--target", "death", "--model", "lda", "--privacy", "open", "--yes")


@pytest.fixture
def author(tmp_path):
    with simulate_daemons(tmp_path, NAMES) as network:
        yield History(network, 0).author


@pytest.mark.parametrize(("change", "is_warned"), [("--about=Other", True), ("--alpha=2", False)])
def test_only_a_new_description_warns_of_changing_rows(author, change, is_warned):
    author.type("task", "new", "risk", *OPEN_TASK)
    output = " ".join(author.type("task", "revise", "risk", change, "--yes").split())
    assert ("even by new ones" in output) == is_warned


def test_refused_task_can_be_accepted_after_another_is_closed(author):
    options = (*OPEN_TASK, "--min-peers", len(NAMES))
    for number in range(MAX_TASKS):
        author.type("task", "new", f"risk-{number}", *options)
    output = author.type("task", "new", "last", *options, code=Exit.REFUSED)
    assert "and then accept this one" in " ".join(output.split())
    author.type("task", "close", "risk-0", "--yes")
    author.type("task", "accept", "last", "--yes")
