"""Derived variables, populations, formulas, events, disclosure guards and the report of
`Study.local`.
"""

import numpy as np
import pandas as pd
import pytest

from chinwag import Study, StudyError

pytestmark = pytest.mark.slow_file


def make_people(n=600):
    rng = np.random.default_rng(4)
    columns = {
        "age": rng.integers(30, 85, n),
        "sex": rng.choice(["F", "M"], n),
        "arm": rng.choice(["a", "b", "c"], n),
    }
    columns |= {
        "income": rng.normal(40_000, 9000, n),
        "days": rng.integers(1, 400, n),
        "died": rng.integers(2, size=n),
    }
    people = pd.DataFrame(columns)
    people.loc[:5, "age"] = 92
    people.loc[:5, "sex"] = ["F"] * 5 + ["M"]
    return people


PEOPLE = make_people()


def start(frame=PEOPLE, **terms):
    return Study.local([frame[k::3] for k in range(3)], **terms)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("-age^2 / 10 - (days - 1)", -(PEOPLE.age**2) / 10 - (PEOPLE.days - 1)),
        (
            "died == 1 and not (days > 100 or arm in (a, b))",
            (PEOPLE.died == 1) & (PEOPLE.days <= 100) & (PEOPLE.arm == "c"),
        ),
        (
            "age if sex == F else min(days, 200)",
            PEOPLE.age.where(PEOPLE.sex == "F", PEOPLE.days.clip(upper=200)),
        ),
        ("recode(arm, (a, b) = 1, else = 2.5)", PEOPLE.arm.map({"a": 1, "b": 1, "c": 2.5})),
        ("ifelse(age > 60, NA, sqrt(days))", np.sqrt(PEOPLE.days).where(PEOPLE.age <= 60)),
        (
            "log(age - 50) > 2 or died",
            pd.Series(
                np.where(
                    PEOPLE.died == 1, 1, (PEOPLE.age > 57).where(PEOPLE.age > 50).astype(float)
                )
            ),
        ),
    ],
)
def test_derived_variable_equals_pandas(text, expected):
    study = start()
    study.define(x=text)
    result = study.mean("x")
    assert result.answer.table[0][1:3] == pytest.approx([expected.count(), expected.mean()])
    assert " with x = " in result.question


def test_derived_categories_work_in_exact_and_private_studies():
    expected = [["young", (PEOPLE.age < 60).sum()], ["old", (PEOPLE.age >= 60).sum()]]
    private = {"epsilon": 100, "columns": ["age"], "ranges": {"age": (30, 95)}, "random_state": 0}
    for study, options in [(start(), {}), (start(**private), {"spend": 0.4})]:
        study.define(decade="age / 10", band="ifelse(decade < 6, 'young', 'old')")
        assert study.count("band", **options).answer.table == [
            [label, pytest.approx(n, abs=1)] for label, n in expected
        ]
        assert study.mean("decade", **options).answer.table[0][2] == pytest.approx(
            PEOPLE.age.mean() / 10, abs=0.02
        )


def test_population_may_exclude_a_few_rows_only_before_the_first_answer():
    people = PEOPLE.assign(days=PEOPLE.days.mask(PEOPLE.index.isin([10, 11]), 0))
    study = start(people)
    assert study.population("eligible", "age < 90", "days > 0").answer.table[1:] == [
        ["age < 90", "hidden", "hidden"],
        ["days > 0", "<5", 592],
    ]
    assert study.population("young", "age < 90", "age > 0").answer.table[1:] == [
        ["age < 90", 6, 594],
        ["age > 0", 0, 594],
    ]
    study.population("followed", "days > 0")
    assert study.where("followed").count().answer.rows == 598
    assert study.where("followed and sex == F").count().title == "Number of rows in followed"
    with pytest.raises(StudyError, match='earlier filter "days > 0"'):
        study.count()
    late = start(people)
    late.count()
    with pytest.raises(StudyError, match="before the first question"):
        late.population("followed", "days > 0")


@pytest.mark.parametrize("is_filtered_first", [False, True])
def test_cell_that_differs_by_one_person_is_hidden_in_the_later_answer(is_filtered_first):
    study = start()
    first, second = [study, study.where("age < 90")][:: -1 if is_filtered_first else 1]
    assert first.mean("income", by="sex").answer.suppressed == 0
    assert second.mean("income / 1000", by="sex").to_frame()["mean"].isna().tolist() == [
        False,
        True,
    ]
    assert first.quantiles("income", by="sex").answer.suppressed == 0
    assert second.mean("days", by="sex").answer.suppressed == 0
    with pytest.raises(StudyError, match="differ from an earlier answer"):
        second.glm("income ~ sex")


def test_finer_groups_counts_and_derived_values_cannot_isolate_a_person():
    study = start()
    study.mean("income", by="sex")
    assert np.isnan(
        study.mean("income", by="sex, cut(age, 90)").to_frame()["mean"]["income", "M", "< 90"]
    )
    study.count("sex")
    assert study.where("age < 90").count("sex").answer.table == [["F", "hidden"], ["M", "hidden"]]
    assert study.mean("days * (age > 90) * (sex == M)").answer.table[0][1:3] == ["hidden", None]


@pytest.mark.parametrize(
    ("formula", "message"),
    [
        ("income ~ died + treated", "same information"),
        ("income ~ age + days + total", "single row"),
    ],
)
def test_regression_that_isolates_a_row_is_refused(formula, message):
    is_first = PEOPLE.index == 0
    study = start(
        PEOPLE.assign(treated=PEOPLE.died ^ is_first, total=PEOPLE.age + PEOPLE.days + is_first)
    )
    with pytest.raises(StudyError, match=message):
        study.glm(formula)


@pytest.mark.slow
@pytest.mark.parametrize(
    "terms",
    [
        "arm + 0",
        "arm:sex",
        "arm:sex - 1",
        "arm*(sex + age) - arm:age",
        "(arm + sex + age)**2",
        "arm:age + sex:age",
    ],
)
def test_formula_is_coded_as_in_statsmodels(terms):
    import statsmodels.formula.api as smf

    expected = smf.ols(f"income ~ {terms}", PEOPLE).fit().params
    assert start().glm(f"income ~ {terms}").params.to_dict() == pytest.approx(expected.to_dict())


@pytest.mark.parametrize(
    "labels",
    [
        ("LIVING", "DECEASED"),
        ("no event", "event"),
        ("alive", "dead"),
        ("relapse-free", "relapse"),
        ("non-case", "case"),
    ],
)
def test_event_is_recognized_and_named_in_the_title(labels):
    study = start(PEOPLE.assign(status=np.array(labels)[PEOPLE.died]))
    fit = study.cox("days", "status", "sex")
    assert fit.statistics["events"] == PEOPLE.died.sum()
    assert labels[1] in fit.title.partition("event:")[2]
    assert study.glm("status ~ sex", "binomial", event=labels[0]).params.iloc[1] == pytest.approx(
        -study.glm("died ~ sex", "binomial").params.iloc[1]
    )


def test_curve_of_early_deaths_falls_and_states_what_it_omits():
    rng = np.random.default_rng(4)
    group = np.where(np.arange(900) < 24, "severe", "mild")
    death = np.ceil(rng.exponential(np.where(group == "severe", 8, 900)))
    result = start(
        pd.DataFrame({"group": group, "days": np.minimum(death, 190), "died": (death <= 190) * 1})
    ).km("days", "died", "group")
    severe = result.to_frame().loc["severe"]
    assert severe.survival.min() < 0.5
    assert f"severe: {24 - severe.events.sum()} of 24 events after" in " ".join(result.answer.notes)


def test_life_table_at_stated_times_is_close_to_kaplan_meier_and_hides_few_events():
    people = PEOPLE.assign(start=PEOPLE.days // 3 * (PEOPLE.arm == "a"))
    exact = (
        start(people, exact_times=True).km("days", "died", at=[100, 300], entry="start").to_frame()
    )
    grouped = start(people).km("days", "died", at=[100, 102, 300], entry="start").to_frame()
    np.testing.assert_allclose(grouped.loc[[100, 300]], exact, atol=0.005)
    assert np.isnan(grouped.survival[102])


@pytest.mark.parametrize("family", ["gaussian", "binomial"])
def test_identical_sites_have_a_variance_of_zero(family):
    study = Study.local([PEOPLE] * 3, updates="per-site")
    fit = study.glm("died ~ age + (1 | site)", family)
    assert fit.statistics["group_sd"] == 0
    assert "estimated at zero" in " ".join(fit.answer.notes)
    np.testing.assert_allclose(fit.params, study.glm("died ~ age", family).params)


@pytest.mark.parametrize(
    ("ask", "message"),
    [
        (lambda s: s.define(x="(" * 500 + "age" + ")" * 500), "nested more than"),
        (lambda s: s.define(x=" + ".join(["age"] * 200)), "more than 256"),
        (lambda s: s.define(age="days"), "already a column"),
        (lambda s: [s.define(x="age"), s.define(x="days")], "already defined"),
        (lambda s: s.define(x="recode(arm, a = 1)"), "what becomes of b, c"),
        (lambda s: s.define(x="sex + 1"), "categorical"),
        (lambda s: s.count("site"), "per-site"),
        (lambda s: s.glm("days ~ age / 10"), r"I\(x / 10\)"),
        (lambda s: s.glm("days ~ age", weights="age - 50"), "negative"),
        (lambda s: s.glm("days ~ age", tests="sex"), "not among the terms"),
        (lambda s: s.glm("days ~ age", cov_type="cluster"), "identifies the clusters"),
        (lambda s: s.mean("age", weights="days"), "applies only to"),
    ],
)
def test_bad_analysis_gets_a_clear_error(ask, message):
    with pytest.raises(StudyError, match=message):
        ask(start())


def test_report_is_self_contained_and_escapes_text(tmp_path):
    people = PEOPLE.replace({"F": "<script>"})
    study = Study.local(
        {"<b>": people[::3], "y": people[1::3], "z": people[2::3]}, updates="per-site"
    )
    study.define(decade="age / 10")
    study.population("adults", "age < 90")
    study.where("adults").glm("died ~ decade + sex", "binomial", by="site")
    study.report(tmp_path / "report.html")
    page = (tmp_path / "report.html").read_text(encoding="utf-8")
    for text in (
        "age / 10",
        "Population adults",
        "Heterogeneity",
        "data:image/svg+xml",
        "Sites: &lt;b&gt;, y, z",
        "Snapshot 1",
        "fewer than 5",
    ):
        assert text in page
    assert not any(text in page for text in ("<script", "<b>", "://"))
