"""Tests that a mistyped argument changes nothing, and is not blamed on the data file."""

import pytest

from peer.cli.errors import RETRY_HINT, convert_expected_error

CSV = "temp,site,fault\n" + "".join(
    f"{20 + k % 17},{'north' if k % 2 else 'south'},{'yes' if k % 3 else 'no'}\n" for k in range(60)
)


@pytest.mark.parametrize(
    "arguments",
    [
        "--target fualt",
        "--model ridge",
        "--sheet 2026",
        "--carry tmep",
        "--data sklearn:irs",
        "--data missing-*.csv",
        "--test missing.csv",
        "--drop temp --drop site",
    ],
)
def test_new_task_gets_a_specific_remedy_and_is_not_created(
    chinwag, request, sample, tmp_path, arguments
):
    (tmp_path / "meter.csv").write_text(CSV)
    assert chinwag("init", "--data", str(tmp_path / "meter.csv"), "--target", "fault").code == 0
    daemon = request.getfixturevalue("daemon")
    daemon.respond("GET /status", sample.status())
    daemon.respond("GET /tasks", {"tasks": []})
    remedy = chinwag("task", "new", "faults", "--yes", "--json", *arguments.split()).json["next"]
    assert remedy not in (None, RETRY_HINT)
    assert "correct the file" not in remedy
    assert [path for method, path, _ in daemon.asked if method == "POST"] == []


def test_missing_output_folder_is_named(tmp_path):
    error = FileNotFoundError(
        2, "No such file or directory", str(tmp_path / "absent" / "out.csv.new")
    )
    assert convert_expected_error(error).sentence == f"There is no folder {tmp_path / 'absent'}."
