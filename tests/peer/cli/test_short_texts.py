"""Texts that adapt to the device: suggested commands, consent forms and notes on older releases."""

from pathlib import Path

import pytest

from peer.cli.consent.grant_display import format_fields
from peer.cli.tasks.display import format_custom_card, name_requester
from peer.client.responses import view_response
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
        ("Those devices can include them with chinwag task accept --share-rare-columns.", False),
        ("The author changes the policy with: chinwag task revise pumps", False),
        ("if it is lost, on the network's founder: chinwag revoke ben", False),
        ("Run the command that the founder printed on it: chinwag recover LINK", False),
        ("Run: chinwag doctor, on that device", False),
        ("Run: chinwag doctor, on this device", True),
        ("If the model is late, run: chinwag status", True),
    ],
)
def test_home_is_added_to_commands_for_this_device_only(line, is_local):
    adapted = GlobalOptions(home=Path("ada")).adapt_message(line)
    assert ("chinwag --home ada " in adapted) == is_local
    assert GlobalOptions().adapt_message(line) == line


@pytest.mark.parametrize(
    ("command", "hint", "is_local"),
    [
        ("chinwag invite", "to add a device", True),
        ("chinwag relay use mqtt://broker:1883", "on your other devices", False),
        ("chinwag invite, on the device that is a member already", "", False),
        ("chinwag recover   on a member that was not revoked", "", False),
        ("chinwag status; if that fails, on ben: chinwag doctor", "", True),
    ],
)
def test_home_is_not_added_to_a_next_step_elsewhere(capsys, command, hint, is_local):
    CommandOutput(GlobalOptions(home=Path("ada"))).next(command, hint)
    assert capsys.readouterr().out.count("--home ada") == is_local


def test_home_is_not_added_to_a_description(capsys):
    about = "Pump trial with chinwag and two sites. Run: chinwag status"
    custom = {"terms": {}}
    card = {"name": "pumps", "author_name": "ben", "about": about, "custom": custom}
    card |= {"disclosure": [], "stopping": "To stop, run: chinwag leave pumps"}
    out = CommandOutput(GlobalOptions(home=Path("ada")))
    out.print_info(*format_custom_card(out, view_response(card)))
    out.print_info(*format_fields(out, "pumps", {"for": about}))
    printed = capsys.readouterr().out
    assert printed.count(about) == 2
    assert "chinwag --home ada leave pumps" in printed


def test_range_of_numbered_columns_hides_no_other_column():
    columns = [*(f"pixel_{number}" for number in range(64)), "postcode"]
    text = format_columns(view_response({"targets": ["digit"], "columns": columns}))
    assert text == "digit (the target), pixel_0 to pixel_63 (64 columns), postcode"


def test_author_is_not_named_as_the_requester_of_its_own_task(chinwag, home):
    own_id = chinwag("init", "--json").json["peer"]
    out = CommandOutput(GlobalOptions(home=home))
    for author, requester in ((own_id, ""), ("ab" * 32, "ada")):
        card = view_response({"author": author, "author_name": "ada"})
        assert name_requester(out, card) == requester
