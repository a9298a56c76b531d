"""A label of fewer than five rows reaches the card of a new task only by its author's choice."""

import io
import time

import pytest

from peer.home.config import Config, Home, PeerTable, save_config, save_identity
from peer.tabular.preview import inspect_source
from peer.terminal.output import CommandOutput
from protocol.membership.identity import found_network
from tests.peer.operations.doubtful_rows import make_rows


@pytest.fixture
def create(chinwag, daemon, sample, tmp_path):
    """Return a function that creates a task on a file with the given counts of labels."""
    home = Home(daemon.home)
    save_identity(home, found_network(b"r" * 32, b"a" * 32, b"p" * 32, time.time()))
    save_config(home, Config(peer=PeerTable(name="pi")))
    daemon.respond("GET /status", sample.status(tasks=[]))
    daemon.respond("GET /tasks", {"tasks": []})
    daemon.respond("POST /tasks", {"id": "12" * 32})
    daemon.respond(f"POST /tasks/{'12' * 32}/accept", {"id": "12" * 32, "report": None})

    def run(counts, *options):
        source = write_table(tmp_path, counts)
        words = ["--data", source, "--target", "state", "--model", "lda"]
        return chinwag("task", "new", "pumps", *words, *options)

    return run


def write_table(folder, counts):
    labels = [label for label, count in counts.items() for _ in range(count)]
    lines = [f'{index * 7 % 31 + 0.5},"{label}"' for index, label in enumerate(labels)]
    path = folder / "pumps.csv"
    path.write_text("\n".join(["flow,state", *lines, ""]))
    return str(path)


def list_classes(daemon):
    return daemon.body_of("POST /tasks")["target"]["classes"]


def test_rare_class_is_left_out_with_its_count_and_the_command(create, daemon):
    ran = create({"ok": 40, "worn": 5, "leak": 4}, "--yes", "--json")
    assert ran.code == 0, ran.out
    assert list_classes(daemon) == ["ok", "worn"]
    warning = ran.json["warnings"][0]
    assert "'leak' (4 rows)" in warning
    assert warning.endswith("chinwag task revise pumps --class=leak")


def test_label_with_a_comma_is_not_added_by_a_command_that_would_split_it(create):
    ran = create({"ok": 40, "worn": 5, "leak, minor": 4}, "--yes", "--json")
    assert ran.json["warnings"][0].endswith("chinwag task accept pumps --propose")


@pytest.mark.parametrize("label", ["leak", "leak, minor"])
def test_named_rare_class_is_listed_and_the_others_are_not(create, daemon, label):
    create({"ok": 40, "worn": 5, label: 4, "fire": 1}, "--yes", f"--class={label}")
    assert list_classes(daemon) == [label, "ok", "worn"]


@pytest.mark.parametrize(
    "counts", [{"ok": 40, "leak": 3}, {"ok": 5, "worn": 5, "leak": 4, "fire": 4, "jam": 4}]
)
def test_task_that_would_have_little_to_learn_is_refused(create, daemon, counts):
    ran = create(counts, "--yes")
    assert ran.code == 2
    assert "--class=leak" in ran.err
    assert not any(method == "POST" for method, _, _ in daemon.asked)


def test_owner_of_all_devices_keeps_rare_classes(create, daemon, monkeypatch):
    monkeypatch.setattr("peer.cli.tasks.rare_classes.owns_all_devices", lambda _: True)
    create({"ok": 40, "leak": 1}, "--yes")
    assert list_classes(daemon) == ["leak", "ok"]


@pytest.mark.parametrize(("answer", "is_listed"), [("y", True), ("", False)])
def test_prompt_asks_and_preselects_the_narrow_answer(
    create, daemon, monkeypatch, answer, is_listed
):
    monkeypatch.setattr(CommandOutput, "is_terminal", True)
    monkeypatch.setattr("sys.stdin", io.StringIO(f"{answer}\ny\n"))
    create({"ok": 40, "worn": 5, "leak": 4}, "--use", "shared")
    assert ("leak" in list_classes(daemon)) == is_listed


@pytest.mark.parametrize("answer", ["y", "n"])
def test_answer_to_a_doubt_does_not_repeat_the_question(
    create, chinwag, daemon, monkeypatch, tmp_path, answer
):
    rows = make_rows(0, has_zeros=True)[["chol", "died"]]
    rows.loc[:2, "died"] = "leak"
    rows.to_csv(tmp_path / "rows.csv", index=False)
    monkeypatch.setattr(CommandOutput, "is_terminal", True)
    monkeypatch.setattr("sys.stdin", io.StringIO(f"{answer}\ny\ny\n"))
    options = ["--target", "died", "--model", "lda", "--use", "shared"]
    ran = chinwag("task", "new", "pumps", "--data", str(tmp_path / "rows.csv"), *options)
    assert "Does it mean missing?" in ran.err
    assert ran.err.count("List them in the task") == 1
    assert ("leak" in list_classes(daemon)) == (answer == "y")


def test_proposal_for_the_page_omits_and_offers_rare_classes(tmp_path):
    source = write_table(tmp_path, {"ok": 40, "worn": 5, "leak": 4})
    report = inspect_source(source, "state", {"kinds": {}, "map": {}}, {})
    assert report["card"]["target"]["classes"] == ["ok", "worn"]
    assert report["class_choices"][0] == {"label": "leak", "rows": 4, "is_rare": True}
