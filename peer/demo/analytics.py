"""`chinwag demo --analytics`: a study among local daemons that each hold part of a diabetes
cohort.
"""

from __future__ import annotations

import csv
import shlex
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Final

import click

from ..analytics.queries.request_schemas import QuestionRequest
from ..analytics.study_api_client import StudyClient
from ..cli.studies.display import format_terms, print_answer
from ..cli.system.open_web_page import has_display, open_browser
from ..client import routes
from ..client.responses import view_response
from ..local_api.api_client import Control
from ..terminal.output import CommandOutput
from ..text.errors import ControlError, Exit
from .peer_processes import NAMES, READY_TIMEOUT_S, DemoNetwork

COLUMNS: Final = {"age": "age", "sex": "sex", "bmi": "bmi", "bp": "bp", "glucose": "s6"}
"""The demo's column names and their names in scikit-learn's copy of the data (Efron, Hastie,
Johnstone and Tibshirani 2004).
"""

QUESTIONS: Final = (
    QuestionRequest(kind="describe", by=["sex"]),
    QuestionRequest(kind="histogram", columns=["bmi"], bins=16),
    QuestionRequest(kind="crosstab", columns=["cut(age,30,50,70)", "cut(bmi,25,30)"]),
    QuestionRequest(kind="glm", formula="progression ~ age + bmi + bp + glucose"),
)


def run_study_demo(
    out: CommandOutput, count: int, seconds: float | None, *, is_kept: bool, no_browser: bool
) -> None:
    if count < 3:
        raise click.UsageError("A study needs at least 3 peers.")
    with DemoNetwork(list(NAMES[:count]), [[]] * count, "", is_kept) as network:
        with out.busy(f"starting {count} peers that share 442 diabetes patients, split by age …"):
            network.create_homes()
            for peer in network.peers:
                peer.start()
            _write_sites(sources := [network.folder / f"{peer.name}.csv" for peer in network.peers])
            controls = [peer.control(time.monotonic() + READY_TIMEOUT_S) for peer in network.peers]
            client = start_study(
                controls,
                sources,
                {"name": "diabetes", "about": "disease progression after one year"},
            )
        out.print_info(*format_terms(out, routes.STUDY.call(client.control, client.reference)))
        for question in QUESTIONS:
            out.print_info("")
            answered = client.wait(client.submit(question), READY_TIMEOUT_S)
            print_answer(out, view_response(answered))
        if out.is_terminal or seconds:
            page = routes.NEW_PAGE_LINK.call(controls[0])
            link = f"{page.url}/studies/{client.reference}"
            is_shown = not no_browser and not out.is_json and has_display() and open_browser(link)
            out.note(
                "\nAsk your own questions "
                + ("in your browser," if is_shown else f"at {link}")
                + " or in another terminal:"
            )
            out.note(
                shlex.join(
                    [
                        "chinwag",
                        "--home",
                        str(network.peers[0].home),
                        "ask",
                        "ttest",
                        "bp",
                        "--by",
                        "sex",
                    ]
                )
            )
            time.sleep(seconds) if seconds else click.pause("Press any key to end the demo.")
    if is_kept:
        out.note(f"kept: {network.folder}")
    out.next("chinwag study new NAME --data FILE", "to run a study in your own network")


def start_study(
    controls: Sequence[Control], sources: Sequence[Path], terms: Mapping[str, Any]
) -> StudyClient:
    """Create the demo's federated analytics study on the first peer, make all peers join it, and
    start it.
    """
    study = routes.NEW_STUDY.call(controls[0], body={"terms": terms, "source": str(sources[0])}).id

    def accept(control: Control, source: Path) -> None:
        _wait_until(
            lambda: any(known.id == study for known in routes.STUDIES.call(control).studies)
        )
        routes.ACCEPT_STUDY.call(control, study, body={"source": str(source)})

    with ThreadPoolExecutor(len(controls)) as pool:
        list(pool.map(accept, controls, sources))
    client = StudyClient(controls[0], study)
    _wait_until(
        lambda: (
            sum(
                device.decision == "accepted"
                for device in routes.STUDY.call(client.control, client.reference).devices
            )
            == len(controls)
        )
    )
    client.wait(client.post("/start"), 2 * READY_TIMEOUT_S)
    return client


def _wait_until(condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + READY_TIMEOUT_S
    while not condition():
        if time.monotonic() > deadline:
            raise ControlError(
                "The peers on this computer did not find each other.",
                "chinwag doctor",
                Exit.TIMEOUT,
            )
        time.sleep(0.1)


def _write_sites(paths: Sequence[Path]) -> None:
    from sklearn.datasets import load_diabetes

    dataset = load_diabetes(scaled=False)
    features = dataset.data[:, [dataset.feature_names.index(name) for name in COLUMNS.values()]]
    rows = sorted(
        [*values, target]
        for values, target in zip(features.tolist(), dataset.target.tolist(), strict=True)
    )
    for index, path in enumerate(paths):
        with path.open("w", newline="", encoding="utf-8") as file:
            own = rows[index * len(rows) // len(paths) : (index + 1) * len(rows) // len(paths)]
            csv.writer(file).writerows([[*COLUMNS, "progression"], *own])
