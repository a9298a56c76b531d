"""Analysis plans: their mistakes, their reports, and the plan that a study's log is written out
as.
"""

import re
from pathlib import Path
from xml.etree import ElementTree

import numpy as np
import pandas as pd
import pytest

from chinwag import Study, StudyError
from peer.analytics.display import MISSING_COUNT_WARNING
from peer.analytics.labels import Factor, split_term
from peer.analytics.plans.log_export import write_plan
from peer.analytics.plans.plan_file import parse_plan
from peer.reports.journal_figures import choose_ticks

pytestmark = pytest.mark.slow_file

GUIDE = Path(__file__).parents[2] / "docs" / "guides" / "analysis-plans.md"
PLAN = re.search(r"```toml\n(.*?)```", GUIDE.read_text(encoding="utf-8"), re.DOTALL)[1]


def make_patients(n=360):
    rng = np.random.default_rng(8)
    rows = pd.DataFrame(
        {
            "age": rng.integers(40, 85, n),
            "sex": rng.choice(["female", "male"], n),
            "ecog": rng.integers(0, 3, n) * 1.0,
        }
    )
    deaths = np.ceil(rng.exponential(600, n))
    rows = rows.assign(
        days=np.minimum(deaths, 730), status=np.where(deaths <= 730, "dead", "alive")
    )
    rows = rows.assign(
        arm=rng.choice(["drug", "placebo"], n),
        code=rng.choice(["K", "L"], n),
        patient=np.arange(n) // 9,
    )
    rows["bmi"] = rng.normal(26, 4, n).round(1)
    rows.loc[:7, "ecog"] = np.nan
    rows.loc[20:49, "bmi"] = np.nan
    return rows


PATIENTS = make_patients()


def start(**terms):
    return Study.local(
        {name: PATIENTS[k::3] for k, name in enumerate("xyz")},
        updates="per-site",
        exact_times=True,
        **terms,
    )


@pytest.fixture
def run(tmp_path):
    def run(study, text):
        path = tmp_path / "plan.toml"
        path.write_text(text, encoding="utf-8")
        return study.run(path)

    return run


def add_question(**keys):
    return (
        PLAN
        + "\n[[question]]\n"
        + "".join(f"{key} = {value!r}\n" for key, value in {"title": "Extra", **keys}.items())
    )


@pytest.mark.slow
def test_report_has_only_the_items_of_the_plan_in_their_order(run, tmp_path):
    study = start()
    study.mean("bmi", where="age > 60")
    results = run(study, PLAN.replace("Overall survival", "<script>"))
    results.report(tmp_path / "report.html")
    page = (tmp_path / "report.html").read_text(encoding="utf-8")
    assert [title[:8] for title in re.findall(r"<h2.*?>(.*?)</h2>", page)] == [
        "Populati",
        "Table 1.",
        "Figure 1",
        "Table 2.",
        "Methods",
    ]
    assert not any(text in page for text in ("bmi", "<script", "[T."))
    assert all(
        text in page
        for text in ("Overall\n(n = 352)", "Age, per 10 years", "1 (reference)", "events = ")
    )
    n_answers = len(study._backend.list_answers())
    run(study, PLAN)
    assert len(study._backend.list_answers()) == n_answers


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ('"decade + sex + ecog"', '"decade + sx + ecog"', "There is no column 'sx'"),
        ('"age / 10"', '"agee / 10"', "There is no column 'agee'"),
        ('"age >= 18"', '"age >="', "Cannot read"),
        ("at = [6, 12]", 'at = "soon"', "The value of at does not fit"),
        ("at = [6, 12]", "timez = 6", "'timez' is not a key"),
        ('kind = "cox"', 'kind = "coxph"', "needs one of these kinds"),
        ("at = [6, 12]", 'show = "plot"', 'show is "table" or "figure"'),
        ('kind = "cox"', "kind = cox", "not valid TOML"),
        ("exact_times = true", "exact_time = true", "Did you mean exact_times"),
        ('decade = "Age, per', 'decades = "Age, per', "'decades' has a label"),
        ('female = "Female"', 'woman = "Female"', "sex has no category 'woman'"),
    ],
)
def test_mistake_is_reported_once_with_its_line_before_any_question(run, old, new, message):
    study = start()
    line = PLAN[: PLAN.index(old)].count("\n") + 1
    with pytest.raises(StudyError) as raised:
        run(study, PLAN.replace(old, new))
    (reported,) = str(raised.value).splitlines()
    assert f"plan.toml, line {line}: " in reported
    assert message in reported
    assert len(study._backend.list_answers()) == 1


def test_plan_beyond_the_allowance_or_with_an_unclear_event_asks_nothing(run):
    with pytest.raises(StudyError, match="allows only 5 more"):
        run(start(questions=5), PLAN)
    with pytest.raises(StudyError, match=r"Which is the event: code = K or L.*event = "):
        run(start(), add_question(kind="glm", formula="code ~ age", family="binomial"))
    private = Study.local([PATIENTS] * 3, epsilon=1, columns=["age"], ranges={"age": (40, 90)})
    questions = [
        f'[[question]]\ntitle = "{kind}"\nkind = "{kind}"\ncolumns = "age"\nspend = 0.6\n'
        for kind in ("mean", "quantiles")
    ]
    with pytest.raises(StudyError, match="line 6: Up to here, the plan needs 120"):
        run(private, "".join(questions))
    assert private.budget_left == 1


def test_refused_question_does_not_stop_the_others(run):
    results = run(start(), add_question(kind="count", where="age > 200"))
    assert list(results.refused) == ["Extra"]
    assert len(results) == 6


def test_questions_on_a_refused_population_name_it(run):
    refused = run(start(), PLAN.replace('"ecog is not missing"', '"age > 200"')).refused
    assert refused["Figure 1. Overall survival"] == "It uses eligible, which was refused."


def test_definitions_and_populations_are_asked_in_the_order_of_their_use():
    text = """
        [define]
        weight = "ipw(ps)"
        ps = { formula = "propensity(arm ~ decade)", where = "old" }
        decade = "age / 10"
        [populations]
        old = "decade > 5"
        [[question]]
        title = "Count"
        kind = "count"
    """
    assert [item.title for item in parse_plan(text, "plan").items] == [
        "decade",
        "old",
        "ps",
        "weight",
        "Count",
    ]


@pytest.mark.slow
def test_log_is_written_as_a_plan_that_asks_the_same_queries(run):
    study = start()
    study.define(
        band="recode(ecog, 0 = 'fit', else = 'it is \"frail\"')",
        known="!is.na(bmi) & arm %in% c(drug)",
    )
    study.population("scored", "ecog is not missing", "age > 45 or sex == male")
    view = study.where("scored")
    view.define(ps="propensity(arm ~ age + sex)")
    view.where("age < 70").describe(["bmi", "band", "cut(age, 60)"], by="sex")
    view.glm(
        "code ~ C(arm, ref='placebo') * I(age / 10) + poly(bmi, 2) - 1",
        "binomial",
        cluster="patient",
        event="L",
        tests="poly(bmi, 2)",
    )
    view.glm("bmi ~ arm + (1 | site:patient)")
    view.glm("status ~ arm", effect="risk_ratio", weights="ipw(ps, att)", event="alive")
    view.cox("days", "status", "arm + strata(sex)", ph_test=True, entry="min(age, 50)")
    view.km("days / 30", "status", by="arm", at=[6, 12])
    view.quantiles(" + ".join(["sqrt(age) * log10(age)"] * 8), q=[0.2, 0.8])
    view.crosstab("arm", "known")
    asked = [query for query, _, _ in study._backend.list_answers()]
    other = start()
    assert run(other, write_plan(study._backend.card, asked)).refused == {}
    assert [query for query, _, _ in other._backend.list_answers()] == asked


def test_table_one_has_an_overall_column_and_missing_counts():
    study = start()
    answer = study.describe(["bmi", "arm", "ecog"], by="sex").answer
    overall = answer.get_section("Overall").table
    assert overall == [
        pytest.approx(row) for row in study.describe(["bmi", "arm", "ecog"]).answer.table
    ]
    missing = {tuple(row[:2]): row[2] for row in answer.get_section("Missing values").table}
    assert missing["bmi", "female"] == PATIENTS.bmi[PATIENTS.sex == "female"].isna().sum()
    assert missing["bmi", "Overall"] == 30
    assert "<5" in (missing["ecog", "female"], missing["ecog", "male"])
    assert missing["ecog", "Overall"] == "hidden"


TABLE_ONE = '[study]\nname = "codes"\n[[question]]\ntitle = "Table 1"\nkind = "describe"\ncolumns = ["code"]\nby = "arm"\n'


def make_codes(n_missing):
    """Return two arms of 101 rows, of which the first lacks the code of `n_missing` rows."""
    codes = [None] * n_missing + ["K"] * (42 - n_missing) + ["L"] * 59 + ["K"] * 50 + ["L"] * 51
    rows = pd.DataFrame({"arm": ["drug"] * 101 + ["placebo"] * 101, "code": codes})
    return Study.local([rows[k::3] for k in range(3)])


@pytest.mark.parametrize(("n_missing", "is_revealed"), [(0, False), (2, True), (10, False)])
def test_table_one_warns_if_its_frequencies_reveal_a_small_missing_count(
    run, tmp_path, n_missing, is_revealed
):
    study = make_codes(n_missing)
    results = run(study, TABLE_ONE)
    assert (MISSING_COUNT_WARNING in str(results["Table 1"])) == is_revealed
    assert (MISSING_COUNT_WARNING in str(study.describe("code"))) == is_revealed
    for report in (results.report, study.report):
        for rounded in (False, True):
            report(tmp_path / "report.html", rounded=rounded)
            text = (tmp_path / "report.html").read_text(encoding="utf-8")
            assert (MISSING_COUNT_WARNING in text) == (is_revealed and not rounded)


def test_rounded_table_one_is_the_same_for_different_small_missing_counts(run, tmp_path):
    tables = set()
    for n_missing in (1, 2, 3):
        folder = tmp_path / str(n_missing)
        run(make_codes(n_missing), TABLE_ONE).save_items(folder, rounded=True)
        (path,) = folder.glob("*.csv")
        tables.add(path.read_text(encoding="utf-8-sig"))
    (table,) = tables
    assert "40 (40.0)" in table
    assert "<5" in table


def test_overall_column_does_not_reveal_a_suppressed_cell():
    rows = PATIENTS.assign(rare=np.where(PATIENTS.sex == "male", PATIENTS.code, "M"))
    rows.loc[rows.index[rows.sex == "female"][:2], "rare"] = "K"
    answer = Study.local([rows[k::3] for k in range(3)]).describe("rare", by="sex").answer
    assert [row[2] for row in answer.get_section("Overall").table if row[1] == "K"] == ["hidden"]


def test_figures_have_numbers_at_risk_bands_and_weights():
    study = start()
    curves = study.km("days", "status", by="sex").answer
    women = curves.plot.series[0]
    assert women.at_risk == [
        (PATIENTS.days[PATIENTS.sex == "female"] >= time).sum() for time in curves.plot.risk_times
    ]
    assert women.band[1] == pytest.approx(curves.table[0][-2:], abs=1e-4)
    forest = study.glm("status ~ arm", "binomial", by="site")
    assert sum(series.weight or 0 for series in forest.answer.plot.series) == pytest.approx(100)
    assert forest.statistics["events"] == (PATIENTS.status == "dead").sum()
    assert len(re.findall(r">\d\.\d\d \[\d\.\d\d, \d\.\d\d\]", forest.to_svg())) == 5


def test_number_at_risk_that_is_small_at_one_of_two_sites_is_not_called_small():
    study = Study.local([PATIENTS[:12], PATIENTS[12:]], updates="per-site", exact_times=True)
    figure = study.km("days", "status").to_svg()
    assert "† &lt;5 at a site" in figure
    assert ">&lt;5<" not in figure


def test_name_of_a_coefficient_is_split_around_colons_in_labels():
    assert split_term("cut(age, 60, 70)[T.[60, 70)]:ratio[T.1:2]:log(x)") == [
        Factor("cut(age, 60, 70)", "[60, 70)"),
        Factor("ratio", "1:2"),
        Factor("log(x)", None),
    ]


def save_items(results, folder):
    """Save a plan's items, and return the content of the files by the item's number and the
    suffix.
    """
    results.save_items(folder)
    return {
        path.name[:2] + path.suffix: path.read_text(encoding="utf-8-sig")
        for path in folder.iterdir()
    }


def list_lines(svg):
    """Return the texts of a figure, grouped by their baseline."""
    lines = {}
    for text in ElementTree.fromstring(svg).iter("{http://www.w3.org/2000/svg}text"):
        lines.setdefault(text.get("y"), []).append(text.text)
    return list(lines.values())


@pytest.mark.slow
def test_items_stand_by_themselves_as_a_journal_prints_them(run, tmp_path):
    plan = add_question(
        kind="cox",
        columns=["months", "status"],
        formula="decade",
        by="site",
        where="eligible",
        show="figure",
    )
    plan = plan.replace(
        "[labels]", '[labels]\n"ecog is not missing" = "ECOG recorded"\nstatus = "Vital status"'
    )
    results = run(start(), plan)
    files = save_items(results, tmp_path / "items")
    assert "ECOG recorded,8,352" in files["01.csv"]
    assert '<th scope="colgroup" colspan="2">Sex</th>' in files["02.html"]
    assert "IQR, interquartile range; SD, standard deviation." in files["02.html"]

    women = PATIENTS[PATIENTS.ecog.notna() & (PATIENTS.sex == "female")]
    times = results["Figure 1. Overall survival"].answer.plot.risk_times
    assert [
        "Sex: Female",
        *(str((women.days / 30.4375 >= time).sum()) for time in times),
    ] in list_lines(files["03.svg"])
    assert files["03.html"].index("<img") < files["03.html"].index("<table")
    assert "Median survival time: " in files["03.html"]

    forest = list_lines(files["04.svg"])
    assert ["Variable", "Events/n", "Hazard ratio (95% CI)"] in forest
    assert ["Female", "136/179", "1 (reference)"] in forest
    assert "stratified by site" in files["04.html"]
    assert "The event is “Vital status: dead”." in files["04.html"]

    header, *rows = list_lines(files["05.svg"])
    assert header == ["Age, per 10 years", "n", "Hazard ratio (95% CI)", "Weight, %"]
    assert [row[1] for row in rows[:5]] == ["117", "117", "118", "352", "352"]
    assert rows[-1][0].startswith("Heterogeneity: τ² = ")
    assert "<table" not in files["05.html"]
    assert "05.csv" not in files


def test_item_says_that_it_lacks_the_requested_figure(run, tmp_path):
    results = run(start(), add_question(kind="describe", columns="bmi", show="figure"))
    page = save_items(results, tmp_path / "items")["05.html"]
    assert "<table" in page
    assert "This answer has no figure." in page


@pytest.mark.parametrize(
    ("low", "high", "is_log", "expected"),
    [
        (0.65, 4.58, True, [0.5, 1, 2, 5]),
        (0.93, 1.08, True, [0.9, 0.95, 1, 1.05, 1.1]),
        (0.003, 700, True, [1e-3, 1e-2, 0.1, 1, 10, 100, 1000]),
        (-0.3, 1.2, False, [-0.5, 0, 0.5, 1, 1.5]),
    ],
)
def test_axis_of_a_forest_plot_encloses_every_interval_with_round_ticks(
    low, high, is_log, expected
):
    assert choose_ticks(low, high, is_log=is_log) == pytest.approx(expected)


def test_table_one_of_a_private_study_has_no_empty_group_sizes(run, tmp_path):
    study = Study.local(
        [PATIENTS] * 3,
        epsilon=5,
        columns=["age", "sex"],
        ranges={"age": (40, 90)},
        categories={"sex": ["female", "male"]},
    )
    results = run(
        study, '[[question]]\ntitle = "Table 1"\nkind = "describe"\ncolumns = "age"\nby = "sex"\n'
    )
    assert save_items(results, tmp_path / "items")["01.csv"].startswith(
        "Characteristic,sex: female,sex: male\n"
    )
