"""Three devices of one owner reach an answer: two in the page, and one with a command."""

import re

import pytest

from scenarios.testbed.devices import until
from tests.chinwag.test_forecasts_on_daemons import make_log

from .browsers import audit_page

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

SCREENS = {"schemes": ["light"], "widths": [320, 1280]}
MINE = "All these devices are mine"


def follow_log(window, path):
    window.page.get_by_role("link", name="Choose a file").click()
    window.page.get_by_label("Or follow a file that keeps growing").fill(str(path))
    problems = audit_page(window.page, "follow-file", **SCREENS)
    window.page.get_by_role("button", name="Follow this file").click()
    window.wait_for_text("480 rows")
    assert problems == []


def test_one_answer_on_each_device_leads_to_a_joint_forecast(devices, windows, tmp_path):
    first, second, third = devices(3)
    paths = [tmp_path / f"{name}.csv" for name in ("ada", "bob", "cat")]
    for path in paths:
        make_log("ada", 20).rename(columns={"kwh": "value"}).to_csv(path, index=False)

    founder = windows(first.host, unfolds=True)
    founder.page.goto(first.chinwag("open", "--json").json["url"])
    founder.wait_for_text(MINE)
    assert audit_page(founder.page, "first-run", **SCREENS) == []
    founder.page.get_by_role("button", name=MINE).click()
    founder.page.get_by_role("button", name=MINE).wait_for(state="detached")
    follow_log(founder, paths[0])
    founder.page.evaluate("location.hash = '#/devices/add'")
    founder.wait_for_text("the new one can add devices too")
    link = re.search(r"chinwag:\w+", founder.page.locator(".invite").inner_text()).group()

    guest = windows(second.host, unfolds=True)
    guest.page.goto(second.chinwag("open", "--json").json["url"])
    follow_log(guest, paths[1])
    guest.page.evaluate("location.hash = '#/devices/join'")
    guest.page.locator("#link").fill(link)
    guest.page.get_by_label(MINE).check()
    assert audit_page(guest.page, "join-own-devices", **SCREENS) == []
    guest.page.get_by_role("button", name="Join", exact=True).click()
    founder.page.get_by_role("button", name="Yes, the same words").click()
    guest.wait_for_text("Compare the words on both devices")

    link = first.chinwag("setup", "--mine", "--devices", "1", "--json").json["invite"]["link"]
    joined = third.chinwag("setup", link, "--data", str(paths[2]), "--mine", "--json").json
    assert joined["name"] == f"{first.status()['name']}-{joined['short'][:4].lower()}"
    until(
        lambda: [each["may_invite"] for each in first.status()["members"]] == [True, True],
        first.read_log_tail,
    )

    founder.page.evaluate("location.hash = '#/new/forecast'")
    founder.page.get_by_label("What is each reading of value?").select_option("amount")
    founder.wait_for_text("value is added up")
    founder.wait_for_text("can work out the values of time and value in ada")
    assert audit_page(founder.page, "new-forecast-question", **SCREENS) == []
    founder.page.get_by_role("button", name="Create the task").click()
    founder.wait_for_text("Three devices taught each other")
    assert audit_page(founder.page, "home-answer", **SCREENS) == []
    for device in (first, third):
        summary = device.chinwag("forecast", "--json").json["summary"]
        assert (summary["kind"], summary["doubt"]) == ("amount", None)
    for window in (founder, guest):
        window.page.goto("about:blank")


def test_second_of_two_devices_takes_part_without_asking(devices, windows, tmp_path):
    first, second = devices(2)[-2:]
    path = tmp_path / "ada.csv"
    log = make_log("ada", 20)
    log.assign(attic_kwh=2 * log["kwh"]).to_csv(path, index=False)
    setup = first.chinwag("setup", "--data", str(path), "--mine", "--devices", "1", "--json")

    # This owner joins before choosing a file, so the consent is still pending afterwards.
    guest = windows(second.host, unfolds=True)
    guest.page.goto(second.chinwag("open", "--json").json["url"] + "/devices/join")
    guest.page.locator("#link").fill(setup.json["invite"]["link"])
    guest.page.get_by_label(MINE).check()
    guest.page.get_by_role("button", name="Join", exact=True).click()
    guest.wait_for_text("Compare the words on both devices")
    guest.page.get_by_role("link", name="Home", exact=True).click()
    follow_log(guest, path)
    guest.page.get_by_role("link", name="Home", exact=True).click()
    guest.wait_for_text("would take part without asking")
    assert audit_page(guest.page, "pending-consent", **SCREENS) == []
    guest.page.get_by_role("button", name="Use ada").click()

    created = first.chinwag("task", "new", "load", "--forecast", "*kwh", "--yes", "--json").json
    assert created["privacy"] == "open"
    guest.wait_for_text("Two devices taught each other")
    guest.page.goto("about:blank")
