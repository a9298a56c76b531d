"""Play histories of consent: `python -m tests.soak.consent FIRST_SEED [CPU_SECONDS]`."""

import itertools
import sys
import tempfile
import time
import traceback
from pathlib import Path

from .histories import play_history


def main(first_seed, cpu_s=0):
    """Play consecutive seeds, at least one, for some CPU time. Return the number of failures."""
    n_failures = 0
    for seed in itertools.count(first_seed):
        with tempfile.TemporaryDirectory() as folder:
            try:
                play_history(Path(folder), seed)
            except Exception:
                traceback.print_exc()
                n_failures += 1
        print(f"seed {seed}: {n_failures} failed in {time.process_time():.0f} CPU s", flush=True)
        if time.process_time() >= cpu_s:
            return n_failures


if __name__ == "__main__":
    sys.exit(bool(main(*map(int, sys.argv[1:]))))
