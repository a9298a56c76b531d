"""Sensitivity under differential privacy: removing one row, or one person, moves each unnoised sum
by at most the noise's bound.

Each algorithm runs to its end on a table and on a neighbour of it. Both receive the same totals, as
they would from the noisy mechanism.
"""

import itertools

import numpy as np
import pytest

from peer.analytics.dataset_snapshots import read_frame
from peer.analytics.disclosure.suppression import Suppressor
from peer.analytics.local_simulation import LocalStudy
from peer.analytics.queries.query_builder import build_card, build_discovery
from peer.analytics.queries.query_execution import PRIVATE, answer_question
from peer.analytics.queries.request_schemas import QuestionRequest, StudyOptions
from peer.learning.differential_privacy.training import train_privately
from peer.learning.errors import DataError
from peer.learning.models.base import CohortInfo
from peer.privacy.mechanism import UNIT
from peer.tabular.profiling.column_types import make_date_columns, make_one_hot_columns
from peer.worker.dataset_split import load_split
from protocol.cards.task_drafts import draft_private_task, draft_task
from protocol.cards.tasks import PRIVATE_MODELS, Column, Target, Thresholds
from protocol.model_registry import KINDS
from protocol.studies.queries import DATE_UNIT, StudyColumn

pytestmark = pytest.mark.slow_file

NAMES = ("patient", "age", "level", "ward", "seen", "outcome")

RARE_CELLS = [
    ("age", "?"),
    ("age", "-999"),
    ("age", "999"),
    ("age", "88"),
    ("age", "40 x"),
    ("level", "2.5"),
    ("level", "1,5"),
    ("ward", "Eyes"),
    ("seen", "2024-03-05 10:30"),
    ("seen", "13/01/2024"),
    ("seen", "01/13/2024"),
    ("seen", "45.01.02"),
]
"""Cells that occur once, and from which a reader could infer how to read the other rows."""

LAYOUTS = ("csv", "semicolons", "header line", "named columns", "folder")
MAPPINGS = (
    {},
    {"age:999": "NA", "ward:Eyes": "ICU"},
    {"level:1.476": "1476", "seen:12/31/2024": "2024-12-31"},
)
SPLITS = (
    {},
    {"holdout": 0.0},
    {"holdout": 0.5},
    {"split_by": "patient"},
    {"test": True},
    {"split_by": "patient", "test": True},
)

QUESTIONS = (
    QuestionRequest(kind="count", by=["ward", "month(seen)"]),
    QuestionRequest(kind="mean", columns=["age", "level"], by=["outcome"]),
    QuestionRequest(kind="histogram", columns=["level"]),
    QuestionRequest(kind="corr", columns=["age", "level"]),
    QuestionRequest(kind="glm", formula="outcome ~ age + ward", family="binomial", event="ill"),
    QuestionRequest(kind="crosstab", columns=["ward", "outcome"], where=["age > 30"]),
    QuestionRequest(kind="quantiles", columns=["age", "level"], by=["ward"]),
    QuestionRequest(kind="describe", columns=["age", "ward"], by=["outcome"]),
    QuestionRequest(kind="km", columns=["age", "outcome"], by=["ward"], event="ill"),
    QuestionRequest(kind="flow", name="adults", columns=["age > 30", "ward == ICU"]),
)

SIMILAR_DEVICES = 30
"""The factor by which totals exceed one device's sums. The algorithms would otherwise take these
small tables for noise.
"""


def make_rows(random, rare_cell):
    """Return a table with missing identifiers, duplicates and ambiguous cells. Its first row holds
    `rare_cell`.
    """
    rows = []
    for k in range(48):
        row = {
            "patient": random.choice(["", f"P{random.integers(12)}"]),
            "age": {5: "41 H", 9: "999"}.get(k, str(random.integers(20, 60))),
            "level": f"{random.integers(1, 9)}.{random.integers(100, 999)}",
            "ward": random.choice(["ICU", "Surgery", "", "?"]),
            "seen": f"{random.integers(1, 13):02}/{random.integers(1, 13):02}/2024",
            "outcome": random.choice(["ill", "well"]),
        }
        rows += [row] * random.choice([1, 1, 1, 3])
    return [rows[0] | dict([rare_cell]), *rows[1:]]


def write_source(folder, rows, layout):
    separator = ";" if layout == "semicolons" else ","
    header = separator.join(NAMES) + "\n"
    lines = [separator.join(f'"{row[name]}"' for name in NAMES) + "\n" for row in rows]
    folder.mkdir(exist_ok=True)
    if layout == "folder":
        (folder / "1.csv").write_text(header + "".join(lines[:20]))
        (folder / "2.csv").write_text(header + "".join(lines[20:]))
        return str(folder)
    variants = {
        "header line": ("Export\n" + header, "#header=2"),
        "named columns": ("", "#header=" + ",".join(NAMES)),
    }
    above, option = variants.get(layout, (header, ""))
    (folder / "rows.csv").write_text(above + "".join(lines))
    return str(folder / "rows.csv") + option


def advance(algorithm, total):
    """Return an algorithm's next step, or None if it has finished."""
    try:
        return algorithm.send(total)
    except StopIteration:
        return None


def measure_sensitivity(first, second):
    """Run two algorithms to their end, and return the change of each noisy sum as a multiple of the
    assumed bound.

    Everything else that leaves a device must not depend on the rows: the number, size and cost of
    the sums, and any sum without noise.
    """
    changes = []
    total = None
    while True:
        step = advance(first, total)
        neighbour = advance(second, total)
        if step is None or neighbour is None:
            assert step is neighbour
            return changes
        assert (step.rho, step.point, step.values.shape) == (
            neighbour.rho,
            neighbour.point,
            neighbour.values.shape,
        )
        if step.rho is None:
            assert np.array_equal(step.values, neighbour.values)
        else:
            changes.append(np.linalg.norm(step.values - neighbour.values) / UNIT)
        total = SIMILAR_DEVICES * step.values if step.rho is not None else step.values


def count_changed_rows(first, second):
    keys = [np.nan_to_num(np.c_[rows.X, rows.y], nan=-1e9) for rows in (first, second)]
    _, indices = np.unique(np.concatenate(keys), axis=0, return_inverse=True)
    signs = np.repeat([1, -1], [len(first), len(second)])
    return int(np.abs(np.bincount(indices.ravel(), signs)).sum())


def make_private_task(model="lda", *, has_ranges=True):
    age_range = {"low": 0.0, "high": 2000.0} if has_ranges else {}
    level_range = {"low": 0.0, "high": 10_000.0} if has_ranges else {}
    columns = [
        Column("age", True, **age_range),
        *make_one_hot_columns("ward", ["ICU", "Surgery", ""], ()),
        *make_date_columns("seen", ["hour", "season"], (), is_gappy=True),
    ]
    if KINDS[model].does == "estimates":
        target = Target("level", (), **level_range)
    else:
        columns.insert(1, Column("level", True, **level_range))
        target = (
            Target("outcome", ("ill", "well"))
            if KINDS[model].does == "classifies"
            else Target("", ())
        )
    task = draft_task(
        tuple(columns),
        target,
        model,
        privacy="sums",
        updates="batched",
        thresholds=Thresholds(1, 3),
    )
    return draft_private_task(task, 10.0)


def measure_training(task, neighbours):
    return measure_sensitivity(
        *(train_privately(task, rows, CohortInfo(1, 0)) for rows in neighbours)
    )


def make_private_study(unit, *, has_ranges=True):
    categories = {"ward": ["ICU", "Surgery"], "outcome": ["ill", "well"]}
    ranges = {"seen": (2000.0, 2030.0)}
    if has_ranges:
        ranges |= {"age": (0.0, 100.0), "level": (0.0, 10_000.0)}
    options = StudyOptions(
        name="visits", epsilon=10.0, unit=unit, categories=categories, ranges=ranges
    )
    numbers = [
        StudyColumn("age", True),
        StudyColumn("level", True),
        StudyColumn("seen", True, DATE_UNIT),
    ]
    return build_card(
        options,
        [*numbers, StudyColumn("ward", False), StudyColumn("outcome", False)],
        bytes(32),
        bytes(32),
        bytes(16),
    )


@pytest.mark.parametrize("has_ranges", [True, False])
@pytest.mark.parametrize("model", PRIVATE_MODELS)
def test_an_outlier_moves_every_sum_of_a_model_by_at_most_the_bound(tmp_path, model, has_ranges):
    task = make_private_task(model, has_ranges=has_ranges)
    rows = make_rows(np.random.default_rng(2), ("age", "1999"))
    rows[0]["level"] = "9999.5"
    whole = load_split(task, {"source": write_source(tmp_path, rows, "csv"), "holdout": 0.0}).train
    changes = measure_training(task, [whole, whole.take(np.arange(1, len(whole)))])
    assert 0.5 < max(changes) <= 1.0, "the outlier must come near the bound"


@pytest.mark.slow
@pytest.mark.parametrize("models", [("lda", "gaussian-nb"), PRIVATE_MODELS])
def test_one_row_moves_the_sums_of_a_task_by_at_most_the_bound(tmp_path, models):
    random = np.random.default_rng(len(models))
    tasks = [
        make_private_task(model, has_ranges=has_ranges)
        for model in models
        for has_ranges in (True, False)
    ]
    combinations = list(itertools.product(LAYOUTS, MAPPINGS, SPLITS))
    n_compared = 0
    for layout, mapping, split in combinations:
        task = tasks[random.integers(len(tasks))]
        rows = make_rows(random, RARE_CELLS[random.integers(len(RARE_CELLS))])
        settings = {"map": mapping, **split}
        if "test" in split:
            settings["test"] = write_source(tmp_path / "test", rows[1:4], "csv")
        removed = random.choice([0, random.integers(len(rows))])
        tables = rows, rows[:removed] + rows[removed + 1 :]
        try:
            neighbours = [
                load_split(
                    task, settings | {"source": write_source(tmp_path / layout, each, layout)}
                ).train
                for each in tables
            ]
        except DataError:  # Whether a device can read its file is not protected.
            continue
        assert count_changed_rows(*neighbours) <= 1, (layout, mapping, split, rows[removed])
        assert max(measure_training(task, neighbours)) <= 1.0, (task.model, layout, mapping, split)
        n_compared += 1
    assert n_compared > 0.75 * len(combinations), "most tables must be readable"


@pytest.mark.parametrize("rare_cell", RARE_CELLS)
def test_one_cell_does_not_change_how_other_rows_are_read(tmp_path, rare_cell):
    rows = make_rows(np.random.default_rng(1), rare_cell)
    sources = [
        write_source(tmp_path / name, each, "csv")
        for name, each in (("whole", rows), ("part", rows[1:]))
    ]
    mapping = {}
    if rare_cell == ("seen", "01/13/2024"):
        with pytest.raises(DataError, match="With differential privacy, you must state") as refusal:
            load_split(make_private_task(), {"source": sources[0]})
        suggestion = refusal.value.next.split("   ")[0].split()[-1]
        mapping = dict([suggestion.split("=")])
    whole, part = (
        load_split(make_private_task(), {"source": source, "map": mapping, "holdout": 0.0}).train
        for source in sources
    )
    assert count_changed_rows(whole, part) == 1


def test_cells_that_would_decide_a_separator_need_the_owners_statement(tmp_path):
    rows = make_rows(np.random.default_rng(1), ("level", "1,5"))
    for index in range(1, 10):
        rows[index]["level"] = f"{index},5"
    source = write_source(tmp_path / "whole", rows, "csv")
    with pytest.raises(DataError, match="With differential privacy, you must state"):
        load_split(make_private_task(), {"source": source})


def remove_first(rows, unit):
    """Return a table without its first row, or without all rows of that row's person."""
    if unit is None:
        return rows[1:]
    return [row for row in rows if row[unit] != rows[0][unit]]


def start_question(study, question):
    return answer_question(
        study.card,
        question,
        study.frames[0],
        3,
        Suppressor(study.card.min_cell, 0, bytes(32), bytes),
    )


@pytest.mark.slow
@pytest.mark.parametrize("unit", [None, "patient"])
def test_one_row_or_person_moves_the_sums_of_a_study_by_at_most_the_bound(tmp_path, unit):
    random = np.random.default_rng(7)
    card = make_private_study(unit)
    n_compared = 0
    for layout, mapping in itertools.product(LAYOUTS, MAPPINGS):
        rows = make_rows(random, RARE_CELLS[random.integers(len(RARE_CELLS))])
        others = remove_first(rows, unit)
        mapping = mapping | {"seen:31/12/2024": "2024-12-31"}
        try:
            frames = [
                read_frame(card, write_source(tmp_path / layout, each, layout), mapping)[0]
                for each in (rows, others)
            ]
        except DataError:
            continue
        studies = [LocalStudy(card, [frame] * 3, random.bytes) for frame in frames]
        for request in QUESTIONS:
            question = studies[0].plan(request)
            changes = measure_sensitivity(*(start_question(study, question) for study in studies))
            assert max(changes) <= 1.0, (layout, request)
        n_compared += 1
    assert n_compared >= 10, "most tables must be readable"


@pytest.mark.parametrize("unit", [None, "patient"])
def test_one_row_or_person_moves_the_search_for_ranges_by_at_most_the_bound(tmp_path, unit):
    card = make_private_study(unit, has_ranges=False)
    rows = make_rows(np.random.default_rng(3), ("age", "88"))
    question = build_discovery(bytes(32), card, card.columns)
    algorithms = []
    for table in (rows, remove_first(rows, unit)):
        frame = read_frame(
            card, write_source(tmp_path, table, "csv"), {"seen:31/12/2024": "2024-12-31"}
        )[0]
        algorithms.append(
            answer_question(
                card, question, frame, 3, Suppressor(card.min_cell, 0, bytes(32), bytes)
            )
        )
    changes = measure_sensitivity(*algorithms)
    assert len(changes) == 2
    assert 0.0 < max(changes) <= 1.0


def test_every_private_kind_of_question_is_covered():
    assert {request.kind for request in QUESTIONS} | {"discover"} == PRIVATE.keys()


@pytest.mark.parametrize("option", ["#carry=patient", "#pivot=ward,patient,level"])
def test_reshaping_is_refused(tmp_path, option):
    source = (
        write_source(tmp_path, make_rows(np.random.default_rng(0), ("ward", "ICU")), "csv") + option
    )
    with pytest.raises(DataError, match="cannot be used with an epsilon"):
        load_split(make_private_task(), {"source": source})
    with pytest.raises(DataError, match="cannot be used with an epsilon"):
        read_frame(make_private_study("patient"), source, {})


def test_an_unlabelled_totals_row_is_refused(make_file):
    task = draft_private_task(
        draft_task((Column("a", True), Column("b", True)), Target("y", ()), "ridge"), 3.0
    )
    source = make_file(
        "name,a,b,y\n" + "".join(f"n{k},{k},{2 * k},1\n" for k in range(10)) + "all,45,90,10\n"
    )
    with pytest.raises(DataError, match="totals in line 12"):
        load_split(task, {"source": source})


def test_a_study_warns_its_owner_of_a_range_that_clips_many_rows(tmp_path):
    rows = [
        row | {"age": "250", "seen": "2024-01-01"}
        for row in make_rows(np.random.default_rng(0), ("ward", "ICU"))
    ]
    notes = read_frame(make_private_study(None), write_source(tmp_path, rows, "csv"), {})[1]
    assert (
        "100% of the values of age are outside its range, 0 to 100. They are clipped, which distorts the result."
        in notes
    )
