"""A cache of the reports on served models.

`chinwag status` and the web page ask for a report whenever they show a score. Computing it wakes
the trainer and may cross-validate the local model, so it is repeated only when the model, the rows
or the owner's choice of model has changed. The report on a resting model is stored with it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, NamedTuple

from starlette.requests import Request

from ..core.model_jobs import CompareVariants
from .routes.predict import run_model_job
from .routing import resolve_task

if TYPE_CHECKING:
    from ..daemon.process_lifecycle import Daemon


class _CachedReport(NamedTuple):
    basis: list[Any]
    report: Mapping[str, Any]


class ModelReports:
    """Computes the report on a task's first target, and keeps the latest one of each task."""

    def __init__(self, daemon: Daemon) -> None:
        self._daemon = daemon
        self._reports: dict[str, _CachedReport] = {}
        self._lock = asyncio.Lock()

    async def get(self, request: Request, target: str | None) -> Mapping[str, Any]:
        """Return the report on the task in the request's URL. Raises ControlError."""
        if target is not None:
            # The status does not tell when the model of a further target changes.
            _, result = await run_model_job(self._daemon, request, CompareVariants(target=target))
            return result.report
        task, _ = resolve_task(self._daemon, request)
        task_id = task.hex()
        async with self._lock:  # Concurrent requests share one computation.
            basis = self._find_basis(task_id)
            cached = self._reports.get(task_id)
            if cached is not None and cached.basis == basis:
                return cached.report
            report = await self._daemon.served_models.find_report(task)
            if report is None:
                _, result = await run_model_job(self._daemon, request, CompareVariants())
                report = result.report
            if basis is not None:
                self._reports[task_id] = _CachedReport(basis, report)
            return report

    def _find_basis(self, task_id: str) -> list[Any] | None:
        """Return the status fields that change whenever a task's report does, or None if the task
        has no scores.
        """
        for task in self._daemon.status()["tasks"]:
            if task["id"] == task_id and task.get("assessment"):
                return [
                    task.get(field)
                    for field in (
                        "assessment",
                        "serving",
                        "served",
                        "local_columns",
                        "epoch",
                        "rows",
                        "rows_total",
                        "exchanges",
                    )
                ]
        return None
