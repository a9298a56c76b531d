"""Standing consent among real daemons: one action per owner covers a study and three models, and
nothing beyond them.
"""

import json

import numpy as np
import pandas as pd
import pytest

from benchmarks.studies import start_sites
from chinwag import GossipClassifier, Network, accept, allow, main
from peer.demo.analytics import _wait_until
from peer.terminal.output import CommandOutput

pytestmark = pytest.mark.slow

MODELS = ("lda", "logistic", "boosted-classifier")


def _have_met(controls):
    """Return True once all devices are connected and have received each other's names."""
    statuses = [control.get("/status") for control in controls]
    names = {status["name"] for status in statuses}
    return all(
        status["live_peers"] == len(controls) - 1
        and {status["name"], *(member["name"] for member in status["members"])} == names
        for status in statuses
    )


def test_study_and_three_models_need_one_action_per_owner(capsys):
    with start_sites(5, 200) as (network, controls, sources):

        def run(index, *words):
            code = main(["--home", str(network.peers[index].home), *map(str, words)])
            captured = capsys.readouterr()
            assert code == 0, captured
            return captured.out

        def create_task(name, *options):
            run(
                0,
                "task",
                "new",
                name,
                "--data",
                sources[0],
                "--target",
                "death",
                "--updates",
                "per-site",
                *options,
                "--yes",
            )

        def get_grant(index):
            return controls[index].get("/standing-grants")["grants"][-1]

        def list_waiting(index):
            return {request["name"]: request["why"] for request in get_grant(index)["waiting"]}

        analyst = controls[0].get("/status")["name"]
        _wait_until(lambda: _have_met(controls))
        for index in (1, 2, 3):
            run(
                index,
                "allow",
                analyst,
                "--data",
                sources[index],
                "--updates",
                "per-site",
                "--exact-answers",
                "--trees",
                *(["--use", "best"] if index == 2 else []),
                "--yes",
            )
        allow(
            analyst,
            sources[4],
            updates="per-site",
            exact_answers=True,
            trees=True,
            use="local",
            home=network.peers[4].home,
        )

        run(0, "study", "new", "cohort", "--data", sources[0], "--yes")
        _wait_until(
            lambda: (
                [device["decision"] for device in controls[0].get("/studies/cohort")["devices"]]
                == ["accepted"] * 5
            )
        )
        for model in MODELS:
            create_task(
                model, "--model", model, *(["--size", "3"] if model.startswith("boosted") else [])
            )
        _wait_until(
            lambda: [task["peers"] for task in controls[0].get("/status")["tasks"]] == [5, 5, 5]
        )
        for index, use in ((1, "auto"), (2, "best"), (4, "local")):
            tasks = controls[index].get("/status")["tasks"]
            assert {task["serving"]["use"] for task in tasks} == {use}
        run(0, "study", "start", "cohort", "--yes")
        assert json.loads(run(0, "--json", "ask", "mean", "age"))["answer"]["rows"] == 1000

        grant = get_grant(1)
        assert sorted(request["name"] for request in grant["accepted"]) == sorted(
            ["cohort", *MODELS]
        )
        assert "study cohort" in run(1, "grants")
        _wait_until(lambda: controls[1].get("/sent?last=5000")["grants"])
        assert {
            record["standing"] for record in controls[1].get("/sent?last=5000")["grants"].values()
        } == {grant["id"]}

        # A request beyond the limits asks, also if it revises an accepted task.
        run(0, "task", "revise", "lda", "--updates", "immediate", "--yes")
        _wait_until(
            lambda: (
                list_waiting(1)
                == {"lda": "It discloses each change to the rows (immediate updates)."}
            )
        )
        [offer] = [
            task for task in controls[1].get("/status")["tasks"] if task["state"] == "offered"
        ]
        assert offer["why"].endswith(
            "does not cover this task. It discloses each change to the rows (immediate updates)."
        )

        run(1, "disallow", analyst, "--leave")
        assert "shares nothing" in run(1, "grants")
        create_task("later")
        _wait_until(lambda: "later" in get_grant(2)["running"])
        assert {task["name"]: task["decision"] for task in controls[1].get("/tasks")["tasks"]}[
            "later"
        ] == "offered"


def test_consent_given_at_the_prompt_does_not_accept_other_spellings(capsys, monkeypatch):
    with start_sites(2, 10) as (network, (analyst, owner), sources):
        for source, labels in zip(sources, (("F", "M"), ("female", "male")), strict=True):
            source.write_text(
                "age,sex\n" + "".join(f"{20 + row},{labels[row % 2]}\n" for row in range(40))
            )

        def create_study(name, columns):
            terms = {"name": name, "columns": columns, "updates": "per-site"}
            analyst.post("/studies", {"terms": terms, "source": str(sources[0])})
            _wait_until(
                lambda: name in [study["name"] for study in owner.get("/studies")["studies"]]
            )

        def list_reasons():
            return [
                request["why"] for request in owner.get("/standing-grants")["grants"][0]["waiting"]
            ]

        create_study("first", ["age", "sex"])
        questions = []
        monkeypatch.setattr(CommandOutput, "is_terminal", True)
        monkeypatch.setattr("click.confirm", lambda text, **options: questions.append(text) or True)
        assert (
            main(
                [
                    "--home",
                    str(network.peers[1].home),
                    "study",
                    "accept",
                    "first",
                    "--data",
                    str(sources[1]),
                ]
            )
            == 0
        )
        assert questions[1].startswith("Accept similar requests from")
        assert "has standing consent" in capsys.readouterr().out
        [grant] = owner.get("/standing-grants")["grants"]
        assert (grant["terms"]["columns"], grant["terms"]["exact_answers"]) == (
            ["age", "sex"],
            True,
        )

        # The analyst's spellings follow the invitation, because they are read from its file when it
        # contributes.
        create_study("second", ["age", "sex"])
        _wait_until(
            lambda: list_reasons() == ["It waits for the analyst's spelling of the categories."]
        )
        analyst.post("/studies/second/accept", {"source": str(sources[0])})
        _wait_until(
            lambda: (
                list_reasons()
                == ["Your file has values that may be other spellings of the analyst's."]
            )
        )
        assert owner.get("/studies/second")["why"].startswith(
            "Your standing consent does not cover this study. Your file has values"
        )

        create_study("third", ["age"])
        _wait_until(lambda: owner.get("/studies/third")["decision"] == "accepted")
        assert owner.get("/studies/second")["decision"] == "offered"


def test_forms_name_own_columns_and_leaving_offers_to_end_standing_consent(capsys, monkeypatch):
    with start_sites(2, 10) as (network, (analyst, owner), sources):
        for source, header in zip(sources, ("age,sex", "Alter,sex"), strict=True):
            source.write_text(
                f"{header}\n" + "".join(f"{20 + row},{'FM'[row % 2]}\n" for row in range(40))
            )

        def run(index, *words):
            assert main(["--home", str(network.peers[index].home), *map(str, words)]) == 0
            return " ".join(capsys.readouterr().out.split())

        name = analyst.get("/status")["name"]
        run(0, "task", "new", "sexes", "--data", sources[0], "--target", "sex", "--yes")
        run(
            0,
            "study",
            "new",
            "ages",
            "--data",
            sources[0],
            "--updates",
            "per-site",
            "--exact-times",
            "--yes",
        )
        _wait_until(lambda: owner.get("/studies")["studies"] and owner.get("/tasks")["tasks"])
        assert "Alter (as age), sex." in run(
            1, "study", "accept", "ages", "--data", sources[1], "--map", "age=Alter", "--yes"
        )
        # The dataset remembers the mapping.
        form = run(1, "task", "accept", "sexes", "--data", sources[1], "--yes")
        assert "sex (the target), Alter (as age)." in form
        assert f"Any device in your network ({name})" in form
        assert run(1, "grants").count("Alter (as age)") == 2

        run(
            1,
            "allow",
            name,
            "--data",
            sources[1],
            "--updates",
            "per-site",
            "--exact-answers",
            "--exact-times",
            "--yes",
        )
        assert f"{name} still has your standing consent" in run(1, "leave", "sexes")
        assert owner.get("/standing-grants")["grants"][0]["state"] == "active"
        monkeypatch.setattr(CommandOutput, "is_terminal", True)
        monkeypatch.setattr("click.confirm", lambda text, **options: True)
        assert f"Requests from {name} ask again." in run(1, "study", "leave", "ages")
        assert owner.get("/standing-grants")["grants"][0]["state"] == "revoked"


def test_rare_label_waits_for_the_owner_and_a_frequent_one_does_not():
    with start_sites(2, 10) as (network, (author, owner), sources):

        def write_labels(index, extra):
            labels = ["flu", "cold"] * 30 + extra
            sources[index].write_text(
                "temp,diagnosis\n"
                + "".join(f"{36 + row / 17:.2f},{label}\n" for row, label in enumerate(labels))
            )

        def give_consent():
            return allow(
                author.get("/status")["name"],
                sources[1],
                updates="per-site",
                home=network.peers[1].home,
            )

        write_labels(0, [])
        write_labels(1, ["measles"] * 4 + ["mumps"] * 5)
        words = [
            "task",
            "new",
            "dx",
            "--data",
            str(sources[0]),
            "--target",
            "diagnosis",
            "--updates",
            "per-site",
            "--yes",
        ]
        assert main(["--home", str(network.peers[0].home), *words]) == 0
        _wait_until(lambda: owner.get("/tasks")["tasks"])
        assert not give_consent()["waiting"]
        _wait_until(lambda: "mumps" in json.dumps(author.get("/tasks")))
        advice = "task accept dx --propose --class=measles"
        _wait_until(lambda: advice in json.dumps(owner.get("/status")))
        assert "measles" not in json.dumps([author.get("/tasks"), owner.get("/tasks")])

        assert main(["--home", str(network.peers[1].home), *advice.split(), "--yes"]) == 0
        _wait_until(lambda: "measles" in json.dumps(author.get("/tasks")))


def test_estimator_adds_its_class_to_an_open_task_with_one_class():
    with start_sites(2, 10) as (network, controls, sources):
        X = pd.DataFrame({"temp": np.random.default_rng(0).normal(37, 0.3, 60).round(2)})
        X.assign(diagnosis="cold").to_csv(sources[0], index=False)
        _wait_until(lambda: _have_met(controls))
        words = ["task", "new", "dx", "--data", str(sources[0]), "--target", "diagnosis", "--yes"]
        assert main(["--home", str(network.peers[0].home), *words]) == 0
        _wait_until(lambda: controls[1].get("/tasks")["tasks"])
        accept("dx", X + 3, np.full(60, "flu"), home=network.peers[1].home)
        model = GossipClassifier(network=Network.task("dx", home=network.peers[1].home))
        model.fit(X + 3, np.full(60, "flu"))
        assert model.predict(pd.DataFrame({"temp": [37, 40]})).tolist() == ["cold", "flu"]


def test_ignored_column_is_mentioned_once_and_not_to_the_author(capsys):
    with start_sites(2, 60) as (network, controls, sources):

        def count_mentions(index, *words):
            home = str(network.peers[index].home)
            assert main(["--home", home, *words, "--data", str(sources[index]), "--yes"]) == 0
            return capsys.readouterr().out.count("ignores age")

        assert count_mentions(0, "task", "new", "dx", "--target", "death", "--drop", "age") == 0
        _wait_until(lambda: controls[1].get("/tasks")["tasks"])
        assert [count_mentions(1, "task", "accept", "dx") for _ in range(2)] == [1, 0]


def test_task_with_several_targets_asks_a_device_whose_rows_are_partly_labelled(capsys):
    with start_sites(3, 10) as (network, controls, sources):
        for index, source in enumerate(sources):
            lines = ["x,first,second"]
            for row in range(60):
                is_labelled = index != 2 or row % 2
                lines.append(f"{row / 7},{row % 9 / 3},{row % 11 / 3 if is_labelled else ''}")
            source.write_text("\n".join(lines) + "\n")
        _wait_until(lambda: _have_met(controls))
        author = controls[0].get("/status")["name"]
        for index in (1, 2):
            allow(author, sources[index], updates="per-site", home=network.peers[index].home)
        words = ["task", "new", "both", "--data", str(sources[0]), "--model", "ridge", "--yes"]
        words += ["--target", "first", "--target", "second", "--updates", "per-site"]
        assert main(["--home", str(network.peers[0].home), *words]) == 0, capsys.readouterr()

        def get_grant(index):
            return controls[index].get("/standing-grants")["grants"][0]

        _wait_until(lambda: get_grant(1)["running"] and get_grant(2)["waiting"])
        assert "partly labelled" in get_grant(2)["waiting"][0]["why"]


def test_standing_consent_can_follow_a_revision_that_has_since_been_replaced():
    with start_sites(2, 10) as (network, (author, owner), sources):

        def run(index, kinds, *words):
            rows = "".join(f"{row},{kinds[row % len(kinds)]},{row % 7}\n" for row in range(60))
            sources[index].write_text("age,kind,cost\n" + rows)
            options = ["--data", str(sources[index]), "--yes"]
            assert main(["--home", str(network.peers[index].home), "task", *words, *options]) == 0

        def get_accepted_id():
            [task] = owner.get("/status")["tasks"]
            return task["id"]

        _wait_until(lambda: _have_met([author, owner]))
        run(0, "ab", "new", "costs", "--target", "cost", "--model", "ridge", "--privacy", "secure")
        _wait_until(lambda: owner.get("/status")["tasks"])
        run(1, "abc", "accept", "costs")
        replaced = get_accepted_id()
        run(1, "abcd", "accept", "costs")
        _wait_until(lambda: get_accepted_id() != replaced)
        assert owner.post("/standing-grants", {"like": replaced})["terms"]["columns"]
