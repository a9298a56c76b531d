"""An approval reveals no more than its form says, and the observer finds a rule that forgets it."""

from collections import Counter

import pytest

from peer.core.release_rule.ledger import DatasetLedger
from peer.worker.release_rule.release_history import ReleaseHistory
from peer.worker.release_rule.row_comparison import RowComparison
from tests.soak import approval_histories
from tests.soak.approval_histories import ApprovalHistory, check_approvals
from tests.soak.simulated_month import InvariantViolation
from tests.soak.total_observer import SummedRow, find_isolated_rows


def build_total(*numbers_by_owner):
    return frozenset(
        SummedRow(owner, (number,))
        for owner, numbers in enumerate(numbers_by_owner)
        for number in numbers
    )


def test_observer_combines_several_totals():
    totals = [build_total(range(10)), build_total(range(10, 20)), build_total(range(22))]
    assert find_isolated_rows(totals, 0, 3) == [SummedRow(0, (20,)), SummedRow(0, (21,))]
    assert find_isolated_rows(totals, 0, 2) == []


def test_observer_reports_only_what_the_last_total_adds():
    totals = [build_total(range(10)), build_total(range(11)), build_total(range(20))]
    assert find_isolated_rows(totals[:2], 0, 5) == [SummedRow(0, (10,))]
    assert find_isolated_rows(totals, 0, 5) == []


def test_new_rows_of_another_owner_hide_an_edit():
    totals = [build_total(range(10), range(10)), build_total(range(9), range(20))]
    assert find_isolated_rows(totals, 0, 5) == []


@pytest.mark.slow
def test_sample_of_histories_reveals_nothing():
    counts = sum(map(check_approvals, range(12)), Counter())
    kinds = ("batched", "per-site", "MemoryTable", "CsvTable", "TaughtTable")
    events = ("add", "delete", "relabel", "teach", "undo", "sleep", "leave", "approvals")
    revisions = ("revise model", "held revisions", "open totals")
    assert all(counts[key] for key in (*kinds, *events, *revisions))


@pytest.mark.slow
def test_gossip_that_waits_for_nobody_is_found(monkeypatch):
    monkeypatch.setattr(approval_histories, "find_endangered", lambda *arguments: set())
    with pytest.raises(InvariantViolation, match=r"^safety"):
        list(map(check_approvals, range(30)))


@pytest.mark.slow
def test_approved_rows_that_may_differ_singly_are_found(monkeypatch):
    monkeypatch.setattr(ReleaseHistory, "_shares_approved_file", lambda self, view: True)
    monkeypatch.setattr(ReleaseHistory, "count_isolable", lambda self, candidate: 1000)
    monkeypatch.setattr(ReleaseHistory, "count_in_class", lambda self, candidate, base: 0)
    monkeypatch.setattr(ApprovalHistory, "_observe_classes", lambda self, owner, limit: None)
    with pytest.raises(InvariantViolation, match=r"^safety"):
        list(map(check_approvals, range(30)))


@pytest.mark.slow
def test_form_that_counts_across_classes_is_found(monkeypatch):
    monkeypatch.setattr(ReleaseHistory, "count_in_class", lambda self, candidate, base: 0)
    with pytest.raises(InvariantViolation, match="a class's sum"):
        list(map(check_approvals, range(12)))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("holder", "method"), [(RowComparison, "_inherit_release"), (DatasetLedger, "inherit_approval")]
)
def test_revision_that_forgets_rows_or_approvals_is_found(monkeypatch, holder, method):
    monkeypatch.setattr(holder, method, lambda *arguments: {})
    with pytest.raises(InvariantViolation, match=r"^liveness"):
        list(map(check_approvals, range(30)))
