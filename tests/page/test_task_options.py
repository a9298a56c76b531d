"""Browser tests of the advanced task options on three real daemons: trees, clusters, several
targets, noise, revisions and layouts.
"""

import time
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import pytest

from benchmarks.studies import start_sites
from protocol.cards.task_record import UPDATE_POLICIES

from .browsers import MonitoredWindow, audit_page

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

TIMEOUT_S = 120
PHONE = {"schemes": ["light"], "widths": [320]}


@dataclass
class Clinics:
    """Three daemons and a browser window. Each test uses new files and a new target name, which
    also names its task.
    """

    window: MonitoredWindow
    controls: list
    folder: Path
    target: str = ""

    def open(self, device, view):
        self.window.page.goto("about:blank")
        self.window.page.goto(self.controls[device].post("/links")["url"] + view)
        return self.window.page

    def write(self, device, without=None):
        """Write a table whose target depends only on age, and whose length of stay depends only on
        the dose.
        """
        rng = np.random.default_rng([device, *self.target.encode()])
        age, dose, pulse = rng.uniform([[20], [1], [50]], [[90], [9], [100]], (3, 200)).round(1)
        columns = {
            "age": age,
            "dose": dose,
            "pulse": pulse,
            "ward": rng.choice(["Burns", "Surgery"], 200),
        }
        if self.target == "relapse":
            # A task moves to any later upload that has one of its targets.
            columns["stay" if device == 1 else "days"] = 2 * dose
        columns[self.target] = np.where(age > 55, "ill", "well")
        if self.target == "sepsis":  # A linear model cannot learn this.
            columns[self.target] = np.where(abs(age - 55) > 18, "ill", "well")
        columns.pop(without, None)
        path = self.folder / f"{self.target}-{device}.csv"
        np.savetxt(
            path,
            np.column_stack(list(columns.values())),
            "%s",
            ",",
            header=",".join(columns),
            comments="",
        )
        return path

    def upload(self, device, without=None):
        page, path = self.open(device, "/data"), self.write(device, without)
        page.locator("#file").set_input_files(path)
        page.get_by_role("heading", name=path.name).wait_for()
        return page

    def draft(self, target, *sections):
        """Open the task form on the first device, with the named sections of its options
        expanded.
        """
        is_new, self.target = target != self.target, target
        page = self.upload(0) if is_new else self.open(0, "/data")
        page.get_by_role("link", name="New task").click()
        self.window.wait_for_text("What you and the others agree to")
        for title in ("More options", *sections):
            page.locator("summary", has_text=title).click()
        return page

    def send(self):
        self.window.page.locator(".plan[aria-busy=false]").wait_for()
        self.window.page.get_by_role("button", name="Ask the others").click()
        self.window.page.locator(".home").wait_for()
        return self.wait(1, "/tasks")

    def review(self, without=None):
        """Give the second device a table and open the offer there."""
        self.upload(1, without).get_by_role("link", name="Sharing").click()

    def allow(self, **fields):
        """Allow the offer in the page, accept it on the third device with `fields`, and wait for
        the joint model.
        """
        self.window.page.get_by_role("button", name="Accept", exact=True).first.click()
        self.window.wait_for_text("There are no new requests")
        self.wait(2, "/tasks")
        self.controls[2].post(
            f"/tasks/{self.target}/accept", {"source": str(self.write(2)), **fields}, TIMEOUT_S
        )
        return self.wait(1, "/status", peers=3)

    def wait(self, device, path, **expected):
        """Poll until the device lists the test's task with the expected fields, and return that
        entry.
        """
        deadline = time.monotonic() + TIMEOUT_S
        while True:
            tasks = [
                task
                for task in self.controls[device].get(path)["tasks"]
                if task["name"] == self.target
            ]
            if tasks and all(tasks[0].get(name) == value for name, value in expected.items()):
                return tasks[0]
            assert time.monotonic() < deadline, [task.get("why") or task for task in tasks]
            self.window.page.wait_for_timeout(100)

    def wait_for_detail(self, text):
        """Wait until the text is among the details of a request, which are folded away."""
        self.window.page.get_by_text(text).first.wait_for(state="attached")

    def expect_replacement(self, card):
        """Allow a refused request for the report of a task that is being revised. The page's status
        can be older than the revision.
        """
        address = f"http://127.0.0.1:{self.controls[0].port}"
        self.window.expect(f"409 (Conflict) {address}/api/v1/models/{card['id']}/report")

    def audit(self, name):
        assert audit_page(self.window.page, name, **PHONE) == []
        self.window.check()


@pytest.fixture(scope="module")
def clinics(windows, tmp_path_factory):
    with start_sites(3, 1) as (_, controls, _):
        window, deadline = (
            windows(viewport={"width": 320, "height": 640}, unfolds=True),
            time.monotonic() + TIMEOUT_S,
        )
        while any(control.get("/status")["live_peers"] < 2 for control in controls):
            assert time.monotonic() < deadline
            time.sleep(0.1)
        yield Clinics(window, controls, tmp_path_factory.mktemp("tables"))
        window.page.goto("about:blank")


def test_network_is_preselected_for_a_gain_and_the_author_can_overrule_it(clinics):
    page = clinics.draft("sepsis")
    assert page.get_by_label("A neural network learns more").is_checked()
    clinics.window.wait_for_text("On this file, the neural network reaches")
    clinics.audit("model-question")
    with page.expect_response(lambda response: "/tasks/plan" in response.url) as planned:
        page.get_by_label("A linear model reveals least").check()
    assert planned.value.json()["card"]["model"] == "lda"
    with page.expect_response(
        lambda response: '"network"' in (response.request.post_data or "")
    ) as planned:
        page.get_by_label("A neural network learns more").check()
    card = planned.value.json()["card"]
    assert (card["model"], card["privacy"]) == ("mlp-classifier", "sums")
    assert card["settings"]["auto_tune"]


def test_trees_need_consent_and_respect_the_owners_limits(clinics):
    page, window = clinics.draft("sepsis", "Model settings"), clinics.window
    page.get_by_label("Model", exact=True).select_option("boosted-classifier")
    window.wait_for_text("The totals for trees often reveal single rows")
    assert not page.get_by_text("Which model should the devices share?").is_visible()
    for label, value in {"Size": "6", "Maximum depth": "2", "Fraction of columns": "1"}.items():
        page.get_by_label(label).fill(value)
    page.keyboard.press("Tab")
    clinics.wait_for_detail("and depth 2")
    clinics.audit("tree-form")
    assert clinics.send()["settings"] == {
        "size": 6,
        "depth": 2,
        "column_fraction": 1,
        "auto_bins": True,
        "refine_tails": True,
    }

    clinics.controls[1].post("/tree-limits", {"min_leaf": 50})
    clinics.review()
    window.wait_for_text("the limit is 50")
    assert not page.get_by_role("button", name="Accept", exact=True).count()
    page.locator("summary", has_text="Limits on boosted trees").click()
    clinics.audit("tree-offer")
    page.get_by_label("Minimum rows per leaf").fill("20")
    page.get_by_role("button", name="Save the tree limits").click()
    clinics.allow()
    clinics.open(1, "/learning/sepsis")
    assert (
        page.locator("section", has_text="Which columns matter most")
        .locator(".bars span")
        .first.inner_text()
        == "age"
    )


def test_device_without_a_column_scores_and_predicts_every_target(clinics):
    page, window = clinics.draft("relapse", "Sites with different data"), clinics.window
    page.get_by_role("group", name="Also predict").get_by_label("days").check()
    page.get_by_label("without some of the columns").check()
    page.locator("#updates-immediate").check()
    window.wait_for_text("predict 2 targets")
    clinics.audit("targets-form")
    card = clinics.send()
    assert (card["extra_targets"], card["optional_columns"]) == (["days"], True)
    assert "days" not in [column["name"] for column in card["columns"]]

    clinics.review(without="pulse")
    page.get_by_label("Your column for pulse").select_option(label="not in my table")
    page.get_by_label("Your column for days").select_option("stay")
    window.wait_for_text("your stay")
    clinics.audit("targets-offer")
    clinics.allow()
    clinics.open(1, "/learning/relapse")
    page.get_by_role("navigation", name="Targets").get_by_role("link", name="days").click()
    window.wait_for_text("Residual plot")
    clinics.audit("targets-learning")
    clinics.open(1, "/try/relapse")
    page.get_by_label("age", exact=True).fill("88")
    page.get_by_label("dose", exact=True).fill("7.5")
    page.get_by_role("row", name="relapse ill").wait_for()
    page.get_by_role("row", name="days 15").wait_for()
    assert page.get_by_label("pulse", exact=True).input_value() == ""
    clinics.audit("targets-predictions")


def test_owners_declare_a_cluster_and_the_author_revises_the_task(clinics):
    page, window = (
        clinics.draft("fever", "Sites with different data", "Requirements"),
        clinics.window,
    )
    page.get_by_label("Minimum version").fill("0.2.0")
    page.get_by_label("Clusters (").select_option("names")
    page.get_by_label("Cluster names").fill("north, south")
    page.keyboard.press("Tab")
    page.get_by_label("Cluster of this device").select_option("north")
    card = clinics.send()
    assert (card["cluster_names"], card["min_version"]) == (["north", "south"], "0.2.0")
    clinics.review()
    window.wait_for_text("Your newest three rows")
    page.get_by_label("Cluster of this device").select_option("north")
    assert clinics.allow(cluster="north")["cluster"] == "north"
    assert not page.get_by_role("link", name="Revise").count()

    clinics.open(0, "/sharing").get_by_role("link", name="Revise fever").click()
    page.get_by_label("pulse").uncheck()
    page.locator("summary", has_text="More options").click()
    # A policy that the list lacked would be replaced by its first entry.
    assert {
        option.get_attribute("value") for option in page.locator("#updates option").all()
    } == set(UPDATE_POLICIES)
    page.get_by_role("button", name="Review the changes").click()
    window.wait_for_text("consent carries over")
    clinics.audit("revision")
    clinics.expect_replacement(card)
    page.get_by_role("button", name="Replace the task").click()
    # At the width of a phone, Home has this line in a fold.
    page.get_by_text("This device is in the cluster “north”").wait_for(state="attached")
    clinics.wait(
        1,
        "/tasks",
        decision="accepted",
        columns=[column for column in card["columns"] if column["name"] != "pulse"],
    )


def test_revision_preselects_the_dataset_that_the_task_reads(clinics):
    clinics.draft("cough")
    card = clinics.send()
    control = clinics.controls[1]
    own = clinics.write(1)
    control.post(f"/tasks/{card['id']}/accept", {"source": str(own)}, TIMEOUT_S)
    other = clinics.write(2)
    added = control.post("/datasets", {"source": str(other)}, TIMEOUT_S)
    control.post(f"/datasets/{added['dataset']['id']}/select")
    clinics.expect_replacement(card)
    clinics.controls[0].post(
        f"/tasks/{card['id']}/revise", {"updates": "per-site", "is_validated": True}, TIMEOUT_S
    )
    clinics.wait(1, "/tasks", decision="offered")

    page = clinics.open(1, "/sharing")
    clinics.window.wait_for_text("Your newest three rows")
    assert (
        page.get_by_label("Dataset", exact=True).locator("option:checked").inner_text() == own.stem
    )
    control.post(f"/tasks/{clinics.target}/decline")


def test_private_task_publishes_only_confirmed_values_and_shows_its_cost(clinics):
    page, window = clinics.draft("stroke", "Differential privacy"), clinics.window
    page.get_by_label("Add noise").check()
    page.locator("summary", has_text="Known ranges").click()
    page.get_by_label("Lowest age").fill("0")
    page.get_by_label("Highest age").fill("110")
    page.get_by_label("Values of ward").fill("Surgery\nEar, nose and throat")
    page.keyboard.press("Tab")
    clinics.wait_for_detail("The categories: Ear, nose and throat, Surgery.")
    window.wait_for_text("Expected error")
    page.get_by_role("button", name="Ask the others").click()
    window.wait_for_text("confirm that the listed values are public knowledge")
    clinics.audit("noise-form")
    page.get_by_label("These values are public knowledge").check()
    card = clinics.send()
    assert card["epsilon"] == 3
    assert "Burns" not in str(card)
    assert [(c["name"], c["low"], c["high"]) for c in card["columns"] if c["low"] is not None] == [
        ("age", 0, 110)
    ]

    clinics.review()
    for cap, text in (
        ("1", "The task will wait until you raise the cap"),
        ("4", ": 4.00 left."),
    ):
        page.locator("summary", has_text="Change the cap").click()
        page.get_by_label("Total epsilon").fill(cap)
        page.get_by_role("button", name="Save the cap").click()
        window.wait_for_text(text)
    clinics.audit("noise-offer")
    clinics.allow()
    clinics.draft("stroke", "Differential privacy").get_by_label("Add noise").check()
    window.wait_for_text(": 9.27 left.")


def test_page_asks_for_a_missing_header_and_applies_the_proposed_pivot(clinics):
    window, path = clinics.window, clinics.folder / "sensors.csv"
    lines = [
        f"2026-03-{day:02},{name},{base + day * 7 % 11}.5\n"
        for day in range(1, 31)
        for name, base in (("temp", 20), ("rpm", 900))
    ]
    path.write_text("".join(lines[:50]))
    window.expect("/data?name=sensors.csv")  # The first upload is refused for its missing header.
    page = clinics.open(2, "/data")
    page.locator("#file").set_input_files(path)
    page.get_by_label("Header:").first.fill("taken,sensor,value")
    clinics.audit("layout-question")
    page.get_by_role("button", name="Read the file again").click()
    page.get_by_role("button", name="Give each its own column").click()
    page.get_by_role("heading", name="25 rows").wait_for()

    path.write_text("".join(lines))
    page.locator("#file").set_input_files(path)
    page.get_by_role("heading", name="30 rows").wait_for()
    page.locator("li", has_text="Pivoted by").get_by_role("button", name="Undo").click()
    page.get_by_role("heading", name="60 rows").wait_for()


@pytest.mark.parametrize("is_ticked", [False, True])
def test_rare_class_is_listed_only_if_it_is_ticked(clinics, monkeypatch, is_ticked):
    write = clinics.write

    def write_with_rare_label(device, without=None):
        path = write(device, without)
        path.write_text(path.read_text().replace(",well\n", ",missing person\n", 2))
        return path

    monkeypatch.setattr(clinics, "write", write_with_rare_label)
    page = clinics.draft("found" if is_ticked else "sought")
    page.get_by_label("missing person (2 rows)").set_checked(is_ticked)
    expected = ["ill", "missing person", "well"] if is_ticked else ["ill", "well"]
    assert clinics.send()["classes"] == expected
