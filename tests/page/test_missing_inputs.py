"""The page as an outlet, against the faults of `tests/outlets/faults.py`."""

import json
import re

import pytest

from tests.outlets.device import run_device
from tests.outlets.faults import FAULTS, FILE_FAULTS, INPUTS, Reading, judge
from tests.outlets.readers import cut_log, read_table

from .browsers import audit_page

IMPOSSIBLE = {
    ("upload", "missing-file"): "A browser uploads only files that exist.",
    ("upload", "silence"): "Each row of a file is answered for its own time.",
    ("form", "renamed-column"): "The fields have the task's names.",
}


@pytest.fixture(scope="module")
def device(tmp_path_factory):
    with run_device(tmp_path_factory.mktemp("outlets")) as running:
        yield running


@pytest.fixture(scope="module")
def window(device, windows):
    window = windows()
    window.expect("/predict/")  # The browser logs each refused upload.
    window.page.goto(json.loads(device.type_in("open", "--json").out)["url"])
    window.page.evaluate("location.hash = '#/try/newest'")
    window.wait_for_text("Predict a whole file")
    yield window
    window.page.close()


def fill_in_form(window, pump):
    """Type the row's numbers. A field for numbers takes no text, so it stays empty instead."""
    page = window.page
    for name in INPUTS:
        cell = pump.sent[name] or ""
        with page.expect_response(re.compile("/predict/")), page.expect_response("**/status"):
            page.locator(f"#f-{name}").fill(cell if cell[:1].isdigit() else "")
    answer = page.locator(".answer[aria-busy=false]")
    heading = answer.locator("h1").inner_text()
    [number] = [None] if "No prediction" in heading else re.findall(r"\d[\d.]*", heading)
    return judge(pump, number, answer.locator(".trouble").all_inner_texts())


def upload_log(window, pump):
    page = window.page
    downloads = []
    page.once("download", lambda download: downloads.append(download))
    upload = {"name": "new.csv", "mimeType": "text/csv", "buffer": b"".join(cut_log(pump))}
    status = page.locator("section:has(input[type=file]) [role=status]").first
    status.evaluate("element => element.replaceChildren()")
    page.locator("input[type=file]").set_input_files(upload)
    status.locator(".trouble, p:text('Predicted')").first.wait_for()
    if status.locator(".trouble").count():
        return Reading(None, status.inner_text())
    while not downloads:
        page.wait_for_timeout(20)
    return read_table(pump, downloads[0].path().read_text(), status.inner_text())


READERS = {"form": fill_in_form, "upload": upload_log}


@pytest.mark.parametrize("fault", FAULTS)
def test_answers_are_honest_and_return(device, window, fault):
    FAULTS[fault](device.pump)
    for outlet, read in READERS.items():
        if (outlet, fault) not in IMPOSSIBLE:
            reading = read(window, device.pump)
            needs_no_file = outlet == "form" and fault in FILE_FAULTS
            assert reading.is_sound if needs_no_file else reading.is_honest, outlet
    device.pump.recover()
    for outlet, read in READERS.items():
        assert read(window, device.pump).is_sound, outlet


def test_form_names_the_imputed_inputs(device, window):
    FAULTS["one-dead-sensor"](device.pump)
    [note] = fill_in_form(window, device.pump).problem
    assert "temp" in note
    assert "rpm" not in note
    assert audit_page(window.page, "imputed") == []
    device.pump.recover()
