"""A consortium's whole project under per-site updates, on real daemons and the clinics of a real
trial.

The trial has four clinics. The first 35 participants of one form the small site, and its others
join later as a fifth. Every result is compared with the pooled fit of the rows that it says it
used.
"""

import json
from contextlib import ExitStack, closing
from pathlib import Path

import numpy as np
import pandas as pd
import pytest
from sklearn.linear_model import LogisticRegression

from peer.learning.models import fit
from peer.learning.models.base import CohortInfo
from peer.learning.secagg.multi_step_algorithm import run_locally
from peer.learning.secagg.training import train
from peer.tabular.loader import read_rows
from peer.worker.dataset_split import load_split
from protocol.cards.multi_model_tasks import list_target_tasks
from protocol.cards.tasks import open_task
from scenarios.testbed.api_proxy import DeviceControl
from scenarios.testbed.devices import provision_network, until

TRIAL = pd.read_csv(Path(__file__).parent / "tables" / "periodontal_trial.csv")
FEATURES = ["age", "pocket_depth"]
SPELLING = ("--map", "group:control=C", "--map", "group:treated=T")
ANALYST, MISSPELT, WITHOUT_BMI, SMALL, LATE = range(5)


class Project:
    def __init__(self, devices, clients, folder):
        self.devices = devices
        self.clients = clients
        self.folder = folder
        clinics = {name: rows.drop(columns="clinic") for name, rows in TRIAL.groupby("clinic")}
        self.tables = [
            clinics["MN"],
            clinics["KY"],
            clinics["MS"],
            clinics["NY"][:35],
            clinics["NY"][35:],
        ]
        for site in range(5):
            self.save(site)

    def save(self, site):
        table = self.tables[site]
        if site == MISSPELT:
            table = table.replace({"group": {"C": "control", "T": "treated"}})
        if site == WITHOUT_BMI:
            table = table.drop(columns="bmi")
        table.to_csv(self.path(site), index=False)

    def path(self, site):
        return str(self.folder / f"site{site}.csv")

    def pool(self, sites):
        return pd.concat([self.tables[site] for site in sites])

    def run(self, site, *words):
        return self.devices[site].chinwag(*words, "--yes", "--json")

    def get(self, site, path):
        return self.clients[site].get(path)

    def task(self, site, name):
        return next(
            (task for task in self.get(site, "/status")["tasks"] if task["name"] == name), {}
        )

    def wait(self, site, name, **expected):
        until(
            lambda: expected.items() <= self.task(site, name).items(),
            lambda: json.dumps(self.task(site, name)),
            every_s=0.2,
        )

    def accept_study(self, site, *options):
        until(lambda: self.get(site, "/studies")["studies"], self.devices[site].read_log_tail)
        self.run(site, "study", "accept", "trial", "--data", self.path(site), *options)

    def ask(self, *words):
        path = self.folder / "answer.json"
        self.devices[ANALYST].chinwag("ask", *words, "-o", str(path))
        answer = json.loads(path.read_text())
        return answer.get("answer", answer)

    def check_table_one(self, sites):
        rows = self.pool(sites)
        answer = self.ask("describe", "age", "pocket_depth", "preterm", "--by", "group")
        assert (answer["devices"], answer["rows"]) == (len(sites), len(rows))
        compare_table_one(answer["table"], rows)

    def check_survival(self, sites):
        rows = self.pool(sites)
        answer = self.ask("km", "days", "preterm", "--by", "group")
        assert (answer["devices"], answer["rows"]) == (len(sites), len(rows))
        for group, members in rows.groupby("group"):
            compare_life_table([line[1:5] for line in answer["table"] if line[0] == group], members)

    def check_regression(self, sites, *options, response="pocket_depth"):
        rows = self.pool(sites)
        design = np.column_stack([np.ones(len(rows)), rows.age, rows.group == "T"])
        expected = np.linalg.lstsq(design, rows[response], rcond=None)[0]
        answer = self.ask("glm", f"{response} ~ age + group", *options)
        assert (answer["devices"], answer["rows"]) == (len(sites), len(rows))
        assert [row[1] for row in answer["table"]] == pytest.approx(expected, abs=1e-6)

    def train(self, name, sites, *options, dropped=("days", "group", "bmi"), holdout="0"):
        others = [word for site in sites[1:] for word in ("--expect", self.devices[site].host.name)]
        others += [word for column in dropped for word in ("--drop", column)]
        data = ("--data", self.path(ANALYST), "--target", "preterm", "--holdout", holdout)
        self.run(ANALYST, "task", "new", name, *data, "--updates", "per-site", *others, *options)
        for site in sites[1:]:
            absent = ("--map", "bmi=NA") if site == WITHOUT_BMI and "bmi" not in dropped else ()
            self.accept_task(site, name, "--holdout", holdout, *absent)
        self.wait(ANALYST, name, peers=len(sites), is_current=True)

    def accept_task(self, site, name, *options):
        self.wait(site, name, state="offered")
        self.run(site, "task", "accept", name, "--data", self.path(site), *options)

    def check_logistic(self, name, sites):
        rows = self.pool(sites)
        scaled = (rows[FEATURES] - rows[FEATURES].mean()) / rows[FEATURES].std(ddof=0)
        # Chinwag scales rows to a norm of 4 and fits one weight vector per class, which halves the
        # penalty on their difference.
        scaled *= 4 / np.sqrt(len(FEATURES))
        reference = LogisticRegression(alpha=0.01 * len(rows) / 2, tol=1e-10).fit(
            scaled, rows.preterm
        )
        self.wait(ANALYST, name, peers=len(sites), rows_total=len(rows))
        self.compare_predictions(name, rows, reference.predict_proba(scaled), tolerance=1e-3)

    def check_pooled_fit(self, name, sites, holdout=0.0):
        """Compare a task's model with the same model trained on one table of all sites' training
        rows.
        """
        task_id = bytes.fromhex(self.task(ANALYST, name)["id"])
        _, task = open_task(self.devices[ANALYST].saved().tasks[task_id].card)
        [task] = list_target_tasks(task)
        pooled = pd.concat([self.list_training_rows(site, name, task, holdout) for site in sites])
        assert self.task(ANALYST, name)["rows_total"] == len(pooled)
        pooled.to_csv(self.folder / "training.csv", index=False)
        rows = read_rows(task, str(self.folder / "training.csv"), {})
        [parts] = run_locally([train(task, rows, CohortInfo(1, 0))])
        reference = fit(task, parts["statistics"], parts.get("weights"))
        self.compare_predictions(name, pooled, reference.predict_proba(rows.X), tolerance=1e-4)

    def list_training_rows(self, site, name, task, holdout):
        table = self.tables[site]
        if site == WITHOUT_BMI:
            table = table.assign(bmi=np.nan)
        if not holdout or not self.task(site, name)["test_rows"]:
            return table
        settings = {
            "source": self.path(site),
            "holdout": holdout,
            "plans": str(self.devices[site].home / "splits.json"),
        }
        return table.iloc[load_split(task, settings).train.positions]

    def compare_predictions(self, name, rows, probabilities, tolerance):
        source = self.folder / "pooled.csv"
        output = self.folder / "predicted.csv"
        rows.to_csv(source, index=False)

        def measure_error():
            self.devices[ANALYST].chinwag(
                "predict", str(source), "--task", name, "--use", "shared", "-o", str(output)
            )
            confidence = pd.read_csv(output).select_dtypes("number").iloc[:, -1]
            return np.abs(confidence - probabilities.max(axis=1)).max()

        # A correction changes no count in the status, so the analyst may still be about to store
        # the new model.
        until(
            lambda: measure_error() < tolerance,
            lambda: f"{measure_error()} {self.task(ANALYST, name)}",
            every_s=1.0,
        )


def compare_table_one(table, rows):
    found = {tuple(line[:3]): line[3:] for line in table}
    for group, members in rows.groupby("group"):
        assert found["rows", "", group][0] == len(members)
        for column in FEATURES:
            values = members[column]
            count, _, *statistics = found[column, "", group]
            assert count == len(values)
            assert statistics == pytest.approx(
                [values.mean(), values.std(), *values.quantile([0.25, 0.5, 0.75])], abs=1e-4
            )
        for level, count in members.preterm.value_counts().items():
            assert found["preterm", level, group][:2] == pytest.approx(
                [count, 100 * count / len(members)]
            )


def compare_life_table(table, rows):
    """Recompute a curve from the pooled rows, on the intervals that the answer chose."""
    assert len(table) >= 3
    start = 0.0
    expected_survival = 1.0
    for end, at_risk, events, survival in table:
        remaining = rows[rows.days > start]
        ending = remaining[remaining.days <= end]
        is_event = ending.preterm == "Yes"
        assert (at_risk, events) == (len(remaining), is_event.sum())
        unexposed = ((end - ending.days[~is_event]) / (end - start)).sum()
        expected_survival *= 1 - is_event.sum() / (len(remaining) - unexposed)
        assert survival == pytest.approx(expected_survival, abs=1e-3)
        start = end


@pytest.fixture
def project(group, tmp_path):
    _, devices = group(5)
    provision_network(devices)
    for device in devices:
        device.start()
    for device in devices:
        device.wait_until_up()
    with ExitStack() as stack:
        clients = [
            stack.enter_context(closing(DeviceControl(device.host, device.home)))
            for device in devices
        ]
        yield Project(devices, clients, tmp_path)


@pytest.mark.timeout(900)
def test_project_needs_only_one_owners_approval_of_its_own_correction(project):
    devices = project.devices
    until(
        lambda: project.get(ANALYST, "/status")["live_peers"] == 4, devices[ANALYST].read_log_tail
    )
    first = [ANALYST, MISSPELT, WITHOUT_BMI, SMALL]
    everyone = [*first, LATE]

    # The study starts with a spelling difference, which is then fixed.
    columns = "group,age,pocket_depth,days,preterm"
    project.run(
        ANALYST,
        "study",
        "new",
        "trial",
        "--data",
        project.path(ANALYST),
        "--columns",
        columns,
        "--updates",
        "per-site",
    )
    for site in first[1:]:
        project.accept_study(site)
    project.run(ANALYST, "study", "start", "trial")
    project.accept_study(MISSPELT, *SPELLING)
    project.run(ANALYST, "study", "refresh", "trial")
    project.check_table_one(first)
    project.check_survival(first)
    project.check_regression(first)

    # The small site's test rows would stand alone beside the study, so it trains on all of its
    # rows.
    project.train("risk", first, "--model", "logistic", "--alpha", "0.01")
    project.check_logistic("risk", first)
    project.train("trees", first, "--model", "boosted-classifier", "--rounds", "3", holdout="0.2")
    assert [project.task(site, "trees")["test_rows"] > 0 for site in first] == [
        True,
        True,
        True,
        False,
    ]
    project.check_pooled_fit("trees", first, holdout=0.2)
    project.train(
        "with-bmi", first, "--model", "lda", "--optional-columns", dropped=("days", "group")
    )
    project.check_pooled_fit("with-bmi", first)

    # One approval of three corrected rows serves the tasks and the study.
    corrected = project.tables[MISSPELT].copy()
    corrected.iloc[:3, corrected.columns.get_loc("age")] += 10
    project.tables[MISSPELT] = corrected
    project.save(MISSPELT)
    until(lambda: project.task(MISSPELT, "risk")["approval"], devices[MISSPELT].read_log_tail)
    assert (
        project.run(MISSPELT, "approve", "risk").json["exposes"].startswith("3 rows were changed.")
    )
    project.wait(MISSPELT, "risk", is_current=True)
    project.check_logistic("risk", first)

    project.accept_study(LATE)
    project.accept_task(LATE, "risk", "--holdout", "0")
    project.run(ANALYST, "study", "refresh", "trial")
    project.check_regression(everyone)
    project.check_logistic("risk", everyone)

    devices[SMALL].stop()
    present = [site for site in everyone if site != SMALL]
    # A repeated question would get its stored answer.
    project.check_regression(present, "--partial", response="days")
    project.train("without-small", present, "--model", "logistic", "--alpha", "0.01")
    project.check_logistic("without-small", present)

    project.run(WITHOUT_BMI, "leave", "without-small")
    project.check_logistic("without-small", [ANALYST, MISSPELT, LATE])

    requests = [
        [event["kind"] for event in device.read_events("approval.requested")] for device in devices
    ]
    assert requests == [[], ["correction"], [], [], []]
    assert {project.task(site, "risk")["snapshot"]["policy"] for site in present} == {"per-site"}
