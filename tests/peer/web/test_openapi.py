"""Tests that the OpenAPI document covers every route and matches the responses of real daemons."""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any
from unittest.mock import MagicMock

import msgspec
import pytest
from hypothesis import HealthCheck, Phase, given, settings
from starlette.responses import Response

from chinwag import _COMMANDS
from peer.cli.root_command import COMMANDS
from peer.local_api.api_client import API, Control
from peer.web.api import Api
from peer.web.routing import ApiRoute
from tests.peer.daemon.local_daemons import (
    ONE,
    TASK,
    get,
    make_home,
    make_member,
    make_rows,
    post,
    running,
    until,
)
from tests.peer.relay.mosquitto import Mosquitto
from tests.peer.web.routes.feature_tours import (
    check_listings,
    tour_custom_model_routes,
    tour_model_routes,
    tour_study_routes,
    tour_vertical_routes,
)
from tests.peer.web.routes.lifecycle_tour import tour_lifecycle_routes
from tests.peer.web.routes.media_tour import tour_media_routes
from tests.peer.web.routes.test_datasets import upload_file
from tests.peer.web.routes.test_invites import tour_membership_routes
from tests.peer.web.routes.test_taught_classes import tour_class_routes
from tests.peer.web.routes.test_taught_examples import tour_teaching_routes
from tests.peer.web.test_phone_sessions import tour_phone_routes

ROOT = Path(__file__).parents[3]


@pytest.fixture
def called_routes(monkeypatch: pytest.MonkeyPatch) -> set[str]:
    """Validate every response against its declared schema, and return the set of routes that were
    called.
    """
    seen: set[str] = set()
    answered = ApiRoute.build_response

    def checked(route: ApiRoute, found: Mapping[str, Any] | Response) -> Response:
        answer = answered(route, found)
        if isinstance(route.answer, type):
            known = json.loads(
                msgspec.json.encode(msgspec.json.decode(answer.body, type=route.answer))
            )
            assert known == json.loads(answer.body), (
                f"{route.path}: {route.answer.__name__} lacks some of what it answers"
            )
        seen.add(f"{route.method} {route.path.removeprefix(API)}")
        return answer

    monkeypatch.setattr(ApiRoute, "build_response", checked)
    return seen


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_every_route_is_documented_and_matches_its_schema(
    tmp_path: Path, called_routes: set[str]
) -> None:
    rows = [
        str(make_rows(tmp_path / f"{name}.csv", shift))
        for name, shift in (("laptop", 0.0), ("pi", 3.0))
    ]

    async def run_scenario() -> dict[str, Any]:
        async with running(make_home(tmp_path / "laptop", ONE)) as laptop:
            where = (await get(laptop))["addresses"][0]
            async with running(
                make_home(tmp_path / "pi", make_member(ONE, b"q"), static=(where,))
            ) as pi:
                task = (await post(laptop, "/tasks", TASK | {"is_evaluated": True}))["id"]
                await post(laptop, f"/tasks/{task}/accept", {"source": rows[0]})
                await until(pi, lambda f: bool(f["tasks"]), "/tasks")
                assert (await get(pi, f"/tasks/{task}/preview"))["error"]
                assert (await post(pi, f"/tasks/{task}/preview", {"source": rows[1]}))["three"]
                assert (await post(pi, f"/tasks/{task}/mapping", {"map": {"a": "b"}}))["map"] == {
                    "a": "b"
                }
                await post(pi, "/withheld-columns", {"add": ["hiv"]})
                assert (await get(pi, "/withheld-columns"))["columns"] == ["hiv"]
                assert not (await post(pi, "/tasks/inherited", {"name": "pumps"}))["terms"]
                await post(pi, f"/tasks/{task}/permit")
                await post(pi, "/join/cancel")
                await post(pi, f"/tasks/{task}/decline")
                assert (await get(pi, "/declined"))["tasks"]
                await post(pi, f"/declined/{task}/undo")
                await post(pi, f"/tasks/{task}/accept", {"source": rows[1]})
                await until(pi, lambda f: f["tasks"][0]["evaluation"] is not None)
                await post(pi, f"/tasks/{task}/dismiss", {"undo": True})
                assert (await post(pi, "/standing-grants/suggest", {"id": task}))["draft"] is None
                standing = await post(
                    pi, "/standing-grants", {"device": "laptop", "source": rows[1]}
                )
                assert (await get(pi, "/standing-grants"))["grants"]
                standing = await post(
                    pi, f"/standing-grants/{standing['id']}/move", {"device": "laptop"}
                )
                await post(pi, f"/standing-grants/{standing['id']}/revoke")
                assert (await get(pi, f"/predict/{task}"))["columns"]
                await post(pi, f"/predict/{task}", {"values": {"temp": 20}})
                await tour_model_routes(pi, task, rows[1])
                await check_listings(pi, "task")
                await post(
                    pi, f"/tasks/{task}/grant", {"hours": ["22:00", "6:00"], "only": ["laptop"]}
                )
                for path in (
                    "/tasks",
                    "/activities",
                    "/grants",
                    "/sharing",
                    "/sent?last=50",
                    "/sent/days",
                ):
                    assert all((await get(pi, path)).values())
                assert (await get(pi, "/peers"))["peers"]
                assert (
                    await asyncio.to_thread(upload_file, pi, "pump.csv", Path(rows[1]).read_bytes())
                )["rows"] == 40
                assert (await post(pi, "/data/target", {"target": "temp"}))["data"][
                    "target"
                ] == "temp"
                assert (await post(pi, "/data/layout", {}))["data"]["layout"] == {}
                assert (await get(pi, "/data"))["data"]["card"]
                assert (
                    await post(
                        pi, "/tasks/define", {"define": ["warm = temp > 25"], "target": "warm"}
                    )
                )["data"]["target"] == "warm"
                word = (await post(laptop, "/links"))["url"].partition("#t=")[2]
                await post(laptop, "/session", {"word": word})
                await tour_forecast_routes(laptop)
                link = (await post(laptop, "/invites", {"confirm": True}))["link"]
                for path in (
                    "/pause",
                    "/resume",
                    "/reload",
                    f"/tasks/{task}/leave",
                    "/data/delete",
                ):
                    await post(pi, path)
                await post(pi, "/join", {"link": link, "leave_network": True})
                await until(laptop, lambda f: bool(f["pending"]), "/pending")
                await post(laptop, "/pending/pi", {"yes": True})
                await until(laptop, lambda f: len(f["peers"]) > 1, "/peers")
                await post(
                    laptop, f"/peers/{make_member(ONE, b'q').peer.hex()}/name", {"name": "old pi"}
                )
                await post(laptop, "/revocations", {"peer": make_member(ONE, b"q").peer.hex()})
                await post(laptop, "/relays", {"url": broker.url})
                await post(laptop, "/relays/leave", {"url": broker.url})
                await post(laptop, "/name", {"name": "desktop"})
                assert not (await get(laptop, "/own-devices"))["is_agreed"]
                assert (await post(laptop, "/own-devices"))["is_agreed"]
                document = await get(laptop, "/openapi.json")
                await post(pi, "/stop")
                return document

    for tour in (
        tour_lifecycle_routes,
        tour_custom_model_routes,
        tour_study_routes,
        tour_vertical_routes,
        tour_membership_routes,
        tour_media_routes,
        tour_teaching_routes,
        tour_class_routes,
        tour_phone_routes,
    ):
        asyncio.run(tour(tmp_path))
    broker = Mosquitto(tmp_path)
    try:
        document = asyncio.run(run_scenario())
    finally:
        broker.kill()
    routes = {
        f"{method.upper()} {path}": about
        for path, methods in document["paths"].items()
        for method, about in methods.items()
    }
    assert set(routes) - called_routes == {"GET /metrics"}  # It returns no JSON.
    for route, about in routes.items():
        assert about["summary"].endswith("."), f"the endpoint of {route} has no docstring"
        assert about.get("x-command", "chinwag status").split()[1] in COMMANDS | _COMMANDS


@pytest.mark.slow
def test_responses_match_openapi_schema(tmp_path: Path, called_routes: set[str]) -> None:
    import schemathesis
    from schemathesis.specs.openapi.checks import (
        content_type_conformance,
        response_schema_conformance,
        status_code_conformance,
    )

    checks = [status_code_conformance, content_type_conformance, response_schema_conformance]
    few = settings(
        max_examples=3,
        derandomize=True,
        database=None,
        phases=[Phase.generate],
        suppress_health_check=list(HealthCheck),
    )

    def send_all(control: Control, document: dict[str, Any], task: str) -> None:
        for found in schemathesis.openapi.from_dict(document).get_all_operations():
            operation = found.ok()
            if operation.path in ("/events", "/stop", "/relays"):
                # /relays would connect to arbitrary generated hosts.
                continue
            for mode in schemathesis.GenerationMode:
                if mode is schemathesis.GenerationMode.NEGATIVE and not operation.body:
                    continue

                @few
                @given(case=operation.as_strategy(generation_mode=mode))
                def send(case: schemathesis.Case) -> None:
                    case.path_parameters = dict.fromkeys(case.path_parameters or {}, task)
                    url = f"http://{control.host}:{control.port}{API}"
                    answer = case.call(
                        base_url=url, headers={"Authorization": f"Bearer {control.token}"}
                    )
                    case.validate_response(answer, checks=checks)
                    assert "see its log for details" not in answer.text, "a defect of ours"

                send()

    async def run_scenario() -> None:
        async with running(make_home(tmp_path / "pi", ONE)) as pi:
            task = (await post(pi, "/tasks", TASK))["id"]
            await asyncio.to_thread(send_all, pi, await get(pi, "/openapi.json"), task)

    asyncio.run(run_scenario())
    assert {"GET /status", "GET /metrics"} <= called_routes


def test_rest_reference_lists_all_routes_and_only_real_events() -> None:
    api = Api(MagicMock())
    api.app("token", MagicMock())
    routes_by_prefix: dict[str, list[str]] = {}
    for path, methods in sorted(api.document["paths"].items()):
        prefix = path.split("/")[1]
        for method, about in methods.items():
            assert about["summary"], f"{method} {path} has no description"
            routes_by_prefix.setdefault(prefix, []).append(f"`{method.upper()} {path}`")
    lines = [f"- {', '.join(routes)}" for routes in routes_by_prefix.values()]
    text = (ROOT / "docs/reference/rest.md").read_text("utf-8")
    [table] = re.findall(r"<!-- table: routes -->\n(.*?)<!-- end -->", text, re.DOTALL)
    assert table.splitlines() == lines, "\n" + "\n".join(lines)

    [events] = re.findall(r"\| Subject \| Events \|\n(.*?)\n\n", text, re.DOTALL)
    source = "".join(path.read_text("utf-8") for path in (ROOT / "peer").rglob("*.py"))
    assert [kind for kind in re.findall("`(.+?)`", events) if f'"{kind}"' not in source] == []


async def tour_forecast_routes(daemon: Any) -> None:
    readings = "".join(
        f"2026-03-{1 + hour // 24:02} {hour % 24:02}:00,{hour * 7 % 11}.5\n" for hour in range(96)
    )
    await asyncio.to_thread(upload_file, daemon, "meter.csv", f"time,kwh\n{readings}".encode())
    proposal = await post(daemon, "/forecasts/proposal", {"column": "kwh", "horizon_s": 7200})
    task = (await post(daemon, "/tasks", proposal["card"] | {"name": "load", "privacy": "open"}))[
        "id"
    ]
    await post(daemon, f"/tasks/{task}/accept")
    assert len((await get(daemon, f"/forecast/{task}"))["steps"]) == 2
    choice = {"serves_mixture": True}
    assert await post(daemon, f"/forecast/{task}/use", choice) == choice
    assert any(status.get("forecast") for status in (await get(daemon))["tasks"])
    kind = {"series": "kwh", "kind": "level"}
    assert await post(daemon, f"/forecast/{task}/readings", kind) == kind
