"""Tests of SQL feeds against real database servers."""

import asyncio
import csv
import sqlite3
import time
from contextlib import closing
from pathlib import Path

import pytest
from msgspec.structs import replace

from peer.feeds import sql_feed
from peer.feeds.sql_addresses import resolve_tls_files, split_database_url
from peer.feeds.sql_feed import SqlFeed, UpdateFailed, normalize_query, update_table
from peer.feeds.storage import FeedState, SqlSettings, choose_folder
from peer.tabular.profiling.dataset_profile import profile_source
from peer.text.errors import ControlError
from tests.peer.tabular.device_logs import (
    TRANSPORTED_LOGS,
    list_wrong_days,
    make_log,
    read_as_new_task,
)

pytest.importorskip("sqlalchemy")

from .databases import CHOSEN, PASSWORD, SERVERS

EXAMPLES = Path(__file__).parents[3] / "examples" / "feeds"


@pytest.fixture(
    scope="module", params=[pytest.param(name, marks=pytest.mark.slow) for name in CHOSEN]
)
def server(request):
    kind = SERVERS[request.param]
    if kind.program is None:
        pytest.skip(f"the database server is missing: install {kind.package}")
    with kind() as running:
        yield running


@pytest.fixture
def feed(tmp_path):
    created = choose_folder(tmp_path / "home", "sql", "stays")
    created.create_folder()
    return created


@pytest.fixture
def runner(server, feed):
    """A feed of the table `stays`, as it is after one successful update."""
    server.execute(
        "DROP TABLE IF EXISTS stays",
        "CREATE TABLE stays (id INT PRIMARY KEY, days INT)",
        "INSERT INTO stays VALUES (2, 5), (1, 3)",
    )
    feed.table.write_bytes(b"id,days\r\n1,3\r\n2,5\r\n")
    feed.save_state(
        FeedState(rows=2, columns=["id", "days"], numeric_columns=["id", "days"], updated_at=1.0)
    )
    return SqlFeed(feed, make_settings(server.url, table="stays"), "stays")


def make_settings(url, **fields):
    return SqlSettings(
        url=url,
        password=None if url.startswith("sqlite") else PASSWORD,
        every_s=3600,
        timeout_s=120,
        **fields,
    )


def read_cells(feed):
    with feed.table.open(newline="", encoding="utf-8") as file:
        return list(csv.reader(file))


def check_failure(runner, feed, problem):
    """Check that the failure is reported and stored, and that only the last good table remains."""
    assert runner.state.error.startswith(problem), runner.state.error
    assert feed.load_state() == runner.state
    assert (runner.state.rows, runner.state.updated_at) == (2, 1.0)
    assert read_cells(feed) == [["id", "days"], ["1", "3"], ["2", "5"]]
    assert sorted(path.name for path in feed.folder.iterdir()) == ["state.json", "stays.csv"]


def wait_until_no_session(server):
    deadline = time.monotonic() + 60
    while server.execute(server.list_sessions):
        assert time.monotonic() < deadline, "the query is still running on the server"
        time.sleep(0.1)


def test_values_arrive_as_the_table_reader_expects_them(server, feed):
    server.execute(
        "CREATE TABLE kinds (id INT PRIMARY KEY, dose DECIMAL(12, 8), seen TIMESTAMP NULL, born DATE, note VARCHAR(40))",
        "INSERT INTO kinds VALUES (2, NULL, NULL, NULL, NULL), (1, 0.00000012, '2026-03-04 05:06:07', '1950-01-02', 'Größe, \"5%\"\n:x')",
    )
    query = "SELECT * FROM kinds WHERE note IS NULL OR note LIKE '%:x' ORDER BY id"
    state = asyncio.run(update_table(feed, make_settings(server.url, query=query), FeedState(), ""))
    assert read_cells(feed) == [
        ["id", "dose", "seen", "born", "note"],
        ["1", "0.00000012", "2026-03-04 05:06:07", "1950-01-02", 'Größe, "5%"\n:x'],
        ["2", "", "", "", ""],
    ]
    assert (state.rows, state.numeric_columns) == (2, ["id", "dose"])
    assert feed.table.stat().st_mode & 0o077 == 0


def test_wrong_password_is_reported_without_it_and_an_unchanged_table_is_not_rewritten(
    runner, feed
):
    right = runner.settings
    # The server's message quotes this word as the user's name.
    runner.settings = replace(right, password="reader")
    asyncio.run(runner.update())
    check_failure(runner, feed, "The database refuses this user and password")
    assert "reader" not in runner.state.error
    assert runner.state.next == "chinwag data refresh stays --new-password"
    assert not runner.is_due(time.time() + 600)

    inode = feed.table.stat().st_ino
    runner.settings = right
    asyncio.run(runner.update())
    assert (runner.state.error, runner.state.failing_since, feed.table.stat().st_ino) == (
        None,
        None,
        inode,
    )


def test_unchanged_rows_write_nothing(runner, feed):
    asyncio.run(runner.update())
    paths = [feed.folder, *feed.folder.iterdir()]
    before = [path.stat().st_mtime_ns for path in paths]
    asyncio.run(runner.update())
    assert [path.stat().st_mtime_ns for path in paths] == before
    assert runner.state.updated_at > feed.load_state().updated_at


def test_values_that_the_driver_would_change_are_copied(server, feed):
    database = "ward"
    if server.scheme == "mariadb":
        columns = "a TIME, b VARBINARY(4), c BIT(9)"
        values = "'01:00', 'F', 257"
        expected = ["01:00:00", "F", "257"]
    else:
        database = "legacy"
        server.execute(
            "CREATE DATABASE legacy ENCODING SQL_ASCII TEMPLATE template0",
            "ALTER USER reader SET DateStyle = German",
        )
        server.execute("ALTER USER reader SET TimeZone = UTC")
        columns = "a TIME, b TEXT, c DATE, d TIMESTAMP, e TIMESTAMPTZ"
        values = "'24:00', 'F', 'infinity', '-infinity', '2026-03-04 05:06Z'"
        expected = ["24:00:00", "F", "infinity", "-infinity", "2026-03-04 05:06:00+00:00"]
    server.execute(
        f"CREATE TABLE odd ({columns})", f"INSERT INTO odd VALUES ({values})", database=database
    )
    asyncio.run(
        update_table(
            feed, make_settings(server.url.replace("ward", database), table="odd"), FeedState(), ""
        )
    )
    assert read_cells(feed)[1] == expected


@pytest.mark.parametrize(("host", "is_accepted"), [("localhost", True), ("127.0.0.1", False)])
def test_authority_verifies_the_name_of_the_server(
    server, runner, feed, monkeypatch, host, is_accepted
):
    with monkeypatch.context() as patch:
        patch.chdir(server.folder)
        url = server.url.replace("127.0.0.1", host)
        if server.scheme == "mariadb":
            url = resolve_tls_files(f"{url}?ssl_ca=server.pem&ssl_verify_identity=true", None)
        else:
            url = resolve_tls_files(url, "server.pem")
    runner.settings = replace(runner.settings, url=url)
    asyncio.run(runner.update())
    if is_accepted:
        assert runner.state.error is None
    else:
        check_failure(runner, feed, "No secure connection")


@pytest.mark.parametrize("device", TRANSPORTED_LOGS[:2], ids=str)
def test_known_signal_survives_the_database(server, feed, device):
    log = make_log(0, *device)
    rows = ", ".join(
        f"({number}, '{moment}', {value})" for number, (moment, value) in enumerate(log.rows)
    )
    server.execute(
        "DROP TABLE IF EXISTS meter",
        f"CREATE TABLE meter (id INT PRIMARY KEY, time TIMESTAMP, {log.column} DECIMAL(15, 5))",
        f"INSERT INTO meter VALUES {rows}",
    )
    asyncio.run(update_table(feed, make_settings(server.url, table="meter"), FeedState(), ""))
    assert not list_wrong_days(log, read_as_new_task(str(feed.table), log.column, 3600))


def test_dropped_connection_keeps_the_table_and_is_retried_soon(server, runner, feed):
    runner.settings = replace(
        runner.settings,
        table=None,
        query=f"SELECT seq AS id, 1 AS days FROM {server.format_numbers(10**10)}",
    )

    async def drop_connection():
        updating = asyncio.create_task(runner.update())
        while not updating.done() and not any(  # noqa: ASYNC110
            path.stat().st_size for path in feed.folder.glob("*.tmp")
        ):
            await asyncio.sleep(0.02)
        for (session,) in server.execute(server.list_sessions):
            server.execute(server.end_session.format(session))
        await updating

    asyncio.run(drop_connection())
    check_failure(runner, feed, "The connection to the database was lost")
    assert runner.is_due(time.time() + 301)


@pytest.mark.parametrize(
    ("query", "problem"),
    [
        (
            "SELECT id, days AS nights FROM stays",
            "The columns have changed: the result lacks days.",
        ),
        (
            "SELECT id, 'long' AS days FROM stays",
            "The columns have changed: there are no longer numbers in days.",
        ),
        ("SELECT * FROM stays WHERE id < 0", "The result has no rows."),
        ("SELECT * FROM departed", "The query failed: "),
    ],
)
def test_changed_schema_keeps_the_table(runner, feed, query, problem):
    runner.settings = replace(runner.settings, table=None, query=query)
    asyncio.run(runner.update())
    check_failure(runner, feed, problem)


def test_new_column_is_left_out_with_a_warning_while_new_rows_arrive(server, runner, feed):
    server.execute(
        "ALTER TABLE stays ADD COLUMN surname VARCHAR(9)",
        "INSERT INTO stays VALUES (3, 8, 'private')",
    )
    asyncio.run(runner.update())
    assert read_cells(feed) == [["id", "days"], ["1", "3"], ["2", "5"], ["3", "8"]]
    assert runner.state.warning.endswith(
        "surname. To add them: chinwag data refresh stays --new-columns"
    )


def test_endless_query_is_stopped_on_the_server(server, runner, feed):
    runner.settings = replace(
        runner.settings, table=None, query=f"SELECT 1 AS id, ({server.sleep}) AS days", timeout_s=1
    )
    asyncio.run(runner.update())
    check_failure(runner, feed, "The query took too long")
    wait_until_no_session(server)


def test_endless_result_is_stopped_at_the_size_limit(server, runner, feed, monkeypatch):
    monkeypatch.setattr(sql_feed, "MAX_TABLE_BYTES", 2**17)
    runner.settings = replace(
        runner.settings,
        table=None,
        query=f"SELECT seq AS id, 1 AS days FROM {server.format_numbers(10**10)}",
    )
    asyncio.run(runner.update())
    check_failure(runner, feed, "The result is too large")
    wait_until_no_session(server)


def test_select_that_would_write_is_refused_by_the_server(server, runner, feed):
    runner.settings = replace(runner.settings, table=None, query=server.write)
    asyncio.run(runner.update())
    check_failure(runner, feed, "A feed may only read")


def test_hospital_example_gives_one_row_per_finished_stay(server, feed):
    server.execute(
        "CREATE TABLE patients (id INT, born DATE, sex CHAR(1))",
        "CREATE TABLE admissions (id INT, patient_id INT, ward VARCHAR(9), admitted DATE, discharged DATE)",
        "CREATE TABLE results (admission_id INT, test VARCHAR(20), value DECIMAL(4, 2))",
        "INSERT INTO patients VALUES (7, '1950-06-01', 'F')",
        "INSERT INTO admissions VALUES (1, 7, 'ICU', '2020-01-01', '2020-01-09'), (2, 7, 'Surgery', '2020-02-01', '2020-02-03')",
        "INSERT INTO admissions VALUES (3, 7, 'ICU', '2021-01-01', NULL)",
        "INSERT INTO results VALUES (1, 'creatinine', 1.1), (1, 'creatinine', 1.45), (2, 'urea', 9)",
        (EXAMPLES / "hospital_view.sql").read_text(),
    )
    asyncio.run(
        update_table(feed, make_settings(server.url, table="finished_stays"), FeedState(), "")
    )
    assert read_cells(feed)[1:] == [
        ["7", "70", "F", "ICU", "1.45", "yes"],
        ["7", "70", "F", "Surgery", "", "no"],
    ]


def list_recorder_statements():
    hours = ", ".join(
        f"({sensor}, {1767225600 + 3600 * hour}, {sensor * hour}.5)"
        for hour in range(48)
        for sensor in (1, 2, 3)
    )
    return [
        "CREATE TABLE statistics_meta (id INT, statistic_id VARCHAR(255))",
        "CREATE TABLE statistics (metadata_id INT, start_ts DOUBLE PRECISION, mean DOUBLE PRECISION)",
        "INSERT INTO statistics_meta VALUES (1, 'sensor.house_power'), (2, 'sensor.outdoor_temperature'), (3, 'sensor.other')",
        f"INSERT INTO statistics VALUES {hours}",
        "ALTER TABLE statistics ADD COLUMN sum DOUBLE PRECISION",
        "UPDATE statistics SET sum = mean, mean = NULL WHERE metadata_id = 1",
    ]


def check_recorder_example(feed, url):
    query = normalize_query((EXAMPLES / "home_assistant.sql").read_text())
    asyncio.run(update_table(feed, make_settings(url, query=query), FeedState(), ""))
    time_column, power, temperature = profile_source(str(feed.table)).columns
    assert (time_column.date_range, power.high, temperature.high) == (
        "2026-01-01 to 2026-01-02",
        47.5,
        94.5,
    )


def test_home_assistant_example_on_a_server(server, feed):
    server.execute(*list_recorder_statements())
    check_recorder_example(feed, server.url)


@pytest.mark.slow
def test_home_assistant_example_on_sqlite(tmp_path, feed):
    with closing(sqlite3.connect(tmp_path / "recorder.db")) as database:
        database.executescript(";".join(list_recorder_statements()))
    check_recorder_example(feed, f"sqlite:///{tmp_path / 'recorder.db'}")


@pytest.mark.slow
def test_query_that_no_server_stops_is_ended_by_the_feed(tmp_path, feed, monkeypatch):
    monkeypatch.setattr(sql_feed, "GRACE_S", 0.0)
    sqlite3.connect(tmp_path / "empty.db").close()
    query = "WITH RECURSIVE n(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM n) SELECT COUNT(*) FROM n"
    settings = replace(
        make_settings(f"sqlite:///{tmp_path / 'empty.db'}", query=query), timeout_s=1
    )
    with pytest.raises(UpdateFailed, match="took too long"):
        asyncio.run(update_table(feed, settings, FeedState(), ""))
    assert list(feed.folder.iterdir()) == []


@pytest.mark.parametrize(
    ("text", "url", "password"),
    [
        ("postgres://me:p%40ss@db:5433/ward", "postgresql://me@db:5433/ward", "p@ss"),
        ("mariadb://me:p@/s?s@db/ward", "mariadb://me@db/ward", "p@/s?s"),
        (
            "postgresql://me@db/ward?password=pass&sslmode=require",
            "postgresql://me@db/ward?sslmode=require",
            "pass",
        ),
        ("postgresql://me@db/ward?password=p@ss", "postgresql://me@db/ward", "p@ss"),
        (
            "postgresql://me@clinic.example@db/ward",
            "postgresql://me%40clinic.example@db/ward",
            None,
        ),
        ("postgresql:///ward", "postgresql:///ward", None),
    ],
)
def test_password_is_taken_out_of_the_address(text, url, password):
    found = split_database_url(text)
    assert (found[0], found[2]) == (url, password)


@pytest.mark.parametrize(
    "query", ["DELETE FROM stays", "SELECT 1; DROP TABLE stays", "", "-- select\nDROP TABLE stays"]
)
def test_only_a_single_select_is_accepted(query):
    with pytest.raises(ControlError, match="single SELECT"):
        normalize_query(query)


def test_semicolons_in_text_and_comments_are_kept():
    assert (
        normalize_query("/* a; b */ select ';' -- it's c;\n; -- end")
        == "/* a; b */ select ';' -- it's c;"
    )
