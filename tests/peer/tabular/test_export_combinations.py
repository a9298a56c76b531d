"""A seeded property test: a random table, written with a random combination of export forms, is
read as the clean table.
"""

from __future__ import annotations

import csv
import gzip
import io
import random
import zipfile
from datetime import UTC, datetime, timedelta

import numpy as np
import pytest

from peer.learning.errors import DataError
from peer.tabular.io.delimited import tokenizer
from peer.tabular.loader import read_rows
from peer.tabular.profiling.dataset_profile import profile_source
from protocol.cards.tasks import Column

FORMS = (
    "title", "metadata", "comments", "types above", "descriptions", "units", "underline",
    "repeated header", "row names", "no header", "footnotes", "totals", "padded", "quoted",
    "decimal comma", "thousands", "wrappers", "words", "letters", "codes", "zeros", "nul bytes",
    "truncated", "gzip", "zip",
)  # fmt: skip
NUMERIC = {"weight": (50, 120, 1), "income": (1000, 9000, 0), "score": (1, 7, 0)}
CLASSES = ("007", "7", "2_10", "21_0")
UNITS = {"weight": "kg", "income": "EUR"}


class Export:
    """A random table, its clean values, and the forms in which it is written."""

    def __init__(self, seed):
        self.rng = rng = random.Random(seed)
        self.forms = {
            form for form in FORMS if rng.random() < (0.1 if form == "no header" else 0.25)
        }
        if "no header" in self.forms:
            self.forms -= {
                "types above",
                "descriptions",
                "units",
                "underline",
                "repeated header",
                "row names",
            }
        if "row names" in self.forms:
            self.forms -= {"padded"}
        self.names = rng.sample([*NUMERIC, "date", "ward", "outcome"], 6)
        self.date_format = rng.choice(["%Y-%m-%d", "%d.%m.%Y", "%Y%m%d", 1, 1000])
        self.clean = []
        self.rows = [self.make_row(i, rng) for i in range(rng.randint(40, 70))]

    def make_row(self, i, rng):
        day = datetime(2026, 1, 1, tzinfo=UTC) + timedelta(days=rng.randrange(300))
        values = {
            name: round(rng.uniform(low, high), digits)
            for name, (low, high, digits) in NUMERIC.items()
        }
        cells = {
            name: self.format_number(value, NUMERIC[name][2]) for name, value in values.items()
        }
        for form, name, phase, markers in (
            ("words", "income", 0, ["?", "n/a", "", "UNK"]),
            ("letters", "weight", 1, ["NI", "M"]),
            ("codes", "score", 0, ["88", "98", "-99"]),
            ("zeros", "weight", 3, ["0"]),
        ):
            if form in self.forms and i % 6 == phase:
                values[name], cells[name] = np.nan, markers[i // 6 % len(markers)]
        date = (
            day.strftime(self.date_format)
            if isinstance(self.date_format, str)
            else str(int(day.timestamp()) * self.date_format)
        )
        cells |= {
            "date": date,
            "ward": rng.choice(["Köln, Süd", "ICU", "day care"]),
            "outcome": CLASSES[i % 4],
        }
        self.clean.append([*values.values(), day.weekday() == 0, i % 4])
        return [f"r{i}"] * ("row names" in self.forms) + [cells[name] for name in self.names]

    def format_number(self, value, digits):
        text = f"{value:{',' * ('thousands' in self.forms)}.{digits}f}"
        text = text.translate(str.maketrans(".,", ",.")) if "decimal comma" in self.forms else text
        return f'="{text}"' if "wrappers" in self.forms else text

    def select(self, parts):
        return [row for form, rows in parts.items() if form in self.forms for row in rows]

    def make_records(self):
        above = {
            "comments": [["# exported by LabSuite 4"], ["# do not edit"]],
            "title": [["Quarterly report"], []],
            "metadata": [["Site", "North"], ["Beds", "120"], ["From", "2026-01-01"]]
            * self.rng.randint(1, 9),
            "types above": [["float" if name in NUMERIC else "string" for name in self.names]],
        }
        below = {
            "descriptions": [[f"What was the {name}?" for name in self.names]],
            "units": [[UNITS.get(name, "") for name in self.names]],
            "underline": [["-----"] * 6],
        }
        footer = {
            "totals": [["Total", "", "123456", "", "", "99"]],
            "footnotes": [[], ["Source: the registry"], ["1) provisional"]],
        }
        header = [] if "no header" in self.forms else [self.names, *self.select(below)]
        middle = self.select({"repeated header": header})
        records = [
            *self.select(above),
            *header,
            *self.rows[:20],
            *middle,
            *self.rows[20:],
            *self.select(footer),
        ]
        return (
            [row + [""] * (6 - len(row)) for row in records] if "padded" in self.forms else records
        )

    def write(self, path):
        rng, buffer = self.rng, io.StringIO()
        separator, quoting = (
            rng.choice(",;\t|"),
            csv.QUOTE_ALL if "quoted" in self.forms else csv.QUOTE_MINIMAL,
        )
        csv.writer(buffer, delimiter=separator, quoting=quoting).writerows(self.make_records())
        lines = buffer.getvalue().splitlines()
        for form, at, end in (("truncated", -9, ""), ("nul bytes", -14, "\0" * 50)):
            if form in self.forms:
                lines.insert(at, lines[at][: rng.randint(4, len(lines[at]) // 2)] + end)
        content = (
            rng.choice(["\n", "\r\n"])
            .join([*lines, ""])
            .encode(rng.choice(["utf-8", "utf-8-sig", "utf-16"]))
        )
        path.write_bytes(gzip.compress(content) if "gzip" in self.forms else content)
        if "zip" in self.forms:
            with zipfile.ZipFile(path, "w") as archive:
                archive.writestr("export.csv", content)
        return str(path)


@pytest.mark.parametrize(
    "seed",
    [
        *range(30),
        1574,
        2347,
        *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(30, 300)),
    ],
)
def test_export_is_read_as_clean_table_or_names_the_ambiguity(
    seed, tmp_path, make_task, monkeypatch
):
    export = Export(seed)
    monkeypatch.setattr(tokenizer, "BLOCK_CHARACTERS", export.rng.choice([1500, 100_000]))
    source, mapping = export.write(tmp_path / "export.dat"), {}
    if "no header" in export.forms:
        with pytest.raises(DataError, match="has no header"):
            profile_source(source)
        source += f"#header={','.join(export.names)}"
    profile = profile_source(source, "outcome")
    assert (profile.rows, set(profile.classes)) == (len(export.rows), set(CLASSES)), export.forms
    assert {column.name: column.holds for column in profile.columns}["date"] == "date"
    assert profile.units == (UNITS if "units" in export.forms else {})
    # A line that was cut off after its first text cell cannot be told from a heading.
    is_reported = any(
        "damaged" in note or "text between the rows" in note for note in profile.notes
    )
    assert is_reported == bool(export.forms & {"truncated", "nul bytes"})
    if "zeros" in export.forms:
        assert any(note.endswith("--map weight:0=NA") for note in profile.notes)
        mapping["weight:0"] = "NA"
    task = make_task(
        [*NUMERIC, Column("monday", False, source="date", part="monday")],
        "outcome",
        CLASSES,
        gappy=NUMERIC,
    )
    rows = read_rows(task, source, mapping)
    np.testing.assert_array_equal(np.column_stack([rows.X, rows.y]), export.clean)
