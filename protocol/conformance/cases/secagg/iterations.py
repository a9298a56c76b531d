"""Cases for multi-step secure aggregation, in which every peer derives the next iterate
independently (SPEC 7.8).
"""

from __future__ import annotations

import hashlib
import math
from typing import Final

import numpy as np

from protocol.cards.tasks import Settings, Target
from protocol.secagg import masking

from ...case import case
from ...fixtures import ROWS
from ...peer_test_harness import Trial
from ...verdicts import Failed
from ..task_fixtures import OWNER, make_manifest
from ..weight_averaging import CLASSES, ZERO_WEIGHTS
from .cohort_fixtures import (
    TOLERANCE,
    start_new_task,
    wait_for_aggregate,
)

ALPHA: Final = 0.25

GRADIENT_MANIFEST: Final = make_manifest(
    **{"rows": (), "loss": (), "slope/coef": (2, 3), "slope/intercept": (3,)}
)
"""Loss and gradient manifest for a `logistic` task with two columns and three classes (SPEC
7.8.2).
"""


KMEANS_MANIFEST: Final = make_manifest(rows=(), counts=(2,), sums=(2, 2), squares=(2,))
"""Statistics manifest for a `k-means` task with two columns and two centres (SPEC 7.8.1)."""

EVALUATION_MANIFEST: Final = make_manifest(rows=(), devices=(50,), left=(), values=(), squares=())
"""Evaluation manifest for a regression task (SPEC 7.6.2)."""


@case("7.8.1", "k-means: the second step starts from bit-identical centres", profile=OWNER)
def next_centres(t: Trial) -> None:
    rows = [(a, b) for a, b, _ in ROWS]
    cohort = start_new_task(
        t, rows, model="k-means", target=Target("", ()), alpha=0.0, settings=Settings(size=2)
    )
    cohort.arrays = KMEANS_MANIFEST
    for participant in cohort.members:
        participant.inputs = {
            "rows": np.array(3.0),
            "counts": np.array([3.0, 0.0]),
            "sums": np.array([[0.5, -0.25], [0.0, 0.0]]),
            "squares": np.array([1.0, 0.75]),
        }
    total = cohort.unmask_mean(len(cohort.roster.members))
    cohort.send_inputs()
    mean, square = total["sums"][0] / total["rows"], total["squares"] / total["rows"]
    drawn = np.frombuffer(
        hashlib.shake_256(b"chinwag centres\0" + bytes(8)).digest(8 * 4), "<u8"
    ) >> np.uint64(11)
    spread = (2.0 * (drawn.reshape(2, 2) / 2.0**53) - 1.0) * math.sqrt(3 / 2)
    centres = mean + np.sqrt(square - mean * mean) * spread
    cohort.expect_step(
        "statistics",
        1,
        masking.hash_arrays({"step": np.array(1.0), "centres": centres}),
        KMEANS_MANIFEST,
    )


@case("7.8.7", "holdout scores are aggregated in the same cohort", profile=OWNER)
def holdout_scores(t: Trial) -> None:
    rows = [(k / 4, float(k * k % 7), k / 8 + 1) for k in range(20)]
    cohort = start_new_task(t, rows, share=0.25, is_evaluated=True)
    cohort.send_inputs()
    last = cohort.expect_step(
        "evaluation",
        0,
        masking.hash_arrays(wait_for_aggregate(t, cohort.fixture, cohort.roster)),
        EVALUATION_MANIFEST,
    )
    for participant in cohort.members:
        participant.inputs = {
            spec.name: np.zeros(spec.shape) for spec in EVALUATION_MANIFEST.tensors
        }
    found = last.unmask_mean(1)
    last.send_inputs()
    if abs(found["devices"].sum() - 1) > TOLERANCE or not 2 <= found["rows"] <= 8:
        raise Failed(
            f"{found['rows']:g} rows, {found['devices'].sum():g} devices; expected 5 and 1"
        )


@case("7.8.3", "the first two gradient steps use bit-identical weights", profile=OWNER)
def next_weights(t: Trial) -> None:
    rows = [(a, b, CLASSES[k % 3]) for k, (a, b, _) in enumerate(ROWS)]
    cohort = start_new_task(t, rows, model="logistic", target=Target("y", CLASSES), alpha=ALPHA)
    cohort.arrays = make_manifest(rows=(), counts=(3,), sums=(2,), squares=(2,))
    for participant in cohort.members:
        participant.inputs = {
            "rows": np.array(3.0),
            "counts": np.ones(3),
            "sums": np.array([0.5, -0.25]),
            "squares": np.array([1.0, 0.75]),
        }
    cohort.send_inputs()
    for participant in cohort.members:
        participant.inputs = {
            "rows": np.array(3.0),
            "loss": np.array(3.3),
            "slope/coef": np.full((2, 3), 5.7),
            "slope/intercept": np.array([0.1, -0.7, 1.9]),
        }
    first = cohort.expect_step("slopes", 0, masking.hash_arrays(ZERO_WEIGHTS), GRADIENT_MANIFEST)
    total = first.unmask_mean(len(first.roster.members))
    first.send_inputs()
    direction = {name: -(total[f"slope/{name}"] / total["rows"]) for name in ZERO_WEIGHTS}
    length = math.sqrt(
        math.fsum(float(x * x) for component in direction.values() for x in component.flat)
    )
    if length > 1.0:
        direction = {name: component * (1.0 / length) for name, component in direction.items()}
    first.expect_step("slopes", 1, masking.hash_arrays(direction), GRADIENT_MANIFEST)
