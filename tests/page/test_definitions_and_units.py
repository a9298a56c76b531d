"""Definitions, units and spellings in the page, on two real daemons whose tables differ in all of
these.
"""

import json
from dataclasses import dataclass

import numpy as np
import pytest

from benchmarks.studies import start_sites
from chinwag import main

from .browsers import MonitoredWindow, audit_page

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

PHONE = {"schemes": ["light"], "widths": [320]}
CONVERSION = "Convert creatinine (mg/dL) from umol/L to mg/dL"


def write_site(path, seed, *, is_foreign):
    random = np.random.default_rng(seed)
    age = random.uniform(40, 90, 200).round(1)
    creatinine = random.uniform(0.6, 1.4, 200).round(2)
    months = random.exponential(6000 / age).round(1)
    died = random.choice(["yes", "no"], 200)
    header = "age,creatinine (mg/dL),months,died"
    if is_foreign:
        header = "AGE,creatinine (umol/L),MONTHS,DIED"
        creatinine = (creatinine * 88.4).round(3)
        died = np.where(died == "yes", "si", "no")
    np.savetxt(
        path,
        np.column_stack([age, creatinine, months, died]),
        "%s",
        ",",
        header=header,
        comments="",
    )


@dataclass
class Sites:
    window: MonitoredWindow
    homes: list
    controls: list
    sources: list

    def upload(self, index):
        page = self.window.page
        page.goto("about:blank")
        page.goto(self.controls[index].post("/links")["url"] + "/data")
        page.locator("#file").set_input_files(self.sources[index])
        self.window.wait_for_text("200 rows")
        return page

    def wait_until(self, condition):
        """Poll through the page, whose requests stall while Python sleeps."""
        for _ in range(1200):
            if condition():
                return
            self.window.page.wait_for_timeout(100)
        raise TimeoutError


@pytest.fixture
def sites(windows):
    with start_sites(2, 1) as (network, controls, sources):
        for seed, source in enumerate(sources):
            write_site(source, seed, is_foreign=seed == 1)
        sites = Sites(
            windows(unfolds=True), [str(peer.home) for peer in network.peers], controls, sources
        )
        sites.wait_until(lambda: all(control.get("/status")["live_peers"] for control in controls))
        yield sites
        sites.window.page.goto("about:blank")


def test_unit_and_spelling_given_for_a_study_hold_for_a_task(sites, capsys):
    def run(index, *words):
        code = main(["--home", sites.homes[index], "--json", *words, "--yes"])
        result = json.loads(capsys.readouterr().out.splitlines()[-1])
        assert code == 0, result
        return result

    run(0, "study", "new", "trial", "--data", str(sites.sources[0]), "--updates", "per-site")
    page = sites.upload(1)
    page.get_by_role("link", name="Home", exact=True).click()
    page.get_by_role("link", name="See request").click()
    page.get_by_label("Your column for creatinine (mg/dL)").select_option("creatinine (umol/L)")
    sites.window.wait_for_text("Confirm the conversion")
    assert float(page.get_by_label("To get mg/dL, multiply by").input_value()) == pytest.approx(
        1 / 88.4, rel=1e-3
    )
    assert audit_page(page, "study-unit", **PHONE) == []
    page.get_by_label(CONVERSION).check()
    page.get_by_label("died “si”").select_option("yes")
    page.get_by_role("button", name="Accept", exact=True).click()
    sites.window.wait_for_text("Change the file or the options")

    run(0, "task", "new", "risk", "--data", str(sites.sources[0]), "--target", "died")
    sites.wait_until(lambda: sites.controls[1].get("/tasks")["tasks"])
    assert (
        "creatinine (mg/dL) was converted from umol/L to mg/dL."
        in run(1, "task", "accept", "risk")["report"]["notes"]
    )


def test_task_with_definitions_is_created_and_accepted_with_another_unit(sites):
    page = sites.upload(0)
    window = sites.window
    page.get_by_role("link", name="New task").click()
    for title in ("More options", "Derived columns and rows"):
        page.locator("summary", has_text=title).click()
    window.expect("/tasks/define")
    page.get_by_label("Derived columns, one").fill("death5 = died == 'yes' and montsh <= 60")
    page.get_by_role("button", name="Apply").click()
    window.wait_for_text("Did you mean 'months'?")
    page.get_by_label("Derived columns, one").fill("death5 = died == 'yes' and months <= 60")
    page.get_by_label("Use only the rows where").fill("months > 60 or died == 'yes'")
    page.get_by_role("button", name="Apply").click()
    window.wait_for_text("You can predict or learn from death5.")
    page.get_by_label("Column to predict").select_option("death5")
    window.wait_for_text("would give away death5: months, died.")
    page.locator("#confirm-open").check()
    assert audit_page(page, "task-definitions", **PHONE) == []
    page.get_by_role("button", name="Ask the others").click()
    page.locator(".home").wait_for()

    sites.upload(1).get_by_role("link", name="Sharing").click()
    page.get_by_label(CONVERSION).check()
    page.get_by_label("died “si”").select_option("yes")
    window.wait_for_text("was converted from umol/L to mg/dL")
    assert audit_page(page, "task-unit", **PHONE) == []
    page.get_by_role("button", name="Accept", exact=True).click()
    sites.wait_until(
        lambda: any(task.get("peers") == 2 for task in sites.controls[1].get("/status")["tasks"])
    )
    (task,) = sites.controls[1].get("/tasks")["tasks"]
    assert [column["name"] for column in task["columns"]] == ["age", "creatinine (mg/dL)"]
    assert task["definition_lines"][0] == "death5 = died == 'yes' and months <= 60"


def test_unit_that_only_the_table_states_is_asked_for_and_a_wrong_factor_is_noticed(sites):
    source = sites.sources[0]
    source.write_text(source.read_text().replace(" (mg/dL)", ""))
    analyst = ["--home", sites.homes[0]]
    assert (
        main(
            [
                *analyst,
                "study",
                "new",
                "trial",
                "--data",
                str(source),
                "--updates",
                "per-site",
                "--yes",
            ]
        )
        == 0
    )
    page = sites.upload(1)
    page.get_by_role("link", name="Home", exact=True).click()
    page.get_by_role("link", name="See request").click()
    page.get_by_label("Your column for creatinine").select_option("creatinine (umol/L)")
    page.get_by_label("multiply creatinine by").fill("0.113")
    page.keyboard.press("Tab")
    sites.window.wait_for_text("was converted from umol/L")
    assert audit_page(page, "study-unconfirmed-unit", **PHONE) == []
    page.get_by_role("button", name="Accept", exact=True).click()
    sites.window.wait_for_text("Change the file or the options")

    assert main([*analyst, "study", "start", "trial", "--yes"]) == 0
    assert main([*analyst, "ask", "mean", "creatinine"]) == 4
    page.reload()
    sites.window.wait_for_text("so questions on it are refused")
    page.get_by_label("Is it in the study's unit?").select_option("Yes")
    page.get_by_role("button", name="Save the answer").click()
    sites.wait_until(lambda: not sites.controls[1].get("/studies")["studies"][0]["warnings"])
    confirmation = ["study", "accept", "trial", "--map", "creatinine: scale=same", "--yes"]
    assert main([*analyst, *confirmation]) == 0
    page.goto("about:blank")
    (study,) = sites.controls[0].get("/studies")["studies"]
    page.goto(f"{sites.controls[0].post('/links')['url']}/studies/{study['id']}")
    page.get_by_label("Analysis", exact=True).select_option("km")
    page.get_by_label("Time", exact=True).fill("months")
    page.get_by_label("Event", exact=True).fill("died == 'yes'")
    page.get_by_label("Competing values").fill("si")
    page.get_by_label("Filter, such as").fill("creatinine > 0")
    page.get_by_role("button", name="Ask", exact=True).click()
    sites.window.wait_for_text("The scale of creatinine differs")
    sites.window.wait_for_text("Competing events: died = si.")
    assert audit_page(page, "study-warning", **PHONE) == []
