"""Cases for multi-step secure aggregation, in which every peer derives the next iterate
independently (SPEC 7.8).
"""

from __future__ import annotations

import hashlib
import math
from collections.abc import Iterable
from fractions import Fraction
from typing import Any, Final

import numpy as np

from protocol.cards.tasks import Settings, Target
from protocol.secagg import masking

from ...case import case
from ...fixtures import ROWS
from ...peer_test_harness import Trial
from ...reference_session import decode_wide, encode_wide
from ...verdicts import Failed
from ..task_fixtures import OWNER
from ..weight_averaging import CLASSES, ZERO_WEIGHTS
from .cohort_fixtures import (
    SCALING,
    TOLERANCE,
    ScriptedCohort,
    accept_secagg_task,
    make_fresh_cohort,
    wait_for_aggregate,
)

ALPHA: Final = 0.25


N_SCORES: Final = 54
"""The values of a regression task's evaluation. They begin with the number of rows and 50 counts of
devices (SPEC 7.6.2).
"""


def start_statistics(t: Trial, rows: Iterable[Iterable[object]], **changes: Any) -> ScriptedCohort:
    """Return the first session of a new task, once the tested peer has sent its statistics."""
    return make_fresh_cohort(t, accept_secagg_task(t, rows, **changes)).start_statistics()


@case("7.8.1", "k-means: the second step starts from bit-identical centres", profile=OWNER)
def next_centres(t: Trial) -> None:
    rows = [(a, b) for a, b, _ in ROWS]
    cohort = start_statistics(
        t, rows, model="k-means", target=Target("", ()), alpha=0.0, settings=Settings(size=2)
    )
    inputs = {
        "rows": np.array(3.0),
        "counts": np.array([3.0, 0.0]),
        "sums": np.array([[0.5, -0.25], [0.0, 0.0]]),
        "squares": np.array([1.0, 0.75]),
    }
    cohort.set_inputs(inputs)
    total = cohort.unmask_mean(inputs, len(cohort.roster.members))
    cohort.send_inputs()
    mean, square = total["sums"][0] / total["rows"], total["squares"] / total["rows"]
    drawn = np.frombuffer(
        hashlib.shake_256(b"chinwag centres\0" + bytes(8)).digest(8 * 4), "<u8"
    ) >> np.uint64(11)
    spread = (2.0 * (drawn.reshape(2, 2) / 2.0**53) - 1.0) * math.sqrt(3 / 2)
    centres = mean + np.sqrt(square - mean * mean) * spread
    iterate = {"moments": SCALING, "step": np.array(1.0), "centres": centres}
    cohort.expect_step("statistics", 3, masking.hash_arrays(iterate))


@case("7.8.7", "holdout scores are aggregated in the same cohort", profile=OWNER)
def holdout_scores(t: Trial) -> None:
    rows = [(k / 4, float(k * k % 7), k / 8 + 1) for k in range(20)]
    cohort = start_statistics(t, rows, share=0.25, is_evaluated=True)
    cohort.send_inputs()
    result = wait_for_aggregate(t, cohort.fixture, cohort.roster)
    cohort.expect_step("evaluation", 0, masking.hash_arrays(result))
    for participant in cohort.members:
        participant.words = np.array(encode_wide([Fraction(0)] * N_SCORES))
    scores = [float(value) for value in decode_wide(cohort.unmask_input())]
    cohort.send_inputs()
    n_rows = scores[0]
    n_devices = sum(scores[1:51])
    if abs(n_devices - 1) > TOLERANCE or not 2 <= n_rows <= 8:
        raise Failed(f"{n_rows:g} rows, {n_devices:g} devices; expected 5 and 1")


@case("7.8.3", "the first two gradient steps use bit-identical weights", profile=OWNER)
def next_weights(t: Trial) -> None:
    rows = [(a, b, CLASSES[k % 3]) for k, (a, b, _) in enumerate(ROWS)]
    cohort = start_statistics(t, rows, model="logistic", target=Target("y", CLASSES), alpha=ALPHA)
    cohort.set_inputs(
        {
            "rows": np.array(3.0),
            "counts": np.ones(3),
            "sums": np.array([0.5, -0.25]),
            "squares": np.array([1.0, 0.75]),
        }
    )
    cohort.send_inputs()
    cohort.expect_step("slopes", 0, masking.hash_arrays(ZERO_WEIGHTS))
    cohort.fractional_bits = masking.fractional_bits("slopes", 1, cohort.n_rows)
    gradient = {
        "rows": np.array(3.0),
        "loss": np.array(3.3),
        "slope/coef": np.full((2, 3), 5.7),
        "slope/intercept": np.array([0.1, -0.7, 1.9]),
    }
    cohort.set_inputs(gradient)
    total = cohort.unmask_mean(gradient, len(cohort.roster.members))
    cohort.send_inputs()
    direction = {name: -(total[f"slope/{name}"] / total["rows"]) for name in ZERO_WEIGHTS}
    length = math.sqrt(
        math.fsum(float(x * x) for component in direction.values() for x in component.flat)
    )
    if length > 1.0:
        direction = {name: component * (1.0 / length) for name, component in direction.items()}
    cohort.expect_step("slopes", 1, masking.hash_arrays(direction))
