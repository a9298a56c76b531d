"""The forms of a study ask what they mean, and its page reports each owner's answer."""

import pytest

from .owners import make_houses, start_owners

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


@pytest.fixture(scope="module")
def owners(windows):
    with start_owners(windows(), ("ada", "bob", "cleo")) as started:
        for seed, owner in enumerate(started):
            owner.upload(owner.write("houses.csv", make_houses(seed, 150)))
            owner.sees("150 rows")
        yield started


def open_study(owner, name):
    owner.until(lambda: name in [study["name"] for study in owner.get("/studies")["studies"]])
    owner.go_to(f"/studies/{name}")
    owner.sees(name, "h1")


def test_two_numbers_are_not_taken_for_two_values_unasked(owners):
    ada = owners[0]
    ada.go_to("/studies")
    ada.page.get_by_label("Name", exact=True).fill("noisy")
    ada.page.get_by_label("Answers", exact=True).select_option("noisy")
    outcomes = {
        "18, 100": "Write 18:100 for a range",
        "18:100": "age (18 to 100)",
        "=18, 100": "age (18, 100)",
        "0, 1": "age (0, 1)",
    }
    for text, outcome in outcomes.items():
        ada.page.get_by_label("Range or values of age").fill(text)
        ada.click("Review the terms")
        ada.page.get_by_text(outcome).wait_for(state="attached")


def test_study_reports_refusals_and_shows_one_request_at_a_time(owners):
    ada, bob, cleo = owners
    ada.type("study", "new", "homes", "--updates", "per-site", "--yes")
    open_study(cleo, "homes")
    cleo.click("Decline")
    cleo.sees("Shares nothing now, because you have declined.")
    assert not cleo.page.locator(".request").count()
    cleo.audit("study-declined")
    open_study(ada, "homes")
    ada.sees("Declined or left: cleo. Ask the owners")
    cleo.unfold("Take part after all")
    cleo.sees("150 rows would be used")
    cleo.click("Accept")
    cleo.sees("Shares with")

    open_study(bob, "homes")
    bob.page.get_by_label("Hold each question").check()
    bob.sees("150 rows would be used")
    bob.click("Accept")
    bob.sees("Accept similar requests from ada")
    ada.type("study", "start", "--yes")

    ada.page.get_by_label("Analysis", exact=True).select_option("mean")
    ada.page.get_by_label("Group by").fill("rooms")
    ada.page.get_by_label("Analysis", exact=True).select_option("glm")
    assert ada.page.get_by_label("Fit and pool one model").input_value() == ""
    ada.page.get_by_label("Analysis", exact=True).select_option("mean")
    ada.page.get_by_label("Group by").fill("")
    ada.page.get_by_label("Column", exact=True).fill("price / area")
    ada.page.get_by_label("Filter").fill("age >= 20")
    ada.click("Ask")
    bob.sees("answer question 2")
    [request] = bob.page.locator(".request").all_inner_texts()
    assert "Mean of" in request
    assert "age >= 20" in request
    assert "From your dataset houses: area, age, price." in request
    assert "The exact query" not in request
    assert bob.page.get_by_role("button", name="Accept", exact=True).bounding_box()["y"] < 750
    bob.audit("question-review")
    bob.unfold("Details")
    bob.sees("The exact query: mean")

    ada.click("Cancel the question")
    ada.sees("(not answered)")
    assert "refused" not in ada.read()
    bob.sees("Accept similar requests from ada")

    bob.type("study", "accept", "homes", "--no-review", "--yes")
    ada.type("ask", "mean", "price")
    names = []
    for link in ("Download the report", "Download it rounded"):
        with ada.page.expect_download() as download:
            ada.page.get_by_role("link", name=link).click()
        names.append(download.value.suggested_filename)
    assert names == ["report.html", "report-rounded.html"]
    ada.audit("study")

    cleo.type("study", "leave", "homes", "--yes")
    cleo.sees("Shares nothing now, because you have left.")
