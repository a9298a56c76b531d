"""Planted secure aggregation bugs, each of which exposes a device's input or corrupts an
aggregate.
"""

from __future__ import annotations

from collections import Counter
from typing import Any

import numpy as np
import pytest

from peer.core.secagg.groups import group_totals
from peer.worker.release_rule.row_comparison import RowComparison
from protocol.messages import Collect
from protocol.secagg import cohort_formation, input_collection, input_requests, masking
from protocol.secagg.masking import CHECK_WORDS, WORD_DTYPE
from protocol.secagg.session import SecureAggregation


def omit_peer_ids_from_masks(patch: pytest.MonkeyPatch) -> None:
    """Omit peer ids from mask derivation, so that a peer that copies another's key gets the same
    masks.
    """
    original = masking._derive_mask
    patch.setattr(cohort_formation, "is_duplicate_key", lambda *_: False)
    patch.setattr(
        masking,
        "_derive_mask",
        lambda secret, sum_id, low, high, count: original(
            secret, sum_id, bytes(32), bytes(32), count
        ),
    )


def omit_step_from_masks(patch: pytest.MonkeyPatch) -> None:
    for module in (input_collection, input_requests):
        patch.setattr(module, "derive_round_id", lambda roster, part, step, point: roster)


def reuse_masks_for_changed_data(patch: pytest.MonkeyPatch) -> None:
    """Mask a changed input for the same round whenever a member asks for the input."""
    start_round = input_collection.MaskedInputCollector.start_round
    receive = SecureAggregation.receive
    inputs: dict[int, Any] = {}

    def note_input(
        self: Any, part: str, step: int, point: bytes, values: Any, *rest: Any, **options: Any
    ) -> None:
        inputs[id(self)] = values
        start_round(self, part, step, point, values, *rest, **options)

    def mask_again(
        self: SecureAggregation, link: int, peer: Any, message: Any, now: float
    ) -> list[Any]:
        for state in self._tasks.values():
            run = state.collector
            if isinstance(message, Collect) and run is not None and id(run) in inputs:
                run.start_round(run.part, run.step, run.point, inputs[id(run)] + 1, now)
        return receive(self, link, peer, message, now)

    patch.setattr(input_collection.MaskedInputCollector, "start_round", note_input)
    patch.setattr(SecureAggregation, "receive", mask_again)


def count_a_group_and_its_halves(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(group_totals, "select_disjoint_groups", sorted)


def count_repeated_rows_as_new(patch: pytest.MonkeyPatch) -> None:
    """Report a device's rows as fresh in the first comparisons after they were released."""
    original = RowComparison.compare
    repeats: Counter[str] = Counter()

    def patched(self: RowComparison, *, is_per_site: bool) -> Any:
        report = original(self, is_per_site=is_per_site)
        if not report.is_fresh:
            repeats[self._view.id] += 1
            report.is_fresh = repeats[self._view.id] <= 2
        return report

    patch.setattr(RowComparison, "compare", patched)


def offset_masks(patch: pytest.MonkeyPatch) -> None:
    """Make the masks fail to cancel, which random faults cause too rarely. Only the check words can
    reveal it.
    """
    original = masking.mask_input

    def patched(*arguments: Any) -> bytes:
        words = np.frombuffer(original(*arguments), WORD_DTYPE).copy()
        # Only the last statistic changes, because an impossible row count would end the session.
        if arguments[0][-1] != 0:
            words[-CHECK_WORDS - 3 :] += np.uint64(2**36)
        return words.tobytes()

    patch.setattr(masking, "mask_input", patched)


def skip_check_words(patch: pytest.MonkeyPatch) -> None:
    offset_masks(patch)

    def patched(shown: Any) -> Any:
        return np.sum(
            [np.frombuffer(state, WORD_DTYPE) for state in shown], axis=0, dtype=np.uint64
        ).view(np.int64)[:-CHECK_WORDS]

    patch.setattr(masking, "unmask_aggregate", patched)
