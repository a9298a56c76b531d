"""An owner shares, matches or keeps each column, and the audit log shows which were read."""

import numpy as np
import pytest

from .owners import make_houses, start_owners

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

KEEP = "Keep on this device"


def make_patients(seed):
    table = make_houses(seed, 150).rename(columns={"area": "weight", "price": "cost"})
    hiv = np.random.default_rng(seed).choice(["yes", "no"], len(table))
    return table.assign(hiv=hiv)[["weight", "age", "rooms", "hiv", "cost"]]


@pytest.fixture(scope="module")
def owners(windows):
    window = windows()
    window.expect("/api/v1/models/")  # A report can be requested for a revision that is gone.
    with start_owners(window, ("ada", "bob", "cleo")) as started:
        for seed, owner in enumerate(started):
            table = make_patients(seed)
            if owner.name == "bob":
                table = table.rename(columns={"age": "q7"})
            if owner.name == "cleo":
                table["weight"] = (table["weight"] * 7.50062).round(1)
            owner.upload(owner.write("patients.csv", table))
            owner.sees("150 rows")
        yield started


def open_request(owner, name):
    owner.until(lambda: owner.find_task(name))
    owner.go_to("/sharing")
    return owner.page.locator(".request", has_text=f"join the task {name}")


def accept(owner, request, name):
    request.get_by_text("Your newest three rows").wait_for()
    owner.click("Accept", request)
    owner.wait_for_model(name, 2)


def list_logged_columns(owner, task):
    def read():
        days = [day for day in owner.get("/sent/days")["days"] if day["task"] == task]
        return {column for day in days for column in day["columns"]}

    owner.until(read)  # The log is written every few seconds.
    return read()


def test_kept_column_stays_home_until_it_is_shared(owners):
    ada, bob, _ = owners
    ada.type("task", "new", "costs", "--target", "cost", "--privacy", "open", "--yes")
    request = open_request(bob, "costs")
    request.get_by_label("Your column for age").select_option("q7")
    request.get_by_text("Your newest three rows").wait_for()
    assert "hiv" in request.locator(".short-form").inner_text()
    request.get_by_label("hiv", exact=True).select_option(label=KEEP)
    request.get_by_text("Your newest three rows").wait_for()
    assert "hiv" not in request.locator(".short-form").inner_text()
    assert "q7 (as age)" in request.locator(".short-form").inner_text()
    assert "missing”" not in request.inner_text()
    assert "absent" not in request.inner_text()
    bob.unfold("Details")
    assert 3 <= request.locator(".detail").count() <= 6
    [card] = bob.get("/tasks")["tasks"]
    assert sorted(request.locator(".detail li").all_inner_texts()) == sorted(
        card["form"]["details"]
    )
    bob.audit("column-choices")
    accept(bob, request, "costs")
    assert bob.get("/withheld-columns")["columns"] == ["hiv"]
    assert ada.get("/tasks")["tasks"][0]["id"] == card["id"]  # No value was added for hiv.
    assert list_logged_columns(bob, "costs") == {"weight", "q7", "rooms", "cost"}
    bob.sees("Columns read: weight, q7, rooms, cost.")
    bob.audit("audit-columns")

    ada.type("task", "new", "more", "--target", "cost", "--privacy", "open", "--yes")
    request = open_request(bob, "more")
    assert request.get_by_label("hiv", exact=True).input_value() == "NA"
    request.get_by_label("hiv", exact=True).select_option("hiv")
    accept(bob, request, "more")
    assert "hiv" in list_logged_columns(bob, "more")
    assert "hiv" not in list_logged_columns(bob, "costs")

    bob.go_to("/data")
    bob.sees("more still reads hiv.")
    assert "costs still reads" not in bob.read()
    bob.audit("data-columns")
    bob.click("Stop sharing this with more")
    bob.until(lambda: bob.get("/withheld-columns")["readers"] == [])
    bob.page.get_by_label("cost", exact=True).select_option(label=KEEP)
    bob.sees("costs still reads cost. It cannot do without.")
    for column in ("cost", "hiv"):
        bob.page.get_by_label(column, exact=True).select_option(label="Share")
        bob.until(lambda name=column: name not in bob.get("/withheld-columns")["columns"])


@pytest.mark.full_run
def test_newer_file_that_lacks_a_column_says_so_first(owners):
    ada = owners[0]
    ada.type("task", "new", "solo", "--target", "cost", "--privacy", "open", "--yes")
    ada.upload(ada.write("patients.csv", make_patients(0).drop(columns="rooms")))
    ada.sees("solo cannot use this file", "h1 + .letter")
    assert "rooms" in ada.read("h1 + .letter")
    ada.audit("unfit-file")
    ada.upload(ada.write("patients.csv", make_patients(0)))
    ada.until(lambda: "cannot use this file" not in ada.read())


@pytest.mark.full_run
def test_task_that_lacks_a_device_shows_the_way_on(owners):
    ada, bob, cleo = owners
    ada.type("task", "new", "secure", "--target", "cost", "--privacy", "sums", "--yes")
    bob.until(lambda: bob.find_task("secure"))
    bob.type("task", "accept", "secure", "--map", "age=q7", "--yes")
    cleo.click("Decline", open_request(cleo, "secure"))
    ada.go_to("/")
    task = ada.page.locator("article", has=ada.page.get_by_role("heading", name="secure"))
    link = task.get_by_role("link", name="Go on with fewer devices")
    link.wait_for()
    assert not task.locator("details[open]").count()
    assert "Shares with" not in task.text_content()
    ada.audit("home-lacks-device")

    bob.go_to("/devices")
    bob.unfold("Change ada")
    bob.page.locator("main").focus()
    bob.post(f"/peers/{cleo.get('/status')['peer']}/name", name="third")
    bob.sees("third")
    assert bob.page.locator(".device details[open]").count() == 1

    link.click()
    ada.click("Replace the task")
    cleo.until(lambda: find_card(cleo, "secure")["privacy"] == "open")
    assert find_card(cleo, "secure")["declined"] == "later"
    cleo.sees("Earlier requests")
    cleo.click("Review again")
    cleo.sees("join the task secure")
    ada.type("task", "close", "secure", "--yes")


def find_card(owner, name):
    return next(card for card in owner.get("/tasks")["tasks"] if card["name"] == name)


@pytest.mark.full_run
def test_questions_of_a_study_are_answered_on_home(owners):
    ada, bob, cleo = owners
    terms = ["--columns", "weight,hiv", "--updates", "per-site", "--yes"]
    ada.type("study", "new", "ward", *terms)
    for owner in (bob, cleo):
        owner.until(lambda each=owner: each.get("/studies")["studies"])
    cleo.type("study", "accept", "ward", "--yes")
    bob.go_to("/studies/ward")
    bob.page.get_by_label("Hold each question").check()
    bob.page.get_by_label("hiv", exact=True).select_option(label=KEEP)
    assert "hiv" not in bob.read(".short-form")
    bob.sees("150 rows would be used")
    bob.audit("study-columns")
    with bob.page.expect_response("**/accept"):
        bob.click("Accept")
    bob.go_to("/")
    ada.post("/studies/ward/start")
    bob.sees("answer question 1")
    bob.audit("home-review")
    bob.click("Accept", bob.page.locator(".request"))
    bob.until(lambda: not bob.page.locator(".request").count())
    bob.type("study", "accept", "ward", "--no-review", "--yes")

    ada.until(lambda: ada.get("/studies/ward")["state"] == "running")
    ada.post("/studies/ward/questions", question={"kind": "mean", "columns": ["weight"]})
    cleo.go_to("/")
    cleo.page.get_by_label("Is it in the study's unit?").select_option("No")
    cleo.click("Save the answer")
    cleo.sees("Fill in every field")
    cleo.page.get_by_label("Your unit").fill("odd")
    cleo.page.get_by_label("multiply by").fill("0.133322")
    assert "FACTOR" not in cleo.read()
    cleo.audit("home-unit")
    cleo.click("Save the answer")
    cleo.until(lambda: "has a question" not in cleo.read())
    assert cleo.get("/studies/ward")["conversions"] == {"weight": "odd*0.133322"}
    assert list_logged_columns(bob, "ward") == {"weight"}


@pytest.mark.full_run
def test_question_about_appended_rows_is_answered_on_home(owners):
    ada = owners[0]
    path = ada.write("pump.csv", make_houses(5, 200).add_prefix("pump_"))
    options = ["--target", "pump_price", "--privacy", "open", "--yes"]
    ada.type("task", "new", "pump", "--data", str(path), *options)
    ada.wait_for_model("pump", 1)
    ada.go_to("/")
    rows = make_houses(6, 60)
    rows.loc[:9, "rooms"] = 999
    rows.to_csv(path, mode="a", header=False, index=False)
    ada.sees("pump has a question about your file.")
    ada.page.locator(".letter select").select_option("if_yes")
    ada.audit("home-question")
    ada.click("Save the answer")
    ada.until(lambda: "has a question" not in ada.read())
    ada.until(lambda: ada.find_task("pump")["rows"] + ada.find_task("pump")["test_rows"] == 260)
