"""Correctness and privacy invariants of secure aggregation, checked against persisted state and
masked inputs.

summed      An aggregate in use equals the sum of its cohort's inputs, or of the snapshots that it
            lists, up to rounding.
hidden      No device can derive another device's input, or a change in it, from the obtainable
            aggregates.
masked      Neither a masked input nor the sum or difference of two of a device's masked inputs
            reveals plaintext.

The `hidden` check detects differencing attacks with exact linear algebra, in which the unknowns are
single rows (`differencing_attacks.py`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final

import numpy as np

from peer.core.events import TaskId
from peer.core.persisted_records import HoldState, KeepResult, KeepShown
from peer.core.secagg.statistics import GROUP_TOTAL_PREFIX, SecureStatistics
from peer.learning.stats.standardization import convert_to_common_units
from peer.learning.stats.sufficient_statistics import MOMENTS, has_several_peers
from protocol.exchange import Epoch
from protocol.secagg.masking import CHECK_WORDS, WORD_DTYPE
from protocol.tensors import Arrays

from .carried_total_invariant import CarriedExposureChecker, find_wrong_total
from .host import SimulatedHost

NAMES: Final = ("summed", "hidden", "masked")

ROUNDING_TOLERANCE: Final = 1e-9
"""The relative tolerance for aggregates. Fixed-point encoding causes errors of about 1e-11 for
statistics of a few rows.
"""


PLAINTEXT_BOUND: Final = 2**60
"""An upper bound on the magnitude of unmasked fixed-point values. A masked value is below it with
probability 1/8.
"""

MIN_JUDGED_WORDS: Final = 12
"""The length from which a vector of small values counts as plaintext. A masked one passes for it
with probability 1e-11.

Shorter inputs, such as the validation loss that trees sum last, are judged by their check words,
which are zero in plaintext.
"""


class SecAggChecker:
    """A checker for the secure aggregation invariants. It calls `on_violation` with the invariant's
    name and a message.
    """

    def __init__(
        self, task: TaskId, hosts: Sequence[SimulatedHost], on_violation: Callable[[str, str], None]
    ) -> None:
        self._task, self._hosts, self._on_violation = task, hosts, on_violation
        self._card, self._exposure = hosts[0].trainer.task, CarriedExposureChecker(hosts)
        self._contributors: dict[Epoch, set[int]] = {}
        self._aggregates: dict[int, dict[Epoch, Arrays]] = {}
        """The aggregates that each device has obtained, by epoch."""
        self._masked_inputs: dict[int, dict[bytes, np.ndarray[Any, Any]]] = {
            host.number: {} for host in hosts
        }
        """Each device's masked inputs by round id."""

    def check_transaction(self, host: int, records: Iterable[Any]) -> None:
        """Inspect a simulated device's storage transaction: record its secure aggregation inputs,
        and verify its aggregates against the true inputs.
        """
        self.inspect_host(self._hosts[host])
        self._exposure.observe(host, records)
        if (problem := find_wrong_total(self._hosts[host], records, self._exposure)) is not None:
            self._on_violation("summed", problem)
        for record in records:
            match record:
                case KeepShown():
                    self._contributors.setdefault(record.epoch, set()).add(host)
                case HoldState(_, part, epoch, arrays) if part.startswith(GROUP_TOTAL_PREFIX):
                    self._check_aggregate(host, epoch, arrays)
                    self._aggregates.setdefault(host, {})[epoch] = arrays
                case KeepResult(_, "statistics", _, _, facts) if "unfinished_after" in facts:
                    pass  # The devices that hold an unfinished model need not agree on it.
                case KeepResult(_, "statistics", _, arrays, facts) if "groups" in facts:
                    self._check_combined_aggregate(host, arrays)
                case KeepResult(_, "statistics", epoch, arrays, facts):
                    if has_several_peers(facts["peers"]):
                        self._check_aggregate(host, epoch, arrays)
                        self._aggregates.setdefault(host, {})[epoch] = arrays

    def inspect_host(self, host: SimulatedHost) -> None:
        """Check that a device's inputs to its last two secure aggregation sessions are masked
        without mask reuse.
        """
        if host.node is not None:
            task_state = host.node._exchanges.secagg._sums._tasks.get(self._task)
        else:
            task_state = None
        for run in (
            (task_state.collector, task_state.previous_collector) if task_state is not None else ()
        ):
            if run is None:
                continue
            for sum_id, state in run.masked_inputs.items():
                now = np.frombuffer(state, WORD_DTYPE)
                before = self._masked_inputs[host.number].get(sum_id)
                if before is None:
                    self._check_masked(host.number, sum_id, now)
                elif not np.array_equal(before, now):
                    self._on_violation(
                        "masked", f"device {host.number} reused its masks for two different inputs"
                    )

    def finish(self) -> None:
        """Report a violation if any device could derive another device's input from the
        aggregates.
        """
        if self._card.epsilon is None and (leak := self._exposure.find_leak()):
            self._on_violation("hidden", leak)

    def _check_aggregate(self, host: int, epoch: Epoch, arrays: Arrays) -> None:
        if self._card.carries_totals:
            return  # `find_wrong_total` checks it on the devices that computed it.
        if (
            self._card.has_group_runs
            and self._exposure.find_session(self._task, epoch) is None
            and self._is_grouped(host)
        ):
            self._check_run_over_groups(host, epoch, arrays)
            return
        n_inputs = len(self._contributors.get(epoch, ()))
        if n_inputs != round(1.0 / float(arrays["starter"])):
            claimed = 1.0 / float(arrays["starter"])
            self._on_violation(
                "summed",
                f"device {host} uses an aggregate of {claimed:g} devices, but {n_inputs} contributed",
            )
            return
        # An iterative model publishes its last iteration, so check only the arrays that all
        # iterations share.
        if "step" in arrays:
            names = ["rows", "squares"]
        else:
            names = [name for name in arrays if name != "starter"]
        if self._card.epsilon is not None:
            return  # The aggregate is noisy by design.
        if self._card.has_submodels:
            if (arrays["devices"][arrays["trained"] > 0.0] < self._card.quorum).any():
                self._on_violation(
                    "hidden", f"device {host} holds a submodel of less than a quorum"
                )
            if self._card.extra_targets:
                return  # No submodel need cover all rows.
        # A device may contribute a kept snapshot, and only first and second moments can be
        # converted to the cohort's units.
        session = self._exposure.find_session(self._task, epoch)
        assert session is not None
        inputs: Sequence[Arrays] = [
            self._hosts[member].trainer.get_statistics(self._card, rows)
            for member, rows in session.rows.items()
        ]
        if self._card.may_have_groups:
            inputs = convert_to_common_units(self._card, inputs)
        else:
            names = ["rows"]
        for name in (name for name in names if name != MOMENTS):
            expected = sum(own[name] for own in inputs) / len(inputs)
            if not float(np.abs(arrays[name] - expected).max()) <= ROUNDING_TOLERANCE * (
                1.0 + float(np.abs(expected).max())
            ):
                self._on_violation(
                    "summed",
                    f"{name} in the aggregate of device {host} does not match the cohort's inputs",
                )

    def _is_grouped(self, host: int) -> bool:
        """Return True if a device knows of more participants than one cohort holds, or has not yet
        learned who they are.
        """
        node = self._hosts[host].node
        return (
            node is not None and len(self._hosts) > node._exchanges.secagg.grouping.max_cohort_size
        )

    def _check_run_over_groups(self, host: int, epoch: Epoch, arrays: Arrays) -> None:
        """Check that all devices hold the same result of a run over groups, and that it counts no
        device that did not start.
        """
        claimed = round(1.0 / float(arrays["starter"]))
        started = len(self._contributors.get(epoch, ()))
        if claimed > started:
            self._on_violation(
                "summed",
                f"device {host} uses a result of {claimed} devices, but {started} contributed",
            )
        other = next((held[epoch] for held in self._aggregates.values() if epoch in held), arrays)
        if any(not np.array_equal(other[name], arrays[name]) for name in arrays):
            self._on_violation(
                "summed", f"device {host} disagrees with another about the result of a run"
            )

    def _check_combined_aggregate(self, host: int, arrays: Arrays) -> None:
        """Check a result merged from the secure aggregates of several device groups: the row counts
        must add up and no device may count twice.
        """
        if (node := self._hosts[host].node) is None:
            return
        part, aggregates = node._tasks[self._task].statistics, self._aggregates.get(host, {})
        assert isinstance(part, SecureStatistics)
        named = [part.group_totals.epochs[group] for group in part.group_totals.in_use]
        if any(epoch not in aggregates for epoch in named):
            # The host received several aggregates at once and has not yet persisted all of them.
            return
        if self._card.carries_totals:
            self._check_carried_groups(host, arrays, [aggregates[epoch] for epoch in named])
            return
        devices = [device for epoch in named for device in self._contributors[epoch]]
        if len(set(devices)) < len(devices):
            self._on_violation("summed", f"device {host} counts others twice")
        expected = sum(
            len(self._contributors[epoch]) * aggregates[epoch]["rows"] for epoch in named
        ) / len(devices)
        if not abs(float(arrays["rows"] - expected)) <= ROUNDING_TOLERANCE * (
            1.0 + abs(float(expected))
        ):
            self._on_violation(
                "summed",
                f"device {host} uses a result that does not match its {len(named)} group aggregates",
            )

    def _check_carried_groups(self, host: int, arrays: Arrays, totals: Sequence[Arrays]) -> None:
        """Check that a result merged from carried group totals holds their rows, and no more
        devices than there are.
        """
        expected = sum(float(total["rows"] / total["starter"]) for total in totals)
        is_overfull = round(1.0 / float(arrays["starter"])) > len(self._hosts)
        if is_overfull or not abs(
            float(arrays["rows"] / arrays["starter"]) - expected
        ) <= ROUNDING_TOLERANCE * (1.0 + expected):
            self._on_violation(
                "summed",
                f"device {host} uses a result that does not match its {len(totals)} group totals",
            )

    def _check_masked(self, host: int, sum_id: bytes, state: np.ndarray[Any, Any]) -> None:
        earlier = [
            other for other in self._masked_inputs[host].values() if len(other) == len(state)
        ]
        if reveals_plaintext(state, earlier):
            self._on_violation("masked", f"device {host} sent an input that its masks do not hide")
        self._masked_inputs[host][sum_id] = state


def reveals_plaintext(
    masked_input: np.ndarray[Any, Any], earlier: Sequence[np.ndarray[Any, Any]]
) -> bool:
    """Return True if a masked input, or its sum with or difference from an earlier one, looks like
    an unmasked vector.
    """
    if _is_plaintext(masked_input):
        return True
    return any(
        _is_plaintext(masked_input - other) or _is_plaintext(masked_input + other)
        for other in earlier
    )


def _is_plaintext(state: np.ndarray[Any, Any]) -> bool:
    if not state[-CHECK_WORDS:].any():
        return True
    values = state[:-CHECK_WORDS].view(np.int64)
    return len(values) >= MIN_JUDGED_WORDS and bool((np.abs(values) < PLAINTEXT_BOUND).all())
