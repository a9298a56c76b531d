"""A column that mixes numbers and codes costs a plain file neither its header nor a row."""

import numpy as np
import pytest

from peer.learning.errors import DataError
from peer.tabular.io.table import read_table

SERIALS = [f"{'S' * (k % 3 == 0)}{10_000 + 37 * k}" for k in range(60)]
RECORDS = "".join(f"{serial},{100 + k}\n" for k, serial in enumerate(SERIALS))


def read(source):
    table = read_table(source)
    return list(table.names), sum(len(block.lines) for block in table.blocks())


@pytest.mark.parametrize("n_rows", [12, 150])
@pytest.mark.parametrize(
    "header", ["serial,hours,state", "hours,serial", "serial,hours", "serial,part", "serial,state"]
)
@pytest.mark.parametrize("code", ["S{}", "AB-{}", "{}A", "{:X}F", "STON/O2. {}", "V{}.1"])
def test_file_that_starts_with_codes_is_read_whole(make_file, code, header, n_rows):
    rng = np.random.default_rng(0)
    names = header.split(",")
    lines = [header]
    for row in range(n_rows):
        serial, part = rng.integers(100, 99_999, 2).tolist()
        is_code = row < 4 or row % 3 == 0
        cells = {
            "serial": code.format(serial) if is_code else serial,
            "part": code.format(part) if is_code else part,
            "hours": rng.integers(100, 999),
            "state": rng.choice(["ok", "worn"]),
        }
        lines.append(",".join(str(cells[name]) for name in names))
    assert read(make_file("\n".join(lines) + "\n")) == (names, n_rows)


@pytest.mark.parametrize(
    "preamble",
    [
        "Key,Value\nYear,2026\nSite,12\nLatitude,52\n",
        "Setting,Value\nChannel 1,5\nChannel 2,6\nChannel 3,7\n",
    ],
)
def test_metadata_above_a_mixed_column_is_still_skipped(make_file, preamble):
    assert read(make_file(f"{preamble}serial,hours\n{RECORDS}")) == (["serial", "hours"], 60)


def test_units_and_numbered_names_are_no_codes(make_file):
    rows = "".join(f"{serial},{100 + k},{k}.5\n" for k, serial in enumerate(SERIALS))
    source = make_file(f"id1,area2,volume3\n,m2,m3\n{rows}")
    assert read(source) == (["id1", "area2", "volume3"], 60)


def test_record_with_a_code_is_no_header(make_file):
    states = "".join(f"{serial},{['ok', 'worn'][k % 2]}\n" for k, serial in enumerate(SERIALS))
    for content in (RECORDS, states):
        with pytest.raises(DataError, match="has no header"):
            read_table(make_file(content))


@pytest.mark.parametrize(
    ("first", "n_rows"),
    [
        ("m2,m3", 30),
        ("ug/m3,ug/m3", 30),
        ("float64,int64", 30),
        ("F102,F7", 31),
        ("E102,E7", 31),
        ("FT101,TT204", 30),
        ("T101,P204", 30),
        ("TT101,TT204", 30),
    ],
)
def test_error_codes_do_not_turn_units_or_types_into_a_record(make_file, first, n_rows):
    lines = [f"{k}.5,{100 + k}" for k in range(30)]
    lines[20] = "E01,E01"
    source = make_file("\n".join(["area,volume", first, *lines, ""]))
    assert read(source) == (["area", "volume"], n_rows)


@pytest.mark.parametrize(
    ("description", "later"),
    [
        ("Temperature at 2 m,Load on axle 1", "E01,E01"),
        ("Temperature at 2 m,Load on axle 1", "ch1,ch2"),
        ("Sensor 1,Sensor 2", "ch1,ch2"),
        ("Q1,Q2", "E01,E01"),
        ("Q1,Q2", "ch1,CH2"),
        ("Sensor 1,Sensor 2", "Exported with Logger 3,Page 1 of 1"),
    ],
)
def test_description_with_digits_is_no_record(make_file, description, later):
    lines = [f"{k}.5,{100 + k}" for k in range(30)]
    lines.insert(25, later)
    table = read_table(make_file("\n".join(["ch1,ch2", description, *lines, ""])))
    assert next(iter(table.blocks())).lines[0] == 3
