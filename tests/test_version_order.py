"""Tests that versions are compared as numbers. As text, 0.10.0 would sort before 0.9.0."""

import sys
from pathlib import Path

import pytest

from peer.drafting.network_view import Member, NetworkView
from peer.drafting.options import TaskOptions
from peer.drafting.planning import plan_task
from peer.drafting.task_request import NewColumn, NewTask
from peer.home.toml import SettingError
from peer.software_updates.bundles import import_bundle
from peer.software_updates.cache import ReleaseCache
from peer.software_updates.installation import Selection
from peer.software_updates.status import describe_updates
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target, open_task
from protocol.signed_envelopes import sign_card
from scenarios.release_defaults import parse_release
from scenarios.scenario import expand_cells, parse
from tests.peer.software_updates.releases import SIGNER, build_bundle, pin_root

both_orders = pytest.mark.parametrize(
    ("running", "other", "is_newer"), [("0.9.0", "0.10.0", True), ("0.10.0", "0.9.0", False)]
)


@both_orders
def test_only_a_newer_bundle_is_offered(tmp_path, monkeypatch, running, other, is_newer):
    monkeypatch.setattr("peer.software_updates.status.__version__", running)
    installation = pin_root(tmp_path / "home")
    import_bundle(ReleaseCache(installation), build_bundle(tmp_path, other))
    assert describe_updates(installation)["state"] == ("ready" if is_newer else "current")


@both_orders
def test_only_a_newer_installed_update_is_run(tmp_path, monkeypatch, running, other, is_newer):
    monkeypatch.setattr("peer.software_updates.installation.__version__", running)
    installation = pin_root(tmp_path / "home")
    installation.write("selection", Selection(current=other))
    python = Path(installation.get_python(other))
    python.parent.mkdir(parents=True)
    python.touch()
    assert installation.select_python() == (str(python) if is_newer else sys.executable)


@both_orders
def test_device_stays_out_only_below_the_minimum_version(running, other, is_newer):
    task = draft_task(
        (Column("age", False),),
        Target("days", ()),
        "ridge",
        min_version=other,
        needs=("min-version",),
    )
    _, opened = open_task(sign_card("task", task.encode(), SIGNER), running)
    assert (opened == task) != is_newer


@both_orders
def test_author_is_warned_only_of_members_below_the_minimum(running, other, is_newer):
    network = NetworkView("A", "A", (Member("B", "B", version=running),), (), None, None)
    request = NewTask("stay", (NewColumn("age"),), "lda", min_version=other)
    warnings = plan_task(request, TaskOptions(), network).warnings
    assert any(other in warning for warning in warnings) == is_newer


def test_scenario_of_an_earlier_release_is_accepted(monkeypatch):
    monkeypatch.setattr("scenarios.release_defaults.__version__", "0.10.0")
    assert parse_release("0.9.0") == (0, 9, 0)


def test_scenario_of_a_later_release_is_refused(monkeypatch):
    monkeypatch.setattr("scenarios.release_defaults.__version__", "0.9.0")
    with pytest.raises(SettingError, match="Update Chinwag"):
        parse_release("0.10.0")


def test_scenario_with_a_two_digit_release_gets_no_early_defaults():
    [cell] = expand_cells(parse('[scenario]\nrelease = "0.10.0"', "x"))
    assert cell.protocol.absent == "auto"
