"""Tasks with derived columns and a population."""

import json
from contextlib import suppress
from dataclasses import replace

import msgspec
import numpy as np
import pandas as pd
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from sklearn.discriminant_analysis import LinearDiscriminantAnalysis

from peer.consent.standing_consent import StandingTerms, find_excess
from peer.core.tasks.reporting.summary import describe
from peer.drafting.builder import build_task
from peer.drafting.network_view import Member, NetworkView
from peer.drafting.options import DraftError, TaskOptions
from peer.drafting.task_request import NewTask
from peer.expressions.task_definitions import list_leaking_columns
from peer.learning.errors import DataError
from peer.learning.export.formats import load, serialize_model
from peer.learning.local_statistics import compute_statistics
from peer.learning.models import fit
from peer.tabular.loader import read_rows, read_rows_and_table
from peer.tabular.mapping.category_proposals import find_proposal
from peer.tabular.mapping.column_mapping import ColumnMismatch
from peer.tabular.new_task_request import propose_card
from peer.tabular.preview import preview
from peer.tabular.profiling.column_inference import infer_definitions
from peer.tabular.profiling.dataset_profile import derive_card_fields, profile_source
from peer.text.reading_doubt import DOUBTFUL_READING
from peer.text.user_messages import get_cause
from protocol.cards.task_drafts import replace_task
from protocol.cards.tasks import Task
from protocol.studies.queries import ARITY, Comparison, Definition, Node
from protocol.wire import decode
from scenarios.scenario import expand_cells, parse, partition_dataset
from tests.feature_arrays import read_features, read_manual_row

pytestmark = pytest.mark.slow_file

DEFINE = ["death5 = died == 'yes' and months <= 60", "bmi = weight_kg / (height / 100)^2"]
WHERE = ["months > 60 or died == 'yes'"]


def make_patients(seed, count=300):
    random = np.random.default_rng(seed)
    age = random.uniform(40, 90, count).round(1)
    patients = pd.DataFrame(
        {
            "age": age,
            "weight_kg": random.normal(80, 12, count).round(1),
            "height": random.integers(150, 200, count),
        }
    )
    patients["months"] = random.exponential(6000 / age).round(1)
    patients["died"] = random.choice(["yes", "no"], count)
    patients.loc[::37, "months"] = np.nan
    return patients


def prepare(patients):
    """Apply DEFINE and WHERE with pandas. A death at an unknown time is in the population, but has
    no label.
    """
    kept = patients[((patients.months > 60) | (patients.died == "yes")) & patients.months.notna()]
    X = kept[["age", "weight_kg", "height"]].assign(bmi=kept.weight_kg / (kept.height / 100) ** 2)
    return X, ((kept.died == "yes") & (kept.months <= 60)).astype(int)


def save(patients, path, **options):
    patients.to_csv(path, index=False, **options)
    return str(path)


def draft(source, define=DEFINE, where=WHERE, target="death5", **options):
    definitions = infer_definitions(source, define, where)
    profile = profile_source(source, target, definitions=definitions)
    fields = derive_card_fields(profile, leave_out=list_leaking_columns(definitions, [target]))
    schema = msgspec.convert(
        {
            "name": "five-year",
            **propose_card(fields),
            "definitions": msgspec.to_builtins(definitions),
        },
        NewTask,
    )
    members = tuple(Member(f"{k:064x}", f"site{k}", capabilities=("definitions",)) for k in (1, 2))
    return build_task(
        schema, TaskOptions(**options), NetworkView("00" * 32, "author", members), 0
    ).task


def fit_sites(task, sites):
    """Fit the model from the mean of the sites' statistics, as the network does."""
    statistics = [compute_statistics(task, rows) for rows in sites]
    return fit(
        task,
        {name: np.mean([each[name] for each in statistics], axis=0) for name in statistics[0]},
        None,
    )


@pytest.fixture(scope="module")
def source(tmp_path_factory):
    return save(make_patients(0), tmp_path_factory.mktemp("site") / "author.csv")


@pytest.fixture(scope="module")
def task(source):
    return draft(source, privacy="open", alpha=0.0)


def test_card_leaves_out_the_sources_of_the_target_and_survives_the_wire(task):
    assert [column.name for column in task.columns] == ["age", "weight_kg", "height", "bmi"]
    assert task.target.classes == ("0", "1")
    assert "definitions" in task.needs
    assert decode(Task, task.encode()) == task


def test_other_names_units_and_spellings_are_mapped_before_the_definitions(tmp_path, task):
    patients = make_patients(1)
    local = patients.assign(
        weight_kg=patients.weight_kg * 1000,
        died=patients.died.map({"yes": "si", "no": "no"}),
        bmi=0,
    )
    source = save(
        local.rename(columns={"weight_kg": "peso (g)", "months": "MONTHS"}),
        tmp_path / "site.csv",
        sep=";",
        decimal=",",
    )
    mapping = {"weight_kg": "peso (g)", "weight_kg: unit": "g"}
    with pytest.raises(DataError, match="has 'yes' in died") as caught:
        read_rows(task, source, mapping)
    assert caught.value.next == "chinwag data map five-year died:si=VALUE"
    with pytest.raises(DataError, match="The file has 'VALUE'"):
        read_rows(task, source, mapping | {"died:si": "VALUE"})
    assert not read_rows(task, source, mapping | {"died:si": "si"}).y.any()
    rows, _, is_kept = read_rows_and_table(task, source, mapping | {"died:si": "yes"})
    X, y = prepare(patients)
    np.testing.assert_allclose(rows.X, X)
    np.testing.assert_array_equal(rows.y, y)
    np.testing.assert_array_equal(np.flatnonzero(is_kept), X.index)


@pytest.mark.slow
def test_derived_target_and_population_equal_scikit_learn_on_the_pooled_rows(tmp_path, task):
    sites = [make_patients(seed) for seed in (0, 1, 2)]
    model = fit_sites(
        task,
        [read_rows(task, save(site, tmp_path / f"{k}.csv"), {}) for k, site in enumerate(sites)],
    )
    X, y = prepare(pd.concat(sites, ignore_index=True))
    expected = LinearDiscriminantAnalysis(solver="lsqr").fit(X, y).predict_proba(X)
    np.testing.assert_allclose(model.predict_proba(X.to_numpy()), expected, atol=1e-6)


def test_prediction_takes_source_columns_and_covers_every_row(tmp_path, task, source):
    patients = make_patients(3, 20)[["age", "weight_kg", "height"]]
    new = save(patients, tmp_path / "new.csv")
    expected = patients.assign(bmi=patients.weight_kg / (patients.height / 100) ** 2)
    np.testing.assert_allclose(read_features(task, new, {}), expected)
    np.testing.assert_allclose(
        read_manual_row(task, {"age": 50, "weight_kg": 80, "height": "200"})[0], [[50, 80, 200, 20]]
    )

    model = fit_sites(task, [read_rows(task, source, {})])
    (tmp_path / "model.safetensors").write_bytes(
        serialize_model(model, "safetensors", model.describe())
    )
    assert model.describe()["derived_columns"]["bmi"] == "weight_kg / (height / 100) ^ 2"
    np.testing.assert_allclose(
        read_features(load(tmp_path / "model.safetensors").task, new, {}), expected
    )


def test_categories_and_dates_can_be_derived(tmp_path):
    visits = pd.DataFrame(
        {
            "admitted": pd.date_range("2024-01-01", periods=90),
            "stage": np.arange(90) % 3,
            "cost": np.arange(90) * 1.5,
        }
    )
    visits["left"] = visits.admitted + pd.to_timedelta(np.arange(90) % 7, "D")
    source = save(visits, tmp_path / "visits.csv")
    task = draft(
        source,
        ["stay = days(admitted, left)", "phase = recode(stage, 0 = 'early', else = 'late')"],
        ["month(admitted) < 3"],
        "cost",
    )
    rows = read_rows(task, source, {})
    names = [column.name for column in task.columns]
    np.testing.assert_array_equal(rows.X[:, names.index("stay")], np.arange(60) % 7)
    assert {
        text for column in task.columns if column.source == "phase" for text in column.texts
    } == {"early", "late"}
    assert not find_proposal(replace_task(task, is_extensible=True), source, {}).categories


def test_preview_shows_rows_of_the_population(task, source):
    result = preview(task, source, {})
    X, y = prepare(make_patients(0))
    newest = dict(zip(result["columns"], result["three"][0], strict=True))
    assert (result["rows"], float(newest["age"]), int(newest["death5"])) == (
        len(X),
        X.age.iloc[-1],
        y.iloc[-1],
    )
    assert float(newest["months"]) == make_patients(0).months[X.index[-1]]


def test_file_that_cannot_supply_the_definitions_is_refused(tmp_path, task, source):
    with pytest.raises(ColumnMismatch, match="has no column months"):
        read_rows(task, save(make_patients(1).drop(columns="months"), tmp_path / "short.csv"), {})
    with pytest.raises(DataError, match="meets the condition"):
        read_rows(
            task, save(make_patients(1).assign(months=3.5, died="no"), tmp_path / "young.csv"), {}
        )
    with pytest.raises(DataError, match="computes bmi"):
        read_rows(task, source, {"bmi": "age"})


@pytest.mark.parametrize(
    "nodes", [(Node("column", column="age"),), (Node("column", column="died"), Node("log"))]
)
def test_card_whose_expression_reads_an_unlisted_column_or_has_the_wrong_type_is_refused(
    task, source, nodes
):
    variables = (task.definitions.variables[0], Definition("bmi", nodes))
    with pytest.raises(DataError, match="definitions of five-year are not valid"):
        read_rows(
            replace(task, definitions=replace(task.definitions, variables=variables)), source, {}
        )


@pytest.mark.parametrize(
    ("define", "where", "message"),
    [
        (["death5"], [], "write NAME = EXPRESSION"),
        (["died == 'yes'"], [], "write NAME = EXPRESSION"),
        (["age = months"], [], "already a column"),
        (["x = montsh / 12"], [], "Did you mean 'months'"),
        (["x = 'months'"], [], "must use a column"),
        (["x = __import__('os')"], [], "not available"),
        ([], ["months"], "a comparison"),
    ],
)
def test_invalid_expression_is_explained(source, define, where, message):
    with pytest.raises(DataError, match=message):
        infer_definitions(source, define, where)


def test_derived_column_that_reads_a_source_of_the_target_leaks_it(source):
    definitions = infer_definitions(source, [*DEFINE, "years = months / 12"], [])
    assert list_leaking_columns(definitions, ["death5"]) == ["months", "died", "years"]
    assert list_leaking_columns(definitions, ["height"]) == ["bmi"]


def test_consent_names_source_columns_and_needs_exact_answers(source):
    task = draft(source, privacy="sums", updates="batched")
    form = describe(bytes(32), task)["form"]
    assert (form["columns"], form["targets"]) == (
        ["age", "weight_kg", "height", "months", "died"],
        [],
    )
    assert "death5 = died == 'yes' and months <= 60" in " ".join(form["details"])
    terms = StandingTerms(
        device="00" * 32,
        device_name="",
        dataset="",
        dataset_name="",
        columns=form["columns"],
        until=1.0,
    )
    assert "defines" in find_excess(terms, task, {}, 0.0)
    terms = msgspec.structs.replace(terms, exact_answers=True)
    assert find_excess(terms, task, {}, 0.0) is None
    assert (
        find_excess(msgspec.structs.replace(terms, columns=form["columns"][:-1]), task, {}, 0.0)
        == "it also reads died"
    )


def test_private_task_needs_a_range_and_lists_no_category_of_the_author(source):
    with pytest.raises(DraftError, match=r"needs a declared range \(--range\): bmi"):
        draft(source, epsilon=1.0, classes=("0", "1"))
    task = draft(source, epsilon=1.0, classes=("0", "1"), ranges={"bmi": (10.0, 60.0)})
    assert all(column.levels is None for column in task.definitions.columns)


def test_scenario_applies_definitions_to_every_file(tmp_path):
    sites = [make_patients(seed) for seed in (0, 1)]
    for number, site in enumerate(sites):
        save(site, tmp_path / f"{number}.csv")
    data = {
        "source": str(tmp_path),
        "partition": "files",
        "target": "death5",
        "define": "\n".join(DEFINE),
        "where": WHERE[0],
    }
    text = "[data]\n" + "".join(f"{key} = {json.dumps(value)}\n" for key, value in data.items())
    dataset = partition_dataset(expand_cells(parse(text, "five-year"))[0], 0).dataset
    X, y = prepare(pd.concat(sites))
    assert [column.name for column in dataset.task.columns] == list(X.columns)
    assert len(dataset.train) + len(dataset.test) == len(X)
    assert dataset.train.y.sum() + dataset.test.y.sum() == y.sum()


LEAVES = [
    *(
        Node("column", column=name)
        for name in ("months", "died", "death5", "bmi", "age", "year(months)")
    ),
    Node("number", number=1e24),
    Node("label", label="yes"),
    Node("missing"),
    Node("test", test=Comparison("months", "in", (), ("yes",))),
    Node("test", test=Comparison("died", "<", (1.0,), ())),
]


def apply_any_operation(operands):
    def apply(operation):
        arguments = st.tuples(*[operands] * ARITY[operation])
        return arguments.map(
            lambda trees: (*(node for tree in trees for node in tree), Node(operation))
        )

    return st.sampled_from([operation for operation, arity in ARITY.items() if arity]).flatmap(
        apply
    )


EXPRESSIONS = st.recursive(
    st.sampled_from(LEAVES).map(lambda node: (node,)), apply_any_operation, max_leaves=4
)


@pytest.mark.slow
@settings(max_examples=100, deadline=None)
@given(EXPRESSIONS, st.booleans())
def test_any_expression_on_a_card_is_evaluated_or_refused(task, source, nodes, is_condition):
    changes = (
        {"where": nodes}
        if is_condition
        else {"variables": (task.definitions.variables[0], Definition("bmi", nodes))}
    )
    task = replace(task, definitions=replace(task.definitions, **changes))
    assert describe(bytes(32), task)["definition_lines"]
    with suppress(DataError):
        assert not np.isinf(read_rows(task, source, {}).X).any()


def test_task_keeps_its_reading_of_a_doubtful_source_until_it_is_mapped(tmp_path):
    patients = make_patients(0).assign(born="14/03/68", seen="2020-06-01")
    source = save(patients, tmp_path / "site.csv")
    task = draft(source, ["years = age(born, seen)"], [], "died")
    place = [column.name for column in task.columns].index("years")
    for mapping, is_doubted in (({}, True), ({"born: latest year": "2027"}, False)):
        rows = read_rows(task, source, mapping)
        assert (rows.X[:, place] < 0).all() == is_doubted
        assert (DOUBTFUL_READING in map(get_cause, rows.notes)) == is_doubted
