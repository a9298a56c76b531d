"""Doubts about a file, which the page asks before it shares any row."""

import json

import pandas as pd
import pytest

from benchmarks.studies import start_sites
from chinwag import main
from peer.demo.analytics import _wait_until
from tests.peer.operations.doubtful_rows import make_rows

pytestmark = pytest.mark.slow


def test_doubts_are_asked_in_the_page(windows, capsys):
    from .browsers import find_violations

    with start_sites(3, 1) as (network, controls, sources):
        for source, century, woman in zip(sources, ("19", "", ""), (0, 0, 2), strict=True):
            rows = [f"14/03/{century}{58 + k % 10},{k % 2 or woman},{k}.5\n" for k in range(60)]
            source.write_text("began,male,dose\n" + "".join(rows))

        def run(index, *words, code=0):
            assert main(["--home", str(network.peers[index].home), "--json", *words]) == code
            return json.loads(capsys.readouterr().out)

        terms = ["--columns", "began,male,dose", "--updates", "per-site"]
        run(0, "study", "new", "trial", "--data", str(sources[0]), *terms, "--yes")
        _wait_until(lambda: all(control.get("/studies")["studies"] for control in controls))

        window = windows()
        page = window.page
        page.goto(controls[1].post("/links")["url"] + "/studies")
        page.get_by_role("link", name="My data").first.click()
        page.locator("#file").set_input_files(sources[1])
        window.wait_for_text("60 rows")
        page.get_by_role("link", name="Home", exact=True).click()
        page.get_by_role("link", name="See request").click()
        latest_year = page.get_by_label("Latest year that began can hold")
        window.expect("status of 422")
        latest_year.fill("1899")
        latest_year.press("Tab")
        window.wait_for_text("must be from 1900 to 2068")
        latest_year.fill("1967")
        latest_year.press("Tab")
        window.wait_for_text("60 rows would be used")
        assert find_violations(page) == []
        page.get_by_role("button", name="Accept", exact=True).click()
        window.wait_for_text("Accept similar requests from")
        page.goto("about:blank")
        assert run(1, "study", "status", "trial")["warnings"] == []

        accept = ["study", "accept", "trial", "--data", str(sources[2]), "--yes"]
        run(2, *accept, code=6)
        run(2, *accept, "--map", "began: latest year=1967")

        run(0, "study", "start", "--yes")
        answer = run(0, "ask", "mean", "year(began)")["answer"]
        assert answer["table"][0][answer["columns"].index("mean")] == pytest.approx(1962.5)
        assert "two values" in json.dumps(run(0, "ask", "glm", "dose ~ male", code=2))


def test_task_is_accepted_in_the_page_only_with_an_answer(windows):
    from .browsers import find_violations

    with start_sites(2, 1) as (network, controls, sources):
        make_rows(0).to_csv(sources[0], index=False)
        make_rows(1, has_zeros=True).to_csv(sources[1], index=False)
        home = ["--home", str(network.peers[0].home)]
        options = ["--data", str(sources[0]), "--target", "died", "--yes"]
        assert main([*home, "task", "new", "deaths", *options]) == 0
        _wait_until(lambda: controls[1].get("/tasks")["tasks"])

        window = windows()
        page = window.page
        page.goto(controls[1].post("/links")["url"] + "/studies")
        page.get_by_role("link", name="My data").first.click()
        page.locator("#file").set_input_files(sources[1])
        window.wait_for_text("200 rows")
        page.locator('nav a[href="#/sharing"]').click()
        window.expect("status of 422")
        page.get_by_role("button", name="Accept", exact=True).click()
        answer = page.locator(".fault select")
        answer.wait_for()
        assert controls[1].get("/tasks")["tasks"][0]["decision"] == "offered"
        assert find_violations(page) == []
        answer.select_option("if_yes")
        page.get_by_role("button", name="Accept", exact=True).click()
        _wait_until(lambda: controls[1].get("/tasks")["tasks"][0]["decision"] == "accepted")
        page.goto("about:blank")


def test_work_is_created_in_the_page_only_after_the_answer(windows):
    with start_sites(2, 1) as (_, controls, sources):
        window = windows()
        page = window.page
        page.goto(controls[0].post("/links")["url"] + "/data")

        def upload(name, rows):
            path = sources[0].with_name(name)
            rows.to_csv(path, index=False)
            page.get_by_role("link", name="My data").first.click()
            page.locator("#file").set_input_files(path)
            window.wait_for_text(f"{len(rows)} rows")

        def answer(button, kind):
            before = controls[0].get(f"/{kind}")[kind]
            window.expect("status of 422")
            page.get_by_role("button", name=button).click()
            page.locator(".fault select").select_option("if_yes")
            assert len(controls[0].get(f"/{kind}")[kind]) == len(before)
            form_url = page.url
            page.get_by_role("button", name=button).click()
            page.wait_for_url(lambda url: url != form_url)
            decisions = [work["decision"] for work in controls[0].get(f"/{kind}")[kind]]
            assert decisions == ["accepted"] * (len(before) + 1)

        upload("first.csv", make_rows(1, has_zeros=True))
        page.get_by_role("link", name="New task").click()
        page.get_by_label("I understand").check()
        answer("Create and ask the others", "tasks")

        upload("second.csv", make_rows(2, has_zeros=True)[:150].rename(columns={"chol": "ldl"}))
        page.get_by_role("link", name="Studies").click()
        page.get_by_label("Name", exact=True).fill("cohort")
        page.get_by_role("button", name="Review the terms").click()
        answer("Create and contribute", "studies")

        log = make_rows(3, has_zeros=True)[["chol"]][:190].rename(columns={"chol": "flow"})
        upload("log.csv", log.assign(time=pd.date_range("2026-01-01", periods=190, freq="h")))
        page.get_by_role("link", name="New task").click()
        page.get_by_role("link", name="Forecast readings").click()
        page.get_by_label("I understand").check()
        answer("Create and ask the others", "tasks")
        page.goto("about:blank")


def test_answers_under_my_data_reach_the_running_task(windows):
    from .browsers import find_violations

    with start_sites(1, 1) as (network, controls, sources):
        rows = make_rows(70).drop(columns="seen").assign(ward=["East"] * 100 + ["West"] * 100)
        rows.loc[:5, "chol"] = -999
        parts = []
        for ward, part in rows.groupby("ward"):
            parts += [part, part[:1].assign(ward=f"{ward} Total", age=part.age.sum(), chol=200)]
        pd.concat(parts).to_csv(sources[0], index=False)

        window = windows()
        page = window.page
        page.goto(controls[0].post("/links")["url"] + "/studies")
        page.get_by_role("link", name="My data").first.click()
        page.locator("#file").set_input_files(sources[0])
        window.wait_for_text("200 rows")
        assert find_violations(page) == []
        page.get_by_label("Are such rows subtotals").select_option("if_no")
        page.get_by_role("button", name="Save the answer").click()
        window.wait_for_text("202 rows")

        home = ["--home", str(network.peers[0].home)]
        assert main([*home, "task", "new", "deaths", "--target", "died", "--yes"]) == 0
        page.reload()
        window.wait_for_text("deaths will follow")
        page.get_by_role("button", name="It was measured").click()
        path = f"/tasks/{controls[0].get('/tasks')['tasks'][0]['id']}/mapping"
        _wait_until(lambda: controls[0].post(path, {})["map"] == {"chol:-999": "-999"})
        window.wait_for_text("as you said")
        page.get_by_role("button", name="Undo").press("Enter")
        _wait_until(lambda: controls[0].post(path, {})["map"] == {})
        page.goto("about:blank")
