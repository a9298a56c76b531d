"""Texts that adapt to the device: suggested commands, consent forms and notes on older releases."""

from pathlib import Path

import pytest

from peer.cli.tasks.display import name_requester
from peer.client.responses import view_response
from peer.core.tasks.consent_text import FADING_NOTE, fit_to_members
from peer.terminal.output import CommandOutput, GlobalOptions
from peer.terminal.short_form import format_columns


@pytest.mark.parametrize(
    ("line", "is_local"),
    [
        ("For scores on the held-out rows, run: chinwag compare", True),
        ("Not used: id. `chinwag data check` gives the reasons.", True),
        ("next: on this device: chinwag approve pumps", True),
        ("next: on ben: chinwag approve pumps", False),
        ("The author runs: chinwag task revise pumps", False),
        ("others run: chinwag task accept pumps", False),
        ("  chinwag setup chinwag:abc", False),
    ],
)
def test_home_is_added_to_commands_for_this_device_only(line, is_local):
    adapted = GlobalOptions(home=Path("ada")).adapt_message(line)
    assert ("chinwag --home ada " in adapted) == is_local
    assert GlobalOptions().adapt_message(line) == line


def test_range_of_numbered_columns_hides_no_other_column():
    columns = [*(f"pixel_{number}" for number in range(64)), "postcode"]
    text = format_columns(view_response({"targets": ["digit"], "columns": columns}))
    assert text == "digit (the target), pixel_0 to pixel_63 (64 columns), postcode"


def test_older_release_is_named_only_if_a_member_may_run_it():
    assert fit_to_members(FADING_NOTE, [["training-runs"]]) == ""
    assert fit_to_members(FADING_NOTE, [["training-runs"], []]) == FADING_NOTE


def test_author_is_not_named_as_the_requester_of_its_own_task(chinwag, home):
    own_id = chinwag("init", "--json").json["peer"]
    out = CommandOutput(GlobalOptions(home=home))
    for author, requester in ((own_id, ""), ("ab" * 32, "ada")):
        card = view_response({"author": author, "author_name": "ada"})
        assert name_requester(out, card) == requester
