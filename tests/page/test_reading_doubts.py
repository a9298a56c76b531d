"""A study's doubts about a file, in the page and in the commands that status prints."""

import json
import shlex

import pytest

from benchmarks.studies import start_sites
from chinwag import main
from peer.demo.analytics import _wait_until

pytestmark = pytest.mark.slow


def test_doubt_is_asked_in_the_page_and_stays_in_status_until_it_is_answered(windows, capsys):
    from .browsers import find_violations

    with start_sites(3, 1) as (network, controls, sources):
        for source, century, woman in zip(sources, ("19", "", ""), (0, 0, 2), strict=True):
            rows = [f"14/03/{century}{58 + k % 10},{k % 2 or woman},{k}.5\n" for k in range(60)]
            source.write_text("born,male,dose\n" + "".join(rows))

        def run(index, *words):
            assert main(["--home", str(network.peers[index].home), "--json", *words]) == 0
            return json.loads(capsys.readouterr().out)

        terms = ["--columns", "born,male,dose", "--updates", "per-site"]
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
        latest_year = page.get_by_label("Latest year that born can hold")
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

        run(2, "study", "accept", "trial", "--data", str(sources[2]), "--yes")
        [warning] = run(2, "study", "status", "trial")["warnings"]
        command = warning.partition("If so: ")[2].partition("If not: ")[0]
        run(2, *shlex.split(command)[1:], "--yes")
        assert run(2, "study", "status", "trial")["warnings"] == []

        run(0, "study", "start", "--yes")
        answer = run(0, "ask", "mean", "year(born)")["answer"]
        assert answer["table"][0][answer["columns"].index("mean")] == pytest.approx(1962.5)
        asked = run(0, "ask", "glm", "dose ~ male")
        [warning] = [text for text in asked["answer"]["warnings"] if "two values" in text]
        assert warning in run(0, "study", "status", "trial")["warnings"]
        seen = run(2, "study", "log", "trial", str(asked["number"]))
        assert warning not in seen["answer"]["warnings"]
