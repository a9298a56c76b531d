"""A study among three real daemons, from its creation in the page to answers in the page, the
terminal and Python.
"""

import json
import re

import numpy as np
import pytest

from benchmarks.studies import start_sites
from chinwag import Study, StudyError, main
from peer.demo.analytics import _wait_until

pytestmark = pytest.mark.slow


def test_study_from_creation_to_export(windows, tmp_path, capsys):
    from playwright.sync_api import expect

    from .browsers import find_violations

    with start_sites(3, 200) as (network, controls, sources):
        pooled = np.vstack([np.loadtxt(source, delimiter=",", skiprows=1) for source in sources])
        for source, labels in zip(
            sources, [("Y", "N"), ("smokes", "never"), ("smokes", "never")], strict=True
        ):
            header, *rows = source.read_text().splitlines()
            lines = [
                f"{header},smoker",
                *(f"{row},{labels[number % 4 > 0]}" for number, row in enumerate(rows)),
            ]
            source.write_text("\n".join(lines) + "\n")
        window = windows()
        page = window.page

        def open_studies(index):
            page.goto(controls[index].post("/links")["url"] + "/studies")
            page.get_by_role("link", name="My data").first.click()
            page.locator("#file").set_input_files(sources[index])
            window.wait_for_text("200 rows")
            page.get_by_role("link", name="Studies").click()

        def run(index, *words):
            return main(["--home", str(network.peers[index].home), "--json", *words]), json.loads(
                capsys.readouterr().out
            )

        open_studies(1)
        page.get_by_label("Name", exact=True).fill("<i>wards")
        page.get_by_label("Answers", exact=True).select_option("noisy")
        page.get_by_label("Protect", exact=True).select_option("ward")
        page.get_by_label("Categories of smoker").fill("smokes, never")
        page.get_by_label("Range or values of age").fill("18:100")
        page.get_by_role("button", name="Review the terms").click()
        window.wait_for_text("The noise hides each ward")
        page.locator("summary", has_text="Details").click()
        window.wait_for_text("age (18 to 100)")
        page.get_by_label("Answers", exact=True).select_option("exact")
        page.get_by_label("What the others may work out").select_option("per-site")
        page.get_by_role("button", name="Review the terms").click()
        window.wait_for_text("can work out your site's totals")
        page.get_by_label("What the others may work out").select_option("batched")
        page.get_by_role("button", name="Review the terms").click()
        window.wait_for_text("Accept only if you trust them.")
        page.get_by_role("button", name="Create and contribute").click()
        window.wait_for_text("at least 3 devices with data")
        _wait_until(lambda: all(control.get("/studies")["studies"] for control in controls))
        assert run(2, "study", "accept", "<i>wards", "--data", str(sources[2]))[1]["next"].endswith(
            "--yes"
        )
        assert (
            run(2, "study", "accept", "<i>wards", "--data", str(sources[2]), "--yes")[1]["rows"]
            == 200
        )
        # A queued start would leave out all but the first three sites.
        assert run(1, "study", "start", "--timeout", "0", "--yes")[0] == 4

        open_studies(0)
        page.get_by_role("link", name="Home", exact=True).click()
        page.get_by_role("link", name="See request").click()
        page.get_by_label("smoker “Y” (50 rows) is").select_option("smokes")
        page.get_by_label("smoker “N” (150 rows) is").select_option("never")
        page.get_by_label("Hold each question").check()
        page.get_by_role("button", name="Accept", exact=True).click()
        window.wait_for_text("Accept similar requests from")
        page.get_by_role("button", name="Keep asking me").click()
        assert run(1, "study", "start", "--yes")[1]["state"] == "running"
        assert run(1, "ask", "mean", "age", "--by", "sex", "--timeout", "0")[0] == 8
        window.wait_for_text("answer question")
        page.get_by_role("button", name="Accept", exact=True).click()
        window.wait_for_text("3 devices; 600 rows")
        page.get_by_role("link", name="Home", exact=True).click()
        window.wait_for_text("under Studies. Nothing else is shared")

        sources[2].unlink()
        study, expected = (
            Study(home=network.peers[1].home),
            [pooled[pooled[:, 1] == sex, 0].mean() for sex in (0, 1)],
        )
        assert study.mean("age", by="sex").to_frame()["mean"].tolist() == pytest.approx(expected)
        columns = {
            column["name"]: column
            for column in controls[1].get("/studies")["studies"][0]["columns"]
        }
        assert columns["smoker"]["levels"] == ["never", "smokes"]
        with pytest.raises(StudyError, match="Did you mean 'age'"):
            study.mean("agee")

        page.goto(controls[1].post("/links")["url"] + "/studies")
        window.wait_for_text("also used without noise")
        page.get_by_role("link", name="<i>wards").click()
        page.get_by_label("Analysis").select_option("km")
        for label, text in [("Time", "lab"), ("Event", "smoker"), ("Group by (optional)", "sex")]:
            page.get_by_label(label, exact=True).fill(text)
        page.get_by_label("Value that counts as the event").fill("never")
        page.locator("#ask").click()
        window.wait_for_text("Waiting for the owner of ada")
        assert run(0, "study", "review", "--yes")[0] == 0
        window.wait_for_text("log-rank test")
        window.wait_for_text(re.compile(r"event: smoker =+ '?never"))
        assert find_violations(page) == []
        with page.expect_download() as download:
            page.get_by_role("link", name="Download the report").click()
        assert "log-rank test" in download.value.path().read_text()
        with page.expect_download() as download:
            page.get_by_role("link", name="Download CSV").first.click()
        assert run(1, "study", "log", "<i>wards", "3", "-o", str(tmp_path / "km.csv"))[0] == 0
        assert download.value.path().read_bytes() == (tmp_path / "km.csv").read_bytes()

        window.expect("/plan/run")
        page.locator("summary", has_text="Run an analysis plan").click()
        page.get_by_label("Text of the plan").fill("[[question]]\nkind = mean")
        page.get_by_role("button", name="Run the plan").click()
        window.wait_for_text("The plan, line 2: This is not valid TOML")
        plan = tmp_path / "plan.toml"
        plan.write_text(
            '[[question]]\ntitle = "Table 1. <b>Age"\nkind = "describe"\ncolumns = "age"\n'
        )
        page.get_by_label("Plan file").set_input_files(plan)
        expect(page.get_by_label("Text of the plan")).to_have_value(plan.read_text())
        page.get_by_role("button", name="Run the plan").click()
        window.wait_for_text("Item 1 of 1: Table 1. <b>Age")
        window.wait_for_text("Waiting for the owner of ada")
        assert run(0, "study", "review", "--yes")[0] == 0
        with page.expect_download() as download:
            page.get_by_role("link", name="Download the plan’s report").click()
        mean = re.search(
            r"Mean \(SD\)</th><td>([\d.]+)", download.value.path().read_text(encoding="utf-8")
        )[1]
        assert float(mean) == pytest.approx(pooled[:, 0].mean(), abs=0.05)
        assert find_violations(page) == []
        page.goto("about:blank")

        assert list(network.folder.glob("*/studies/*/*"))
        assert run(1, "study", "close", "<i>wards", "--yes")[1]["state"] == "closed"
        _wait_until(lambda: not list(network.folder.glob("*/studies/*")))


def test_site_approves_the_waiting_rows_of_a_study(windows, capsys):
    with start_sites(3, 200) as (network, controls, sources):

        def run(index, *words):
            assert main(["--home", str(network.peers[index].home), "--json", *words]) == 0
            return json.loads(capsys.readouterr().out)

        run(0, "study", "new", "wards", "--data", str(sources[0]), "--yes")
        _wait_until(lambda: all(control.get("/studies")["studies"] for control in controls))
        for index in (1, 2):
            run(index, "study", "accept", "wards", "--data", str(sources[index]), "--yes")
        run(0, "study", "start", "--yes")
        text = sources[1].read_text()
        sources[1].write_text(text + sources[2].read_text().splitlines()[1] + "\n")
        run(0, "study", "refresh")

        window = windows()
        page = window.page
        page.goto(controls[1].post("/links")["url"] + "/studies")
        page.get_by_role("link", name="wards").click()
        window.wait_for_text("still lacking")
        page.get_by_role("button", name="Approve the waiting rows").click()
        page.get_by_role("button", name="Accept", exact=True).click()
        page.get_by_text("still lacking").wait_for(state="detached")
        page.goto("about:blank")
        run(0, "study", "refresh")
        assert run(0, "ask", "mean", "age")["answer"]["rows"] == 601
