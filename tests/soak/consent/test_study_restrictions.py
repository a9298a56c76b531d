"""A started study obeys its owner's new restriction before the next refresh."""

import pytest

from .histories import SETTLE_S
from .requests import create
from .test_restrictions import locate

pytestmark = pytest.mark.slow


def submit(sites, route, body):
    """Send a request of the analyst, and return its entry after the sites have had their time."""
    number = sites.author.control.post(f"/studies/cohort/{route}", body)["number"]
    sites.network.run(SETTLE_S)
    return sites.author.control.get(f"/studies/cohort/questions/{number}")


def ask_mean(sites, column, *conditions):
    question = {"kind": "mean", "columns": [column], "where": list(conditions)}
    return submit(sites, "questions", {"question": question})


@pytest.fixture
def started(sites):
    create(sites, "cohort")
    sites.owner.type("study", "accept", "cohort", "--yes")
    assert submit(sites, "start", {})["state"] == "answered"
    return sites


def test_site_refuses_only_the_questions_on_a_withheld_column(started):
    output = started.owner.type("study", "accept", "cohort", "--map=lab=NA", "--yes")
    assert "refresh" in output
    assert ask_mean(started, "age")["state"] == "answered"
    for entry in (ask_mean(started, "lab"), ask_mean(started, "age", "lab > 0")):
        assert entry["answer"] is None
        assert "study refresh" in str(entry)


def test_site_refuses_every_question_after_another_file_is_chosen(started):
    path = locate(started, "extract.csv")
    path.write_text("age,lab,bmi,death\n")
    started.add_rows(started.owner, path, 60)
    started.owner.type("study", "accept", "cohort", "--data", path, "--yes")
    assert ask_mean(started, "age")["answer"] is None


def test_refresh_ends_the_refusal_without_the_withheld_values(started):
    started.owner.type("study", "accept", "cohort", "--map=lab=NA", "--yes")
    assert submit(started, "start", {"partial": True})["state"] == "answered"
    answer = ask_mean(started, "lab")["answer"]
    assert answer["table"][0][answer["columns"].index("mean")] > 0


def test_acceptance_that_changes_nothing_refuses_nothing(started):
    started.owner.type("study", "accept", "cohort", "--yes")
    assert ask_mean(started, "lab")["state"] == "answered"


def test_first_start_of_a_reviewed_study_waits_for_the_owner(sites):
    create(sites, "cohort")
    sites.owner.type("study", "accept", "cohort", "--review", "--yes")
    assert submit(sites, "start", {})["answer"] is None
    sites.owner.type("study", "approve", "cohort", "1", "--yes")
    sites.network.run(SETTLE_S)
    assert sites.author.control.get("/studies/cohort/questions/1")["state"] == "answered"
