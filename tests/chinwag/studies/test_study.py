"""Tests of `Study.local` against pandas, SciPy and statsmodels on the pooled rows."""

import io
from xml.etree import ElementTree

import numpy as np
import pandas as pd
import pytest
from scipy import stats

from chinwag import Study, StudyError
from peer.analytics.display import format_csv
from peer.analytics.queries.query_execution import answer_privately
from peer.analytics.queries.request_schemas import QuestionRequest
from peer.learning.errors import DataError
from peer.privacy.accounting import epsilon_to_rho
from peer.privacy.mechanism import UNIT
from peer.reports.plots import render_text
from peer.tabular.dates.date_columns import parse_dates

pytestmark = pytest.mark.slow_file


def make_patients(n=900, seed=0):
    rng = np.random.default_rng(seed)
    age, sex, arm = (
        rng.integers(40, 90, n),
        rng.choice(["F", "M"], n),
        rng.choice(["a", "b", "c"], n),
    )
    risk = 0.04 * (age - 65) + 0.5 * (sex == "M")
    time, end = np.ceil(rng.exponential(300 / np.exp(risk))), rng.integers(1, 900, n)
    columns = {
        "age": age,
        "sex": sex,
        "arm": arm,
        "days": np.minimum(time, end),
        "death": (time <= end) * 1,
    }
    columns |= {
        "lab": np.where(rng.random(n) < 0.1, np.nan, rng.lognormal(size=n)),
        "visits": rng.poisson(np.exp(risk)),
    }
    columns |= {
        "stamp": 1.7e9 + rng.normal(0, 1e4, n),
        "dose": 1e-9 * rng.random(n),
        "smoker": (rng.logistic(size=n) < risk) * 1,
    }
    return pd.DataFrame(columns | {"site": np.digitize(age + rng.normal(0, 10, n), [45, 60, 80])})


def start(frame, **terms):
    return Study.local([rows for _, rows in frame.groupby("site")], **terms)


POOLED = make_patients()
PRIVATE = {
    "columns": ["age", "sex", "days", "death", "smoker"],
    "categories": {"sex": ["F", "M"], "death": [0, 1], "smoker": [0, 1]},
    "ranges": {"age": (40, 90), "days": (0, 900)},
    "random_state": 0,
}


@pytest.fixture(scope="module")
def study():
    return start(POOLED, exact_times=True)


@pytest.mark.parametrize("column", ["age", "lab", "stamp", "dose"])
def test_table_one_equals_pandas(study, column):
    table = study.where("arm != 'c' and days >= 20").describe([column, "arm"], by="sex").to_frame()
    rows = POOLED.query("arm != 'c' and days >= 20")
    expected = rows.groupby("sex")[column].describe()
    np.testing.assert_allclose(
        table.loc[column][["n", "mean", "sd"]], expected[["count", "mean", "std"]], rtol=1e-9
    )
    tolerance = 1e-6 * np.ptp(rows[column].dropna())
    np.testing.assert_allclose(
        table.loc[column][["q1", "median", "q3"]],
        expected[["25%", "50%", "75%"]],
        rtol=0,
        atol=tolerance,
    )
    assert table.loc["arm"].n.to_dict() == rows.groupby(["arm", "sex"]).size().to_dict()


def test_quantiles_survive_outliers_and_ties_but_hide_extremes():
    frame = POOLED.assign(age=POOLED.age.mask(POOLED.index == 7, 10**12), zero=0.0, flat=0.1)
    result = start(frame, columns=["age", "zero", "flat"]).quantiles(
        "age, zero, flat", [0.002, 0.1, 0.5]
    )
    assert [row[2:] for row in result.answer.table] == [
        ["hidden", *frame[name].quantile([0.1, 0.5])] for name in ("age", "zero", "flat")
    ]


def test_tests_equal_scipy(study):
    chi2 = stats.chi2_contingency(pd.crosstab(POOLED.arm, POOLED.death))
    assert study.crosstab("arm", "death").statistics == pytest.approx(
        {"chi2": chi2[0], "df": 2, "p": chi2[1]}
    )
    welch = stats.ttest_ind(
        *(values for _, values in POOLED[POOLED.arm != "b"].groupby("arm").days), equal_var=False
    )
    found = study.where("arm in (a, 'C')").ttest("days", "arm").statistics
    assert [found[key] for key in ("t", "p", "ci_low", "ci_high")] == pytest.approx(
        [*welch, *welch.confidence_interval()]
    )
    pearson = stats.pearsonr(POOLED.dropna().stamp, np.log(POOLED.dropna().lab))
    assert study.corr("stamp", "log(lab)").answer.table[0][2:] == pytest.approx(
        [pearson[0], *pearson.confidence_interval(), pearson[1]]
    )


def test_histogram_counts_are_exact_and_never_small(study):
    result = study.histogram("lab", by="sex")
    for sex, bins in result.to_frame().groupby("sex"):
        assert (
            bins.n.tolist()
            == np.histogram(POOLED.lab[POOLED.sex == sex].dropna(), [0, *bins.high[:-1], np.inf])[
                0
            ].tolist()
        )
        assert bins.n.min() >= 5 <= len(bins)
    assert result.answer.missing == {"lab": POOLED.lab.isna().sum()}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("formula", "family"),
    [
        ("death ~ age * sex + arm + lab", "binomial"),
        ("visits ~ age + sex * arm", "poisson"),
        ("days ~ C(site) + sex:age", "gaussian"),
    ],
)
def test_glm_equals_statsmodels(study, formula, family):
    import statsmodels.api as sm

    offset = np.log(POOLED.days) if family == "poisson" else None
    expected = sm.GLM.from_formula(
        formula, POOLED, family=getattr(sm.families, family.title())(), offset=offset
    ).fit(tol=1e-13, use_t=family == "gaussian")
    fit, terms = (
        study.glm(formula + " + offset(log(days))" * (family == "poisson"), family),
        expected.params.index,
    )
    for name in ("params", "bse", "pvalues"):
        np.testing.assert_allclose(
            getattr(fit, name)[terms], getattr(expected, name), rtol=1e-6, atol=1e-12
        )
    np.testing.assert_allclose(fit.conf_int().loc[terms], expected.conf_int(), rtol=1e-6)
    assert fit.statistics["deviance"] == pytest.approx(expected.deviance)


@pytest.mark.slow
def test_cox_equals_statsmodels(study):
    from statsmodels.duration.hazard_regression import PHReg

    X = np.column_stack([POOLED.age, POOLED.sex == "F"])
    for baseline, strata, tolerance in [("stratified", POOLED.site, 1e-6), ("common", None, 0.02)]:
        expected = PHReg(POOLED.days, X, POOLED.death, strata=strata, ties="efron").fit()
        fit = study.cox("days", "death == 1", "age + C(sex, ref='M')", baseline)
        np.testing.assert_allclose(
            [fit.params, fit.bse], [expected.params, expected.bse], rtol=tolerance
        )


@pytest.mark.parametrize(("bins", "tolerance"), [(None, 1e-9), (128, 0.01)])
def test_survival_equals_scipy(study, bins, tolerance):
    result = study.km("days", "death", by="sex", bins=bins)
    samples = {
        sex: stats.CensoredData.right_censored(rows.days, rows.death == 0)
        for sex, rows in POOLED.groupby("sex")
    }
    for sex, sample in samples.items():
        curve = result.to_frame().loc[sex]
        np.testing.assert_allclose(
            curve.survival, stats.ecdf(sample).sf.evaluate(curve.index), atol=tolerance
        )
        assert stats.ecdf(sample).sf.evaluate(result.statistics[f"median[{sex}]"]) == pytest.approx(
            0.5, abs=0.01
        )
        assert curve.events.min() == (5 if bins else 1)
    assert result.statistics["chi2"] == pytest.approx(
        stats.logrank(*samples.values()).statistic ** 2, rel=3 * tolerance
    )


def test_categories_are_pooled_over_spellings_and_rare_ones_stay_unnamed():
    wards = [
        ["Süd"] * 2 + [spelling] * 9 + [f"rare {k}"] * 2
        for k, spelling in enumerate(["ICU", "icu", "Icu"])
    ]
    result = Study.local([pd.DataFrame({"ward name": own}) for own in wards]).count("ward name")
    assert result.answer.table == [["Süd", 6], ["icu", 27], ["(other)", 6]]


def test_small_groups_are_suppressed_in_every_kind_of_answer():
    study = start(
        POOLED.assign(k=POOLED.index, rare=(POOLED.index < 2) * 1),
        columns=["k", "rare", "sex", "age"],
    )
    assert [row[2:4] for row in study.mean("k", by="cut(k, 3, 100)").answer.table] == [
        ["<5", None],
        ["hidden", None],
        [800, 499.5],
    ]
    assert study.mean("rare").answer.table[0][1:3] == ["hidden", None]
    assert study.crosstab("sex", "cut(k, 3)").statistics == {}
    assert study.describe("age", by="cut(k, 3, 100)").to_frame()["mean"].count() == 1
    assert study.where("k < 100").count().answer.rows == 100
    for condition, message in [
        ("k < 104", "earlier filter"),
        ("k > 0", "from all rows"),
        ("k < 4", "Fewer than 5"),
        ("k < 0", "Fewer"),
    ]:
        with pytest.raises(StudyError, match=message):
            study.where(condition).count()
    with pytest.raises(StudyError, match="Fewer than 5 rows have rare"):
        study.glm("age ~ rare")


@pytest.mark.parametrize(
    ("ask", "message"),
    [
        (lambda s: s.mean("Agee"), "Did you mean 'age'"),
        (lambda s: s.mean("sex"), "sex is categorical"),
        (lambda s: s.count("lab"), r"cut\(lab"),
        (lambda s: s.count("sex, arm, site"), "at most 2 grouping"),
        (lambda s: s.histogram("lab", by="age", bins=256), "the limit is 4,096"),
        (lambda s: s.glm("days ~ C(age) * arm"), "the limit is 64"),
        (lambda s: s.glm("days ~ site + C(site)"), r"C\(site\)\[T.3\] is collinear"),
        (lambda s: s.glm("age > 70 ~ sex + age", "binomial"), "separation: age"),
        (lambda s: s.glm("age > 70 ~ sex + (age > 80)", "binomial"), r"separation: \(age > 80\)"),
        (lambda s: s.glm("visits ~ age", "binomial"), "exactly two values"),
        (lambda s: s.glm("days ~ exec(age)"), "function exec is not available"),
        (lambda s: s.glm("days ~ age + days"), "outcome is also a term"),
        (lambda s: s.cox("days", "death", "site"), "baseline to common"),
        (lambda s: s.where("sex == 'X'").count(), "categories are F, M"),
        (lambda s: s.where("age + 1").count(), "expected one of =="),
        (lambda s: s.where("age > 1e999").count(), "not a finite number"),
        (lambda s: s.quantiles("age", 1.0), "never released"),
        (lambda s: s.ttest("age", "arm"), "there are 3"),
        (lambda s: s.count(spend=0.1), "with an epsilon"),
    ],
)
def test_bad_question_gets_a_clear_error(study, ask, message):
    with pytest.raises(StudyError, match=message):
        ask(study)


def test_labels_stay_text_in_every_export():
    study = start(POOLED.replace({"F": "=cmd()", "M": "<b>&"}), columns=["sex", "days", "death"])
    for result in (
        study.count("sex"),
        study.mean("days", "sex"),
        study.histogram("days", "sex"),
        study.km("days", "death", "sex"),
    ):
        assert "<b>&" in "".join(ElementTree.fromstring(result.to_svg()).itertext())
        assert "<b>&" not in result._repr_html_()
        assert "'=cmd()" in pd.read_csv(io.StringIO(format_csv(result.answer))).sex.tolist()
        assert max(map(len, render_text(result.answer.plot))) <= 80


def test_files_may_differ_in_format_but_not_lack_a_column(tmp_path):
    paths = [tmp_path / f"{k}.csv" for k in range(3)]
    for k, path in enumerate(paths):
        POOLED[["lab", "sex"][:: (-1) ** k]][k::3].to_csv(
            path, index=False, **({"sep": ";", "decimal": ","} if k else {})
        )
    np.testing.assert_allclose(
        Study.local(paths).mean("lab", "sex").to_frame()["mean"], POOLED.groupby("sex").lab.mean()
    )
    POOLED.rename(columns={"lab": "Lab_1"}).to_csv(paths[2])
    with pytest.raises(DataError) as error:
        Study.local(paths)
    assert error.value.next.endswith("--map lab=Lab_1")


def make_stays():
    start = pd.Timestamp("1968-06-01 18:30") + pd.to_timedelta(POOLED.index * 2, "D")
    return POOLED[["site", "death"]].assign(
        start=start, end=(start + pd.to_timedelta(POOLED.days, "D")).where(POOLED.lab.notna())
    )


def test_dates_in_different_formats_equal_pandas(tmp_path):
    stays, paths = make_stays(), [tmp_path / f"{k}.csv" for k in range(3)]
    for k, form in enumerate(["%Y-%m-%d %H:%M", "%d.%m.%Y", "%m/%d/%Y"]):
        stays[k::3].to_csv(paths[k], index=False, date_format=form)
    study, days = Study.local(paths, columns=["start", "end"]), (stays.end - stays.start).dt.days
    assert study.where("days(start, end) > 30").count().answer.rows == (days > 30).sum()
    assert (
        study.where("start <= '1968-06-11'").count().question == "count where start <= 1968-06-11"
    )
    assert study.count("cut(start, 1968-06-13)").answer.table == [
        ["< 1968-06-13", 6],
        [">= 1968-06-13", 894],
    ]
    assert study.count("end is missing").answer.table == [
        ["false", days.count()],
        ["true", days.isna().sum()],
    ]
    assert (
        study.where("(end is not missing) & (year(start) < 1970)").count().answer.rows
        == days[stays.start < "1970"].count()
    )
    for part in ("year", "month"):
        means = (
            study.mean("years(start,end)", by=f"{part}(start)")
            .to_frame()["mean"]
            .droplevel(0)
            .rename(int)
        )
        assert means.to_dict() == pytest.approx(
            (days / 365.25).groupby(getattr(stays.start.dt, part)).mean().to_dict()
        )
    for text, message in [
        ("start", "holds dates"),
        ("end > 1970", "a date such as"),
        ("end > 1970-02-30", "does not exist"),
    ]:
        with pytest.raises(StudyError, match=message):
            study.mean(text)


def test_ambiguous_and_invalid_dates_can_be_corrected():
    cells = ["02/01/1970", "03/01/1970", "", "soon"]
    with pytest.raises(DataError, match="where a date is needed"):
        parse_dates("d", cells, {}, "--map")
    assert parse_dates("d", cells, {"d:soon": "NA"}, "--map")[1][0].endswith(
        "--map d:02/01/1970=1970-02-01"
    )
    with pytest.raises(DataError, match="order of day and month"):
        parse_dates("d", [*cells[:3], "01/13/1970"], {}, "--map", infers_order=False)
    np.testing.assert_equal(
        parse_dates("d", cells[:3], {"d:02/01/1970": "1970-02-01"}, "", infers_order=False),
        ([31, 59, np.nan], []),
    )


def test_private_dates_take_their_range_from_declared_years():
    stays, terms = make_stays(), {"epsilon": 100, "columns": ["start", "end"], "random_state": 0}
    with pytest.raises(StudyError, match="--range start="):
        start(stays, **terms)
    study = start(stays, ranges={"start": (1968, 1973), "end": (1968, 1976)}, **terms)
    np.testing.assert_allclose(
        study.count("year(start)", spend=0.5).to_frame().n,
        stays.groupby(stays.start.dt.year).size(),
        atol=1,
    )
    assert study.mean("days(start, end)", spend=0.5).answer.table[0][2] == pytest.approx(
        (stays.end - stays.start).dt.days.mean(), abs=4
    )


@pytest.mark.parametrize("unit", [None, "person"])
def test_private_steps_have_unit_sensitivity_and_add_up_to_their_cost(unit):
    frame = POOLED.assign(person=POOLED.index // 3, age=POOLED.age.mask(POOLED.index < 3, 10**9))
    local = Study.local(
        [frame, frame[3 if unit else 1 :], frame[:0]], epsilon=1, unit=unit, **PRIVATE
    )._backend
    requests = [
        QuestionRequest(kind=kind, columns=["age"], by=["sex"])
        for kind in ("mean", "quantiles", "histogram")
    ]
    requests += [QuestionRequest(kind=kind) for kind in ("count", "describe", "corr")]
    requests += [
        QuestionRequest(kind="km", columns=["days,death"]),
        QuestionRequest(kind="glm", formula="death~age*sex", family="binomial"),
    ]
    for question in map(local.plan, requests):
        schema, cost = {column.name: column for column in local.schema}, 0.0
        runs = [
            answer_privately(local.card, question, type(rows)(schema, rows.values, rows.labels), 3)
            for rows in local.frames
        ]
        steps = list(map(next, runs))
        while steps:
            assert 0 < np.linalg.norm(steps[0].values - steps[1].values) <= UNIT
            assert len({(step.rho, len(step.values)) for step in steps}) == 1
            cost += steps[0].rho
            try:
                steps = [run.send(steps[0].values) for run in runs]
            except StopIteration:
                steps = []
        assert cost == pytest.approx(question.share * epsilon_to_rho(1))


def test_private_answers_approach_exact_ones_and_use_up_the_budget(study):
    private = start(POOLED, epsilon=100, **PRIVATE | {"ranges": {"days": (0, 900)}})
    assert private.budget_left == pytest.approx(0.98)
    noisy = private.describe("age", "sex", spend=0.3)
    exact = study.describe("age", "sex").to_frame().loc["age"]
    np.testing.assert_allclose(noisy.to_frame().loc["age"][exact.columns], exact, atol=1.5)
    assert (noisy.answer.rows, noisy.answer.missing) == (None, {})
    assert private.describe("age", "sex", spend=0.3).answer == noisy.answer
    assert private.count(dry_run=True).answer.table[0][1] == private.count().statistics["noise_sd"]
    assert private.corr("age", "days", spend=0.3).to_frame().r.item() == pytest.approx(
        POOLED.age.corr(POOLED.days), abs=0.02
    )
    assert private.km("days", "death").to_frame().survival[200] == pytest.approx(
        study.km("days", "death").to_frame().survival.asof(200), abs=0.02
    )
    with pytest.raises(StudyError, match=r"only 34\.0% is left"):
        private.count(spend=0.5)
    with pytest.raises(StudyError, match="not calibrated"):
        private.cox("days", "death", "age")
    with pytest.raises(StudyError, match="--category sex="):
        start(POOLED, epsilon=1)


@pytest.mark.slow
def test_private_intervals_cover_the_true_coefficients():
    covered = []
    for seed in range(40):
        frame = make_patients(2000, seed)
        fit = Study.local(
            [frame[k::3] for k in range(3)], epsilon=3, **PRIVATE | {"random_state": seed}
        ).glm("smoker ~ age + sex", "binomial")
        covered += list((fit.params - [-2.6, 0.04, 0.5]).abs() < 1.96 * fit.bse)
    assert 0.92 <= np.mean(covered) <= 0.98
