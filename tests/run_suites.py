"""Run make targets one after the other and print the time of each:
`python -m tests.run_suites TARGET ...`.

"a,b+c,d" runs a and then b, beside c and then d. Combine only suites that leave a core idle or
have a low priority, because real daemons miss their deadlines on a busy machine. The output of a
and b appears at once, and that of c and d at the end. A failure does not stop the later suites.
"""

import os
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor


def run_suite(target, output=None):
    """Run one target, and return whether it passed together with its line of the summary."""
    print(f"\n== make {target}", file=output, flush=True)
    started = time.monotonic()
    process = subprocess.run(
        [os.environ.get("MAKE", "make"), target], stdout=output, stderr=output, check=False
    )
    seconds = time.monotonic() - started
    has_passed = process.returncode == 0
    outcome = "ok" if has_passed else "FAILED"
    return has_passed, f"{target:12} {seconds:5.0f} s  {outcome}"


def run_sequence(targets, output=None):
    return [run_suite(target, output) for target in targets.split(",")]


def run_pair(first, second):
    """Run two sequences at once, and print the output of the second after that of the first."""
    with tempfile.TemporaryFile("a+", errors="replace") as output, ThreadPoolExecutor() as pool:
        background = pool.submit(run_sequence, second, output)
        results = run_sequence(first) + background.result()
        output.seek(0)
        print(output.read(), end="", flush=True)
    return results


def main(targets):
    started = time.monotonic()
    results = []
    for target in targets:
        if "+" in target:
            results += run_pair(*target.split("+"))
        else:
            results.append(run_suite(target))
    print("\n== Time of each suite")
    for _, line in results:
        print(line)
    print(f"{'all':12} {time.monotonic() - started:5.0f} s")
    if all(has_passed for has_passed, _ in results):
        return 0
    return 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
