"""REST endpoints that run an analysis plan in the daemon and serve its report, for clients such as
the page.

A run may wait for other devices for hours, so it goes on in a thread. That thread is an ordinary
client of this API, like `chinwag study run`, and never touches the core. Only the latest run of
each study is kept, in memory, because its answers are in the study's log.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from typing import TYPE_CHECKING, Annotated, Literal

import msgspec
from starlette.requests import Request
from starlette.responses import Response

from protocol.studies.study_definition import MAX_PLAN_BYTES

from ...analytics.study_api_client import StudyClient
from ...expressions.errors import StudyError
from ...local_api.api_client import Control
from ...operations.descriptions.study_reports import StudyReporter
from ...schemas.requests import RequestModel
from ...schemas.responses import ResponseModel
from ...schemas.study_schemas import ReportOptions
from ...text.errors import ControlError, Exit, NotFound
from ..routing import ApiRoute, json_route
from ..static import HEADERS

if TYPE_CHECKING:
    from ...analytics.plans.plan_file import Plan, PlanItem
    from ...analytics.plans.plan_run import PlanRun
    from ...daemon.process_lifecycle import Daemon


class PlanRequest(RequestModel, frozen=True):
    """The TOML text of an analysis plan. With `partial`, its questions go on without absent devices
    where that is allowed.
    """

    plan: Annotated[str, msgspec.Meta(max_length=MAX_PLAN_BYTES)]
    partial: bool = False


class PlanProgress(ResponseModel, frozen=True):
    """The state of a study's latest run of a plan.

    While it is "running", `item` is the title of the item after the first `n_done`. If it has
    "failed", `problems` holds the plan's mistakes or another reason. If it is "done", they name the
    items without an answer.
    """

    state: Literal["none", "running", "done", "failed"]
    n_done: int = 0
    n_items: int = 0
    item: str | None = None
    problems: list[str] = msgspec.field(default_factory=list)


class BackgroundRun:
    """One run of a plan. Its thread replaces `progress` as a whole, so the event loop can read it
    without a lock.
    """

    def __init__(self, plan: Plan, client: StudyClient, *, is_partial: bool) -> None:
        self._plan = plan
        self._client = client
        self._is_partial = is_partial
        self.progress = PlanProgress(state="running", n_items=len(plan.items))
        self.result: PlanRun | None = None

    def start(self) -> None:
        # The thread must not delay the daemon's exit while a question waits.
        threading.Thread(target=self._run, name="analysis plan", daemon=True).start()

    def _run(self) -> None:
        from ...analytics.plans.plan_run import RunningStudy, run_plan

        outcome = PlanProgress(
            state="failed",
            problems=["The run ended unexpectedly. The daemon's log has the reason."],
        )
        try:
            target = RunningStudy(self._client, self._client.wait, self._is_partial)
            self.result = run_plan(self._plan, target, self._note_item)
            problems = [
                f"{item.title}: No answer. {error}"
                for item, _, error in self.result.outcomes
                if error is not None
            ]
            n_items = len(self._plan.items)
            outcome = PlanProgress(state="done", n_done=n_items, n_items=n_items, problems=problems)
        except StudyError as error:
            outcome = PlanProgress(state="failed", problems=str(error).splitlines())
        except ControlError as error:
            outcome = PlanProgress(state="failed", problems=[error.sentence])
        finally:
            self.progress = outcome

    def _note_item(self, index: int, item: PlanItem) -> None:
        self.progress = PlanProgress(
            state="running", n_done=index, n_items=len(self._plan.items), item=item.title
        )


def routes(
    daemon: Daemon,
    find_study: Callable[[Request], StudyReporter],
    find_started_study: Callable[[Request], StudyReporter],
) -> list[ApiRoute]:
    """Return the routes. The two functions look up the study of a request, and the second requires
    that this device may query it.
    """
    runs: dict[bytes, BackgroundRun] = {}

    async def start_run(request: Request, params: PlanRequest) -> PlanProgress:
        """Begin to check and answer an analysis plan. Nothing is asked if the plan has a
        mistake.
        """
        from ...analytics.plans.plan_file import parse_plan

        study_id = find_started_study(request).log.id
        if study_id in runs and runs[study_id].progress.state == "running":
            raise ControlError(
                "A plan of this study is running already.",
                "wait for it, or cancel its waiting question",
                Exit.REFUSED,
            )
        try:
            plan = parse_plan(params.plan.removeprefix("\ufeff"), "The plan")
        except StudyError as error:
            raise ControlError(str(error), None, Exit.USAGE) from None
        client = StudyClient(Control.of(daemon.home.path), study_id.hex())
        runs[study_id] = BackgroundRun(plan, client, is_partial=params.partial)
        runs[study_id].start()
        return await get_progress(request)

    async def get_progress(request: Request) -> PlanProgress:
        """Return the progress of the latest analysis plan that was run through this API since the
        daemon started.
        """
        run = runs.get(find_study(request).log.id)
        return PlanProgress(state="none") if run is None else run.progress

    async def export_report(request: Request, query: ReportOptions) -> Response:
        """Return the self-contained HTML report of the latest analysis plan that was run through
        this API.
        """
        from ...reports.manuscript import render_manuscript

        run = runs.get(find_study(request).log.id)
        if run is None or run.result is None:
            raise NotFound("No plan of this study has been run here yet.", "chinwag study run PLAN")
        page = await asyncio.to_thread(render_manuscript, run.result, is_rounded=query.rounded)
        name = "plan-report-rounded.html" if query.rounded else "plan-report.html"
        headers = {**HEADERS, "Content-Disposition": f'attachment; filename="{name}"'}
        return Response(page, media_type="text/html", headers=headers)

    path = "/studies/{id}/plan"
    command = "chinwag study run"
    return [
        json_route("POST", f"{path}/run", start_run, command=command),
        json_route("GET", f"{path}/run", get_progress, command=command),
        json_route("GET", f"{path}/report", export_report, "text/html", command=command),
    ]
