"""Tests of the dataset registry on a real daemon, including the migration of budgets."""

import json

import pytest

from peer.core.persisted_records import Saved
from peer.core.privacy_budgets import PrivacyBudgets
from peer.privacy.accounting import epsilon_to_rho
from peer.text.errors import ControlError
from tests.peer.web.routes.test_datasets import run_with_daemon, upload_file

PATIENCE_S = 60.0
TRIAL = "age,sex,died\n" + "".join(
    f"{40 + k / 2},{'kvinna' if k % 2 else 'man'},{'yes' if k % 3 else 'no'}\n" for k in range(60)
)
TASK = {
    "name": "risk",
    "columns": [
        {"name": "age"},
        {"name": "sex=F", "source": "sex", "texts": ["F"]},
        {"name": "sex=M", "source": "sex", "texts": ["M"]},
    ],
    "target": {"name": "died", "classes": ["no", "yes"]},
    "model": "lda",
    "privacy": "open",
}


@pytest.mark.slow
def test_study_keeps_its_upload_and_passes_its_mapping_to_a_task(tmp_path):
    def act(control):
        upload_file(control, "trial.csv", TRIAL.encode())
        control.post("/studies", {"terms": {"name": "trial"}}, PATIENCE_S)
        control.post(
            "/studies/trial/accept", {"map": {"sex:kvinna": "F", "sex:man": "M"}}, PATIENCE_S
        )
        upload_file(control, "trial.csv", b"dose,response\n1.5,0\n2.5,1\n")
        upload_file(control, "other.csv", b"dose,response\n1.5,0\n2.5,1\n")
        assert (tmp_path / "home/dropped/trial.csv").read_text() == TRIAL
        trial, second, other = control.get("/datasets", PATIENCE_S)["datasets"]
        assert (trial["name"], [use["kind"] for use in trial["used_by"]], other["is_default"]) == (
            "trial",
            ["study"],
            True,
        )

        control.post("/tasks", TASK)
        assert control.post("/tasks/risk/preview", {"source": "trial"}, PATIENCE_S)["error"] is None
        control.post("/tasks/risk/accept", {"source": trial["id"]}, PATIENCE_S)
        assert '"sex:kvinna" = "F"' in (tmp_path / "home/config.toml").read_text()

        control.post("/tasks/risk/leave", {})
        with pytest.raises(ControlError, match="The study trial still reads trial"):
            control.post("/datasets/trial/remove", timeout_s=PATIENCE_S)
        control.post("/studies/trial/leave")
        assert [
            dataset["name"]
            for dataset in control.post("/datasets/trial/remove", timeout_s=PATIENCE_S)["datasets"]
        ] == [second["name"], "other"]
        assert not (tmp_path / "home/dropped/trial.csv").exists()

    run_with_daemon(tmp_path, act)


def test_merged_budgets_add_the_spending_and_keep_the_lower_cap():
    stored = {}

    def store(*records):
        for record in records:
            stored.setdefault(record.namespace, {})[record.key] = record.value
        return Saved(
            values={
                name: {key: value for key, value in values.items() if value is not None}
                for name, values in stored.items()
            }
        )

    budgets = PrivacyBudgets(Saved())
    rho = epsilon_to_rho(2.0)
    store(
        budgets.charge("old", b"one", "one", rho),
        budgets.set_cap("old", 3.0),
        budgets.charge("new", b"two", "two", rho),
    )
    budgets = PrivacyBudgets(store(*budgets.merge({"old": "new"})))
    assert budgets.merge({"old": "new"}) == ()
    [merged] = budgets.describe()
    assert (merged["dataset"], merged["cap"], [charge["name"] for charge in merged["charges"]]) == (
        "new",
        3.0,
        ["two", "one"],
    )
    record = budgets.charge("old", b"one", "one", rho / 100)
    assert record.key == "new"
    assert json.loads(record.value)["charges"][b"one".hex()][1] == pytest.approx(1.01 * rho)
