"""A study whose members do not all advertise the capability for revision 2."""

from peer.core.studies import question_revisions
from scenarios.sim.secagg_test_network import Consortium
from scenarios.sim.studies import SimulatedStudy


def test_late_member_of_an_earlier_release_gets_a_log_that_it_can_read(monkeypatch):
    world = Consortium(4)
    late = world.devices[3]
    monkeypatch.setattr(question_revisions, "is_upgraded", lambda link: link.peer != late.peer)
    study = SimulatedStudy(world)
    study.accept(world.devices[:3])
    study.wait(study.start())
    number = study.ask(kind="mean", columns=["u / 10"])
    assert study.wait(number).devices == 3

    study.accept([late])
    assert "not in the cohort" in study.wait(number, device=late)
    assert study.get_member(late).log.questions[number].revision is None
    assert study.get_member(study.analyst).log.record.upgraded == {device.peer for device in world.devices[1:3]}
