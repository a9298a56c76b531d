"""The offer of a text column with many values, at the prompt and in `data check`."""

import io
import json

import numpy as np
import pytest

from chinwag import main
from peer.cli.tasks.column_question import ask_for_columns
from peer.cli.tasks.schema import TableSchema
from peer.core.status import list_storage_messages
from peer.drafting.network_view import Member, NetworkView
from peer.drafting.options import TaskOptions
from peer.tabular.profiling.column_types import make_one_hot_columns
from peer.tabular.profiling.dataset_profile import derive_card_fields, profile_source
from peer.terminal.output import CommandOutput, GlobalOptions
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target, Thresholds

WORDS = [f"{maker}{size}" for maker in "abcdefghi" for size in ("xs", "s", "m", "l", "xl")]


@pytest.fixture
def source(tmp_path):
    rng = np.random.default_rng(0)
    codes = rng.permutation(600) % len(WORDS)
    rows = [f"{rng.normal():.2f},{WORDS[code]},{code + rng.normal():.2f}\n" for code in codes]
    path = tmp_path / "pumps.csv"
    path.write_text("flow,series,y\n" + "".join(rows))
    return str(path)


@pytest.fixture
def ask(source, tmp_path, monkeypatch):
    def answer(text, n_members=2, options=None, **fields):
        profile = profile_source(source, "y")
        table = TableSchema(profile, derive_card_fields(profile), frozenset(), {})
        task = draft_task(table.fields.columns, table.fields.target, "ridge", **fields)
        members = tuple(Member(str(k), f"site {k}") for k in range(n_members))
        monkeypatch.setattr("sys.stdin", io.StringIO(text))
        out = CommandOutput(GlobalOptions(home=tmp_path / "home"))
        network = NetworkView("", "author", members)
        return ask_for_columns(out, task, table, options or TaskOptions(), network)

    return answer


def test_question_lists_the_values_and_defaults_to_no(ask, capsys):
    assert ask("\n") == []
    assert set(WORDS) <= set(capsys.readouterr().out.replace(",", " ").split())
    assert ask("y\n") == ["series"]


def test_column_is_not_offered_if_the_members_values_would_end_stored_statistics(ask):
    assert ask("y\n", n_members=1, stores_statistics=True) == ["series"]
    assert ask("y\n", n_members=2, stores_statistics=True) == []
    assert ask("y\n", options=TaskOptions(propose=False), stores_statistics=True) == ["series"]


def test_task_with_noise_or_a_split_by_time_gets_no_offer(ask):
    assert ask("y\n", options=TaskOptions(is_split_by_time=True)) == []
    secure = {"privacy": "sums", "updates": "batched", "thresholds": Thresholds(1, 3)}
    assert ask("y\n", **secure) == ["series"]
    assert ask("y\n", epsilon=1.0, **secure) == []


def test_data_check_names_the_option_only_for_a_target(source, tmp_path, capsys):
    for options, n_notes in ((["--target", "y"], 1), (["--target", "flow"], 0), ([], 0)):
        words = ["--home", str(tmp_path / "home"), "--json", "data", "check", source, *options]
        assert main(words) == 0
        notes = json.loads(capsys.readouterr().out)["notes"]
        assert sum("--kind series=category" in note for note in notes) == n_notes


@pytest.mark.parametrize(
    ("n_numbers", "n_values", "stores_statistics", "n_messages"),
    [(1, 45, True, 0), (1, 150, True, 1), (0, 150, True, 1), (1, 150, None, 0), (130, 2, True, 0)],
)
def test_status_warns_if_categories_end_stored_statistics(
    n_numbers, n_values, stores_statistics, n_messages
):
    values = [str(k) for k in range(n_values)]
    numbers = [Column(f"flow {k}", False) for k in range(n_numbers)]
    columns = (*numbers, *make_one_hot_columns("series", values, ()))
    task = draft_task(columns, Target("y", ()), "ridge", stores_statistics=stores_statistics)
    assert len(list_storage_messages(task)) == n_messages
