"""Tests of the table of rules, against the validation that peers apply to a card and against the
generated reference page.
"""

from pathlib import Path

import pytest

from peer.drafting import builder
from peer.drafting.builder import build_task
from peer.drafting.feature_matrix import COLUMNS, MODES, list_modes, render_page
from peer.drafting.network_view import Member, NetworkView
from peer.drafting.options import DraftError, TaskOptions, normalize_settings, parse_clusters
from peer.drafting.rules import FLAGS, apply_rules
from peer.drafting.task_request import NewColumn, NewTarget, NewTask
from protocol.cards.task_requirements import ABILITIES, ADAPTIVE_CLIPPING, TAIL_BINS
from protocol.model_registry import TABLE_KINDS


def build(model="lda", devices=6, capabilities=ABILITIES, **options):
    kind = TABLE_KINDS[model]
    target = {"classifies": NewTarget("y", ("no", "yes")), "estimates": NewTarget("y")}.get(
        kind.does, NewTarget()
    )
    columns = tuple(NewColumn(name, is_category=kind.has_texts or None) for name in "ab")
    members = tuple(
        Member(f"{k:02}" * 32, f"site {k}", capabilities=capabilities) for k in range(1, devices)
    )
    options = TaskOptions(classes=target.classes, **options)
    return build_task(
        NewTask("risk", columns, model, target),
        options,
        NetworkView("00" * 32, "site 0", members),
        now=1,
    )


@pytest.mark.parametrize("model", TABLE_KINDS)
def test_rules_allow_exactly_the_cards_that_peers_accept(model, monkeypatch):
    monkeypatch.setattr("peer.drafting.rules.CONFLICTS", ())
    monkeypatch.setattr("peer.drafting.rules.REQUIREMENTS", ())
    monkeypatch.setattr(builder, "check_size", lambda task: None)
    accepted = {}
    for column in COLUMNS.keys() - {"Sample weights"}:  # Weights are not on the card.
        accepted[column] = ""
        for letter, mode in MODES.items():
            try:
                build(model, **mode, **COLUMNS[column])
            except DraftError:
                continue
            accepted[column] += letter
    monkeypatch.undo()
    assert accepted == {column: list_modes(model, column) for column in accepted}


def test_reference_page_is_current():
    page = (Path(__file__).parents[3] / "docs/reference/model-settings.md").read_text("utf-8")
    documented = page.partition("<!-- table: options -->\n")[2].partition("<!-- end -->")[0]
    assert documented == render_page() + "\n"


def test_overridden_options_are_reported():
    resolved = apply_rules(TaskOptions(epsilon=3.0, min_rows=500, has_gaps=False), FLAGS)
    assert (resolved.options.min_rows, resolved.options.has_gaps) == (1, True)
    assert [warning.partition(":")[0] for warning in resolved.warnings] == [
        "--min-rows has no effect with --epsilon",
        "--no-gaps has no effect with --epsilon",
    ]


def test_refusal_names_both_options_that_the_author_gave():
    with pytest.raises(DraftError, match="--updates cannot be combined with --protocol robust"):
        apply_rules(TaskOptions(is_robust=True, updates="batched"), FLAGS)


def test_bins_are_automatic_unless_the_author_counts_them():
    assert "auto-bins" in build("boosted-classifier").task.needs
    assert "auto-bins" not in build("boosted-classifier", settings={"bins": 16}).task.needs


@pytest.mark.parametrize(
    ("options", "is_refined"),
    [
        ({"settings": normalize_settings({"bins": "tails"})}, True),
        ({"settings": normalize_settings({"bins": "auto"})}, False),
        ({}, True),
    ],
)
def test_tails_are_refined_unless_the_author_chooses_other_bins(options, is_refined):
    task = build("boosted-regressor", **options).task
    assert task.settings.auto_bins
    assert bool(task.settings.refine_tails) == (TAIL_BINS in task.needs) == is_refined


def test_finer_tails_need_automatic_bins():
    with pytest.raises(DraftError, match="need automatic bins"):
        build("boosted-regressor", settings={"refine_tails": True, "bins": 16})


def test_settings_are_accepted_as_users_write_them():
    settings = build(
        "boosted-classifier", settings=normalize_settings({"bins": "auto", "column_fraction": 1})
    ).task.settings
    assert (settings.bins, settings.auto_bins, settings.column_fraction) == (None, True, 1.0)


def test_network_that_is_too_small_for_clusters_gets_an_ordinary_task():
    small = build(devices=3, clusters=parse_clusters("auto"))
    assert small.task == build(devices=3).task
    assert "two clusters need 6 devices" in small.warnings[0]
    assert build(devices=6, clusters=parse_clusters("auto")).task.clusters
    assert build(devices=3, clusters=parse_clusters("auto"), min_peers=6).task.clusters


def test_member_without_adaptive_clipping_sits_out():
    schema = NewTask("cost", tuple(map(NewColumn, "ab")), "ridge", NewTarget("y"))
    others = tuple(name for name in ABILITIES if name != ADAPTIVE_CLIPPING)
    network = NetworkView("00" * 32, "north", (Member("01" * 32, "south", capabilities=others),))
    draft = build_task(schema, TaskOptions(epsilon=3.0), network, now=1)
    assert ADAPTIVE_CLIPPING in draft.task.needs
    assert bytes([1] * 32) not in draft.task.expected
    assert any("south" in warning for warning in draft.warnings)
