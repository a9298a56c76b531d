"""The journeys of a table in the page: its sheets and layout, the owner's answers about it, newer
files, and the use of its model.
"""

import os

import numpy as np
import pandas as pd
import pytest

from peer.learning.export.formats import load

from .owners import make_houses, share_task, start_owners

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


@pytest.fixture(scope="module")
def owners(windows):
    window = windows()
    window.expect("status of 4")  # The browser logs each refusal, and these tests provoke many.
    with start_owners(window, ("ada", "bob")) as started:
        yield started


@pytest.fixture
def owner(owners):
    return owners[0]


def write_workbook(owner, name, **sheets):
    path = owner.write(name, {})
    with pd.ExcelWriter(path, engine="xlsxwriter") as writer:
        for sheet, table in sheets.items():
            table.to_excel(writer, sheet_name=sheet, index=False)
    return path


def restart(owner):
    owner.page.goto("about:blank")
    owner.peer.kill()
    owner.peer.start()
    owner.log_in()


def test_answer_about_a_value_outlives_a_restart_and_a_new_upload(owner):
    table = make_houses(0).rename(columns={"area": "depth"})
    table.loc[:5, "depth"] = -999
    path = owner.write("wells.csv", table)
    owner.upload(path)
    owner.sees("6 missing values")
    owner.click("It was measured")
    owner.sees("In depth, -999 is a real value, as you said.")
    for interrupt in (restart, lambda each: each.upload(path)):
        interrupt(owner)
        owner.go_to("/data")
        owner.sees("as you said")
        assert owner.get("/data")["data"]["columns"][0]["missing"] == 0
    owner.click("Undo")
    owner.sees("6 missing values")

    owner.post("/data/target", target="price", kinds={"rooms": "category"})
    restart(owner)
    owner.upload(path)
    assert owner.get("/data")["data"]["said"] == {"kinds": {"rooms": "category"}, "map": {}}
    owner.upload(owner.write("wells.csv", table.drop(columns="rooms")))
    assert owner.get("/data")["data"]["said"]["kinds"] == {}


def test_stored_header_is_kept_while_it_fits_and_questioned_otherwise(owner):
    path = owner.write("export.csv", make_houses(1, 70))
    plain = path.read_text()
    titled = f"Export,,,\nBy the office,,,\nDraft,,,\n{plain}"
    path.write_text(titled)
    owner.upload(path)
    owner.sees("export.csv", "h1")
    owner.unfold("Change how the file is read")
    owner.page.get_by_label("Header:").fill("4")
    owner.click("Read the file again")
    owner.sees("The header is line 4, as you said")
    path.write_text(titled + plain.splitlines()[1] + "\n")
    owner.upload(path)
    owner.sees("71 rows")

    path.write_text(titled.replace("rooms", "bedrooms") + plain.splitlines()[1] + "\n")
    owner.upload(path)
    owner.sees("bedrooms")

    path.write_text(plain)
    owner.upload(path)
    owner.sees("Line 4 of export.csv was its header")
    assert owner.get("/data")["data"]["rows"] == 71
    owner.audit("stored-header")
    owner.page.get_by_label("Header:").first.fill("")
    owner.page.keyboard.press("Enter")
    owner.sees("70 rows")
    assert owner.read(".first-rows tbody tr").splitlines()[0].split("\t") == plain.split()[1].split(
        ","
    )


def test_followed_original_keeps_the_layout_while_it_fits(owner):
    def count_rows():
        task = owner.find_task("lots")
        return (task["rows"] or 0) + (task["test_rows"] or 0)

    def follow():
        owner.page.get_by_label("give the original’s path").fill(str(path))
        owner.click("Follow this file")

    lots = make_houses(11, 90).add_prefix("lot_")
    names = ",".join(lots)
    swapped = lots[["lot_age", "lot_area", "lot_rooms", "lot_price"]]
    path = owner.write("lots.csv", lots[:60].set_axis(list("abcd"), axis=1))
    owner.upload(path)
    owner.sees("lots.csv", "h1")
    owner.unfold("Change how the file is read")
    owner.page.get_by_label("Header:").fill(names)
    owner.click("Read the file again")
    owner.sees("as you said")
    owner.type("task", "new", "lots", "--target", "lot_price", "--yes")

    owner.write("lots.csv", swapped.set_axis(list("bacd"), axis=1))
    follow()
    owner.sees("lots.csv now has the header b, a, c and d")
    assert owner.get("/data")["is_copy"]
    owner.write("lots.csv", lots[:70].set_axis(list("abcd"), axis=1))
    follow()
    owner.until(lambda: count_rows() == 70, count_rows)
    lots[70:80].to_csv(path, mode="a", header=False, index=False)
    owner.until(lambda: count_rows() == 80, count_rows)

    owner.write("lots.csv", swapped)
    owner.go_to("/")
    owner.sees("lots.csv now has the header lot_age, lot_area")
    owner.unfold("now has the header")
    owner.audit("changed-header-home")
    owner.page.get_by_role("link", name="Check the header").click()
    owner.sees("Your rows cannot be read.")
    owner.audit("changed-header")
    owner.page.get_by_label("Header:").fill("")
    owner.click("Read the file again")
    owner.until(lambda: count_rows() == 90, count_rows)
    owner.type("task", "close", "lots", "--yes")


def test_followed_file_is_asked_for_its_header_and_takes_an_encoding(owner):
    path = owner.write("towns.csv", {})
    towns = pd.DataFrame({"town": ["Kraków", "Łódź"] * 20, "size": range(40), "age": range(40)})
    towns.to_csv(path, index=False, header=False, encoding="cp1250")
    added = owner.post("/datasets", source=str(owner.write("any.csv", make_houses(12))))
    owner.post(f"/datasets/{added['dataset']['id']}/select")
    owner.log_in()
    owner.go_to("/data")
    owner.page.get_by_label("Or follow a file").fill(str(path))
    owner.click("Follow this file")
    owner.sees("towns.csv has no header")
    owner.page.get_by_label("Header:").last.fill("town,size,age")
    owner.page.keyboard.press("Enter")
    owner.sees("towns.csv", "h1")
    owner.unfold("Change how the file is read")
    owner.page.get_by_label("Encoding").fill("cp1250")
    owner.click("Read the file again")
    owner.sees("The letters are read as cp1250, as you said")
    assert "Łódź" in owner.read(".first-rows")


def test_undoing_a_typed_header_leaves_no_raw_option(owner):
    path = owner.write("bare.csv", {})
    make_houses(2).to_csv(path, index=False, header=False)
    owner.upload(path)
    owner.sees("bare.csv has no header")
    owner.page.get_by_label("Header:").first.fill("area,age,rooms,price")
    owner.page.keyboard.press("Enter")
    owner.sees("bare.csv", "h1")
    owner.sees("as you said")
    owner.click("Undo")
    owner.until(lambda: "as you said" not in owner.read())
    assert "undefined" not in owner.read()


def test_second_sheet_is_learned_from_and_predicted(owner):
    notes = pd.DataFrame({"week": range(30), "visits": np.arange(30) % 7})
    path = write_workbook(owner, "book.xlsx", notes=notes, houses=make_houses(3, 90))
    owner.upload(path)
    owner.sees("This file has 2 sheets")
    assert "--sheet" not in owner.read()
    owner.audit("sheets")
    owner.page.get_by_label("This file has 2 sheets").select_option("houses")
    owner.sees("90 rows")
    labels = [dataset["label"] for dataset in owner.get("/datasets")["datasets"]]
    assert [label for label in labels if "book.xlsx" in label] == ["book.xlsx#houses"]
    owner.upload(write_workbook(owner, "book.xlsx", notes=notes, houses=make_houses(3, 95)))
    owner.sees("95 rows")
    owner.type("task", "new", "book", "--target", "price", "--yes")
    owner.wait_for_model("book", 1)

    owner.go_to("/try/book")
    owner.sees("off by less than")
    assert "together" not in owner.read(".answer").lower()
    bare = owner.write("bare.csv", {})
    make_houses(4, 12).to_csv(bare, index=False, header=False)
    cases = [
        (path, "Name of the sheet", "houses", 95),
        (bare, "Header:", "area,age,rooms,price", 12),
    ]
    for file, label, answer, n_rows in cases:
        owner.page.locator("#file").set_input_files(file)
        owner.page.locator("[role=status] .trouble").wait_for()
        assert "waiver" not in owner.read()
        assert "--" not in owner.read()
        owner.page.get_by_label(label).fill(answer)
        with owner.page.expect_download() as download:
            owner.click("Read the file again")
        assert pd.read_csv(download.value.path())["prediction"].count() == n_rows
    owner.type("task", "close", "book", "--yes")


def test_newer_file_reaches_its_task_while_another_dataset_is_shown(owner):
    def make_flats(n_rows):
        return make_houses(5, n_rows).add_prefix("flat_")

    def show_other():
        other = owner.write("other.csv", {"x": range(40), "y": np.arange(40) % 3})
        added = owner.post("/datasets", source=str(other))["dataset"]
        owner.post(f"/datasets/{added['id']}/select")
        owner.log_in()

    def count_rows():
        task = owner.find_task("flats")
        return (task["rows"] or 0) + (task["test_rows"] or 0)

    owner.upload(owner.write("flats.csv", make_flats(80)))
    owner.type("task", "new", "flats", "--target", "flat_price", "--yes")
    show_other()
    owner.upload(owner.write("flats.csv", make_flats(120)))
    owner.until(lambda: count_rows() == 120, count_rows)
    show_other()
    owner.upload(owner.write("flats-march.csv", make_flats(160)))
    owner.click("Use this file for flats")
    owner.until(lambda: count_rows() == 160, count_rows)
    owner.type("task", "close", "flats", "--yes")


def test_model_answers_during_and_after_a_revision(owners):
    author, other = owners
    share_task(owners, "price", "--privacy", "open", seed=6)
    for owner in owners:
        owner.wait_for_model("price", 2)
        owner.go_to("/try/price")
        owner.page.get_by_label("age", exact=True).fill("30")

    def check_answer(owner):
        def is_answered():
            fields = owner.page.locator(".field input[type=number]").evaluate_all(
                "inputs => inputs.map((input) => [input.id.slice(2), Number(input.value)])"
            )
            form = owner.get("/predict/price")
            if [name for name, _ in fields] != [column["name"] for column in form["columns"]]:
                return False
            answer = owner.post("/predict/price", values=dict(fields))["now"]["answer"]
            return owner.read(".answer h1") == f"price\n{answer:,.0f}"

        owner.until(is_answered)

    author.type("task", "revise", "price", "--drop", "age", "--yes")
    for owner in owners:
        owner.until(lambda each=owner: len(each.get("/predict/price")["columns"]) == 2)
        owner.page.get_by_label("area", exact=True).fill("100")
        check_answer(owner)
    author.type("task", "revise", "price", "--min-rows", "10", "--yes")
    other.until(lambda: other.find_task("price")["state"] == "offered")
    other.log_in()
    other.go_to("/try/price")
    check_answer(other)
    author.type("task", "close", "price", "--yes")
    other.until(lambda: other.find_task("price")["state"] == "ended")
    other.log_in()
    other.go_to("/try/price")
    check_answer(other)
    other.go_to("/try/unknown")
    other.sees("no model of unknown")


def test_forecast_is_listed_beside_other_tasks_and_links_to_its_own_dataset(owner):
    times = pd.date_range("2026-03-01", periods=240, freq="h")
    usage = 2 + np.sin(times.hour / 4) + np.random.default_rng(0).normal(0, 0.1, len(times))
    owner.upload(owner.write("meter.csv", {"time": times, "kwh": np.round(usage, 3)}))
    owner.type("task", "new", "load", "--forecast", "kwh", "--yes")
    owner.upload(owner.write("shops.csv", make_houses(8)))
    owner.type("task", "new", "shops", "--target", "price", "--yes")
    owner.go_to("/try/shops")
    owner.page.get_by_role("link", name="load", exact=True).click()
    owner.page.get_by_role("link", name="See the forecast").click()
    owner.page.get_by_role("link", name="Follow the original").click()
    owner.sees("meter.csv", "h1")


def test_typed_name_and_purpose_outlive_a_change_of_the_target(owner):
    owner.upload(owner.write("barns.csv", make_houses(9).add_prefix("barn_")))
    owner.sees("barns.csv", "h1")
    owner.go_to("/new")
    owner.page.get_by_label("Name", exact=True).fill("my barns")
    owner.page.get_by_label("Purpose").fill("To plan repairs")
    owner.page.get_by_label("Column to predict").select_option("barn_age")
    owner.sees("barn_age (the target)")
    assert owner.page.get_by_label("Name", exact=True).input_value() == "my barns"
    assert owner.page.get_by_label("Purpose").input_value() == "To plan repairs"


def test_new_task_waits_for_a_table_whose_reading_ends_without_an_event(owner):
    owner.upload(owner.write("huts.csv", make_houses(13).add_prefix("hut_")))
    owner.sees("huts.csv", "h1")
    reading = owner.get("/data") | {"data": None, "reading": True}
    owner.page.route("**/api/v1/data", lambda route: route.fulfill(json=reading))
    owner.log_in()
    owner.go_to("/new")
    owner.sees("Your rows are being read.")
    owner.page.unroute("**/api/v1/data")
    owner.sees("What you and the others agree to")


def test_errors_name_the_field(owner):
    owner.upload(owner.write("sheds.csv", make_houses(10).add_prefix("shed_")))
    owner.go_to("/sharing")
    owner.unfold("requests in advance")
    owner.unfold("Further kinds of work")
    owner.page.get_by_label("up to this privacy loss").fill("0")
    owner.click("Review the consent")
    owner.sees("“Requests with noise, up to this privacy loss” must be a number from 0.1 to 100.")
    owner.go_to("/devices")
    owner.unfold("Name this device")
    owner.page.get_by_label("What should the others call").fill("")
    owner.page.keyboard.press("Enter")
    owner.sees("Fill in “What should the others call this device?”")
    owner.page.get_by_label("What should the others call").fill("Ü" * 64)
    owner.page.keyboard.press("Enter")
    owner.sees("The name is too long.")


def test_downloads_name_a_missing_library_and_work_with_it(windows, tmp_path, monkeypatch):
    onnxruntime = pytest.importorskip("onnxruntime")
    skops_io = pytest.importorskip("skops.io")
    stubs = [tmp_path / f"{name}.py" for name in ("onnx", "skops")]
    for stub in stubs:
        stub.write_text("raise ModuleNotFoundError(__name__)\n")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    window = windows()
    window.expect("/export?")
    with start_owners(window, ["ada"]) as [owner]:
        share_task([owner], "price")
        owner.wait_for_model("price", 1)
        owner.type("model", "use", "price", "shared")
        owner.log_in()
        owner.go_to("/try/price")
        for stub in stubs:
            owner.page.get_by_label("File format").select_option(stub.stem)
            owner.click("Download the model")
            owner.sees(f"pip install {stub.stem}", ".fault")

        files = {}
        for stub in stubs:
            stub.unlink()
        for name in ("onnx", "skops", "npz"):
            owner.page.get_by_label("File format").select_option(name)
            with owner.page.expect_download() as download:
                owner.click("Download the model")
            files[name] = download.value.path().read_bytes()
        row = {"area": 100.0, "age": 30.0, "rooms": 3.0}
        expected = owner.post("/predict/price", values=row)["now"]["answer"]

        owner.window.expect("ERR_FAILED")
        owner.page.route("**/export?*", lambda route: route.abort(), times=1)
        owner.click("Download the model")
        owner.sees("The connection to the device was lost.")

    (tmp_path / "model.npz").write_bytes(files["npz"])
    with np.load(tmp_path / "model.npz", allow_pickle=False) as arrays:
        assert all(np.isfinite(arrays[name]).all() for name in arrays.files)
    predicted = load(tmp_path / "model.npz").predict(np.array([list(row.values())]))
    assert predicted == pytest.approx([expected], rel=1e-4)
    model = skops_io.loads(files["skops"], skops_io.get_untrusted_types(data=files["skops"]))
    assert model.predict(pd.DataFrame([row])) == pytest.approx([expected], rel=1e-4)
    session = onnxruntime.InferenceSession(files["onnx"])
    [features] = session.get_inputs()
    dtype = np.float32 if "float" in features.type else np.float64
    outputs = session.run(None, {features.name: np.array([list(row.values())], dtype)})
    assert outputs[0].ravel() == pytest.approx([expected], rel=1e-4)
