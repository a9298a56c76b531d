"""End-to-end browser test from first run to a model of three devices: one uses a mouse, one a
keyboard and one the CLI.

The tests run in order, and each continues from the state that the previous one left.
"""

from __future__ import annotations

import csv
import re
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from peer.learning.export.formats import load
from scenarios.testbed.devices import Device, until
from tests.feature_arrays import read_features

from .browsers import SIZES, MonitoredWindow, audit_page, press
from .pumps import pumps, write_test_set

if TYPE_CHECKING:
    from playwright.sync_api import Page

QUESTION = "Will the pump fail within a week?"

TOGETHER = re.compile(r"Right in [89]\d of 100\. Alone, this device gets 61\.")
"""The expected score. It varies by a point or two, because the holdout splits depend on the
devices' keys.
"""


@dataclass(frozen=True)
class Person:
    """A user with a device and a browser window that shows its page."""

    device: Device
    watched: MonitoredWindow

    @property
    def page(self) -> Page:
        return self.watched.page

    def goes_to(self, name: str) -> None:
        self.page.get_by_role("navigation", name="Pages").get_by_role("link", name=name).click()

    def reads(self, text: str | re.Pattern[str]) -> None:
        self.watched.wait_for_text(text)

    def sent(self) -> int:
        """Return the number of transfers in the device's audit log."""
        return sum(
            int(line["times"]) for line in self.device.chinwag("sent", "--json").json["sums"]
        )


@pytest.fixture(scope="module")
def three(devices: Callable[[int], list[Device]]) -> list[Device]:
    return devices(3)


@pytest.fixture(scope="module")
def people(three: list[Device], windows: Callable[..., MonitoredWindow]) -> list[Person]:
    """Return two users whose devices have run nothing but `chinwag open`."""
    found = []
    for device in three[:2]:
        link = device.chinwag("open", "--json").json["url"]
        found.append(Person(device, windows(device.host, unfolds=True)))
        found[-1].page.goto(link)
    return found


def drop(page: Page, file: Path) -> None:
    """Simulate dragging a file from the desktop onto the page."""
    page.locator(".drop").evaluate(
        """(place, { name, text }) => {
            const held = new DataTransfer();
            held.items.add(new File([text], name));
            place.dispatchEvent(new DragEvent("drop", { dataTransfer: held, bubbles: true, cancelable: true }));
        }""",
        {"name": file.name, "text": file.read_text()},
    )


def test_first_page_says_nothing_is_shared(people: list[Person]) -> None:
    for person in people:
        person.reads("Nothing is shared yet, and nothing will be without your permission.")
    page = people[0].page
    assert audit_page(page, "first-start", ["light"]) == []
    last_step = page.locator(".steps li").last.bounding_box()
    assert last_step is not None
    assert last_step["y"] + last_step["height"] <= SIZES[1280]
    page.locator(".letter button").first.click()
    page.locator(".letter").wait_for(state="detached")
    assert "default_updates" in (people[0].device.home / "config.toml").read_text()


def test_file_is_uploaded_by_drop_or_keyboard(people: list[Person]) -> None:
    first, second = people
    first.page.get_by_role("link", name="Choose a file").click()
    drop(first.page, pumps(first.device.home.with_name("kitchen.csv"), 0))
    press(second.page, "Choose a file")
    second.page.get_by_role("heading", name="Which rows may this device learn from?").wait_for()
    with second.page.expect_file_chooser() as chooser:
        press(second.page, "Choose a file")
    chooser.value.set_files(pumps(second.device.home.with_name("garden.csv"), 1))
    for person in people:
        person.reads("120 rows, 6 columns to learn from.")


def test_both_screens_show_same_verification_words(people: list[Person]) -> None:
    first, second = people
    first.goes_to("Devices")
    first.page.get_by_role("button", name="Add a device").click()
    link = first.page.locator(".invite code").inner_text()
    press(second.page, "Devices")
    press(second.page, "This device was invited")
    second.page.get_by_label("Paste the link").focus()
    second.page.keyboard.insert_text(link)
    press(second.page, "Join")
    for person in people:
        person.page.locator(".words").wait_for()
    words = [person.page.locator(".words span").all_inner_texts() for person in people]
    assert len(words[0]) == 3
    assert words[0] == words[1]
    first.page.get_by_role("button", name="Yes, the same words").click()
    second.page.get_by_role("link", name="Done").wait_for()
    press(second.page, "Done")
    for person in people:
        person.reads("is online.")


def test_other_owner_sees_and_accepts_offer(people: list[Person]) -> None:
    first, second = people
    first.page.get_by_role("link", name="New task").click()
    first.page.get_by_label("Purpose").fill(QUESTION)
    first.page.locator("#confirm-open").check()
    first.page.get_by_role("button", name="Create and ask the others").click()
    press(second.page, "Sharing")
    second.reads(QUESTION)
    second.reads("Your newest three rows, as the task would see them.")
    assert second.sent() == 0
    press(second.page, "Accept")
    second.reads("Pause everything")


def test_headline_names_the_served_model(people: list[Person]) -> None:
    first, _ = people
    first.goes_to("Home")
    # Use a fixed test set instead of the key-dependent holdout.
    first.device.chinwag(
        "task",
        "accept",
        "fault",
        "--test",
        str(write_test_set(first.device.home.with_name("unseen.csv"))),
        "--yes",
    )
    first.reads("Alone, this device gets 61.")
    first.reads("This device answers with the")


def test_dropped_file_is_downloaded_with_predictions(people: list[Person]) -> None:
    first, _ = people

    def has_final_model() -> bool:
        tasks = [person.device.status()["tasks"][0] for person in people]
        rows = sum(task["rows"] for task in tasks)
        return all(task["is_settled"] and task["rows_total"] == rows for task in tasks)

    # The fixed test set has freed the held-out rows. The model must not change between the two
    # downloads.
    until(has_final_model, first.device.status)
    first.goes_to("Learning")
    first.reads("Cross-validation on your training rows chose")
    first.page.get_by_label("This device answers with").select_option("shared")
    # A choice that was not applied yet survives when the view is drawn again.
    first.goes_to("Home")
    first.goes_to("Learning")
    first.page.get_by_role("button", name="Apply").click()
    first.reads("Does better than alone.")
    first.page.get_by_role("img", name="ROC curve").wait_for()
    first.goes_to("Home")
    first.reads(TOGETHER)
    first.goes_to("Try it")
    unseen = first.device.home.with_name("unseen.csv")
    with first.page.expect_download() as predictions:
        drop(first.page, unseen)
    assert predictions.value.suggested_filename == "unseen-predictions.csv"
    rows = list(csv.DictReader(predictions.value.path().read_text().splitlines()))
    assert len(rows) == 400
    assert sum(row["prediction"] == row["fault"] for row in rows) > 300
    with first.page.expect_download() as download:
        first.page.get_by_role("button", name="Download the model").click()
    model = load(download.value.path())
    predicted = model.predict(read_features(model.task, str(unseen), {}))
    assert [model.task.target.classes[k] for k in predicted] == [row["prediction"] for row in rows]


def test_invited_device_names_an_inviter(people: list[Person]) -> None:
    _, second = people
    second.goes_to("Devices")
    second.reads(re.compile(r"To add a device, ask the owner of \S+ \("))
    assert second.page.get_by_role("button", name="Add a device").count() == 0
    second.goes_to("Sharing")


def test_owner_can_rename_device(people: list[Person]) -> None:
    """Two newly installed devices have the same default name."""
    first, _ = people
    first.goes_to("Devices")
    first.reads(re.compile(r" \(\S+\) is online\."))
    first.page.locator("summary", has_text="Change").click()
    first.page.get_by_label("What you call it").fill("garden-pi")
    first.page.get_by_role("button", name="Rename").click()
    first.reads("garden-pi is online.")


def test_headless_device_joins_through_cli(three: list[Device], people: list[Person]) -> None:
    first, nas = people[0], three[2]
    nas.chinwag(
        "init",
        "--data",
        str(pumps(nas.home.with_name("nas.csv"), 2)),
        "--target",
        "fault",
        "--name",
        "nas",
    )
    nas.start()
    nas.wait_until_up()
    first.page.get_by_role("button", name="Add a device").click()
    words = nas.chinwag("join", first.page.locator(".invite code").inner_text(), "--json").json[
        "words"
    ]
    first.reads("nas is waiting for your approval.")
    assert first.page.locator(".words span").all_inner_texts() == words
    first.page.get_by_role("button", name="Yes, the same words").click()
    until(lambda: nas.read_events("task.offered"), nas.read_log_tail)
    nas.chinwag("task", "accept", "fault", "--yes")
    first.goes_to("Home")
    first.reads(TOGETHER)
    first.reads("Three devices taught each other, with 312 rows in all.")


def test_leaving_task_stops_sharing(people: list[Person]) -> None:
    _, second = people
    second.page.locator("summary", has_text="Stop").click()
    second.page.get_by_role("button", name="Stop, keep the model").click()
    second.reads("Nothing. This device keeps everything to itself.")
    assert second.sent() > 0


def test_owner_names_their_own_device(people: list[Person]) -> None:
    _, second = people
    second.goes_to("Devices")
    second.page.locator("summary", has_text="Name this device").click()
    second.page.get_by_label("What should the others call").fill("shed")
    # Other requests are refused while the daemon reloads its settings.
    second.watched.expect("503")
    second.page.get_by_role("button", name="Save the name").click()
    second.page.get_by_role("heading", name="shed").wait_for()


def test_stored_copy_can_be_deleted_after_leaving(people: list[Person]) -> None:
    _, second = people
    copy = second.device.home / "dropped" / "garden.csv"
    assert copy.exists()
    second.goes_to("My data")
    second.page.get_by_role("button", name="Delete the copy").click()
    assert copy.exists()
    second.page.get_by_role("button", name="Delete for good").click()
    second.reads("Which rows may this device learn from?")
    assert not copy.exists()


def test_revoked_device_is_excluded_from_next_model(people: list[Person]) -> None:
    first, second = people
    sent = second.sent()
    first.goes_to("Devices")
    first.page.locator("summary", has_text="Change garden-pi").click()
    first.page.get_by_role("button", name="Remove garden-pi").click()
    first.page.get_by_role("button", name="Remove for good").click()
    first.reads("Removed: garden-pi.")
    second.goes_to("Home")
    second.reads("This device was removed from its network.")
    first.goes_to("Home")
    first.reads(TOGETHER)
    first.reads("Two devices taught each other")
    assert second.sent() == sent
    for person in people:
        person.watched.check()
