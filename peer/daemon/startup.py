"""Interpreter settings that shorten the imports at the start of a process."""

from __future__ import annotations

import gc
import os
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

BLAS_THREADS_VARIABLE: Final = "OPENBLAS_NUM_THREADS"


@contextmanager
def permanent_imports() -> Iterator[None]:
    """Exempt the modules that the block imports from garbage collection.

    They live as long as the process. Scanning them takes a tenth of the import time, and 20 ms in
    every later full collection, including those at exit.
    """
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.enable()


@contextmanager
def single_blas_thread() -> Iterator[None]:
    """Load NumPy without a BLAS thread pool if the block imports it, unless the owner has chosen a
    number of threads.

    Each thread of the pool spins for 40 ms after it starts, and the daemon leaves linear algebra to
    the trainer. OpenBLAS reads the variable once, so it is removed afterwards and child processes
    do not inherit it.
    """
    if BLAS_THREADS_VARIABLE in os.environ:
        yield
        return
    os.environ[BLAS_THREADS_VARIABLE] = "1"
    try:
        yield
    finally:
        del os.environ[BLAS_THREADS_VARIABLE]
