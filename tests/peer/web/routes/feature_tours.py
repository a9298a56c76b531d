"""Calls of every route for studies, vertical tasks, custom models and model serving, on in-process
daemons.
"""

import asyncio
import http.client
import json
from contextlib import AsyncExitStack, asynccontextmanager, closing
from pathlib import Path

from peer.local_api.api_client import API
from tests.lan.test_task_lifecycle import write_site
from tests.lan.test_vertical import write_tables
from tests.peer.daemon.local_daemons import (
    ONE,
    PATIENCE_S,
    get,
    make_home,
    make_member,
    post,
    running,
    until,
)


async def read_first_line(control, path, body=None):
    """Send a GET request, or a POST request if there is a binary body, and return the first line of
    the response.
    """

    def send():
        with closing(
            http.client.HTTPConnection(control.host, control.port, timeout=PATIENCE_S)
        ) as connection:
            connection.request(
                "GET" if body is None else "POST",
                API + path,
                body,
                {"Authorization": f"Bearer {control.token}"},
            )
            with connection.getresponse() as response:
                assert response.status == 200, response.read()
                return response.readline()

    return await asyncio.to_thread(send)


@asynccontextmanager
async def run_network(folder, founder, *members):
    """Run connected daemons with the given names, and yield their clients."""
    async with AsyncExitStack() as stack:
        daemons = [await stack.enter_async_context(running(make_home(folder / founder, ONE)))]
        address = (await get(daemons[0]))["addresses"][0]
        for k, name in enumerate(members):
            home = make_home(folder / name, make_member(ONE, str(k).encode()), static=(address,))
            daemons.append(await stack.enter_async_context(running(home)))
        for daemon in daemons:
            await until(daemon, lambda status: status["live_peers"] == len(members))
        yield daemons


async def check_listings(daemon, kind):
    """Check that the daemon's accepted activity of this kind is among the grants, is logged, and is
    held by a pause.
    """
    activity = next(
        each for each in (await get(daemon, "/grants"))["activities"] if each["kind"] == kind
    )
    assert activity["disclosures"]
    await until(
        daemon, lambda log: activity["id"] in [total["task"] for total in log["sums"]], "/sent"
    )
    await post(daemon, "/pause")
    paused = next(
        each
        for each in (await get(daemon, "/activities"))["activities"]
        if each["id"] == activity["id"]
    )
    assert paused["blocked"]["next"] == "chinwag resume"
    await post(daemon, "/resume")


async def tour_model_routes(daemon, task, source):
    assert (await get(daemon, "/models"))["models"]
    assert json.loads(await read_first_line(daemon, f"/models/{task}/report"))["scores"]
    assert (await post(daemon, f"/models/{task}/use", {"threshold": 0.4, "use": "local"}))[
        "threshold"
    ] == 0.4
    assert (await post(daemon, f"/tasks/{task}/read"))["id"]
    assert await post(daemon, f"/models/{task}/version", {"version": None}) == {"version": None}
    assert (await post(daemon, f"/models/{task}/renew"))["is_stored"]
    # The cached report is not reused.
    assert (await get(daemon, f"/models/{task}/report"))["served"] == "local"
    assert "(shared " in (await get(daemon, f"/models/{task}/headline"))["own_score"]
    await post(daemon, f"/models/{task}/use", {"use": "shared"})
    assert await read_first_line(daemon, f"/models/{task}/export")
    assert "per-site" in (await get(daemon, f"/models/{task}/validation"))["why"]
    assert b"No site has scores" in await read_first_line(daemon, f"/models/{task}/validation/plot")
    content = await asyncio.to_thread(Path(source).read_bytes)
    assert b"prediction" in await read_first_line(
        daemon, f"/predict/{task}/file?name=rows.csv", content
    )


async def tour_custom_model_routes(folder):
    async with run_network(folder, "trainer") as [daemon]:
        digest, tensors = "0" * 64, [{"name": "weight", "dtype": "F32", "shape": [2]}]
        card = {
            "name": "net",
            "tensors": tensors,
            "initial": digest,
            "frozen": digest,
            "settings": {},
        }
        path = "/tasks/" + (await post(daemon, "/custom-tasks", card))["id"]
        await post(daemon, f"{path}/accept")
        assert json.loads(await read_first_line(daemon, f"{path}/turn"))["action"] == "attach"
        assert await read_first_line(daemon, f"{path}/script", b"")
        await read_first_line(daemon, f"{path}/initial-weights", b"\n" + bytes(8))
        header = {"base": digest, "examples": 10, "metrics": {}, "scales": [1e-9]}
        await read_first_line(
            daemon, f"{path}/update", json.dumps(header).encode() + b"\n" + bytes(8)
        )
        await post(daemon, f"{path}/checkpoint")
        for listing in ("/status", "/tasks"):
            assert (await get(daemon, listing))["tasks"][0]["custom"]
        app = {
            "name": "app",
            "settings": {"protocol": "app"},
            "app": {"is_masked": False, "seed": 1, "min_nodes": 2},
        }
        path = "/tasks/" + (await post(daemon, "/custom-tasks", card | app))["id"]
        assert (
            json.loads(await read_first_line(daemon, f"{path}/step?step=1"))["action"] == "attach"
        )
        await read_first_line(
            daemon,
            f"{path}/step?step=1",
            json.dumps({"base": digest, "request": digest}).encode() + b"\n",
        )
        await post(daemon, f"{path}/app-rounds", {"rounds": []})
        assert (await get(daemon, "/grants"))["grants"]
        await check_listings(daemon, "custom")


async def tour_dataset_routes(daemon, source):
    await post(daemon, "/datasets", {"source": str(source), "name": "ward"})
    await post(daemon, "/datasets/ward/select")
    await read_first_line(daemon, "/datasets/upload?name=copy.csv", Path(source).read_bytes())
    await post(daemon, "/datasets/copy/remove")
    assert [dataset["name"] for dataset in (await get(daemon, "/datasets"))["datasets"]] == ["ward"]


async def tour_study_routes(folder):
    sources, study = [write_site(folder, k) for k in range(3)], "/studies/ages"
    async with run_network(folder, "analyst", "clinic", "reviewer") as daemons:
        analyst, _, reviewer = daemons
        await tour_dataset_routes(reviewer, sources[2])
        assert (await get(reviewer, "/default-updates"))["updates"] is None
        assert (await post(reviewer, "/default-updates", {"updates": "batched"}))[
            "updates"
        ] == "batched"

        async def approve_and_wait(question):
            path = f"{study}/questions/{question['number']}"
            await until(
                reviewer,
                lambda log: len(log["questions"]) == question["number"],
                f"{study}/questions",
            )
            await post(reviewer, f"{path}/review", {"approve": True})
            assert (
                await until(analyst, lambda entry: entry["state"] in ("answered", "refused"), path)
            )["error"] is None
            return path

        async def accept(daemon, source):
            await until(daemon, lambda response: bool(response["studies"]), "/studies")
            assert (await post(daemon, f"{study}/check", {"source": source}))["unmatched"] == []
            await post(daemon, f"{study}/accept", {"source": source, "review": daemon is reviewer})

        await post(
            analyst,
            "/studies",
            {"terms": {"name": "ages", "columns": ["age"]}, "source": sources[0]},
        )
        await asyncio.gather(*map(accept, daemons, sources, strict=False))
        await until(
            analyst,
            lambda summary: (
                [device["decision"] for device in summary["devices"]] == ["accepted"] * 3
            ),
            study,
        )
        await approve_and_wait(await post(analyst, f"{study}/start"))
        path = await approve_and_wait(
            await post(
                analyst,
                f"{study}/questions",
                {"question": {"kind": "histogram", "columns": ["age"]}},
            )
        )
        assert await read_first_line(analyst, f"{path}/table")
        assert await read_first_line(analyst, f"{path}/plot")
        assert await read_first_line(analyst, f"{study}/report")
        assert 'kind = "histogram"' in (await get(reviewer, f"{study}/plan"))["from_log"]
        series = [
            {"kind": "define", "name": "decade", "formula": "age / 10"},
            *({"kind": "mean", "columns": [c]} for c in ("decade", "x")),
        ]
        errors = (await post(analyst, f"{study}/questions/check", {"questions": series}))["errors"]
        assert [error is None for error in errors] == [True, True, False]
        plan = '[[question]]\ntitle = "Ages"\nkind = "histogram"\ncolumns = "age"\n'
        await post(analyst, f"{study}/plan/run", {"plan": plan.replace('"age"', '"agee"')})
        failed = await until(analyst, lambda run: run["state"] == "failed", f"{study}/plan/run")
        assert failed["problems"][0].startswith("The plan, line 4: There is no column 'agee'")
        await post(analyst, f"{study}/plan/run", {"plan": plan})
        assert (await until(analyst, lambda run: run["state"] == "done", f"{study}/plan/run"))[
            "problems"
        ] == []
        assert await read_first_line(analyst, f"{study}/plan/report")
        held = await post(
            analyst, f"{study}/questions", {"question": {"kind": "mean", "columns": ["age"]}}
        )
        assert (await post(analyst, f"{study}/questions/{held['number']}/cancel"))[
            "state"
        ] == "refused"
        await post(analyst, "/budgets", {"dataset": "0" * 16, "cap": 2.0, "label": "ages"})
        assert (await get(analyst, "/budgets"))["budgets"]
        assert (await get(reviewer, "/sent?last=50"))["lines"]
        await check_listings(reviewer, "study")
        assert (await post(reviewer, f"{study}/leave"))["decision"] == "left"
        assert (await post(analyst, f"{study}/close"))["state"] == "closed"


async def tour_vertical_routes(folder):
    tables = [
        {"source": source, "join_on": "id", "id_kind": "integer"}
        for source in write_tables(folder, 2, rows=300)
    ]
    async with run_network(folder, "lead", "partner") as (lead, partner):
        await post(partner, "/datasets", {"source": tables[1]["source"], "name": "usage"})
        await post(
            partner, "/vertical/offers", tables[1] | {"source": "usage", "to": ONE.peer.hex()}
        )
        await until(lead, lambda status: bool(status.get("vertical", {}).get("offers")))
        task = await post(
            lead,
            "/vertical/tasks",
            tables[0] | {"name": "churn", "target": "churn", "partners": ["partner"]},
        )
        path = f"/vertical/tasks/{task['id']}"
        await until(partner, lambda status: bool(status.get("vertical", {}).get("tasks")))
        await post(partner, f"{path}/accept", {"predictions": "ask"})
        for daemon in (partner, lead):
            await until(daemon, lambda status: status["vertical"]["tasks"][0]["state"] == "ready")
        export = Path(tables[1]["source"]).rename(folder / "export.csv")
        replaced = await post(
            partner, "/datasets", {"source": str(export), "name": "usage", "replace": True}
        )
        assert [use["name"] for use in replaced["dataset"]["used_by"]] == ["churn"]
        assert (await get(partner))["vertical"]["tasks"][0]["source"] == str(export)
        assert len((await post(lead, f"{path}/predict"))["rows"]) == 300
        status = await until(
            partner, lambda status: "request" in status["vertical"]["tasks"][0]["report"]
        )
        await post(
            partner,
            f"{path}/answer",
            {"digest": status["vertical"]["tasks"][0]["report"]["request"]["digest"]},
        )
        assert b"used" in await read_first_line(
            lead, f"{path}/predict/file?name=new.csv", b"id,a0,b0,c0\n1,0.5,0.5,0.5\n"
        )
        await post(lead, f"{path}/extend")
        await check_listings(partner, "vertical")
        assert (await post(partner, f"{path}/leave", {"erase": True}))["state"] == "left"
