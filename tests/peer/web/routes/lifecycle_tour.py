"""Calls of every route for planning, extending, approving, revising and closing a task, on three
in-process daemons.
"""

from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from peer.text.errors import ControlError
from tests.lan.test_task_lifecycle import write_site
from tests.peer.daemon.local_daemons import (
    ONE,
    get,
    make_home,
    make_member,
    post,
    running,
    until,
)

CARD = {
    "name": "risk",
    "model": "lda",
    "columns": [{"name": "age"}, {"name": "dose"}],
    "target": {"name": "outcome", "classes": ["well"]},
}


async def tour_lifecycle_routes(folder):
    data = [{"source": write_site(folder, k), "holdout": 0.0} for k in range(3)]
    async with AsyncExitStack() as stack:
        author = await stack.enter_async_context(running(make_home(folder / "author", ONE)))
        address = (await get(author))["addresses"][0]
        homes = [
            make_home(folder / name, make_member(ONE, name[:1].encode()), static=(address,))
            for name in ("second", "third")
        ]
        second, third = [await stack.enter_async_context(running(home)) for home in homes]
        await until(author, lambda status: status["live_peers"] == 2)
        plan = await post(author, "/tasks/plan", {"card": CARD})
        assert plan["published"] == ["The columns: age, dose, outcome.", "The classes: well."]
        await post(author, "/tree-limits", {"max_depth": 3})
        assert await get(author, "/tree-limits") == {"min_leaf": 1, "max_bins": 255, "max_depth": 3}
        with pytest.raises(ControlError, match="the limit is 3"):
            await post(
                author, "/tasks/plan", {"card": CARD | {"model": plan["recommendation"]["model"]}}
            )
        task = (await post(author, "/tasks", plan["card"]))["id"]
        await until(second, lambda status: bool(status["tasks"]))
        found = await post(
            second, f"/tasks/{task}/compare", {"source": data[1]["source"], "with_preview": True}
        )
        extended = (await post(second, f"/tasks/{task}/propose", {"classes": found["classes"]}))[
            "id"
        ]
        await post(author, f"/tasks/{task}/start")
        for daemon, fields in zip((author, second, third), data, strict=True):
            await until(daemon, lambda status: [t["id"] for t in status["tasks"]] == [extended])
            await post(daemon, f"/tasks/{task}/accept", fields)
        await until(third, lambda status: status["tasks"][0]["is_current"])

        file = Path(data[2]["source"])
        file.write_text("".join(file.read_text().splitlines(keepends=True)[:-1]))
        await post(third, f"/tasks/{task}/accept")
        await until(third, lambda response: bool(response["approvals"]), "/approvals")
        assert (await post(third, "/approvals"))["approvals"]
        with pytest.raises(ControlError, match="has changed"):
            await post(third, "/approvals/risk", {"exposes": "Nothing."})
        assert (await post(third, "/approvals/risk"))["kind"] == "correction"
        await until(author, lambda status: status["tasks"][0]["rows_total"] == 239)
        await post(third, f"/tasks/{task}/delete-copy")

        with pytest.raises(ControlError, match="Only author"):
            await post(second, "/tasks/risk/revise", {"model": "qda"})
        with pytest.raises(ControlError, match="none to withdraw"):
            await post(author, "/tasks/risk/revise", {"privacy": "sums"})
        await post(author, "/tasks/risk/revise", {"privacy": "open"})
        restored = (await post(author, "/tasks/risk/revise", {"privacy": "sums"}))["task"]
        assert (restored["updates"], len(restored["expected"])) == ("batched", 3)
        assert not (await post(author, "/tasks/risk/revise", {"model": "qda"}))["keeps_consent"]
        await until(second, lambda status: [t["state"] for t in status["tasks"]] == ["offered"])
        with pytest.raises(ControlError, match="has revised"):
            await post(second, f"/tasks/{extended}/accept")
        await post(author, "/tasks/risk/close")
        await until(second, lambda status: status["tasks"][0]["state"] == "ended")
        with pytest.raises(ControlError, match="is closed"):
            await post(author, "/tasks/risk/start")
