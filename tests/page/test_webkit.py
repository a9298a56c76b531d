"""A journey in Safari's engine, on two devices, whose open task shares a taught class at once."""

import shutil
from contextlib import closing

import pytest

from scenarios.testbed.devices import until

from .test_phone_journey import predict, share_colours
from .tiny_encoder import paint
from .webkit import WebKit


def test_two_devices_say_that_teaching_shares_at_once(devices, tmp_path):
    if shutil.which("WebKitWebDriver") is None:
        pytest.skip("WebKit is missing here (Debian's package webkit2gtk-driver)")
    first, second = share_colours(devices(2), tmp_path)
    *taught, unseen = paint(tmp_path / "new", "white", 6)
    with closing(WebKit(second.host, tmp_path)) as browser:
        browser.open(first.chinwag("open", "--phone", "--json").json["url"])
        browser.wait_for_text("Knows 3 classes,")
        browser.tap("Try it")
        for photo in taught:
            browser.enter("file", photo)
        browser.wait_for_text("5 pictures so far")
        browser.wait_for_text("Teaching shares at once.")
        browser.enter("teach-class-name", "white")
        browser.tap("Teach the ticked pictures")
        browser.tap("Add the class")
        browser.wait_for_text(f"Shared with {second.host.name}.")
    until(lambda: predict(second, unseen) == "white", second.read_log_tail)
