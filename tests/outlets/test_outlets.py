"""Every outlet against every fault of the input, with the recovery from it.

An answer must be right, be withheld, or carry the problem where its reader sees it. The page and
vertical tasks meet the same faults in the two files named `test_missing_inputs.py`.
"""

import re

import pytest

from .device import run_device, until
from .faults import FAULTS, FILE_FAULTS, ROW_FAULTS
from .readers import READERS

pytestmark = pytest.mark.slow

IMPOSSIBLE = {
    ("predict-stream", "missing-file"): "A stream has no file.",
    ("predict-stream", "silence"): "A stream answers only the lines that arrive.",
    ("predict-file", "silence"): "Each row of a file is answered for its own time.",
}

UNAFFECTED = {
    "mqtt": {"other-sensor"},
    "mqtt-forecast": {"other-sensor"},
    "forecast": {"other-sensor"},
    "task-wait": set(ROW_FAULTS),
    **dict.fromkeys(
        ("load-model-numbers", "load-model-texts", "rest", "mqtt-listen"),
        FILE_FAULTS.keys() - {"renamed-column"},
    ),
}
"""The faults that must not cost an outlet its answer. Withholding all answers is honest too."""


@pytest.fixture(scope="module")
def device(tmp_path_factory):
    with run_device(tmp_path_factory.mktemp("outlets")) as running:
        yield running


def list_violations(device, fault):
    """Read every outlet after a fault, or after none, and return the readings that are not fine."""
    violations = {}
    for outlet, read in READERS.items():
        if (outlet, fault) in IMPOSSIBLE:
            continue
        reading = read(device)
        must_answer = fault is None or fault in UNAFFECTED.get(outlet, ())
        if not (reading.is_sound if must_answer else reading.is_honest):
            violations[outlet] = reading
    return violations


@pytest.mark.parametrize("fault", FAULTS)
def test_answers_are_honest_and_return(device, fault):
    FAULTS[fault](device.pump)
    during = list_violations(device, fault)
    device.pump.recover()
    assert (during, list_violations(device, None)) == ({}, {})


def test_restart_without_the_log_withdraws_what_the_broker_holds(device):
    device.stop()
    FAULTS["missing-file"](device.pump)
    device.start()
    until(lambda: device.read_retained("outlook")["answer"] is None)
    during = list_violations(device, "missing-file")
    device.pump.recover()
    assert (during, list_violations(device, None)) == ({}, {})


def test_wait_succeeds_without_a_source(device):
    config = device.home.path / "config.toml"
    settings = config.read_text()
    config.write_text(re.sub(r"(?m)^source = .*\n", "", settings))
    device.type_in("reload")
    assert "No data file" in device.type_in("task", "wait", "newest").err
    config.write_text(settings)
    device.type_in("reload")
    device.type_in("task", "wait", "newest")


def test_wait_succeeds_on_an_unusable_source_after_the_end(device):
    """This must stay the last test, because it ends the task."""
    FAULTS["renamed-column"](device.pump)
    assert device.run("task", "wait", "newest").code == 1
    device.type_in("task", "close", "newest", "--yes")
    assert device.run("task", "wait", "newest").code == 0
