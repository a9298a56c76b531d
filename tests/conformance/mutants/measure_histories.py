"""Measure how many of the listed mutants the generated histories catch without any scripted case.

    python -m tests.conformance.mutants.measure_histories results.jsonl --count 60

A mutant meets the default history of each level that has a case of its clauses. Mutants of
extensions have no level and are left out. The others are shuffled with a fixed seed, so the first
`--count` are an unbiased sample. The tool restarts itself on a virtual LAN, which has no route out.
Every result is appended to the file, and a repeated command resumes from there.
"""

import argparse
import json
import os
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict
from pathlib import Path
from random import Random

from protocol.conformance.case import PROFILES, Role
from protocol.conformance.cases import cases
from protocol.conformance.fixtures import Kit
from protocol.conformance.levels import LEVELS, find_level
from protocol.conformance.runner import run, select_cases
from protocol.conformance.transports import TcpConnector
from protocol.conformance.verdicts import Behaviour
from scenarios.lan import KEEPER_ENV_VAR, Lan

from ..target import make_target_home
from .javascript import JAVASCRIPT_MUTANTS
from .javascript_mistakes import JAVASCRIPT_MISTAKES
from .measure import Result, read_results
from .table import MUTANTS
from .test_javascript_mutants import run_cases
from .test_mutants import build_mutated_tree, start_daemon


def list_histories(mutant):
    """Return the histories of a mutant's levels, the lowest first."""
    related = select_cases(cases(), PROFILES, Role(mutant.role), mutant.clauses)
    levels = {find_level(case) for case in related}
    histories = {find_level(case): case for case in cases() if case.profile == "history"}
    return [histories[level] for level in LEVELS if level in levels & histories.keys()]


def play(mutant, history, folder):
    """Return the outcome of one history against a mutant of either implementation."""
    if mutant not in MUTANTS:
        [outcome] = run_cases(mutant, [history], folder)
        return outcome
    kit = Kit(int(time.time()), os.urandom(16))
    for name, content in kit.files().items():
        (folder / name).write_bytes(content)
    tree = build_mutated_tree(mutant, folder / "tree")
    home = make_target_home(folder, folder / "home")
    with start_daemon(mutant, home, tree, may_fork=True) as daemon:
        kit.owner = daemon.owner
        connector = TcpConnector("127.0.0.1", daemon.port)
        [outcome] = run([history], kit, connector, timeout_s=10.0, is_strict=True)
    return outcome


def judge(mutant):
    """Play histories until one fails. An error or an inconclusive result is no catch."""
    began = time.monotonic()
    failure = None
    n_played = 0
    # In a history the target only listens, so a mutant of another role is counted as missed.
    for history in list_histories(mutant) if mutant.role == "listener" else []:
        with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder:
            outcome = play(mutant, history, Path(folder))
        n_played += 1
        complaint = outcome.says.partition("\n")[0]
        if outcome.behaviour is Behaviour.FAILED:
            failure = complaint
            break
        if not outcome.is_passed:
            print(f"{mutant.name}: {outcome.behaviour.value}: {complaint}", flush=True)
    return Result(mutant.name, failure, n_played, round(time.monotonic() - began))


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("results", type=Path, help="file to which the results are appended")
    parser.add_argument("--count", type=int, help="size of the sample (default: all)")
    parser.add_argument("--jobs", type=int, default=1, help="mutants to run at a time")
    options = parser.parse_args()
    if KEEPER_ENV_VAR not in os.environ:
        with Lan(1) as lan:
            command = [sys.executable, "-m", __spec__.name, *sys.argv[1:]]
            sys.exit(lan.hosts[0].popen(command).wait())
    mutants = list(filter(list_histories, [*MUTANTS, *JAVASCRIPT_MUTANTS, *JAVASCRIPT_MISTAKES]))
    assert len({mutant.name for mutant in mutants}) == len(mutants)
    Random(0).shuffle(mutants)
    sample = mutants[: options.count]
    known = read_results(options.results)

    def measure(mutant):
        result = judge(mutant)
        with options.results.open("a", encoding="utf-8") as file:
            file.write(json.dumps(asdict(result), ensure_ascii=False) + "\n")

    with ThreadPoolExecutor(options.jobs) as pool:
        list(pool.map(measure, [mutant for mutant in sample if mutant.name not in known]))
    results = read_results(options.results)
    for level in LEVELS:
        members = [each for each in sample if find_level(list_histories(each)[0]) is level]
        missed = [each.name for each in members if results[each.name].failure is None]
        print(f"{level.name}: {len(missed)} of {len(members)} missed: {', '.join(missed)}")
    n_caught = sum(results[mutant.name].failure is not None for mutant in sample)
    print(f"The histories caught {n_caught} of {len(sample)} mutants, drawn from {len(mutants)}.")


if __name__ == "__main__":
    main()
