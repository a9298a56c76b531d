"""Prompts, scripts and the REST API create the same task, on simulated daemons.

`tests/page/test_one_planner.py` compares the page with a script.
"""

from unittest.mock import PropertyMock, patch

import pandas as pd
import pytest

from peer.core.model_jobs import PredictRow
from peer.terminal.output import CommandOutput
from protocol.cards.task_drafts import replace_task
from tests.real_tables import TABLES, write_table

from .daemons import simulate_daemons
from .histories import SETTLE_S

pytestmark = pytest.mark.slow

NAMES = ("author", "second", "third")


def create_at_prompts(author, target):
    """Accept every preselection, and confirm the task."""

    def confirm(question, default=False, **_):
        return default or question.startswith("Create this task")

    with (
        patch.object(CommandOutput, "is_terminal", PropertyMock(return_value=True)),
        patch("click.confirm", confirm),
        patch("click.prompt", lambda _, default, **__: default),
    ):
        author.type("task", "new", "trial", "--target", target)


def create_by_script(author, target):
    author.type("task", "new", "trial", "--target", target, "--model", "auto", "--yes")


def create_through_rest(author, target):
    profile = author.control.get("/data")["data"]
    columns = [*profile["card"]["columns"], *profile["extensible_columns"]]
    card = profile["card"] | {"name": "trial", "columns": columns}
    plan = author.control.post("/tasks/plan", {"card": card, "shared_model": "preselected"})
    created = author.control.post("/tasks", plan["card"])
    author.control.post(f"/tasks/{created['id']}/accept", {})


def describe_outcome(folder, table, create):
    """Return the card that `create` makes while one member is offline, the author's settings for
    it, and the author's prediction for one row.
    """
    folder.mkdir()
    sources = [folder / f"{name}.csv" for name in NAMES]
    target = write_table(table, sources)
    # Each home draws a key for its test rows.
    with simulate_daemons(folder, NAMES) as network, patch("secrets.randbits", return_value=1):
        author, *others = network.devices
        for device, source in zip(network.devices, sources, strict=True):
            device.type("init", "--data", source, "--target", target)
        others[0].stop()
        network.run(SETTLE_S)
        create(author, target)
        [(task_id, task)] = author.node.built_in_tasks.items()
        network.wake(others[0])
        network.run(SETTLE_S)
        for device in others:
            device.type("task", "accept", "trial", "--yes")
        author.type("task", "wait", "trial")
        settings = author.daemon.sources.table(task_id, "trial")
        row = pd.read_csv(sources[0], dtype=str).dropna().iloc[0].drop(target).to_dict()
        query = author.daemon.runtimes.active.jobs.ask_model(task_id, PredictRow(row))
        predicted = network.loop.run_until_complete(query)
    return replace_task(task, created=0), (settings.serving, settings.split_time), predicted


@pytest.mark.parametrize("table", TABLES)
def test_every_interface_creates_the_same_task(tmp_path, table):
    card, settings, predicted = describe_outcome(tmp_path / "prompts", table, create_at_prompts)
    assert len(card.expected) == len(NAMES)
    assert settings[0]["use"] == "auto"
    for create in (create_by_script, create_through_rest):
        other = describe_outcome(tmp_path / create.__name__, table, create)
        assert other[:2] == (card, settings), create.__name__
        assert other[2] == predicted, create.__name__


@pytest.mark.parametrize(("options", "split_time"), [((), "year"), (("--holdout", "0.2"), None)])
def test_log_is_tested_on_its_latest_rows_by_default(tmp_path, options, split_time):
    def create(author, target):
        author.type("task", "new", "trial", "--target", target, *options, "--yes")

    _, settings, _ = describe_outcome(tmp_path / "script", "macroeconomy", create)
    assert settings[1] == split_time
