"""Tests of the report of a trial: competing events, events by arm, rounded intervals and hidden
counts.
"""

import re

import numpy as np
import pandas as pd
import pytest

from chinwag import Study, StudyError
from peer.analytics.disclosure.report_rounding import round_counts
from peer.analytics.plans.log_export import write_plan
from peer.reports.journal_tables import format_interval, format_p
from peer.reports.manuscript import list_items
from peer.reports.study_report import render_units


@pytest.fixture
def rows():
    """Return 600 patients, none of whom is censored within 60 months."""
    rng = np.random.default_rng(4)
    times = np.column_stack([np.full(600, 61), rng.exponential(90, 600), rng.exponential(55, 600)])
    frame = pd.DataFrame(
        {
            "months": np.ceil(times.min(axis=1)),
            "status": np.array(["censored", "relapse", "dead"])[times.argmin(axis=1)],
        }
    )
    frame["arm"] = ["drug", "placebo"] * 300
    frame["died"] = (frame["status"] == "dead").astype(int)
    frame["platelets"] = rng.normal(250, 140, 600)
    frame["clot"] = (rng.logistic(size=600) < 0.004 * (frame["platelets"] - 250)).astype(int)
    return frame


def start_study(rows, **terms):
    return Study.local([rows[::3], rows[1::3], rows[2::3]], updates="per-site", **terms)


@pytest.fixture
def run(tmp_path):
    def run_questions(study, *questions, is_rounded=False):
        parts = [
            f'[[question]]\ntitle = "Item {index}"\n{text}\n'.replace("; ", "\n")
            for index, text in enumerate(questions)
        ]
        (tmp_path / "plan.toml").write_text("".join(parts))
        return list_items(study.run(tmp_path / "plan.toml")._run, is_rounded=is_rounded)

    return run_questions


CURVE = 'kind = "km"; columns = ["months", "status"]; event = "relapse"; at = 60'


@pytest.mark.parametrize("exact_times", [True, False])
def test_cumulative_incidence_without_censoring_is_the_share_with_the_event(rows, run, exact_times):
    survival, incidence = run(
        start_study(rows, exact_times=exact_times), CURVE, f'{CURVE}; competing = "dead"'
    )
    assert "Treated as censored: status = censored; status = dead." in survival.notes
    assert "Treated as censored: status = censored." in incidence.notes
    share = ((rows["status"] == "relapse") & (rows["months"] <= 60)).mean()
    assert incidence.table[1][-1].startswith(f"{100 * share:.1f} (")
    assert "Cumulative incidence" in incidence.figure


def test_competing_codes_survive_the_export_of_the_log(rows, tmp_path):
    rows["status"] = rows["status"].map({"censored": 0, "relapse": 1, "dead": 2})
    study = start_study(rows)
    result = study.km("months", "status == 1", competing=2)
    queries = [query for query, _, _ in study._backend.list_answers()]
    (tmp_path / "plan.toml").write_text(write_plan(study._backend.card, queries))
    assert (
        study.run(tmp_path / "plan.toml")["Cumulative incidence"].answer.table
        == result.answer.table
    )
    for competing, problem in [(1, "cannot also be"), (7, "not among"), ("dead", "holds numbers")]:
        with pytest.raises(StudyError, match=problem):
            study.km("months", "status == 1", competing=competing)


def test_curve_reaches_the_last_stated_time(rows):
    rows.loc[rows["months"] > 30, "died"] = 0
    plot = start_study(rows, exact_times=True).km("months", "died", at=55).answer.plot
    assert plot.series[0].points[-1][0] >= 55


def test_rounding_keeps_a_small_effect(rows, run, tmp_path):
    study = start_study(rows)
    question = 'kind = "glm"; family = "binomial"; formula = "clot ~ platelets + arm"'
    (exact,) = run(study, question)
    (rounded,) = run(study, question, is_rounded=True)
    assert rounded.table == exact.table
    study.report(tmp_path / "report.html", rounded=True)
    page = (tmp_path / "report.html").read_text("utf-8")
    for number in re.findall(r"[\d.]+", exact.table[1][1]):
        assert 1 < float(number) < 1.01
        assert f"<td>{number}</td>" in page


def test_printed_bound_stays_on_its_side_of_no_effect():
    assert format_interval(1.5, 1.004, 2.241, 2, 1.0) == "1.500 (1.004 to 2.241)"
    assert format_interval(-0.5, -1.0, -0.0004, 2, 0.0) == "-0.5000 (-1.0000 to -0.0004)"
    assert format_interval(0.6449, 0.4, 0.9, 2, 1.0) == "0.64 (0.40 to 0.90)"
    assert format_p(0.0497) == "0.0497"


def test_rounded_histogram_keeps_its_bars(rows):
    (series,) = round_counts(start_study(rows).histogram("platelets").answer).plot.series
    assert sum((right - left) * height for left, right, height in series.points) == pytest.approx(1)


@pytest.mark.parametrize("n_values", [0, 3])
def test_mean_is_never_printed_as_a_small_count(rows, run, n_values):
    rows.loc[rows.index[rows["status"] == "dead"][n_values:], "platelets"] = np.nan
    study = start_study(rows)
    (item,) = run(study, 'kind = "describe"; columns = ["platelets"]; by = "status"')
    _, overall, _, dead, _ = item.table[2]
    if n_values:
        assert (overall, dead) == ("hidden", "hidden")
    else:
        assert dead == "–"
        assert overall.startswith(f"{rows['platelets'].mean():.0f} (")
    assert "<5" not in repr(study.describe("platelets", by="status"))


def test_count_that_one_table_hides_is_not_printed_by_another(rows, run, tmp_path):
    few_and_many = [0, *range(1, 72, 2)]
    rows.loc[few_and_many, "platelets"] = np.nan
    rows["stage"] = np.where(rows.index < 300, "I", "II")
    rows.loc[few_and_many, "stage"] = "III"
    study = start_study(rows)
    others = ['kind = "glm"; formula = "months ~ platelets"', 'kind = "count"; by = "stage"']
    count = re.compile(r"(?<![\d.-])37(?![\d.])")
    assert all(count.search(str([item.table, item.notes])) for item in run(study, *others))
    _, *items = run(
        study, 'kind = "describe"; columns = ["platelets", "stage"]; by = "arm"', *others
    )
    assert not any(count.search(str([item.table, item.notes])) for item in items)
    assert ">37<" not in items[1].figure
    study.report(tmp_path / "report.html")
    assert not count.search(
        re.sub(r"<img [^>]*>", "", (tmp_path / "report.html").read_text("utf-8"))
    )


def test_items_give_events_percentages_and_person_time(rows, run):
    study = start_study(rows)
    cox = 'kind = "cox"; columns = ["months", "died"]; formula = "arm"'
    rates = 'kind = "glm"; family = "poisson"; formula = "died ~ arm + offset(log(months))"'
    model, by_site, rate, crosstab = run(
        study, cox, f'{cox}; by = "site"', rates, 'kind = "crosstab"; columns = ["arm", "died"]'
    )
    drug, placebo = rows.groupby("arm")["died"].sum()
    assert f">{drug}/300<" in model.figure
    assert f">{drug}/300 vs {placebo}/300<" in by_site.figure
    assert ">{}/100 vs {}/100<".format(*rows[::3].groupby("arm")["died"].sum()) in by_site.figure
    assert rate.table[-1][-1] == f"{drug}/{rows['months'][::2].sum():,.0f}"
    assert crosstab.table[1][2] == f"{drug} ({drug / 300:.1%})"
    assert f"{placebo}/300 vs {drug}/300" in study.cox("months", "died", "arm").to_svg()


@pytest.mark.parametrize(("event", "expected"), [(1, ["<5", "hidden"]), (0, ["hidden", "hidden"])])
def test_few_events_or_few_survivors_in_an_arm_are_suppressed(rows, event, expected):
    rows.loc[rows["arm"] == "drug", "died"] = [1] * 3 + [0] * 297
    section = (
        start_study(rows).glm("died ~ arm", "binomial", event=event).answer.get_section("Events")
    )
    assert [row[-1] for row in section.table] == expected


def test_small_linear_regression_has_the_intervals_of_least_squares(rows):
    import statsmodels.formula.api as smf

    rows = rows[:36]
    expected = smf.ols("platelets ~ months", rows).fit()
    fit = start_study(rows).glm("platelets ~ months")
    np.testing.assert_allclose(fit.to_frame()[["ci_low", "ci_high"]], expected.conf_int())
    np.testing.assert_allclose(fit.conf_int(0.2), expected.conf_int(0.2))
    np.testing.assert_allclose(fit.pvalues, expected.pvalues)
    robust = start_study(rows).glm("platelets ~ months", cov_type="HC1")
    expected = smf.ols("platelets ~ months", rows).fit(cov_type="HC1")
    np.testing.assert_allclose(robust.conf_int(), expected.conf_int())


@pytest.mark.parametrize("exact_times", [False, True])
def test_report_names_exact_times_as_an_exception(rows, tmp_path, exact_times):
    start_study(rows, exact_times=exact_times).report(tmp_path / "report.html")
    assert ("exception" in (tmp_path / "report.html").read_text()) == exact_times


def test_report_names_units_and_conversions():
    study = {"columns": [{"name": "weight", "unit": "kg"}], "conversions": {"weight": "lb"}}
    assert re.search("weight in kg.*weight was converted from lb", render_units(study))
