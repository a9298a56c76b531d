"""Dispatch of the jobs of optional features, whose modules are imported on first use."""

from __future__ import annotations

from pathlib import Path

import msgspec

from protocol.tensors import Arrays

from ..core.jobs import Job, JobDone, JobResult, ReadAppStep
from ..core.release_rule.jobs import CompareRows, DeleteCopies
from ..core.studies.jobs import StudyJob
from ..core.vertical.jobs import VerticalJob
from .dataset_registration import add_dataset, predict_dataset, register_sources
from .requests import (
    AddDataset,
    CheckRows,
    ComputeForecast,
    FollowLog,
    InspectSource,
    JobOutput,
    ProposeCategories,
    ProposeForecast,
    RegisterSources,
    SourceInspected,
)


def run_extension_job(job: Job[JobResult], task: bytes, arrays: Arrays, home: str) -> JobOutput:
    """Run a job that needs no opened task, and return its arrays and its result."""
    if isinstance(job, StudyJob):
        from .studies import run_study_job

        return run_study_job(job, task, arrays, home)
    if isinstance(job, VerticalJob):
        from .vertical_worker import WORKER

        return WORKER.run_job(job, task, home)
    match job:
        case RegisterSources():
            register_sources(Path(home), job.sources, adopt_layout=job.adopt_layout)
            return {}, JobDone()
        case InspectSource():
            return {}, SourceInspected(msgspec.to_builtins(predict_dataset(Path(home), job.source)))
        case AddDataset():
            return {}, add_dataset(
                Path(home), job.source, job.name, replace=job.replace, mapping=job.mapping
            )
        case CheckRows():
            from .row_checks import check_rows

            return {}, check_rows(job, home)
        case ProposeCategories():
            from .category_proposals import propose_categories

            return {}, propose_categories(job, home)
        case CompareRows() | DeleteCopies():
            from .release_rule.jobs import run_in_home

            return {}, run_in_home(job, home)
        case ReadAppStep():
            from ..home.app_steps import read_window

            window = read_window(Path(home), task, job.step, job.offset, job.size)
            return {"window": window}, JobDone()
        case ComputeForecast():
            from .forecast_jobs import compute_forecast

            return compute_forecast(job, arrays, home)
        case ProposeForecast():
            from .forecast_jobs import propose_forecast

            return {}, propose_forecast(job, home)
        case FollowLog():
            from .live_predictions import follow_log

            return follow_log(job, home), JobDone()
    raise TypeError(f"the trainer cannot run {type(job).__name__}")
