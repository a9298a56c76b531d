"""The release rule for forecast tasks whose selections share series. Their sums can be subtracted
from each other.
"""

import numpy as np
import pandas as pd
import pytest

from peer.tabular.series.forecast_proposal import build_columns
from peer.worker.dataset_snapshots import SnapshotStore
from peer.worker.release_rule.jobs import _views_overlap
from peer.worker.release_rule.release_history import Release, ReleaseHistory
from peer.worker.release_rule.row_comparison import RowComparison
from peer.worker.task_snapshots import open_split
from protocol.cards.forecasts import Forecast
from protocol.cards.task_drafts import NO_TARGET, draft_task

pytestmark = pytest.mark.slow_file

MIN_ROWS = 20


class Box:
    """A device with 200 hourly readings of the sensors a, b and c. The first half of each sensor's
    readings is trained on.
    """

    def __init__(self, folder):
        values = np.random.default_rng(0).normal(20, 1, (200, 3)).round(4)
        self.log = pd.DataFrame(values, columns=list("abc"))
        self.log["time"] = pd.date_range("2026-01-01", periods=200, freq="h")
        self.folder = folder
        self.store = SnapshotStore()
        self.history = ReleaseHistory()

    def read(self, selection):
        text = self.log.to_csv(index=False)
        # The store takes the path for the id of the snapshot.
        path = self.folder / f"{hash(text)}.csv"
        path.write_text(text)
        task = draft_task(
            build_columns("time", selection), NO_TARGET, "forecast", forecast=Forecast(3600, 3)
        )
        _, view = open_split(self.store, selection.encode(), task, {"source": str(path)})
        self.store.copies.clear()
        return self.store.views[view]

    def release(self, *selections):
        for selection in selections:
            view = self.read(selection)
            self.history.record(
                Release(view.id, view.id.encode(), True, False, len(self.store.views)),
                view,
                MIN_ROWS,
            )

    def may_release(self, selection):
        comparison = RowComparison(
            self.store, self.history, self.read(selection), MIN_ROWS
        ).compare(is_per_site=False)
        return comparison.is_fresh or bool(comparison.unchanged)


@pytest.fixture
def box(tmp_path):
    return Box(tmp_path)


@pytest.mark.parametrize(
    ("earlier", "selection"),
    [
        (["b"], "b*"),
        (["b*"], "b"),
        (["a", "b"], "a | b"),
        (["a*", "b*"], "a | b"),
        (["a | b", "a"], "b"),
        (["a", "a | b"], "b"),
    ],
)
def test_edited_reading_cannot_be_isolated_by_another_selection(box, earlier, selection):
    box.release(*earlier)
    box.log.loc[50, "b"] += 0.5
    assert not box.may_release(selection)


@pytest.mark.parametrize(
    ("first", "second"), [("a | b", "*"), ("*", "a | b"), ("a", "a | c"), ("a | c", "a")]
)
@pytest.mark.parametrize(("n_readings", "is_allowed"), [(6, False), (60, True)])
def test_selections_may_differ_by_a_sensor_only_if_it_has_enough_rows(
    box, first, second, n_readings, is_allowed
):
    box.log.loc[n_readings:, "c"] = np.nan
    box.release(first)
    assert box.may_release(second) == is_allowed


@pytest.mark.parametrize(("n_readings", "is_allowed"), [(6, False), (60, True)])
def test_new_sensor_waits_until_it_has_enough_rows(box, n_readings, is_allowed):
    box.release("*")
    box.log["d"] = box.log["a"].tail(n_readings) + 5
    assert box.may_release("*") == is_allowed


def test_renamed_sensor_does_not_hide_an_edit(box):
    box.release("*")
    box.log = box.log.rename(columns={"a": "attic"})
    box.log.loc[50, "b"] += 0.5
    assert not box.may_release("*")


def test_readings_that_were_released_separately_hide_nothing_later(box):
    complete = box.log.copy()
    box.log.loc[198:, "a"] = np.nan
    box.log.loc[140:, "b"] = np.nan
    box.release("a", "b")
    box.log = complete
    assert box.may_release("a | b")
    box.release("a | b")
    # Subtracting the first sum of a and this sum of b would leave the one new row of a.
    assert not box.may_release("b")


@pytest.mark.parametrize(
    ("first", "second"),
    [("b", "b*"), ("b*", "b"), ("a", "b"), ("a*", "b*"), ("a | b", "c"), ("a | b", "c*")],
)
def test_same_or_separate_series_need_no_wait(box, first, second):
    box.release(first)
    assert box.may_release(second)


@pytest.mark.parametrize("selection", ["attic", "attic*"])
def test_series_is_recognized_in_another_file(box, selection):
    earlier = box.read("*")
    box.log = box.log.rename(columns={"a": "attic"})
    assert _views_overlap(box.read(selection), earlier, MIN_ROWS)
