"""Browser tests of every view: accessibility, screen sizes, escaping and recovery after a daemon
restart.
"""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import msgspec
import pytest

from peer.home.config import Home, RowsTable, load_config, save_config
from peer.status.controls import describe_step
from peer.text.user_messages import UserMessage
from scenarios.testbed.devices import Device, provision_network, until

from .browsers import SHOTS, MonitoredWindow, audit_page
from .pumps import pumps, write_test_set

NAMES = ("kitchen-pi", "laptop", "nas")
BOLD = "<b>den</b>"
QUESTION = "<img src=x onerror=alert(1)> will it <i>freeze</i>?"

VIEWS = {
    "home": "#/",
    "sharing": "#/sharing",
    "learning": "#/learning",
    "devices": "#/devices",
    "invitation": "#/devices/add",
    "joining": "#/devices/join",
    "try": "#/try",
    "data": "#/data",
    "new-task": "#/new",
}

SHOW_HISTORY = """async (history) => {
    const { state, updateState } = await import("/js/state.js");
    for (let attempt = 0; attempt < 100; attempt++) {
        state.status.tasks.find((task) => task.name === "pump-faults").history_now = history;
        updateState({});
        await new Promise((resolve) => setTimeout(resolve, 200));
        const line = document.querySelector("polyline.now");
        if (line) return line.getAttribute("points");
    }
}"""

LOADED_LAST = {
    "learning": "Confusion matrix",
    "try": "Predict a whole file",
    "data": "Datasets",
    "new-task": "What you and the others agree to",
}


@pytest.fixture(scope="module")
def group(devices: Callable[[int], list[Device]]) -> list[Device]:
    """Start three devices that share one task, with a second task offered but not yet accepted."""
    three = devices(3)
    provision_network(three, period_s=0.2)
    for k, (device, name) in enumerate(zip(three, NAMES, strict=True)):
        config, rows = (
            load_config(Home(device.home)),
            RowsTable(source=str(pumps(device.home.with_name(f"{name}.csv"), k)), target="fault"),
        )
        save_config(
            Home(device.home),
            msgspec.structs.replace(
                config, peer=msgspec.structs.replace(config.peer, name=name), rows=rows
            ),
        )
        device.start()
    for device in three:
        device.wait_until_up()
    first, second, third = three
    known = ("--test", str(write_test_set(first.home.with_name("unseen.csv"))), "--yes")
    first.chinwag(
        "task",
        "new",
        "pump-faults",
        "--target",
        "fault",
        "--about",
        "Will the pump fail within a week?",
        *known,
    )

    def accept(device: Device) -> None:
        until(lambda: device.read_events("task.offered"), device.read_log_tail)
        device.chinwag("task", "accept", "pump-faults", *known)

    with ThreadPoolExecutor() as at_once:
        list(at_once.map(accept, (second, third)))
    second.chinwag(
        "task",
        "new",
        "frost",
        "--target",
        "fault",
        "--about",
        "Will the pipes freeze tonight?",
        "--yes",
    )
    until(lambda: first.read_events("task.offered"), first.read_log_tail)
    return three


@pytest.fixture(scope="module")
def window(group: list[Device], windows: Callable[..., MonitoredWindow]) -> MonitoredWindow:
    """Open the first device's page through a login link."""
    watched = windows(group[0].host, unfolds=True)
    watched.page.goto(group[0].chinwag("open", "--json").json["url"])
    watched.page.get_by_text("Three devices taught each other").wait_for()
    return watched


def navigate(window: MonitoredWindow, place: str) -> None:
    window.page.evaluate("place => { location.hash = place }", place)
    window.page.locator("h1").first.wait_for()


def test_home_shows_trained_model(group: list[Device], window: MonitoredWindow) -> None:
    # This device's rows are biased, so cross-validation on them cannot see the shared model's gain.
    window.wait_for_text("This device answers with the adapted model. The shared model does better")
    group[0].chinwag("model", "use", "pump-faults", "shared")
    window.page.reload()
    window.wait_for_text("Right in 91 of 100. Alone, this device gets 61.")
    window.check()


@pytest.mark.parametrize("name", VIEWS)
def test_view_is_accessible(window: MonitoredWindow, name: str) -> None:
    navigate(window, VIEWS[name])
    if name in LOADED_LAST:
        window.wait_for_text(LOADED_LAST[name])
    assert audit_page(window.page, name) == []
    window.check()


def test_answer_comes_first_and_the_rest_is_folded(
    group: list[Device], windows: Callable[..., MonitoredWindow]
) -> None:
    window = windows(group[0].host, viewport={"width": 1280, "height": 800})
    page = window.page
    page.goto(group[0].chinwag("open", "--json").json["url"])
    window.wait_for_text("better than alone")
    assert audit_page(page, "home-folded", ["light"]) == []
    line_px = 28
    heights = page.locator(".tasks article > *").evaluate_all("all => all.map(e => e.offsetHeight)")
    assert len(heights) == 3
    assert max(heights) < 1.5 * line_px
    navigate(window, "#/learning")
    window.wait_for_text("Metrics and variants")
    assert page.locator("main h2:visible").first.inner_text() == "Whose rows are in the model"
    importance = page.locator("section", has_text="Which columns matter most")
    importance.wait_for()
    assert page.locator("figure:visible").count() == 1 + importance.locator("figure").count()
    assert audit_page(page, "learning-folded", ["light"]) == []
    page.get_by_text("Metrics and variants").click()
    table = page.get_by_role("region", name="Scores in detail")
    assert table.evaluate("region => region.scrollWidth <= region.clientWidth")
    page.set_viewport_size({"width": 390, "height": 640})
    page.evaluate("document.documentElement.style.fontSize = '200%'")
    link = page.get_by_role("link", name="My data").bounding_box()
    assert link is not None
    assert link["x"] + link["width"] <= 390
    page.goto("about:blank")


def test_new_task_fits_one_screen(window: MonitoredWindow) -> None:
    window.page.set_viewport_size({"width": 1280, "height": 800})
    navigate(window, "#/new")
    window.wait_for_text("What you and the others agree to")
    button = window.page.get_by_role("button", name="Create and ask the others").bounding_box()
    assert button is not None
    assert button["y"] + button["height"] <= 800


def test_advice_names_controls_instead_of_commands(window: MonitoredWindow) -> None:
    steps = {
        UserMessage(
            "on south: chinwag task answer churn", "on south, answer it"
        ): "Next step: on south, answer it.",
        "chinwag study refresh cohort": "Next step: choose “Include new rows and devices” under Studies.",
        "chinwag doctor": "Next step, in a terminal:chinwag doctorCopy",
    }
    render = "async action => (await import('/js/waits.js')).renderAction(action).textContent"
    assert {
        step: window.page.evaluate(render, describe_step(step).to_dict()) for step in steps
    } == steps


def test_owner_gives_and_revokes_standing_consent(window: MonitoredWindow) -> None:
    page = window.page
    navigate(window, "#/sharing")
    page.locator("summary", has_text="requests in advance").click()
    page.get_by_label("Device", exact=True).select_option(label="nas")
    page.get_by_role("button", name="Review the consent").click()
    window.wait_for_text("Anything else still asks")
    assert audit_page(page, "standing-form", ["light"]) == []
    page.locator("section", has_text="Standing consent").get_by_role(
        "button", name="Accept", exact=True
    ).click()
    page.get_by_role("button", name="Revoke", exact=True).click()
    window.wait_for_text("Every request asks you first")


def test_page_reports_killed_daemon_and_reconnects(
    group: list[Device], window: MonitoredWindow
) -> None:
    page, first = window.page, group[0]
    navigate(window, "#/learning")
    window.expect("net::ERR_")
    first.kill()
    page.get_by_text("Chinwag is not responding on this device.").wait_for()
    assert audit_page(page, "gone") == []
    first.start()
    page.get_by_text("Chinwag is not responding on this device.").wait_for(state="detached")
    # The restart repeats no score. The two scores so far are too few for a chart.
    [task] = [task for task in first.status()["tasks"] if task["name"] == "pump-faults"]
    assert len(task["history_now"]) == len(set(map(tuple, task["history_now"]))) > 1
    assert not page.locator("polyline.now").count()
    points = page.evaluate(SHOW_HISTORY, [[60, 0.6], [120, 0.8], [180, 0.9]])
    assert len(set(points.split())) == 3
    navigate(window, "#/devices")
    assert sorted(page.locator(".device h2").all_inner_texts()) == sorted(NAMES)
    window.check()


def test_markup_from_other_devices_is_escaped(group: list[Device], window: MonitoredWindow) -> None:
    page, second = window.page, group[1]
    second.set(name=BOLD)
    second.restart()
    second.chinwag("task", "new", "ice", "--target", "fault", "--about", QUESTION, "--yes")
    navigate(window, "#/sharing")
    page.get_by_text(QUESTION).first.wait_for()
    for place in VIEWS.values():
        navigate(window, place)
        assert page.locator("main b, main i, main img").filter(has_text="den").count() == 0
        assert page.locator("main img").count() == 0
    navigate(window, "#/devices")
    page.get_by_role("heading", name=BOLD).wait_for()
    window.check()


def test_owner_maps_a_column_and_a_label(group: list[Device], window: MonitoredWindow) -> None:
    first, _, third = group
    file = pumps(third.home.with_name("renamed.csv"), 5)
    file.write_text(file.read_text().replace("rpm", "speed").replace("yes", "broken"))
    third.chinwag("task", "new", "wear", "--data", str(file), "--target", "fault", "--yes")
    navigate(window, "#/sharing")
    offer = window.page.locator(".letter", has_text="join the task wear")
    offer.get_by_label("Your column for speed").select_option("rpm")
    offer.get_by_label("fault “yes”").select_option("broken")
    offer.get_by_text("Add your values").wait_for(state="detached")
    offer.get_by_text("Your newest three rows").wait_for()
    offer.screenshot(path=SHOTS / "mapping.png")
    offer.get_by_role("button", name="Accept").click()
    offer.wait_for(state="detached")
    assert load_config(Home(first.home)).tasks["wear"].map == {
        "speed": "rpm",
        "fault:yes": "broken",
    }
    window.check()
