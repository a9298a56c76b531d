"""The model that a device serves and exports after an acceptance, on simulated daemons."""

from unittest.mock import patch

import pytest

from peer.core.model_jobs import ExportModel, PredictRow

from .histories import SETTLE_S
from .requests import allow, create

pytestmark = pytest.mark.slow


def read_table(sites, name):
    [task] = [
        each
        for each in sites.owner.daemon.tasks()
        if each["name"] == name and not each["is_closed"]
    ]
    return sites.owner.daemon.sources.table(bytes.fromhex(task["id"]), name)


@pytest.mark.parametrize(
    ("name", "options", "served", "is_private"),
    [
        ("risk", (), "auto", True),
        ("risk", ("--use", "auto"), "auto", False),
        ("risk", ("--use", "shared"), "shared", False),
        ("noisy", (), "shared", False),
    ],
)
def test_script_serves_auto_unless_there_is_noise(sites, name, options, served, is_private):
    create(sites, name)
    sites.owner.type("task", "accept", name, *options, "--yes")
    table = read_table(sites, name)
    assert (table.serving["use"], table.is_variant_private) == (served, is_private)


@pytest.mark.parametrize(("first", "served"), [((), "best"), (("--use", "shared"), "shared")])
def test_only_a_named_choice_outranks_the_standing_one(sites, first, served):
    create(sites, "risk")
    sites.owner.type("task", "accept", "risk", *first, "--yes")
    allow(sites, "--use", "best")
    sites.author.type("task", "close", "risk", "--yes")
    sites.network.run(SETTLE_S)
    create(sites, "risk")
    assert read_table(sites, "risk").serving["use"] == served


def test_standing_consent_serves_auto(sites):
    allow(sites)
    create(sites, "risk")
    assert read_table(sites, "risk").is_variant_private


@pytest.mark.parametrize(("options", "is_shared"), [((), True), (("--use", "auto"), False)])
def test_only_a_named_variant_leaves_the_device(sites, tmp_path, options, is_shared):
    create(sites, "risk")
    owner = sites.owner
    # The owner's outcome follows another rule than that of the others, so auto is not shared.
    rows = [
        f"{20 + k % 60},{k % 9 / 9},{20 + k % 13},{'no' if k % 60 > 30 else 'yes'}"
        for k in range(200)
    ]
    source = tmp_path / "own.csv"
    source.write_text("\n".join(["age,lab,bmi,death", *rows, ""]))
    owner.type("task", "accept", "risk", "--data", source, *options, "--yes")
    sites.network.run(SETTLE_S)
    task = bytes.fromhex(owner.daemon.tasks()[0]["id"])
    jobs = owner.daemon.runtimes.active.jobs
    row = PredictRow({"age": 50, "lab": 0.5, "bmi": 25})

    def ask(query, **keywords):
        return sites.network.loop.run_until_complete(jobs.ask_model(task, query, **keywords))

    assert ask(row).variant != "shared"
    with patch.object(jobs.trainer, "run", wraps=jobs.trainer.run) as run:
        assert (ask(row, is_published=True).variant == "shared") == is_shared
    assert run.call_args.args[0].job.is_stored, "Any other job would wait for training."
    exported = ask(ExportModel("npz", str(tmp_path / "model"), {}))
    assert (exported.variant == "shared") == is_shared
    with patch("peer.home.store.read_saved", lambda home: owner.disk.saved()):
        written = owner.read("model", "export", "risk", "-o", tmp_path / "model.npz")
    assert (written["variant"] == "shared") == is_shared
