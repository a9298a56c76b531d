"""A consortium's whole project under per-site updates, on real daemons and the clinics of a real trial.

The trial has four clinics. The first 35 participants of one form the small site, and its others join later as a fifth.
"""

import json
from contextlib import closing
from pathlib import Path

import numpy as np
import pandas as pd
import pytest
from sklearn.linear_model import LogisticRegression

from scenarios.testbed.api_proxy import DeviceControl
from scenarios.testbed.devices import provision_network, until

TRIAL = pd.read_csv(Path(__file__).parent / "tables" / "periodontal_trial.csv")
FEATURES = ["age", "pocket_depth"]
SPELLING = ("--map", "group:control=C", "--map", "group:treated=T")
ANALYST, MISSPELT, WITHOUT_BMI, SMALL, LATE = range(5)


class Project:
    def __init__(self, devices, folder):
        self.devices = devices
        self.folder = folder
        clinics = {name: rows.drop(columns="clinic") for name, rows in TRIAL.groupby("clinic")}
        self.tables = [clinics["MN"], clinics["KY"], clinics["MS"], clinics["NY"][:35], clinics["NY"][35:]]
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
        with closing(DeviceControl(self.devices[site].host, self.devices[site].home)) as client:
            return client.get(path)

    def task(self, site, name):
        return next((task for task in self.get(site, "/status")["tasks"] if task["name"] == name), {})

    def wait(self, site, name, **expected):
        until(lambda: expected.items() <= self.task(site, name).items(), lambda: json.dumps(self.task(site, name)))

    def accept_study(self, site, *options):
        until(lambda: self.get(site, "/studies")["studies"], self.devices[site].read_log_tail)
        self.run(site, "study", "accept", "trial", "--data", self.path(site), *options)

    def ask(self, *words):
        path = self.folder / "answer.json"
        self.devices[ANALYST].chinwag("ask", *words, "-o", str(path))
        answer = json.loads(path.read_text())
        return answer.get("answer", answer)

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
        # Chinwag scales rows to a norm of 4 and fits one weight vector per class, which halves the penalty on their difference.
        scaled *= 4 / np.sqrt(len(FEATURES))
        reference = LogisticRegression(C=2 / (0.01 * len(rows)), tol=1e-10).fit(scaled, rows.preterm)
        expected = reference.predict_proba(scaled).max(axis=1)
        rows.to_csv(self.folder / "pooled.csv", index=False)

        def measure_error():
            output = self.folder / "predicted.csv"
            self.devices[ANALYST].chinwag("predict", str(self.folder / "pooled.csv"), "--task", name, "--use", "shared", "-o", str(output))
            return np.abs(pd.read_csv(output).select_dtypes("number").iloc[:, -1] - expected).max()

        self.wait(ANALYST, name, peers=len(sites), rows_total=len(rows))
        until(lambda: measure_error() < 1e-3, lambda: f"{measure_error()} {self.task(ANALYST, name)}")


@pytest.mark.timeout(900)
def test_project_needs_only_one_owners_approval_of_its_own_correction(group, tmp_path):
    _, devices = group(5)
    provision_network(devices)
    for device in devices:
        device.start()
    for device in devices:
        device.wait_until_up()
    project = Project(devices, tmp_path)
    until(lambda: project.get(ANALYST, "/status")["live_peers"] == 4, devices[ANALYST].read_log_tail)
    first = [ANALYST, MISSPELT, WITHOUT_BMI, SMALL]
    everyone = [*first, LATE]

    # The study starts with a spelling difference, which is then fixed.
    columns = "group,age,pocket_depth,days,preterm"
    project.run(ANALYST, "study", "new", "trial", "--data", project.path(ANALYST), "--columns", columns, "--updates", "per-site")
    for site in first[1:]:
        project.accept_study(site)
    project.run(ANALYST, "study", "start", "trial")
    project.accept_study(MISSPELT, *SPELLING)
    project.run(ANALYST, "study", "refresh", "trial")
    assert project.ask("describe")["rows"] == len(project.pool(first))
    assert project.ask("km", "days", "preterm", "--by", "group")["rows"] == len(project.pool(first))
    project.check_regression(first)

    # The small site's test rows would stand alone beside the study, so it trains on all of its rows.
    project.train("risk", first, "--model", "logistic", "--alpha", "0.01")
    project.check_logistic("risk", first)
    project.train("trees", first, "--model", "boosted-classifier", "--rounds", "3", holdout="0.2")
    assert [project.task(site, "trees")["test_rows"] > 0 for site in first] == [True, True, True, False]
    project.train("with-bmi", first, "--model", "lda", "--optional-columns", dropped=("days", "group"))
    assert project.task(ANALYST, "with-bmi")["rows_total"] == len(project.pool(first))

    # One approval of three corrected rows serves the tasks and the study.
    corrected = project.tables[MISSPELT].copy()
    corrected.iloc[:3, corrected.columns.get_loc("age")] += 10
    project.tables[MISSPELT] = corrected
    project.save(MISSPELT)
    until(lambda: project.task(MISSPELT, "risk")["approval"], devices[MISSPELT].read_log_tail)
    assert project.run(MISSPELT, "approve", "risk").json["exposes"].startswith("3 rows were changed.")
    project.check_logistic("risk", first)

    project.accept_study(LATE)
    project.accept_task(LATE, "risk", "--holdout", "0")
    project.run(ANALYST, "study", "refresh", "trial")
    project.check_regression(everyone)
    project.check_logistic("risk", everyone)

    devices[SMALL].stop()
    present = [site for site in everyone if site != SMALL]
    project.check_regression(present, "--partial", response="days")  # A repeated question would get its stored answer.
    project.train("without-small", present, "--model", "logistic", "--alpha", "0.01")
    project.check_logistic("without-small", present)

    project.run(WITHOUT_BMI, "leave", "without-small")
    project.check_logistic("without-small", [ANALYST, MISSPELT, LATE])

    requests = [[event["kind"] for event in device.read_events("approval.requested")] for device in devices]
    assert requests == [[], ["correction"], [], [], []]
    assert {project.task(site, "risk")["snapshot"]["policy"] for site in present} == {"per-site"}
