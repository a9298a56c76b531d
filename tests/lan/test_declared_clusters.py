"""A declared cluster on real daemons, with an owner who has blocked the author and one who accepts
from a notebook.
"""

import sys

import pytest

from .test_task_lifecycle import sites, wait_for, wait_for_task, write_site  # noqa: F401

NOTEBOOK = """
import sys, pandas as pd
from chinwag import accept
frame = pd.read_csv(sys.argv[2])
accept("risk", frame.drop(columns=["outcome", "dose"]), frame.outcome, home=sys.argv[1])
"""


@pytest.mark.timeout(600)
def test_cluster_starts_once_a_quorum_has_declared_it(sites, tmp_path):  # noqa: F811
    (author, second, analyst, outsider), files = sites, [write_site(tmp_path, k) for k in range(4)]
    new = [
        "--data",
        files[1],
        "--target",
        "outcome",
        "--clusters",
        "north,south",
        "--cluster",
        "north",
        "--yes",
    ]
    author.chinwag("task", "new", "risk", *new)
    wait_for_task(outsider, name="risk")
    outsider.chinwag("task", "decline", "risk", "--forever")
    revised = author.chinwag("task", "revise", "risk", "--drop", "dose", "--yes", "--json").json[
        "supersedes"
    ]
    for site in (second, analyst):
        wait_for(
            site,
            "/tasks",
            lambda answer: [bool(task["former_ids"]) for task in answer["tasks"]] == [True],
        )
    assert wait_for_task(author, cluster="north")["id"] != revised

    accept = ["task", "accept", "risk", "--yes", "--cluster"]
    assert (
        "choose one of north, south"
        in second.chinwag(*accept, "nrth", "--data", files[1], code=None).err
    )
    second.chinwag(*accept, "north", "--data", files[1])
    notebook = analyst.host.run(
        [sys.executable, "-c", NOTEBOOK, str(analyst.home), files[3]], timeout=300
    )
    assert notebook.returncode == 0, notebook.stderr
    assert "every member sees it: outcome: died; ward: Burns, Surgery" in notebook.stderr
    wait_for_task(author, next="on another device: chinwag task accept risk --cluster north")
    analyst.chinwag(*accept, "north")
    wait_for_task(author, cluster="north", peers=3, blocked=None)
