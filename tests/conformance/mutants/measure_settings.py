"""Measure how many mutants that ignore a setting the conformance kit catches.

    python -m tests.conformance.mutants.measure_settings results.jsonl

The tool restarts itself on a virtual LAN, which has no route out. Every result is appended to the
file, and a repeated command runs only the mutants that have survived so far. A run takes up to an
hour, so it is not part of CI.
"""

import argparse
import json
import os
import re
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import asdict, replace
from pathlib import Path

from protocol.conformance.case import Role
from protocol.conformance.cases import cases
from protocol.conformance.levels import find_level
from protocol.conformance.runner import select_cases
from protocol.conformance.verdicts import Behaviour
from scenarios.lan import KEEPER_ENV_VAR, Lan

from .ignored_settings import SETTINGS, generate_mutant
from .measure import Result, read_results
from .test_javascript_mutants import SCRIPTED, run_cases


def select_related(mutant):
    """Return the scripted cases of a mutant's clauses, and the other cases that it names by id."""
    scripted = select_cases(cases(), SCRIPTED, Role.LISTENER, mutant.clauses)
    # The JavaScript peer lacks the features that belong to no level, but forwards their cards.
    required = [case for case in scripted if find_level(case) or case.profile == "records"]
    named = [case for case in cases() if case.id in mutant.clauses and case not in required]
    return required + named


def iter_outcomes(mutant, selected):
    with (
        tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder,
        closing(run_cases(mutant, selected, Path(folder))) as outcomes,
    ):
        yield from outcomes


def prevents_level(outcome):
    """Return True if a case has failed, or if a level requires it and the mutant declines it."""
    is_declined = outcome.behaviour is Behaviour.UNIMPLEMENTED and find_level(outcome.case)
    return bool(is_declined) or outcome.behaviour is Behaviour.FAILED


def is_confirmed(mutant, case):
    """Return True if the unchanged peer passes a case, and the mutant times out in it again."""
    [control] = iter_outcomes(replace(mutant, new=mutant.old), [case])
    [repeated] = iter_outcomes(mutant, [case])
    return control.is_passed and repeated.behaviour in (Behaviour.FAILED, Behaviour.INCONCLUSIVE)


def judge(setting):
    """Run a setting's mutant until it fails a case. An overload alone does not catch it."""
    began = time.monotonic()
    mutant = generate_mutant(setting)
    failure = None
    with closing(iter_outcomes(mutant, select_related(mutant))) as outcomes:
        for outcome in outcomes:
            summary = f"{outcome.case.id} {outcome.behaviour.value}: {outcome.says[:300]}"
            is_suspected = outcome.behaviour is Behaviour.INCONCLUSIVE
            if prevents_level(outcome) or (is_suspected and is_confirmed(mutant, outcome.case)):
                failure = summary
                break
            if is_suspected or outcome.behaviour is Behaviour.ERROR:
                print(f"{setting.name}: undecided by {summary}", flush=True)
    return Result(setting.name, failure, 1, round(time.monotonic() - began))


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("results", type=Path, help="file to which the results are appended")
    parser.add_argument("--jobs", type=int, default=1, help="mutants to run at a time")
    parser.add_argument("--only", default="", help="regular expression that selects mutants")
    return parser.parse_args()


def main():
    options = parse_arguments()
    if KEEPER_ENV_VAR not in os.environ:
        with Lan(1) as lan:
            command = [sys.executable, "-m", __spec__.name, *sys.argv[1:]]
            sys.exit(lan.hosts[0].popen(command).wait())
    caught = {name for name, result in read_results(options.results).items() if result.failure}
    chosen = [each for each in SETTINGS if re.search(options.only, each.name)]

    def measure(setting):
        result = judge(setting)
        with options.results.open("a", encoding="utf-8") as file:
            file.write(json.dumps(asdict(result), ensure_ascii=False) + "\n")
        print(f"{result.name}\n    {result.failure or setting.excuse or 'survives'}", flush=True)

    with ThreadPoolExecutor(options.jobs) as pool:
        list(pool.map(measure, [each for each in chosen if each.name not in caught]))
    results = read_results(options.results).values()
    n_caught = sum(result.failure is not None for result in results)
    print(f"The kit caught {n_caught} of {len(results)} mutants.")


if __name__ == "__main__":
    main()
