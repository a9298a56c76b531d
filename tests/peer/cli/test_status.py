from __future__ import annotations

import re
import time
from collections.abc import Callable
from typing import Any

import pytest

Run = Callable[..., Any]


def test_status_shows_federated_and_local_scores(chinwag: Run, daemon: Any, sample: Any) -> None:
    daemon.respond(
        "GET /status",
        sample.status(
            tasks=[sample.task()], last_exchange={"at": time.time() - 4, "name": "laptop"}
        ),
    )
    ran = chinwag("status")
    assert ran.code == 0
    assert "kitchen-pi  4F7K-QX2M" in ran.out
    assert "accuracy 93 % (alone 71 %)" in ran.out
    assert "last exchange 4 s ago with laptop" in ran.out
    assert "peers 2 of 3 live" in ran.out
    assert "made of 3 peers, 1,236 rows (epoch 4)" in ran.out


def test_status_omits_only_old_tasks_that_need_nothing(chinwag, daemon, sample):
    def make_task(number, **fields):
        return sample.task(id=f"{number:064x}", name=f"try-{number}", created=number, **fields)

    ended = [make_task(number, state="ended") for number in range(10, 20)]
    tasks = [make_task(1), make_task(2, state="left", is_forgotten=False), *reversed(ended)]
    daemon.respond("GET /status", sample.status(tasks=tasks))
    shown = chinwag("status").out
    assert re.findall(r"task try-(\d+)", shown) == ["1", "2", "19", "18", "17", "16"]
    assert "6 older tasks" in shown
    assert chinwag("status", "--all").out.count("task try-") == len(tasks)


def test_json_status_is_the_daemon_response(chinwag: Run, daemon: Any, sample: Any) -> None:
    daemon.respond("GET /status", sample.status())
    assert chinwag("status", "--json").json == sample.status()


def test_json_status_shows_access_from_phones(chinwag: Run, daemon: Any, sample: Any) -> None:
    daemon.respond("GET /status", sample.status())
    (daemon.home / "phones.json").write_text('{"port": 8787}')
    assert chinwag("status", "--json").json["phone_port"] == 8787


def test_isolated_peer_shows_isolation_time(chinwag: Run, daemon: Any, sample: Any) -> None:
    since = time.mktime((*time.localtime()[:3], 14, 2, 0, 0, 0, -1))
    daemon.respond("GET /status", sample.status(alone_since=since, live_peers=0, known_peers=0))
    ran = chinwag("status")
    assert "alone since 14:02" in ran.out
    assert "next: chinwag task new" in ran.out


def test_isolated_peer_shows_last_dial_error(chinwag: Run, daemon: Any, sample: Any) -> None:
    why = "10.0.0.2:8786: its membership has not begun by this device's clock; is the clock right?"
    daemon.respond("GET /status", sample.status(alone_since=1.0, live_peers=0, why_alone=why))
    assert "is the clock right?" in chinwag("status").out


@pytest.mark.parametrize(
    ("told", "says", "remedy"),
    [
        ({"is_revoked": True}, "revoked", "chinwag join LINK --leave-network"),
        ({"certificate_until": 1_000}, "membership ended at 1970-01-01", "chinwag doctor"),
        (
            {
                "copy": {
                    "name": "attic",
                    "addresses": ["10.0.0.3:8786"],
                    "is_silent": True,
                    "at": 1_000.0,
                }
            },
            "Another device is using this device's identity: attic at 10.0.0.3:8786, noticed 1970-01-01",
            "chinwag join LINK --leave-network",
        ),
    ],
)
def test_membership_problems_are_shown_with_a_fix(
    chinwag: Run, daemon: Any, sample: Any, told: dict[str, Any], says: str, remedy: str
) -> None:
    daemon.respond("GET /status", sample.status(**told))
    found = chinwag("status").out
    assert says in found
    assert f"next: {remedy}" in found
    failed = [check for check in chinwag("doctor", "--json").json["checks"] if not check["is_ok"]]
    assert remedy == "chinwag doctor" or any(
        says in check["says"] and remedy in check["next"] for check in failed
    )
    assert not any(check["next"].startswith("chinwag doctor") for check in failed)


def test_listening_task_shows_reason_and_fix(chinwag: Run, daemon: Any, sample: Any) -> None:
    listening = sample.task(
        state="listening",
        why="12 training rows here, the task asks for 20",
        next="chinwag data check",
        exchanges=0,
    )
    daemon.respond("GET /status", sample.status(tasks=[listening]))
    ran = chinwag("status")
    assert "listening" in ran.out
    assert "12 training rows here" in ran.out
    assert "next: chinwag data check" in ran.out


def test_preparing_task_has_no_score(chinwag: Run, daemon: Any, sample: Any) -> None:
    empty = {
        "rows": None,
        "test_rows": None,
        "peers": None,
        "rows_total": None,
        "alone": None,
        "now": None,
        "metric": None,
    }
    daemon.respond(
        "GET /status",
        sample.status(tasks=[sample.task(state="preparing", exchanges=0, history=[], **empty)]),
    )
    assert "no score yet" in chinwag("status").out


def test_regression_shows_r2(chinwag: Run, daemon: Any, sample: Any) -> None:
    daemon.respond(
        "GET /status", sample.status(tasks=[sample.task(metric="r2", now=0.876, alone=-0.2)])
    )
    assert "R² 0.88 (alone -0.20)" in chinwag("status").out


def test_quiet_omits_suggestions(chinwag: Run, daemon: Any, sample: Any) -> None:
    daemon.respond("GET /status", sample.status())
    ran = chinwag("status", "-q")
    assert "kitchen-pi" in ran.out
    assert "next:" not in ran.out


def test_peers_are_aligned_with_live_peers_first(chinwag: Run, daemon: Any) -> None:
    def peer(name: str | None, state: str, heard: float | None) -> dict[str, Any]:
        address = {"addresses": ["192.168.1.21:8786", "[fe80::1]:8786", "10.0.0.1:1"]}
        return {
            "id": "ab" * 32,
            "short": "AAAA-BBBB",
            "name": name,
            "state": state,
            "last_heard": heard,
            "exchanges": 7,
            "tasks": ["t"],
        } | address

    now = time.time()
    peers = [
        peer("nas", "lost", now - 7200),
        peer(None, "revoked", None),
        peer("wörk-läptop", "live", now - 3),
    ]
    daemon.respond("GET /peers", {"peers": peers})
    lines = chinwag("peers").out.splitlines()
    assert [line.split()[0] for line in lines] == ["peer", "wörk-läptop", "nas", "?"]
    assert len({line.index("AAAA") for line in lines[1:]}) == 1
    assert "3 s ago" in lines[1]
    assert "2 h ago" in lines[2]
    assert "never" in lines[3]


def test_empty_peer_list_suggests_invite(chinwag: Run, daemon: Any) -> None:
    daemon.respond("GET /peers", {"peers": []})
    ran = chinwag("peers")
    assert ran.code == 0
    assert "next: chinwag invite" in ran.out


@pytest.mark.parametrize(
    "command",
    [
        ("status",),
        ("peers",),
        ("stop",),
        ("watch",),
        ("invite",),
        ("revoke", "x", "--yes"),
        ("leave", "x"),
        ("task", "list"),
    ],
)
def test_commands_report_stopped_daemon(chinwag: Run, home: Any, command: tuple[str, ...]) -> None:
    (home / "identity").mkdir(parents=True)
    ran = chinwag(*command)
    assert ran.code == 3
    assert ran.err == "The daemon is not running.\nnext: chinwag start\n"


def test_fault_comes_before_a_doubt_that_names_its_dismissal(chinwag, daemon, sample):
    status = sample.status(tasks=[sample.task()])
    doubt = {"kind": "rows", "cause": 1, "row": 90}
    status["tasks"][0]["messages"] = [
        {"field": "warning", "text": "The rows contradict.", "doubt": doubt},
        {"field": "warning", "text": "The file is short.", "doubt": None},
    ]
    daemon.respond("GET /status", status)
    lines = [line.strip() for line in chinwag("status").out.splitlines()]
    first = lines.index("warning: The file is short.")
    assert lines[first + 1] == "doubt: The rows contradict."
    _, *words = lines[first + 2].partition(": ")[2].split()
    name = status["tasks"][0]["name"]
    route = f"POST /tasks/{name}/dismiss"
    daemon.respond(route, {"id": "12" * 32, "name": name, "texts": ["The rows contradict."]})
    assert "Dismissed 1 doubt" in chinwag(*words).out
    assert daemon.body_of(route) == {"kind": "rows", "undo": False}
