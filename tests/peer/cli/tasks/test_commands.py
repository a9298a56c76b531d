from __future__ import annotations

import json
import re
import shutil
import tomllib
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from peer.cli.datasets import profile_cache as data_profile_cache
from peer.client.responses import view_response
from peer.reports.task_descriptions import MODEL_TITLES, describe_source_columns
from peer.status.wording import NEEDS_UPDATE
from peer.tabular.dates.date_formats import DateFormat
from peer.tabular.encoding.encoders import compute_date_feature
from peer.tabular.encoding.row_display import MONTHS, _decode_cell
from peer.tabular.new_task_request import MAX_NULLABLE_COLUMNS
from peer.text.errors import Exit
from protocol.cards.task_requirements import ABILITIES
from protocol.cards.tasks import DATE_PARTS, Column
from protocol.model_registry import KINDS

pytestmark = pytest.mark.slow_file

Run = Callable[..., Any]

CSV = (
    "temp,rpm,site,fault\n"
    + "".join(f"{20 + i % 7},{1400 + i},north,{'yes' if i % 3 else 'no'}\n" for i in range(40))
    + ",1500,south,no\n"
)
REPORT = {"rows": 41, "train_rows": 33, "test_rows": 8, "metric": "accuracy", "alone": 0.75}


@pytest.fixture
def file(tmp_path: Path) -> Path:
    path = tmp_path / "meter.csv"
    path.write_text(CSV)
    return path


@pytest.fixture
def made(chinwag: Run, home: Path, file: Path) -> Path:
    """Provide an initialized home with a dataset and no daemon."""
    assert (
        chinwag("init", "--data", str(file), "--target", "fault", "--name", "kitchen-pi").code == 0
    )
    return home


def list_members(names: str) -> list[dict[str, Any]]:
    """Return an online member for each hexadecimal digit in `names`."""
    fields = {"is_online": True, "is_current": True, "capabilities": list(ABILITIES)}
    return [{"id": name * 64, "name": name, **fields} for name in names]


@pytest.fixture
def ready(made: Path, daemon: Any, sample: Any) -> Any:
    daemon.respond("GET /tasks", {"tasks": [sample.card()]})
    offered = [sample.task(state="offered")]
    daemon.respond("GET /status", sample.status(tasks=offered, members=list_members("a")))
    daemon.respond("POST /tasks", {"id": "12" * 32})
    daemon.respond(f"POST /tasks/{'12' * 32}/accept", {"id": "12" * 32, "report": REPORT})
    return daemon


def forget_creation(daemon: Any) -> None:
    """Let the stub's task count as another device's offer again, so that `task new` goes ahead."""
    shutil.rmtree(daemon.home / "typed-options")


def test_new_card_contains_schema_but_no_values(chinwag: Run, ready: Any, file: Path) -> None:
    ran = chinwag(
        "task",
        "new",
        "pump-faults",
        "--yes",
        "--unit",
        "temp=°C",
        "--range",
        "temp=-40:120",
        "--class",
        "maybe,no",
    )
    assert ran.code == 0, ran.err
    card = ready.body_of("POST /tasks")
    assert card["columns"][2]["texts"] == ["north"]
    assert card["columns"][:2] == [
        {"name": "temp", "is_gappy": True, "unit": "°C", "low": -40.0, "high": 120.0},
        {"name": "rpm", "is_gappy": True, "unit": None, "low": None, "high": None},
    ]
    assert card["target"] == {"name": "fault", "classes": ["maybe", "no", "yes"]}
    assert (card["model"], card["thresholds"]) == ("lda", {"min_rows": 20, "min_peers": 2})
    assert "1439" not in json.dumps(card)
    assert ready.body_of(f"POST /tasks/{'12' * 32}/accept") == {
        "source": str(file),
        "map": {"temp: unit": "°C"},
        "share": ["temp: unit"],
    }
    assert "33 training rows, 8 held out." in ran.out


@pytest.mark.parametrize(
    ("options", "features"), [((), ["temp"]), (("--keep", "rpm"), ["temp", "rpm"])]
)
def test_columns_that_define_the_target_are_features_only_if_kept(
    chinwag, ready, options, features
):
    words = [
        "--define",
        "fast = rpm > 1420",
        "--define",
        "unused = temp * 2",
        "--where",
        "site == 'north'",
        "--target",
        "fast",
    ]
    ran = chinwag(
        "task",
        "new",
        "speed",
        *words,
        "--drop",
        "fault",
        "--drop",
        "unused",
        "--no-propose",
        *options,
        "--yes",
    )
    assert ran.code == 0, ran.err
    card = ready.body_of("POST /tasks")
    assert [column["name"] for column in card["columns"]] == features
    assert [variable["name"] for variable in card["definitions"]["variables"]] == ["fast"]
    assert "40 of 41 rows meet the condition site == 'north'." in ran.out


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (("--keep", "rpm"), "has no effect"),
        (("--where", "rmp > 1"), "Did you mean 'rpm'"),
        (("--where", "rpm > 9000"), "meets the condition"),
        (("--where", "rpm > 1", "--forecast", "temp"), "does not apply to a forecast"),
    ],
)
def test_definition_that_cannot_apply_is_refused(chinwag, ready, options, message):
    ran = chinwag("task", "new", "speed", *options, "--yes")
    assert ran.code != 0
    assert message in ran.err


def test_mapping_for_a_study_is_referred_to_study_accept(chinwag, ready):
    ready.respond("GET /studies", {"studies": [{"name": "trial"}]})
    ran = chinwag("--json", "data", "map", "trial", "age=Alter", "--unit", "size=cm")
    assert ran.json["next"].endswith("study accept trial --map age=Alter --unit size=cm")


def test_dry_run_shows_the_card_and_creates_nothing(chinwag, ready):
    del ready.answers["POST /tasks"]  # A request to create the task would now fail.
    ran = chinwag("--json", "task", "new", "pump-faults", "--dry-run", "--yes")
    assert (ran.code, ran.json["card"]["classes"]) == (0, ["no", "yes"])


def test_map_option_applies_to_authors_data(chinwag: Run, ready: Any, file: Path) -> None:
    file.write_text(CSV + "-200,1500,south,no\n")
    assert "If not: chinwag task new NAME --map temp:-200=-200" in chinwag("data", "check").out
    assert "-200 to 26" in chinwag("data", "check", "--map", "temp:-200=-200").out
    assert chinwag("task", "new", "pump-faults", "--yes", "--map", "temp:-200=-200").code == 0
    assert ready.body_of(f"POST /tasks/{'12' * 32}/accept") == {
        "source": str(file),
        "map": {"temp:-200": "-200"},
        "share": ["temp:-200"],
    }


def test_units_come_from_header_unless_overridden(chinwag: Run, ready: Any, file: Path) -> None:
    file.write_text(CSV.replace("temp", "temp (°F)", 1).replace("rpm", "mass_kg", 1))
    assert "20 to 26 °F" in chinwag("data", "check").out
    ran = chinwag("task", "new", "pump-faults", "--yes", "--no-propose")
    assert "From meter.csv: fault (the target), temp (°F), mass_kg." in ran.out
    assert [c["unit"] for c in ready.body_of("POST /tasks")["columns"]] == ["°F", "kg"]
    assert ready.body_of(f"POST /tasks/{'12' * 32}/accept") == {"source": str(file)}
    forget_creation(ready)
    assert (
        chinwag(
            "task", "new", "pump-faults", "--yes", "--no-propose", "--unit", "temp (°F)=°C"
        ).code
        == 0
    )
    assert [c["unit"] for c in ready.body_of("POST /tasks")["columns"]] == ["°C", "kg"]
    assert ready.body_of(f"POST /tasks/{'12' * 32}/accept") == {
        "source": str(file),
        "map": {"temp (°F): unit": "°C"},
        "share": ["temp (°F): unit"],
    }


def test_small_tasks_allow_missing_values_by_default(
    chinwag: Run, ready: Any, tmp_path: Path
) -> None:
    assert chinwag("task", "new", "pump-faults", "--yes", "--no-gaps").code == 0
    assert [c["is_gappy"] for c in ready.body_of("POST /tasks")["columns"]] == [False] * 3
    wide = tmp_path / "wide.csv"
    names = [f"c{k}" for k in range(MAX_NULLABLE_COLUMNS + 1)]
    rows = [
        ",".join(["" if k == row == 3 else "1.5" for k in range(len(names))] + ["ab"[row % 2]])
        for row in range(40)
    ]
    wide.write_text("\n".join([",".join([*names, "fault"]), *rows]) + "\n")
    assert chinwag("task", "new", "wide", "--yes", "--data", str(wide)).code == 0
    assert [c["is_gappy"] for c in ready.body_of("POST /tasks")["columns"]] == [
        k == 3 for k in range(len(names))
    ]


def test_new_shows_the_short_form_and_a_dry_run_the_details(chinwag, ready):
    detail = "every member can see this device's own sums"
    words = ("task", "new", "pump-faults")
    short = chinwag(*words, "--yes").out
    assert "Details  add --dry-run" in short
    assert detail not in short
    assert detail in chinwag(*words, "--dry-run").out


@pytest.mark.parametrize(
    "words",
    [
        ("task", "new", "pump-faults"),
        ("task", "accept", "pump-faults"),
        ("data", "map", "pump-faults", "temp=T"),
    ],
)
def test_non_interactive_consent_requires_yes(
    chinwag: Run, ready: Any, words: tuple[str, ...]
) -> None:
    ran = chinwag(*words)
    assert ran.code == 2
    assert ran.err.splitlines()[-1] == "next: chinwag " + " ".join(words) + " --yes"
    # Looking up the column mapping and the inherited terms for the form changes nothing.
    assert not [
        path
        for method, path, _ in ready.asked
        if method == "POST" and not path.endswith(("/mapping", "/inherited"))
    ]


def test_task_from_newer_version_suggests_update(chinwag: Run, ready: Any, sample: Any) -> None:
    later = sample.card() | {
        "id": "34" * 32,
        "name": "leaves",
        "model": "forest",
        "obstacle": NEEDS_UPDATE,
        "unknown": ["model forest"],
    }
    ready.respond("GET /tasks", {"tasks": [later, sample.card()]})
    listed = chinwag("task", "list")
    assert [
        line
        for line in listed.out.splitlines()
        if line.startswith("leaves")
        and line.endswith("made with a newer Chinwag; update to take part")
    ]
    assert listed.out.splitlines()[-1] == "next: chinwag task accept pump-faults"
    assert "this version does not know: model forest" in chinwag("task", "show", "leaves").out
    for words in (
        ("task", "accept", "leaves", "--yes"),
        ("data", "map", "leaves", "temp=T", "--yes"),
    ):
        ran = chinwag(*words)
        assert ran.code == Exit.VERSION
        assert ran.err.splitlines()[-1] == "next: update Chinwag, then chinwag task accept leaves"
    assert not [path for method, path, _ in ready.asked if method == "POST"]


def test_accepting_shows_the_card_first(
    chinwag: Run, ready: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    ran = chinwag(
        "task",
        "accept",
        "pump-faults",
        "--yes",
        "--data",
        "own.csv",
        "--map",
        "temp=Temp_C",
        "--test",
        "test.csv",
        "--holdout",
        "0.5",
    )
    assert ran.code == 0, ran.err
    assert "task pump-faults by laptop" in ran.out
    assert "temp -40 to 120 °C, rpm" in ran.out
    assert "are allowed in temp, and filled" in ran.out
    assert "this device sends: 14 sums" in ran.out
    said = ready.body_of(f"POST /tasks/{'12' * 32}/accept")
    assert said == {
        "source": str(tmp_path / "own.csv"),
        "test": str(tmp_path / "test.csv"),
        "holdout": 0.5,
        "map": {"temp": "Temp_C"},
        "share": ["temp"],
    }


ENCODED_FEATURES = [
    {"name": "ward: ICU", "is_gappy": False, "source": "ward", "texts": ["ICU"]},
    {
        "name": "ward: other",
        "is_gappy": False,
        "source": "ward",
        "texts": ["Surgery", "ICU"],
        "is_other": True,
    },
    *(
        {"name": f"seen: {part}", "is_gappy": True, "source": "seen", "part": part}
        for part in DATE_PARTS
    ),
]
"""Encoded features of one categorical column and one date column."""


def test_encoded_features_are_grouped_by_source_column(
    chinwag: Run, ready: Any, sample: Any
) -> None:
    ready.respond(
        "GET /tasks",
        {"tasks": [sample.card(columns=[{"name": "temp", "is_gappy": True}, *ENCODED_FEATURES])]},
    )
    lines = chinwag("task", "show", "pump-faults").out.splitlines()
    start = next(i for i, line in enumerate(lines) if "from " in line)
    assert [line.strip() for line in lines[start : start + 3]] == [
        "from      1 column of numbers: temp",
        "ward: Surgery, ICU or other",
        "seen: weekday, hour, season, years",
    ]


def test_accept_previews_three_rows_before_asking(
    chinwag: Run, ready: Any, sample: Any, tmp_path: Path
) -> None:
    ready.respond(
        "GET /tasks",
        {"tasks": [sample.card(columns=[{"name": "temp", "is_gappy": True}, *ENCODED_FEATURES])]},
    )
    texts = ["surgery", "ICU", "Pharmacy"] * 5
    moments = ["31.12.2024 23:59", "1.3.2026 07:30", ""] * 5
    rows = [
        f"{20 + i};{text};{moment};yes"
        for i, (text, moment) in enumerate(zip(texts, moments, strict=True))
    ]
    (tmp_path / "own.csv").write_text("\n".join(["temp;ward;seen;fault", *rows]) + "\n")
    ran = chinwag("task", "accept", "pump-faults", "--data", str(tmp_path / "own.csv"))
    assert ran.code == Exit.USAGE, "the session is not interactive"
    lines = [re.split("   +", line.strip()) for line in ran.out.splitlines()]
    start = lines.index(["3 rows, as the task sees them:"])
    assert lines[start + 1 : start + 5] == [
        ["temp", "20", "27", "34"],
        ["ward", "Surgery", "ICU", "other"],
        ["seen", "Tuesday 31 December 2024 23:59", "Sunday 1 March 2026 07:30", "–"],
        ["fault", "yes", "yes", "yes"],
    ]


@pytest.mark.parametrize(
    "day",
    [
        "2024-02-29",
        "2024-12-31",
        "2025-01-01",
        "2025-12-31",
        "2026-03-01",
        "2027-12-31",
        "1999-07-14",
    ],
)
def test_date_is_recovered_from_cyclic_features(day: str) -> None:
    columns = [
        Column(name, False, source="seen", part=name)
        for name in ("year-sin", "year-cos", "day-sin", "day-cos")
    ]
    moment = np.array([f"{day}T21:45"], dtype="datetime64[s]")
    form = DateFormat(has_date=True, has_time=True, has_clock=True)
    said = _decode_cell(
        columns, [float(compute_date_feature(column, moment, form)[0]) for column in columns], ()
    )
    assert said == f"{int(day[8:])} {MONTHS[int(day[5:7]) - 1]} 21:45"


def test_new_lists_disclosed_categories(chinwag: Run, ready: Any, tmp_path: Path) -> None:
    rows = "".join(
        f"{i * i},{['ICU', 'Surgery', 'icu'][i % 3]},2026-02-{i % 28 + 1:02},{'no' if i % 4 else 'yes'}\n"
        for i in range(40)
    )
    (tmp_path / "stay.csv").write_text("age,ward,seen,fault\n" + rows)
    options = (
        "--category",
        "ward=Maternity",
        "--parts",
        "seen=weekday",
        "--kind",
        "age=identifier",
    )
    ran = chinwag("task", "new", "stays", "--yes", "--data", str(tmp_path / "stay.csv"), *options)
    assert (
        "classes and these categories: ICU, Maternity, Surgery. It holds no measurements" in ran.out
    )
    columns = ready.body_of("POST /tasks")["columns"]
    assert [c["source"] for c in columns] == ["ward"] * 3 + ["seen"] * 6
    assert [c["is_gappy"] for c in columns] == [False] * 3 + [True] * 6
    assert columns[2]["texts"] == ["ICU", "Maternity", "Surgery"]
    assert (
        "'day' is not a date feature"
        in chinwag("task", "new", "stays", "--yes", "--parts", "seen=day").err
    )


def test_duration_columns_use_seconds(chinwag: Run, ready: Any, tmp_path: Path) -> None:
    rows = "".join(f"{i * i},00:{i + 10}:40,{i % 7}.5\n" for i in range(40))
    (tmp_path / "runs.csv").write_text("rise,took,fault\n" + rows)
    assert (
        chinwag(
            "task",
            "new",
            "runs",
            "--yes",
            "--data",
            str(tmp_path / "runs.csv"),
            "--kind",
            "took=duration",
        ).code
        == 0
    )
    assert [(c["name"], c["unit"]) for c in ready.body_of("POST /tasks")["columns"]] == [
        ("rise", None),
        ("took", "s"),
    ]


def test_task_is_found_by_id_prefix(chinwag: Run, ready: Any) -> None:
    assert chinwag("task", "show", "121212", "--json").json["name"] == "pump-faults"


def test_mistyped_task_suggests_closest_match(chinwag: Run, ready: Any) -> None:
    ran = chinwag("task", "show", "pump-fault")
    assert ran.code == 2
    assert "did you mean 'pump-faults'?" in ran.err


def test_list_marks_tasks_awaiting_approval(chinwag: Run, ready: Any) -> None:
    ran = chinwag("task", "list")
    assert "awaiting your approval" in ran.out
    assert "next: chinwag task accept pump-faults" in ran.out


def test_mapping_of_unknown_column_is_rejected(chinwag: Run, ready: Any) -> None:
    ran = chinwag("data", "map", "pump-faults", "tmp=Temp_C", "--yes")
    assert ran.code == 6
    assert "did you mean 'temp'?" in ran.err


def test_unit_option_works_with_or_without_mapping(chinwag: Run, ready: Any) -> None:
    assert (
        chinwag("data", "map", "pump-faults", "temp=Temp_F", "--unit", "temp=°F", "--yes").code == 0
    )
    assert ready.body_of(f"POST /tasks/{'12' * 32}/accept") == {
        "map": {"temp": "Temp_F", "temp: unit": "°F"},
        "share": ["temp", "temp: unit"],
    }
    assert chinwag("data", "map", "pump-faults", "--unit", "temp=°F", "--yes").code == 0
    assert ready.body_of(f"POST /tasks/{'12' * 32}/accept") == {
        "map": {"temp: unit": "°F"},
        "share": ["temp: unit"],
    }
    assert chinwag("data", "map", "pump-faults", "--unit", "tmp=°F", "--yes").err.startswith(
        "The task pump-faults has no column 'tmp'"
    )
    assert chinwag("data", "map", "pump-faults", "--yes").code == Exit.USAGE


def test_unit_suggestion_repeats_other_arguments(chinwag: Run, ready: Any) -> None:
    error = {
        "error": "own.csv has temp in K instead of °C.",
        "next": "chinwag data map pump-faults --unit temp=K",
        "exit": 6,
    }
    ready.respond(f"POST /tasks/{'12' * 32}/accept", error, 422)
    ran = chinwag(
        "data", "map", "pump-faults", "temp=T", "--unit", "temp=°F", "--unit", "rpm=h", "--yes"
    )
    assert (
        ran.err.splitlines()[-1]
        == "next: chinwag data map pump-faults temp=T --unit=rpm=h --unit temp=K"
    )


def test_mapping_is_saved_without_a_daemon(chinwag: Run, made: Path) -> None:
    assert chinwag("data", "map", "pump-faults", "temp=Temp_C").code == 0
    assert chinwag("data", "map", "pump-faults", "rpm=speed").code == 0
    tables = tomllib.loads((made / "config.toml").read_text())
    assert tables["task"]["pump-faults"] == {"map": {"temp": "Temp_C", "rpm": "speed"}}


@pytest.mark.parametrize(("entry", "expected"), [("temp=", "NA"), ("temp=temp", "temp")])
def test_withheld_column_is_shared_only_by_name_without_a_daemon(chinwag, made, entry, expected):
    assert chinwag("data", "withhold", "temp").code == 0
    assert chinwag("data", "map", "pump-faults", "temp=NA").code == 0
    assert chinwag("data", "map", "pump-faults", entry).code == 0
    tables = tomllib.loads((made / "config.toml").read_text())
    assert tables["task"]["pump-faults"] == {"map": {"temp": expected}}


def test_column_mismatch_shows_daemon_suggestion(chinwag: Run, ready: Any) -> None:
    error = {
        "error": "meter.csv has no column temp.",
        "next": "chinwag data map pump-faults temp=Temp_C",
        "exit": 6,
    }
    ready.respond(f"POST /tasks/{'12' * 32}/accept", error, 422)
    ran = chinwag("task", "accept", "pump-faults", "--yes")
    assert (ran.code, ran.err) == (
        6,
        "meter.csv has no column temp.\nnext: chinwag data map pump-faults temp=Temp_C\n",
    )


def test_large_file_shows_daemon_progress(
    chinwag: Run, ready: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert "the daemon is reading" not in chinwag("task", "new", "pump-faults", "--yes").err
    forget_creation(ready)
    monkeypatch.setattr(data_profile_cache, "LARGE_BYTES", 1)
    assert "the daemon is reading" in chinwag("task", "new", "pump-faults", "--yes").err


def test_mapping_suggestion_repeats_data_option(chinwag: Run, ready: Any, tmp_path: Path) -> None:
    error = {
        "error": "own.csv has no column temp.",
        "next": "chinwag data map pump-faults temp=COLUMN",
        "exit": 6,
    }
    ready.respond(f"POST /tasks/{'12' * 32}/accept", error, 422)
    own = str(tmp_path / "own.csv")
    ran = chinwag("task", "accept", "pump-faults", "--yes", "--data", own, "--map", "fault:Yes=yes")
    assert (
        ran.err.splitlines()[-1]
        == f"next: chinwag data map pump-faults --data={own} fault:Yes=yes temp=COLUMN"
    )
    ran = chinwag("data", "map", "pump-faults", "--yes", f"--data={own}", "fault:Yes=yes", "temp=T")
    assert ready.body_of(f"POST /tasks/{'12' * 32}/accept") == {
        "source": own,
        "map": {"fault:Yes": "yes", "temp": "T"},
        "share": ["fault:Yes", "temp"],
    }
    assert (
        ran.err.splitlines()[-1]
        == f"next: chinwag data map pump-faults --data={own} fault:Yes=yes temp=COLUMN"
    )


@pytest.mark.parametrize(
    ("words", "code", "says"),
    [
        (("--drop", "rmp"), 6, "did you mean 'rpm'?"),
        (("--unit", "°C"), 2, "COLUMN=UNIT"),
        (("--range", "temp=cold:hot"), 2, "is not a range"),
        (("--ends", "2020-01-01"), 2, "over before it begins"),
        (("--ends", "soon"), 2, "write 2026-12-31"),
        (("--ends", "9999-12-31"), 2, "out of range"),
        (("--target", "falt"), 6, "no column falt"),
        (("--data", "nothing.csv"), 6, "nothing.csv"),
        (("--model", "forest"), 2, "forest"),
        (("--model", "pca", "--target", "fault"), 2, "pca predicts nothing, so it has no target"),
        (("--model", "pca", "--gamma", "1"), 2, "pca has no setting gamma; it takes size"),
        (("--model", "lda", "--size", "3"), 2, "lda has no setting size"),
        (("--model", "pca", "--evaluate"), 2, "The model pca cannot be used with --evaluate"),
        (("--model", "rff-ridge-classifier", "--gaps"), 2, "does not support missing values"),
        (("--model", "mlp-classifier", "--hidden", "64;32"), 2, "write 64 or 64,32"),
        (("--model", "mlp-classifier", "--hidden", "4096,4096"), 2, "more than 64 MiB"),
    ],
)
def test_invalid_task_options_are_reported(
    chinwag: Run, ready: Any, words: tuple[str, ...], code: int, says: str
) -> None:
    ran = chinwag("task", "new", "x", "--yes", *words)
    assert ran.code == code
    assert says in ran.err
    assert "Traceback" not in ran.err
    assert not [path for method, path, _ in ready.asked if method == "POST"]


def test_unsupervised_task_excludes_configured_target(chinwag: Run, ready: Any) -> None:
    ran = chinwag(
        "task",
        "new",
        "map",
        "--model",
        "pca",
        "--size",
        "2",
        "--drop",
        "rpm",
        "--no-propose",
        "--yes",
    )
    assert ran.code == 2
    assert "2 components of 1 columns" in ran.err
    ready.respond(
        f"POST /tasks/{'12' * 32}/accept",
        {"id": "12" * 32, "report": REPORT | {"metric": None, "alone": None}},
    )
    ran = chinwag("task", "new", "map", "--model", "pca", "--size", "2", "--no-propose", "--yes")
    assert ran.code == 0, ran.err
    card = ready.body_of("POST /tasks")
    assert ([c["name"] for c in card["columns"]], card["target"]) == (
        ["temp", "rpm"],
        {"name": "", "classes": []},
    )
    assert (card["settings"], card["alpha"]) == ({"size": 2}, 0.0)
    assert "learns    principal component analysis, size 2" in ran.out
    assert "alone" not in ran.out


def test_help_lists_every_model(chinwag: Run) -> None:
    assert set(MODEL_TITLES) == set(KINDS)
    shown = "".join(chinwag("task", "new", "--help").out.split())  # lines break at hyphens, too
    assert all(model in shown for model in KINDS)


def test_categories_model_uses_categorical_columns(chinwag: Run, ready: Any) -> None:
    ran = chinwag("task", "new", "sites", "--model", "categories", "--yes")
    assert ran.code == 0, ran.err
    assert [(c["name"], c["is_category"]) for c in ready.body_of("POST /tasks")["columns"]] == [
        ("site", True)
    ]
    assert "From meter.csv: site." in ran.out


def test_hyperparameters_are_stored_on_card(chinwag: Run, ready: Any) -> None:
    words = (
        "--size",
        "64",
        "--gamma",
        "0.5",
        "--seed",
        "9",
        "--evaluate",
        "--alpha",
        "0.01",
        "--drop",
        "temp",
        "--no-propose",
    )
    ran = chinwag("task", "new", "bends", "--model", "rff-ridge-classifier", "--yes", *words)
    assert ran.code == 0, ran.err
    card = ready.body_of("POST /tasks")
    assert (card["settings"], card["is_evaluated"], card["alpha"]) == (
        {"size": 64, "gamma": 0.5, "seed": 9},
        True,
        0.01,
    )
    assert [(c["name"], c["is_gappy"]) for c in card["columns"]] == [("rpm", False)]
    assert (
        "by ridge classifier on random features, penalty 0.01, size 64, gamma 0.5, seed 9"
        in " ".join(ran.out.split())
    )
    ran = chinwag(
        "task",
        "new",
        "deep",
        "--model",
        "mlp-classifier",
        "--hidden",
        "64,32",
        "--solver",
        "adam",
        "--yes",
    )
    assert ran.code == 0, ran.err
    assert ready.body_of("POST /tasks")["settings"] == {
        "hidden": [64, 32],
        "solver": "adam",
        "auto_tune": True,
    }


def test_kind_option_overrides_target_type(chinwag: Run, ready: Any) -> None:
    assert (
        chinwag(
            "task",
            "new",
            "counts",
            "--yes",
            "--target",
            "rpm",
            "--kind",
            "rpm=category",
            *(f"--class={rpm}" for rpm in range(1400, 1440)),
            "--kind",
            "temp=number",
        ).code
        == 0
    )
    assert len(ready.body_of("POST /tasks")["target"]["classes"]) > 1
    assert (
        chinwag("task", "new", "counts", "--yes", "--target", "rpm", "--kind", "rpm=number").code
        == 0
    )
    assert ready.body_of("POST /tasks")["target"] == {"name": "rpm", "classes": []}
    assert (
        "rpm cannot be 'word'; there are: number, "
        in chinwag("task", "new", "counts", "--yes", "--kind", "rpm=word").err
    )


def test_integer_target_is_categorical_only_for_a_classifier(
    chinwag: Run, ready: Any, tmp_path: Path
) -> None:
    file = tmp_path / "months.csv"
    file.write_text("warm,month\n" + "".join(f"{i % 7 + i % 12},{i % 12 + 1}\n" for i in range(60)))
    words = ("task", "new", "months", "--yes", "--data", str(file), "--target", "month")
    assert chinwag(*words, "--model", "lda").code == 0
    assert ready.body_of("POST /tasks")["target"] == {
        "name": "month",
        "classes": [str(m) for m in range(1, 13)],
    }
    assert chinwag(*words).code == 0
    assert ready.body_of("POST /tasks")["target"] == {"name": "month", "classes": []}


def test_leave_keeps_or_erases_model(chinwag: Run, ready: Any) -> None:
    ready.respond("POST /tasks/pump-faults/leave", {"id": "12" * 32})
    assert "stays here" in chinwag("leave", "pump-faults").out
    assert ready.body_of("POST /tasks/pump-faults/leave") == {"erase": False}
    assert "deleted" in chinwag("leave", "pump-faults", "--erase").out
    assert ready.body_of("POST /tasks/pump-faults/leave") == {"erase": True}


@pytest.fixture
def three(ready: Any, sample: Any) -> Any:
    """Provide a fake daemon that reports two other devices capable of secure aggregation."""
    ready.respond("GET /status", sample.status(members=list_members("ab")))
    return ready


def test_three_devices_default_to_secagg_without_observed_ranges(chinwag: Run, three: Any) -> None:
    ran = chinwag("task", "new", "pump-faults", "--yes")
    assert ran.code == 0, ran.err
    card = three.body_of("POST /tasks")
    assert (card["privacy"], card["thresholds"]) == ("sums", {"min_rows": 20, "min_peers": 3})
    assert [column["low"] for column in card["columns"][:2]] == [None, None]
    assert "1439" not in json.dumps(card)
    assert "The task uses secure aggregation" in ran.out
    assert "Learning needs 3 devices" in ran.out
    forget_creation(three)
    told = chinwag("--json", "task", "new", "pump-faults", "--yes").json
    assert (told["privacy"], told["min_peers"], told["updates"]) == ("sums", 3, "batched")


def test_regression_target_range_can_be_declared(chinwag: Run, three: Any) -> None:
    words = ("--target", "rpm", "--model", "ridge", "--range", "temp=-40:120")
    assert chinwag("task", "new", "speed", "--yes", *words).code == 0
    card = three.body_of("POST /tasks")
    assert card["target"] == {"name": "rpm", "classes": []}
    assert (card["columns"][0]["low"], card["columns"][0]["high"]) == (-40.0, 120.0)
    ran = chinwag("task", "new", "speed", "--yes", *words, "--range", "rpm=1000:1800")
    assert (
        three.body_of("POST /tasks")["target"]["low"],
        three.body_of("POST /tasks")["target"]["high"],
    ) == (1000.0, 1800.0)
    assert "It holds no measurements or counts." in ran.out, "the author specified every range"


@pytest.mark.parametrize("words", [("--min-peers", "2"), ("--model", "min-max-scaling")])
def test_option_that_rules_out_masks_needs_an_open_task(
    chinwag: Run, three: Any, words: tuple[str, ...]
) -> None:
    ran = chinwag("task", "new", "x", "--yes", *words)
    assert ran.code == 2
    assert f"{words[1]} --privacy open" in ran.err
    assert not any(method == "POST" for method, _, _ in three.asked)
    chinwag("task", "new", "x", "--yes", *words, "--privacy", "open")
    card = three.body_of("POST /tasks")
    assert (card["privacy"], card["thresholds"]["min_peers"]) == ("open", 2)
    assert card["columns"][0]["low"] is None


@pytest.mark.parametrize(("devices", "privacy"), [(1, "sums"), (None, "open")])
def test_open_invite_counts_as_a_device_but_a_recovery_link_does_not(
    chinwag: Run, ready: Any, devices: int | None, privacy: str
) -> None:
    link = {"id": "ab", "expires": 1, "devices": devices, "may_invite": False}
    ready.respond("GET /invites", {"invites": [link]})
    assert chinwag("task", "new", "x", "--yes").code == 0
    assert ready.body_of("POST /tasks")["privacy"] == privacy


def test_two_devices_default_to_open_unless_secagg_is_requested(chinwag: Run, ready: Any) -> None:
    assert (
        "secure aggregation needs 3 devices or more, and the network has 2 "
        in chinwag("task", "new", "x", "--yes").out
    )
    assert ready.body_of("POST /tasks")["privacy"] == "open"
    assert chinwag("task", "new", "x", "--yes", "--colluders", "2", "--max-rows", "1000").code == 0
    assert ready.body_of("POST /tasks")["thresholds"] == {
        "min_rows": 20,
        "min_peers": 4,
        "max_rows": 1000,
        "colluders": 2,
    }
    ran = chinwag("task", "new", "x", "--yes", "--privacy", "sums", "--min-peers", "2")
    assert (ran.code, "3 devices or more" in ran.err) == (2, True)
    ran = chinwag("task", "new", "x", "--yes", "--privacy", "sums", "--model", "categories")
    assert (ran.code, "cannot be used with --privacy secure" in ran.err) == (2, True)


def test_default_privacy_comes_from_config(chinwag, ready, sample, home):
    members = [
        {"id": name * 64, "name": name, "is_online": True, "is_capable": True, "is_current": True}
        for name in "ab"
    ]
    ready.respond("GET /status", sample.status(members=members))

    def create(*options):
        assert chinwag("task", "new", "x", "--yes", *options).code == 0
        return ready.body_of("POST /tasks").get("updates", "open")

    assert create() == "batched"
    config = home / "config.toml"
    config.write_text(config.read_text().replace("[peer]\n", '[peer]\ndefault_privacy = "open"\n'))
    assert (create(), create("--updates", "immediate")) == ("open", "immediate")
    config.write_text(config.read_text().replace('privacy = "open"', 'privacy = "sums"'))
    assert (create(), create("--privacy", "open")) == ("batched", "open")


def test_prompt_asks_only_about_offline_devices(chinwag, ready, sample, monkeypatch):
    members = list_members("ab")
    members[1]["is_online"] = False
    ready.respond("GET /status", sample.status(members=members))
    monkeypatch.setattr("peer.terminal.output.CommandOutput.is_terminal", True)
    monkeypatch.setattr("click.confirm", lambda *_, **__: True)
    assert chinwag("task", "new", "x", "--model", "lda").code == 0
    card = ready.body_of("POST /tasks")
    assert (card["updates"], len(card["expected"])) == ("batched", 3)


@pytest.mark.parametrize(
    ("is_mine", "typed", "options", "model"),
    [
        (False, "", (), "lda"),
        (False, "network", (), "mlp-classifier"),
        (True, "", (), "mlp-classifier"),
        (True, "linear", (), "lda"),
        (True, "network", ("--model", "lda"), "lda"),
        (True, "network", ("--yes",), "lda"),
    ],
)
def test_author_chooses_the_model_at_the_prompt(
    chinwag, ready, monkeypatch, is_mine, typed, options, model
):
    monkeypatch.setattr("peer.terminal.output.CommandOutput.is_terminal", True)
    monkeypatch.setattr("peer.client.network_view.owns_all_devices", lambda _: is_mine)
    monkeypatch.setattr("click.confirm", lambda *_, **__: True)
    monkeypatch.setattr("click.prompt", lambda _, default, **__: typed or default)
    assert chinwag("task", "new", "x", *options).code == 0
    assert ready.body_of("POST /tasks")["model"] == model


def test_category_named_other_is_distinguished_from_unlisted_values():
    columns = [
        {"source": "ward", "texts": ["other"]},
        {"source": "ward", "texts": ["ICU", "other"], "is_other": True},
    ]
    descriptions = describe_source_columns(view_response(columns))
    assert descriptions == {"ward": "ICU, other or any unlisted value"}
