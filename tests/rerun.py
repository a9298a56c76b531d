"""Run pytest, and run the files with failures once more: `python -m tests.rerun PYTEST_ARGUMENTS`.

`make test LONG=1` runs several suites at once, so a real daemon occasionally misses a deadline. The first failure is still printed in
full, and the files that needed a second attempt are named. Whole files are repeated, because their tests can share daemons.
"""

import argparse
import json
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

MAX_FILES = 3
"""Failures in more files than this are not attributed to the machine's load."""

PYTEST = (sys.executable, "-m", "pytest")


def list_failed_files(cache):
    record = Path(cache, "v", "cache", "lastfailed")
    if not record.exists():
        return []
    tests = json.loads(record.read_text(encoding="utf-8"))
    return sorted({test.partition("::")[0] for test in tests})


def main(arguments):
    with tempfile.TemporaryDirectory() as cache:
        first = subprocess.run([*PYTEST, "-o", f"cache_dir={cache}", *arguments], check=False)
        files = list_failed_files(cache)
    if first.returncode != pytest.ExitCode.TESTS_FAILED or not 1 <= len(files) <= MAX_FILES:
        return first.returncode
    parser = argparse.ArgumentParser(add_help=False)
    parser.add_argument("-m", dest="markers", default="")
    options, _ = parser.parse_known_args(arguments)
    print("Running once more:", *files, flush=True)
    second = subprocess.run([*PYTEST, "-q", "-m", options.markers, *files], check=False)
    if second.returncode == pytest.ExitCode.OK:
        print("INTERMITTENT: these files passed only at the second attempt:", *files)
    return second.returncode


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
