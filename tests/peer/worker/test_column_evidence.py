"""Tests of the local evidence that a text column of many values is worth keeping."""

from itertools import product

import numpy as np
import pandas as pd
import pytest

from peer.tabular.profiling.column_inference import infer_definitions
from peer.tabular.profiling.dataset_profile import profile_source
from peer.worker.column_evidence import find_telling_columns

pytestmark = pytest.mark.slow

WORDS = ["".join(letters) for letters in product("bdfgklmnprst", "aeiou", ("ra", "lo"))]


def make_pumps(n_values=45, effect=60.0):
    rng = np.random.default_rng(0)
    codes = np.where(rng.random(900) < 0.15, 0, rng.permutation(900) % n_values)
    flow = rng.uniform(10, 50, 900).round(1)
    power = rng.normal(300, effect, n_values)[codes] + 2 * flow + rng.normal(0, 8, 900)
    colours = rng.choice(WORDS[:40], 900)
    columns = {"flow": flow, "series": np.array(WORDS)[codes], "colour": colours, "y": power}
    return pd.DataFrame(columns)


@pytest.fixture
def find(tmp_path):
    def find_names(frame, leave_out=(), define=(), mapping=None):
        path = str(tmp_path / "pumps.csv")
        frame.to_csv(path, index=False)
        definitions = infer_definitions(path, define, [])
        profile = profile_source(path, "y", definitions=definitions)
        found = find_telling_columns(profile, mapping or {}, leave_out, definitions)
        return [column.name for column in found]

    return find_names


@pytest.mark.parametrize("has_classes", [False, True])
@pytest.mark.parametrize(("effect", "expected"), [(60.0, ["series"]), (0.0, [])])
def test_only_a_column_that_explains_the_target_is_telling(find, effect, expected, has_classes):
    pumps = make_pumps(effect=effect)
    if has_classes:
        pumps["y"] = pd.qcut(pumps.y, 3, labels=["low", "mid", "high"])
    assert find(pumps) == expected


def test_column_is_found_in_sorted_incomplete_and_bare_files(find):
    pumps = make_pumps()
    assert find(pumps.sort_values("series")) == ["series"]
    assert find(pumps.mask(np.random.default_rng(1).random(pumps.shape) < 0.1)) == ["series"]
    assert find(pumps[["series", "y"]]) == ["series"]
    assert find(pumps, define=["double = 2 * flow"]) == ["series"]
    assert find(pumps, mapping={"flow: unit": "kg"}) == ["series"]


def test_column_that_other_features_replace_is_not_telling(find):
    pumps = make_pumps()
    assert find(pumps.assign(rating=pumps.groupby("series").y.transform("mean"))) == []


@pytest.mark.parametrize(("n_values", "expected"), [(63, ["series"]), (64, [])])
def test_candidate_has_at_most_63_frequent_values(find, n_values, expected):
    assert find(make_pumps(n_values)) == expected


def test_dropped_columns_people_subjects_and_logs_are_skipped(find):
    pumps = make_pumps()
    assert find(pumps, leave_out=["series"]) == []
    assert find(pumps.rename(columns={"series": "surname"})) == []
    numbers = pumps.series.map({word: f"P{k:03}" for k, word in enumerate(WORDS)})
    assert find(pumps.assign(series=numbers)[numbers != "P000"]) == []
    assert find(pumps.assign(time=pd.date_range("2026-01-01", periods=900, freq="h"))) == []
