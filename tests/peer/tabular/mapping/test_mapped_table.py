"""Tasks and studies read a file through one loader, so they find the same values and give the same
advice.
"""

import csv
import shlex
from itertools import pairwise

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from peer.analytics.dataset_snapshots import read_frame, read_study_rows
from peer.learning.errors import DataError
from peer.tabular.encoding.encoders import CategoryEncoder
from peer.tabular.loader import read_rows
from peer.tabular.mapping.column_mapping import ColumnMismatch
from peer.tabular.mapping.unit_conversion import UnitMismatch
from peer.tabular.profiling.column_types import make_one_hot_columns
from peer.text.cell_text import category_key
from peer.text.reading_doubt import list_doubts
from protocol.cards.task_drafts import NO_TARGET, draft_task
from protocol.cards.tasks import Column
from protocol.studies.queries import StudyColumn
from protocol.studies.study_definition import StudyCard

UNITS = {"creatinine": "mg/dL", "size": "mm", "grade": None}
SEXES = ["F", "M", ""]
FEATURES = (
    *(Column(name, True, unit) for name, unit in UNITS.items()),
    *make_one_hot_columns("sex", SEXES, ()),
)
ENCODER = CategoryEncoder(FEATURES[len(UNITS) :], {})
TASK = draft_task(FEATURES, NO_TARGET, "standard-scaling", name="trial")
COLUMNS = (
    *(StudyColumn(name, True, unit) for name, unit in UNITS.items()),
    StudyColumn("sex", False),
)
STUDY = StudyCard(bytes(32), bytes(32), bytes(16), "trial", "", COLUMNS, 5, 500, 1, False)


def read_as_task(source, mapping):
    rows = read_rows(TASK, source, mapping)
    encoded = {
        tuple(row): category_key(cell)
        for cell, row in zip(SEXES, ENCODER.encode(SEXES), strict=True)
    }
    sexes = [encoded.get(tuple(row), "?") for row in rows.X[:, len(UNITS) :]]
    return rows.X[:, : len(UNITS)], sexes, rows.notes


def read_as_study(source, mapping):
    frame, notes = read_frame(STUDY, source, mapping)
    labels = [
        "" if np.isnan(code) else category_key(frame.labels["sex"][int(code)])
        for code in frame.values["sex"]
    ]
    sexes = [label if label in ("f", "m", "") else "?" for label in labels]
    return np.column_stack([frame.values[name] for name in UNITS]), sexes, notes


READERS = pytest.mark.parametrize("read", [read_as_task, read_as_study])


def write(path, header, rows, delimiter=",", preamble=""):
    with path.open("w", newline="", encoding="utf-8") as file:
        file.write(preamble)
        csv.writer(file, delimiter=delimiter).writerows([header, *rows])
    return str(path)


def write_clinic(tmp_path, header):
    rows = [[80 + k, 2 + k % 5, 9 if k % 8 == 0 else 1 + k % 3, "FM"[k % 2]] for k in range(40)]
    return write(tmp_path / "clinic.csv", header, rows)


def paste(command):
    """Return the mapping that a suggested `data map` or `study accept` command gives."""
    words = shlex.split(command.partition("   ")[0])
    mapping = {}
    for option, word in pairwise(words):
        key, equals, value = word.rpartition("=")
        if equals:
            mapping[f"{key}: unit" if option == "--unit" else key] = value
    return mapping


@st.composite
def untidy_files(draw):
    """Draw a header, rows, layout and mapping, with the values that they stand for."""
    delimiter = draw(st.sampled_from([",", ";", "\t"]))
    marker = draw(st.sampled_from(["", "NA", "N/A", "?", "-999"]))
    creatinine, factor = draw(
        st.sampled_from([("creatinine", 1), ("CREATININE", 1), ("Krea (umol/L)", 80)])
    )
    size_suffix, size_factor = draw(st.sampled_from([("", 1), (" mm", 1), (" cm", 10)]))
    grade = draw(st.sampled_from(["grade", "Grade", "Grading"]))
    mapping = {"sex:kvinna": "F"}
    if factor != 1:
        mapping |= {"creatinine": creatinine, "creatinine: unit": "umol/L*0.0125"}
    if size_factor != 1:
        mapping["size: unit"] = "cm"
    if grade == "Grading":
        mapping["grade"] = grade
    mapping[f"{draw(st.sampled_from(['grade', grade]))}:9"] = "NA"
    sexes = {"F": "f", "f": "f", "kvinna": "f", "KVINNA": "f", "M": "m", "": "", "NA": "", "x": "?"}
    row = st.tuples(
        st.integers(2, 12),
        st.none() | st.integers(1, 60),
        st.sampled_from([1, 2, 3, 9]),
        st.sampled_from(list(sexes)),
    )
    drawn = [(5, 7, 1, "F"), (7, 30, 2, "M"), (9, 12, 3, "F")] * 4 + draw(st.lists(row, max_size=8))
    rows = []
    values = []
    for quarters, size, stage, sex in drawn:
        number = str(quarters / 4 * factor).replace(".", "," if delimiter == ";" else ".")
        rows.append([number, marker if size is None else f"{size}{size_suffix}", stage, sex])
        values.append(
            [
                quarters / 4,
                np.nan if size is None else size * size_factor,
                np.nan if stage == 9 else stage,
            ]
        )
    preamble = draw(st.sampled_from(["", "Export of ward 3\n\n"]))
    file = (
        [creatinine, "size", grade, draw(st.sampled_from(["sex", "SEX"]))],
        rows,
        delimiter,
        preamble,
    )
    return file, mapping, values, [sexes[sex] for *_, sex in drawn]


@pytest.mark.slow
@settings(max_examples=60, deadline=None)
@given(untidy_files())
def test_task_and_study_find_the_same_values_in_an_untidy_file(tmp_path_factory, case):
    file, mapping, values, sexes = case
    source = write(tmp_path_factory.mktemp("untidy") / "clinic.csv", *file)
    task_values, task_sexes, _ = read_as_task(source, mapping)
    study_values, study_sexes, _ = read_as_study(source, mapping)
    np.testing.assert_array_equal(task_values, study_values)
    np.testing.assert_allclose(study_values, values)
    assert task_sexes == study_sexes == sexes


@READERS
def test_other_unit_is_held_back_until_the_suggested_command_is_pasted(tmp_path, read):
    source = write_clinic(tmp_path, ["creatinine (umol/L)", "size", "grade", "sex"])
    with pytest.raises(UnitMismatch, match="creatinine in umol/L instead of mg/dL") as caught:
        read(source, {"creatinine": "creatinine (umol/L)"})
    values, _, _ = read(source, {"creatinine": "creatinine (umol/L)"} | paste(caught.value.next))
    assert values[0, 0] == pytest.approx(80 / 88.4, rel=1e-3)


@READERS
def test_advice_never_declares_an_unmatched_column_missing(tmp_path, read):
    source = write_clinic(tmp_path, ["creatinine", "Durchmesser", "grade", "sex"])
    with pytest.raises(ColumnMismatch) as caught:
        read(source, {})
    assert paste(caught.value.next) == {"size": "COLUMN"}
    with pytest.raises(ColumnMismatch):
        read(source, paste(caught.value.next))


@READERS
def test_advice_for_a_code_in_a_renamed_column_uses_the_name_on_the_card(tmp_path, read):
    source = write_clinic(tmp_path, ["creatinine", "size", "Grading", "sex"])
    (note,) = [note for note in read(source, {"grade": "Grading"})[2] if "stands apart" in note]
    advice = list_doubts([note])[0].if_yes
    assert advice == {"grade:9": "NA"}
    assert "grade:9=NA" in note
    assert np.isnan(read(source, {"grade": "Grading"} | advice)[0][:, 2]).sum() == 5


def test_study_converts_an_exact_unit_by_itself_and_reports_it_for_the_dataset(tmp_path):
    source = write_clinic(tmp_path, ["creatinine", "size (cm)", "grade", "sex"])
    rows = read_study_rows(STUDY, source, {"size": "size (cm)"})
    assert (rows.frame.values["size"][0], rows.units) == (20, {"size: unit": "cm"})


def test_column_named_after_a_period_is_not_filled_with_another_period(tmp_path):
    source = write(
        tmp_path / "clinic.csv", ["FU (days)", "age"], [[365.25 * k, 60] for k in range(1, 9)]
    )
    card = StudyCard(
        bytes(32),
        bytes(32),
        bytes(16),
        "trial",
        "",
        (StudyColumn("months", True),),
        5,
        500,
        1,
        False,
    )
    with pytest.raises(UnitMismatch) as caught:
        read_frame(card, source, {"months": "FU (days)"})
    assert read_frame(card, source, paste(caught.value.next))[0].values["months"][
        0
    ] == pytest.approx(12, rel=1e-5)


@pytest.mark.parametrize(
    ("key", "message"), [("sex: unit", "has no unit"), ("sise: unit", "Did you mean 'size'")]
)
def test_study_refuses_a_unit_that_it_cannot_apply(tmp_path, key, message):
    with pytest.raises(DataError, match=message):
        read_frame(STUDY, write_clinic(tmp_path, [*UNITS, "sex"]), {key: "cm"})


def test_single_letter_in_another_case_is_confirmed_for_training_but_not_for_prediction(tmp_path):
    task = draft_task(
        (Column("t", False), Column("load", False)), NO_TARGET, "standard-scaling", name="pumps"
    )
    source = tmp_path / "pump.csv"
    source.write_text("T,LOAD\n20,1\n21,2\n")
    with pytest.raises(ColumnMismatch) as refusal:
        read_rows(task, str(source), {})
    assert refusal.value.suggested == {"t": "T"}
    assert read_rows(task, str(source), {"t": "T"}).X.tolist() == [[20, 1], [21, 2]]
    assert read_rows(task, str(source), {}, allow_missing=True).X.tolist() == [[20, 1], [21, 2]]
