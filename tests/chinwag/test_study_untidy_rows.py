"""Studies on rows with short follow-up, blanks, repeated identifiers and labels in any order."""

import numpy as np
import pandas as pd
import pytest

from chinwag import Study, StudyError
from peer.analytics.disclosure.report_rounding import round_answer
from peer.analytics.display import format_csv, list_footnotes

pytestmark = pytest.mark.slow_file


def start(rows, **terms):
    return Study.local([rows.iloc[k::3] for k in range(3)], **terms)


# Survival


def make_one_year_trial():
    deaths = np.ceil(np.random.default_rng(1).exponential(1200, 600))
    return pd.DataFrame({"days": np.minimum(deaths, 365), "died": (deaths <= 365).astype(int)})


def test_nothing_is_estimated_after_the_end_of_follow_up():
    answer = start(make_one_year_trial()).km("days", "died", at=[180, 730]).answer
    assert answer.table[1][3:] == [None, None, None]
    assert "median" not in answer.statistics
    assert answer.plot.series[0].points[-1][0] <= 365


def test_one_patient_with_long_follow_up_does_not_distort_a_life_table():
    rows = make_one_year_trial()
    rows.loc[rows.died.idxmin(), "days"] = 800
    result = start(rows).km("days", "died", at=[730])
    assert result.to_frame().survival[730] == pytest.approx(1 - rows.died.mean(), abs=0.003)
    assert "median" not in result.statistics


def test_median_in_a_wide_interval_lies_where_its_events_are():
    days = np.concatenate([np.linspace(1, 360, 302).round(), np.full(297, 365), [800]])
    rows = pd.DataFrame({"days": days, "died": (days <= 360) * 1})
    assert start(rows).km("days", "died", at=[730]).statistics["median"] == pytest.approx(
        days[299], abs=6
    )


def test_times_that_differ_by_rounding_error_are_tied():
    rng = np.random.default_rng(2)
    rows = pd.DataFrame(
        {
            "entry": rng.normal(60, 9, 300).round(1),
            "years": rng.integers(0, 9, 300) / 10,
            "died": rng.integers(2, size=300),
        }
    )
    rows = rows.assign(exit=(rows.entry + rows.years).round(1), x=rng.normal(size=300))
    study = start(rows, exact_times=True)
    assert (
        study.km("exit - entry", "died", at=[0.3]).answer.table
        == study.km("years", "died", at=[0.3]).answer.table
    )
    np.testing.assert_allclose(
        study.cox("exit - entry", "died", "x").params, study.cox("years", "died", "x").params
    )


def test_median_is_the_middle_of_a_step_at_one_half():
    rows = pd.DataFrame({"days": [10] * 15 + [30] * 6 + [40] * 9, "died": [1] * 21 + [0] * 9})
    assert start(rows, exact_times=True).km("days", "died").statistics["median"] == 20


# The differencing guard


def make_cohort():
    """Return patients of whom 12 have stage 4, and only one of those is in arm a."""
    rng = np.random.default_rng(4)
    rows = pd.DataFrame(
        {
            "arm": rng.choice(["a", "b"], 450),
            "months": rng.exponential(40, 450).round(1) + 1,
            "stage": 1,
        }
    )
    rows = rows.assign(died=rng.choice(["yes", "no"], 450), bmi=rng.normal(26, 4, 450).round(1))
    rows.loc[:11, ["arm", "stage"]] = [["a", 4]] + [["b", 4]] * 11
    return rows


def test_answer_by_other_groups_costs_no_curve():
    study = start(make_cohort(), updates="per-site", exact_times=True)
    study.mean("months")
    study.mean("months", by="died")
    result = study.where("stage < 4").km("months", "died", by="arm", at=[24])
    assert [row[0] for row in result.answer.table] == ["a", "b"]
    assert "p" in result.statistics
    assert len(study.where("stage < 4").cox("months", "died", "arm").params) == 1


def test_withheld_curve_is_explained_in_the_notes_the_plot_and_the_exports():
    study = start(make_cohort(), exact_times=True)
    study.mean("months", by="arm")
    result = study.where("stage < 4").km("months", "died", by="arm", at=[24])
    assert [row[0] for row in result.answer.table] == ["b"]
    plot = " ".join(text.rpartition(">")[2] for text in result.to_svg().split("</text>"))
    for text in (
        repr(result),
        plot,
        format_csv(result.answer),
        " ".join(result.to_frame().attrs["withheld"]),
    ):
        assert "The result for a is hidden" in text
        assert "question 2 (mean months by arm)" in text


def test_cell_that_was_hidden_hides_no_later_one():
    rows = make_cohort()
    rows.loc[20:22, "arm"] = "c"
    rows.loc[23:99, "arm"] = "b"
    study = start(rows, categories={"arm": ["a", "b", "c"]})
    assert study.mean("months", by="arm").to_frame().n.isna().tolist() == [True, False, True]
    assert study.where("stage < 4 and arm != c").mean("months", by="arm").answer.suppressed == 0


def test_model_on_other_complete_rows_hides_nothing():
    rows = make_cohort()
    rows.loc[100:160, "bmi"] = np.nan
    study = start(rows)
    study.glm("months ~ bmi", by="arm")
    assert study.where("stage < 4").mean("months", by="arm").answer.suppressed == 0


# Who is counted


def make_visits():
    """Return three sites that each number their 20 patients from 1."""
    rng = np.random.default_rng(5)
    person = np.repeat(np.arange(60), 6)
    rows = pd.DataFrame(
        {"number": person % 20 + 1, "x": rng.normal(size=360), "unique": 1000 + person}
    )
    rows["y"] = rng.normal(0, 2, 60)[person] + 0.5 * rows.x + rng.normal(size=360)
    rows["code"] = [f"P{number:02}" for number in rows.number]
    rows["town"] = np.array(["Alta", "Bodø", "Hamar", "Molde"])[person % 4]
    rows["year"] = 2015 + person % 5
    return [rows[person // 20 == k] for k in range(3)]


@pytest.mark.parametrize(
    ("cluster", "count"),
    [
        ("number", 60),
        ("code", 60),
        ("site:number", 60),
        ("C(number)", 20),
        ("town", 4),
        ("site:town", 12),
        ("year", 5),
        ("town:year", 60),
    ],
)
def test_clusters_span_devices_only_if_they_are_not_numbered_by_each(cluster, count):
    fit = Study.local(make_visits()).glm("y ~ x", cluster=cluster)
    assert fit.statistics["clusters"] == count
    assert any("different devices" in note for note in fit.answer.notes)


def test_patient_numbers_as_a_term_are_said_to_be_joined():
    study = Study.local([site.rename(columns={"number": "patient"}) for site in make_visits()])
    assert "Rows with the same patient are one group" in " ".join(
        study.glm("y ~ x + C(patient)").answer.notes
    )


@pytest.mark.slow
def test_random_intercept_per_patient_equals_statsmodels():
    import statsmodels.formula.api as smf

    sites = make_visits()
    rows = pd.concat(sites)
    expected = smf.mixedlm("y ~ x", rows, groups=rows["unique"]).fit()
    study = Study.local(sites, updates="per-site", min_cell=7)
    for group in ("unique", "number", "site:code"):
        fit = study.glm(f"y ~ x + (1 | {group})")
        assert fit.statistics["groups"] == 60
        np.testing.assert_allclose(
            [fit.params, fit.bse], [expected.fe_params, expected.bse_fe], rtol=2e-3
        )
    with pytest.raises(StudyError, match="has one row"):
        study.glm("y ~ number + (1 | x)")


def test_every_row_is_used_or_left_out_for_a_reason():
    rows = make_cohort().assign(ward=np.arange(450.0) % 30, weight=1.0, start=0.0, smoker="no")
    rows.loc[20:29, "smoker"] = None
    rows.loc[30:39, "smoker"] = "yes"
    rows.loc[40:46, "ward"] = np.nan
    rows.loc[45:54, "weight"] = 0.0
    rows.loc[60:65, "start"] = 1000.0
    answer = (
        start(rows)
        .where("smoker != yes")
        .cox("months", "died", "bmi", cluster="ward", weights="weight", entry="start")
        .answer
    )
    assert (answer.rows, answer.used, answer.statistics["n"]) == (430, 409, 409)
    assert answer.left_out == {
        "with a missing value": 7,
        "with a weight of 0": 8,
        "with no time at risk": 6,
    }
    assert (answer.missing, answer.undecided) == ({"ward": 7}, {"smoker != 'yes'": 10})
    assert (
        "430 rows (410 used; left out: 5 with a missing value, 10 with"
        in list_footnotes(round_answer(answer), None)[1]
    )


@pytest.mark.parametrize("exceptions", [0, 2])
def test_total_imbalance_is_flagged(exceptions):
    rows = make_cohort()
    rows["route"] = np.where((rows.arm == "a") ^ (rows.index < exceptions), "infusion", "oral")
    rows["dose"] = np.where(rows.arm == "a", 0.1, 0.3)
    rows["height"] = 1.7
    notes = " ".join(start(rows).balance(["route", "dose", "height"], by="arm").answer.plot.notes)
    assert ("route" in notes, "dose" in notes, "height" in notes) == (True, True, False)


# Which group is meant


def make_treatment(treated, control):
    rng = np.random.default_rng(6)
    age = rng.normal(60, 10, 450).round()
    is_treated = rng.random(450) < 1 / (1 + np.exp(1 - (age - 60) / 8))
    y = is_treated * (2 + 0.2 * (age - 60)) + 0.1 * age + rng.normal(0, 1, 450)
    return pd.DataFrame(
        {"age": age, "arm": np.where(is_treated, treated, control), "given": is_treated * 1, "y": y}
    )


@pytest.mark.parametrize(
    ("treated", "control", "option"),
    [
        ("drug", "placebo", ""),
        ("Apixaban", "usual care", ""),
        ("exposed", "unexposed", ""),
        ("A", "B", ", treated=A"),
        (1, 2, ", treated=1"),
    ],
)
def test_effect_in_the_treated_is_that_of_the_treated(treated, control, option):
    study = start(make_treatment(treated, control))
    outcome = f"(arm == {control!r})" if option else "arm"
    study.define(ps=f"propensity({outcome} ~ age)", known="propensity(given ~ age)")
    fit = study.glm("y ~ given", weights=f"ipw(ps, att{option})")
    np.testing.assert_allclose(fit.params, study.glm("y ~ given", weights="ipw(known, att)").params)
    assert (
        f"The weights give the effect in the treated, who are the rows with arm = {treated}."
        in fit.answer.notes
    )


def test_open_choice_of_a_level_is_refused():
    study = start(make_treatment("A", "B"))
    with pytest.raises(StudyError, match=r"Which is the treatment.*\(arm == 'A'\)"):
        study.define(ps="propensity(arm ~ age)")
    with pytest.raises(StudyError, match="Which is the event: arm = A or B"):
        study.glm("arm ~ age", "binomial")


def test_reference_is_named_and_can_follow_the_labels():
    study = start(make_treatment("drug", "placebo"))
    notes = study.glm("y ~ arm").answer.notes
    assert notes == [
        "The reference is arm = drug.",
        "To compare with placebo instead, write C(arm, ref='placebo').",
    ]
    assert list(study.glm("y ~ arm", recognizes_reference=True).params.index) == [
        "Intercept",
        "arm[T.drug]",
    ]
    assert "The difference is drug minus placebo." in study.ttest("y", "arm").answer.notes


# Expressions from R


@pytest.mark.parametrize(
    ("text", "values"),
    [
        ("dx %in% c('hiv', 'copd')", [1, 1, 0, 0]),
        ("!(dx %in% 'hiv')", [0, 1, 1, 1]),
        ("dx %in% c('hiv', NA)", [1, 0, 0, 1]),
        ("dx in (hiv, copd)", [1, 1, 0, None]),
        ("dx == other", [1, 0, 1, None]),
        ("dx != ifelse(x > 1, other, 'copd')", [1, 0, 1, None]),
        ("!is.na(dx)", [1, 1, 1, 0]),
        ("round(x, 1)", [0.1, 0.2, 0.3, 1000]),
        ("round(x * 100, digits = -1)", [20, 20, 40, 100_000]),
        ("floor(log10(x))", [-1, -1, -1, 3]),
        ("round(log(x, 5) / log2(x), 2)", [0.43] * 4),
        ("age(born, seen)", [17, 18, 18, 0]),
        ("age(born, 2022-02-28)", [18, 18, 17, 1]),
    ],
)
def test_expression_has_the_values_that_it_has_in_r(text, values):
    columns = {
        "dx": ["hiv", "copd", "flu", None],
        "other": ["HIV", "flu", "flu", "flu"],
        "x": [0.15, 0.25, 0.35, 1000],
    }
    columns["born"] = ["2003-03-02", "2003-03-01", "2004-02-29", "2021-01-13"]
    columns["seen"] = ["2021-03-01", "2021-03-01", "2022-03-01", "2022-01-12"]
    rows = pd.DataFrame(columns).loc[np.repeat(range(4), [6, 12, 24, 48])]
    values = pd.Series(values, dtype=float).loc[rows.index]
    # So many equal dates, far from the others, could be a placeholder.
    study = start(rows, mappings={k: {"born:2021-01-13": "2021-01-13"} for k in (1, 2, 3)})
    study.define(value=text)
    for value in values.dropna().unique():
        assert study.where(f"value == {value}").count().answer.rows == (values == value).sum()
