"""Tests of per-site studies, and of questions that a refresh overtakes, between real cores on the
simulated network.
"""

from types import SimpleNamespace

import numpy as np
import pytest

from peer.analytics.queries.category_discovery import read_schema
from peer.analytics.queries.query_builder import build_question
from peer.analytics.queries.request_schemas import QuestionRequest
from peer.core.events import Approve
from peer.core.studies.coordinator import Studies
from peer.learning.encoded_dataset import Rows
from peer.operations.descriptions.study_reports import StudyReporter
from scenarios.upkeep.secagg_test_network import Consortium
from tests.peer.core.studies.test_coordinator import MEAN, assert_pooled_mean, report, start_study
from tests.soak.studies import SimulatedStudy

pytestmark = pytest.mark.slow_file


def describe(study, number):
    analyst = study.analyst
    return (
        StudyReporter(analyst.node.extensions.get(Studies), study.id, analyst.now())
        .describe_question(number)
        .to_dict()
    )


def list_approval_requests(world):
    return [number for _, number, kind, _ in world.events if kind == "approval.requested"]


def approve(study, device):
    device.feed(Approve(study.id))
    study.world.run(1.0)


def test_two_sites_get_the_pooled_answer():
    world, study = start_study(2, updates="per-site")
    answer = study.wait(study.ask(**MEAN))
    assert_pooled_mean(answer, world.devices)
    assert "applies to each site's own rows" in answer.notes[-1]


@pytest.mark.slow
def test_absent_site_is_left_out_only_on_request_and_is_named():
    world, study = start_study(4, updates="per-site")
    world.devices[3].power_off(is_silent=False)
    waiting = study.ask(**MEAN)
    assert study.wait(waiting, 3.0) is None
    assert describe(study, waiting)["why"].endswith("With --partial, it goes on without waiting.")
    study.command(study.analyst, "cancel", number=waiting)

    partial = study.ask(**MEAN, partial=True)
    assert_pooled_mean(study.wait(partial), world.devices[:3])
    described = describe(study, partial)
    assert (described["devices"], described["absent"], described["snapshot"]["number"]) == (
        ["a", "b", "c"],
        ["d"],
        1,
    )
    assert described["display"]["footnotes"][-1].startswith(
        "Sites: a, b, c. Not included: d. The rows are those of the start"
    )

    world.wake(world.devices[3])
    world.run(7.0)
    assert_pooled_mean(study.wait(study.ask(**MEAN, partial=True)), world.devices)


@pytest.mark.slow
def test_sites_join_and_leave_without_any_approval():
    world, study = start_study(4, accepted=slice(3), updates="per-site")
    study.accept(world.devices[3:])
    assert study.wait(study.start()).devices == 4
    study.command(world.devices[1], "leave")
    world.run(1.0)
    assert study.wait(study.start()).devices == 3
    assert_pooled_mean(study.wait(study.ask(**MEAN)), [world.devices[k] for k in (0, 2, 3)])
    assert list_approval_requests(world) == []


def test_refresh_goes_on_without_an_offline_site_on_request():
    world, study = start_study(3, updates="per-site")
    world.devices[2].power_off(is_silent=False)
    assert study.wait(study.start(), 3.0) is None
    assert study.wait(study.start(is_partial=True)).devices == 2
    assert_pooled_mean(study.wait(study.ask(**MEAN)), world.devices[:2])


@pytest.mark.slow
def test_question_asked_during_a_refresh_uses_the_new_categories():
    world = Consortium(4)
    for device in world.devices:
        world.set_rows(
            device,
            Rows(
                np.column_stack(
                    [np.full(len(device.rows), device.number / 4), device.rows.X[:, 1]]
                ),
                device.rows.y,
            ),
        )
    study = SimulatedStudy(world, updates="per-site", categories={"v": ["0"], "y": ["0"]})
    study.accept(world.devices[:3])
    schema = read_schema(study.card.columns, study.wait(study.start()))
    study.accept(world.devices[3:])
    question = build_question(
        study.id, study.card, schema, QuestionRequest(kind="count", columns=["u"]), ()
    )
    refresh = study.start()
    world.queue.run(world.queue.now + 5, lambda: study.get_member(study.analyst).is_running)
    study.command(study.analyst, "ask", question=question)
    world.run(15.0)
    described = describe(study, refresh + 1)
    assert [row[0] for row in described["answer"]["table"]] == ["0", "0.25", "0.5", "0.75"]
    assert (described["answer"]["missing"], described["snapshot"]["number"]) == ({}, refresh)


@pytest.mark.slow
@pytest.mark.parametrize("is_cancelled", [False, True])
def test_question_waits_for_an_earlier_refresh_and_names_the_site_that_holds_it_up(is_cancelled):
    world, study = start_study(3, updates="per-site")
    before = [SimpleNamespace(rows=device.rows) for device in world.devices]
    answered = study.ask(**MEAN, partial=True)
    study.wait(answered)
    world.edit(world.devices[1], add=30)
    world.devices[2].power_off(is_silent=False)
    refresh = study.start()
    number = study.ask(**MEAN, partial=True)
    assert number == refresh + 1
    assert study.wait(number, 8.0) is None
    described = describe(study, number)
    assert described["wait"]["devices"] == ["c"]
    assert described["why"].endswith(f"chinwag study cancel study {refresh}")
    if is_cancelled:
        study.command(study.analyst, "cancel", number=refresh)
        assert_pooled_mean(study.wait(number), before[:2])
    else:
        study.start(is_partial=True)
        assert_pooled_mean(study.wait(number), world.devices[:2])


@pytest.mark.slow
def test_refresh_keeps_the_earlier_rows_of_a_site_whose_correction_is_not_approved():
    world, study = start_study(3, updates="per-site")
    corrected = world.devices[2]
    earlier = SimpleNamespace(rows=corrected.rows)
    world.edit(world.devices[1], add=30)
    world.edit(corrected, add=1, remove=1)
    assert study.wait(study.start()).devices == 3
    number = study.ask(**MEAN)
    assert_pooled_mean(study.wait(number), [*world.devices[:2], earlier])
    described = describe(study, number)
    assert described["outdated"] == ["c"]
    assert "Earlier rows were used for c" in described["display"]["footnotes"][-1]
    assert list_approval_requests(world) == [2]
    assert report(study, corrected)["next"] == "chinwag approve study"

    approve(study, corrected)
    assert study.wait(study.start()).devices == 3
    number = study.ask(**MEAN)
    assert_pooled_mean(study.wait(number), world.devices)
    assert describe(study, number)["outdated"] == []


def start_after_a_task_and_a_correction(size):
    world = Consortium(max(size, 3))
    world.create_task(world.devices, "per-site")
    world.run(6.0)
    world.edit(world.devices[size - 1], add=1, remove=1)
    world.run(2.0)
    study = SimulatedStudy(world, updates="per-site")
    study.accept(world.devices[:size])
    return world, study, study.start()


@pytest.mark.slow
def test_study_goes_on_without_a_site_that_has_no_approved_rows():
    world, study, start = start_after_a_task_and_a_correction(3)
    assert study.wait(start).devices == 2
    number = study.ask(**MEAN)
    assert_pooled_mean(study.wait(number), world.devices[:2])
    described = describe(study, number)
    assert described["absent"] == ["c"]
    assert (
        "Not included: c, where a few new or changed rows" in described["display"]["footnotes"][-1]
    )
    assert report(study, study.analyst)["why"].startswith("The study went on without c")

    approve(study, world.devices[2])
    assert study.wait(study.start()).devices == 3


def test_two_site_study_names_the_approval_that_it_cannot_do_without():
    world, study, start = start_after_a_task_and_a_correction(2)
    assert study.wait(start, 3.0) is None
    assert describe(study, start)["next"] == "on b: chinwag approve study"
    approve(study, world.devices[1])
    assert study.wait(start).devices == 2


@pytest.mark.parametrize(("accepted_rows", "n_sites"), [(3, 3), (4, 2), (0, 2)])
def test_acceptance_covers_a_tiny_site_only_if_its_owner_knew_the_number_of_rows(
    accepted_rows, n_sites
):
    world = Consortium(3)
    world.edit(world.devices[2], remove=17)
    study = SimulatedStudy(world, updates="per-site")
    study.accept(world.devices[:2])
    study.accept(world.devices[2:], few_rows=accepted_rows)
    assert study.wait(study.start()).devices == n_sites


def test_acceptance_does_not_cover_a_later_change_at_a_tiny_site():
    world = Consortium(3)
    tiny = world.devices[2]
    world.edit(tiny, remove=17)
    study = SimulatedStudy(world, updates="per-site")
    study.accept(world.devices, few_rows=3)
    study.wait(study.start())
    world.edit(tiny, add=3, remove=3)
    refresh = study.start()
    study.wait(refresh)
    assert describe(study, refresh)["outdated"] == ["c"]


def test_member_is_told_how_to_go_on_without_a_revoked_analyst(monkeypatch):
    world = Consortium(3)
    study = SimulatedStudy(world, updates="per-site")
    study.accept(world.devices)
    study.wait(study.start())
    site = world.devices[1]
    membership = study.get_member(site).context.membership
    monkeypatch.setattr(
        type(membership), "is_barred", lambda self, peer: peer == study.analyst.peer
    )
    status = report(study, site)
    assert status["why"] == "Its analyst, a, was revoked, so it gets no further questions."
    assert status["next"].startswith("chinwag study plan study --from-log")
