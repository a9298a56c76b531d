"""Single changes of consent on simulated daemons, which the generated histories do not make."""

import copy
import re
import shlex
import shutil
import time
from unittest import mock

import msgspec
import pytest

from peer.cli.membership.inviter_consent import allow_inviter
from peer.client.standing_grants import GrantLimits
from peer.client.task_lookup import load_saved_task
from peer.consent.grants import Grant
from peer.core import events as ev
from peer.core.custom_models.training_coordinator import CustomModels
from peer.core.events import TaskId
from peer.core.status import StatusReporter
from peer.relay.published_tasks import PublishedTask
from peer.terminal.output import CommandOutput
from peer.text.errors import Exit
from protocol.exchange import Subject

from .histories import REQUESTS, SETTLE_S
from .requests import allow, create

pytestmark = pytest.mark.slow

DAY_S = 86_400


def get_grant(sites):
    [grant] = sites.owner.read("grants")["grants"]
    return grant


def count_masked(sites):
    sites.network.run(SETTLE_S)
    return sum(entry.is_masked for entry in sites.owner.disk.sent)


def add_rows(sites):
    sites.add_rows(sites.owner, sites.network.folder / "owner-0.csv", 10)
    sites.owner.control.post("/tasks/risk/read")


def list_copies(sites):
    return list((sites.owner.home.path / "snapshots").rglob("*.csv"))


def type_advice(sites, output):
    advice = re.search(r"next: chinwag --home \S+ (.*)", output)[1]
    return sites.owner.type(*shlex.split(advice.replace("COLUMN", "Alter")), "--yes")


def run_setup(sites, **options):
    """Give the consent that `setup --allow --yes` gives, and return the grant in force."""
    limits = GrantLimits(updates="immediate", **options)
    out = mock.MagicMock(is_terminal=False)
    inviter = sites.author.daemon.identity.peer.hex()
    return allow_inviter(out, sites.owner.control, inviter, limits, is_sure=True, is_agreed=True)


def rename_age(sites):
    path = sites.network.folder / "owner-0.csv"
    path.write_text(path.read_text().replace("age", "Alter"))


def test_advice_for_a_study_repeats_the_review(sites):
    rename_age(sites)
    create(sites, "cohort")
    output = sites.owner.type("study", "accept", "cohort", "--review", "--yes", code=Exit.SCHEMA)
    assert "Each question waits" in type_advice(sites, output)
    assert sites.owner.control.get("/studies/cohort")["is_reviewed"]


def test_advice_for_a_task_repeats_the_terms(sites):
    rename_age(sites)
    create(sites, "risk")
    output = sites.owner.type("task", "accept", "risk", "--every", "1h", "--yes", code=Exit.SCHEMA)
    type_advice(sites, output)
    assert get_grant(sites)["every_s"] == 3600
    assert not count_masked(sites)


@pytest.mark.parametrize("words", ["task accept risk --map=lab=NA", "data map risk lab=NA"])
def test_advice_to_propose_repeats_the_file_and_the_withheld_column(sites, words):
    path = sites.network.folder / "other file.csv"
    rows = (sites.network.folder / "owner-0.csv").read_text()
    path.write_text(rows.replace("yes", "dead").replace("no", "alive"))
    create(sites, "risk")
    options = ["--data", path, "--every", "1h", "--yes"]
    output = sites.owner.type(*words.split(), *options, code=Exit.SCHEMA)
    advice = re.search(r"(task accept risk .*--propose)", output)[1]
    sites.owner.type(*shlex.split(advice), "--yes")
    sites.network.run(SETTLE_S)
    grant = get_grant(sites)
    table = sites.owner.daemon.sources.table(bytes.fromhex(grant["id"]), "risk")
    assert (table.source, table.map, grant["every_s"]) == (str(path), {"lab": "NA"}, 3600)


def test_advice_to_propose_repeats_a_unit(sites):
    path = sites.network.folder / "owner-0.csv"
    path.write_text(path.read_text().replace("yes", "dead").replace("no", "alive"))
    sites.author.type(*REQUESTS["risk"][0].split(), "--unit", "lab=mg/dL", "--yes")
    sites.network.run(SETTLE_S)
    options = ["--unit", "lab=mmol/L*18", "--yes"]
    output = sites.owner.type("data", "map", "risk", *options, code=Exit.SCHEMA)
    advice = re.search(r"(task accept risk .*--propose)", output)[1]
    sites.owner.type(*shlex.split(advice), "--yes")
    sites.network.run(SETTLE_S)
    table = sites.owner.daemon.sources.table(bytes.fromhex(get_grant(sites)["id"]), "risk")
    assert table.map == {"lab: unit": "mmol/L*18"}


@pytest.mark.parametrize("words", ["task accept cohort --map=lab=NA", "data map cohort lab=NA"])
@pytest.mark.parametrize("terms", [[], ["--hours", "22:00-06:00"]])
def test_advice_for_a_study_names_the_terms_that_it_cannot_repeat(sites, words, terms):
    create(sites, "cohort")
    output = sites.owner.type(*words.split(), *terms, "--yes", code=Exit.USAGE)
    assert ("cannot be accepted with --hours" in output) == bool(terms)
    type_advice(sites, output)
    [dataset] = sites.owner.control.get("/datasets")["datasets"]
    assert [use["map"] for use in dataset["used_by"]] == [{"lab": "NA"}]


def test_optional_study_is_described_as_such_until_it_is_left(sites):
    sites.author.type("study", "new", "trial", "--columns=age", "--updates=batched", "--yes")
    sites.network.run(SETTLE_S)
    assert "you waive" not in sites.owner.type("study", "accept", "trial", "--yes")
    assert "you waive" not in sites.owner.type("grants")
    sites.owner.type("study", "accept", "trial", "--optional", "--yes")
    assert "you waive" in sites.owner.type("study", "accept", "trial", "--yes")
    assert "you waive" in sites.owner.type("grants")


@pytest.mark.parametrize(
    ("change", "limits", "is_renewed"),
    [
        ("grants", {}, False),
        ("disallow author", {}, False),
        ("allow author --updates=immediate --until=2027-02-01 --yes", {}, False),
        ("allow author --updates=immediate --no-end --columns=age --yes", {}, False),
        ("disallow author", {"trees": True}, True),
    ],
)
def test_repeated_setup_keeps_a_later_change_of_consent(sites, change, limits, is_renewed):
    run_setup(sites)
    sites.owner.type(*change.split())
    sites.network.run(1)
    before = sites.owner.control.get("/standing-grants")["grants"]
    run_setup(sites, **limits)
    after = sites.owner.control.get("/standing-grants")["grants"]
    assert (after != before) == is_renewed


def test_repeated_setup_does_not_restore_a_later_column_that_was_removed(sites):
    run_setup(sites)
    path = sites.network.folder / "owner-0.csv"
    header, *rows = path.read_text().splitlines()
    path.write_text("\n".join([f"{header},hiv", *(f"{row},0" for row in rows)]) + "\n")
    assert "hiv" in run_setup(sites).terms.columns
    allow(sites, "--no-end", "--columns", header)
    assert "hiv" not in run_setup(sites).terms.columns


def create_custom_task(sites, **settings):
    tensors = [{"name": "w", "dtype": "F32", "shape": [4]}]
    digest = "00" * 32
    body = {"name": "own", "tensors": tensors, "initial": digest, "frozen": digest}
    sites.author.control.post("/custom-tasks", body | {"settings": settings})
    sites.network.run(SETTLE_S)


def test_custom_model_is_accepted_on_terms(sites):
    create_custom_task(sites)
    sites.owner.type("task", "accept", "own", "--every", "60s", "--yes")
    assert get_grant(sites)["every_s"] == 60


@pytest.mark.parametrize("settings", [{"earlier_rounds": 3}, {}])
@pytest.mark.parametrize("options", [[], ["--not-metered"]])
def test_continuation_and_new_run_inherit_the_terms(sites, settings, options):
    create_custom_task(sites)
    sites.owner.type("task", "accept", "own", "--every=60s", "--yes")
    finished = get_grant(sites)["id"]
    sites.author.type("task", "close", "own", "--yes")
    create_custom_task(sites, **settings)
    output = sites.owner.type("task", "accept", "own", *options, "--yes")
    assert "an interval of 1 min" in output
    [grant] = [each for each in sites.owner.read("grants")["grants"] if each["id"] != finished]
    assert (grant["every_s"], grant["not_metered"]) == (60, bool(options))


def test_continuation_inherits_the_time_of_the_last_round(sites):
    create_custom_task(sites)
    sites.owner.type("task", "accept", "own", "--every=1h", "--yes")
    sites.network.run(600)
    gate = sites.owner.node._gate
    sent_at = sites.network.now
    gate.resume_interval(Subject(bytes.fromhex(get_grant(sites)["id"]), "update"), sent_at)
    sites.author.type("task", "close", "own", "--yes")
    create_custom_task(sites, earlier_rounds=3)
    sites.owner.type("task", "accept", "own", "--yes")
    runs = sites.owner.node.extensions.get(CustomModels).runs.values()
    [continuation] = [run for run in runs if not run.is_closed]
    assert continuation.protocol.channel.next_update_at == sent_at + 3600


@pytest.mark.parametrize("has_new_file", [True, False])
def test_study_that_was_left_keeps_its_review_and_withheld_columns(sites, has_new_file):
    path = sites.network.folder / "owner-0.csv"
    allow(sites, "--exact-answers")
    create(sites, "cohort")
    sites.owner.type("study", "accept", "cohort", "--review", "--map=lab=NA", "--yes")
    sites.owner.type("leave", "cohort", "--yes")
    sites.network.restart([sites.owner])
    if has_new_file:
        sites.owner.type("data", "remove", "owner-0", "--yes")
        path = shutil.copy(path, path.with_name("april.csv"))
    output = sites.owner.type("study", "accept", "cohort", "--data", path, "--yes")
    assert "Still withheld: lab" in output
    study = sites.owner.control.get("/studies/cohort")
    assert (study["is_reviewed"], study["until"]) == (True, None)
    sites.owner.type("leave", "cohort", "--yes")
    words = ["study", "accept", "cohort", "--data", path, "--no-review", "--map=lab=lab", "--yes"]
    assert "withheld" not in sites.owner.type(*words)
    assert not sites.owner.control.get("/studies/cohort")["is_reviewed"]


def test_withholding_from_a_dataset_names_the_work_that_goes_on(sites):
    create(sites, "risk")
    sites.owner.type("task", "accept", "risk", "--yes")
    words = ("data", "add", "owner-0", "--map", "lab=NA")
    advice = re.search(r"(task accept risk .*)", sites.owner.type(*words))[1]
    sites.owner.type(*shlex.split(advice), "--yes")
    assert sites.owner.control.post("/tasks/risk/mapping")["map"] == {"lab": "NA"}
    assert "still reads" not in sites.owner.type(*words)


def test_forecast_of_a_withheld_column_is_refused_before_its_card_is_sent(sites):
    path = sites.network.folder / "log.csv"
    lines = [f"2026-03-{1 + k // 24:02} {k % 24:02}:00,{20 + k % 7}.5\n" for k in range(480)]
    path.write_text("time,temperature\n" + "".join(lines))
    sites.owner.type("data", "add", path, "--map", "temperature=NA")
    words = ["task", "new", "heat", "--forecast", "temperature", "--data", path, "--yes"]
    assert "which you withhold" in sites.owner.type(*words, code=Exit.REFUSED)
    assert sites.owner.daemon.tasks() == []
    sites.owner.type(*words, "--map", "temperature=temperature")
    assert len(sites.owner.daemon.tasks()) == 1


def test_data_map_shares_a_withheld_column_only_if_it_names_it(sites):
    create(sites, "risk")
    sites.owner.type("task", "accept", "risk", "--map", "lab=NA", "--yes")
    sites.owner.control.post("/tasks/risk/accept", {"map": {}})
    assert sites.owner.control.post("/tasks/risk/mapping")["map"] == {"lab": "NA"}
    sites.owner.type("data", "map", "risk", "lab=", "--yes")
    sites.owner.control.post("/tasks/risk/accept", {"map": {"lab": "lab"}})
    assert sites.owner.control.post("/tasks/risk/mapping")["map"] == {"lab": "NA"}
    sites.owner.type("data", "map", "risk", "lab=lab", "--yes")
    assert sites.owner.control.post("/tasks/risk/mapping")["map"].get("lab") != "NA"


@pytest.mark.parametrize(
    ("options", "warning"),
    [
        ("--only author --only third", "you exclude fourth"),
        ("--until 2020-01-01", "has ended"),
        ("--until 2028-01-01", "standing consent ends before"),
        ("--until 2027-01-20 --every 20d", "longer than the time"),
        ("--only author --only third --only fourth --every 1d --until 2027-02-01", None),
    ],
)
def test_grant_stores_a_term_that_cannot_be_met_and_warns(sites, options, warning):
    create(sites, "risk")
    allow(sites)
    output = sites.owner.type("grant", "risk", *options.split())
    assert (warning or "") in output
    assert ("warning" in output) == bool(warning)
    assert len(get_grant(sites)["warnings"]) == bool(warning)


def test_detailed_grant_lists_the_target(sites):
    create(sites, "risk")
    sites.owner.type("task", "accept", "risk", "--yes")
    assert re.search("reads +death, age", sites.owner.type("grants", "--details"))


def test_device_that_is_switched_off_nightly_meets_a_daily_interval(sites):
    create(sites, "risk")
    sites.owner.type("task", "accept", "risk", "--every", "1d", "--yes")
    counts = []
    for _ in range(4):
        sites.network.run(SETTLE_S)
        sites.network.restart(sites.network.devices, 14 * 3600)
        add_rows(sites)
        counts.append(count_masked(sites))
    assert 0 == counts[0] < counts[1] == counts[2] < counts[3]


def test_interval_counts_from_the_start_after_a_restore(sites):
    create(sites, "risk")
    sites.owner.type("task", "accept", "risk", "--every", "1h", "--yes")
    sites.network.run(SETTLE_S)
    backup = copy.deepcopy(sites.owner.disk)
    sites.network.restart(sites.network.devices, 3700)
    assert count_masked(sites)
    sites.owner.stop()
    sites.owner.disk = backup
    sites.network.wake(sites.owner)
    add_rows(sites)
    assert not count_masked(sites)


@pytest.mark.parametrize("term", ["--every=1d", "--only=author"])
def test_session_that_has_begun_finishes(sites, term):
    create(sites, "noisy")
    budgets = sites.owner.node.budgets
    [task] = sites.owner.node.participations
    sites.owner.type("task", "accept", "noisy", "--yes")
    while not budgets.get_spent(task):
        sites.network.run(0.001)
    assert not sites.author.get_status(task)["contributors"]
    sites.owner.type("grant", "noisy", term)
    sites.network.run(SETTLE_S)
    assert sites.author.get_status(task)["peers"] == 4
    assert sites.owner.get_status(task)["state"] == "paused"


def format_hours(sites, minutes_left):
    """Return sharing hours that began an hour ago, and end after some full minutes."""
    times = [sites.network.now + 60 * minutes for minutes in (-60, minutes_left)]
    return "-".join(time.strftime("%H:%M", time.localtime(at)) for at in times)


def test_task_with_noise_waits_for_the_next_sharing_hours_if_these_end_soon(sites):
    create(sites, "noisy")
    third = sites.network.devices[2]
    third.type("leave", "noisy", "--yes")
    [task] = sites.owner.node.participations
    sites.owner.type("task", "accept", "noisy", "--hours", format_hours(sites, 5), "--yes")
    sites.network.run(400)
    assert not any(device.node.budgets.get_spent(task) for device in sites.network.devices)
    sites.network.restart(sites.network.devices, 23.5 * 3600)
    assert count_masked(sites)
    assert sites.author.get_status(task)["peers"] == 3


@pytest.mark.parametrize(
    ("name", "minutes_left", "is_sent"),
    [("noisy", 5, False), ("noisy", 7, True), ("risk", 3, True)],
)
def test_only_sessions_with_noise_stop_before_the_hours_end(sites, name, minutes_left, is_sent):
    create(sites, name)
    sites.owner.type("task", "accept", name, "--hours", format_hours(sites, minutes_left), "--yes")
    assert bool(count_masked(sites)) == is_sent
    sites.network.run(60)
    # A finished model needs no further session, so its device is not away.
    assert ("ends too soon" in sites.owner.type("grants")) != is_sent


@pytest.mark.parametrize(("seconds_left", "is_sent"), [(50, False), (70, True)])
def test_no_session_with_noise_begins_just_before_the_grant_ends(sites, seconds_left, is_sent):
    create(sites, "noisy")
    end = sites.network.now // 60 * 60 + 180
    sites.network.run(end - seconds_left - sites.network.now)
    until = time.strftime("%Y-%m-%d %H:%M", time.localtime(end))
    sites.owner.type("task", "accept", "noisy", "--until", until, "--yes")
    assert bool(count_masked(sites)) == is_sent


def test_owners_who_exclude_each_other_stay_away(sites):
    create(sites, "risk")
    third = sites.network.devices[2]
    third.type("grant", "risk", "--only=author", "--only=fourth")
    sites.owner.type("task", "accept", "risk", "--only=author", "--only=fourth", "--yes")
    for _ in range(10):
        sites.network.run(3)
        assert all(device.read("grants")["grants"][0]["shut"] for device in (sites.owner, third))


@pytest.mark.parametrize("answer", [True, False])
def test_terminal_asks_whether_to_leave_work_beyond_new_limits(sites, monkeypatch, answer):
    create(sites, "cohort")
    allow(sites, "--exact-answers")
    assert "To end it: chinwag" in allow(sites)
    monkeypatch.setattr(CommandOutput, "is_terminal", True)
    monkeypatch.setattr("click.confirm", lambda text, **_: answer or not text.startswith("Leave"))
    sites.owner.type("allow", "author", "--updates=immediate")
    assert (sites.owner.control.get("/studies/cohort")["decision"] == "left") == answer


def store_as_release_0_14(sites, monkeypatch, grant):
    """Sign a task's grant without the field that holds both ends, and restart the owner."""
    to_dict = Grant.to_dict

    def omit_ends(self):
        return {name: value for name, value in to_dict(self).items() if name != "ends_apart"}

    with monkeypatch.context() as context:
        context.setattr(Grant, "to_dict", omit_ends)
        sites.owner.feed(ev.SetGrant(TaskId(bytes.fromhex(get_grant(sites)["id"])), grant))
    sites.network.restart([sites.owner])


@pytest.mark.parametrize("has_link", [True, False])
@pytest.mark.parametrize("days_earlier", [0, 10])
def test_renewal_extends_only_the_consents_date_of_release_0_14(
    sites, monkeypatch, has_link, days_earlier
):
    create(sites, "risk")
    allow(sites)
    before = get_grant(sites)
    until = before["until"] - days_earlier * DAY_S
    grant = Grant(until=until, standing=before["standing"] if has_link else "")
    store_as_release_0_14(sites, monkeypatch, grant)
    assert get_grant(sites)["until"] == until
    allow(sites, "--no-end")
    assert get_grant(sites)["until"] == (until if days_earlier else None)
    sites.owner.type("disallow", "author", "--leave")
    assert not sites.owner.read("grants")["grants"]


@pytest.mark.parametrize("change", ["--alpha=19", "--about=Another purpose"])
@pytest.mark.parametrize("days_earlier", [0, 10])
def test_revision_keeps_the_owners_date_of_release_0_14(sites, monkeypatch, change, days_earlier):
    create(sites, "risk")
    allow(sites)
    before = get_grant(sites)
    until = before["until"] - days_earlier * DAY_S
    store_as_release_0_14(sites, monkeypatch, Grant(until=until, standing=before["standing"]))
    sites.author.type("task", "revise", "risk", change, "--yes")
    sites.network.run(SETTLE_S)
    after = get_grant(sites)
    assert after["id"] != before["id"]
    assert after["until"] == until
    allow(sites, "--no-end")
    assert get_grant(sites)["until"] == (until if days_earlier else None)


def test_copies_stay_until_the_last_task_or_study_is_left(sites):
    allow(sites, "--exact-answers")
    create(sites, "risk")
    create(sites, "cohort")
    assert sites.ask_for_mean() < 0
    sites.owner.type("leave", "risk", "--yes")
    sites.network.restart([sites.owner])
    sites.owner.type("leave", "risk", "--yes")
    sites.network.run(SETTLE_S)
    assert list_copies(sites)
    sites.owner.type("leave", "cohort", "--yes")
    sites.network.run(SETTLE_S)
    assert not list_copies(sites)

    sites.owner.type("study", "accept", "cohort", "--yes")
    sites.network.run(SETTLE_S)
    assert sites.ask_for_mean() < 0


def test_data_remove_deletes_the_copies_that_an_earlier_release_left(sites, monkeypatch):
    allow(sites, "--exact-answers")
    create(sites, "cohort")
    assert sites.ask_for_mean() < 0
    with monkeypatch.context() as context:
        context.setattr(sites.owner.node.ledger, "delete_unused_copies", lambda scope: [])
        sites.owner.type("leave", "cohort", "--yes")
    sites.network.restart([sites.owner])
    assert list_copies(sites)
    sites.owner.type("data", "remove", "owner-0", "--yes")
    sites.network.run(SETTLE_S)
    assert not list_copies(sites)
    assert list((sites.owner.home.path / "snapshots").glob("*.view"))


@pytest.mark.parametrize("term", ["--every=1h", "--only=author"])
def test_publication_goes_on_while_a_term_forbids_secure_sums(sites, term):
    def is_published():
        sites.network.run(SETTLE_S)
        [task] = msgspec.convert(sites.owner.node.tasks(), list[PublishedTask])
        return not task.grant.is_shut

    create(sites, "risk")
    sites.owner.type("task", "accept", "risk", "--yes")
    outlet = {"broker": "mqtt://127.0.0.1:1883", "topic": "home/risk"}
    sites.owner.control.post("/tasks/risk/grant", {"publish": outlet})
    sites.owner.type("grant", "risk", term)
    assert is_published()
    assert "only predictions leave" in sites.owner.type("grants")
    sites.owner.type("pause")
    assert not is_published()
    assert "nothing leaves" in sites.owner.type("grants")


def list_decisions(device):
    return sorted(task["decision"] for task in device.daemon.tasks())


@pytest.mark.parametrize(("term", "every_s"), [("--no-terms", 0), ("--every=1h", 3600)])
def test_second_task_of_a_name_cannot_escape_the_owners_terms(sites, monkeypatch, term, every_s):
    allow(sites)
    create(sites, "risk")
    # The author's command would refuse the name, but another client need not.
    monkeypatch.setattr("peer.cli.repeated_creation.report_repetition", lambda *_: False)
    sites.owner.type("grant", "risk", term)
    sites.author.type(*REQUESTS["risk"][0].split(), "--drop=lab", "--yes")
    sites.network.run(SETTLE_S)
    assert [task["grant"]["every_s"] for task in sites.owner.daemon.tasks()] == [every_s] * 2


@pytest.mark.parametrize(
    ("withdrawal", "change"),
    [
        ("disallow author --leave", "close"),
        ("disallow author --leave", "revise"),
        ("leave risk --yes", "close"),
    ],
)
def test_new_standing_consent_does_not_rejoin_a_name_that_was_left(sites, withdrawal, change):
    allow(sites)
    create(sites, "risk")
    sites.owner.type(*withdrawal.split())
    sites.network.run(SETTLE_S)
    if change == "close":
        sites.author.type("task", "close", "risk", "--yes")
    else:
        sites.author.type("task", "revise", "risk", "--about=Another purpose", "--yes")
    sites.network.run(SETTLE_S)
    allow(sites)
    if change == "close":
        create(sites, "risk")
    [task] = [task for task in sites.owner.daemon.tasks() if not task["is_closed"]]
    assert task["decision"] == "offered"


@pytest.mark.parametrize(("kind", "name"), [("task", "risk"), ("study", "cohort")])
@pytest.mark.parametrize(("value", "is_kept"), [("2024", False), ("0", True)])
def test_column_with_a_number_for_its_name_is_not_withheld(sites, kind, name, value, is_kept):
    first = sites.network.folder / "owner-0.csv"
    yearly = sites.network.folder / "yearly.csv"
    rows = first.read_text()
    yearly.write_text(rows.replace("lab", "2024") if value == "2024" else rows)
    create(sites, name)
    accept = [kind, "accept", name, "--yes"]
    sites.owner.type(*accept, "--data", yearly, "--map", f"lab={value}")
    output = sites.owner.type(*accept, "--data", first, "--map", "age=age")
    assert ("Still withheld: lab" in output) == is_kept
    assert (f"{value} (as lab)" in output) == is_kept


def test_column_with_a_number_for_its_name_is_not_called_withheld(sites):
    yearly = sites.network.folder / "yearly.csv"
    yearly.write_text((sites.network.folder / "owner-0.csv").read_text().replace("lab", "2024"))
    create(sites, "risk")
    sites.owner.type("task", "accept", "risk", "--data", yearly, "--map", "lab=2024", "--yes")
    assert "withheld" not in sites.owner.type("task", "accept", "risk", "--yes")


def test_task_that_was_left_does_not_rejoin_as_a_later_revision(sites):
    allow(sites)
    create(sites, "risk")
    sites.owner.type("disallow", "author", "--leave")
    sites.network.run(SETTLE_S)
    allow(sites)
    sites.author.type("task", "revise", "risk", "--about=Another purpose", "--yes")
    sites.network.run(SETTLE_S)
    assert "accepted" not in list_decisions(sites.owner)


def test_too_few_recipients_for_a_custom_round_are_warned_of_at_each_acceptance(sites):
    create_custom_task(sites)
    assert "It shares" not in sites.owner.type("task", "accept", "own", "--yes")
    assert "never contribute" in sites.owner.type("grant", "own", "--only=author")
    assert "never contribute" in sites.owner.type("task", "accept", "own", "--yes")
    sites.owner.type("grant", "own", "--only=author", "--only=third")
    assert get_grant(sites)["warnings"] == []


def test_name_of_an_erased_task_does_not_lead_to_its_closed_namesake(sites):
    create(sites, "risk")
    sites.owner.type("task", "accept", "risk", "--yes")
    sites.network.run(SETTLE_S)
    sites.author.type("task", "close", "risk", "--yes")
    sites.network.run(SETTLE_S)
    closed = get_grant(sites)["id"]
    create(sites, "risk")

    def find_model():
        with mock.patch("peer.home.store.read_saved", return_value=sites.owner.disk.saved()):
            return load_saved_task(sites.owner.daemon.home.path, "risk", for_model=True)[0].hex()

    assert find_model() == closed
    sites.owner.type("task", "accept", "risk", "--yes")
    sites.owner.type("leave", "risk", "--erase", "--yes")
    assert find_model() != closed


def test_erasure_names_the_closed_namesakes_that_keep_rows(sites):
    ids = []
    for is_accepted in (True, False, True):
        create(sites, "risk")
        if is_accepted:
            sites.owner.type("task", "accept", "risk", "--yes")
        sites.network.run(SETTLE_S)
        tasks = sites.owner.read("task", "list")["tasks"]
        ids += [task["id"][:8] for task in tasks if task["id"][:8] not in ids]
        sites.author.type("task", "close", "risk", "--yes")
        sites.network.run(SETTLE_S)
    first, _, last = ids
    output = sites.owner.type("leave", last, "--erase", "--yes")
    [advice] = re.findall(r"To delete them: chinwag .*(leave .*)", output)
    assert advice == f"leave {first} --erase"
    assert "Another task" not in sites.owner.type(*advice.split(), "--yes")


def test_grants_tell_a_closed_task_from_its_namesake(sites):
    create_custom_task(sites)
    sites.owner.type("task", "accept", "own", "--yes")
    closed = get_grant(sites)["id"]
    assert ", closed" not in sites.owner.type("grants")
    sites.author.type("task", "close", "own", "--yes")
    sites.network.run(SETTLE_S)
    create_custom_task(sites)
    sites.owner.type("task", "accept", "own", "--yes")
    output = sites.owner.type("grants")
    assert f"own ({closed[:8]}), closed" in output
    assert output.count(", closed") == 1


def test_revision_of_work_that_the_owner_accepted_gets_no_standing_end(sites):
    create(sites, "risk")
    sites.owner.type("task", "accept", "risk", "--yes")
    allow(sites)
    sites.author.type("task", "revise", "risk", "--alpha=19", "--yes")
    sites.network.run(SETTLE_S)
    grant = get_grant(sites)
    assert (grant["until"], grant.get("standing")) == (None, None)


def test_revision_keeps_the_end_of_the_withdrawn_consent_that_accepted_it(sites):
    allow(sites, "--until=2027-02-01")
    create(sites, "risk")
    before = get_grant(sites)
    sites.owner.type("disallow", "author")
    allow(sites, "--no-end")
    sites.author.type("task", "revise", "risk", "--alpha=19", "--yes")
    sites.network.run(SETTLE_S)
    after = get_grant(sites)
    assert after["id"] != before["id"]
    assert (after["until"], after["standing"]) == (before["until"], before["standing"])


@pytest.mark.parametrize(
    ("change", "has_other_file", "decision"),
    [
        ("--alpha=19", True, "accepted"),
        ("--about=another purpose", True, "offered"),
        ("--about=another purpose", False, "accepted"),
    ],
)
def test_revision_never_returns_to_the_file_of_the_standing_consent(
    sites, change, has_other_file, decision
):
    allow(sites)
    create(sites, "risk")
    path = sites.network.folder / "owner-0.csv"
    if has_other_file:
        path = shutil.copy(path, path.with_name("other.csv"))
    sites.owner.type("task", "accept", "risk", "--data", path, "--yes")
    sites.author.type("task", "revise", "risk", change, "--yes")
    sites.network.run(SETTLE_S)
    [task] = sites.owner.daemon.tasks()
    assert task["decision"] == decision
    assert sites.owner.daemon.sources.table(bytes.fromhex(task["id"]), "risk").source == str(path)


def test_revision_of_a_revision_that_waits_for_the_owner_waits_too(sites):
    allow(sites)
    create(sites, "risk")
    path = shutil.copy(sites.network.folder / "owner-0.csv", sites.network.folder / "other.csv")
    sites.owner.type("task", "accept", "risk", "--data", path, "--yes")
    for number in range(3):
        sites.author.type("task", "revise", "risk", f"--about=purpose {number}", "--yes")
        sites.network.run(SETTLE_S)
        assert list_decisions(sites.owner) == ["offered"]


def test_fault_in_one_description_leaves_the_other_tasks_in_the_status(sites):
    create(sites, "risk")
    create(sites, "slim")
    describe = StatusReporter._describe_task

    def fail_for_risk(reporter, participation, *arguments):
        if participation.task.name == "risk":
            raise KeyError("planted")
        return describe(reporter, participation, *arguments)

    with mock.patch.object(StatusReporter, "_describe_task", fail_for_risk):
        output = sites.owner.type("status")
        states = {task["name"]: task["state"] for task in sites.owner.read("status")["tasks"]}
    assert "cannot be described" in output
    assert states == {"risk": "failed", "slim": "offered"}


def test_task_is_created_after_its_namesakes_grant_has_expired(sites):
    create(sites, "risk")
    sites.author.type("grant", "risk", "--until", "2020-01-01")
    sites.author.type("task", "close", "risk", "--yes")
    words = [*REQUESTS["risk"][0].split(), "--yes"]
    assert "--no-terms" in sites.author.type(*words, code=Exit.REFUSED)
    sites.author.type(*words, "--no-terms")
    assert sites.author.read("grants")["grants"][-1]["until"] is None
