"""Equal numbers of training steps on devices that hold unequal amounts of data.

An epoch's update grows with a device's examples, and is then weighted by them again, so a small
device counts by the square of its share. Under gossip, small devices also use up the rounds. The
same number of steps on every device avoids both.
"""

from __future__ import annotations

import copy
import math
from collections.abc import Iterable, Iterator, Sequence, Sized
from contextlib import suppress
from statistics import fmean
from typing import Any, Final, cast

from peer.client.model_adapters import ModelError

MIN_SIZE_RATIO: Final = 3.0
"""Ratio between a device's examples and the others' mean above which whole epochs do harm."""

TIME_EXPONENTS: Final = (0.6, 1.3)
"""Training times follow the sizes if their ratio is that of the sizes to a power in this range. A
fixed cost per round, such as a validation, lowers the power.
"""

UNEQUAL_EPOCHS_WARNING: Final = (
    "the devices hold very unequal amounts of data, and their training times follow them; if the "
    "script trains whole epochs, the model will be poor, so train the same number of steps on "
    "every device, as in `for batch in round.batches(loader, 200)`"
)

REPEATED_BATCHES_WARNING: Final = (
    "round.batches did not reach the end of a loader, which was replaced, left out of a round or "
    "restarted elsewhere; unless it shuffles, training repeats its first batches, so create it once "
    "before the loop and pass that object in every round"
)


class BatchCycle[Batch]:
    """An endless iterator over a loader, which it starts again at the end of each pass.

    Unlike `itertools.cycle`, it keeps no batches, and a loader that shuffles does so in each pass.
    """

    def __init__(self, loader: Iterable[Batch]) -> None:
        self.loader = loader
        self._source = _separate_workers(loader)
        self._batches: Iterator[Batch] = iter(())
        self._n_passes = 0
        self._position = 0
        self._longest_pass = 0

    def has_missed_batches(self, *, is_dropped: bool) -> bool:
        """Return True if a pass has been given up, and none has yet covered the whole loader.

        `is_dropped` means that the current pass will not be continued.
        """
        if not is_dropped and self._n_passes < 2:
            return False
        with suppress(TypeError):  # Not every loader has a length.
            return self._longest_pass < len(cast(Sized, self.loader))
        return self._n_passes < 2

    def __iter__(self) -> Iterator[Batch]:
        return self

    def __next__(self) -> Batch:
        batch = self._take_batch()
        self._position += 1
        self._longest_pass = max(self._longest_pass, self._position)
        return batch

    def _take_batch(self) -> Batch:
        for batch in self._batches:
            return batch
        # A Keras PyDataset shuffles in these hooks, which its iterator does not call.
        if self._n_passes and hasattr(self._source, "on_epoch_end"):
            self._source.on_epoch_end()
        if hasattr(self._source, "on_epoch_begin"):
            self._source.on_epoch_begin()
        self._batches = iter(self._source)
        self._n_passes += 1
        self._position = 0
        for batch in self._batches:
            return batch
        if self._batches is self.loader:
            raise ModelError(
                "The iterator of batches is exhausted, and cannot be started again. Pass the "
                "loader itself, a list, or an endless generator."
            )
        raise ModelError(
            "The loader yields no batch. Check that it has data that can be read repeatedly, and "
            "that drop_last does not discard its only batch."
        )


def _separate_workers[Batch](loader: Iterable[Batch]) -> Iterable[Batch]:
    """Return a loader whose passes no other loop over `loader` can disturb.

    A PyTorch loader with persistent workers has a single iterator, which every loop resets. A copy
    shares the dataset and the sampler, and starts its own workers.
    """
    if not getattr(loader, "__dict__", {}).get("persistent_workers"):
        return loader
    separate = copy.copy(loader)
    vars(separate)["_iterator"] = None
    return separate


def is_progress_bar(loader: object) -> bool:
    """Return True if `loader` is a tqdm progress bar around an iterable."""
    package = type(loader).__module__.partition(".")[0]
    return package == "tqdm" and getattr(loader, "iterable", None) is not None


def advance_progress_bar[Batch](bar: Any, batches: Iterator[Batch]) -> Iterator[Batch]:
    """Yield `batches`, and count each one on the tqdm progress bar `bar`."""
    for batch in batches:
        yield batch
        bar.update()


def compute_size_ratio(own_examples: int, all_examples: int, n_devices: int) -> float:
    """Return the ratio of a device's examples to the others' mean, or 1 if that is unknown."""
    if n_devices < 2 or not 0 < own_examples < all_examples:
        return 1.0
    return own_examples * (n_devices - 1) / (all_examples - own_examples)


def is_very_unequal(size_ratio: float) -> bool:
    return max(size_ratio, 1.0 / size_ratio) > MIN_SIZE_RATIO


def follows_sizes(size_ratio: float, own_s: float, others_s: Sequence[float]) -> bool:
    """Return True if very unequal devices need about the time that whole epochs would take."""
    if not is_very_unequal(size_ratio) or not others_s:
        return False
    exponent = math.log(own_s / fmean(others_s)) / math.log(size_ratio)
    low, high = TIME_EXPONENTS
    return low <= exponent <= high
