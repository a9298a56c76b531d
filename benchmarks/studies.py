"""Studies on real daemons: the time to an answer, an afternoon of questions beside a task, and
recovery from a kill.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import combinations
from pathlib import Path
from typing import Any

import numpy as np

from peer.analytics.queries.request_schemas import QuestionRequest
from peer.analytics.study_api_client import StudyClient
from peer.cli.root_command import run
from peer.demo.analytics import start_study
from peer.demo.peer_processes import NAMES, DemoNetwork
from peer.local_api.api_client import Control

from .table import Row

TIMEOUT_S = 120.0
MODEL = "death ~ age * sex + log(lab)"


@contextmanager
def start_sites(
    count: int, rows: int, site_effect: float = 0.0
) -> Iterator[tuple[DemoNetwork, list[Control], list[Path]]]:
    """Start daemons on loopback and write a synthetic table for each. `site_effect` is the step in
    log odds from one site to the next.
    """
    with DemoNetwork(list(NAMES[:count]), [[]] * count, "", False) as network:
        network.create_homes()
        sources = [network.folder / f"{peer.name}.csv" for peer in network.peers]
        for seed, (peer, source) in enumerate(zip(network.peers, sources, strict=True)):
            peer.start()
            rng = np.random.default_rng(seed)
            age = rng.integers(18, 90, rows) + seed
            (sex, ward, score) = rng.integers(0, [[2], [10], [10]], (3, rows))
            log_odds = (age - 70) / 20 + site_effect * seed
            table = np.column_stack(
                [
                    age,
                    sex,
                    ward,
                    score,
                    rng.lognormal(size=rows),
                    rng.logistic(size=rows) < log_odds,
                ]
            )
            np.savetxt(
                source,
                table,
                "%d,%d,%d,%d,%.4f,%d",
                header="age,sex,ward,score,lab,death",
                comments="",
            )
        yield (
            network,
            [peer.control(time.monotonic() + TIMEOUT_S) for peer in network.peers],
            sources,
        )


def time_question(client: StudyClient, **fields: Any) -> float:
    started = time.monotonic()
    client.wait(client.submit(QuestionRequest(**fields)), TIMEOUT_S)
    return time.monotonic() - started


def measure_latency() -> list[Row]:
    questions: list[tuple[str, dict[str, Any], int]] = [
        ("100-cell crosstab", {"kind": "crosstab", "columns": ["ward", "score"]}, 3),
        ("Table 1", {"kind": "describe", "by": ["sex"]}, 10),
        ("logistic GLM", {"kind": "glm", "formula": MODEL, "family": "binomial"}, 10),
    ]
    with start_sites(8, 100_000) as (_, controls, sources):
        started = time.monotonic()
        client = start_study(controls, sources, {"name": "large"})
        rows = [
            Row("8 × 100,000 rows: create, accept and start", f"{time.monotonic() - started:.1f} s")
        ]
        return rows + [
            Row(name, f"{time_question(client, **fields):.1f} s", f"{goal} s")
            for name, fields, goal in questions
        ]


def measure_models() -> list[Row]:
    """Time a propensity-weighted Cox model, a logistic mixed model and a regression by site."""
    questions: list[tuple[str, dict[str, Any], str]] = [
        (
            "propensity score",
            {"kind": "define", "name": "ps", "formula": "propensity(sex ~ age + score + log(lab))"},
            "",
        ),
        (
            "weighted Cox model",
            {
                "kind": "cox",
                "columns": ["lab", "death"],
                "formula": "sex + age",
                "weights": "ipw(ps)",
            },
            "15 s",
        ),
        (
            "logistic mixed model",
            {"kind": "glm", "formula": f"{MODEL} + (1 | site)", "family": "binomial"},
            "15 s",
        ),
        (
            "logistic model by site",
            {"kind": "glm", "formula": MODEL, "family": "binomial", "by": ["site"]},
            "",
        ),
    ]
    with start_sites(8, 100_000, site_effect=0.1) as (_, controls, sources):
        client = start_study(controls, sources, {"name": "models", "updates": "per-site"})
        return [
            Row(f"8 × 100,000 rows: {name}", f"{time_question(client, **fields):.1f} s", goal)
            for name, fields, goal in questions
        ]


def measure_afternoon() -> list[Row]:
    pairs = combinations(["sex", "death", "cut(score,5)", "cut(ward,5)", "cut(lab,1)"], 2)
    kinds: list[dict[str, Any]] = [
        {"kind": kind, "columns": list(pair)} for pair in pairs for kind in ("count", "crosstab")
    ]
    kinds += [{"kind": "mean", "columns": [name]} for name in ("age", "lab", "score", "death")]
    kinds += [{"kind": "glm", "formula": MODEL, "family": "binomial"}]
    with start_sites(5, 2000) as (network, controls, sources):
        _train_task(network, controls, sources)
        client = start_study(controls, sources, {"name": "afternoon"})
        entry = client.submit(QuestionRequest(kind="describe"))
        network.peers[2].kill()
        network.peers[2].start()
        network.peers[2].control(time.monotonic() + TIMEOUT_S)
        restarted = time.monotonic()
        assert client.wait(entry, TIMEOUT_S)["answer"]["rows"] == 10_000
        recovery, times = time.monotonic() - restarted, []
        print(f"recovered in {recovery:.1f} s", file=sys.stderr)
        for age in range(20, 80, 5):
            times += [time_question(client, **fields, where=[f"age >= {age}"]) for fields in kinds]
            print(f"{len(times)} answers in {sum(times):.0f} s", file=sys.stderr)
    return [
        Row(
            "5 × 2,000 rows beside a task, one consent each",
            f"{len(times)} answers, median {np.median(times):.2f} s",
            "300 answers",
        ),
        Row("Table 1 after a killed device has restarted", f"{recovery:.1f} s", "10 s"),
    ]


def _is_connected(controls: list[Control], index: int) -> bool:
    """Return whether the author sees every device, or another device has received the task."""
    if index:
        return bool(controls[index].get("/tasks")["tasks"])
    return len(controls[0].get("/peers")["peers"]) == len(controls) - 1


def _train_task(network: DemoNetwork, controls: list[Control], sources: list[Path]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    for index, (peer, source) in enumerate(zip(network.peers, sources, strict=True)):
        while not _is_connected(controls, index):
            assert time.monotonic() < deadline
            time.sleep(0.1)
        if index:
            verb = ["accept", "risk"]
        else:
            verb = ["new", "risk", "--target", "death", "--min-peers", str(len(controls))]
        assert (
            run(
                ["--home", str(peer.home), "--quiet", "task", *verb, "--data", str(source), "--yes"]
            )
            == 0
        )
    while len(controls[0].get("/status")["tasks"][0]["contributors"]) < len(controls):
        assert time.monotonic() < deadline
        time.sleep(0.1)
