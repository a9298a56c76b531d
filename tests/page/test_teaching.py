"""Browser test of the teaching loop on three phones, with the default encoder and no folder."""

from __future__ import annotations

import io
import re
import subprocess
import sys
import time
from pathlib import Path

import numpy as np
import pytest
from PIL import Image, ImageDraw

from peer.media.encoder_files import DEFAULT_ENCODERS, download_encoder, find_cached
from scenarios.testbed.devices import provision_network, until

from .browsers import audit_page

PHONE = {"viewport": {"width": 320, "height": 640}, "has_touch": True, "is_mobile": True}
HUB_PORT = 8099
ENCODING_TIMEOUT_MS = 120_000  # The encoder has a low priority, so it is slow on a busy machine.
OWN_CLASSES = (("disc", "square"), ("disc", "triangle"), ("square", "triangle"))
N_PER_CLASS = 15

rng = np.random.default_rng(0)


def draw(kind):
    """Return a made-up photo as a file for the browser."""
    grain = rng.integers(160, 220, 3) + rng.normal(0, 6, (256, 256, 3))
    image = Image.fromarray(grain.clip(0, 255).astype(np.uint8))
    colour = tuple(rng.integers(0, 110, 3).tolist())
    if kind == "stripes":
        for left in range(rng.integers(10), 256, rng.integers(20, 30)):
            ImageDraw.Draw(image).rectangle((left, 0, left + 9, 256), fill=colour)
    else:
        circle = (128, 128, int(rng.integers(55, 75)))
        n_sides = {"disc": 60, "square": 4, "triangle": 3}[kind]
        ImageDraw.Draw(image).regular_polygon(circle, n_sides, rng.uniform(0, 90), fill=colour)
    content = io.BytesIO()
    image.save(content, "JPEG")
    name = f"IMG_{rng.integers(1000, 9999)}.jpg"
    return {"name": name, "mimeType": "image/jpeg", "buffer": content.getvalue()}


@pytest.fixture(scope="module")
def group(devices, tmp_path_factory):
    """Start three devices without data. The first has to download the encoder."""
    name = DEFAULT_ENCODERS["image"]
    encoder = find_cached(name, "image") or download_encoder(name, "image")
    three = devices(3)
    provision_network(three, period_s=0.2)
    program = [sys.executable, str(Path(__file__).with_name("stand_in_hub.py"))]
    hub = three[0].host.popen([*program, str(encoder), str(HUB_PORT)], stderr=subprocess.DEVNULL)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("HF_HUB_CACHE", str(tmp_path_factory.mktemp("hub")))
        patch.setenv("HF_ENDPOINT", f"http://127.0.0.1:{HUB_PORT}")
        patch.setenv("no_proxy", "127.0.0.1")
        three[0].start()
    for device in three[1:]:
        device.start()
    for device in three:
        device.wait_until_up()
    yield three
    hub.kill()
    hub.wait()


def look(window, name):
    """Take a screenshot. Faults of accessibility and layout fail the window's next check."""
    window.faults += audit_page(window.page, f"teach-{name}", ("light",), (320,))
    window.page.set_viewport_size(PHONE["viewport"])


def click(window, name):
    window.page.get_by_role("button", name=name, exact=True).click()


def go_to(window, place):
    window.page.evaluate("place => { location.hash = place }", place)


def choose_examples(window, classes):
    for kind in classes:
        window.page.get_by_label("Name of a class").fill(kind)
        window.page.get_by_label("Choose pictures").set_input_files(
            [draw(kind) for _ in range(N_PER_CLASS)]
        )
        window.wait_for_text(f"{kind}: {N_PER_CLASS} pictures")


def wait_for_answer(window, answer):
    window.wait_for_text(re.compile("Is that right|What is it|What are they"))
    window.page.locator(".answer h1", has_text=answer).wait_for()


def take_photo(window, kind, answer):
    window.wait_for_text("Take a photo")
    if window.page.get_by_role("button", name="Start again").is_visible():
        click(window, "Start again")
    window.page.get_by_label("Take a photo").set_input_files(draw(kind))
    wait_for_answer(window, answer)


def read_task(device):
    [task] = device.chinwag("status", "--json").json["tasks"]
    return task


def list_classes(device):
    [card] = device.chinwag("task", "list", "--json").json["tasks"]
    return card["classes"]


def create_task(window):
    window.wait_for_text("Use photos or sounds")
    look(window, "01-start")
    window.page.get_by_role("link", name="Use photos or sounds").click()
    click(window, "Use these examples")
    window.wait_for_text("at least two classes")
    choose_examples(window, OWN_CLASSES[0])
    look(window, "02-examples")
    click(window, "Use these examples")
    window.wait_for_text("has to be downloaded")
    look(window, "03-download")
    click(window, "Download it")
    window.wait_for_text("Downloading the helper model")
    look(window, "04-progress")
    window.page.get_by_label("Name", exact=True).fill("shapes")
    window.page.get_by_label("Purpose").fill("Which shape is this?")
    window.page.get_by_label("Purpose").blur()
    window.wait_for_text("members can test whether one was used")
    look(window, "05-terms")
    click(window, "Create and ask the others")
    window.page.get_by_role("heading", name="shapes").wait_for()


def accept_task(window, classes):
    window.page.get_by_role("link", name="See request").click()
    choose_examples(window, classes)
    look(window, "06-request")
    click(window, "Use these examples")
    window.page.get_by_role("button", name="Accept", exact=True).wait_for()
    look(window, "07-accept")
    click(window, "Accept")
    window.page.get_by_text("asks you to join").wait_for(state="detached")


@pytest.mark.timeout(900)
def test_owner_names_an_unfamiliar_photo_and_the_others_learn_it(group, windows, monkeypatch):
    monkeypatch.setattr("tests.page.browsers.TIMEOUT_MS", ENCODING_TIMEOUT_MS)
    phones = [windows(device.host, unfolds=True, **PHONE) for device in group]
    for device, phone in zip(group, phones, strict=True):
        phone.page.goto(device.chinwag("open", "--json").json["url"])
    first = phones[0]
    create_task(first)
    for phone, classes in zip(phones[1:], OWN_CLASSES[1:], strict=True):
        accept_task(phone, classes)
    first.wait_for_text("Knows 3 classes, 1 learned from others")
    first.wait_for_text("Learned from others: triangle")
    look(first, "08-home")

    first.page.get_by_role("link", name="Try it").last.click()
    take_photo(first, "triangle", "triangle")
    look(first, "09-answer")
    take_photo(first, "stripes", "None of these.")
    look(first, "10-none-of-these")

    # The name stays on the device until its owner agrees.
    first.page.get_by_label("Name of the new class").fill("stripes")
    click(first, "Teach this picture")
    first.wait_for_text("Every member will see this name")
    look(first, "11-question")
    click(first, "Cancel")
    assert all("stripes" not in list_classes(device) for device in group)
    click(first, "Teach this picture")
    click(first, "Add the class")
    first.wait_for_text("31 pictures from this page")

    first.page.get_by_label("Choose pictures").set_input_files([draw("stripes") for _ in range(3)])
    first.wait_for_text("Teach the ticked pictures")
    first.page.get_by_label(re.compile("^Class$|another class")).select_option("stripes")
    look(first, "12-several")
    first.page.route("**/learn", lambda route: route.abort(), times=1)
    first.expect("ERR_FAILED")
    click(first, "Teach the ticked pictures")
    first.wait_for_text("The connection to the device was lost. 3 of 3 pictures arrived.")
    first.page.reload()
    first.wait_for_text("Teaching was interrupted. 3 of 3 pictures arrived.")
    first.wait_for_text("34 pictures from this page")

    take_photo(first, "triangle", "triangle")
    first.page.get_by_label("Name of the new class").fill("wedge")
    click(first, "Teach this picture")
    first.wait_for_text("Did you mean “triangle”?")
    look(first, "12-did-you-mean")
    click(first, "Cancel")
    take_photo(first, "stripes", "")
    first.page.get_by_label(re.compile("^Class$|another class")).select_option("stripes")
    started = time.monotonic()
    click(first, "Teach this picture")
    first.wait_for_text("35 pictures from this page")
    take_photo(first, "stripes", "stripes")
    print(
        f"From naming the fifth example to a recognized photo: {time.monotonic() - started:.1f} s"
    )
    look(first, "13-recognized")
    take_photo(first, "triangle", "triangle")

    # The policy holds the five examples back.
    until(lambda: read_task(group[0]).get("classes", {}).get("waiting"), group[0].read_log_tail)
    go_to(phones[1], "#/try")
    take_photo(phones[1], "stripes", "None of these.")
    group[0].chinwag("model", "use", "shapes", "shared")
    assert "model use shapes personalized" in group[0].chinwag("status").out
    go_to(first, "#/")
    first.page.reload()
    first.wait_for_text("The shared model does not know stripes yet")
    look(first, "14-waiting")
    click(first, "Use the personalized model")
    first.wait_for_text("Knows 4 classes,")

    go_to(first, "#/try")
    newest = first.page.locator(".taught li").first
    newest.locator("summary").click()
    newest.get_by_label("Class", exact=True).select_option("disc")
    look(first, "15-relabel")
    click(first, "Save")
    newest.locator("summary", has_text="disc").click()
    click(first, "Delete")
    click(first, "Delete for good")
    first.wait_for_text("34 pictures from this page")

    click(first, "Share now")
    click(first, "Accept")
    phones[1].page.locator(".class-list li", has_text="stripes").wait_for()
    take_photo(phones[1], "stripes", "stripes")
    look(phones[1], "16-learned")
    for phone in phones:
        phone.check()
