"""Measure how many mechanical mutants of the JavaScript peer the conformance kit catches.

    python -m tests.conformance.mutants.measure results.jsonl --seed 2 --count 60

The tool restarts itself on a virtual LAN, which has no route out. The kit runs in three passes: the
scripted cases of the sections that comments near the change cite, the rest of their level, and all
other cases. Every result is appended to the file, and a repeated command resumes from there. A
survivor takes a full check, so this does not run in CI.
"""

import argparse
import json
import multiprocessing
import os
import re
import shutil
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass
from pathlib import Path

import chinwag
from protocol.conformance.case import Role
from protocol.conformance.cases import cases
from protocol.conformance.levels import MEMBER, find_level
from protocol.conformance.report import load_run
from protocol.conformance.runner import matches_filter
from scenarios.lan import KEEPER_ENV_VAR, Lan

from ...interop.javascript_peer import SOURCE
from .mechanical import draw_changes, list_cited_sections

# Importing the kit takes longer than most mutants need to be caught, so it is imported only once.
CONTEXT = multiprocessing.get_context("forkserver")
CONTEXT.set_forkserver_preload(
    ["chinwag", "peer.cli.conformance", "peer.cli.conformance_daemon", "protocol.conformance.cases"]
)


@dataclass(frozen=True, slots=True)
class Result:
    """The kit's verdict on a mutant. `failure` is its first complaint, or None for a survivor."""

    name: str
    failure: str | None
    n_passes: int
    seconds: int


def run_check(arguments, log):
    with log.open("wb") as file:
        os.dup2(file.fileno(), 1)
        os.dup2(file.fileno(), 2)
    sys.exit(chinwag.main(["conformance", "check", *arguments]))


def find_failure(source, selected):
    """Run cases against the peer in the folder `source`, and describe the first failure."""
    if not selected:
        return None
    report = source / "report.json"
    report.unlink(missing_ok=True)
    peer = f"node --openssl-config={source}/tickets.cnf {source}/main.js"
    arguments = ["--peer", peer, "--extensions", "--strict", "--fail-fast", "--out", str(report)]
    arguments += [f"--only={case.id}" for case in selected]
    log = source / "check.log"
    process = CONTEXT.Process(target=run_check, args=(arguments, log))
    process.start()
    process.join()
    if process.exitcode == 0:
        return None
    if not report.exists():
        return log.read_text(encoding="utf-8").strip()[-300:]
    _, outcomes = load_run(report.read_text(encoding="utf-8"))
    last = outcomes[-1]
    return f"{last.case.id} {last.behaviour.value}: {last.says[:300]}"


def split_cases(change):
    """Return the cases of each pass."""
    sections = list_cited_sections(change)
    available = [case for case in cases() if case.role is not Role.RELAYED]
    cited = [case for case in available if any(matches_filter(case, each) for each in sections)]
    likely = [case for case in cited if case.role is not Role.PARTICIPANT]
    # A file that cites no section with a level is probably used by every member.
    [(level, _)] = Counter(filter(None, map(find_level, cited))).most_common(1) or [(MEMBER, 0)]
    remaining = [case for case in available if case not in likely]
    related = [case for case in remaining if find_level(case) is level]
    return [likely, related, [case for case in remaining if case not in related]]


def judge(change, n_passes, max_passes):
    """Run the kit on a mutant that has survived `n_passes` passes."""
    began = time.monotonic()
    failure = None
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder:
        source = shutil.copytree(SOURCE, Path(folder) / "js")
        (source / change.file).write_text(change.apply(), encoding="utf-8")
        for selected in split_cases(change)[n_passes:max_passes]:
            n_passes += 1
            failure = find_failure(source, selected)
            if failure is not None:
                break
    return Result(change.name, failure, n_passes, round(time.monotonic() - began))


def read_results(path):
    """Return the latest result of each mutant, by name."""
    if not path.exists():
        return {}
    results = [Result(**json.loads(line)) for line in path.read_text("utf-8").splitlines()]
    return {result.name: result for result in results}


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("results", type=Path, help="file to which the results are appended")
    parser.add_argument("--seed", type=int, required=True)
    parser.add_argument("--count", type=int, default=60)
    parser.add_argument("--jobs", type=int, default=1, help="mutants to run at a time")
    parser.add_argument("--passes", type=int, default=3, help="stop after this many passes")
    parser.add_argument("--only", default="", help="regular expression that selects mutants")
    return parser.parse_args()


def main():
    options = parse_arguments()
    if KEEPER_ENV_VAR not in os.environ:
        with Lan(1) as lan:
            command = [sys.executable, "-m", __spec__.name, *sys.argv[1:]]
            sys.exit(lan.hosts[0].popen(command).wait())
    changes = draw_changes(options.seed, options.count)
    known = read_results(options.results)

    def measure(change):
        earlier = known.get(change.name)
        is_done = earlier is not None and (earlier.failure or earlier.n_passes >= options.passes)
        if is_done or not re.search(options.only, change.name):
            return
        result = judge(change, earlier.n_passes if earlier else 0, options.passes)
        with options.results.open("a", encoding="utf-8") as file:
            file.write(json.dumps(asdict(result), ensure_ascii=False) + "\n")
        print(f"{result.name}\n    {result.failure or 'survives'}", flush=True)

    with ThreadPoolExecutor(options.jobs) as pool:
        list(pool.map(measure, changes))
    results = read_results(options.results).values()
    n_caught = sum(result.failure is not None for result in results)
    print(f"The kit caught {n_caught} of {len(results)} mutants.")


if __name__ == "__main__":
    main()
