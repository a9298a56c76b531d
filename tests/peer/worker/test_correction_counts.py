"""A correction is counted against the closest release, so that its request names the rows that it
really exposes.
"""

from dataclasses import replace

import numpy as np
import pytest

from peer.core.release_rule.exposure_text import count_exposed_rows, count_smallest_group
from peer.core.studies.jobs import ReadStudyRows, StudyFile
from peer.learning.secagg.table_cell_hashes import Cells
from peer.worker.dataset_snapshots import get_store
from peer.worker.release_rule.jobs import compare_rows
from peer.worker.release_rule.source_cells import read_source_rows
from peer.worker.studies import run_study_job
from protocol.studies.queries import StudyColumn
from protocol.studies.study_definition import StudyCard

from .job_builders import build_comparison

STUDY = b"s" * 32
TASK = b"t" * 32
COLUMNS = (StudyColumn("protein", True), StudyColumn("died", False))
CARD = StudyCard(bytes(32), bytes(32), bytes(16), "trial", "", COLUMNS, 5, 500, 1, False)
UNIT = {"protein: unit": "g/dL*10"}
OUTCOMES = ["y", "y", *["yes", "no"] * 39]


@pytest.fixture
def release(tmp_path):
    """A function that releases a table under the per-site policy, and returns the change that
    needed approval, if any.
    """
    releases = []
    proteins = np.random.default_rng(0).uniform(6, 8, len(OUTCOMES))

    def release(outcomes, mapping):
        path = tmp_path / "site.csv"
        path.write_text(
            "protein,died\n"
            + "".join(
                f"{protein:.5f},{died}\n" for protein, died in zip(proteins, outcomes, strict=True)
            )
        )
        job = ReadStudyRows(CARD.encode(), StudyFile(str(path), mapping))
        view = run_study_job(job, STUDY, {}, str(tmp_path))[1].view
        store = get_store(str(tmp_path / "snapshots"))
        report = compare_rows(
            store, build_comparison(view, [STUDY], releases, is_per_site=True)
        ).comparison
        change = report.site.change
        releases.append((view, b"", report.is_fresh, change is not None, len(releases)))
        return change

    release(OUTCOMES, {})
    return release


def test_released_change_of_unit_is_not_counted_again(release):
    assert release(OUTCOMES, UNIT) is None
    corrected = ["no", "no", *OUTCOMES[2:]]
    assert count_exposed_rows(release(corrected, UNIT)) == 2
    assert count_exposed_rows(release([*corrected[:-1], "yes"], UNIT)) == 1


def test_change_of_unit_does_not_hide_a_small_recoding(release):
    change = release(OUTCOMES, UNIT | {"died:y": "yes"})
    assert count_exposed_rows(change) == len(OUTCOMES)
    assert count_smallest_group(change) == 2


def open_training_rows(store, path, rows):
    """Write `rows` to `path`, and return the view of a task that holds out every fifth id."""

    def read(settings):
        is_held_out = rows[:, 0] % 5 == 0
        positions = np.flatnonzero(~is_held_out)
        held_out = np.flatnonzero(is_held_out)
        source = read_source_rows(settings["source"], {"protein"}, positions, held_out)
        cells = Cells.from_columns({"protein": rows[positions, 1]})
        return None, replace(cells, source=source)

    np.savetxt(path, rows, fmt=["%d", "%.5f"], delimiter=",", header="id,protein", comments="")
    return store.open(TASK, {"source": str(path)}, read)[1]


@pytest.mark.parametrize("is_removed", [True, False])
@pytest.mark.parametrize(("edited", "smallest_group"), [([1, 2], 2), ([0, 1], 1), (range(10), 8)])
def test_held_out_rows_do_not_enlarge_the_smallest_group(
    tmp_path, edited, smallest_group, is_removed
):
    store = get_store(str(tmp_path / "snapshots"))
    path = tmp_path / "site.csv"
    proteins = np.random.default_rng(0).uniform(6, 8, 80)
    rows = np.column_stack([np.arange(80), proteins])
    first = open_training_rows(store, path, rows)
    if is_removed:
        rows = np.delete(rows, edited, axis=0)
    else:
        rows[edited, 1] += 10
    second = open_training_rows(store, path, rows)

    job = build_comparison(second, [TASK], [(first, b"1", True, False, 0)])
    change = compare_rows(store, job).comparison.correctable[b"1"]

    assert count_exposed_rows(change) == len(edited)
    assert count_smallest_group(change) == smallest_group
