"""The model that a device serves and exports after an acceptance, on simulated daemons."""

import pytest

from .histories import SETTLE_S
from .requests import allow, create

pytestmark = pytest.mark.slow


def read_table(sites, name):
    [task] = [
        each
        for each in sites.owner.daemon.tasks()
        if each["name"] == name and not each["is_closed"]
    ]
    return sites.owner.daemon.sources.table(bytes.fromhex(task["id"]), name)


@pytest.mark.parametrize(
    ("name", "options", "served", "is_private"),
    [
        ("risk", (), "auto", True),
        ("risk", ("--use", "auto"), "auto", False),
        ("risk", ("--use", "shared"), "shared", False),
        ("noisy", (), "shared", False),
    ],
)
def test_script_serves_auto_unless_there_is_noise(sites, name, options, served, is_private):
    create(sites, name)
    sites.owner.type("task", "accept", name, *options, "--yes")
    table = read_table(sites, name)
    assert (table.serving["use"], table.is_variant_private) == (served, is_private)


@pytest.mark.parametrize(("first", "served"), [((), "best"), (("--use", "shared"), "shared")])
def test_only_a_named_choice_outranks_the_standing_one(sites, first, served):
    create(sites, "risk")
    sites.owner.type("task", "accept", "risk", *first, "--yes")
    allow(sites, "--use", "best")
    sites.author.type("task", "close", "risk", "--yes")
    sites.network.run(SETTLE_S)
    create(sites, "risk")
    assert read_table(sites, "risk").serving["use"] == served


def test_standing_consent_serves_auto(sites):
    allow(sites)
    create(sites, "risk")
    assert read_table(sites, "risk").is_variant_private
