"""Tests of `chinwag conformance`: preparing a target, connecting to it and writing reports."""

from __future__ import annotations

import json
import socket
import sys
from pathlib import Path

import pytest

from peer.cli import main
from peer.reports.conformance_html import render_conformance_page
from protocol.conformance.case import Case, Level, Role
from protocol.conformance.cases import cases
from protocol.conformance.peer_test_harness import Trial
from protocol.conformance.report import dump_run, format_junit, load_run
from protocol.conformance.runner import CaseOutcome
from protocol.conformance.verdicts import Behaviour, Ending, Unimplemented

SILENT = f"{sys.executable} -c 'import sys; sys.stdin.read()'"
"""Command for a stdio target that never responds."""


def run_cli(*words: str) -> int:
    return main(list(words))


def test_dry_run_lists_all_cases(capsys: pytest.CaptureFixture[str]) -> None:
    assert run_cli("conformance", "run", "--dry-run", "--json") == 0
    listed = [json.loads(line) for line in capsys.readouterr().out.splitlines()]
    assert [one["id"] for one in listed if one["role"] == "joiner"] == [
        c.id for c in cases() if c.role is Role.JOINER
    ]
    assert len(listed) == sum(not case.needs_own_target for case in cases())
    assert listed[0]["requirement"].startswith("A structure MUST be encoded")


def test_cases_are_filtered_by_clause_and_role(capsys: pytest.CaptureFixture[str]) -> None:
    assert (
        run_cli("conformance", "run", "--dry-run", "--json", "--join", "program", "--only", "6.3.9")
        == 0
    )
    listed = [json.loads(line) for line in capsys.readouterr().out.splitlines()]
    assert {one["id"].partition("/")[0] for one in listed} == {"6.3.9"}


def test_missing_folder_or_target_is_a_usage_error(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run_cli("conformance", "run", "--target", "127.0.0.1:1") == 2
    assert "prepare" in capsys.readouterr().err
    assert run_cli("conformance", "prepare", str(tmp_path / "kit")) == 0
    assert run_cli("conformance", "run", str(tmp_path / "kit")) == 2
    assert "--join" in capsys.readouterr().err
    assert run_cli("conformance", "run", str(tmp_path / "kit"), "--target", "nowhere") == 2


def test_setup_errors_are_distinguished_from_failures(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    folder = tmp_path / "kit"
    assert run_cli("conformance", "run", str(folder), "--target", "127.0.0.1:1") == 2
    assert "prepare" in capsys.readouterr().err
    assert run_cli("conformance", "prepare", str(folder)) == 0
    assert run_cli("conformance", "run", str(folder), "--target", "127.0.0.1:1") == 2
    assert "cannot be reached" in capsys.readouterr().err
    assert run_cli("conformance", "run", str(folder), "--stdio", "no-such-program") == 2
    assert "no-such-program" in capsys.readouterr().err
    assert run_cli("conformance", "run", "--dry-run", "--only", "exchange") == 2
    (folder / "kit.json").write_text('{"now": "soon"}')
    assert run_cli("conformance", "run", str(folder), "--stdio", SILENT) == 2
    assert "damaged" in capsys.readouterr().err


def test_missing_hello_aborts_the_run(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert run_cli("conformance", "prepare", str(tmp_path)) == 0
    capsys.readouterr()
    assert run_cli("conformance", "run", str(tmp_path), "--stdio", f"{sys.executable} -c pass") == 2
    said = capsys.readouterr()
    assert said.out == ""
    assert "does not greet" in said.err


def test_unavailable_listen_port_is_a_setup_error(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run_cli("conformance", "prepare", str(tmp_path)) == 0
    with socket.create_server(("127.0.0.1", 0)) as taken:
        for port in (taken.getsockname()[1], 65_535):
            assert (
                run_cli("conformance", "run", str(tmp_path), "--listen", f"127.0.0.1:{port}") == 2
            )
            assert "cannot listen" in capsys.readouterr().err


def test_silent_target_fails_and_results_are_saved(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("protocol.conformance.runner.measure_load", lambda: 0.0)
    folder, out = tmp_path / "kit", tmp_path / "silent.json"
    assert run_cli("conformance", "prepare", str(folder)) == 0
    assert {
        "key.pem",
        "chain.pem",
        "root.pem",
        "authority.pem",
        "task.card",
        "rows.csv",
        "kit.json",
    } <= {p.name for p in folder.iterdir()}
    words = [
        "--stdio",
        SILENT,
        "--only",
        "3.3.1/1",
        "--only",
        "3.1.1/1",
        "--timeout",
        "0.3",
        "--out",
        str(out),
        "--name",
        "silent",
    ]
    assert run_cli("conformance", "run", str(folder), *words) == 1
    name, outcomes = load_run(out.read_text())
    assert name == "silent"
    assert {(o.case.id, o.behaviour, o.ending) for o in outcomes} == {
        ("3.3.1/1", Behaviour.FAILED, Ending.HUNG),
        ("3.1.1/1", Behaviour.UNIMPLEMENTED, Ending.NONE),
    }
    capsys.readouterr()
    assert run_cli("conformance", "matrix", str(out), "--html", str(tmp_path / "m.html")) == 1
    drawn = (tmp_path / "m.html").read_text()
    assert "silent" in drawn
    assert "HUNG" in drawn
    assert "3.3.1/1" in drawn


def test_matrix_rejects_invalid_result_file(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "other.json").write_text("[]")
    assert (
        run_cli(
            "conformance",
            "matrix",
            str(tmp_path / "other.json"),
            "--html",
            str(tmp_path / "m.html"),
        )
        == 2
    )
    assert not (tmp_path / "m.html").exists()


def make_case(name: str) -> Case:
    def run(trial: Trial) -> None:
        raise Unimplemented(name)

    return Case("3.3.1/1", name, "core", Role.LISTENER, Level.MUST, run)


def test_results_round_trip_and_are_escaped() -> None:
    outcomes = [
        CaseOutcome(
            make_case('<b> & "x"'), Behaviour.FAILED, Ending.UNCLEAN, "it said <script>", 0.5
        )
    ]
    name, again = load_run(dump_run(outcomes, "<target>"))
    assert (name, again[0].case.name, again[0].behaviour) == (
        "<target>",
        '<b> & "x"',
        Behaviour.FAILED,
    )
    assert (again[0].ending, again[0].says) == (Ending.UNCLEAN, "it said <script>")
    for text in (render_conformance_page({name: again}), format_junit(again, name)):
        assert "<script>" not in text
        assert "<target>" not in text
        assert "&lt;b&gt;" in text


def test_results_with_invalid_case_ids_are_rejected() -> None:
    text = dump_run([CaseOutcome(make_case("x"), Behaviour.OK, Ending.CLEAN, "", 0.5)], "target")
    with pytest.raises(ValueError, match="no case is numbered"):
        load_run(text.replace("3.3.1/1", "first"))


def test_only_failed_clauses_are_expanded() -> None:
    for behaviour, is_unfolded in (
        (Behaviour.OK, False),
        (Behaviour.UNIMPLEMENTED, False),
        (Behaviour.FAILED, True),
    ):
        drawn = render_conformance_page(
            {"target": [CaseOutcome(make_case("x"), behaviour, Ending.NONE, "", 0.5)]}
        )
        assert ("<details open>" in drawn, f"1 {behaviour.value}" in drawn) == (is_unfolded, True)


def test_vectors_are_deterministic_and_indexed(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    for name in ("one", "two"):
        assert run_cli("conformance", "vectors", "export", str(tmp_path / name)) == 0
    files = {p.name: p.read_bytes() for p in (tmp_path / "one").iterdir()}
    assert files == {p.name: p.read_bytes() for p in (tmp_path / "two").iterdir()}
    index = json.loads(files["index.json"])
    assert set(index["files"]) | {"index.json"} == set(files)
