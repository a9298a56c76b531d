"""Restrictions that outlive the id of a task or study, on simulated daemons."""

import json
import re
import shlex
import shutil

import pandas as pd
import pytest

from peer.text.errors import ControlError, Exit

from .histories import REQUESTS, SETTLE_S, submit_frame
from .requests import allow, create, find_open, locate, read_table

pytestmark = pytest.mark.slow


def list_withheld(sites):
    datasets = sites.owner.control.get("/datasets")["datasets"]
    return {dataset["name"]: dataset["withheld"] for dataset in datasets}


def recreate(sites, name, *options):
    words = REQUESTS[name][0].split()
    sites.author.type(words[0], "close", name, "--yes")
    sites.network.run(SETTLE_S)
    sites.author.type(*words, *options, "--yes")
    sites.network.run(SETTLE_S)


def type_next(device, output):
    advice = re.search(r"next: chinwag --home \S+ (.*)", output)[1]
    return device.type(*shlex.split(advice))


def give_frame(sites, *, may_accept=False):
    frame = pd.read_csv(locate(sites, "third-0.csv"))
    submit_frame(sites.owner, frame, may_accept=may_accept)
    sites.network.run(SETTLE_S)


def list_frames(sites):
    return list((sites.owner.home.path / "rows").glob("*"))


# Withheld columns


@pytest.mark.parametrize("local", ["lab", "LAB", "Labor"])
def test_later_work_obeys_a_column_that_a_study_withholds(sites, local):
    path = locate(sites)
    path.write_text(path.read_text().replace("lab", local))
    sites.owner.type("data", "add", path, "--map", f"lab={local}")
    create(sites, "cohort")
    sites.owner.type("study", "accept", "cohort", "--map", "lab=NA", "--yes")
    create(sites, "risk")
    assert "Still withheld: lab" in sites.owner.type("task", "accept", "risk", "--yes")
    assert read_table(sites).map == {"lab": "NA"}
    assert list_withheld(sites) == {"owner-0": [local]}


def test_map_shares_a_withheld_column_with_one_task_and_its_revisions_only(sites):
    sites.owner.type("data", "add", "owner-0", "--map", "lab=NA")
    create(sites, "risk")
    sites.owner.type("task", "accept", "risk", "--map", "lab=lab", "--yes")
    sites.author.type("task", "revise", "risk", "--about=Another purpose", "--yes")
    sites.network.run(SETTLE_S)
    assert "Still withheld" not in sites.owner.type("task", "accept", "risk", "--yes")
    assert read_table(sites).map.get("lab") != "NA"
    recreate(sites, "risk")
    sites.owner.type("data", "map", "risk", "age=age", "--yes")
    assert read_table(sites).map["lab"] == "NA"


def test_running_task_keeps_a_column_that_later_work_withholds(sites):
    create(sites, "risk")
    sites.owner.type("task", "accept", "risk", "--yes")
    sites.owner.type("data", "add", "owner-0", "--map", "lab=NA")
    sites.owner.type("task", "accept", "risk", "--every=1h", "--yes")
    assert read_table(sites).map == {}


def test_owner_can_stop_withholding_a_column(sites):
    assert "withheld  lab" in sites.owner.type("data", "add", "owner-0", "--map", "lab=NA")
    sites.owner.type("data", "withhold", "--remove", "lab")
    create(sites, "risk")
    sites.owner.type("task", "accept", "risk", "--yes")
    assert read_table(sites).map == {}


def test_deleting_an_alias_releases_no_withheld_column(sites):
    sites.owner.type("data", "withhold", "lab")
    path = locate(sites, "april.csv")
    frame = pd.read_csv(locate(sites, "third-0.csv"))
    frame.rename(columns={"lab": "creatinine"}).to_csv(path, index=False)
    sites.owner.type("data", "add", path, "--map", "lab=creatinine")
    sites.owner.type("data", "add", path, "--map", "lab=")
    create(sites, "risk")
    sites.owner.type("task", "accept", "risk", "--yes")
    assert read_table(sites).map == {"lab": "NA"}


def test_entry_for_an_absent_column_withholds_nothing(sites):
    path = locate(sites)
    whole = path.read_text()
    pd.read_csv(path).drop(columns="lab").to_csv(path, index=False)
    create(sites, "risk")
    sites.owner.type("task", "accept", "risk", "--map", "lab=NA", "--yes")
    path.write_text(whole)
    sites.owner.type("data", "add", "owner-0")
    recreate(sites, "risk")
    sites.owner.type("task", "accept", "risk", "--yes")
    assert (read_table(sites).map, list_withheld(sites)) == ({}, {"owner-0": []})


def test_copy_of_a_dataset_withholds_the_same_columns(sites):
    sites.owner.type("data", "add", "owner-0", "--map", "lab=NA")
    copy = shutil.copy(locate(sites), locate(sites, "copy.csv"))
    create(sites, "risk")
    sites.owner.type("task", "accept", "risk", "--data", copy, "--yes")
    assert read_table(sites).map == {"lab": "NA"}


def test_withheld_target_is_refused_with_the_command_that_shares_it(sites):
    sites.owner.type("data", "add", "owner-0", "--map", "death=NA")
    allow(sites)
    create(sites, "risk")
    output = sites.owner.type("task", "accept", "risk", "--yes", code=Exit.REFUSED)
    assert find_open(sites.owner, "risk")["decision"] == "offered"
    advice = re.search(r"next: chinwag --home \S+ (.*)", output)[1]
    sites.owner.type(*shlex.split(advice), "--yes")
    assert find_open(sites.owner, "risk")["decision"] == "accepted"


def test_own_new_work_lacks_a_withheld_column_unless_the_owner_maps_it(sites):
    sites.author.type("data", "add", "author-0", "--map", "lab=NA")
    create(sites, "risk")
    assert "lab" not in json.dumps(find_open(sites.owner, "risk")["columns"])
    sites.author.type("study", "new", "all", "--updates=immediate", "--yes")
    assert "lab" not in sites.author.control.get("/studies/all")["form"]["columns"]
    proposed = sites.author.control.post("/data/target", {"target": "death"})["data"]["card"]
    assert [column["name"] for column in proposed["columns"]] == ["age", "bmi"]
    words = ["task", "new", "level", "--target", "lab", "--updates=immediate", "--yes"]
    type_next(sites.author, sites.author.type(*words, code=Exit.REFUSED))
    assert find_open(sites.author, "level")["decision"] == "accepted"


def test_stored_work_gives_its_restrictions_to_the_dataset_and_the_name(sites):
    create(sites, "risk")
    sites.owner.type("task", "accept", "risk", "--map=lab=NA", "--hours=01:00-02:00", "--yes")
    sites.owner.type("leave", "risk")
    home = sites.owner.home.path
    (home / "decisions.json").unlink()
    (home / "withheld-columns.json").unlink()
    datasets = json.loads((home / "datasets.json").read_text())
    for dataset in datasets:
        del dataset["withheld"], dataset["has_collected_withheld"]
    (home / "datasets.json").write_text(json.dumps(datasets))
    sites.network.restart([sites.owner])
    allow(sites)
    recreate(sites, "risk")
    assert find_open(sites.owner, "risk")["decision"] == "offered"
    assert "the hours 01:00-02:00" in sites.owner.type("task", "accept", "risk", "--yes")
    assert (read_table(sites).map, list_withheld(sites)) == ({"lab": "NA"}, {"owner-0": ["lab"]})


# Namesakes


def test_namesake_inherits_the_terms_but_no_publication_or_standing_link(sites):
    allow(sites)
    create(sites, "risk")
    outlet = {"broker": "mqtt://127.0.0.1:1883", "topic": "home/risk"}
    sites.owner.control.post("/tasks/risk/grant", {"publish": outlet, "every_s": 60})
    sites.owner.type("disallow", "author")
    recreate(sites, "risk")
    assert "an interval of 1 min" in sites.owner.type("task", "accept", "risk", "--yes")
    grant = find_open(sites.owner, "risk")["grant"]
    assert (grant["every_s"], grant["publish"], grant["until"]) == (60, None, None)
    assert "standing" not in grant


def test_revision_under_standing_consent_keeps_its_publication(sites):
    allow(sites)
    create(sites, "risk")
    outlet = {"broker": "mqtt://127.0.0.1:1883", "topic": "home/risk"}
    sites.owner.control.post("/tasks/risk/grant", {"publish": outlet})
    sites.author.type("task", "revise", "risk", "--about=Another purpose", "--yes")
    sites.network.run(SETTLE_S)
    assert find_open(sites.owner, "risk")["grant"]["publish"]["topic"] == "home/risk"


@pytest.mark.parametrize(
    ("commands", "decision"),
    [
        (["task accept risk --yes"], "accepted"),
        (["task decline risk"], "offered"),
        (["task decline risk", "task decline --undo risk"], "accepted"),
        (["task accept risk --yes", "leave risk"], "offered"),
        (["task accept risk --yes", "leave risk", "task accept risk --yes"], "accepted"),
        (["task accept risk --until 2020-01-01 --yes"], "offered"),
        (["task accept risk --data OTHER --yes"], "offered"),
    ],
)
def test_last_decision_tells_whether_standing_consent_accepts_a_namesake(sites, commands, decision):
    create(sites, "risk")
    for command in commands:
        sites.owner.type(*command.replace("OTHER", str(locate(sites, "third-0.csv"))).split())
    recreate(sites, "risk")
    allow(sites)
    assert find_open(sites.owner, "risk")["decision"] == decision


@pytest.mark.parametrize("option", ["--review", "--no-review"])
def test_standing_consent_keeps_the_review_of_a_namesake(sites, option):
    allow(sites, "--exact-answers")
    create(sites, "cohort")
    sites.owner.type("study", "accept", "cohort", option, "--yes")
    recreate(sites, "cohort")
    studies = sites.owner.read("study", "list")["studies"]
    [study] = [each for each in studies if each["state"] != "closed"]
    assert (study["decision"], study["is_reviewed"]) == ("accepted", option == "--review")


@pytest.mark.parametrize("is_removed", [False, True])
def test_study_that_was_left_returns_to_its_file_or_asks_for_one(sites, is_removed):
    extract = locate(sites, "third-0.csv")
    create(sites, "cohort")
    sites.owner.type(
        "study", "accept", "cohort", "--data", extract, "--map=lab=bmi", "--map=age=NA", "--yes"
    )
    sites.owner.type("leave", "cohort")
    if is_removed:
        sites.owner.type("data", "remove", "third-0", "--yes")
        assert "--data FILE" in sites.owner.type(
            "study", "accept", "cohort", "--yes", code=Exit.SCHEMA
        )
        return
    assert "the file third-0.csv" in sites.owner.type("study", "accept", "cohort", "--yes")
    [use] = sites.owner.daemon.datasets.list_uses()
    assert (use.source, use.mapping) == (str(extract), {"lab": "bmi", "age": "NA"})


def test_closed_task_keeps_its_settings_when_a_new_one_takes_the_name(sites):
    create(sites, "risk")
    sites.owner.type("task", "accept", "risk", "--yes")
    first = find_open(sites.owner, "risk")["id"]
    recreate(sites, "risk")
    sites.owner.type("task", "accept", "risk", "--data", locate(sites, "third-0.csv"), "--yes")
    assert find_open(sites.owner, "risk")["former_ids"] == []
    assert sites.owner.daemon.sources.table(bytes.fromhex(first), "risk").source == str(
        locate(sites)
    )
    assert sites.owner.daemon.sources.config.tasks["risk"] == read_table(sites)


# The Python API


def test_fit_gives_no_consent_and_accept_does(sites):
    create(sites, "risk")
    with pytest.raises(ValueError, match=r"(?s)chinwag\.accept.*Sends"):
        give_frame(sites)
    assert not list_frames(sites)
    give_frame(sites, may_accept=True)
    assert [read_table(sites).source] == [str(path) for path in list_frames(sites)]


@pytest.mark.parametrize(
    ("first", "second", "is_accepted"),
    [
        ("--updates=batched", "--updates=immediate", False),
        ("--updates=immediate", "--updates=batched", True),
        ("--updates=immediate", "--privacy=open", False),
        ("--drop=lab", "--about=More", False),
        ("--about=All", "--drop=lab", True),
        ("--model=lda", "--model=boosted-classifier", False),
    ],
)
def test_accept_refuses_a_namesake_that_discloses_more(sites, first, second, is_accepted):
    words = ["task", "new", "risk", "--target", "death", "--yes"]
    sites.author.type(*words, first)
    sites.network.run(SETTLE_S)
    sites.owner.type("task", "accept", "risk", "--yes")
    sites.author.type("task", "close", "risk", "--yes")
    sites.author.type(*words, second)
    sites.network.run(SETTLE_S)
    frame = pd.read_csv(locate(sites))
    frame = frame.drop(columns=["lab"] * (second == "--drop=lab"))
    if is_accepted:
        submit_frame(sites.owner, frame, may_accept=True)
    else:
        with pytest.raises(ValueError, match="discloses more"):
            submit_frame(sites.owner, frame, may_accept=True)
    assert (find_open(sites.owner, "risk")["decision"] == "accepted") == is_accepted


def test_notebook_joins_a_wider_namesake_after_the_printed_command(sites):
    words = ["task", "new", "risk", "--target", "death", "--yes"]
    sites.author.type(*words, "--drop=lab")
    sites.network.run(SETTLE_S)
    frame = pd.read_csv(locate(sites, "third-0.csv"))
    submit_frame(sites.owner, frame.drop(columns="lab"), may_accept=True)
    sites.author.type("task", "close", "risk", "--yes")
    sites.author.type(*words)
    sites.network.run(SETTLE_S)
    with pytest.raises(ValueError, match="discloses more") as caught:
        submit_frame(sites.owner, frame, may_accept=True)
    advice = re.search(r"task accept \S+ --without-rows", str(caught.value))[0]
    sites.owner.type(*advice.split(), "--yes")
    assert find_open(sites.owner, "risk")["decision"] == "offered"
    submit_frame(sites.owner, frame, may_accept=True)
    assert find_open(sites.owner, "risk")["decision"] == "accepted"


@pytest.mark.parametrize("dataset", ["owner-0", "other"])
def test_frame_obeys_the_dataset_of_the_acceptance_or_else_the_default_one(sites, dataset):
    sites.owner.type("data", "add", locate(sites, "fourth-0.csv"), "--name", "other")
    create(sites, "risk")
    if dataset == "other":
        sites.owner.type("task", "accept", "risk", "--data", dataset, "--yes")
    sites.owner.type("data", "add", dataset, "--map", "lab=NA")
    give_frame(sites, may_accept=True)
    assert read_table(sites).map == {"lab": "NA"}
    datasets = sites.owner.control.get("/datasets")["datasets"]
    assert [each["shares_budget_with"] for each in datasets if each["is_frame"]] == [dataset]


# Erasing


@pytest.mark.parametrize("erase", [True, False])
def test_only_erasing_deletes_the_rows_of_fit(sites, erase):
    create(sites, "risk")
    give_frame(sites, may_accept=True)
    sites.owner.type("leave", "risk", *["--erase"] * erase)
    assert bool(list_frames(sites)) != erase
    output = sites.owner.type("task", "accept", "risk", "--yes", code=Exit.SCHEMA * erase)
    assert ("--data FILE" in output) == erase
    assert locate(sites).exists()


def test_rows_of_fit_stay_while_other_work_reads_them(sites):
    create(sites, "risk")
    create(sites, "slim")
    give_frame(sites, may_accept=True)
    [path] = list_frames(sites)
    sites.owner.type("task", "accept", "slim", "--data", path, "--yes")
    assert "stay, for slim" in sites.owner.type("leave", "risk", "--erase")
    sites.owner.type("leave", "slim")
    assert path.exists()
    sites.owner.type("data", "remove", path.stem, "--yes")
    assert not path.exists()


def test_table_that_a_removed_dataset_left_behind_is_listed_again(sites):
    create(sites, "risk")
    give_frame(sites, may_accept=True)
    [path] = list_frames(sites)
    sites.owner.type("leave", "risk")
    sites.owner.daemon.datasets.remove(path.stem)
    sites.owner.type("data", "remove", path.stem, "--yes")
    assert not path.exists()
    assert list(list_withheld(sites)) == ["owner-0"]


# Rare labels


@pytest.mark.parametrize(("n_rows", "is_proposed"), [(4, False), (5, True)])
@pytest.mark.parametrize("options", [[], ["--propose"]])
def test_rare_label_reaches_the_card_only_by_the_printed_command(
    sites, n_rows, is_proposed, options
):
    with locate(sites).open("a") as file:
        file.write("50,-999.5,20.0,transferred\n" * n_rows)
    create(sites, "risk")
    output = sites.owner.type("task", "accept", "risk", *options, "--yes")
    sites.network.run(SETTLE_S)
    assert ("transferred" in find_open(sites.author, "risk")["classes"]) == is_proposed
    if not is_proposed:
        assert "Only 4 rows have" in output
        assert "--class=transferred" in sites.owner.type("status")
        advice = re.search(r"To add it: chinwag (?:--home \S+ )?(.*)", output)[1]
        sites.owner.type(*shlex.split(advice), "--yes")
        sites.network.run(SETTLE_S)
        assert "transferred" in find_open(sites.author, "risk")["classes"]


def test_named_label_that_no_row_has_is_refused(sites):
    create(sites, "risk")
    sites.owner.type("task", "accept", "risk", "--class=maybe", "--yes", code=Exit.SCHEMA)
    assert find_open(sites.owner, "risk")["decision"] == "offered"


# The request


def test_failed_acceptance_changes_nothing(sites):
    create(sites, "risk")
    pd.read_csv(locate(sites)).drop(columns="age").to_csv(locate(sites, "short.csv"), index=False)
    requests = [
        ({"source": str(locate(sites, "short.csv"))}, Exit.SCHEMA),
        ({"holdout": 1.0}, Exit.USAGE),
        ({"terms": {"hours": ["25:00", "03:00"]}}, Exit.USAGE),
    ]
    for body, code in requests:
        with pytest.raises(ControlError) as caught:
            sites.owner.control.post("/tasks/risk/accept", body)
        assert caught.value.exit == code
    assert find_open(sites.owner, "risk")["decision"] == "offered"
    assert not sites.owner.daemon.sources.config.tasks


def test_request_changes_only_the_entries_that_it_names(sites):
    create(sites, "risk")
    sites.owner.type("task", "accept", "risk", "--map=lab=bmi", "--map=bmi=lab", "--yes")
    sites.owner.type("task", "accept", "risk", "--map=death:yes=yes", "--yes")
    assert read_table(sites).map == {"lab": "bmi", "bmi": "lab", "death:yes": "yes"}
    sites.owner.type("data", "map", "risk", "death:yes=", "--yes")
    assert read_table(sites).map == {"lab": "bmi", "bmi": "lab"}
