"""The questions that a terminal gets about a series' kind and about a split by time."""

import dataclasses
from dataclasses import replace
from datetime import datetime, timedelta
from types import SimpleNamespace

import click
import pytest

from peer.cli.membership.init import ensure_peer
from peer.cli.tasks.forecast_options import infer_forecast_schema
from peer.cli.tasks.local_choices import add_local_choices, offer_time_split
from peer.cli.tasks.option_records import NewOptions
from peer.cli.tasks.series_kinds import KindChoice
from peer.client.responses import view_response
from peer.home.config import Home
from peer.terminal.output import CommandOutput, GlobalOptions

OPTIONS = replace(
    NewOptions(**dict.fromkeys(field.name for field in dataclasses.fields(NewOptions))),
    forecast="value", step=3600, readings=(), units=(), meanings=(), kinds=(), is_sure=False,
)  # fmt: skip


@pytest.fixture
def out(home, monkeypatch):
    ensure_peer(Home(home))
    monkeypatch.setattr(CommandOutput, "is_terminal", True)
    return CommandOutput(GlobalOptions(home))


@pytest.fixture
def source(tmp_path):
    start = datetime(2026, 3, 1)
    lines = [f"{start + timedelta(minutes=30 * k)},{1 + k % 3},{k % 2}\n" for k in range(240)]
    path = tmp_path / "log.csv"
    path.write_text("time,value,fault\n" + "".join(lines))
    return str(path)


def test_owner_chooses_a_kind_by_its_consequence(out, source, monkeypatch, capsys):
    monkeypatch.setattr("click.prompt", lambda *_, **__: 2)
    schema, settings, questions = infer_forecast_schema(out, source, OPTIONS)
    assert "It is added up (on the last full day: 96)" in capsys.readouterr().out
    assert schema.mapping == {"value: readings": "amount"}
    assert (settings.readings, questions) == ("amount", ())


def test_script_is_left_with_the_question(out, source):
    _, settings, [question] = infer_forecast_schema(out, source, replace(OPTIONS, is_sure=True))
    assert (settings.readings, question.series, question.guess) == (None, "value", "level")


def test_kind_of_an_unknown_series_is_refused(out, source):
    with pytest.raises(click.UsageError, match="the series are value"):
        infer_forecast_schema(
            out, source, replace(OPTIONS, readings=(KindChoice("valu", "total"),))
        )


@pytest.mark.parametrize(
    ("given", "card", "column"),
    [({}, {}, "time"), ({"holdout": 0.3}, {}, None), ({}, {"epsilon": 1.0}, None)],
)
def test_time_series_is_offered_a_split_by_time(out, source, monkeypatch, given, card, column):
    monkeypatch.setattr("click.confirm", lambda *_, default, **__: default)
    fields = {"source": source} | given
    offer_time_split(out, view_response({"target": "fault"} | card), fields)
    assert fields.get("split_time") == column


@pytest.mark.parametrize("is_validated", [False, True])
@pytest.mark.parametrize("is_new", [False, True])
def test_validated_task_is_offered_no_split(out, source, monkeypatch, is_new, is_validated):
    monkeypatch.setattr("click.confirm", lambda *_, default, **__: default)
    chosen = replace(OPTIONS, is_validated=is_validated)
    if not is_new:
        chosen = SimpleNamespace(is_sure=False, cluster=None, share_rare_columns=None)
        stored = (b"", SimpleNamespace(is_validated=is_validated), None)
        monkeypatch.setattr("peer.client.task_lookup.load_saved_task", lambda *_: stored)
    fields = {"source": source}
    add_local_choices(out, view_response({"id": "ab", "target": "fault"}), fields, chosen)
    assert ("split_time" in fields) != is_validated
