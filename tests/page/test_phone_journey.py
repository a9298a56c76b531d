"""Browser test from `chinwag open --phone` to another device that knows the taught class."""

import base64
import io
import re
import wave
from concurrent.futures import ThreadPoolExecutor

import pytest
from PIL import Image

from scenarios.testbed.devices import provision_network, until

from .browsers import audit_page
from .tiny_encoder import paint, write_tiny_encoder

PHONE = {"viewport": {"width": 320, "height": 640}, "has_touch": True, "is_mobile": True}
OWN_CLASSES = (("red", "green"), ("red", "blue"), ("green", "blue"))
HEIC = {"name": "IMG_7.HEIC", "mimeType": "image/heic", "buffer": b"\0\0\0\x18ftypheic" + bytes(64)}


@pytest.fixture(scope="module")
def group(devices, tmp_path_factory):
    """Start three devices that share a classifier of colours."""
    return share_colours(devices(3), tmp_path_factory.mktemp("colours"))


def share_colours(group, folder):
    provision_network(group, period_s=0.2)
    for device, colours in zip(group, OWN_CLASSES, strict=False):
        device.start()
        for colour in colours:
            paint(folder / device.host.name / colour, colour, 15)
    write_tiny_encoder(folder / "encoder")

    def take_part(device, verb):
        data = ["--data", str(folder / device.host.name), "--encoder", str(folder / "encoder")]
        device.chinwag("task", verb, "colours", *data, "--yes")

    def accept(device):
        until(lambda: device.read_events("task.offered"), device.read_log_tail)
        take_part(device, "accept")

    first, *others = group
    until(lambda: len(first.read_events("peer.connected")) >= len(others), first.read_log_tail)
    take_part(first, "new")
    with ThreadPoolExecutor() as pool:
        list(pool.map(accept, others))
    return group


@pytest.fixture(scope="module")
def phone(group, windows):
    """Log in to the first device with a browser on the second host."""
    link = group[0].chinwag("open", "--phone", "--json").json["url"]
    window = windows(group[1].host, ignore_https_errors=True, permissions=["microphone"], **PHONE)
    window.hosts = {group[0].host.address}
    window.page.goto(link)
    return window


def tap(window, name):
    window.page.get_by_role("button", name=name, exact=True).click()


def look(window, name):
    window.faults += audit_page(window.page, f"phone-{name}", ("light",), (320,))
    window.page.set_viewport_size(PHONE["viewport"])


def take_photo(window, photo, count):
    # Safari gives every shot the same name.
    shot = {"name": "image.png", "mimeType": "image/png", "buffer": photo.read_bytes()}
    window.page.get_by_label("Take a photo").set_input_files(shot)
    window.wait_for_text(re.compile(f"{count} pictures? so far"))


def wait_until_in_view(window, text):
    from playwright.sync_api import expect

    window.wait_for_text(text)
    expect(window.page.get_by_text(text)).to_be_in_viewport(ratio=0.9)


def predict(device, photo):
    *_, line = device.chinwag("predict", str(photo), "--task", "colours").out.splitlines()
    return line.split(",")[1]


def test_class_taught_on_a_phone_reaches_a_third_device_and_is_renamed(group, phone, tmp_path):
    page = phone.page
    third = group[2]
    *taught, unseen = paint(tmp_path / "new", "white", 6)
    phone.wait_for_text("Knows 3 classes, 1 learned from others")
    page.get_by_role("link", name="Try it, or teach it").click()
    [mistake] = paint(tmp_path / "mistake", "red", 1)
    take_photo(phone, mistake, 1)
    page.get_by_label("Name of the new class").fill("wite")
    for count, photo in enumerate(taught, 2):
        take_photo(phone, photo, count)
    page.get_by_role("button", name="Remove image.png").first.click()
    phone.wait_for_text("5 pictures so far")
    page.locator(".answer h1", has_text="None of these").wait_for()
    look(phone, "shots")

    tap(phone, "Teach the ticked pictures")
    tap(phone, "Add the class")
    phone.wait_for_text("5 pictures of one class as one sum")
    tap(phone, "Share now")
    wait_until_in_view(phone, "a group of 5 pictures")
    look(phone, "share")
    tap(phone, "Accept")
    wait_until_in_view(phone, "The others now know wite")
    until(lambda: predict(third, unseen) == "wite", third.read_log_tail)

    entry = page.locator(".class-list li", has_text="wite")
    entry.locator("summary").click()
    entry.get_by_label("Name of the new class").fill("white")
    tap(phone, "Move 5 pictures")
    tap(phone, "Add the class")
    phone.wait_for_text("of one class as one sum")
    tap(phone, "Share now")
    tap(phone, "Accept")
    phone.wait_for_text("The others now know white")
    until(lambda: predict(third, unseen) == "white", third.read_log_tail)
    listed = third.chinwag("task", "classes", "colours", "--json").json["classes"]
    assert {each["label"] for each in listed} == {"red", "green", "blue", "white"}
    phone.check()


@pytest.fixture
def sleeper(group):
    """Stop the third device for one test."""
    group[2].stop()
    yield group[2]
    group[2].start()


def test_waiting_class_names_the_device_that_is_offline(phone, sleeper, tmp_path):
    page = phone.page
    page.get_by_role("link", name="Try it", exact=True).click()
    page.get_by_label("Choose pictures").set_input_files(paint(tmp_path / "new", "yellow", 5))
    page.locator(".answer h1").wait_for()
    page.get_by_label("Name of the new class").fill("yellow")
    tap(phone, "Teach the ticked pictures")
    tap(phone, "Add the class")
    tap(phone, "Share now")
    tap(phone, "Accept")
    phone.wait_for_text(f"waits for {sleeper.host.name}")
    page.reload()
    phone.wait_for_text(f"waits for {sleeper.host.name}")
    look(phone, "offline")


def test_unreadable_picture_is_refused_by_name_before_its_upload(phone):
    phone.page.get_by_role("link", name="Try it", exact=True).click()
    phone.page.route("**/media-datasets/formats", lambda route: route.fulfill(json={}))
    uploads = []
    phone.page.on("request", lambda request: uploads.append(request.method == "POST"))
    phone.page.get_by_label("Choose pictures").set_input_files(HEIC)
    phone.wait_for_text("Neither this browser nor the device can read IMG_7.HEIC")
    assert not any(uploads)


CONVERT = """async (medium) => {
    const { makeReadable } = await import("/js/media-conversion.js");
    const { renderRecorder } = await import("/js/clip-recorder.js");
    const file = await new Promise((resolve) => {
        if (medium === "image") {
            const canvas = Object.assign(document.createElement("canvas"), { width: 4096, height: 64 });
            return canvas.toBlob((blob) => resolve(new File([blob], "photo.other")));
        }
        const [button] = renderRecorder(([clip]) => resolve(clip));
        const stop = () => button.textContent.startsWith("Stop") && setTimeout(() => button.click(), 500);
        new MutationObserver(stop).observe(button, { childList: true });
        button.click();
    });
    const bytes = new Uint8Array(await (await makeReadable(file, medium)).arrayBuffer());
    return btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));
}"""


def test_browser_converts_a_recording_to_wav_and_a_picture_to_jpeg(phone):
    picture = Image.open(io.BytesIO(base64.b64decode(phone.page.evaluate(CONVERT, "image"))))
    assert (picture.format, picture.size) == ("JPEG", (2048, 32))
    with wave.open(io.BytesIO(base64.b64decode(phone.page.evaluate(CONVERT, "sound")))) as clip:
        assert (clip.getframerate(), clip.getsampwidth()) == (48_000, 2)
        assert clip.getnframes() > 0


REDUCE = """async ([name, encoded, medium]) => {
    const { makeReadable } = await import("/js/media-conversion.js");
    const bytes = Uint8Array.from(atob(encoded), (character) => character.charCodeAt(0));
    const file = await makeReadable(new File([bytes], name), medium);
    return medium === "image" ? (await createImageBitmap(file)).width : file.size;
}"""


def test_browser_reduces_a_huge_picture_and_a_long_recording(phone):
    def reduce(name, buffer, medium):
        encoded = base64.b64encode(buffer.getvalue()).decode()
        return phone.page.evaluate(REDUCE, [name, encoded, medium])

    picture = io.BytesIO()
    Image.new("L", (16_320, 12_240), 90).save(picture, "JPEG")
    assert reduce("photo.jpg", picture, "image") == 2048
    memo = io.BytesIO()
    with wave.open(memo, "wb") as clip:
        clip.setparams((2, 1, 8000, 0, "NONE", ""))
        clip.writeframes(bytes(200 * 8000 * 2))
    assert reduce("memo", memo, "sound") == 44 + 60 * 48_000 * 4


# A headless browser calls every tab visible.
SET_HIDDEN = """(value) => {
    Object.defineProperty(document, "hidden", { value, configurable: true });
    document.dispatchEvent(new Event("visibilitychange"));
}"""


def test_hidden_tab_gives_up_its_event_stream_until_it_returns(phone):
    page = phone.page
    with page.expect_event("requestfailed", lambda request: "/events" in request.url):
        page.evaluate(SET_HIDDEN, True)
    with page.expect_response("**/events?*"), page.expect_response("**/status"):
        page.evaluate(SET_HIDDEN, False)


def test_new_link_logs_in_an_open_tab(group, phone):
    link = group[0].chinwag("open", "--phone", "--json").json["url"]
    with phone.page.expect_response("**/session") as login:
        phone.page.evaluate("link => { location.href = link }", link)
    assert login.value.ok


def test_status_says_that_access_is_on(group, phone):
    assert "access from phones is on" in group[0].chinwag("status").out
