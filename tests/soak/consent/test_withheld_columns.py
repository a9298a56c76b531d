"""The device's list of withheld columns, on simulated daemons."""

import json
import re
import shlex

import pandas as pd
import pytest

from peer.home.datasets import WITHHELD_FILE
from peer.home.standing_grants import load_standing_grants
from peer.text.errors import Exit

from .requests import allow, create, find_open, locate, read_table

pytestmark = pytest.mark.slow


def list_withheld(sites):
    return sites.owner.read("data", "withhold")["columns"]


def export(sites, name, **renamed):
    """Write the rows of another device as a new file of the owner's."""
    frame = pd.read_csv(locate(sites, "third-0.csv"))
    frame.rename(columns=renamed).to_csv(locate(sites, name), index=False)
    return locate(sites, name)


@pytest.mark.parametrize(("local", "is_withheld"), [("lab", True), ("LAB", True), ("lab2", False)])
def test_list_applies_to_an_unrelated_file_in_any_case(sites, local, is_withheld):
    sites.owner.type("data", "withhold", "Lab")
    create(sites, "risk")
    path = export(sites, "april.csv", lab=local)
    options = [] if is_withheld else ["--map", f"lab={local}"]
    sites.owner.type("task", "accept", "risk", "--data", path, *options, "--yes")
    assert (read_table(sites).map["lab"] == "NA") == is_withheld


def test_saved_mapping_does_not_share_a_withheld_column(sites):
    path = export(sites, "april.csv", lab="creatinine")
    sites.owner.type("data", "add", path, "--map", "lab=creatinine")
    sites.owner.type("data", "withhold", "creatinine")
    create(sites, "risk")
    sites.owner.type("task", "accept", "risk", "--data", path, "--yes")
    assert read_table(sites).map["lab"] == "NA"
    sites.owner.control.post("/tasks/risk/accept", {"map": {"lab": "creatinine"}, "share": ["lab"]})
    assert read_table(sites).map["lab"] == "creatinine"
    assert list_withheld(sites) == ["creatinine"]


def test_each_reader_is_named_with_a_command_that_ends_the_reading(sites):
    for name in ("risk", "slim", "cohort"):
        create(sites, name)
        sites.owner.type("study" if name == "cohort" else "task", "accept", name, "--yes")
    output = sites.owner.type("data", "withhold", "lab")
    advice = dict(
        re.findall(r"(\w+) still reads lab, until you run: chinwag (?:--home \S+ )?(.*)", output)
    )
    assert set(advice) == {"risk", "cohort"}
    for command in advice.values():
        sites.owner.type(*shlex.split(command), "--yes")
    assert sites.owner.read("data", "withhold")["readers"] == []
    assert "leave risk" in sites.owner.type("data", "withhold", "death")


def accept_with_weights(sites):
    path = export(sites, "april.csv", lab="weight")
    create(sites, "slim")
    sites.owner.type("task", "accept", "slim", "--data", path, "--sample-weight=weight", "--yes")


def test_task_that_is_weighted_by_a_withheld_column_is_named(sites):
    accept_with_weights(sites)
    sites.owner.type("data", "withhold", "weight")
    [reader] = sites.owner.control.get("/withheld-columns")["readers"]
    assert (reader["name"], reader["columns"]) == ("slim", ["weight"])
    sites.owner.type(*shlex.split(reader["next"])[1:], "--yes")
    assert not read_table(sites, "slim").sample_weight
    assert sites.owner.read("data", "withhold")["readers"] == []


@pytest.mark.parametrize("column", ["", "weight"])
def test_later_task_inherits_no_weights_from_a_withheld_column(sites, column):
    accept_with_weights(sites)
    sites.author.type("task", "close", "slim", "--yes")
    sites.owner.type("data", "withhold", "weight")
    create(sites, "slim")
    sites.owner.type("task", "accept", "slim", "--yes", code=Exit.REFUSED)
    sites.owner.type("task", "accept", "slim", f"--sample-weight={column}", "--yes")
    assert (read_table(sites, "slim").sample_weight or "") == column


def test_standing_consent_does_not_cover_a_withheld_column(sites):
    sites.owner.type("data", "withhold", "lab")
    allow(sites)
    [grant] = load_standing_grants(sites.owner.home.path)
    assert set(grant.statement.terms.columns) == {"age", "bmi", "death"}
    create(sites, "risk")
    assert read_table(sites).map == {"lab": "NA"}


def test_rollback_keeps_the_list_and_a_second_upgrade_adds_to_it(sites):
    sites.owner.type("data", "withhold", "LAB")
    sites.owner.type("data", "add", export(sites, "april.csv"))
    path = sites.owner.home.path / "datasets.json"
    datasets = json.loads(path.read_text())
    # Release 0.16.0 reads only this file, and compares the names exactly.
    assert all("lab" in dataset["withheld"] for dataset in datasets)
    datasets[1]["withheld"].append("bmi")
    path.write_text(json.dumps(datasets))
    sites.network.restart([sites.owner])
    assert list_withheld(sites) == ["LAB", "bmi"]
    sites.owner.type("data", "withhold", "--remove", "lab")
    assert list_withheld(sites) == ["bmi"]
    assert [dataset["withheld"] for dataset in json.loads(path.read_text())] == [["bmi"], ["bmi"]]


def test_upgrade_joins_the_lists_and_changes_no_running_work(sites):
    create(sites, "risk")
    sites.owner.type("task", "accept", "risk", "--yes")
    sites.owner.type("data", "add", export(sites, "april.csv"))
    path = sites.owner.home.path / "datasets.json"
    datasets = json.loads(path.read_text())
    datasets[1]["withheld"] = ["lab"]
    path.write_text(json.dumps(datasets))
    assert not (sites.owner.home.path / WITHHELD_FILE).exists()
    sites.network.restart([sites.owner])
    assert list_withheld(sites) == ["lab"]
    assert (read_table(sites).map, find_open(sites.owner, "risk")["decision"]) == ({}, "accepted")


@pytest.mark.parametrize(("source", "is_shared"), [("owner-0.csv", True), ("third-0.csv", False)])
def test_export_with_a_further_column_keeps_the_budget_of_its_rows(sites, source, is_shared):
    frame = pd.read_csv(locate(sites, source), dtype=str)
    frame.insert(1, "ward", range(len(frame)))
    frame.to_csv(locate(sites, "wider.csv"), index=False)
    sites.owner.type("data", "add", locate(sites, "wider.csv"))
    first, second = sites.owner.control.get("/datasets")["datasets"]
    assert (first["budget"] == second["budget"]) == is_shared


def test_removal_without_a_column_is_a_usage_error(sites):
    assert "Name a column" in sites.owner.type("data", "withhold", "--remove", code=Exit.USAGE)
