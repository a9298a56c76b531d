"""Tests of `round.batches`, and of the warning about whole epochs on unequal devices."""

import io
import itertools
import weakref
from types import SimpleNamespace

import numpy as np
import pytest

from benchmarks.custom.gossip_trials import TRIALS
from chinwag.custom_models.equal_steps import BatchCycle, compute_size_ratio, follows_sizes
from chinwag.custom_models.training_loop import Round
from peer.client.model_adapters import ModelError
from peer.local_api.script_instructions import Instruction


def take_rounds(loader, *steps):
    run = SimpleNamespace(cycles={})
    batches = []
    for count in steps:
        current = Round(run, Instruction())
        batches.append(list(current.batches(loader, count)))
        run.cycles = current.cycles
    return batches


def test_round_continues_where_the_last_one_stopped():
    assert take_rounds([0, 1, 2], 2, 5, 1) == [[0, 1], [2, 0, 1, 2, 0], [1]]
    assert take_rounds(itertools.count(), 2, 2) == [[0, 1], [2, 3]]


def test_loader_is_started_again_so_that_it_reshuffles():
    class Loader:
        random = np.random.default_rng(0)

        def __iter__(self):
            return iter(self.random.permutation(20).tolist())

    first, second = take_rounds(Loader(), 20, 20)
    assert first != second
    assert sorted(first) == sorted(second)


def test_no_batch_is_kept_or_read_ahead():
    references = []

    class Loader:
        def __iter__(self):
            for _ in range(3):
                references.append(weakref.ref(batch := np.zeros(1)))
                yield batch

    current = Round(SimpleNamespace(cycles={}), Instruction())
    assert sum(1 for _ in current.batches(Loader(), 7)) == len(references) == 7
    assert sum(reference() is not None for reference in references) <= 1


def test_new_progress_bar_continues_its_loader_and_counts_the_batches():
    tqdm = pytest.importorskip("tqdm").tqdm
    loader = [0, 1, 2, 3, 4]
    run = SimpleNamespace(cycles={})
    for expected in ([0, 1], [2, 3], [4, 0]):
        current = Round(run, Instruction())
        bar = tqdm(loader, file=io.StringIO())
        assert list(current.batches(bar, 2)) == expected
        assert bar.n == 2
        run.cycles = current.cycles


class SharedIteratorLoader:
    """A loader with one iterator that every loop resets, as PyTorch's with persistent workers."""

    def __init__(self, *, persistent_workers):
        self.persistent_workers = persistent_workers
        self._iterator = None

    def __len__(self):
        return 5

    def __iter__(self):
        if self._iterator is None:
            self._iterator = io.StringIO("0\n1\n2\n3\n4\n")
        self._iterator.seek(0)
        return map(int, self._iterator)


@pytest.mark.parametrize("is_recognized", [True, False])
def test_evaluated_loader_with_one_iterator_is_continued_or_reported(is_recognized):
    loader = SharedIteratorLoader(persistent_workers=is_recognized)
    cycle = BatchCycle(loader)
    taken = []
    for _ in range(2):
        assert len(list(loader)) == 5
        taken += itertools.islice(cycle, 2)
    assert taken == ([0, 1, 2, 3] if is_recognized else [0, 1, 0, 1])
    assert cycle.has_missed_batches(is_dropped=False) != is_recognized


@pytest.mark.parametrize(
    ("loader", "steps", "has_missed"),
    [
        ([0, 1, 2], 2, True),
        ([0, 1, 2], 3, False),
        ([0, 1, 2], 4, False),
        (itertools.count(), 9, True),
    ],
)
def test_dropped_loader_has_missed_batches_unless_a_pass_was_complete(loader, steps, has_missed):
    cycle = BatchCycle(loader)
    list(itertools.islice(cycle, steps))
    assert not cycle.has_missed_batches(is_dropped=False)
    assert cycle.has_missed_batches(is_dropped=True) == has_missed


def test_two_loaders_keep_their_own_places():
    current = Round(SimpleNamespace(cycles={}), Instruction())
    first = [0, 1, 2]
    second = [5, 6]
    taken = [next(current.batches(loader, 1)) for loader in (first, second, first, second)]
    assert taken == [0, 5, 1, 6]


@pytest.mark.parametrize(
    ("loader", "steps", "problem"),
    [
        ([], 1, "no batch"),
        (iter([0, 1]), 3, "exhausted"),
        ([0], 0, "positive"),
        ([0], 2.5, "positive"),
        (200, 1, "iterable"),
    ],
)
def test_unusable_source_or_count_is_refused(loader, steps, problem):
    with pytest.raises(ModelError, match=problem):
        take_rounds(loader, steps)


def list_warned(examples, seconds):
    warned = []
    for device, own in enumerate(examples):
        ratio = compute_size_ratio(own, sum(examples), len(examples))
        others = [*seconds[:device], *seconds[device + 1 :]]
        warned.append(follows_sizes(ratio, seconds[device], others))
    return warned


def test_only_times_that_follow_very_unequal_sizes_are_warned_of():
    assert list_warned([1000, 100, 100], [10.5, 1.5, 1.5]) == [True, True, True]
    assert not any(list_warned([1000, 100, 100], [10, 12, 9]))
    assert not any(list_warned([1000, 100, 100], [1, 10, 10]))
    assert not any(list_warned([250, 100, 100], [2.5, 1, 1]))
    assert not any(list_warned([0, 100, 100], [0.1, 1, 1]))


@pytest.mark.parametrize("name", TRIALS)
def test_trial_with_equal_steps_is_not_warned(name):
    trial = TRIALS[name]
    seconds = trial.world.round_s
    examples = [round(1000 * share) for share in trial.kept or [1] * len(seconds)]
    assert not any(list_warned(examples, seconds))
