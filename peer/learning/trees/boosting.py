"""Federated gradient boosting that grows several trees at once from securely aggregated gradient
histograms.

Every secure sum starts one tree per output and deepens each unfinished tree by one level, so 100
trees take 100 sums instead of 800. Splits enter the margins at once, and the next level uses fresh
gradients. All decisions follow from totals by integer and element-wise arithmetic, so all devices
build the same trees.

Nothing is random. An interrupted run that is repeated on the same rows produces the same totals and
discloses nothing new.
"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass
from typing import Final, NamedTuple

import numpy as np

from protocol.cards.tasks import Task
from protocol.cards.tree_settings import TreeSettings, count_outputs
from protocol.secagg.masking import hash_arrays

from ..encoded_dataset import Rows
from ..holdout import hash_columns, mark_common_rows, mix_bits, number_copies
from ..secagg.multi_step_algorithm import Algorithm, Interrupted, sum_arrays, tolerate_dropouts
from ..stats.sufficient_statistics import Floats, split_into_blocks
from .binning import BinnedRows, Ints, bin_rows
from .features import list_features
from .forest import ROOT, Split, build_table, pack_codes
from .gradient_packing import Packing
from .histograms import Candidate, HistogramLayout, sample_features
from .objective import ONE, Objective, PooledTotals, pool_totals

VALIDATION_FRACTION: Final = 0.1

MIN_ROWS_TO_VALIDATE: Final = 200
"""Pooled rows below which early stopping is off, because a tenth of them cannot tell when to
stop.
"""

SMALL_TABLE_ROWS: Final = 500
MIN_ROUNDS: Final = 10
"""Rounds that a small table keeps regardless of its validation loss, which is noisy enough to
discard every tree by chance.
"""

COPIES_TOGETHER: Final = 16
"""Number of copies of a row that stay on one side of the validation split. More are spread, or a
frequent row could be missed entirely.
"""

MIN_PENALTY: Final = 1e-3
MAX_NEWTON_STEP: Final = 16.0
"""Bounds that keep leaf values finite where the Hessian vanishes."""


class Ensemble(NamedTuple):
    """A trained ensemble of boosted trees: the initial score per output (`base`) and an array with
    one row per tree split (`splits`).
    """

    totals: PooledTotals
    base: Floats
    splits: Floats


class _RowDraws(NamedTuple):
    """Numbers in [0, 1) that select the validation rows, and that round the gradients."""

    position: Floats
    dither: Floats


class _Leaf(NamedTuple):
    slot: int
    value: int
    rows: Ints


@dataclass(slots=True)
class _Tree:
    """A decision tree under construction. `leaves` lists the leaves that may be split next."""

    round: int
    output: int
    leaves: list[_Leaf]


def boost(
    task: Task, rows: Rows, settings: TreeSettings, start: Floats | None = None
) -> Algorithm[Ensemble]:
    """Train gradient-boosted trees on securely summed histograms. `start` (n, outputs) holds an
    existing model's raw scores, if any.
    """
    features, totals = list_features(task), (yield from pool_totals(task, rows))
    if totals.rows <= 0 or not totals.moments[0, -1]:
        return Ensemble(totals, np.zeros(count_outputs(task)), build_table([], features))
    if totals.rows < MIN_ROWS_TO_VALIDATE:
        settings = settings._replace(patience=0)
    binned = yield from bin_rows(
        rows.X,
        features,
        totals.moments,
        totals.rows,
        settings.bins,
        max(settings.min_leaf // 2, 1),
        settings.tail_bins,
    )
    objective = Objective(rows, totals, is_balanced=settings.class_weight == "balanced")
    booster = _Booster(
        binned,
        objective,
        _draw_rows(rows, settings.seed),
        totals.rows,
        settings,
        max(task.alpha, MIN_PENALTY),
    )
    if start is not None:
        booster.margins[:] = np.rint((start.T - objective.offset) / objective.scale * ONE)
    splits = (yield from booster.run()) if binned.sizes.max() > 1 else []
    return Ensemble(totals, objective.offset + objective.base / ONE, build_table(splits, features))


class _Booster:
    """One device's training loop for federated gradient boosting, with its binned rows, their
    predictions and the trees so far.
    """

    def __init__(
        self,
        binned: BinnedRows,
        objective: Objective,
        draws: _RowDraws,
        total_rows: int,
        settings: TreeSettings,
        penalty: float,
    ) -> None:
        self._binned = binned
        self._objective = objective
        self._settings = settings
        self._penalty = penalty
        self._packing = Packing(
            total_rows, is_classification=objective.classes > 0, is_weighted=objective.is_weighted
        )
        self._held_out = np.flatnonzero(
            draws.position < (VALIDATION_FRACTION if settings.patience else 0.0)
        )
        self._min_rounds = min(MIN_ROUNDS, settings.size) if total_rows < SMALL_TABLE_ROWS else 0
        self._dither = draws.dither
        self.margins = objective.base[:, None].repeat(len(draws.dither), axis=1)
        self._splits: list[Split] = []
        self._history = hashlib.sha256(
            hash_arrays({"thresholds": np.concatenate(binned.thresholds)})
        )
        """A running hash of the bins and splits, which makes a sum fail if devices have
        diverged.
        """

    def run(self) -> Algorithm[list[Split]]:
        """Run the boosting rounds, and return the tree splits made up to the round with the lowest
        validation loss.
        """
        settings, root = self._settings, _Leaf(ROOT, 0, np.arange(self.margins.shape[1]))
        trees: list[_Tree] = []
        checkpoints: list[tuple[int, int, int]] = []
        # One more sum validates the last round.
        for number in range(settings.size + bool(settings.patience)):
            if number < settings.size:
                trees = [
                    *trees,
                    *(_Tree(number, output, [root]) for output in self._objective.outputs),
                ]
            else:
                trees = []
            labels = (f"{tree.round}/{tree.output}/{number}" for tree in trees)
            layouts = [
                HistogramLayout(self._binned, sample_features(self._binned.sizes, settings, label))
                for label in labels
            ]
            progress = {"round": min(number + 1, settings.size), "rounds": settings.size}
            try:
                # Each level's histograms stand alone, so a round can go on with the devices that
                # remain.
                round_sum = sum_arrays(
                    self._compute_inputs(trees, layouts), self._history.digest(), progress
                )
                loss, *totals = yield from tolerate_dropouts(round_sum)
            except Interrupted:
                if not self._splits:
                    raise
                return self._splits
            if number <= self._min_rounds:
                checkpoints.clear()
            checkpoints.append((int(loss), number, len(self._splits)))
            if 0 < settings.patience <= number - min(checkpoints)[1]:
                break
            for tree, layout, total in zip(trees, layouts, totals, strict=True):
                candidates = layout.find_splits(
                    total, self._packing, settings.min_leaf, self._penalty
                )
                tree.leaves = [
                    leaf for candidate in candidates for leaf in self._split(tree, candidate)
                ]
            trees = [
                tree for tree in trees if tree.leaves and number - tree.round + 1 < settings.depth
            ]
        return self._splits[: min(checkpoints)[2]] if settings.patience else self._splits

    def _compute_inputs(self, trees: list[_Tree], layouts: list[HistogramLayout]) -> list[Ints]:
        """Return the local validation loss and each unfinished tree's gradient histograms, to be
        securely summed in this round.
        """
        objective, words = self._objective, {}
        gradients, hessians = objective.differentiate(self.margins)
        for output in objective.outputs:
            weights = objective.weights if objective.is_weighted else 1.0
            words[output] = self._packing.pack(
                gradients[output], hessians[output], weights, self._dither
            )
            words[output][:, self._held_out] = 0
        losses = np.rint(
            np.square(gradients[:, self._held_out]) * objective.weights[self._held_out] * ONE
        ).astype(np.int64)
        pairs = zip(trees, layouts, strict=True)
        return [
            np.array(losses.sum()),
            *(
                layout.build(words[tree.output], [leaf.rows for leaf in tree.leaves])
                for tree, layout in pairs
            ),
        ]

    def _split(self, tree: _Tree, candidate: Candidate) -> list[_Leaf]:
        """Split a tree leaf, update the predictions of its local rows, and return the new leaves
        that have enough rows to be split again.
        """
        parent = tree.leaves[candidate.node]
        g, h, counts = candidate.sums
        # Other trees correct the parent's own error in the same round, so only a root applies its
        # full Newton step.
        if parent.slot == ROOT:
            start = 0
        else:
            start = parent.value - self._compute_step(g[0] + g[1], h[0] + h[1])
        is_right = candidate.goes_right.take(
            self._binned.codes[candidate.feature].take(parent.rows)
        )
        left_value = start + self._compute_step(g[0], h[0])
        right_value = start + self._compute_step(g[1], h[1])
        left = _Leaf(2 * len(self._splits), left_value, parent.rows.compress(~is_right))
        right = _Leaf(2 * len(self._splits) + 1, right_value, parent.rows.compress(is_right))
        changes = np.where(is_right, right_value - parent.value, left_value - parent.value)
        self.margins[tree.output][parent.rows] += changes
        unit = self._objective.scale / ONE
        if self._binned.is_categorical[candidate.feature]:
            codes = pack_codes(candidate.goes_right)
        else:
            codes = 0
        rule = candidate.feature, candidate.threshold, candidate.is_missing_right, candidate.gain
        leaf_values = (left.value * unit, right.value * unit)
        split = Split(parent.slot, tree.output, *rule, *leaf_values, counts[0], counts[1], codes)
        self._splits.append(split)
        self._history.update(
            np.array([parent.slot, candidate.feature, left.value, right.value], "<i8").tobytes()
        )
        self._history.update(candidate.goes_right.tobytes())
        return [
            child
            for child, count in zip((left, right), counts, strict=True)
            if count >= 2 * self._settings.min_leaf
        ]

    def _compute_step(self, gradient: float, hessian: float) -> int:
        step = min(max(-gradient / (hessian + self._penalty), -MAX_NEWTON_STEP), MAX_NEWTON_STEP)
        return round(self._settings.learning_rate * step * ONE)


def _draw_rows(rows: Rows, seed: int) -> _RowDraws:
    """Derive each row's draws from a hash of its values, whatever the order of the rows.

    Each device chooses its validation rows alone, so releases may differ in this rule. A minimum
    number of boosting rounds would also help tables with few distinct rows, but all devices would
    have to agree on it.
    """
    blocks = zip(split_into_blocks(rows.X), split_into_blocks(rows.y), strict=True)
    values = np.concatenate([hash_columns([*X.T, y], len(y), seed) for X, y in blocks])
    copies = number_copies(values)
    hashes = mix_bits(values + copies // np.uint64(COPIES_TOGETHER))
    position = (hashes >> 32) / 2.0**32
    if copies.any():
        # A table of few distinct rows would validate on a handful of them, and keep no tree. Every
        # tenth copy of a common row is therefore held out.
        spread = (mix_bits(values) >> 32) / 2.0**32 + copies * VALIDATION_FRACTION
        position = np.where(mark_common_rows(rows), spread % 1.0, position)
    return _RowDraws(position, (hashes & 0xFFFFFF) / 2.0**24)
