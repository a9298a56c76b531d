"""End-to-end tests that unusable data files give a one-line error and exit code 6 in bounded time
and memory.

Each file is passed to `init`, which reads it in the CLI process, and to `task accept`, which reads
it in the daemon's trainer.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import msgspec
import pytest

from peer.client import subprocesses
from peer.home.config import Home, load_config, save_config

HEADER = "x,y,leak\n"
ROWS = "".join(f"{i % 7}.5,{i % 5},{'yes' if i % 3 else 'no'}\n" for i in range(60))

PATIENCE_S = 60.0
"""A generous timeout. Each step takes at most a second on an idle machine."""

MAX_BYTES = 400 * 2**20
"""Peak memory limit per process. Each normally uses about 150 MiB, so loading a 2 GB file would
exceed it.
"""


def write_sparse(path: Path, size: int, head: bytes = b"") -> None:
    """Create a sparse file of `size` bytes that starts with `head`."""
    with path.open("wb") as file:
        file.write(head)
        file.truncate(size)


def write_unreadable(path: Path) -> None:
    path.write_text(HEADER + ROWS)
    path.chmod(0)


@dataclass(frozen=True)
class BadFile:
    """A factory for an unusable file and its expected error. `at_init` is False for row errors,
    which `init` only warns about.
    """

    make: Callable[[Path], Any]
    says: str
    at_init: bool = True


BAD = {
    "missing": BadFile(lambda path: None, "There is no file"),
    "empty": BadFile(lambda path: path.touch(), "is empty"),
    "blank": BadFile(lambda path: path.write_text("\n \n\n"), "is empty"),
    "folder": BadFile(lambda path: path.mkdir(), "no file with rows in the folder"),
    "pipe": BadFile(lambda path: os.mkfifo(path), "not a file but a device or pipe"),
    "locked": BadFile(write_unreadable, "permission denied"),
    "binary": BadFile(lambda path: path.write_bytes(bytes(range(256)) * 64), "is a binary file"),
    "workbook": BadFile(
        lambda path: path.write_bytes(b"PK\x03\x04" + bytes(999)),
        "a damaged workbook or an unsupported archive",
    ),
    "sparse-2-gb": BadFile(lambda path: write_sparse(path, 2 * 2**30), "2,048 MiB"),
    "sparse-200-mb": BadFile(
        lambda path: write_sparse(path, 200 * 2**20, HEADER.encode()), "is a binary file"
    ),
    "one-endless-line": BadFile(
        lambda path: path.write_bytes(HEADER.encode() + b"1" * 2**26),
        "has more than 1,048,576 characters",
    ),
    "one-column": BadFile(lambda path: path.write_text("leak\nyes\nno\n"), "has one column only"),
    "ten-thousand-columns": BadFile(
        lambda path: path.write_text(
            ",".join(f"c{i}" for i in range(10_000)) + "\n" + "1," * 9_999 + "1\n"
        ),
        "10,000",
    ),
    "header-only": BadFile(lambda path: path.write_text(HEADER), "has a header and no rows"),
    "no-header": BadFile(lambda path: path.write_text(ROWS), "has no header"),
    "ragged": BadFile(lambda path: path.write_text(HEADER + ROWS + "1.5,2,yes,4\n" * 30), "Line "),
    "torn-utf-16": BadFile(
        lambda path: path.write_bytes(
            (HEADER + ROWS).encode("utf-16") + b"\0\xdc" + "\n1.5,2,no\n".encode("utf-16-le")
        ),
        "utf-16",
    ),
    "target-all-nan": BadFile(
        lambda path: path.write_text(HEADER + "1.5,2,nan\n" * 50),
        "holds the target leak",
        at_init=False,
    ),
    "mixed-types": BadFile(
        lambda path: path.write_text(HEADER + ROWS + "1.5,warm,yes\n" * 9), "'warm'", at_init=False
    ),
    "infinite": BadFile(
        lambda path: path.write_text(HEADER + ROWS + "1.5,inf,yes\n" * 9), "'inf'", at_init=False
    ),
    "unknown-class": BadFile(
        lambda path: path.write_text(HEADER + ROWS + "1.5,2,perhaps\n" * 5),
        "perhaps",
        at_init=False,
    ),
}

DROP_PRIVILEGES = (
    ["setpriv", "--bounding-set", "-dac_override,-dac_read_search"]
    if hasattr(os, "geteuid") and os.geteuid() == 0 and shutil.which("setpriv")
    else []
)
"""Command prefix that drops root's ability to bypass file permissions."""


@dataclass(frozen=True)
class Peer:
    home: Path
    daemon: subprocess.Popen[bytes]

    def chinwag(self, *words: str) -> tuple[int, dict[str, Any]]:
        """Run a command and return its exit code and JSON result, asserting that it printed nothing
        else.
        """
        return run(self.home, *words)


def run(home: Path, *words: str) -> tuple[int, dict[str, Any]]:
    argv = [
        *DROP_PRIVILEGES,
        *subprocesses.command_line("peer.cli", "--home", str(home), *words, "--json"),
    ]
    ran = subprocess.run(
        argv, env=subprocesses.environment(), capture_output=True, text=True, timeout=PATIENCE_S
    )
    assert ran.stderr == ""
    [line] = ran.stdout.splitlines()
    return ran.returncode, json.loads(line)


@pytest.fixture(scope="module")
def peer(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Peer]:
    """Run a daemon with a valid data file and one task, with discovery disabled."""
    folder = tmp_path_factory.mktemp("peer")
    home, log = folder / "home", folder / "daemon.log"
    (folder / "good.csv").write_text(HEADER + ROWS)
    assert run(home, "init", "--data", str(folder / "good.csv"), "--target", "leak")[0] == 0
    config = load_config(Home(home))
    quiet = msgspec.structs.replace(config.peer, discovery=("static",), port=0)
    save_config(Home(home), msgspec.structs.replace(config, peer=quiet))
    with log.open("wb") as file:
        words = [
            *DROP_PRIVILEGES,
            *subprocesses.command_line("peer.cli", "--home", str(home), "start", "--json"),
        ]
        daemon = subprocess.Popen(
            words,
            env=subprocesses.environment(),
            stdin=subprocess.DEVNULL,
            stdout=file,
            stderr=file,
        )
    try:
        deadline = time.monotonic() + PATIENCE_S
        while run(home, "status")[0] != 0:
            assert time.monotonic() < deadline, log.read_text()
            time.sleep(0.1)
        assert (
            run(home, "task", "new", "leaks", "--model", "lda", "--min-peers", "1", "--yes")[0] == 0
        )
        yield Peer(home, daemon)
    finally:
        daemon.terminate()
        daemon.wait()
    assert "raceback" not in log.read_text()


@pytest.fixture(scope="module")
def bad_files(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    folder = tmp_path_factory.mktemp("bad")
    yield folder
    for path in folder.iterdir():
        path.unlink() if not path.is_dir() else path.rmdir()


@pytest.mark.slow
@pytest.mark.parametrize("damage", ["1.5,2,yes,4\n", '1,"2,yes\n'])
def test_one_damaged_line_costs_only_that_line(damage: str, tmp_path: Path) -> None:
    (path := tmp_path / "rows.csv").write_text(HEADER + ROWS + damage + ROWS * 400)
    code, report = run(tmp_path / "home", "data", "check", str(path), "--target", "leak")
    assert (code, report["rows"]) == (0, 60 * 401)
    assert "line 62" in str(report)


@pytest.mark.parametrize("name", BAD)
@pytest.mark.slow
def test_unusable_file_gives_one_line_error_and_exit_code_6(
    name: str, peer: Peer, bad_files: Path, tmp_path: Path
) -> None:
    if name == "locked" and hasattr(os, "geteuid") and os.geteuid() == 0 and not DROP_PRIVILEGES:
        pytest.skip(
            "root bypasses file permissions, and setpriv (package util-linux) is not installed"
        )
    bad, path = BAD[name], bad_files / f"{name}.csv"
    bad.make(path)
    answers = [
        peer.chinwag("task", "accept", "leaks", "--data", str(path), "--no-propose", "--yes")
    ]
    if bad.at_init:
        answers.append(run(tmp_path / "home", "init", "--data", str(path), "--target", "leak"))
        assert not (tmp_path / "home").exists(), "a file that cannot be used leaves no trace"
    for code, answer in answers:
        sentence = answer["error"]
        assert (code, answer["exit"]) == (6, 6)
        assert bad.says in sentence
        assert path.name in sentence
        assert sentence.endswith((".", "?"))
        assert len(sentence) < 300
        assert "\n" not in sentence
    assert peer.chinwag("status")[1]["tasks"][0]["state"] == "running", (
        "the rows that were good before are still in use"
    )


@pytest.mark.slow
@pytest.mark.parametrize("encoding", ["utf-16", "latin-1", "utf-8-sig"])
def test_init_reads_spreadsheet_encodings(encoding: str, tmp_path: Path) -> None:
    path = tmp_path / "messdaten.csv"
    path.write_bytes(("Temp °C,Öl,Zustand\n" + ROWS.replace("no", "schön")).encode(encoding))
    code, answer = run(tmp_path / "home", "init", "--data", str(path), "--target", "Zustand")
    assert code == 0
    assert [column["name"] for column in answer["report"]["columns"]] == [
        "Temp °C",
        "Öl",
        "Zustand",
    ]
    assert answer["report"]["classes"] == {"schön": 20, "yes": 40}


@pytest.mark.slow
def test_daemon_stays_healthy_within_memory_limit(peer: Peer) -> None:
    code, answer = peer.chinwag("task", "accept", "leaks", "--yes")
    assert (code, answer["report"]["train_rows"]) == (0, 48)
    processes = Path("/proc")
    if not processes.exists():
        return
    of_daemon = [str(peer.daemon.pid)]
    for path in processes.glob("[0-9]*/stat"):
        try:
            pid, _, rest = path.read_text().partition(" ")
        except OSError:
            continue  # The process has exited.
        if rest.rpartition(")")[2].split()[1] == of_daemon[0]:
            of_daemon.append(pid)
    assert len(of_daemon) >= 2, "the daemon and its trainer"
    for pid in of_daemon:
        [peak] = [
            line.split()[1]
            for line in (processes / pid / "status").read_text().splitlines()
            if line.startswith("VmHWM")
        ]
        assert int(peak) * 1024 < MAX_BYTES
