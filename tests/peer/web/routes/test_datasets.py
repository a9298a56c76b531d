"""Tests of the upload, profile and preview endpoints on a real daemon."""

from __future__ import annotations

import asyncio
import http.client
import json
import os
import socket
import stat
import sys
import time
import zipfile
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest

from peer.home import uploads
from peer.home.config import (
    Config,
    Home,
    PeerTable,
    RowsTable,
    load_config,
    save_config,
    save_identity,
)
from peer.local_api.api_client import API, Control
from peer.peer_process import create_daemon
from peer.text.errors import ControlError, Exit
from protocol.membership.identity import found_network

METER = "taken,temp,place,fault,note\n" + "".join(
    f"2026-03-{1 + n % 28:02} 08:00,{'' if n == 3 else 40 + n % 10},{'hall' if n % 2 else 'yard'},{'yes' if n % 3 else 'no'},note {n}\n"
    for n in range(60)
)


def run_with_daemon(
    path: Path, act: Callable[[Control], None], rows: RowsTable | None = None
) -> Home:
    """Run an isolated daemon and call `act` with an API client in a thread."""
    home = Home(path / "home")
    peer = PeerTable(name="pi", port=0, discovery=("static",), interfaces=("127.0.0.1",))
    save_config(home, Config(peer=peer, rows=rows or RowsTable()))
    save_identity(home, found_network(b"r" * 32, b"a" * 32, b"p" * 32, time.time()))

    async def run() -> None:
        daemon = create_daemon(home, load_config(home))
        running = asyncio.create_task(daemon.run())
        while not home.control.exists() and not running.done():
            await asyncio.wait([running], timeout=0.01)
        try:
            await asyncio.to_thread(act, Control.of(home.path))
        finally:
            daemon.stop()
            await running

    asyncio.run(run())
    return home


def upload_file(
    control: Control, name: str, content: bytes, length: int | None = None, sheet: str = ""
) -> dict[str, Any]:
    """Upload a file as the page does and return its profile. Raises ControlError on an error
    response.
    """
    connection = http.client.HTTPConnection(control.host, control.port, timeout=60)
    connection.putrequest("POST", f"{API}/data?name={quote(name)}&sheet={quote(sheet)}")
    connection.putheader("Authorization", f"Bearer {control.token}")
    connection.putheader("Content-Length", str(len(content) if length is None else length))
    connection.endheaders(content)
    answer = connection.getresponse()
    found = json.loads(answer.read())
    connection.close()
    if answer.status != 200:
        raise ControlError(found["error"], found["next"], found["exit"])
    data: dict[str, Any] = found["data"]
    return data


def expect_error(call: Callable[[], object]) -> ControlError:
    with pytest.raises(ControlError) as caught:
        call()
    return caught.value


def wait_for(holds: Callable[[], bool]) -> None:
    until = time.monotonic() + 60.0
    while not holds():
        assert time.monotonic() < until
        time.sleep(0.01)


def get_profile(control: Control) -> dict[str, Any]:
    """Wait until profiling finishes and return the response of `GET /data`."""
    wait_for(lambda: not control.get("/data")["reading"])
    return control.get("/data")


def list_uploads(home: Path) -> list[str]:
    """List the upload folder, including partial files."""
    # Unlike `glob`, this tolerates a folder that the daemon deletes meanwhile.
    walk = os.walk(home / "dropped")
    return sorted(name for _, folders, files in walk for name in (*folders, *files))


@pytest.mark.slow
def test_upload_becomes_default_data_and_is_profiled(tmp_path: Path) -> None:
    def act(control: Control) -> None:
        assert control.get("/data") == {
            "data": None,
            "reading": False,
            "error": None,
            "next": None,
            "others": {},
            "is_copy": False,
        }
        found = upload_file(control, "meter.csv", METER.encode())
        assert (found["source"], found["rows"], found["target"], found["classes"]) == (
            "meter.csv",
            60,
            "fault",
            {"no": 20, "yes": 40},
        )
        columns = {column["name"]: column for column in found["columns"]}
        assert [name for name, column in columns.items() if column["is_used"]] == [
            "taken",
            "temp",
            "place",
        ]
        assert [columns["temp"][key] for key in ("holds", "missing", "low", "high")] == [
            "number",
            1,
            40,
            49,
        ]
        assert columns["temp"]["histogram"] == [6, 6, 6, 5, 6, 6, 6, 6, 6, 6]
        assert columns["place"]["texts"] == ["hall", "yard"]
        assert (found["remarks"], found["choices"]) == (
            ["Left out: note (nearly all values are unique)."],
            [],
        )
        assert control.get("/data")["data"] == found

        # A file that is not a table is rejected with the reader's message, and the previous file
        # stays.
        for name, content, sentence in (
            (
                "photo.jpg",
                b"\xff\xd8\xff\xe0" + bytes(range(256)) * 9,
                "photo.jpg is a binary file, not a text table; export it as CSV.",
            ),
            ("empty.csv", b"", "empty.csv is empty."),
            (
                "bill.pdf",
                b"%PDF-1.7\n1 0 obj\n",
                "bill.pdf is a PDF, not a text table; export it as CSV.",
            ),
            ("../../list.txt", b"milk\nbread\n", "-..-list.txt has one column only; a table needs"),
        ):
            refusal = expect_error(partial(upload_file, control, name, content))
            assert refusal.sentence.startswith(sentence)
            assert refusal.exit == Exit.SCHEMA
        assert control.get("/data")["data"] == found
        assert list_uploads(control.home or tmp_path) == ["meter.csv"]

    home = run_with_daemon(tmp_path, act)
    file = home.path / "dropped" / "meter.csv"
    assert load_config(home).rows == RowsTable(str(file), "fault")
    assert file.read_text() == METER
    if sys.platform != "win32":
        assert stat.S_IMODE(file.stat().st_mode) == 0o600


def test_oversized_or_interrupted_upload_leaves_no_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(uploads, "MAX_BYTES", 2**20)

    def act(control: Control) -> None:
        said = expect_error(lambda: upload_file(control, "video.csv", b"", 2**40))
        assert (
            said.sentence
            == "video.csv is larger than 1 MiB, the most that a file of rows may have."
        )
        # The limit also applies while streaming, regardless of the declared length.
        assert (
            expect_error(lambda: upload_file(control, "video.csv", b"a,b\n" * 2**18 + b"1")).exit
            == Exit.USAGE
        )
        with socket.create_connection((control.host, control.port)) as line:
            head = f"POST {API}/data?name=a.csv HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {control.token}\r\n"
            line.sendall(f"{head}Content-Length: 100\r\n\r\na,b\n1,2\n".encode())
            wait_for(lambda: list_uploads(tmp_path / "home") != [])
        wait_for(lambda: list_uploads(tmp_path / "home") == [])
        assert control.get("/data")["data"] is None

    run_with_daemon(tmp_path, act)


@pytest.mark.slow
def test_owner_sets_target_and_overrides_formats(tmp_path: Path) -> None:
    own = tmp_path / "sleep.csv"
    own.write_text(
        "bed,hours,mood\n"
        + "".join(f"0{n % 10}:{10 + n % 50},{n % 9},{n % 8}\n" for n in range(60))
    )

    def act(control: Control) -> None:
        found = get_profile(control)["data"]
        assert (found["source"], found["target"], found["card"]["model"]) == (
            "sleep.csv",
            "mood",
            "lda",
        )
        choices = {choice["otherwise"]: choice for choice in found["choices"]}
        assert list(choices) == ["Treat mood as a number", "It is a duration"]
        assert (
            choices["Treat mood as a number"]["note"]
            == "mood has 8 distinct integers, treated as class labels."
        )

        said = {key: choices["Treat mood as a number"][key] for key in ("kinds", "map")}
        found = control.post("/data/target", {"target": "mood", **said})["data"]
        assert (found["card"]["model"], found["said"]) == (
            "ridge",
            {"kinds": {"mood": "number"}, "map": {}},
        )
        found = control.post("/data/target", {"target": "hours", "kinds": {"mood": ""}})["data"]
        assert (found["target"], found["said"], get_profile(control)["data"]) == (
            "hours",
            {"kinds": {}, "map": {}},
            found,
        )
        assert expect_error(
            lambda: control.post("/data/target", {"target": "hour"})
        ).sentence.startswith("sleep.csv has no column hour")

        own.write_text("a,b\n1,2\n")
        assert get_profile(control)["data"]["rows"] == 1
        own.unlink()
        assert get_profile(control) == {
            "data": None,
            "reading": False,
            "error": f"There is no file {own}.",
            "next": "check the name and folder of the file",
            "others": {},
            "is_copy": False,
            "source": str(own),
            "layout": {},
        }

    assert load_config(run_with_daemon(tmp_path, act, RowsTable(str(own)))).rows == RowsTable(
        str(own), "hours"
    )


@pytest.mark.slow
def test_task_switches_to_new_upload_if_columns_fit(tmp_path: Path) -> None:
    def act(control: Control) -> None:
        card = upload_file(control, "meter.csv", METER.encode())["card"] | {"privacy": "open"}
        task = control.post("/tasks", {**card, "name": "pumps", "about": "Will it fail?"})["id"]
        other = "Temp_C,day,room,fault,colour\n" + "".join(
            f"{n},2026-01-{1 + n:02},hall,no,red\n" for n in range(30)
        )
        seen = control.get(f"/tasks/{task}/preview")
        assert (seen["source"], seen["rows"], seen["error"], seen["map"]) == (
            "meter.csv",
            60,
            None,
            {},
        )
        assert seen["columns"] == ["taken", "temp", "place", "fault", "note"]
        assert seen["used"] == ["taken", "temp", "place", "fault"]
        # The log is too short for a season.
        assert seen["three"][0] == ["Wednesday 08:00", "49", "hall", "yes", "note 59"]
        assert control.post(f"/tasks/{task}/accept", {}, 60.0)["report"]["rows"] == 60

        # With the same columns, the task moves to the new file. The old one stays.
        assert (
            upload_file(control, "newer.csv", METER.replace("note", "remark").encode())["unfit"]
            == {}
        )
        assert list_uploads(tmp_path / "home") == ["meter.csv", "newer.csv"]
        # With different columns, the task keeps the old file and reports the missing columns.
        unfit = upload_file(control, "newer.csv", other.encode())["unfit"]
        assert unfit["pumps"].startswith("newer.csv has no column taken, temp, place.")
        assert list_uploads(tmp_path / "home") == ["meter.csv", "newer (2).csv", "newer.csv"]
        tasks = load_config(Home(tmp_path / "home")).tasks
        assert tasks["pumps"].source == str(tmp_path / "home" / "dropped" / "newer.csv")

        assert get_profile(control)["others"] == {task: "newer.csv"}
        # An upload that lacks a column of the file with its name does not overwrite that file.
        assert upload_file(control, "newer.csv", METER.encode())["unfit"] == {}
        assert "newer (3).csv" in list_uploads(tmp_path / "home")
        assert "remark" in (tmp_path / "home/dropped/newer.csv").read_text()
        assert upload_file(control, "other.csv", other.encode())["unfit"].keys() == {"pumps"}

        again = control.post("/tasks", {**card, "name": "again"})["id"]
        seen = control.get(f"/tasks/{again}/preview")
        assert (seen["source"], seen["rows"], seen["missing"]) == (
            "other.csv",
            0,
            ["taken", "temp", "place"],
        )
        assert seen["suggested"] == {"temp": "Temp_C"}
        assert seen["next"] == "chinwag data map again taken=COLUMN temp=Temp_C place=COLUMN"
        seen = control.post(
            f"/tasks/{again}/preview", {"map": {"temp": "Temp_C", "taken": "day", "place": "room"}}
        )
        assert (seen["error"], seen["map"]) == (
            None,
            {"temp": "Temp_C", "taken": "day", "place": "room"},
        )
        assert seen["columns"] == ["temp", "taken", "place", "fault", "colour"]
        assert [row[0] for row in seen["three"]] == ["29", "28", "27"]

    run_with_daemon(tmp_path, act)


def test_preview_reports_missing_data_file(tmp_path: Path) -> None:
    def act(control: Control) -> None:
        card = {
            "name": "pumps",
            "columns": [{"name": "temp"}],
            "target": {"name": "load"},
            "model": "ridge",
            "privacy": "open",
        }
        seen = control.get(f"/tasks/{control.post('/tasks', card)['id']}/preview")
        assert (seen["source"], seen["three"]) == (None, [])
        assert seen["error"] == "This device has no rows for the task 'pumps' yet."
        assert (
            expect_error(lambda: control.get("/tasks/nothing/preview")).sentence
            == "There is no task 'nothing'."
        )

    run_with_daemon(tmp_path, act)


@pytest.mark.slow
def test_upload_selects_an_archive_member(tmp_path):
    path = tmp_path / "export.zip"
    with zipfile.ZipFile(path, "w") as archive:
        archive.writestr("codes.csv", "code,level\n1,2\n")
        archive.writestr("2026/meter.csv", METER)

    def act(control):
        assert (
            "--sheet"
            in expect_error(lambda: upload_file(control, path.name, path.read_bytes())).next
        )
        assert (
            upload_file(control, path.name, path.read_bytes(), sheet="2026/meter.csv")["rows"] == 60
        )
        assert control.post("/data/target", {"target": "temp"})["data"]["rows"] == 60
        assert control.get("/data")["is_copy"]

    run_with_daemon(tmp_path, act)


@pytest.mark.slow
def test_proposed_layout_is_applied_and_invalid_settings_change_nothing(tmp_path):
    visits = "".join(
        f"P{n // 3:03},{'' if n % 3 else 30 + n},{n * 7 % 13}.5,{'yes' if n % 2 else 'no'}\n"
        for n in range(60)
    )

    def act(control):
        [choice] = upload_file(
            control, "visits.csv", f"patient id,age,lab,outcome\n{visits}".encode()
        )["layout_choices"]
        carried = control.post("/data/layout", {choice["option"]: choice["value"]}, 60)["data"]
        assert (carried["layout"], carried["layout_choices"], carried["columns"][1]["missing"]) == (
            {"carry": "patient id"},
            [],
            0,
        )
        assert (
            expect_error(lambda: control.post("/data/layout", {"pivot": "a,b,c"}, 60)).exit
            == Exit.SCHEMA
        )
        assert (
            expect_error(lambda: control.post("/tree-limits", {"max_bins": 1})).exit == Exit.USAGE
        )

    config = load_config(run_with_daemon(tmp_path, act))
    assert config.rows.source.endswith("visits.csv#carry=patient id")
    assert config.peer.tree_max_bins == 255
