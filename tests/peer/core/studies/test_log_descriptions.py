"""What a study's log and status tell a late site, and an analyst whose question or refresh is held
up.
"""

import pytest

from peer.core.studies.coordinator import Studies
from peer.learning.encoded_dataset import Rows
from peer.operations.descriptions.study_reports import StudyReporter
from tests.peer.core.studies.test_coordinator import MEAN, start_study

pytestmark = pytest.mark.slow_file


def make_reporter(study, device, *arguments):
    return StudyReporter(device.node.extensions.get(Studies), study.id, device.now(), *arguments)


def test_late_site_sees_earlier_questions_as_asked_before_it_joined():
    world, study = start_study(4, accepted=slice(3), updates="per-site")
    number = study.ask(**MEAN)
    study.wait(number)
    study.accept(world.devices[3:])
    study.wait(number, device=world.devices[3])
    entry = make_reporter(study, world.devices[3]).describe_question(number).to_dict()
    assert (entry["state"], entry["at"], entry["devices"]) == ("missed", None, ["a", "b", "c"])
    assert "before this device joined" in entry["error"]


def test_status_says_that_a_correction_is_still_waiting():
    world, study = start_study(3, updates="per-site")
    rows = world.devices[2].rows
    corrected = rows.X.copy()
    corrected[0, 0] += 0.125
    world.set_rows(world.devices[2], Rows(corrected, rows.y))
    assert study.wait(study.start()).devices == 3
    status = make_reporter(study, study.analyst).describe().to_dict()
    assert status["why"].startswith("A change on c is still waiting")
    assert "on c: chinwag approve" in status["next"]


def test_broker_outage_is_not_blamed_on_the_other_sites():
    world, study = start_study(3, updates="per-site")
    world.devices[2].power_off(is_silent=False)
    number = study.ask(**MEAN)
    study.wait(number, 3.0)
    relay = {
        "url": "wss://broker.example:443/mqtt",
        "is_connected": False,
        "trouble": "the connection was refused",
    }
    entry = make_reporter(study, study.analyst, lambda: [relay]).describe_question(number).to_dict()
    assert entry["why"].startswith(
        "This device cannot reach the broker wss://broker.example:443/mqtt: the connection was refused."
    )
    assert entry["next"] == "chinwag relay"
    connected = (
        make_reporter(study, study.analyst, lambda: [relay | {"is_connected": True}])
        .describe_question(number)
        .to_dict()
    )
    assert "c (offline)" in connected["why"]
