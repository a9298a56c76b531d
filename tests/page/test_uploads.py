"""Browser test of uploading a database that has several tables."""

import sqlite3
from contextlib import closing

import pytest

from benchmarks.studies import start_sites

pytestmark = pytest.mark.slow


def test_page_asks_for_the_table_of_a_database(windows, tmp_path):
    path = tmp_path / "clinic.db"
    with closing(sqlite3.connect(path)) as database, database:
        database.executescript(
            "CREATE TABLE staff (name, role); CREATE TABLE visits (sex, age, outcome)"
        )
        database.executemany(
            "INSERT INTO visits VALUES ('female', ?, ?)", [(20.5 + k, k % 2) for k in range(44)]
        )
    with start_sites(3, 200) as (_, controls, _):
        window = windows()
        # The first upload is refused with the list of tables.
        window.expect("/data?name=clinic.db")
        window.page.goto(controls[0].post("/links")["url"] + "/studies")
        window.page.get_by_role("link", name="My data").first.click()
        window.page.locator("#file").set_input_files(path)
        window.page.get_by_label("Name of the sheet or table").first.fill("visits")
        window.page.keyboard.press("Enter")
        window.wait_for_text("44 rows")
        window.page.get_by_role("link", name="New task").first.click()
        window.page.get_by_text("More options").click()
        assert window.page.get_by_role("checkbox", name="sex").is_checked()
