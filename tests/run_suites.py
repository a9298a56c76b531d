"""Run make targets one after the other and print the time of each: `python -m tests.run_suites TARGET ...`.

No two suites overlap, because real daemons miss their deadlines on a busy machine. A failure does not stop the later suites.
"""

import os
import subprocess
import sys
import time


def run_suite(target):
    """Run one target, and return whether it passed together with its line of the summary."""
    print(f"\n== make {target}", flush=True)
    started = time.monotonic()
    process = subprocess.run([os.environ.get("MAKE", "make"), target], check=False)
    seconds = time.monotonic() - started
    has_passed = process.returncode == 0
    outcome = "ok" if has_passed else "FAILED"
    return has_passed, f"{target:12} {seconds:5.0f} s  {outcome}"


def main(targets):
    started = time.monotonic()
    results = [run_suite(target) for target in targets]
    print("\n== Time of each suite")
    for _, line in results:
        print(line)
    print(f"{'all':12} {time.monotonic() - started:5.0f} s")
    if all(has_passed for has_passed, _ in results):
        return 0
    return 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
