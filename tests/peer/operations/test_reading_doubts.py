"""No interface shares rows while the reading of a column is in doubt, on real daemons."""

import json
import shlex

import numpy as np
import pandas as pd
import pytest

import chinwag
from benchmarks.studies import start_sites
from peer.demo.analytics import _wait_until
from tests.peer.operations.doubtful_rows import make_rows

pytestmark = pytest.mark.slow


class Sites:
    def __init__(self, network, controls, folder, capsys):
        self.homes = [str(peer.home) for peer in network.peers]
        self.controls = controls
        self._folder = folder
        self._capsys = capsys

    def save(self, name, rows):
        rows.to_csv(self._folder / f"{name}.csv", index=False)
        return str(self._folder / f"{name}.csv")

    def run(self, index, *words, code=0):
        assert chinwag.main(["--home", self.homes[index], "--json", *words]) == code, (
            self._capsys.readouterr()
        )
        return json.loads(self._capsys.readouterr().out.splitlines()[-1])

    def refuse(self, index, *words):
        """Run a command that must exit, and return the words of the commands for both answers."""
        steps = self.run(index, *words, code=6)["next"].split("   if so; if not: ")
        commands = [shlex.split(step) for step in steps]
        return [
            words[words.index("--json") + 1 :] if "--json" in words else words[3:]
            for words in commands
        ]

    def find(self, index, kind, name):
        _wait_until(lambda: name in [each["name"] for each in self._list(index, kind)])
        return next(each for each in self._list(index, kind) if each["name"] == name)

    def _list(self, index, kind):
        return self.controls[index].get(f"/{kind}")[kind]


@pytest.fixture(scope="module")
def daemons():
    with start_sites(3, 200) as started:
        yield started


@pytest.fixture
def sites(daemons, tmp_path, capsys):
    return Sites(*daemons[:2], tmp_path, capsys)


@pytest.mark.parametrize(
    ("kind", "name", "options"),
    [
        ("task", "plain", ["--target", "died"]),
        ("study", "cohort", ["--columns", "age,chol"]),
        ("study", "noisy", ["--columns", "age,chol", "--epsilon", "3"]),
    ],
)
def test_creating_and_accepting_exit_with_commands_that_work(sites, kind, name, options):
    collection = "tasks" if kind == "task" else "studies"
    own = sites.save("own", make_rows(len(name) + len(options), has_zeros=True))
    if_so, _ = sites.refuse(0, kind, "new", name, "--data", own, *options, "--yes")
    listed = sites.controls[0].get(f"/{collection}")[collection]
    assert name not in [work["name"] for work in listed]
    sites.run(0, *if_so)

    sites.find(1, collection, name)
    other = sites.save("other", make_rows(100 + len(options) + len(kind), has_zeros=True))
    _, if_not = sites.refuse(1, kind, "accept", name, "--data", other, "--yes")
    assert sites.find(1, collection, name)["decision"] == "offered"
    sites.run(1, *if_not, "--yes")
    assert sites.find(1, collection, name)["decision"] == "accepted"
    # The dataset remembers the answer for work of either kind.
    sites.run(1, "study", "new", f"{name}-2", "--data", other, "--columns", "chol", "--yes")
    sites.run(1, "task", "new", f"{name}-3", "--data", other, "--target", "died", "--yes")


def test_unused_column_and_appended_rows_stop_no_task(sites):
    doubtful = sites.save("doubtful", make_rows(20, has_zeros=True))
    sites.run(
        0, "task", "new", "ages", "--data", doubtful, "--target", "died", "--drop", "chol", "--yes"
    )
    growing = sites.save("growing", make_rows(21))
    sites.run(0, "task", "new", "growing", "--data", growing, "--target", "died", "--yes")
    sites.save("growing", pd.concat([make_rows(21), make_rows(22, has_zeros=True)]))
    report = sites.run(0, "task", "accept", "growing", "--yes")["report"]
    assert report["rows"] == 400 - (make_rows(22, has_zeros=True).chol == 0).sum()
    assert any("chol: 0 stands apart" in note for note in report["notes"])


def test_order_of_dates_is_proven_by_another_column_or_asked_for(sites):
    sites.run(
        0,
        "task",
        "new",
        "dated",
        "--data",
        sites.save("iso", make_rows(30)),
        "--target",
        "died",
        "--yes",
    )
    sites.find(1, "tasks", "dated")
    rows = make_rows(31)
    days = pd.to_datetime(rows.seen)
    rows["seen"] = days.dt.strftime("%m/01/%Y")
    if_so, _ = sites.refuse(
        1, "task", "accept", "dated", "--data", sites.save("open", rows), "--yes"
    )
    assert if_so[-1].endswith("-01")
    proven = sites.save("proven", rows.assign(billed=days.dt.strftime("%m/%d/%Y")))
    sites.run(1, "task", "accept", "dated", "--data", proven, "--yes")
    mapping = sites.controls[1].post(f"/tasks/{sites.find(1, 'tasks', 'dated')['id']}/mapping", {})[
        "map"
    ]
    assert [f"{key}={value}" for key, value in mapping.items()] == if_so[-1:]


def test_forecast_of_overlapping_readings_needs_their_kind(sites):
    random = np.random.default_rng(1)
    rain = (
        pd.Series(random.integers(1, 4, 6000) * (random.random(6000) < 0.05)).rolling(12, 1).sum()
    )
    times = pd.date_range("2026-02-01", periods=6000, freq="5min")
    log = sites.save("rain", pd.DataFrame({"time": times, "rain_mm": rain}))
    if_so, _ = sites.refuse(
        0, "task", "new", "rain", "--data", log, "--forecast", "rain_mm", "--yes"
    )
    assert if_so[-1] == "rain_mm: readings=level"
    sites.run(0, *if_so)


def test_python_raises_and_takes_the_answer(sites):
    own = sites.save("own", make_rows(40).drop(columns="seen"))
    sites.run(0, "task", "new", "frames", "--data", own, "--target", "died", "--yes")
    task = sites.find(1, "tasks", "frames")
    rows = make_rows(41, has_zeros=True)
    arguments = "frames", rows[["age", "chol"]], rows.died
    with pytest.raises(ValueError, match=r"mapping=\{'chol:0': 'NA'\}"):
        chinwag.accept(*arguments, home=sites.homes[1])
    chinwag.accept(*arguments, home=sites.homes[1], mapping={"chol:0": "NA"})
    chinwag.accept(*arguments, home=sites.homes[1])
    assert sites.controls[1].post(f"/tasks/{task['id']}/mapping", {})["map"] == {"chol:0": "NA"}


def find_status(sites, name):
    return next(task for task in sites.controls[0].get("/status")["tasks"] if task["name"] == name)


def find_mapping(sites, name):
    return sites.controls[0].post(f"/tasks/{find_status(sites, name)['id']}/mapping", {})["map"]


def test_new_rows_wait_until_the_dataset_is_answered(sites):
    rows = make_rows(80).drop(columns="seen")
    log = sites.save("waiting", rows)
    for name in ("follower", "own-way"):
        sites.run(0, "task", "new", name, "--data", log, "--target", "died", "--yes")
    added = make_rows(81).drop(columns="seen")
    added.loc[:9, "chol"] = 999
    sites.save("waiting", pd.concat([rows, added]))

    def count_rows(name):
        return sites.run(0, "task", "accept", name, "--yes")["report"]["rows"]

    assert (count_rows("follower"), count_rows("own-way")) == (390, 390)
    _wait_until(lambda: find_status(sites, "follower").get("questions"))
    [question] = find_status(sites, "follower")["questions"]
    assert question["has_waiting_rows"]
    [item] = [each for each in sites.run(0, "inbox")["items"] if log in each["next"]]
    assert (item["kind"], item["next"]) == ("reading", question["if_yes"])

    sites.run(0, "data", "map", "own-way", "chol:999=300", "--yes")
    assert (count_rows("follower"), count_rows("own-way")) == (390, 400)
    sites.run(0, *shlex.split(question["if_yes"])[1:])
    _wait_until(lambda: not find_status(sites, "follower").get("questions"))
    assert count_rows("follower") == 400
    assert find_mapping(sites, "follower")["chol:999"] == "NA"


def test_override_of_one_task_stays_its_own(sites):
    log = sites.save("overridden", make_rows(82, has_zeros=True).drop(columns="seen"))
    sites.run(0, "data", "add", log, "--map", "chol:0=NA")
    for name, options in (("usual", []), ("other", ["--map", "chol:0=150"])):
        sites.run(0, "task", "new", name, "--data", log, "--target", "died", *options, "--yes")
    dataset = sites.run(0, "data", "add", log, "--map", "chol:0=0")["dataset"]
    assert dataset["map"] == {"chol:0": "0"}
    assert [find_mapping(sites, name)["chol:0"] for name in ("usual", "other")] == ["0", "150"]


@pytest.mark.parametrize("kind", ["task", "study"])
def test_question_about_a_folder_is_answered_for_its_dataset(sites, tmp_path, kind):
    rows = make_rows(83 + len(kind)).drop(columns="seen").reset_index(names="patient_id")
    folder = tmp_path / "exports"
    folder.mkdir()
    rows[:150].to_csv(folder / "1.csv", index=False)
    rows[50:].to_csv(folder / "2.csv", index=False)
    options = ["--target", "died"] if kind == "task" else ["--columns", "age,chol"]
    create = [kind, "new", f"{kind}-of-exports", "--data", str(folder), *options, "--yes"]
    checked = sites.run(0, "data", "check", str(folder))
    assert (checked["rows"], len(checked["questions"])) == (200, 1)
    steps = sites.run(0, *create, code=6)["next"].split("   if so; if not: ")
    words = shlex.split(steps[1])
    assert sites.run(0, *words[words.index("data") :])["rows"] == 300
    sites.run(0, *create)
    checked = sites.run(0, "data", "check", str(folder))
    assert (checked["rows"], checked["questions"], checked["source"]) == (300, [], str(folder))


def test_refresh_of_a_study_waits_for_an_answer(sites):
    files = [sites.save(f"site{k}", make_rows(90 + k).drop(columns="seen")) for k in range(3)]
    terms = ["--columns", "age,chol", "--updates", "per-site"]
    sites.run(0, "study", "new", "refreshed", "--data", files[0], *terms, "--yes")
    for index in (1, 2):
        sites.find(index, "studies", "refreshed")
        sites.run(index, "study", "accept", "refreshed", "--data", files[index], "--yes")
    sites.run(0, "study", "start", "refreshed", "--yes")

    def ask_mean():
        answer = sites.run(0, "ask", "mean", "chol", "--study", "refreshed")["answer"]
        return answer["table"][0][answer["columns"].index("n")]

    assert ask_mean() == 600
    added = make_rows(95).drop(columns="seen")
    added.loc[:39, "chol"] = 9999
    added.to_csv(files[1], mode="a", header=False, index=False)
    refresh = ["--home", sites.homes[0], "study", "refresh", "refreshed", "--yes", "--timeout", "3"]
    assert chinwag.main(refresh) != 0
    _wait_until(lambda: "chol:9999=NA" in json.dumps(sites.run(1, "study", "status", "refreshed")))
    sites.run(1, "data", "add", files[1], "--map", "chol:9999=NA")
    assert ask_mean() == 760


def make_rows_with_new_label(seed):
    rows = make_rows(seed, has_zeros=True).drop(columns="seen")
    rows.loc[:20, "died"] = "transferred"
    return rows


def create_task(sites, name, seed, *options):
    own = sites.save(name, make_rows(seed).drop(columns="seen"))
    sites.run(0, "task", "new", name, "--data", own, "--target", "died", *options, "--yes")


def test_refused_command_proposes_no_label(sites):
    create_task(sites, "labels", 60)
    task = sites.find(1, "tasks", "labels")
    other = sites.save("other", make_rows_with_new_label(61))
    accept = ["task", "accept", "labels", "--data", other, "--yes"]
    sites.refuse(1, *accept)
    assert sites.find(1, "tasks", "labels")["id"] == task["id"]
    sites.run(1, *accept, "--map", "chol:0=NA", "--split-by", "ward", code=6)
    assert sites.find(1, "tasks", "labels")["id"] == task["id"]
    sites.run(1, *accept, "--map", "chol:0=NA")
    _wait_until(lambda: "transferred" in sites.find(0, "tasks", "labels")["classes"])


def test_refused_call_proposes_no_label(sites, capsys):
    create_task(sites, "calls", 62)
    task = sites.find(1, "tasks", "calls")
    rows = make_rows_with_new_label(63)
    arguments = "calls", rows[["age", "chol"]], rows.died
    with pytest.raises(ValueError, match="chol: 0 stands apart"):
        chinwag.accept(*arguments, home=sites.homes[1])
    assert sites.find(1, "tasks", "calls")["id"] == task["id"]
    assert "Added" not in capsys.readouterr().err
    chinwag.accept(*arguments, home=sites.homes[1], mapping={"chol:0": "NA"})
    assert "died: transferred" in capsys.readouterr().err
    _wait_until(lambda: "transferred" in sites.find(0, "tasks", "calls")["classes"])


def test_running_task_does_not_take_the_rows_of_a_refused_file(sites):
    create_task(sites, "moving", 64, "--privacy", "open")
    task = sites.find(1, "tasks", "moving")
    other = sites.save("other", make_rows(68))
    sites.run(1, "task", "accept", "moving", "--data", other, "--yes")
    sites.run(0, "task", "wait", "moving", "--timeout", "60s")

    def count_test_rows():
        report = sites.controls[0].get(f"/models/{task['id']}/report?target=died")
        return np.sum(report["confusion"])

    n_test_rows = count_test_rows()
    doubtful = pd.concat(make_rows(seed, has_zeros=True) for seed in (65, 66, 67))
    sites.refuse(0, "task", "accept", "moving", "--data", sites.save("next", doubtful), "--yes")
    assert count_test_rows() == n_test_rows


def test_standing_consent_leaves_the_request_to_the_owner(sites):
    author = sites.controls[0].get("/status")["name"]
    own = sites.save("own", make_rows(50, has_zeros=True))
    sites.run(2, "allow", author, "--data", own, "--exact-answers", "--yes")
    clear = sites.save("clear", make_rows(51))
    for column in ("chol", "age"):
        sites.run(0, "study", "new", column, "--data", clear, "--columns", column, "--yes")
    _wait_until(lambda: sites.find(2, "studies", "age")["decision"] == "accepted")
    waiting = sites.find(2, "studies", "chol")
    assert waiting["decision"] == "offered"
    assert "chol: 0 stands apart" in waiting["why"]


def test_standing_consent_proposes_no_label_while_a_doubt_is_open(sites):
    author = sites.controls[0].get("/status")["name"]
    sites.run(
        1, "allow", author, "--data", sites.save("own", make_rows_with_new_label(70)), "--yes"
    )
    create_task(sites, "standing", 71)
    _wait_until(lambda: "chol: 0 stands apart" in json.dumps(sites.run(1, "status")))
    assert sites.find(1, "tasks", "standing")["classes"] == ["no", "yes"]


def save_vertical_tables(sites, name):
    """Save the tables of a lead and a partner. Each has a column in which 0 stands for missing."""
    random = np.random.default_rng(80)
    values = random.normal(230, 25, (600, 4)).round()
    frame = pd.DataFrame(values, columns=["chol", "ldl", "hdl", "urea"])
    frame["risk"] = frame.chol + frame.ldl + frame.hdl
    frame["id"] = [f"{name}-{row}" for row in range(600)]
    frame.loc[::5, ["chol", "ldl"]] = 0
    lead = sites.save(f"{name}-lead", frame[["id", "chol", "risk"]])
    return lead, sites.save(f"{name}-lab", frame[["id", "ldl", "hdl", "urea"]]), frame


def test_vertical_task_is_offered_created_and_accepted_only_with_answers(sites):
    lead, partner = (control.get("/status")["name"] for control in sites.controls[:2])
    own, other, frame = save_vertical_tables(sites, "v")

    def get_state(index):
        return sites.controls[index].get("/status").get("vertical") or {"offers": [], "tasks": []}

    offer = ["data", "offer", other, "--join-on", "id", "--to", lead]
    if_so, _ = sites.refuse(1, *offer)
    assert not get_state(0)["offers"]
    sites.run(1, *offer, "--map", "ldl=hdl", code=2)
    sites.run(1, *if_so)
    sites.run(1, *offer)  # The dataset remembers the answer.
    _wait_until(lambda: get_state(0)["offers"])

    options = ["--data", own, "--join-on", "id", "--with", partner, "--target", "risk", "--yes"]
    if_so, _ = sites.refuse(0, "task", "new", "risk", *options)
    assert not get_state(0)["tasks"]
    sites.run(0, *if_so)
    _wait_until(lambda: get_state(1)["tasks"])

    frame.loc[1::5, "urea"] = 0
    newer = sites.save("newer", frame[["id", "ldl", "hdl", "urea"]])
    terms = ["--predictions", "9999/day", "--disclose-values", "--yes"]
    if_so, _ = sites.refuse(1, "task", "accept", "risk", "--data", newer, *terms)
    assert if_so[-1] == "urea:0=NA"
    assert get_state(1)["tasks"][0]["state"] == "offered"
    sites.run(1, *if_so)

    task = chinwag.VerticalTask("risk", home=sites.homes[0]).wait(120)
    rows = frame.loc[[0, 1], ["id", "chol"]].assign(chol=[0, 1500])
    with pytest.warns(chinwag.NetworkWarning, match="--keep-outliers"):
        predicted = task.predict(rows)["prediction"]
    assert predicted[0] == pytest.approx(460 + frame.hdl[0], abs=20)
    assert np.isnan(predicted[1])
    command = ["predict", sites.save("rows", rows), "--task", "risk", "--keep-outliers"]
    sites.run(0, *command, "ldl", code=2)
    kept = float(sites.run(0, *command, "chol")["prediction"])
    assert kept == pytest.approx(1500 + frame.ldl[1] + frame.hdl[1], rel=0.05)

    # The running task follows a later answer about its dataset.
    sites.run(0, "data", "add", own, "--map", "chol:1500=NA")
    assert task.predict(rows)["prediction"][1] == pytest.approx(
        460 + frame.ldl[1] + frame.hdl[1] - frame.ldl.replace(0, np.nan).mean(), abs=30
    )


def test_vertical_offer_in_python_takes_the_answer_and_the_stored_encoding(sites):
    _, path, frame = save_vertical_tables(sites, "w")
    offer = {
        "join_on": "id",
        "to": sites.controls[0].get("/status")["name"],
        "home": sites.homes[2],
    }
    with pytest.raises(ValueError, match=r"mapping=\{'ldl:0': 'NA'\}"):
        chinwag.VerticalTask.offer(frame[["id", "ldl"]], **offer)
    assert chinwag.VerticalTask.offer(frame[["id", "ldl"]], mapping={"ldl:0": "NA"}, **offer)

    frame[["id", "hdl"]].rename(columns={"hdl": "größe"}).to_csv(
        path, index=False, encoding="cp1252"
    )
    sites.run(2, "data", "add", f"{path}#encoding=cp1251")
    assert chinwag.VerticalTask.offer(path, **offer) == ["größe".encode("cp1252").decode("cp1251")]
