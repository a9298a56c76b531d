"""Tests that unit mismatches are rejected until the user confirms the unit, and converted
afterwards.
"""

from __future__ import annotations

import shlex

import numpy as np
import pytest

from peer.learning.errors import DataError
from peer.tabular.loader import read_rows
from peer.tabular.mapping.column_mapping import ColumnMismatch
from protocol.cards.tasks import Column
from tests.feature_arrays import read_to_predict

TEMP = Column("temp", False, unit="°C")
RPM = Column("rpm", False)
FAHRENHEIT = {"temp: unit": "°F"}


def suggested_argv(error: DataError) -> list[str]:
    return shlex.split(error.next or "")


@pytest.mark.parametrize(
    ("content", "mapping"),
    [
        ("temp,rpm,fault\n32 °F,1,no\n212 °F,2,yes\n", {}),
        ("temp,rpm,fault\n°F,,\n32,1,no\n50,3,no\n212,2,yes\n", {}),
        ("Temp_F,rpm,fault\n32,1,no\n212,2,yes\n", {"temp": "Temp_F"}),
        ("T [degF],rpm,fault\n32,1,no\n212,2,yes\n", {"temp": "T [degF]"}),
    ],
    ids=["behind the values", "below the name", "in the name", "in brackets"],
)
def test_conversion_requires_confirmation(make_task, make_file, content, mapping):
    task, source = make_task((TEMP, RPM)), make_file(content)
    with pytest.raises(DataError) as caught:
        read_rows(task, source, mapping)
    assert (
        caught.value.sentence
        == "rows.csv has temp in °F instead of °C; confirm the unit to convert its values."
    )
    assert suggested_argv(caught.value) == ["chinwag", "data", "map", "pumps", "--unit", "temp=°F"]
    rows = read_rows(task, source, mapping | FAHRENHEIT)
    assert rows.X[[0, -1], 0].tolist() == [0.0, 100.0]
    assert "temp was converted from °F to °C." in rows.notes


def test_prediction_inputs_are_converted(make_task, make_file):
    source = make_file("temp,rpm\n212 °F,1\n,2\n")
    with pytest.raises(DataError, match="temp in °F instead of °C"):
        read_to_predict(make_task((TEMP, RPM)), source, {})
    X, table = read_to_predict(make_task((TEMP, RPM)), source, FAHRENHEIT)
    np.testing.assert_array_equal(X, [[100.0, 1.0], [np.nan, 2.0]])
    assert "temp was converted from °F to °C." in table.notes


def test_unit_in_file_overrides_declaration(make_task, make_file):
    X, _ = read_to_predict(
        make_task((TEMP, RPM)), make_file("temp,rpm\n37 °C,1\n38 °C,2\n"), FAHRENHEIT
    )
    assert X[:, 0].tolist() == [37.0, 38.0]
    with pytest.raises(DataError, match="temp in K instead of °C"):
        read_to_predict(
            make_task((TEMP, RPM)), make_file("temp,rpm\n300 K,1\n301 K,2\n"), FAHRENHEIT
        )


def test_declaration_overrides_unit_in_column_name(make_task, make_file):
    source = make_file("Temp_F,rpm,fault\n21,1,no\n22,2,yes\n")
    assert read_rows(make_task((TEMP, RPM)), source, {"temp": "Temp_F", "temp: unit": "°C"}).X[
        :, 0
    ].tolist() == [21.0, 22.0]


@pytest.mark.parametrize(
    ("column", "name", "cell", "declaration"),
    [
        (TEMP, "temp", "5 kg", "kg*FACTOR"),
        (Column("glucose (mg/dL)", False), "glucose (mmol/L)", "5", "mmol/L*18.016"),
        (Column("hb_g_dl", False), "hb_g_l", "5", "g/l*0.1"),
        (Column("dose (drops)", False), "dose (puffs)", "5", "puffs*FACTOR"),
        (Column("patient_age_years", False), "patient_age_months", "5", "months*0.0833333"),
        (Column("price", False, unit="€"), "price", "$5", "$*FACTOR"),
    ],
)
def test_any_two_stated_units_need_a_conversion(
    make_task, make_file, column, name, cell, declaration
):
    task, source = (
        make_task((column, RPM)),
        make_file(f"{name},rpm,fault\n{cell},1,no\n{cell},2,yes\n"),
    )
    for mapping in ({}, {column.name: name}):
        with pytest.raises(DataError, match="confirm the unit") as caught:
            read_rows(task, source, mapping)
        assert suggested_argv(caught.value)[-2:] == ["--unit", f"{column.name}={declaration}"]
    unit = declaration.partition("*")[0]
    for incomplete in (unit, f"{unit}*FACTOR", f"{unit}*0"):
        with pytest.raises(DataError):
            read_rows(task, source, mapping | {f"{column.name}: unit": incomplete})
    assert read_rows(task, source, mapping | {f"{column.name}: unit": f"{unit}*2.5"}).X[
        :, 0
    ].tolist() == [12.5, 12.5]


def test_unit_column_states_the_unit_of_its_neighbour(make_task, make_file):
    task, text = (
        make_task((Column("crp", False, unit="mg/L"),)),
        "crp,crp_unit,fault\n5,{},no\n6,{},yes\n",
    )
    assert len(read_rows(task, make_file(text.format("mg/l", "MG/L")), {})) == 2
    with pytest.raises(DataError, match="crp in mg/dL instead of mg/L"):
        read_rows(task, make_file(text.format("mg/dL", "mg/dL")), {})
    with pytest.raises(DataError, match="mixes mg/L and mg/dL in crp"):
        read_rows(task, make_file(text.format("mg/dL", "mg/L")), {})


def test_regression_target_is_converted(make_task, make_file):
    task, source = (
        make_task((RPM,), "mass (g)", (), "ridge"),
        make_file("rpm,mass (kg)\n1,2\n2,3\n"),
    )
    with pytest.raises(DataError, match="in kg instead of g"):
        read_rows(task, source, {"mass (g)": "mass (kg)"})
    assert read_rows(
        task, source, {"mass (g)": "mass (kg)", "mass (g): unit": "kg"}
    ).y.tolist() == [2000, 3000]


def test_identical_column_name_implies_task_unit(make_task, make_file):
    task = make_task((Column("Temp_F", False, unit="°C"), RPM))
    assert read_rows(task, make_file("Temp_F,rpm,fault\n21,1,no\n22,2,yes\n"), {}).X[
        :, 0
    ].tolist() == [21.0, 22.0]


def test_conversion_follows_sentinel_detection_and_precedes_range_check(make_task, make_file):
    task = make_task((Column("temp", True, "°C", -40.0, 60.0), RPM))
    source = make_file("temp,rpm,fault\n50,1,no\n59,2,yes\n68,2,yes\n-999,3,no\n")
    np.testing.assert_array_equal(
        read_rows(task, source, FAHRENHEIT).X[:, 0], [10.0, 15.0, 20.0, np.nan]
    )


def test_range_error_suggests_unit(make_task, make_file):
    task = make_task(
        (Column("temp", False, "°C", -40.0, 60.0), Column("wait", False, "h", 0.0, 24.0))
    )
    with pytest.raises(DataError, match="outside the task's range") as caught:
        read_rows(task, make_file("temp,wait,fault\n71,1,no\n75,2,yes\n"), {})
    assert str(caught.value.next).startswith(
        "chinwag data map pumps --unit 'temp=°F'   if it is in °F; or correct"
    )
    with pytest.raises(DataError) as caught:
        read_rows(task, make_file("temp,wait,fault\n21,90,no\n22,30,yes\n"), {})
    assert str(caught.value.next).startswith(
        "chinwag data map pumps --unit wait=min   if it is in min; or correct"
    )
    with pytest.raises(DataError) as caught:
        read_rows(task, make_file("temp,wait,fault\n71 °C,1,no\n75 °C,2,yes\n"), {})
    assert str(caught.value.next).startswith("correct or remove the row")


def test_mismatch_suggests_name_and_unit(make_task, make_file):
    with pytest.raises(ColumnMismatch) as caught:
        read_rows(make_task((TEMP, RPM)), make_file("Temp_F,rpm,fault\n21,1,no\n22,2,yes\n"), {})
    assert suggested_argv(caught.value) == [
        "chinwag",
        "data",
        "map",
        "pumps",
        "temp=Temp_F",
        "--unit",
        "temp=°F",
    ]


@pytest.mark.parametrize(
    ("said", "sentence", "next"),
    [
        (
            {"temp: unit": "kg"},
            "temp cannot be in kg: the card of pumps has it in °C, to which K, °F can be converted.",
            ["chinwag", "data", "map", "pumps", "--unit", "temp=°C"],
        ),
        (
            {"rpm: unit": "1/s"},
            "rpm cannot be converted: the card of pumps has no supported unit for it. "
            "Ask the author which unit is meant, and replace FACTOR by the number to multiply its values by.",
            ["chinwag", "data", "map", "pumps", "--unit", "rpm=1/s*FACTOR"],
        ),
        (
            {"price: unit": "€"},
            "price cannot be converted: the card of pumps has no supported unit for it. "
            "Ask the author which unit is meant, and replace FACTOR by the number to multiply its values by.",
            ["chinwag", "data", "map", "pumps", "--unit", "price=€*FACTOR"],
        ),
    ],
)
def test_impossible_conversion_is_rejected(make_task, make_file, said, sentence, next):
    task = make_task((TEMP, RPM), "price", (), "ridge")
    with pytest.raises(DataError) as caught:
        read_rows(task, make_file("temp,rpm,price\n21,1,3\n22,2,4\n"), said)
    assert (caught.value.sentence, suggested_argv(caught.value)) == (sentence, next)


def test_durations_and_constants_are_converted(make_task, make_file):
    task = make_task((Column("wait", False, unit="min"), TEMP))
    source = make_file("wait,fault\n1:30:00,no\n0:00:45,yes\n")
    with pytest.raises(DataError, match="wait in s instead of min"):
        read_rows(task, source, {"temp": "212"})
    rows = read_rows(task, source, {"temp": "212", "wait: unit": "s", "temp: unit": "°F"})
    assert rows.X.tolist() == [[90.0, 100.0], [0.75, 100.0]]


def test_index_of_a_symbol_counts_as_a_unit_if_the_other_side_states_one(make_task, make_file):
    task, source = (
        make_task((Column("RR(s)", False),)),
        make_file("RR(ms),fault\n800,no\n750,yes\n"),
    )
    with pytest.raises(DataError, match="in ms instead of s"):
        read_rows(task, source, {"RR(s)": "RR(ms)"})
    assert read_rows(task, source, {"RR(s)": "RR(ms)", "RR(s): unit": "ms"}).X[:, 0].tolist() == [
        0.8,
        0.75,
    ]


@pytest.mark.parametrize(
    ("wanted", "given", "declared", "value"),
    [
        ("wind (Meters per Second)", "wind (Kilometers per Hour)", "km/h", 10.0),
        ("yield (grams per plant)", "yield (ounces per plant)", "ounces per plant*28", 1008.0),
    ],
)
def test_spelled_out_ratios_are_units(make_task, make_file, wanted, given, declared, value):
    task, source = (
        make_task((Column(wanted, False), RPM)),
        make_file(f"{given},rpm,fault\n36,1,no\n72,2,yes\n"),
    )
    with pytest.raises(DataError, match="confirm the unit"):
        read_rows(task, source, {wanted: given})
    assert read_rows(task, source, {wanted: given, f"{wanted}: unit": declared}).X[0, 0] == value
