"""Browser test from `chinwag open --phone` to another device that knows the taught class."""

import base64
import io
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
    folder = tmp_path_factory.mktemp("colours")
    three = devices(3)
    provision_network(three, period_s=0.2)
    for device, colours in zip(three, OWN_CLASSES, strict=True):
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

    first, *others = three
    until(lambda: len(first.read_events("peer.connected")) >= 2, first.read_log_tail)
    take_part(first, "new")
    with ThreadPoolExecutor() as pool:
        list(pool.map(accept, others))
    return three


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


def predict(device, photo):
    *_, line = device.chinwag("predict", str(photo), "--task", "colours").out.splitlines()
    return line.split(",")[1]


def test_class_taught_on_a_phone_reaches_a_third_device_and_is_renamed(group, phone, tmp_path):
    page = phone.page
    third = group[2]
    *taught, unseen = paint(tmp_path / "new", "white", 6)
    phone.wait_for_text("Knows 3 classes. Alone, this device knows 2.")
    page.get_by_role("link", name="Try it, or teach it").click()
    page.get_by_label("Choose pictures").set_input_files(taught)
    page.locator(".answer h1", has_text="None of these").wait_for()

    page.get_by_label("Name of the new class").fill("wite")
    tap(phone, "Teach the ticked pictures")
    tap(phone, "Add the class")
    phone.wait_for_text("of one class as one sum")
    tap(phone, "Share now")
    phone.wait_for_text("Share this now?")
    look(phone, "share")
    tap(phone, "Accept")
    phone.wait_for_text("The others now know wite")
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
