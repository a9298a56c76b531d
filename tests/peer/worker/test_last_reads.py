"""Logs that are rotated, truncated and locked, as the trainer's jobs read them."""

import gzip

import numpy as np
import pytest

from peer.core.release_rule.jobs import DeleteCopies
from peer.core.studies.jobs import ReadStudyRows, RegisterStudyFile, StudyFile
from peer.learning.errors import DataError
from peer.worker.dataset_snapshots import get_store
from peer.worker.jobs import JobRunner
from peer.worker.last_reads import get_last_reads
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target, Thresholds
from protocol.signed_envelopes import sign_card
from protocol.studies.queries import StudyColumn
from protocol.studies.study_definition import StudyCard
from scenarios.sim.simulator import make_member_identity

from .job_builders import build_comparison, build_open_job

HEADER = "flow,outside,power\n"
LINES = [
    f"{a:.3f},{b:.3f},{3 * a - b:.3f}\n" for a, b in np.random.default_rng(0).normal(size=(200, 2))
]
TASK = b"t" * 32
OTHER_TASK = b"o" * 32


class Device:
    def __init__(self, folder):
        self.home = folder / "home"
        self.home.mkdir()
        self.log = folder / "meter.csv"
        self.log.write_text(HEADER + "".join(LINES[:100]))
        self.restart()

    def restart(self):
        get_store.cache_clear()
        get_last_reads.cache_clear()
        self.runner = JobRunner(str(self.home))

    def open(self, task=TASK, privacy="sums", **settings):
        identity = make_member_identity(0)
        options = {"privacy": "sums", "updates": "batched"} if privacy == "sums" else {}
        columns = (Column("flow", False), Column("outside", False))
        header = {
            "name": "power",
            "network": identity.network,
            "author": identity.peer,
            "created": 1,
        }
        card = draft_task(
            columns, Target("power", ()), "ridge", thresholds=Thresholds(20, 3), **header, **options
        )
        defaults = {"source": str(self.log), "map": {}, "test": None, "holdout": 0.0, "seed": 1}
        signed = sign_card("task", card.encode(), identity.key)
        return self.runner.run(build_open_job(signed, **defaults | settings), task, {})[1]

    def read_study(self, *, is_first=False):
        columns = (StudyColumn("flow", True), StudyColumn("power", True))
        card = StudyCard(bytes(32), bytes(32), bytes(16), "s", "", columns, 3, 10, 1, False)
        file = StudyFile(str(self.log), {})
        job = ReadStudyRows(card.encode(), file)
        if is_first:
            job = RegisterStudyFile(card.encode(), TASK, file)
        return self.runner.run(job, TASK, {})[1]


@pytest.fixture
def device(tmp_path):
    return Device(tmp_path)


@pytest.mark.parametrize(
    ("content", "says"),
    [
        (HEADER + "".join(LINES[100:103]), "has shrunk to 3 usable rows"),
        ("".join(LINES[100:105]), "has shrunk to 5 usable rows"),
        (HEADER, "no rows"),
        ("", "is empty"),
        ("1,2\n" * 50, "its earlier header had 3"),
        (None, "There is no file"),
    ],
    ids=["short", "short and headerless", "header only", "empty", "other width", "missing"],
)
def test_unusable_log_is_replaced_by_its_last_rows_even_after_a_restart(device, content, says):
    before = device.open()
    device.log.unlink()
    if content is not None:
        device.log.write_text(content)
    for _ in range(2):
        opened = device.open()
        assert (opened.view, opened.train_rows, opened.origin) == (
            before.view,
            100,
            before.origin,
        )
        assert says in opened.file_problem
        assert len(list(device.home.glob("snapshots/*/*.csv"))) == 1
        device.restart()

    device.log.write_text(HEADER + "".join(LINES[100:130]))
    opened = device.open()
    assert opened.train_rows == 30
    assert opened.file_problem is None


def test_last_rows_survive_the_comparison_of_another_task_after_a_restart(device):
    view = device.open().view
    device.open(OTHER_TASK)
    device.log.write_text(HEADER)
    device.restart()
    job = build_comparison(device.open(OTHER_TASK).view, [TASK, OTHER_TASK], [])
    device.runner.run(job, OTHER_TASK, {})
    assert device.open().view == view


@pytest.mark.parametrize(
    "choice", [{"is_trial": True}, {"map": {"flow": "outside", "outside": "flow"}}]
)
def test_earlier_rows_never_replace_a_file_that_the_owner_chooses(device, choice):
    device.open()
    device.log.write_text(HEADER + "".join(LINES[:3]))
    assert device.open(**choice).train_rows == 3
    assert device.open().train_rows == 3


def test_problem_of_the_file_is_reported_if_there_is_no_copy(device):
    device.open()
    device.open(OTHER_TASK, privacy="open")
    device.runner.run(DeleteCopies([TASK]), TASK, {})
    device.log.write_text(HEADER + "".join(LINES[:3]))
    for task, privacy in ((TASK, "sums"), (OTHER_TASK, "open")):
        with pytest.raises(DataError, match="has shrunk to 3 usable rows, and 20 are needed"):
            device.open(task, privacy)


def test_truncated_log_is_read_with_the_accepted_header(device):
    device.open()
    device.log.write_text("".join(LINES[100:140]))
    opened = device.open()
    assert opened.train_rows == 40
    assert (
        "meter.csv has no header, so its columns are named as before: flow, outside, power."
        in opened.notes
    )

    # The snapshot has no header either.
    device.log.unlink()
    device.restart()
    assert device.open().view == opened.view


def test_unknown_file_without_a_header_is_refused(device):
    device.log.write_text("".join(LINES[:40]))
    with pytest.raises(DataError, match="has no header"):
        device.open()


def test_pattern_keeps_rotated_files_until_the_last_header_is_gone(device):
    pattern = f"{device.log}*"
    device.open(source=pattern)
    oldest = device.log.with_name("meter.csv.2.gz")
    oldest.write_bytes(gzip.compress(device.log.read_bytes()))
    device.log.with_name("meter.csv.1").write_text("".join(LINES[100:150]))
    device.log.write_text("".join(LINES[150:155]))
    assert device.open(source=pattern).train_rows == 155
    oldest.unlink()
    assert device.open(source=pattern).train_rows == 55


def test_study_waits_for_a_short_log_and_reads_a_headerless_one(device):
    first = device.read_study(is_first=True)
    device.log.write_text("".join(LINES[100:103]))
    with pytest.raises(DataError, match="has shrunk to 3 usable rows"):
        device.read_study()
    device.log.write_text("".join(LINES[100:140]))
    view = device.read_study().view
    assert (first.rows, len(get_store(str(device.home / "snapshots")).views[view].cells)) == (
        100,
        40,
    )
