"""Play seeded sequences of three events on every kind of task, through the production reader.

    python -m tests.soak.statements.sequences FIRST_SEED LAST_SEED [KIND_PATTERN [EVENT ...]]

A seed draws the events for each kind, and whether a device sleeps or the task has ended before
them. Named events replace that draw. `histories.py` has the events and the properties.
"""

import re
import shutil
import sys
import time
from multiprocessing import get_context
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

from .checker import Checker
from .files import FileBackedNetwork
from .histories import EVENTS, play
from .kinds import KINDS

SETTINGS = ((), ("sleep",), ("sleep",), ("close",), ("sleep", "close"))
N_EVENTS = 3


def draw_events(kind, seed):
    random = Random(f"{kind} {seed}")
    return [*random.choice(SETTINGS), *random.choices(list(EVENTS), k=N_EVENTS)]


def converge(kind, folder):
    """Return a network whose first training is over."""
    network = FileBackedNetwork(KINDS[kind], 0, folder)
    Checker(network).watch()
    return network


def report(network, kind, seed, names):
    began = time.process_time()
    title = f"{kind} {seed} {' '.join(names)}:"
    try:
        play(network, names, Random(seed))
    except AssertionError as error:
        sys.exit(f"{title} FAULT {error}")
    print(title, f"ok in {time.process_time() - began:.0f} s", flush=True)


def count_failures(kind, seeds, names, folder):
    """Play each sequence on its own copy of a converged network and of its files."""
    homes = folder / "homes"
    homes.mkdir()
    network = converge(kind, homes)
    original = shutil.copytree(homes, folder / "original")
    n_failed = 0
    for seed in seeds:
        arguments = (network, kind, seed, names or draw_events(kind, seed))
        process = get_context("fork").Process(target=report, args=arguments)
        process.start()
        process.join()
        n_failed += process.exitcode != 0
        shutil.rmtree(homes)
        shutil.copytree(original, homes)
    return n_failed


def main(first, last, kinds=".*", *names):
    seeds = range(int(first), int(last) + 1)
    n_failed = n_played = 0
    for kind in filter(re.compile(kinds).fullmatch, KINDS):
        with TemporaryDirectory() as folder:
            n_failed += count_failures(kind, seeds, names, Path(folder))
        n_played += len(seeds)
    print(f"{n_played - n_failed} passed, {n_failed} failed")
    return bool(n_failed)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
