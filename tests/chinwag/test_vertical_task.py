"""Tests of `chinwag.VerticalTask` on in-process daemons."""

import asyncio

import pandas as pd
import pytest

from chinwag import NetworkWarning, VerticalTask, VerticalTaskError
from peer.consent.vertical_disclosures import WARNING
from peer.core.vertical.task_summary import OFFER_DISCLOSURE
from scenarios.testbed.devices import until
from tests.lan.test_vertical import write_tables
from tests.peer.daemon.local_daemons import ONE
from tests.peer.web.routes.feature_tours import run_network


@pytest.mark.slow
def test_frames_to_joint_predictions(tmp_path, capsys):
    labelled, features = map(pd.read_csv, write_tables(tmp_path, 2))
    labelled = labelled.assign(churn=labelled["churn"] == "yes").set_index("id")

    def train_and_predict(lead, partner):
        offer = {"join_on": "id", "to": ONE.peer.hex(), "home": partner.home}
        with pytest.raises(VerticalTaskError, match="has no column"):
            VerticalTask.offer(features.drop(columns="id"), **offer)
        # The lead's identifiers have no leading zeros.
        padded = features.assign(id=features["id"].map("{:07d}".format))
        assert VerticalTask.offer(features.astype(float), **offer) == ["a1", "b1", "c1"]
        assert VerticalTask.offer(padded, **offer) == ["a1", "b1", "c1"]
        assert OFFER_DISCLOSURE in capsys.readouterr().err
        until(lambda: "vertical" in lead.get("/status"), lambda: "no offer arrived")

        options = {"join_on": "id", "partners": "partner", "target": "churn", "home": lead.home}
        assert WARNING in VerticalTask.create("churn", labelled, dry_run=True, **options).disclosure
        assert not lead.get("/status")["vertical"]["tasks"]
        task = VerticalTask.create("churn", labelled[:300], **options)
        with pytest.raises(TimeoutError, match="has not accepted"):
            task.wait(0)
        until(lambda: partner.get("/status")["vertical"]["tasks"], lambda: "no task arrived")
        joined = VerticalTask(home=partner.home).accept(predictions="ask")
        assert joined.disclosure in capsys.readouterr().err
        assert task.wait().extend(labelled).wait().status["report"]["matched_rows"] == 600
        assert {
            budget["label"]
            for daemon in (lead, partner)
            for budget in daemon.get("/budgets")["budgets"]
        } == {"dataframe.csv"}

        rows = labelled[::-6]
        with pytest.warns(NetworkWarning, match="has to approve"):
            assert set(task.predict(rows)["used"]) == {"local"}
        joined.answer(joined.status["report"]["request"])
        predicted = task.predict(rows, require_all=True, probabilities=True)
        assert (predicted["prediction"] == rows["churn"]).mean() > 0.9
        assert list(predicted.filter(like="probability_").sum(axis=1)) == pytest.approx(
            [1.0] * len(rows), abs=1e-5
        )
        assert (predicted["probability_True"] > 0.5).equals(predicted["prediction"])
        with pytest.raises(VerticalTaskError, match="0 unused identifiers"):
            task.extend().wait()

        assert len(list(lead.home.rglob("dataframe.csv"))) == 1
        task.leave(erase=True)
        assert not list((lead.home / "vertical/tables").iterdir())

    async def run():
        async with run_network(tmp_path, "lead", "partner") as daemons:
            await asyncio.to_thread(train_and_predict, *daemons)

    asyncio.run(run())
