"""Cases for both sums of a default secure task, whose columns have no ranges (SPEC 11.2, 11.3 and
20.1).
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

import numpy as np

from protocol.release_rule.statements import Status
from protocol.secagg import masking
from protocol.secagg.masking import FixedPointVector
from protocol.tensors import decode

from ...awkward_values import FULL_ROWS, draw_table, use_awkward_values
from ...case import Level, case
from ...peer_test_harness import Trial
from ...reference_session import (
    decode_power_sums,
    decode_second_input,
    encode_first_input,
    encode_second_input,
    select_summed,
)
from ...reference_statistics import (
    Floats,
    build_manifest,
    check_statistics,
    compute_power_sums,
    compute_result,
    compute_statistics,
    derive_moments,
)
from ...sample_tables import Table, describe_secure_task
from ...verdicts import Failed, Hung
from ..task_fixtures import OWNER
from .absent_devices import ScriptedFleet
from .cohort_fixtures import ScriptedCohort, fetch_aggregate

N_ROWS: Final = FULL_ROWS
"""Rows of each of the four members. Their sum is a power of two, at which a wrong rounding of log₂
R shows.
"""


def draw_tables(t: Trial, model: str) -> list[Table]:
    """Return the tables of the tested peer and of three simulated members."""
    classes = use_awkward_values(describe_secure_task(model))["target"].classes
    return [draw_table(t.fresh_seed(), N_ROWS, classes) for _ in range(4)]


def run_step(cohort: ScriptedCohort, inputs: list[FixedPointVector]) -> FixedPointVector:
    """Contribute the simulated members' inputs, and return that of the tested peer without its
    masks.
    """
    cohort.expect_contribution()
    for member, words in zip(cohort.members, inputs, strict=True):
        member.words = words
    contributed = cohort.unmask_input()
    cohort.send_inputs()
    return contributed


class DefaultSession:
    """The first session of a default secure task, in which each input of the tested peer is
    unmasked and checked.
    """

    def __init__(
        self, t: Trial, model: str, tables: list[Table], *, has_single_words: bool = True
    ) -> None:
        self._trial = t
        self._tables = tables
        self._has_single_words = has_single_words
        fields = use_awkward_values(describe_secure_task(model))
        self._fleet = ScriptedFleet(t, lambda fixture: fixture.accept_table(tables[0]), **fields)
        self._task = self._fleet.fixture.task
        self._fractional_bits: int | None = None
        self._cohort = self._fleet.start_first_session()

    def sum_moments(self) -> Floats:
        """Run step 0 and return the pooled moments."""
        inputs = [
            encode_first_input(self._task, table, has_single_words=self._has_single_words)
            for table in self._tables[1:]
        ]
        contributed = run_step(self._cohort, inputs)
        actual = np.array(decode_power_sums(self._task, contributed), dtype=np.float64)
        expected = np.array(compute_power_sums(self._task, self._tables[0]), dtype=np.float64)
        check_statistics({"wide value": actual}, {"wide value": expected}, "the input to step 0")

        total = contributed + sum(inputs)
        if total[0] == len(self._tables):
            self._fractional_bits = masking.fractional_bits(
                "statistics", 1, sum(map(len, self._tables))
            )
        moments = derive_moments(self._task, decode_power_sums(self._task, total))
        self._cohort = replace(
            self._cohort, step=1, point=masking.hash_arrays({"moments": moments})
        )
        return moments

    def sum_statistics(self, moments: Floats, members_moments: Floats) -> bytes | None:
        """Run step 1, in which the simulated members scale by `members_moments`. Return the result
        that the tested peer then serves.
        """
        statistics = [
            compute_statistics(self._task, table, members_moments) for table in self._tables[1:]
        ]
        inputs = [encode_second_input(arrays, self._fractional_bits) for arrays in statistics]
        try:
            contributed = run_step(self._cohort, inputs)
        except Hung as timeout:
            if moments[2].all():
                raise
            raise Hung(
                f"the target gave no input to step 1, where a pooled deviation of 0 must not be used as a divisor: {timeout}"
            ) from None
        expected = select_summed(compute_statistics(self._task, self._tables[0], moments))
        values = decode_second_input(contributed, self._fractional_bits)
        actual = {
            spec.name: values[start:end].reshape(spec.shape)
            for spec, start, end in build_manifest(expected).pieces
        }
        check_statistics(actual, expected, "the input to step 1")

        self._fleet.expect_offer(
            lambda offer: offer.status == Status.READY and not offer.is_fresh,
            "an offer after the session",
        )
        served = fetch_aggregate(self._trial, self._fleet.fixture)
        return None if served is None else served[1]

    def check(self) -> None:
        """Run the whole session with honest members."""
        moments = self.sum_moments()
        payload = self.sum_statistics(moments, moments)
        expected = compute_result(self._task, self._tables)
        manifest = build_manifest(expected)
        if payload is None or len(payload) != manifest.size("f64"):
            raise Failed(f"the target serves no result of {manifest.size('f64')} bytes")
        check_statistics(decode(manifest, payload, "f64"), expected, "the result")


@case(
    "11.3.2",
    "ridge: columns and target are shifted by their pooled means and divided by their deviations",
    profile=OWNER,
)
def ridge_session(t: Trial) -> None:
    DefaultSession(t, "ridge", draw_tables(t, "ridge")).check()


@case(
    "11.3.3",
    "lda: the standardized statistics are summed with the precision that the pooled rows allow",
    profile=OWNER,
)
def lda_session(t: Trial) -> None:
    DefaultSession(t, "lda", draw_tables(t, "lda")).check()


@case("20.1.3", "the standardized statistics are summed in limbs", profile=OWNER)
def limbs_session(t: Trial) -> None:
    DefaultSession(t, "ridge", draw_tables(t, "ridge"), has_single_words=False).check()


@case(
    "11.3.1",
    "the moments of a constant column, of a column without values and of a target far from zero",
    profile=OWNER,
)
def degenerate_columns(t: Trial) -> None:
    tables = draw_tables(t, "ridge")
    for table in tables:
        for row in table:
            row.update(load=-2.5, drift=None, y=row["y"] + 1e5)
    DefaultSession(t, "ridge", tables).check()


@case(
    "11.3.5",
    "a total whose target was shifted wrongly is discarded",
    profile=OWNER,
    level=Level.SHOULD,
)
def impossible_total(t: Trial) -> None:
    session = DefaultSession(t, "ridge", draw_tables(t, "ridge"))
    moments = session.sum_moments()
    wrong = moments.copy()
    wrong[1, -1] -= wrong[2, -1] / 2
    if session.sum_statistics(moments, wrong) is not None:
        raise Failed("the target serves a result whose standardized target does not add up to zero")
