"""A forecast task in the page, from the upload of a log to its chart, on one real daemon."""

import pytest

from benchmarks.studies import start_sites
from tests.chinwag.test_forecasts_on_daemons import make_log

from .browsers import audit_page

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

PHONE = {"schemes": ["light"], "widths": [320]}


def test_forecast_is_created_and_plotted(windows):
    with start_sites(1, 1) as (_, [control], [source]):
        make_log("ada", 20).to_csv(source, index=False)
        window = windows(unfolds=True)
        page = window.page
        page.goto(control.post("/links")["url"] + "/data")
        page.locator("#file").set_input_files(source)
        window.wait_for_text("480 rows")

        page.get_by_role("link", name="New task").click()
        page.get_by_role("link", name="Forecast readings").click()
        page.get_by_label("How far ahead").select_option("6 hours")
        window.wait_for_text("looks 6 h ahead")
        assert audit_page(page, "new-forecast", **PHONE) == []
        page.get_by_label("I understand").check()
        page.get_by_role("button", name="Create and ask the others").click()

        page.get_by_text("See the forecast").click(timeout=120_000)
        page.locator(".forecast svg polygon").wait_for()
        window.wait_for_text("The readings are stale")
        assert audit_page(page, "forecast", **PHONE) == []
        assert len(control.get("/forecast/forecast")["steps"]) == 6

        page.get_by_role("link", name="Follow the original").click()
        assert audit_page(page, "stored-copy", **PHONE) == []
        page.get_by_label("the original’s path").fill(str(source))
        page.get_by_role("button", name="Follow this file").click()
        page.get_by_label("Or follow a file that keeps growing").wait_for()
        make_log("ada", 21).to_csv(source, index=False)
        summary = control.get("/forecast/forecast")["summary"]
        assert not summary["is_copy"]
        assert summary["last_reading"] == make_log("ada", 21)["time"].max().isoformat()
        page.goto("about:blank")


def test_each_series_of_a_task_has_a_tab(windows):
    with start_sites(1, 1) as (_, [control], [source]):
        log = make_log("ada", 10)
        rooms = {f"room{number}.power": log["kwh"] + number for number in range(12)}
        log.assign(**rooms).to_csv(source, index=False)
        window = windows(unfolds=True)
        page = window.page
        page.goto(control.post("/links")["url"] + "/data")
        page.locator("#file").set_input_files(source)
        window.wait_for_text("240 rows")

        page.get_by_role("link", name="New task").click()
        page.get_by_role("link", name="Forecast readings").click()
        page.get_by_label("Column to forecast").select_option("*.power")
        window.wait_for_text("and 8 more is averaged")
        window.wait_for_text("now or later")
        page.get_by_label("I understand").check()
        page.get_by_role("button", name="Create and ask the others").click()

        page.get_by_text("See the forecast").click(timeout=120_000)
        page.get_by_role("link", name="room7.power").click()
        page.get_by_role("heading", name="room7.power").wait_for()
        assert audit_page(page, "forecast-series", **PHONE) == []
        assert {
            each["summary"]["column"] for each in control.get("/forecast/forecast")["series"]
        } == set(rooms)
        page.goto("about:blank")


def test_task_without_the_mixture_is_switched_to_it(windows):
    with start_sites(1, 1) as (_, [control], [source]):
        make_log("ada", 10).to_csv(source, index=False)
        window = windows(unfolds=True)
        page = window.page
        page.goto(control.post("/links")["url"] + "/data")
        page.locator("#file").set_input_files(source)
        window.wait_for_text("240 rows")
        card = control.post("/forecasts/proposal", {"column": "kwh"})["card"]
        card["forecast"]["is_mixed"] = None
        control.post("/tasks", card | {"name": "load", "privacy": "open"})
        control.post("/tasks/load/accept", {"source": str(source)})

        page.evaluate("location.hash = '#/learning/load'")
        page.get_by_role("button", name="Use the mixture").wait_for(timeout=120_000)
        assert audit_page(page, "forecast-switch", **PHONE) == []
        page.get_by_role("button", name="Use the mixture").click()
        page.get_by_text("The method and its errors").click()
        window.wait_for_text("The mixture (in use)")
        control.post("/forecast/load/use", {"serves_mixture": False})
        assert control.get("/forecast/load")["summary"]["method"] != "mixture"
        page.goto("about:blank")
