"""A sample of the simulated months with carried totals, per-site updates, partitions, restored backups and 0.3.0 members."""

from collections import Counter

import pytest

from peer.core.secagg.attendance_record import AttendanceRecord
from scenarios.sim.month_variants import PartitionedMonth, PerSiteMonth

pytestmark = pytest.mark.slow


def run_months(kind, seeds):
    counts = Counter()
    for seed in seeds:
        month = kind(seed)
        month.run()
        counts += month.counts
    return counts


def test_invariants_hold_with_per_site_updates():
    counts = run_months(PerSiteMonth, (6, 7, 8))
    assert counts["carrying sessions"] > 0


def test_invariants_hold_with_partitions_backups_and_older_members():
    counts = run_months(PartitionedMonth, (6, 8, 23))
    assert all(counts[key] for key in ("carrying sessions", "checked totals", "partitions", "restored backups", "0.3.0 members"))


def test_total_that_keeps_a_replaced_snapshot_is_found(monkeypatch):
    get_snapshot = AttendanceRecord.get_snapshot
    monkeypatch.setattr(AttendanceRecord, "get_snapshot", lambda *arguments: 0 * get_snapshot(*arguments))
    with pytest.raises(RuntimeError, match="is not the sum over the"):
        run_months(PerSiteMonth, (6, 8))
