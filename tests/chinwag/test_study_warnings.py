"""A study warns of a site on another scale and of rows lost to missing values, and discloses no
more than its policy allows.
"""

import numpy as np
import pandas as pd
import pytest

from chinwag import Study, StudyError
from peer.analytics.dataset_snapshots import infer_columns, read_study_rows
from peer.analytics.queries import scale_check
from peer.analytics.queries.query_builder import build_card
from peer.analytics.queries.request_schemas import StudyOptions
from peer.learning.errors import DataError
from peer.learning.stats.scale_comparison import find_distant_sites


@pytest.fixture
def sites():
    rng = np.random.default_rng(0)
    columns = {"albumin": (38, 4), "age": (60, 10), "score": (0, 1)}
    return {
        site: pd.DataFrame({name: rng.normal(*moments, 100) for name, moments in columns.items()})
        for site in ("north", "east", "west")
    }


CONFIRMED = {"albumin: scale": "same"}


def test_distant_site_is_named_wherever_the_column_is_read(sites, tmp_path):
    sites["east"]["albumin"] /= 10
    study = Study.local(sites, updates="per-site", mappings=dict.fromkeys(sites, CONFIRMED))
    result = study.glm("score ~ log(albumin) + age")
    (warning,) = result.answer.warnings
    assert "albumin" in warning
    assert "3.8 (SD 0.4) at east" in warning
    assert "north" not in warning
    assert warning in repr(result)
    assert study.count(where="albumin > 30").answer.warnings == [warning]
    assert study.mean("age").answer.warnings == []
    study.report(tmp_path / "report.html", rounded=True)
    assert warning in (tmp_path / "report.html").read_text("utf-8")


def test_both_of_two_sites_are_named_even_beside_a_column_called_site(sites):
    sites["east"]["albumin"] /= 10
    study = Study.local(
        {name: sites[name].assign(site="arm") for name in ("north", "east")},
        updates="per-site",
        mappings={1: CONFIRMED, 2: CONFIRMED},
    )
    (warning,) = study.mean("albumin", by="site").answer.warnings
    assert "at north" in warning
    assert "at east" in warning


@pytest.mark.parametrize("terms", [{}, {"epsilon": 10.0, "ranges": {"albumin": (0, 60)}}])
def test_no_scale_is_published_without_consent_to_site_totals(sites, monkeypatch, terms):
    monkeypatch.setattr(
        scale_check, "summarize_scale", lambda *_: pytest.fail("a site's scale was computed")
    )
    sites["east"]["albumin"] /= 10
    study = Study.local(sites, columns=["albumin"], mappings={"east": CONFIRMED}, **terms)
    assert study.mean("albumin").answer.warnings == []


def test_published_scale_is_rounded_and_never_describes_a_few_rows():
    assert scale_check.summarize_scale(np.linspace(30.123, 46.456, 50), 5) == (38, 5)
    assert scale_check.summarize_scale(np.arange(9.0), 5) == (0, 0)
    assert scale_check.summarize_scale(np.array([0.0] * 96 + [7, 8, 9, 1200]), 5) == (0, 0)


def test_undeclared_code_is_noticed(sites):
    sites["west"].loc[:4, "age"] = 999
    scales = [scale_check.summarize_scale(rows["age"].to_numpy(), 5) for rows in sites.values()]
    assert find_distant_sites(scales) == [2]


@pytest.mark.parametrize(("n_missing", "n_warnings"), [(60, 0), (61, 1)])
def test_model_warns_if_it_loses_more_than_a_fifth_of_its_rows(sites, n_missing, n_warnings):
    sites["east"].loc[: n_missing - 1, "albumin"] = np.nan
    warnings = Study.local(sites).glm("score ~ albumin + age").answer.warnings
    assert len(warnings) == n_warnings
    assert all("in albumin." in warning for warning in warnings)


@pytest.mark.parametrize(("updates", "is_named"), [("per-site", True), ("batched", False)])
def test_lost_site_is_named_only_in_a_per_site_study(sites, updates, is_named):
    sites["west"] = sites["west"][:30].assign(albumin=np.nan)
    sites["west"].loc[:9, "age"] = np.nan
    (warning,) = Study.local(sites, updates=updates).glm("score ~ albumin + age").answer.warnings
    assert "in albumin." in warning
    assert ("west" in warning) == is_named


def read_site(folder, study_name, local_name, mapping, **terms):
    for file, name in (("analyst.csv", study_name), ("site.csv", local_name)):
        pd.DataFrame({name: np.linspace(3, 4, 30), "arm": ["a", "b"] * 15}).to_csv(
            folder / file, index=False
        )
    columns = infer_columns(str(folder / "analyst.csv"), [], None)
    card = build_card(StudyOptions(name="trial", **terms), columns, bytes(32), bytes(32), bytes(16))
    return read_study_rows(card, str(folder / "site.csv"), mapping)


@pytest.mark.parametrize(
    ("study_name", "local_name", "expected"),
    [
        ("alb", "alb (g/dL)", [("g/dL", "")]),
        ("alb (g/L)", "alb", [("", "g/L")]),
        ("alb (g/L)", "alb (g/L)", []),
        ("alb", "alb (baseline)", []),
        ("days", "days", []),
    ],
)
def test_unit_that_only_one_side_states_is_a_question(tmp_path, study_name, local_name, expected):
    rows = read_site(tmp_path, study_name, local_name, {study_name: local_name})
    assert [(unit.given, unit.wanted) for unit in rows.unconfirmed_units] == expected


def test_advice_to_map_a_column_mentions_its_unit(tmp_path):
    with pytest.raises(DataError, match="--unit"):
        read_site(tmp_path, "alb", "alb (g/dL)", {})


def test_stated_unit_holds_back_another_until_it_is_converted(tmp_path):
    mapping = {"alb": "alb (g/dL)"}
    with pytest.raises(DataError) as caught:
        read_site(tmp_path, "alb", "alb (g/dL)", mapping, units={"alb": "g/L"})
    assert "alb=g/dL*10" in caught.value.next
    rows = read_site(
        tmp_path, "alb", "alb (g/dL)", mapping | {"alb: unit": "g/dL*10"}, units={"alb": "g/L"}
    )
    assert rows.frame.values["alb"].mean() == pytest.approx(35)
    assert rows.unconfirmed_units == []


@pytest.mark.parametrize(
    "units", [{"alb (g/dL)": "g/L"}, {"alb (g/dL)": ""}, {"arm": "kg"}, {"typo": "kg"}]
)
def test_unit_that_cannot_apply_is_refused(tmp_path, units):
    with pytest.raises(StudyError):
        read_site(tmp_path, "alb (g/dL)", "alb (g/dL)", {}, units=units)
