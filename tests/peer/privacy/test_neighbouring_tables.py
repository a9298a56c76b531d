"""Under noise, a site sends the same bytes at the same simulated times with or without one row,
apart from its noisy sums.
"""

from dataclasses import replace

import msgspec
import numpy as np
import pytest

from peer.analytics.queries.query_execution import PRIVATE
from peer.analytics.queries.request_schemas import QuestionRequest, StudyOptions
from peer.cli.datasets.row_preview import draft_from_card, format_row_preview
from peer.client.responses import view_response
from peer.core.tasks.reporting.summary import describe
from peer.drafting.builder import build_task
from peer.drafting.network_view import Member, NetworkView
from peer.drafting.options import Clusters, TaskOptions
from peer.drafting.task_request import NewTask
from peer.tabular.loader import read_rows
from peer.tabular.new_task_request import propose_card
from peer.tabular.profiling.column_inference import infer_definitions
from peer.tabular.profiling.dataset_profile import derive_card_fields, profile_source
from protocol.cards.task_drafts import replace_task
from protocol.cards.tasks import PRIVATE_MODELS
from protocol.model_registry import KINDS
from protocol.studies.queries import DATE_UNIT, StudyColumn
from tests.peer.privacy.noisy_runs import run_study, run_task

pytestmark = pytest.mark.slow

PATIENT = {
    "patient": "P99",
    "age": "97",
    "dose": "2.5",
    "ward": "ICU",
    "seen": "2024-03-05",
    "days": "4",
    "outcome": "ill",
}
"""The row that tells the two tables apart. No other row of the site has an age above 95."""

ODD_CELLS = [
    ("dose", ""),
    ("dose", "refused"),
    ("dose", "1e300"),
    ("dose", "-inf"),
    ("dose", "5000"),
    ("dose", "2,5"),
    ("dose", "3 mg"),
    ("dose", "true"),
    ("ward", "Eyes"),
    ("ward", "x" * 300),
    ("seen", "soon"),
    ("seen", "01/13/2024"),
    ("seen", "03/04/2024"),
    ("seen", "9999-12-31"),
    ("days", "-3"),
    ("days", "many"),
    ("days", "1e300"),
    ("days", ""),
    ("outcome", "syphilis"),
    ("outcome", ""),
]

CATEGORIES = {"ward": ("ICU", "Surgery")}
RANGES = {"age": (0.0, 120.0), "dose": (0.0, 10.0), "days": (0.0, 30.0)}
ONLY_PATIENT = ["age > 95"]

QUESTIONS = [
    QuestionRequest(kind="count", by=["ward", "month(seen)"]),
    QuestionRequest(kind="mean", columns=["dose", "days"], by=["outcome"]),
    QuestionRequest(kind="histogram", columns=["dose"]),
    QuestionRequest(kind="corr", columns=["age", "dose"]),
    QuestionRequest(kind="glm", formula="outcome ~ dose + ward", family="binomial", event="ill"),
    QuestionRequest(kind="crosstab", columns=["ward", "outcome"]),
    QuestionRequest(kind="quantiles", columns=["dose"], by=["ward"]),
    QuestionRequest(kind="describe", columns=["dose", "ward"], by=["outcome"]),
    QuestionRequest(kind="km", columns=["days", "outcome"], by=["ward"], event="ill"),
    QuestionRequest(kind="flow", name="oldest", columns=["age > 95", "ward == ICU"]),
]


def make_rows(count, max_age):
    random = np.random.default_rng(count)
    rows = []
    for number in range(count):
        row = {
            "patient": f"P{number // 2}",
            "age": str(random.integers(70, max_age)),
            "dose": f"{random.uniform(1, 9):.1f}",
            "ward": random.choice(CATEGORIES["ward"]),
            "seen": f"2024-{random.integers(1, 13):02}-{random.integers(1, 29):02}",
            "days": f"{random.uniform(1, 20):.1f}",
            "outcome": random.choice(["ill", "well"]),
        }
        rows.append(row)
    return rows


def write_table(path, rows):
    lines = [",".join(PATIENT)]
    for row in rows:
        lines.append(",".join(f'"{cell}"' for cell in row.values()))
    path.write_text("\n".join(lines) + "\n")
    return str(path)


@pytest.fixture(scope="module")
def others(tmp_path_factory):
    return write_table(tmp_path_factory.mktemp("others") / "others.csv", make_rows(200, 120))


def draft(source, model="ridge", define=(), where=(), **options):
    target = {"estimates": "days", "classifies": "outcome"}.get(KINDS[model].does)
    definitions = None
    if define or where:
        definitions = infer_definitions(source, define, where)
    profile = profile_source(source, target, definitions=definitions)
    fields = propose_card(
        derive_card_fields(profile, model, leave_out={"patient", "outcome"} - {target})
    )
    schema = msgspec.convert(
        {
            **fields,
            "name": "noisy",
            "model": model,
            "definitions": msgspec.to_builtins(definitions),
        },
        NewTask,
    )
    options = {"ranges": RANGES, "categories": CATEGORIES, **options}
    if target == "outcome":
        options["classes"] = ("ill", "well")
    members = tuple(
        Member(f"{number:064x}", f"site{number}", capabilities=("definitions",))
        for number in (1, 2)
    )
    return build_task(
        schema, TaskOptions(epsilon=9.0, **options), NetworkView("00" * 32, "author", members), 0
    ).task


def compare_neighbours(folder, run, cells, rows=None):
    """Call `run` on a table without the patient, and on one with the patient for each of `cells`,
    and compare the transcripts.
    """
    rows = rows or make_rows(16, 95)
    without = run(write_table(folder / "site.csv", rows), None)
    leaks = []
    for name, cell in cells:
        table = [*rows[:8], PATIENT | {name: cell}, *rows[8:]]
        neighbour = run(write_table(folder / "site.csv", table), without)
        if neighbour.sent != without.sent or neighbour.errors != without.errors:
            leaks.append((name, cell[:20], (neighbour.errors + without.errors)[:1]))
    assert not leaks
    assert not without.errors
    assert without.sums
    assert without.is_complete


def compare_tasks(folder, others, task, cells=(("age", "97"),), rows=None, **split):
    split = {"holdout": 0.0, **split}
    compare_neighbours(
        folder,
        lambda source, replayed: run_task(task, others, source, split, replayed),
        cells,
        rows,
    )


def compare_studies(folder, others, questions, cells, rows=None, unit=None):
    categories = {"ward": ["ICU", "Surgery"], "outcome": ["ill", "well"]}
    options = StudyOptions(
        name="noisy",
        epsilon=9.0,
        unit=unit,
        categories=categories,
        ranges=RANGES | {"seen": (2020.0, 2030.0)},
    )
    columns = [StudyColumn(name, True) for name in RANGES]
    columns += [
        StudyColumn("seen", True, DATE_UNIT),
        StudyColumn("ward", False),
        StudyColumn("outcome", False),
    ]
    homes = (folder / f"run{number}" for number in range(len(cells) + 1))

    def run(source, replayed):
        return run_study(options, columns, questions, next(homes), others, source, replayed)

    compare_neighbours(folder, run, cells, rows)


@pytest.mark.parametrize("split", [{}, {"holdout": 0.999}, {"holdout": 0.2, "split_by": "patient"}])
def test_filter_does_not_show_whether_a_row_meets_it(tmp_path, others, split):
    compare_tasks(tmp_path, others, draft(others, where=ONLY_PATIENT), **split)


def test_filter_does_not_show_whether_the_test_file_has_a_row(tmp_path, others):
    compare_tasks(
        tmp_path, others, draft(others, where=ONLY_PATIENT), test=str(tmp_path / "site.csv")
    )


@pytest.mark.parametrize(
    "formula",
    [
        "1 / (age - 97)",
        "exp(ifelse(age == 97, 600, 1))",
        "log(age - 96)",
        "ifelse(age > 95, dose, -999)",
    ],
)
def test_formula_cannot_make_one_row_fail(tmp_path, others, formula):
    compare_tasks(
        tmp_path,
        others,
        draft(others, define=[f"probe = {formula}"], ranges=RANGES | {"probe": (1.0, 2.0)}),
    )


def test_comparison_does_not_show_whether_a_category_occurs(tmp_path, others):
    rows = [row | {"ward": "Eyes"} for row in make_rows(16, 95)]
    compare_tasks(tmp_path, others, draft(others, where=["ward == 'ICU' or age > 0"]), rows=rows)


def test_card_that_forbids_missing_values_does_not_show_one(tmp_path, others):
    task = draft(others)
    task = replace_task(
        task, columns=tuple(replace(column, is_gappy=False) for column in task.columns)
    )
    compare_tasks(tmp_path, others, task, [("dose", ""), ("seen", "")])


@pytest.mark.parametrize("name", ["dose", "seen", "days"])
def test_only_value_of_a_column_is_not_shown(tmp_path, others, name):
    rows = [row | {name: ""} for row in make_rows(16, 95)]
    compare_tasks(tmp_path, others, draft(others), [(name, PATIENT[name]), (name, "refused")], rows)


def test_invalid_cell_does_not_change_how_other_numbers_are_read(tmp_path, others):
    rows = [row | {"dose": f"{row['dose']} H"} for row in make_rows(16, 95)]
    compare_tasks(tmp_path, others, draft(others), [("dose", "see note 3")], rows)


@pytest.mark.parametrize(
    "options",
    [
        {"model": "lda"},
        {"model": "ridge", "where": ONLY_PATIENT},
        {
            "model": "ridge",
            "where": ["dose > 0 and year(seen) > 2000"],
            "ranges": {},
            "clusters": Clusters(names=("north", "south")),
        },
    ],
)
def test_task_does_not_show_an_odd_cell(tmp_path, others, options):
    compare_tasks(tmp_path, others, draft(others, **options), ODD_CELLS)


@pytest.mark.parametrize("model", PRIVATE_MODELS)
def test_every_model_trains_alike_on_one_row_and_on_none(tmp_path, others, model):
    compare_tasks(tmp_path, others, draft(others, model, where=ONLY_PATIENT), [("days", "-3")])


def test_study_does_not_show_an_odd_cell(tmp_path, others):
    compare_studies(tmp_path, others, QUESTIONS[:2], ODD_CELLS)


@pytest.mark.parametrize("unit", [None, "patient"])
def test_every_question_is_answered_alike_for_one_row_and_for_none(tmp_path, others, unit):
    assert {question.kind for question in QUESTIONS} | {"discover"} == PRIVATE.keys()
    *filterable, flow = QUESTIONS
    questions = [msgspec.structs.replace(question, where=ONLY_PATIENT) for question in filterable]
    compare_studies(
        tmp_path,
        others,
        [*questions, flow],
        [("days", "-3"), ("dose", ""), ("patient", "")],
        unit=unit,
    )


@pytest.mark.parametrize(
    ("model", "name", "cell"),
    [
        ("lda", "outcome", "syphilis"),
        ("poisson", "days", "-3"),
        ("ridge", "dose", "1e300"),
        ("ridge", "seen", "soon"),
    ],
)
def test_owner_is_told_of_an_unusable_cell(tmp_path, others, model, name, cell):
    source = write_table(tmp_path / "site.csv", [*make_rows(16, 95), PATIENT | {name: cell}])
    notes = read_rows(draft(others, model), source, {}).notes
    assert any(name in note and cell in note for note in notes), notes


@pytest.mark.parametrize("model", ["ridge", "pca", "boosted-classifier"])
def test_preview_tells_the_owner_of_an_empty_selection(tmp_path, others, model):
    card = msgspec.to_builtins(describe(bytes(32), draft(others, model, where=ONLY_PATIENT)))
    source = write_table(tmp_path / "site.csv", make_rows(16, 95))
    assert "only noise" in format_row_preview(draft_from_card(view_response(card)), source, {})[-1]
