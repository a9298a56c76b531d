"""The situations of studies that `test_remedies.py` does not register."""

from peer.core import events as ev
from peer.core.studies.coordinator import Studies
from peer.operations.descriptions.study_reports import StudyReporter
from peer.status.waits import RemedyKind, WaitCause
from protocol.studies.study_definition import StudyCard
from scenarios.upkeep.secagg_test_network import (
    Consortium,
)
from tests.peer.core.secagg import test_absent_devices as fleet
from tests.peer.core.studies.test_coordinator import MEAN, start_study
from tests.peer.status.causes.situation_registry import (
    Situation,
    produces,
)
from tests.soak.studies import SimulatedStudy


def watch_newest_study(world, viewer, end):
    def read_status():
        studies = viewer.node.extensions.get(Studies)
        *_, newest = studies.members
        return StudyReporter(studies, newest, viewer.now()).describe().to_dict()

    return Situation(read_status, world.run, end)


def start_successor(world, **terms):
    study = SimulatedStudy(world, updates="per-site", **terms)
    study.accept(world.online)
    answer = study.wait(study.start(), 60)
    assert answer.devices == len(world.online)


@produces(WaitCause.ANALYST)
def accept_before_the_start():
    world = Consortium(3)
    study = SimulatedStudy(world)
    study.accept(world.devices)
    return watch_newest_study(world, world.devices[1], lambda wait: study.start())


@produces(WaitCause.ANALYST_REVOKED, RemedyKind.NEW_STUDY)
def revoke_analyst():
    world = Consortium(4)
    founder = world.devices[0]
    fleet.switch_off(world, founder)  # The first running device becomes the analyst.
    study = SimulatedStudy(world, updates="per-site")
    world.wake(founder)
    world.run()
    study.accept(world.devices)
    fleet.switch_off(world, study.analyst)
    founder.feed(ev.RevokePeer(study.analyst.peer))
    return watch_newest_study(world, founder, lambda wait: start_successor(world))


@produces(WaitCause.MANY_SITES, RemedyKind.NEW_STUDY)
def exceed_site_limit(monkeypatch):
    monkeypatch.setattr(StudyCard, "site_limit", property(lambda card: card.max_sites or 3))
    world = Consortium(4)
    study = SimulatedStudy(world, updates="per-site")
    study.accept(world.devices)

    def raise_limit(wait):
        _, limit = wait.action.command.split("--max-sites")
        start_successor(world, max_sites=int(limit))

    return watch_newest_study(world, study.analyst, raise_limit)


@produces(WaitCause.ATTEMPT_FAILED)
def lose_site_during_a_question():
    world, study = start_study(3)
    _, b, c = world.devices
    study.ask(**MEAN)
    member = study.get_member(b)
    world.queue.run(60, lambda: member.session is not None and not member.session.is_over)
    fleet.switch_off(world, c)
    return watch_newest_study(world, b, lambda wait: world.wake(c))
