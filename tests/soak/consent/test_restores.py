"""Consent from a restored backup waits for the owner, who may have withdrawn it since."""

import copy
import re
import shlex

import pytest

from .histories import SETTLE_S
from .requests import allow, create
from .test_restrictions import find_open
from .test_study_restrictions import ask_mean, submit

pytestmark = pytest.mark.slow


def restore_after(sites, *words):
    """Make a backup of the owner's device, run a command there, and restore the backup."""
    owner = sites.owner
    sites.network.run(SETTLE_S)
    disk = copy.deepcopy(owner.disk)
    files = {path: path.read_bytes() for path in owner.home.path.rglob("*.json")}
    owner.type(*words)
    sites.network.run(SETTLE_S)
    owner.stop()
    owner.disk = disk
    for path, content in files.items():
        path.write_bytes(content)
    sites.network.wake(owner)
    sites.network.run(SETTLE_S)


def type_advice(sites, pattern):
    command = re.search(rf"chinwag (?:--home \S+ )?({pattern})", sites.owner.type("status"))[1]
    sites.owner.type(*shlex.split(command), "--yes")
    sites.network.run(SETTLE_S)


def test_restored_study_answers_only_after_its_owner_has_accepted_again(sites):
    create(sites, "cohort")
    sites.owner.type("study", "accept", "cohort", "--yes")
    submit(sites, "start", {})
    restore_after(sites, "leave", "cohort")
    sites.network.restart([sites.owner])
    entry = ask_mean(sites, "age")
    assert entry["answer"] is None
    type_advice(sites, "study accept cohort")
    assert "gets no answer" not in sites.owner.type("status")
    assert sites.owner.control.get("/studies/cohort")["decision"] == "accepted"


def test_restored_standing_consent_accepts_nothing_until_it_is_repeated(sites):
    allow(sites)
    restore_after(sites, "disallow", "author")
    create(sites, "risk")
    assert find_open(sites.owner, "risk")["decision"] == "offered"
    status = sites.owner.type("status")
    assert "The standing consent for author accepts nothing" in status
    assert "data withhold" in status
    allow(sites)
    assert find_open(sites.owner, "risk")["decision"] == "accepted"
    assert "accepts nothing" not in sites.owner.type("status")


def test_restart_holds_no_consent(sites):
    allow(sites, "--exact-answers")
    create(sites, "cohort")
    sites.network.restart([sites.owner])
    create(sites, "risk")
    assert find_open(sites.owner, "risk")["decision"] == "accepted"
    assert submit(sites, "start", {})["state"] == "answered"
    assert "restored" not in sites.owner.type("status")
