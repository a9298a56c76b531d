"""Repeated provisioning commands on one real daemon."""

import shutil

import pytest

from peer.cli.repeated_creation import FOLDER

pytestmark = pytest.mark.slow

CREATION = ("task", "new", "pumps", "--target", "state", "--model", "lda", "--drop", "heat")


@pytest.fixture
def run(chinwag, tmp_path):
    """Set up a device, and provide a function that runs a command there and returns its JSON."""
    table = tmp_path / "pumps.csv"
    lines = [f"{50 + k % 7 + 9 * (k % 2)},{40 + k % 11},{('ok', 'worn')[k % 2]}" for k in range(90)]
    table.write_text("\n".join(["flow,heat,state", *lines]) + "\n")

    def run_command(*words, code=0):
        result = chinwag(*words, "--yes", "--json")
        assert result.code == code, result.out + result.err
        return result.json

    assert run_command("setup", "--data", str(table))["changed"]
    yield run_command
    chinwag("stop")


def test_repeated_task_changes_nothing_until_it_is_closed(run, home):
    created = run(*CREATION, "--about", "first")
    assert created["changed"]
    repeated = run(*CREATION, "--about", "first")
    assert (repeated["changed"], repeated["id"]) == (False, created["id"])
    assert not run("task", "new", "pumps")["changed"]
    refusal = run(*CREATION, "--about", "second", code=4)
    assert "--about" in refusal["error"]
    assert "task revise" in refusal["next"]

    token = run("model", "token", "pumps")["token"]
    run("task", "revise", "pumps", "--about", "second")
    assert run("model", "token", "pumps")["token"] == token
    shutil.rmtree(home / FOLDER)  # The cards decide for a task that an earlier release has created.
    for about in ("first", "second"):
        assert not run(*CREATION, "--about", about)["changed"]
    run(*CREATION, "--drop", "flow", code=4)
    run("model", "history", "pumps", code=2)

    run("task", "close", "pumps")
    assert run(*CREATION, "--about", "third")["changed"]
    assert run("model", "token", "pumps")["token"] != token
    assert len(run("model", "token", "--list")["tokens"]) == 2
    assert run("model", "token", "pumps", "--revoke")["changed"]
    assert run("model", "token", "--list")["tokens"] == []


def test_repeated_study_and_setup_change_nothing(run):
    creation = ("study", "new", "wear", "--min-cell", "6")
    assert [run(*creation)["changed"] for _ in range(2)] == [True, False]
    run("study", "new", "wear", "--min-cell", "7", code=4)

    first, second = (run("setup", "--devices", "2") for _ in range(2))
    assert (first["changed"], second["changed"]) == (True, False)
    assert first["invite"] == second["invite"]
    larger = run("setup", "--devices", "3")["invite"]
    assert [each["id"] for each in run("invite", "--list")["invites"]] == [larger["id"]]
    run("invite", "--withdraw", "all")
    withdrawn = run("setup", "--devices", "3")
    assert (withdrawn["changed"], withdrawn["invite"]) == (False, None)
    assert "invite" in withdrawn["next"]
