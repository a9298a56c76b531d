"""A task is drafted from one site's file, and then meets a file that differs from it."""

import shlex
from dataclasses import replace

import msgspec
import numpy as np
import pandas as pd
import pytest

from peer.drafting.builder import build_task
from peer.drafting.options import DraftError, TaskOptions
from peer.drafting.revision import Revision
from peer.drafting.task_request import NewTarget, NewTask
from peer.learning.errors import DataError
from peer.learning.suspect_cells import INCOMPLETE_ROWS
from peer.tabular.loader import read_rows, read_rows_to_join
from peer.tabular.mapping.category_proposals import find_proposal
from peer.tabular.new_task_request import propose_card
from peer.tabular.preview import preview
from peer.tabular.profiling.dataset_profile import derive_card_fields, profile_source
from peer.text.user_messages import get_cause
from peer.worker.dataset_split import load_split
from peer.worker.jobs import fit_local_model
from protocol.cards.task_requirements import ABILITIES
from protocol.cards.task_revisions import list_categories
from protocol.model_registry import KINDS
from protocol.wire import OutOfBounds
from tests.peer.drafting.test_model_choice import make_network

N_ROWS = 60
WIDE = 33
ALARM = (NewTarget("alarm", ("off", "on")),)
GOSSIP_CLASSIFIERS = [
    name for name, kind in KINDS.items() if kind.does == "classifies" and not kind.is_boosted
]


def make_frame(width=3, states=("normal", "worn"), **columns):
    values = np.random.default_rng(0).normal(50, 5, (N_ROWS, width)).round(2)
    repeated = {name: np.resize(each, N_ROWS) for name, each in columns.items()}
    return pd.DataFrame(values).add_prefix("x").assign(state=np.resize(states, N_ROWS), **repeated)


@pytest.fixture
def save(tmp_path):
    def write(frame):
        path = tmp_path / f"{len(list(tmp_path.iterdir()))}.csv"
        frame.to_csv(path, index=False)
        return str(path)

    return write


def draft(source, model="lda", capabilities=ABILITIES, **options):
    profile = profile_source(source, "state")
    fields = derive_card_fields(profile, model, min_classes=1, keep_single_categories=True)
    schema = msgspec.convert({"name": "pumps", **propose_card(fields)}, NewTask)
    chosen = TaskOptions(privacy="open", **options)
    return build_task(schema, chosen, make_network(capabilities), now=1).task


@pytest.mark.parametrize("model", GOSSIP_CLASSIFIERS)
def test_blank_costs_at_most_its_row(save, model):
    frame = make_frame(WIDE)
    task = draft(save(frame), model)
    frame.loc[7, "x5"] = np.nan
    rows = read_rows(task, save(frame), {})
    is_allowed = KINDS[model].is_trained or model.endswith("-nb")
    expected = frame if is_allowed else frame.dropna()
    assert rows.positions.tolist() == expected.index.tolist()
    np.testing.assert_array_equal(rows.X, expected.drop(columns="state"))


@pytest.mark.parametrize("extra_targets", [(), ALARM])
@pytest.mark.parametrize(("n_blanks", "is_advised"), [(2, False), (20, True)])
def test_incomplete_rows_are_counted(save, n_blanks, is_advised, extra_targets):
    frame = make_frame(WIDE, alarm=["on", "off"])
    task = draft(save(frame), extra_targets=extra_targets)
    frame.loc[: n_blanks - 1, "x5"] = np.nan
    rows = read_rows(task, save(frame), {})
    [note] = [note for note in rows.notes if get_cause(note) == INCOMPLETE_ROWS]
    assert rows.positions.tolist() == list(range(n_blanks, N_ROWS))
    assert note.startswith(f"{n_blanks} rows")
    assert note.endswith("chinwag task revise pumps --gaps") == is_advised
    assert "chinwag" not in note.plain


@pytest.mark.parametrize(
    ("model", "option"), [("lda", "--gaps"), ("rff-ridge-classifier", "--drop=x5")]
)
def test_empty_column_names_the_revision_that_admits_it(save, model, option):
    task = draft(save(make_frame(WIDE)), model)
    with pytest.raises(DataError) as refused:
        read_rows(task, save(make_frame(WIDE, x5=np.nan)), {})
    assert refused.value.next.endswith(f"chinwag task revise pumps {option}")


@pytest.mark.parametrize("extra_targets", [(), ALARM])
@pytest.mark.parametrize("width", [3, WIDE])
def test_explicit_ban_refuses_a_blank(save, width, extra_targets):
    frame = make_frame(width, alarm=["on", "off"])
    task = draft(save(frame), has_gaps=False, extra_targets=extra_targets)
    frame.loc[7, "x1"] = np.nan
    with pytest.raises(DataError, match="Line 9"):
        read_rows(task, save(frame), {})
    assert "Line 9" in preview(task, save(frame), {})["error"]


@pytest.mark.parametrize(
    ("options", "is_kept"),
    [
        ({}, True),
        ({"propose": True}, True),
        ({"propose": False}, False),
    ],
)
def test_constant_column_is_kept_or_reported(save, options, is_kept):
    task = draft(save(make_frame(filter="paper")), **options)
    other = save(make_frame(filter=["paper", "carbon"]))
    assert ("filter" in list_categories(task)) == is_kept
    assert find_proposal(task, other, {}).categories == ({"filter": ["carbon"]} if is_kept else {})
    note = load_split(task, {"source": other}).ignored_columns
    assert ("filter" in (note or "")) != is_kept


@pytest.mark.parametrize("has_gaps", [None, False])
def test_revision_allows_blanks(save, has_gaps):
    frame = make_frame(WIDE, filter=["paper", "carbon"])
    revised = Revision(has_gaps=True).apply(draft(save(frame), has_gaps=has_gaps), (), now=2)
    assert not revised.refuses_gaps
    assert len(read_rows(revised, save(frame.assign(x5=np.nan)), {})) == N_ROWS


def test_unusable_and_mapped_columns_are_not_reported(save):
    task = draft(save(make_frame()))
    days = pd.date_range("2026-01-01", periods=N_ROWS).astype(str)
    frame = make_frame(site="north", floor=2, empty=np.nan, day=days, pump_id=range(N_ROWS))
    source = save(frame.rename(columns={"x0": "flow", "x1": "X1"}))
    assert load_split(task, {"source": source, "map": {"x0": "flow"}}).ignored_columns is None


@pytest.mark.slow
@pytest.mark.parametrize("model", GOSSIP_CLASSIFIERS)
def test_open_task_starts_with_one_class(save, model):
    source = save(make_frame(states=["normal"]))
    task = draft(source, model)
    rows = read_rows(task, source, {})
    assert set(fit_local_model(task, rows).predict(rows.X)) == {0}
    assert find_proposal(task, save(make_frame()), {}).classes == ["worn"]


def test_one_class_needs_proposals(save):
    source = save(make_frame(states=["normal"]))
    with pytest.raises(OutOfBounds):
        replace(draft(source), needs=None)
    with pytest.raises(DraftError):
        draft(source, propose=False)


def test_rare_labels_do_not_hold_back_a_frequent_class(save):
    task = draft(save(make_frame()))
    frame = make_frame(states=["normal", "leak"])
    frame.loc[:1, "state"] = ["normall", "struck"]
    unasked = find_proposal(task, save(frame), {})
    assert (unasked.classes, unasked.rare) == (["leak"], {"struck": 1})
    assert unasked.doubtful == ["normall"]
    for choice in ({"named": ["struck"]}, {"has_one_owner": True}):
        assert find_proposal(task, save(frame), {}, **choice).classes == ["leak", "struck"]


def test_only_rare_labels_are_skipped_on_joining(save):
    frame = make_frame()
    task = draft(save(frame))
    frame.loc[:3, "state"] = "struck"
    assert len(read_rows_to_join(task, save(frame), {})[0]) == N_ROWS - 4
    frame.loc[4, "state"] = "struck"
    with pytest.raises(DataError):
        read_rows_to_join(task, save(frame), {})
    frame.loc[:39, "state"] = [f"remark {number}" for number in range(40)]
    with pytest.raises(DataError):
        read_rows_to_join(task, save(frame), {})


def test_advice_adds_each_class_to_its_own_target(save):
    task = draft(save(make_frame(alarm=["on", "off"])), extra_targets=ALARM)
    other = make_frame(states=["normal", "leak"], alarm=["on", "muted"])
    with pytest.raises(DataError) as refused:
        read_rows_to_join(task, save(other), {})
    assert shlex.split(refused.value.next)[-2:] == ["--class=leak", "--category=alarm=muted"]


def test_note_on_ignored_columns_keeps_the_cause_of_stored_dismissals(save):
    task = draft(save(make_frame()))
    source = save(make_frame(humidity=np.linspace(30, 70, N_ROWS) ** 2))
    note = load_split(task, {"source": source}).ignored_columns
    assert "author's choice" in note
    assert get_cause(note) == (
        "The task ignores humidity. If that is not intended, create a task from this device's "
        f"file: chinwag task new {task.name}-2 --target state --data FILE"
    )
