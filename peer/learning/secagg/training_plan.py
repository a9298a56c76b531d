"""The settings with which the core starts the training of a model by secure aggregation."""

from __future__ import annotations

from typing import NamedTuple

from ..models.base import CohortInfo


class CarryPlan(NamedTuple):
    """An update of a carried total, which will hold the snapshots of `devices` devices."""

    devices: int
    is_from_zero: bool
    """True if there is no previous total."""


class ResumePoint(NamedTuple):
    """The numbers of the sessions in which this device's rows last changed (`since`), and in which
    the run whose totals it holds `began`.
    """

    since: int
    began: int


class TrainingPlan(NamedTuple):
    """This device's part in one training run."""

    cohort: CohortInfo
    peer: bytes
    spent: float
    """The privacy budget that the task has used so far."""
    carry: CarryPlan | None = None
    resume: ResumePoint | None = None
    is_interrupted: bool = False
    """True to build a model from the totals of an interrupted run, without any further sum."""
