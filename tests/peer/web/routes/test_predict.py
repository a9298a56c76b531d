"""Tests of the prediction endpoints on a device that has seen only four of ten digits."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import msgspec
import numpy as np
import pytest

from peer.core.events import TaskId
from peer.core.jobs import JobResult
from peer.core.model_jobs import ModelQuery, Serving, UseModel
from peer.demo import peer_processes
from peer.demo.digits import COLUMNS, TARGET, write_partitions
from peer.local_api.api_client import Control
from peer.schemas.requests import NewTask, parse_body
from peer.text.errors import Exit
from peer.worker.jobs import JobRunner
from protocol.membership.identity import key_from_seed
from protocol.signed_envelopes import card_id, sign_card

from ...worker.job_builders import build_open_job
from ..test_api import Stub, expect_error, run_with_stub

UNLEARNED = "cd" * 32
NAMES = ["ada", "bob", "cleo"]


class TrainedStub(Stub):
    """A stub daemon with ada's local data and a model averaged over all three devices."""

    def __init__(self, home: Path) -> None:
        super().__init__(home)
        write_partitions(home, NAMES)
        self.task = parse_body(
            NewTask, msgspec.json.encode(peer_processes.build_task_card("lda"))
        ).build_card(bytes(32), bytes(32), 0)
        self.card = sign_card("task", self.task.encode(), key_from_seed(bytes(32)))
        self.trainer = JobRunner()
        found = [self._opened(name) for name in reversed(NAMES)]
        self.model = {
            f"statistics/{name}": np.mean([arrays[name] for arrays in found], axis=0)
            for name in found[0]
        }
        about = {
            "id": card_id(self.card).hex(),
            "about": self.task.about,
            "target": TARGET,
            "classes": list(self.task.target.classes),
        }
        self.known = [
            {"name": "digits", "decision": "accepted", **about},
            {"id": UNLEARNED, "name": "frost", "decision": "offered"},
        ]

    def _opened(self, name: str) -> Mapping[str, Any]:
        rows = {
            "source": str(self.home.path / f"{name}.csv"),
            "test": str(self.home.path / "test.csv"),
        }
        return self.trainer.run(build_open_job(self.card, **rows), card_id(self.card), {})[0]

    async def ask_model(
        self, task: TaskId, query: ModelQuery, *, is_published: bool
    ) -> JobResult | None:
        if task.hex() == UNLEARNED:
            return None
        return self.trainer.run(UseModel(self.card, Serving(), query), task, self.model)[1]


@pytest.mark.slow
def test_only_federated_model_recognizes_unseen_digits(tmp_path: Path) -> None:
    def act(stub: Stub, control: Control) -> None:
        right = []
        for *ink, digit in np.loadtxt(tmp_path / "test.csv", delimiter=",", skiprows=1)[
            ::9
        ].tolist():
            found = control.post(
                "/predict/digits", {"values": dict(zip(COLUMNS, ink, strict=True))}
            )
            assert found["alone"]["answer"] in ("0", "1", "2", "3")
            assert (
                max(found["now"]["chances"], key=found["now"]["chances"].__getitem__)
                == found["now"]["answer"]
            )
            right.append(found["now"]["answer"] == str(int(digit)))
        assert sum(right) > 0.85 * len(right) > 50

    run_with_stub(tmp_path, act, TrainedStub)


@pytest.mark.slow
def test_form_describes_inputs_and_bad_requests_are_explained(tmp_path: Path) -> None:
    def act(stub: Stub, control: Control) -> None:
        form = control.get("/predict/digits")
        assert (form["name"], form["target"], len(form["columns"])) == ("digits", "digit", 64)
        first, _, third = form["columns"][:3]
        assert (first["low"], first["high"], first["usual"]) == (0, 0, 0)
        assert (third["name"], third["kind"], third["unit"], third["high"], third["is_whole"]) == (
            "p02",
            "number",
            "ink",
            16,
            True,
        )
        assert sum(third["histogram"]) > 300
        error = expect_error(lambda: control.post("/predict/digits", {"valeus": {"p02": 3}}))
        assert (error.sentence, error.exit) == (
            "There is no field 'valeus'; did you mean 'values'?",
            Exit.USAGE,
        )
        assert expect_error(lambda: control.get("/predict/pumps")).exit == Exit.USAGE
        assert (
            expect_error(lambda: control.get("/predict/frost")).sentence
            == "There is no model of frost on this device yet."
        )

    run_with_stub(tmp_path, act, TrainedStub)
