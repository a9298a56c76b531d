"""Feeds from the owner's point of view: commands, a real daemon, Mosquitto and an SQLite
database.
"""

import json
import sqlite3
import subprocess
import sys
import time
import urllib.request
from contextlib import closing
from pathlib import Path

import pytest
from paho.mqtt.publish import single as publish

from peer.cli import main
from peer.client.sources import is_empty_feed
from peer.demo.peer_processes import READY_TIMEOUT_S, DemoNetwork
from peer.local_api.api_client import API
from peer.text.errors import Exit
from tests.peer.relay.mosquitto import Mosquitto

PASSWORD = "n0t-in-any-message"


def wait_until(condition):
    deadline = time.monotonic() + 120
    while not (result := condition()):
        assert time.monotonic() < deadline
        time.sleep(0.1)
    return result


@pytest.fixture
def peer():
    with DemoNetwork(["meter"], [[]], "", is_kept=False) as network:
        network.create_homes()
        yield network.peers[0]


@pytest.fixture
def run(capsys):
    """Return a function that runs a command for a home folder and returns what it printed, which
    never includes the password.
    """

    def run_command(home, *words, code=0):
        result = main(["--home", str(home), *map(str, words)])
        printed = "".join(capsys.readouterr())
        assert result == code, printed
        assert PASSWORD not in printed
        return printed

    return run_command


@pytest.fixture
def broker(tmp_path):
    subprocess.run(
        ["mosquitto_passwd", "-b", "-c", tmp_path / "passwords", "reader", PASSWORD],
        check=True,
        capture_output=True,
    )
    running = Mosquitto(tmp_path, "user root", f"password_file {tmp_path / 'passwords'}")
    yield running
    running.kill()


def execute(path, script):
    with closing(sqlite3.connect(path)) as database:
        database.executescript(script)


@pytest.mark.slow
def test_mqtt_feed_is_added_watched_and_removed(peer, run, broker, monkeypatch):
    peer.start()
    control = peer.control(time.monotonic() + 4 * READY_TIMEOUT_S)
    assert "feeds" not in control.get("/status")
    add = [
        "data",
        "add",
        broker.url.replace("//", "//reader@"),
        "--topic",
        "home/+/power",
        "--name",
        "power",
    ]
    assert "refuses this user and password" in run(peer.home, *add, code=1)
    assert not (peer.home / "feeds").exists()
    monkeypatch.setenv("CHINWAG_FEED_PASSWORD", PASSWORD)
    run(peer.home, *add)
    assert "has recorded no reading yet" in run(peer.home, "data", "check", "power", code=2)

    def send_reading():
        publish(
            "home/hall/power",
            "41.5",
            hostname="127.0.0.1",
            port=broker.port,
            auth={"username": "reader", "password": PASSWORD},
        )
        return control.get("/status")["feeds"][0]["rows"] > 2

    wait_until(send_reading)
    columns = json.loads(run(peer.home, "--json", "data", "check", "power").splitlines()[0])[
        "columns"
    ]
    assert [(column["name"], column["high"]) for column in columns] == [
        ("time", None),
        ("hall.power", 41.5),
    ]

    broker.kill()
    wait_until(lambda: "failing since" in run(peer.home, "status"))
    assert "The last good table stays in use" in run(peer.home, "data", "list")
    assert json.loads(run(peer.home, "--json", "data", "list"))["datasets"][0]["feed"]["error"]
    assert 'chinwag_feed_failing{dataset="power"} 1' in fetch_metrics(peer.home)
    holders = [
        path
        for path in peer.home.parent.rglob("*")
        if path.is_file() and PASSWORD.encode() in path.read_bytes()
    ]
    assert [(path.name, path.stat().st_mode & 0o077) for path in holders] == [("feed.json", 0)]

    run(peer.home, "data", "remove", "power", "--yes")
    assert control.get("/status")["feeds"] == []
    assert not (peer.home / "feeds").exists()


@pytest.mark.slow
def test_setup_waits_for_the_first_reading_of_a_feed(peer, run, broker, monkeypatch):
    monkeypatch.setenv("CHINWAG_FEED_PASSWORD", PASSWORD)
    run(
        peer.home,
        "data",
        "add",
        broker.url.replace("//", "//reader@"),
        "--topic",
        "home/+/power",
        "--name",
        "power",
    )
    peer.start()
    peer.control(time.monotonic() + 4 * READY_TIMEOUT_S)
    setup = ["setup", "--data", "power", "--allow", "--exact-answers", "--devices", "2"]
    with monkeypatch.context() as patch:
        patch.setattr("peer.cli.membership.setup.FIRST_READING_TIMEOUT_S", 0.0)
        assert "the setup is incomplete" in run(peer.home, *setup, code=Exit.TIMEOUT)

    def send_reading_and_check(home, table):
        publish(
            "home/hall/power",
            "41.5",
            hostname="127.0.0.1",
            port=broker.port,
            auth={"username": "reader", "password": PASSWORD},
        )
        return is_empty_feed(home, table)

    monkeypatch.setattr("peer.cli.membership.setup.is_empty_feed", send_reading_and_check)
    printed = run(peer.home, *setup)
    assert "hall.power" in printed
    assert "--data power --allow --exact-answers" in printed


def fetch_metrics(home):
    address = json.loads((home / "control.json").read_text())
    request = urllib.request.Request(
        f"{address['url']}{API}/metrics", headers={"Authorization": f"Bearer {address['token']}"}
    )
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as response:
        return response.read().decode()


@pytest.mark.slow
def test_sql_feed_that_was_added_offline_runs_in_the_daemon_until_its_dataset_is_removed(
    peer, run, tmp_path
):
    pytest.importorskip("sqlalchemy")
    database = tmp_path / "ward.db"
    execute(database, "CREATE TABLE stays (age, days); INSERT INTO stays VALUES (70, 3), (55, 8)")
    assert "2 rows and 2 columns" in run(
        peer.home, "data", "add", f"sqlite:///{database}", "--table", "stays"
    )
    execute(database, "ALTER TABLE stays RENAME days TO nights; INSERT INTO stays VALUES (61, 1)")
    state = peer.home / "feeds" / "sql-stays" / "state.json"
    state.write_text(json.dumps(json.loads(state.read_text()) | {"attempted_at": 0}))

    peer.start()
    control = peer.control(time.monotonic() + 4 * READY_TIMEOUT_S)
    wait_until(lambda: " data refresh stays --new-columns" in run(peer.home, "status"))
    assert "3 rows" in run(peer.home, "data", "refresh", "stays", "--new-columns")
    wait_until(lambda: control.get("/status")["feeds"][0]["error"] is None)

    control.post("/datasets/stays/remove", timeout_s=120)
    control.post("/reload")
    assert control.get("/status")["feeds"] == []
    assert not state.parent.exists()


@pytest.mark.slow
def test_replacing_a_feed_keeps_the_dataset_and_refuses_another_table(peer, run, tmp_path):
    pytest.importorskip("sqlalchemy")
    execute(
        tmp_path / "ward.db",
        "CREATE TABLE stays (age, days); INSERT INTO stays VALUES (70, 3), (55, 8), (61, 1)",
    )
    (tmp_path / "stays.csv").write_text("age,days\n1,2\n3,4\n")
    before = json.loads(run(peer.home, "--json", "--quiet", "data", "add", tmp_path / "stays.csv"))[
        "dataset"
    ]
    replace = [
        "data",
        "add",
        f"sqlite:///{tmp_path / 'ward.db'}",
        "--name",
        "stays",
        "--replace",
        "--query",
    ]
    run(peer.home, *replace, "SELECT * FROM stays")
    run(peer.home, *replace, "SELECT * FROM stays WHERE age > 60")
    assert "it is another table" in run(peer.home, *replace, "SELECT 1 AS a, 2 AS b", code=1)
    [after] = json.loads(run(peer.home, "--json", "data", "list"))["datasets"]
    assert (after["id"], after["budget"], after["feed"]["rows"]) == (
        before["id"],
        before["budget"],
        2,
    )
    assert Path(after["source"]).read_text() == "age,days\n70,3\n61,1\n"


def test_address_in_place_of_a_file_is_refused_without_its_password(run, tmp_path):
    assert "data add ADDRESS" in run(
        tmp_path, "data", "check", f"postgresql://me:{PASSWORD}@127.0.0.1:1/db", code=2
    )


@pytest.mark.parametrize(
    ("words", "problem"),
    [
        (["mqtt://127.0.0.1:1"], "needs at least one --topic"),
        (["mqtt://127.0.0.1:1", "--topic", "a/#/b"], "# must be the last level"),
        (["mqtt://127.0.0.1:1", "--topic", "a", "--table", "t"], "--table does not apply"),
        (
            [f"mqtt://me:{PASSWORD}@127.0.0.1:1/topic", "--topic", "a"],
            "give the topic with --topic",
        ),
        (["wss://127.0.0.1:1"], "needs at least one --topic"),
        ([f"postgresql://me:{PASSWORD}@127.0.0.1:1/db"], "exactly one of --table"),
        (["sqlite:///a.db", "--query", "DELETE FROM t"], "single SELECT"),
        (["sqlite:///a.db", "--table", "t", "--every", "1s"], "at least 10s"),
        (["sqlite:///a.db", "--table", "t", "--name", "t", "--replace"], "existing dataset"),
        (["https://example.invalid/rows.csv"], "Download the file"),
        (["rows.csv", "--every", "1h"], "--every needs the address"),
    ],
)
def test_unsuitable_options_are_refused_before_anything_is_stored(run, tmp_path, words, problem):
    assert problem in run(tmp_path / "home", "data", "add", *words, code=2)
    assert not (tmp_path / "home").exists()


@pytest.mark.slow
def test_daemon_and_commands_load_no_code_of_feeds():
    program = (
        "import sys, peer.peer_process, peer.cli.status, peer.cli.datasets.commands;"
        "print([name for name in sys.modules if name.startswith(('peer.feeds', 'sqlalchemy', 'aiomqtt'))])"
    )
    assert (
        subprocess.run(
            [sys.executable, "-c", program], capture_output=True, text=True, check=True
        ).stdout
        == "[]\n"
    )
