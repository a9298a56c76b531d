"""An owner dismisses a doubt about data, and sees it again when its cause changes."""

import asyncio

import numpy as np
import pytest

from peer.text.errors import ControlError
from tests.peer.daemon.local_daemons import ONE, get, make_home, post, running, until

pytestmark = pytest.mark.slow_file

TASK = {
    "name": "pumps",
    "columns": [{"name": "flow"}, {"name": "head"}],
    "target": {"name": "power"},
    "model": "ridge",
    "privacy": "open",
    "thresholds": {"min_rows": 5, "min_peers": 1},
}


def write_log(path, factors):
    """Write 200 rows for each factor on the target."""
    random = np.random.default_rng(0)
    lines = []
    for factor in np.repeat(factors, 200):
        flow, head, noise = random.normal([50, 10, 0], [10, 5, 3])
        lines.append(f"{flow:.2f},{head:.2f},{factor * (3 * flow - head + noise):.2f}\n")
    path.write_text("flow,head,power\n" + "".join(lines))


async def read_log(control, path, factors):
    write_log(path, factors)
    await post(control, "/tasks/pumps/accept", {"source": str(path)})
    await post(control, "/reload")
    status = await until(control, lambda found: count_rows(found["tasks"][0]) == 200 * len(factors))
    return status["tasks"][0]


def count_rows(task):
    return (task["rows"] or 0) + (task["test_rows"] or 0)


def list_doubted_rows(task, field="messages"):
    doubts = [message["doubt"] for message in task.get(field, ()) if message["doubt"]]
    return [round(doubt["row"], -2) for doubt in doubts if doubt["kind"] == "rows"]


def test_dismissal_outlasts_growth_and_a_restart_but_hides_no_new_change(tmp_path):
    home = make_home(tmp_path / "laptop", ONE)
    log = tmp_path / "pumps.csv"

    async def run():
        async with running(home) as control:
            await post(control, "/tasks", TASK)
            task = await read_log(control, log, [1, 3])
            assert list_doubted_rows(task) == [200]
            assert "contradict" in task["warning"]
            with pytest.raises(ControlError, match="no doubt of the kind unit"):
                await post(control, "/tasks/pumps/dismiss", {"kind": "unit"})
            answer = await post(control, "/tasks/pumps/dismiss", {"kind": "rows"})
            assert answer["texts"] == [task["warning"]]
        async with running(home) as control:
            task = await read_log(control, log, [1, 3, 3])
            assert task["warning"] is None
            assert list_doubted_rows(task, "dismissed") == [200]
            task = await read_log(control, log, [1, 3, 3, 9])
            assert list_doubted_rows(task) == [600]
            await post(control, "/tasks/pumps/dismiss", {"undo": True})
            assert list_doubted_rows((await get(control))["tasks"][0]) == [200, 600]

    asyncio.run(run())


@pytest.mark.slow
def test_refused_repair_does_not_hide_the_broken_file(tmp_path):
    log = tmp_path / "pumps.csv"

    def list_causes(status):
        task = status["tasks"][0]
        return [
            each["wait"]["cause"] for each in (task, *task.get("other_waits", ())) if each["wait"]
        ]

    async def run():
        async with running(make_home(tmp_path / "laptop", ONE)) as control:
            await post(control, "/tasks", TASK)
            await read_log(control, log, [1])
            log.write_text(log.read_text().replace("head", "depth"))
            with pytest.raises(ControlError, match="no column head"):
                await post(control, "/tasks/pumps/accept", {"map": {"head": "COLUMN"}})
            await until(control, lambda status: "error" in list_causes(status))

    asyncio.run(run())


@pytest.mark.parametrize("erase", [False, True])
def test_only_erasing_a_task_deletes_its_dismissals(tmp_path, erase):
    home = make_home(tmp_path / "laptop", ONE)

    async def run():
        async with running(home) as control:
            await post(control, "/tasks", TASK)
            await read_log(control, tmp_path / "pumps.csv", [1, 3])
            await post(control, "/tasks/pumps/dismiss", {})
            await post(control, "/tasks/pumps/leave", {"erase": erase})

    asyncio.run(run())
    assert ("cause" in (home.path / "dismissed.json").read_text()) != erase
