"""REST endpoints that show and cap the differential privacy budgets."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

from msgspec import Meta, convert
from starlette.requests import Request

from ...core.events import SetBudgetCap
from ...operations.commands import submit_command
from ...privacy.accounting import MAX_CAP
from ...schemas.requests import RequestModel
from ...schemas.responses import ResponseModel
from ...schemas.responses.budgets import Budget
from ..routing import ApiRoute, json_route

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon


class BudgetCap(RequestModel, frozen=True):
    """A request to limit a dataset's total differential privacy loss (epsilon). `label` is the
    display name for a new budget.
    """

    dataset: Annotated[str, Meta(pattern="^[0-9a-f]{16}$", max_length=16)]
    cap: Annotated[float, Meta(ge=0.0, le=MAX_CAP)]
    label: Annotated[str, Meta(max_length=4096)] = ""


class Budgets(ResponseModel, frozen=True):
    """The differential privacy budgets of this device's datasets."""

    budgets: list[Budget]


def routes(daemon: Daemon) -> list[ApiRoute]:
    async def list_budgets(request: Request) -> Budgets:
        """List the privacy budget of each dataset."""
        await daemon.datasets.synchronize()
        return Budgets(budgets=convert(daemon.node.budgets.describe(), list[Budget]))

    async def cap_budget(request: Request, params: BudgetCap) -> Budgets:
        """Set the cap of a dataset's privacy budget."""
        await daemon.datasets.synchronize()
        await submit_command(daemon, SetBudgetCap(params.dataset, params.cap, params.label))
        return await list_budgets(request)

    return [
        json_route("GET", "/budgets", list_budgets, command="chinwag budget"),
        json_route("POST", "/budgets", cap_budget, command="chinwag budget --cap"),
    ]
