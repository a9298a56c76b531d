"""Tests of the Prometheus text output."""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest

from peer.client.responses import view_response
from peer.web.routes.prometheus_metrics import render_metrics

RULES = Path(__file__).parents[4] / "examples/prometheus"
NOW = 1_790_100_000.0

STATUS: dict[str, Any] = {
    "name": 'the "pi"\\\n',
    "version": "0.2.0",
    "since": 1_790_000_000.5,
    "paused_since": None,
    "last_exchange": None,
    "refused": {"banned": 2},
    "forwarding": {"state": "on", "n_streams": 3, "forwarded_bytes": 4096},
    "is_revoked": False,
    "certificate_until": 1_797_000_000,
    "membership": {"inviters": ["pi"], "warnings": [{"kind": "single-inviter"}]},
    "tasks": [],
}
PUMPS = {
    "id": "ab" * 32,
    "name": "pumps",
    "now": float("nan"),
    "alone": None,
    "rows": 40,
    "unreadable": ["shed"],
    "epoch": 3,
    "exchanges": 7,
}
PUMPS |= {
    "state": "running",
    "bytes_sent": 1200,
    "bytes_received": 900,
    "peers": 3,
    "blocked": None,
    "approval": None,
    "coverage": None,
}
COVERAGE = {
    "missing": ["shed", "roof"],
    "devices": [
        {"as_of": NOW - 900, "is_online": True},
        {"as_of": NOW - 600, "is_online": False},
        {"as_of": None, "is_online": False},
    ],
}
BLOCKED = PUMPS | {
    "state": "blocked",
    "blocked": {"cause": "approval"},
    "approval": {"kind": "correction"},
    "coverage": COVERAGE,
    "assessment": {"versus_local": "worse"},
    "is_worse_than_local": True,
    "model_history": {"held": 1, "pinned": None},
}

needs_promtool = pytest.mark.skipif(
    shutil.which("promtool") is None, reason="promtool is missing: apt install prometheus"
)


def render_blocked_task():
    feed = {"dataset": "power", "error": None, "warning": None, "updated_at": NOW, "rows": 5}
    loops = [{"name": "relay", "error": "KeyError", "n_failures": 3}]
    status = view_response(STATUS | {"tasks": [BLOCKED], "feeds": [feed], "failing_loops": loops})
    return render_metrics(status, [], [], 0, 1, {PUMPS["id"]: NOW - 60}, NOW)


def test_metrics_are_declared_once_and_labels_are_escaped() -> None:
    status = STATUS | {
        "tasks": [
            PUMPS,
            PUMPS | {"id": "cd" * 32, "now": 0.5},
            PUMPS | {"name": "asked", "state": "offered"},
        ]
    }
    asked = {"decision": "offered", "obstacle": None}
    tasks = [
        asked,
        asked | {"is_closed": True},
        asked | {"declined": "later"},
        asked | {"decision": "accepted"},
    ]
    found = render_metrics(view_response(status), ["live", "live", "lost"], view_response(tasks), 3)
    lines = found.splitlines()
    assert found.endswith("\n")
    assert r'chinwag_info{name="the \"pi\"\\\n",version="0.2.0"} 1.0' in lines
    assert "chinwag_start_time_seconds 1790000000.5" in lines
    assert [line for line in lines if line.startswith("chinwag_peers")] == [
        'chinwag_peers{state="live"} 2.0',
        'chinwag_peers{state="quiet"} 0.0',
        'chinwag_peers{state="lost"} 1.0',
        'chinwag_peers{state="revoked"} 0.0',
    ]
    assert {
        'chinwag_requests_waiting{of="task"} 1.0',
        'chinwag_requests_waiting{of="device"} 3.0',
    } <= set(lines)
    assert "chinwag_paused 0.0" in lines
    assert 'chinwag_refused_total{reason="banned"} 2.0' in lines
    assert "chinwag_forwarded_bytes_total 4096.0" in lines
    at = lines.index("# TYPE chinwag_score gauge")
    assert lines[at + 1 : at + 3] == [
        'chinwag_score{task="pumps",id="abababababab"} nan',
        'chinwag_score{task="pumps",id="cdcdcdcdcdcd"} 0.5',
    ]
    assert 'chinwag_bytes_total{task="pumps",id="abababababab",direction="sent"} 1200.0' in lines
    assert "asked" not in found
    assert "score_alone" not in found  # No task has a local baseline.
    assert len([line for line in lines if line.startswith("# TYPE")]) == len(
        {line for line in lines if line.startswith("# TYPE")}
    )


def test_blocked_task_and_membership_are_reported():
    lines = render_blocked_task().splitlines()
    task = 'task="pumps",id="abababababab"'
    assert {
        f'chinwag_task_state{{{task},state="blocked"}} 1.0',
        f'chinwag_task_blocked{{{task},cause="approval"}} 1.0',
        f"chinwag_task_approval_waiting{{{task}}} 1.0",
        f"chinwag_model_age_seconds{{{task}}} 60.0",
        f"chinwag_model_contributors{{{task}}} 3.0",
        f"chinwag_model_missing_devices{{{task}}} 2.0",
        f"chinwag_task_unreadable_files{{{task}}} 1.0",
        f"chinwag_model_worse_than_local{{{task}}} 1.0",
        f"chinwag_model_offline_rows_age_seconds{{{task}}} 600.0",
        'chinwag_requests_waiting{of="approval"} 1.0',
        "chinwag_certificate_expiry_time_seconds 1797000000.0",
        'chinwag_membership_warning{kind="single-inviter"} 1.0',
    } <= set(lines)


@needs_promtool
def test_promtool_accepts_the_metrics():
    text = render_blocked_task()
    result = subprocess.run(
        ["promtool", "check", "metrics"], input=text, text=True, capture_output=True
    )
    assert result.returncode == 0, result.stderr


@needs_promtool
@pytest.mark.slow
def test_alert_rules_use_existing_metrics_and_pass_their_tests():
    declared = set(re.findall(r"# TYPE (\w+)", render_blocked_task()))
    assert set(re.findall(r"chinwag_\w+", (RULES / "alerts.yml").read_text("utf-8"))) <= declared
    for arguments in (["check", "rules", "alerts.yml"], ["test", "rules", "alerts_test.yml"]):
        result = subprocess.run(["promtool", *arguments], cwd=RULES, text=True, capture_output=True)
        assert result.returncode == 0, result.stdout + result.stderr
