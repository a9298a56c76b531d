from __future__ import annotations

import csv
import gzip
import io
import json
import os
import re
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest
import xlsxwriter
from safetensors.numpy import load_file
from sklearn.decomposition import PCA
from sklearn.preprocessing import StandardScaler

from peer.client import subprocesses
from peer.core.events import TaskId
from peer.core.persisted_records import AddScore, Epoch, KeepResult, KeepTask
from peer.home.config import Home, load_identity
from peer.home.store import Store
from peer.learning.export.formats import FORMATS
from peer.learning.local_statistics import compute_statistics
from peer.tabular.loader import read_rows
from protocol.cards.tasks import Column, Target, Task, Thresholds
from protocol.model_registry import KINDS
from protocol.signed_envelopes import card_id, sign_card

from ...tabular.io.formats.test_workbooks import write_workbook

pytestmark = pytest.mark.slow_file

Run = Callable[..., Any]

HEADER = "rpm,Temp,fault\n"
ROWS = [
    f"{1500 - 40 * (i % 2) + i % 5},{20 + 9 * (i % 2) + i % 3},{'yes' if i % 2 else 'no'}\n"
    for i in range(60)
]


@pytest.fixture
def file(tmp_path: Path) -> Path:
    path = tmp_path / "rows.csv"
    path.write_text(HEADER + "".join(ROWS))
    return path


def make_task(identity: Any, name: str, model: str) -> Task:
    classes = ("no", "yes") if model == "lda" else ()
    target = Target(
        name="fault" if classes else "rpm" if KINDS[model].has_target else "", classes=classes
    )
    columns = (Column(name="temp", is_gappy=False),) + (
        (Column(name="rpm", is_gappy=False),) if target.name != "rpm" else ()
    )
    fixed = {
        "about": "",
        "alpha": 1e-6,
        "protocol": "gossip",
        "encoding": "int8",
        "privacy": "open",
        "created": 1_790_000_000,
    }
    thresholds = Thresholds(min_rows=20, min_peers=2)
    of = {"network": identity.network, "author": identity.peer, "thresholds": thresholds}
    return Task(name=name, columns=columns, target=target, model=model, **fixed, **of)


def store_model(home: Path, file: Path, name: str, model: str) -> TaskId:
    """Store a task with a published result, as a daemon would."""
    identity = load_identity(Home(home))
    task = make_task(identity, name, model)
    card = sign_card("task", task.encode(), identity.key)
    task_id = TaskId(card_id(card))
    statistics = compute_statistics(task, read_rows(task, str(file), {"temp": "Temp"})) | {
        "starter": np.array(0.5)
    }
    facts = {"is_settled": True, "exchanges": 7, "peers": 2.0}
    store = Store(home)
    store.commit(
        [
            KeepTask(task_id, card, "accepted"),
            KeepResult(task_id, "statistics", Epoch(3, identity.peer), statistics, facts),
            AddScore(task_id, 1_790_000_000.0, 7, 0.9),
        ]
    )
    store.close()
    with (home / "config.toml").open("a") as config:
        config.write(f'\n[task."{name}"]\nmap = {{ temp = "Temp" }}\n')
    return task_id


@pytest.fixture
def held(chinwag: Run, home: Path, file: Path) -> Path:
    """Provide a home with one trained model and no running daemon."""
    assert chinwag("init", "--name", "kitchen-pi").code == 0
    store_model(home, file, "pump-faults", "lda")
    return home


def table(text: str) -> list[dict[str, str]]:
    return list(csv.DictReader(io.StringIO(text)))


def test_predictions_are_appended_to_input_rows(
    chinwag: Run, held: Path, file: Path, tmp_path: Path
) -> None:
    ran = chinwag("predict", str(file), "-o", str(tmp_path / "out.csv"))
    assert ran.code == 0, ran.err
    found = table((tmp_path / "out.csv").read_text())
    assert list(found[0]) == ["rpm", "Temp", "fault", "prediction", "probability"]
    assert [row["prediction"] for row in found] == [row["fault"] for row in found]
    assert "made of 2 peers, 120 rows, epoch 3" in ran.err


@pytest.mark.parametrize(
    ("name", "lines", "expected"),
    [
        ("new.csv", ["rpm,Temp", "1500,20", ",", '"",""', "1460,29"], ["lines 3, 4"]),
        ("new.csv", ["rpm,Temp", "1500,20", "", "1460,29", ""], []),
        (
            "new.jsonl",
            ['{"rpm": 1500, "Temp": 20}', '{"rpm": null}', '{"rpm": 1460, "Temp": 29}'],
            ["row 2"],
        ),
    ],
)
def test_empty_rows_are_reported_but_blank_lines_are_not(
    chinwag, held, tmp_path, name, lines, expected
):
    new = tmp_path / name
    new.write_text("\n".join(lines) + "\n")
    ran = chinwag("predict", str(new))
    assert [row["prediction"] for row in table(ran.out)] == ["no", "yes"]
    assert re.findall(r"No prediction for (.+) of ", ran.err) == expected


@pytest.mark.parametrize("command", [("init", "--target", "fault", "--data"), ("data", "add")])
@pytest.mark.parametrize("name", ["rows.csv", "linked/rows.csv"])
def test_training_file_is_not_overwritten(chinwag, held, file, tmp_path, command, name):
    assert chinwag(*command, str(file)).code == 0
    if name != file.name:
        if os.name != "posix":
            pytest.skip("Creating a symbolic link needs a privilege.")
        (tmp_path / "linked").symlink_to(tmp_path)
    new = tmp_path / "new.csv"
    new.write_text(HEADER + "".join(ROWS[:5]))
    ran = chinwag("predict", str(new), "-o", str(tmp_path / name))
    assert (ran.code, file.read_text()) == (2, HEADER + "".join(ROWS))
    assert ("training or test rows" if command[0] == "init" else "the dataset rows") in ran.err

    other = tmp_path / "other.csv"
    other.write_text("earlier predictions")
    assert chinwag("predict", str(new), "-o", str(other)).code == 0
    assert len(table(other.read_text())) == 5


def test_input_is_overwritten_if_every_line_is_kept(chinwag, held, file):
    file.write_text(HEADER + "".join(ROWS) + '1500,20,"not\nknown"\n\n')
    ran = chinwag("predict", str(file), "-o", str(file))
    assert ran.code == 0, ran.err
    assert len(table(file.read_text())) == len(ROWS) + 1


@pytest.mark.parametrize(
    "lines",
    [
        [HEADER, *ROWS[:30], "1500,2\x00\x001460,29,yes,1,2\n", *ROWS[30:]],
        ["# Exported from the pump room\n", HEADER, *ROWS],
    ],
    ids=["damaged", "comment"],
)
def test_input_is_kept_if_a_line_would_be_lost(chinwag, held, file, lines):
    file.write_text("".join(lines))
    ran = chinwag("predict", str(file), "-o", str(file))
    assert (ran.code != 0, file.read_text()) == (True, "".join(lines))
    assert "would lose 1 line" in " ".join(ran.err.split())


def test_compressed_input_is_not_overwritten(chinwag, held, file):
    archive = file.with_suffix(".csv.gz")
    content = gzip.compress(file.read_bytes())
    archive.write_bytes(content)
    ran = chinwag("predict", str(archive), "-o", str(archive))
    assert (ran.code != 0, archive.read_bytes()) == (True, content)
    assert "Only a CSV file" in " ".join(ran.err.split())


WORKBOOK_CONTENT = {
    "nothing": lambda book, sheet: None,
    "sheet": lambda book, sheet: book.add_worksheet().write(0, 0, "notes"),
    "formula": lambda book, sheet: sheet.write_formula("A2", "=1000+500", None, 1500),
    "comment": lambda book, sheet: sheet.write_comment("A2", "checked"),
    "link": lambda book, sheet: sheet.write_url("C2", "internal:Pumps!A1", string="no"),
    "date": lambda book, sheet: sheet.write("C2", 46000, book.add_format({"num_format": 14})),
    "percent": lambda book, sheet: sheet.write("C2", 0.5, book.add_format({"num_format": 9})),
}


@pytest.mark.parametrize("extra", WORKBOOK_CONTENT)
def test_workbook_is_overwritten_only_if_it_holds_nothing_but_cells(chinwag, held, file, extra):
    path = file.with_suffix(".xlsx")
    with xlsxwriter.Workbook(path) as book:
        sheet = book.add_worksheet("Pumps")
        for number, line in enumerate([HEADER, *ROWS]):
            sheet.write_row(number, 0, line.strip().split(","))
        WORKBOOK_CONTENT[extra](book, sheet)
    content = path.read_bytes()
    ran = chinwag("predict", str(path), "-o", str(path))
    assert (ran.code == 0) == (path.read_bytes() != content) == (extra == "nothing"), ran.err
    assert chinwag("predict", str(path), "--sheet", "Pumps").code == 0


RECORDS = '{"rpm": 1500, "Temp": 20, "site": {"room": "A"}},\n{"rpm": 1460, "Temp": 29}'


@pytest.mark.parametrize(
    ("name", "text", "is_kept"),
    [
        ("new.csv", 'rpm,Temp\n1500,20\n,\n"",""\n1460,29\n', False),
        ("new.json", f"[{RECORDS}]", False),
        ("new.jsonl", f'{RECORDS}\n{{"rpm": null}}\n', False),
        ("new.json", f'{{"author": "lab", "rows": [{RECORDS}]}}', True),
        ("new.jsonl", f'{RECORDS}\n{{"rpm": 15', True),
        ("new.jsonl", f"// From the pump room\n{RECORDS}", True),
        ("new.jsonl", RECORDS.replace("A", r"A\nB"), True),
    ],
    ids=["empty rows", "array", "lines", "wrapper", "damaged", "remark", "line break"],
)
def test_json_and_empty_rows_are_predicted_in_place_unless_something_is_lost(
    chinwag, held, tmp_path, name, text, is_kept
):
    path = tmp_path / name
    path.write_text(text)
    ran = chinwag("predict", str(path), "-o", str(path))
    assert (ran.code != 0) == (path.read_text() == text) == is_kept, ran.err
    if not is_kept:
        assert [row["prediction"] for row in table(path.read_text())] == ["no", "yes"]


def test_unused_dataset_is_overwritten_in_place_or_as_an_earlier_output(chinwag, held, file):
    assert chinwag("data", "add", str(file)).code == 0
    assert chinwag("predict", str(file), "-o", str(file)).code == 0
    assert len(table(file.read_text())) == len(ROWS)

    new = file.with_name("new.csv")
    new.write_text(HEADER + "".join(ROWS[:5]))
    scored = file.with_name("scored.csv")
    scored.write_text(file.read_text())
    assert chinwag("data", "add", str(scored)).code == 0
    assert chinwag("predict", str(new), "-o", str(scored)).code == 0
    assert len(table(scored.read_text())) == 5


def test_standard_input_from_the_output_file_counts_as_in_place(chinwag, held, file, monkeypatch):
    text = "# Exported from the pump room\n" + file.read_text()
    file.write_text(text)
    with file.open() as stream:
        monkeypatch.setattr("sys.stdin", stream)
        assert "would lose 1 line" in chinwag("predict", "-", "-o", str(file)).err
    assert file.read_text() == text


@pytest.mark.parametrize("lookup", ["find_vertical_task", "_open_media_model"])
def test_input_of_a_vertical_or_media_task_is_not_overwritten(
    chinwag, held, file, monkeypatch, lookup
):
    found = SimpleNamespace(embedding=SimpleNamespace(medium="text"))
    monkeypatch.setattr(f"peer.cli.models.predict.{lookup}", lambda *_, **__: found)
    ran = chinwag("predict", str(file), "-o", str(file))
    assert (ran.code, file.read_text()) == (2, HEADER + "".join(ROWS))
    assert "is also an input" in " ".join(ran.err.split())


def test_rotated_file_without_a_header_is_read_with_the_header_of_the_dataset(
    chinwag, held, file, tmp_path
):
    rotated = tmp_path / "rows.csv.1"
    rotated.write_text("".join(ROWS[:30]))
    assert "has no header" in chinwag("predict", str(rotated)).err

    assert chinwag("init", "--data", str(file), "--target", "fault").code == 0
    assert chinwag("data", "add", str(file)).code == 0
    ran = chinwag("predict", str(rotated))
    assert ran.code == 0, ran.err
    assert "named as before: rpm, Temp, fault" in " ".join(ran.err.split())
    assert [row["prediction"] for row in table(ran.out)] == ["no", "yes"] * 15
    assert chinwag("evaluate", str(rotated), "--json").json["rows"] == 30

    rotated.write_text("1500,20\n" * 30)
    assert "its earlier header had 3" in " ".join(chinwag("predict", str(rotated)).err.split())


@pytest.mark.slow
@pytest.mark.skipif(
    os.name != "posix" or (os.geteuid() == 0 and not shutil.which("setpriv")),
    reason="root writes where it likes",
)
def test_predict_works_with_read_only_home(held: Path, file: Path) -> None:
    held.chmod(0o500)
    as_others = (
        ["setpriv", "--bounding-set", "-dac_override,-dac_read_search"] if os.geteuid() == 0 else []
    )
    words = [
        *as_others,
        *subprocesses.command_line("peer.cli", "--home", str(held), "predict", str(file)),
    ]
    try:
        ran = subprocess.run(
            words, env=subprocesses.environment(), capture_output=True, text=True, timeout=60
        )
    finally:
        held.chmod(0o700)
    assert ran.returncode == 0, ran.stderr
    assert [row["prediction"] for row in table(ran.stdout)] == [
        row["fault"] for row in table(file.read_text())
    ]


def test_predict_accepts_missing_values_and_no_target(
    chinwag: Run, held: Path, tmp_path: Path
) -> None:
    (tmp_path / "new.csv").write_text("Temp,rpm,prediction\n20,1502,x\n,1460,y\n")
    ran = chinwag("predict", str(tmp_path / "new.csv"))
    assert [(row["prediction"], row["prediction_2"]) for row in table(ran.out)] == [
        ("x", "no"),
        ("y", "yes"),
    ]


@pytest.mark.parametrize(
    ("model", "columns"),
    [("pca", ["component_1", "component_2"]), ("standard-scaling", ["temp", "rpm_2"])],
)
def test_transformer_outputs_are_appended_to_input_rows(
    chinwag: Run, home: Path, file: Path, model: str, columns: list[str]
) -> None:
    assert chinwag("init", "--name", "kitchen-pi").code == 0
    store_model(home, file, "map", model)
    ran = chinwag("predict", str(file))
    assert ran.code == 0, ran.err
    found = table(ran.out)
    assert list(found[0]) == ["rpm", "Temp", "fault", *columns]
    values = np.array([[float(row[name]) for name in columns] for row in found])
    own = np.array([[float(row["Temp"]), float(row["rpm"])] for row in found])
    expected = {"pca": PCA(2), "standard-scaling": StandardScaler()}[model].fit_transform(own)
    np.testing.assert_allclose(values, expected, rtol=1e-6, atol=1e-9)


def test_only_transformers_with_a_metric_can_be_evaluated(
    chinwag: Run, home: Path, file: Path
) -> None:
    assert chinwag("init", "--name", "kitchen-pi").code == 0
    store_model(home, file, "units", "standard-scaling")
    ran = chinwag("evaluate", str(file))
    assert ran.code == 2
    assert "predicts nothing, so there is nothing to score" in ran.err
    store_model(home, file, "map", "pca")
    found = chinwag("evaluate", str(file), "--task", "map", "--json").json
    assert found["metric"] == "explained"
    assert found["score"] == pytest.approx(1.0)


def test_invalid_cell_gets_no_prediction_and_is_not_scored(
    chinwag: Run, held: Path, tmp_path: Path
) -> None:
    (tmp_path / "new.csv").write_text("Temp,rpm,fault\nwarm,1502,no\n,1460,yes\n")
    ran = chinwag("predict", str(tmp_path / "new.csv"))
    assert [row["prediction"] for row in table(ran.out)] == ["", "yes"]
    assert ran.code == 6
    assert "temp is 'warm', which cannot be read as a number" in ran.err
    scored = chinwag("evaluate", str(tmp_path / "new.csv"))
    first, second, *_ = scored.out.splitlines()
    assert "1 of 2 rows" in first
    assert second == "accuracy 100 % on 1 row"
    assert "temp is 'warm'" in scored.err
    (tmp_path / "new.csv").write_text("Temp,rpm,fault\nwarm,1502,no\n")
    assert chinwag("evaluate", str(tmp_path / "new.csv")).code == 6


def test_form_file_preserves_input_format(chinwag: Run, held: Path, tmp_path: Path) -> None:
    content = "Temp;rpm;Gerät;=note\n20,5;1500;Kühlung;-1,5\n29,5;1460;=HYPERLINK(1);@me\n"
    (tmp_path / "new.csv").write_bytes(content.encode("cp1252"))
    assert chinwag("predict", "new.csv", "--form", "file", "-o", "out.csv").code == 0
    found = list(
        csv.reader((tmp_path / "out.csv").read_text(encoding="cp1252").splitlines(), delimiter=";")
    )
    assert found[0] == ["Temp", "rpm", "Gerät", "'=note", "prediction", "probability"]
    assert [row[:5] for row in found[1:]] == [
        ["20,5", "1500", "Kühlung", "-1,5", "no"],
        ["29,5", "1460", "'=HYPERLINK(1)", "'@me", "yes"],
    ]
    assert all(re.fullmatch(r"1|0,\d+", row[5]) for row in found[1:])
    plain = chinwag("predict", "new.csv")
    assert plain.out.splitlines()[2].startswith('"29,5",1460,=HYPERLINK(1),@me,yes,')


def test_sheet_option_selects_worksheet(chinwag: Run, held: Path, tmp_path: Path) -> None:
    rows = [["Temp", "rpm", "fault"], [20.5, 1500, "no"], [29.5, 1460, "yes"]]
    write_workbook(tmp_path / "new.xlsx", Notes=[["a", "b"], [1, 2]], Pumps=rows)
    ran = chinwag("predict", "new.xlsx", "--sheet", "Pumps", "--form", "file", "-o", "out.csv")
    assert ran.code == 0, ran.err
    assert [
        row["prediction"] for row in table((tmp_path / "out.csv").read_text(encoding="utf-8-sig"))
    ] == ["no", "yes"]
    assert chinwag("evaluate", "new.xlsx", "--sheet", "Pumps", "--json").json["rows"] == 2


def test_predict_reads_stdin(chinwag: Run, held: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    pipe = io.TextIOWrapper(io.BytesIO(b"Temp,rpm\n29,1460\n"))
    monkeypatch.setattr("sys.stdin", pipe)
    assert chinwag("predict", "-", "--json").json["prediction"] == "yes"


def test_malformed_input_leaves_no_partial_output(chinwag: Run, held: Path, tmp_path: Path) -> None:
    (tmp_path / "odd.csv").write_text("Temp,rpm\n20,1500\n20\n")
    ran = chinwag("predict", str(tmp_path / "odd.csv"), "-o", str(tmp_path / "out.csv"))
    assert ran.code == 6
    assert not list(tmp_path.glob("out*"))


def test_column_mismatch_suggests_a_change_to_the_input(
    chinwag: Run, held: Path, tmp_path: Path
) -> None:
    (tmp_path / "other.csv").write_text("temperature,rpm\n20,1500\n")
    ran = chinwag("predict", str(tmp_path / "other.csv"))
    assert ran.code == 6
    assert "next: in the file, rename temperature to Temp if" in ran.err
    (tmp_path / "unrelated.csv").write_text("city,price\nOslo,3\nBern,4\n")
    assert (
        "next: check that this is the right file"
        in chinwag("predict", str(tmp_path / "unrelated.csv")).err
    )


def test_evaluate_reports_per_class_counts(chinwag: Run, held: Path, file: Path) -> None:
    found = chinwag("evaluate", str(file), "--json").json
    assert (found["metric"], found["score"], found["rows"]) == ("accuracy", 1.0, 60)
    assert found["classes"] == {"no": {"rows": 30, "right": 30}, "yes": {"rows": 30, "right": 30}}


def test_regression_has_no_probability_column(chinwag: Run, held: Path, file: Path) -> None:
    store_model(held, file, "speed", "ridge")
    ran = chinwag("predict", str(file), "--task", "speed")
    assert list(table(ran.out)[0]) == ["rpm", "Temp", "fault", "prediction"]
    assert "R²" in chinwag("evaluate", str(file), "--task", "speed").out


def test_task_option_is_required_with_two_models(chinwag: Run, held: Path, file: Path) -> None:
    store_model(held, file, "speed", "ridge")
    ran = chinwag("predict", str(file))
    assert ran.code == 2
    assert "pump-faults" in ran.err
    assert "speed" in ran.err


@pytest.mark.parametrize(
    "command",
    [("predict", "x.csv"), ("evaluate", "x.csv"), ("model", "export", "t", "-o", "m.safetensors")],
)
def test_commands_fail_cleanly_without_a_model(
    chinwag: Run, home: Path, command: tuple[str, ...]
) -> None:
    chinwag("init")
    ran = chinwag(*command)
    assert ran.code == 1
    assert len(ran.err.splitlines()) == 2


def test_export_writes_parameters_and_model_card(
    chinwag: Run, held: Path, file: Path, tmp_path: Path
) -> None:
    ran = chinwag("model", "export", "pump-faults", "-o", str(tmp_path / "m.safetensors"))
    assert ran.code == 0, ran.err
    arrays, card = (
        load_file(tmp_path / "m.safetensors"),
        json.loads((tmp_path / "m.json").read_text()),
    )
    assert (card["task"], card["epoch"], card["peers"], card["rows"]) == (
        "pump-faults",
        3,
        2.0,
        120.0,
    )
    assert card["scores"] == {
        "metric": "accuracy",
        "alone": None,
        "now": 0.9,
        "exchanges": 7,
        "network": None,
    }
    assert [p["name"] for p in card["took_part"]] == ["kitchen-pi"]
    # The exported files are sufficient to predict without Chinwag.
    x = np.array([29.0, 1460.0])
    assert card["classes"][int(np.argmax(arrays["coef"] @ x + arrays["intercept"]))] == "yes"


def test_exported_html_card_is_self_contained(
    chinwag: Run, held: Path, file: Path, tmp_path: Path
) -> None:
    ran = chinwag("model", "export", "pump-faults", "-o", str(tmp_path / "m.onnx"), "--json")
    assert ran.code == 0, ran.err
    assert json.loads(ran.out)["format"] == "onnx"
    page = (tmp_path / "m.html").read_text()
    assert "pump-faults" in page
    assert "kitchen-pi" in page
    assert "Linear discriminant analysis (lda), trained on 120 rows on 2 devices." in page
    assert "penalty" not in page, "this model has none"
    assert not re.search(r"<script|src=|href=|url\(", page)


@pytest.mark.parametrize("form", FORMATS)
def test_exported_model_works_without_a_peer(
    chinwag: Run, held: Path, file: Path, tmp_path: Path, form: str
) -> None:
    here = chinwag("predict", str(file))
    assert chinwag("model", "export", "pump-faults", "-o", f"m.{form}").code == 0
    there = chinwag("predict", str(file), "--model", f"m.{form}")
    assert (there.code, there.out) == (0, here.out)
    plain = tmp_path / "plain.csv"
    plain.write_text(file.read_text().replace("Temp", "temp"))
    nobody = chinwag(
        "evaluate", str(plain), "--model", f"m.{form}", "--home", str(tmp_path / "nobody"), "--json"
    )
    assert json.loads(nobody.out)["rows"] > 0
    wrong = chinwag("predict", str(file), "--model", str(file))
    assert wrong.code == 6
    assert "is not a model" in wrong.err


def test_export_rejects_model_card_extension(
    chinwag: Run, held: Path, file: Path, tmp_path: Path
) -> None:
    assert (
        chinwag(
            "model", "export", "pump-faults", "-o", str(tmp_path / "m.json"), "--format", "npz"
        ).code
        == 2
    )
    assert not (tmp_path / "m.json").exists()


def test_model_card_does_not_replace_a_table_of_the_same_name(chinwag, held, file, tmp_path):
    table = tmp_path / "visits.json"
    content = json.dumps([{"age": 20 + k, "stay": k % 5} for k in range(40)])
    table.write_text(content)
    assert chinwag("data", "add", str(table)).code == 0
    ran = chinwag("model", "export", "pump-faults", "-o", str(tmp_path / "visits.npz"))
    assert ran.code == 2
    assert table.read_text() == content
    assert not (tmp_path / "visits.npz").exists()


def test_export_rejects_unknown_extension(
    chinwag: Run, held: Path, file: Path, tmp_path: Path
) -> None:
    ran = chinwag("model", "export", "pump-faults", "-o", str(tmp_path / "m.pickle"))
    assert (ran.code, "'pickle'" in ran.err) == (2, True)
    assert not (tmp_path / "m.pickle").exists()


@pytest.fixture(autouse=True)
def beside(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def test_layout_options_reach_the_reader_and_output_files_have_no_formulas(
    chinwag: Run, held: Path, tmp_path: Path
) -> None:
    (tmp_path / "bare.csv").write_text("20.5,1500,=1+1\n29.5,1460,ok\n")
    for options, note in (((), "'=1+1"), (("--form", "plain"), "=1+1")):
        ran = chinwag("predict", "bare.csv", "--header", "TEMP,RPM,note", "-o", "out.csv", *options)
        assert ran.code == 0, ran.err
        assert [
            (row["note"], row["prediction"]) for row in table((tmp_path / "out.csv").read_text())
        ] == [(note, "no"), ("ok", "yes")]


def test_probabilities_add_a_column_per_class(
    chinwag: Run, held: Path, file: Path, tmp_path: Path
) -> None:
    assert (
        chinwag("predict", str(file), "--probabilities", "-o", str(tmp_path / "out.csv")).code == 0
    )
    header, *rows = (line.split(",") for line in (tmp_path / "out.csv").read_text().splitlines())
    assert header[-4:] == ["prediction", "probability", "probability_no", "probability_yes"]
    assert all(row[-3] == row[-1 if row[-4] == "yes" else -2] for row in rows)


def test_evaluate_and_the_card_know_the_training_rows(
    chinwag: Run, held: Path, file: Path, tmp_path: Path
) -> None:
    with (held / "config.toml").open("a") as config:
        config.write(f'source = "{file}"\n')
    (tmp_path / "copy.csv").write_bytes(file.read_bytes())
    assert "were used for training" in chinwag("evaluate", str(tmp_path / "copy.csv")).out
    assert chinwag("model", "export", "pump-faults", "-o", str(tmp_path / "model.npz")).code == 0
    assert (
        "were used for training"
        in chinwag("evaluate", str(file), "--model", str(tmp_path / "model.npz")).out
    )
    assert "Brier score" in (tmp_path / "model.html").read_text()


def test_distant_code_keeps_its_line_and_is_predicted_on_request(chinwag, held, tmp_path):
    (tmp_path / "new.csv").write_text("Temp,rpm\n29,1460\n29,65535\n")
    ran = chinwag("predict", str(tmp_path / "new.csv"))
    assert ran.code == 6
    assert [bool(row["prediction"]) for row in table(ran.out)] == [True, False]
    assert "add --keep-outliers rpm" in ran.err
    ran = chinwag("predict", str(tmp_path / "new.csv"), "--keep-outliers", "rpm")
    assert ran.code == 0
    assert all(row["prediction"] for row in table(ran.out))
