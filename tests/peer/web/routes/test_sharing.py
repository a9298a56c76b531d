"""Tests of the endpoints for declining offers and for the daily audit summary."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from peer.consent.audit_log import AuditEntry
from peer.home.declined_tasks import DeclinedRequests
from peer.home.store import Store
from peer.local_api.api_client import Control
from peer.text.errors import Exit
from tests.peer.daemon.local_daemons import ONE, TASK, get, make_home, post, running
from tests.peer.web.test_api import LAPTOP, NAS, NOON, Stub, expect_error, run_with_stub

FROST, PUMPS, OWN = "aa" * 32, "bb" * 32, "cc" * 32


class OffersStub(Stub):
    """A stub daemon with task offers from several devices."""

    def __init__(self, home: Path) -> None:
        super().__init__(home)
        self.declined = DeclinedRequests(home)
        self.offers = [
            _card(FROST, "frost", LAPTOP, "laptop"),
            _card(PUMPS, "pumps", LAPTOP, "laptop"),
            _card("dd" * 32, "tides", NAS, "nas"),
            _card(OWN, "own", self.identity.peer.hex(), "pi"),
            _card("ee" * 32, "meters", NAS, "nas", "accepted"),
        ]

    def tasks(self) -> list[dict[str, Any]]:
        return [task | {"declined": self.declined.answer(task)} for task in self.offers]

    def publish(self, kind: str, facts: Mapping[str, Any]) -> None:
        self.ring.publish(kind, facts)

    def waiting(self) -> list[str]:
        return [
            task["name"]
            for task in self.tasks()
            if task["decision"] == "offered" and not task["declined"]
        ]


def _card(
    id: str, name: str, author: str, author_name: str, decision: str = "offered"
) -> dict[str, Any]:
    lifecycle = {"original_id": id, "expected": [], "former_ids": []}
    return lifecycle | {
        "id": id,
        "name": name,
        "about": f"{name}?",
        "author": author,
        "author_name": author_name,
        "decision": decision,
    }


def test_postponed_offer_is_listed_and_can_be_restored(tmp_path: Path) -> None:
    def act(stub: Any, control: Control) -> None:
        assert control.post("/tasks/frost/decline") == {"id": FROST, "declined": "later"}
        assert stub.waiting() == ["pumps", "tides", "own"]
        stub.declined = DeclinedRequests(tmp_path)  # Simulate a restart.
        assert stub.waiting() == ["pumps", "tides", "own"]
        [one] = control.get("/declined")["tasks"]
        assert (one["name"], one["about"], one["author_name"]) == ("frost", "frost?", "laptop")
        assert control.post("/declined/frost/undo") == {"ids": [FROST]}
        assert stub.waiting() == ["frost", "pumps", "tides", "own"]
        assert expect_error(lambda: control.post("/declined/frost/undo")).exit == Exit.USAGE
        for forever, restored in ((False, FROST), (True, LAPTOP)):
            control.post(f"/tasks/{FROST[:8]}/decline", {"forever": forever})
            assert control.post(f"/declined/{FROST[:8]}/undo") == {"ids": [restored]}

    run_with_stub(tmp_path, act, OffersStub)


def test_declined_offer_survives_restart(tmp_path: Path) -> None:
    async def live() -> None:
        home = make_home(tmp_path, ONE)
        async with running(home) as daemon:
            task = (await post(daemon, "/tasks", TASK))["id"]
            assert (await get(daemon))["tasks"][0]["next"] == "chinwag task accept pumps"
            await post(daemon, f"/tasks/{task}/decline")
        async with running(home) as daemon:
            [card], [status] = (await get(daemon, "/tasks"))["tasks"], (await get(daemon))["tasks"]
            assert (card["decision"], card["declined"], status["state"], status["next"]) == (
                "offered",
                "later",
                "offered",
                None,
            )
            assert "you declined" in status["why"]

    asyncio.run(live())


def test_blocked_device_is_identified_by_key(tmp_path: Path) -> None:
    def act(stub: Any, control: Control) -> None:
        assert control.post("/tasks/frost/decline", {"forever": True})["declined"] == "forever"
        stub.offers.append(_card("ff" * 32, "new", LAPTOP, "another name"))
        assert stub.waiting() == ["tides", "own"]
        found = control.get("/declined")
        assert (found["tasks"], [one["name"] for one in found["devices"]]) == ([], ["laptop"])
        # Any of its tasks identifies the device.
        assert control.post("/declined/pumps/undo") == {"ids": [LAPTOP]}
        assert stub.waiting() == ["frost", "pumps", "tides", "own", "new"]

    run_with_stub(tmp_path, act, OffersStub)


def test_accepted_task_and_own_device_cannot_be_declined(tmp_path: Path) -> None:
    def act(stub: Any, control: Control) -> None:
        error = expect_error(lambda: control.post("/tasks/meters/decline"))
        assert (error.exit, error.next) == (Exit.REFUSED, "chinwag leave meters")
        assert (
            expect_error(lambda: control.post("/tasks/own/decline", {"forever": True})).exit
            == Exit.REFUSED
        )
        assert not (tmp_path / "declined.json").exists()

    run_with_stub(tmp_path, act, OffersStub)


def test_daily_summary_uses_current_peer_names(tmp_path: Path) -> None:
    def sent(to: str | None, at: float = NOON, who: str = "") -> AuditEntry:
        return AuditEntry(
            at,
            b"\x0a" * 32,
            "pumps",
            "statistics",
            bytes.fromhex(to) if to else None,
            who,
            100,
            bytes(32),
        )

    store = Store(tmp_path)
    store.commit(
        [
            sent(LAPTOP, who="old name"),
            sent(LAPTOP, who="old name"),
            sent("33" * 32),
            sent(NAS),
            sent("44" * 32, who="gone"),
            sent(None),
        ]
    )
    store.commit([sent(LAPTOP, NOON + 40 * 86_400)])
    store.close()

    def act(stub: Any, control: Control) -> None:
        found = control.get("/sent/days")["days"]
        assert [(one["peer"], one["exchanges"], one["bytes"]) for one in found] == [
            ("laptop", 2, 200),
            ("twin (GMZT-GMZT)", 1, 100),
            ("twin (EIRC-EIRC)", 1, 100),
            ("gone", 1, 100),
            ("everybody", 1, 100),
            ("laptop", 1, 100),
        ]
        assert {one["task"] for one in found} == {"pumps"}
        assert control.get("/sent/days?last=1")["days"] == found[-1:]
        for wrong in ("0", "-1", "x", "%D9%A3"):
            assert (
                expect_error(lambda wrong=wrong: control.get(f"/sent/days?last={wrong}")).exit
                == Exit.USAGE
            )

    run_with_stub(tmp_path, act, OffersStub)
