"""Devices whose log is short or locked, among simulated devices that run the real core."""

import msgspec
import pytest

from peer.core import events as ev
from peer.core.jobs import JobFailed, RowsOpened
from peer.core.studies.coordinator import Studies
from peer.core.studies.jobs import ReadStudyRows
from peer.operations.descriptions.study_reports import StudyReporter
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target, Thresholds
from protocol.signed_envelopes import card_id, sign_card
from scenarios.upkeep.logger_fleet import LoggerFleet, LogTrainer
from scenarios.upkeep.secagg_test_network import Consortium
from scenarios.upkeep.unattended_fleet import TREES
from tests.soak.studies import SimulatedStudy

pytestmark = pytest.mark.slow


def start(size, updates, **fields):
    fleet = LoggerFleet(size, 0, seed=0)
    task = fleet.create_task(fleet.loggers, updates, wait_for_absent=3600, **fields)
    fleet.run(6)
    return fleet, task


def append(fleet, *loggers):
    for logger in loggers:
        fleet.append(logger, 10)
    fleet.run(20)


@pytest.mark.parametrize("updates", ["batched", "immediate"])
def test_rotated_log_keeps_its_device_and_the_sleeper_in_the_model(updates):
    fleet, task = start(5, updates)
    *others, rotated, sleeper = fleet.loggers
    sleeper.power_off(is_silent=False)
    fleet.rotate(rotated)
    append(fleet, *others)
    status = others[0].get_status(task)
    assert (status["peers"], status["rows_total"], status["approval"]) == (5, 130, None)
    assert status["unreadable"] == ["logger-3"]
    assert (
        status["warning"]
        == "The data file on logger-3 is short or unreadable, or its newest rows are left out, so no new rows come from there."
    )
    assert rotated.get_status(task)["why"].startswith(
        "log.csv has shrunk to 1 usable rows, and 5 are needed. This device keeps"
    )

    append(fleet, rotated, *others)
    status = others[0].get_status(task)
    assert (status["rows_total"], status["unreadable"], status["warning"]) == (151, [], None)


def leave_out_newest_rows(logger):
    """Make a logger's trainer report that its newest rows are left out, and return its method."""
    run_job = logger.trainer.run

    def run(job, now):
        event = run_job(job, now)
        if not isinstance(event.result, RowsOpened):
            return event
        result = msgspec.structs.replace(event.result, lacks_newest_rows=True)
        return job.answer(result, event.arrays)

    logger.trainer.run = run
    return run_job


def test_device_whose_newest_rows_are_left_out_is_named_and_goes_on():
    fleet, task = start(4, "immediate")
    author, *_, faulty = fleet.loggers
    run_job = leave_out_newest_rows(faulty)
    append(fleet, *fleet.loggers)
    status = author.get_status(task)
    assert (status["peers"], status["rows_total"], status["unreadable"]) == (4, 120, ["logger-3"])
    assert "logger-3" in status["warning"]
    own = faulty.get_status(task)
    assert (own["state"], own["unreadable"]) == (status["state"], ["logger-3"])

    faulty.trainer.run = run_job
    append(fleet, faulty)
    status = author.get_status(task)
    assert (status["unreadable"], status["warning"]) == ([], None)


@pytest.mark.parametrize(("epsilon", "is_announced"), [(None, True), (1.0, False)])
def test_rows_that_are_left_out_stay_secret_in_a_task_with_noise(epsilon, is_announced):
    fleet = LoggerFleet(3, 0, seed=0)
    author, _, faulty = fleet.loggers
    for logger in fleet.loggers:  # A task with noise keeps no earlier reads.
        logger.trainer.run = super(LogTrainer, logger.trainer).run
    leave_out_newest_rows(faulty)
    header = {"network": author.identity.network, "author": author.peer}
    columns = (Column("u", False, low=-9.0, high=9.0), Column("v", False, low=-9.0, high=9.0))
    target = Target("y", (), low=-9.0, high=9.0)
    options = {
        "privacy": "sums",
        "updates": "batched",
        "epsilon": epsilon,
        "thresholds": Thresholds(1, 3),
    }
    card = draft_task(columns, target, "ridge", created=int(author.now()), **options, **header)
    signed = sign_card("task", card.encode(), author.identity.key)
    task = card_id(signed)
    fleet.tasks[task] = card
    for logger in fleet.loggers:
        logger.accept(signed, task)
    fleet.run(20)
    assert faulty.get_status(task)["rows"] > 0
    assert author.get_status(task)["unreadable"] == ["logger-2"] * is_announced


def test_trees_do_not_wait_for_a_locked_log():
    fleet, task = start(4, "per-site", model="boosted-regressor", settings=TREES)
    *others, locked = fleet.loggers
    fleet.set_locked(locked, is_locked=True)
    fleet.set_locked(locked, is_locked=True)
    append(fleet, others[0])
    status = others[0].get_status(task)
    assert (status["peers"], status["rows_total"], status["blocked"], status["unreadable"]) == (
        4,
        90,
        None,
        ["logger-3"],
    )
    assert [kind for _, _, kind, _ in fleet.events].count("task.failed") == 1


def test_device_without_a_copy_is_named_as_missing():
    fleet, task = start(4, "immediate")
    *others, locked = fleet.loggers
    locked.feed(ev.DeleteSnapshots(task))
    fleet.run(1)
    fleet.set_locked(locked, is_locked=True)
    append(fleet, *others)
    status = others[0].get_status(task)
    assert (status["peers"], status["coverage"]["missing"]) == (3, ["logger-3"])
    assert locked.get_status(task)["state"] == "failed"


@pytest.mark.parametrize("stores_statistics", [None, True])
def test_open_task_keeps_the_statistics_of_a_device_that_restarts_with_a_locked_log(
    stores_statistics,
):
    fleet = LoggerFleet(4, 0, seed=0)
    author, *_, locked = fleet.loggers
    header = {
        "name": "open",
        "network": author.identity.network,
        "author": author.peer,
        "created": int(author.now()),
    }
    columns = (Column("u", False), Column("v", False))
    card = draft_task(
        columns,
        Target("y", ()),
        "ridge",
        privacy="open",
        stores_statistics=stores_statistics,
        **header,
    )
    signed = sign_card("task", card.encode(), author.identity.key)
    task = card_id(signed)
    fleet.tasks[task] = card
    for logger in fleet.loggers:
        logger.accept(signed, task)
    fleet.run(20)
    rows_before = author.get_status(task)["rows_total"]

    locked.power_off(is_silent=False)
    run_job = locked.trainer.run
    locked.trainer.run = lambda job, now: job.answer(JobFailed("locked"))
    fleet.wake(locked)
    fleet.run(60)
    append(fleet, author)
    status = author.get_status(task)
    assert (status["peers"], status["unreadable"]) == (4, ["logger-3"])
    assert status["rows_total"] == pytest.approx(rows_before + 10)

    locked.trainer.run = run_job
    append(fleet, locked)
    status = author.get_status(task)
    assert (status["peers"], status["unreadable"]) == (4, [])
    assert status["rows_total"] == pytest.approx(rows_before + 20)


def describe_study(study, device):
    return (
        StudyReporter(device.node.extensions.get(Studies), study.id, device.now())
        .describe()
        .to_dict()
    )


def lock_study_file(site):
    """Make every read of a study's file fail, and return the trainer's original function."""
    run_job = site.trainer.run

    def run_with_locked_file(job, now):
        if isinstance(job.job, ReadStudyRows):
            return job.answer(JobFailed("locked"))
        return run_job(job, now)

    site.trainer.run = run_with_locked_file
    return run_job


@pytest.mark.parametrize("terms", [{}, {"max_sites": 64}], ids=["connections", "circuits"])
def test_refresh_of_a_study_names_a_site_on_every_device_until_its_file_can_be_read_again(terms):
    world = Consortium(3)
    study = SimulatedStudy(world, updates="per-site", **terms)
    study.accept(world.devices)
    study.wait(study.start())
    analyst, other, site = world.devices
    run_job = lock_study_file(site)
    world.edit(site, add=30)
    refresh = study.start()
    assert study.wait(refresh, 40) is None
    assert [describe_study(study, device)["unreadable"] for device in world.devices] == [["c"]] * 3
    for device in (analyst, other):
        status = describe_study(study, device)
        assert status["why"].startswith("The data file on c is short or cannot be read")
        assert ("--partial" in status["why"]) == (device is analyst)
        assert status["next"] == "on c: chinwag study status study"
    assert describe_study(study, site)["why"] == "locked"

    site.trainer.run = run_job
    assert study.wait(refresh, 60).kind == "discover"
    assert study.wait(study.ask(kind="mean", columns=["u"])).table[0][1] == 90
    assert [describe_study(study, device)["unreadable"] for device in world.devices] == [[]] * 3
