"""End-to-end test of leave-one-site-out validation on three real daemons."""

import json
import re
import time
from contextlib import contextmanager

import msgspec
import numpy as np
import pandas as pd
import pytest

import chinwag as api
from chinwag.validation import validate_by_site
from peer.daemon.data_sources import DataSources, has_chosen_split
from peer.demo.peer_processes import NAMES, DemoNetwork
from peer.home.config import Home, RowsTable, TaskTable, load_config, save_config

from ..test_journey import wait_for_status

NEW_TASK = (
    "task",
    "new",
    "risk",
    "--target",
    "died",
    "--model",
    "lda",
    "--updates",
    "per-site",
    "--yes",
)


def make_table(seed, n_rows=150):
    rng = np.random.default_rng(seed)
    X = rng.normal(size=(n_rows, 2)).round(3)
    is_event = X @ [1.0, -0.5] + seed / 2 + rng.logistic(size=n_rows) > 1.0
    return pd.DataFrame({"age": X[:, 0], "lab": X[:, 1], "died": np.where(is_event, "yes", "no")})


@contextmanager
def start_sites(chinwag, folder, tables):
    """Start one daemon per table, and yield the peers and a function for each that runs a command
    there.
    """

    def bind(home):
        def run(*words, code=0):
            result = chinwag("--home", str(home), *words)
            assert result.code == code, result.err
            return result

        return run

    def knows_all_others(status):
        met = [member for member in status["members"] if member["capabilities"]]
        return sum(member["name"] in NAMES for member in met) == len(tables) - 1

    with DemoNetwork(list(NAMES[: len(tables)]), [[]] * len(tables), "", False) as network:
        network.create_homes()
        sites = [bind(peer.home) for peer in network.peers]
        for peer, table in zip(network.peers, tables, strict=True):
            path = folder / f"{peer.name}.csv"
            table.to_csv(path, index=False)
            home = Home(peer.home)
            save_config(home, msgspec.structs.replace(load_config(home), rows=RowsTable(str(path))))
            peer.start()
        for peer in network.peers:
            peer.control(time.monotonic() + 120)
        # A peer's name comes with its record, which each end receives after the handshake.
        for site in sites:
            wait_for_status(site, knows_all_others)
        yield network.peers, sites


def accept(author, site, *options):
    """Accept the author's current revision of the task, once it has arrived."""
    task_id = author("status", "--json").json["tasks"][0]["id"]
    wait_for_status(site, lambda status: [task["id"] for task in status["tasks"]] == [task_id])
    return site("task", "accept", "risk", "--yes", *options)


def wait_for_text(site, text):
    """Wait until a site's validation result contains a text, and return the result with single
    spaces.
    """
    deadline = time.monotonic() + 60
    while True:
        output = " ".join(site("validate", "risk", "--timeout", "120").out.split())
        if text in output:
            return output
        assert time.monotonic() < deadline, output
        time.sleep(0.1)


@pytest.mark.slow
def test_validating_an_existing_task_scores_all_rows_and_equals_the_pooled_validation(
    chinwag, tmp_path
):
    tables = [make_table(seed) for seed in range(3)]
    with start_sites(chinwag, tmp_path, tables) as (peers, (author, manual, standing)):
        standing("allow", peers[0].name, "--updates", "per-site", "--yes")
        author(*NEW_TASK)
        accept(author, manual)
        status = wait_for_status(
            author, lambda status: len(status["tasks"][0]["contributors"]) == 3
        )
        assert status["tasks"][0]["rows_total"] < 400
        assert "only its author" in manual("validate", "risk", code=4).err

        waiting = " ".join(
            author("validate", "risk", "--yes", "--timeout", "0", code=1).err.split()
        )
        assert "under this device's name" in waiting
        assert "no held-out score of its own" in waiting
        assert "no result yet" in waiting

        # Saving another setting of the offered revision is no consent to use the held-out rows.
        revised = author("status", "--json").json["tasks"][0]["id"]
        wait_for_status(
            manual, lambda status: [task["id"] for task in status["tasks"]] == [revised]
        )
        peers[1].control(time.monotonic() + 60).post(f"/models/{revised}/use", {"use": "shared"})
        assert load_config(Home(peers[1].home)).tasks["risk"].holdout == 0.2

        assert "held-out rows" in " ".join(accept(author, manual).out.split())
        for site in (author, manual, standing):
            assert "Pooled 450 " in wait_for_text(site, "This device scored all of its 150 rows.")
        found = api.validate("risk", home=peers[1].home, timeout=120).to_frame()
        result = author(
            "validate", "risk", "--json", "--timeout", "120", "-o", str(tmp_path / "forest.svg")
        ).json
        assert re.search(
            r"\nPooled +450 +\d+ +0\.\d{3} \[0\.\d{3}, 0\.\d{3}\]", author("validate", "risk").out
        )
        author("model", "export", "risk", "-o", str(tmp_path / "model.npz"))

    pooled = pd.concat(tables)
    sites = np.repeat([peer.name for peer in peers], 150)
    expected = validate_by_site(
        api.GossipClassifier("lda", verbose=False), pooled[["age", "lab"]], pooled["died"], sites
    )
    pd.testing.assert_frame_equal(found, expected.to_frame(), atol=1e-6)
    assert result["pooled"]["auc"]["value"] == found["auc"].iloc[-1]
    assert "Calibration intercept" in (tmp_path / "forest.svg").read_text()
    assert (
        json.loads((tmp_path / "model.json").read_text())["site_validation"]["sites"]
        == result["sites"]
    )
    assert "Validation by site" in (tmp_path / "model.html").read_text()


@pytest.mark.slow
def test_result_names_the_rows_that_an_owner_or_the_release_rule_keeps_out(chinwag, tmp_path):
    tables = [make_table(0), make_table(1), make_table(2, n_rows=40)]
    with start_sites(chinwag, tmp_path, tables) as (_, (author, chooser, small)):
        author(*NEW_TASK)
        accept(author, chooser, "--holdout", "0.2")
        accept(author, small)
        wait_for_status(author, lambda status: len(status["tasks"][0]["contributors"]) == 3)
        n_chosen = chooser("status", "--json").json["tasks"][0]["test_rows"]
        n_waiting = small("status", "--json").json["tasks"][0]["test_rows"]
        assert 0 < n_waiting < 20

        author("validate", "risk", "--yes", "--timeout", "0", code=1)
        accept(author, chooser)
        accept(author, small)
        chosen = wait_for_text(chooser, f"holds out {n_chosen} of its rows by its owner's choice")
        waiting = wait_for_text(small, f"did not score {n_waiting} of its rows")
        for text in (chosen, waiting):
            assert f"Pooled {340 - n_chosen - n_waiting} " in text
            assert "scored all" not in text

        acceptance = re.search(r"run: chinwag --home \S+ (task accept risk --holdout 0)", chosen)
        chooser(*acceptance[1].split(), "--yes")
        approval = re.search(r"run: chinwag --home \S+ (approve risk)", waiting)
        small(*approval[1].split(), "--yes")
        wait_for_text(small, "This device scored all of its 40 rows.")
        wait_for_text(author, "Pooled 340 ")


@pytest.mark.slow
def test_standing_consent_keeps_the_holdout_of_a_task_that_was_validated_with_it(chinwag, tmp_path):
    def has_rows(status, task_id):
        return any(task["id"] == task_id and task["rows"] for task in status["tasks"])

    with start_sites(chinwag, tmp_path, [make_table(0), make_table(1)]) as (
        peers,
        (author, standing),
    ):
        standing("allow", peers[0].name, "--updates", "per-site", "--yes")
        task_id = author(*NEW_TASK, "--privacy", "sums", "--validate", "--json").json["id"]
        assert (
            wait_for_status(standing, lambda status: has_rows(status, task_id))["tasks"][0]["rows"]
            == 150
        )

        # These are the settings that release 0.4.0 saved for a validated task.
        home = Home(peers[1].home)
        config = load_config(home)
        table = msgspec.structs.replace(config.tasks["risk"], holdout=0.2)
        save_config(home, msgspec.structs.replace(config, tasks={"risk": table}))

        revised = (
            peers[0]
            .control(time.monotonic() + 60)
            .post(f"/tasks/{task_id}/revise", {"min_rows": 21, "model": "qda"})
        )
        assert not revised["keeps_consent"]
        wait_for_status(standing, lambda status: has_rows(status, revised["id"]))
        assert load_config(home).tasks["risk"].holdout == 0.2


@pytest.mark.parametrize(
    ("table", "holdout", "expected"),
    [
        (TaskTable(), None, False),
        (TaskTable(), 0.2, True),
        (TaskTable(), 0.3, True),
        (TaskTable(test="test.csv"), None, True),
        (TaskTable(split_by="patient"), None, True),
        (TaskTable(split_time="date"), None, True),
    ],
)
def test_chosen_split_is_told_from_the_default(table, holdout, expected):
    assert (
        has_chosen_split(DataSources.apply_overrides(table, None, None, None, holdout)) == expected
    )


@pytest.mark.slow
def test_task_created_with_validation_contributes_all_rows_unless_the_owner_holds_some_out(
    chinwag, tmp_path
):
    make_table(0).to_csv(tmp_path / "rows.csv", index=False)
    with DemoNetwork(list(NAMES[:1]), [[]], "", False) as network:
        network.create_homes()
        (peer,) = network.peers
        peer.start()
        peer.control(time.monotonic() + 120)
        common = [
            "--data",
            str(tmp_path / "rows.csv"),
            "--target",
            "died",
            "--model",
            "lda",
            "--privacy",
            "sums",
            "--updates",
            "per-site",
        ]
        cases = {"all": ["--validate"], "some": ["--validate", "--holdout", "0.2"], "plain": []}
        for name, options in cases.items():
            result = chinwag(
                "--home", str(peer.home), "task", "new", name, *common, *options, "--yes"
            )
            assert result.code == 0, result.err
        tables = load_config(Home(peer.home)).tasks
    assert [tables[name].holdout for name in cases] == [0.0, 0.2, 0.2]
