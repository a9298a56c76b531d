"""Answers in the page that must be right, or be missing: on stale rows, with noise, after the end
of a task and far from the training rows.
"""

import re

import numpy as np
import pytest

from .owners import make_houses, share_task, start_owners

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


@pytest.fixture(scope="module")
def owners(windows):
    with start_owners(windows(), ("ada", "bob", "cleo")) as started:
        yield started


def make_patients(seed, n_rows=120, pressure=128):
    random = np.random.default_rng(seed)
    return {
        "arm": random.choice(["drug", "placebo"], n_rows),
        "age": random.normal(57, 9, n_rows).round().clip(18, 100),
        "pressure": random.normal(pressure, 10, n_rows).round(1),
    }


def start_study(owners, name, tables, *options):
    """Start a study on a table of each owner, and open its page for the first one."""
    analyst = owners[0]
    for owner, table in zip(owners, tables, strict=True):
        data = ["--data", str(owner.write(f"{name}.csv", table)), "--yes"]
        if owner is analyst:
            owner.type("study", "new", name, *options, *data)
        else:
            owner.until(lambda each=owner: name in str(each.get("/studies")))
            owner.type("study", "accept", name, *data)
    analyst.type("study", "start", name, "--yes")
    analyst.go_to(f"/studies/{name}")


def read_answer(owner, title):
    """Return the cells of the rows in the newest answer, once it has this title."""
    newest = owner.page.locator(".questions > li").first
    owner.until(lambda: title in newest.locator("summary").inner_text())
    owner.until(lambda: newest.locator("tbody").count())
    return [row.split("\t") for row in newest.locator("tr").all_inner_texts()]


def test_question_waits_for_the_refresh_before_it(owners):
    ada, bob, _ = owners
    tables = [make_patients(seed) for seed in range(3)]
    start_study(owners, "clinics", tables, "--updates", "per-site")
    tables[1] = make_patients(3, pressure=188)
    bob.write("clinics.csv", tables[1])
    ada.page.get_by_label("Analysis", exact=True).select_option("mean")
    ada.page.get_by_label("Column", exact=True).fill("pressure")
    ada.click("Include new rows and devices")
    ada.click("Ask")
    header, row = read_answer(ada, "ean")
    expected = np.mean([table["pressure"] for table in tables])
    assert float(row[header.index("mean")]) == pytest.approx(expected, abs=0.05)
    ada.audit("study-refreshed")

    tables[1]["arm"][:30] = "surgery"
    bob.write("clinics.csv", make_patients(4) | {"arm": tables[1]["arm"]})
    ada.click("Include new rows and devices")
    ada.sees("arm (drug, placebo, surgery)")
    assert ada.page.get_by_label("Column", exact=True).input_value() == "pressure"


def test_private_table_1_shows_the_noise_of_its_means(owners):
    ada = owners[0]
    tables = [make_patients(seed) for seed in range(10, 13)]
    public = [
        "--range",
        "age=18:100",
        "--range",
        "pressure=60:220",
        "--category",
        "arm=drug,placebo",
    ]
    start_study(owners, "trial", tables, "--epsilon", "3", *public)
    ada.page.get_by_label("Columns, separated").fill("age")
    ada.page.get_by_label("Group by").fill("arm")
    ada.click("Ask")
    rows = read_answer(ada, "age")
    ada.audit("study-noisy")
    assert rows[2][0] == "age, 95% interval of the mean"
    for summary, interval in zip(rows[1][1:], rows[2][1:], strict=True):
        if summary == "–":  # The noise is random, and can leave a group without a mean.
            assert interval == "–"
            continue
        low, high = map(float, interval.split(" to "))
        assert low < float(summary.split()[0]) < high
        assert high - low > 10
    assert "--spend" not in ada.read()

    ada.window.expect("/questions")
    for percent, advice in (
        ("150", "to spend” must be a number"),
        ("99.5", "a smaller percentage"),
    ):
        ada.page.get_by_label("Percent of the budget").fill(percent)
        ada.click("Ask")
        ada.sees(advice, ".fault")


@pytest.mark.parametrize(("weights_g", "is_warned"), [((1500, 3000), False), ((5000, 8000), True)])
def test_only_another_unit_draws_the_warning_on_units(owners, weights_g, is_warned):
    ada, bob, cleo = owners
    name = f"fruit{weights_g[0]}"
    classes = ("grape", "cherry") if is_warned else ("melon", "pumpkin")

    def write(owner, labels, weights):
        noise = np.random.default_rng(len(owner.name)).normal(1, 0.1, (2, 80))
        table = {"weight": np.tile(weights, 40) * noise[0], "sugar": noise[1], name: labels * 40}
        return ["--data", str(owner.write(f"{name}.csv", table)), "--yes"]

    listed = [f"--class={label}" for label in classes]
    options = ["--target", name, "--model", "logistic", "--updates", "immediate", *listed]
    ada.type("task", "new", name, *options, *write(ada, ("grape", "cherry"), (5, 8)))
    for owner, rows in ((bob, (classes, weights_g)), (cleo, (("grape", "cherry"), (5, 8)))):
        owner.until(lambda each=owner: each.find_task(name))
        owner.type("task", "accept", name, *write(owner, *rows))
    bob.wait_for_model(name, 3)
    bob.log_in()
    bob.sees("Try it", f"article:has(h2:text-is('{name}'))")
    text = bob.page.locator("article", has_text=name).text_content()
    assert ("same unit" in text) == is_warned


def test_request_asks_for_a_missing_column_in_the_words_of_the_page(owners):
    ada, bob, _ = owners
    share_task([ada], "sheds", "--privacy", "open", seed=40)
    bob.upload(bob.write("barns.csv", make_houses(41).rename(columns={"age": "q7"})))
    bob.go_to("/sharing")
    request = bob.page.locator(".request", has_text="join the task sheds")
    request.get_by_label("Your column for age").select_option(index=0)
    bob.click("Accept", request)
    bob.sees("Choose your column for age.")
    assert "chinwag " not in request.inner_text()


def predict(owner, task, **values):
    """Return the page's heading for a row, once it is the daemon's answer."""
    owner.log_in()
    owner.go_to(f"/try/{task}")
    for name, value in values.items():
        owner.page.get_by_label(name, exact=True).fill(str(value))
    answer = owner.post(f"/predict/{task}", values=values)["now"]["answer"]
    heading = "No prediction." if answer is None else f"{answer:,.0f}"
    owner.until(lambda: owner.read(".answer h1") == f"{task}\n{heading}", lambda: heading)
    return answer


def test_closed_task_keeps_its_prediction_after_a_newer_file(owners):
    ada, bob, _ = owners
    ada.upload(ada.write("flats.csv", make_houses(20)))
    ada.sees("flats.csv", "h1")
    ada.type("task", "new", "flats", "--target", "price", "--privacy", "open", "--yes")
    bob.until(lambda: bob.find_task("flats"))
    bob.type(
        "task", "accept", "flats", "--data", str(bob.write("flats.csv", make_houses(22))), "--yes"
    )
    ada.wait_for_model("flats", 2)
    row = {"area": 150, "age": 20, "rooms": 3}
    before = predict(ada, "flats", **row)
    ada.go_to("/sharing")
    ada.unfold("Close for everyone flats")
    ada.click("Close for everyone")
    ada.sees("No longer shared")
    cheaper = make_houses(21, 200)
    cheaper["price"] //= 2
    ada.upload(ada.write("flats.csv", cheaper))
    ada.sees("200 rows")
    assert predict(ada, "flats", **row) == pytest.approx(before)
    ada.page.goto("about:blank")
    ada.peer.kill()
    ada.peer.start()
    assert predict(ada, "flats", **row) == pytest.approx(before)


def test_value_far_beyond_the_training_rows_gets_no_prediction(owners):
    ada = owners[0]
    share_task(owners[:2], "houses", "--privacy", "open", seed=30)
    ada.wait_for_model("houses", 2)
    assert predict(ada, "houses", area=220, age=20, rooms=3) == pytest.approx(439_000, rel=0.05)
    assert predict(ada, "houses", area=5000, age=20, rooms=3) is None
    ada.audit("try-refused")
    assert "area" in ada.read(".answer .trouble")
    assert not re.search("off by|--|chinwag ", ada.read(".answer"))
    ada.click("The value is real: predict anyway")
    ada.sees("it may be far off")
    assert re.search(r"\d,\d{3},\d{3}", ada.read(".answer h1"))
    assert "off by" not in ada.read(".answer")
    ada.page.get_by_label("area", exact=True).fill("6000")
    ada.sees("No prediction.")


def test_outlier_is_predicted_anyway_beside_a_text_column(owners):
    ada = owners[0]
    homes = make_houses(31).assign(heating=lambda rows: np.resize(["gas", "oil"], len(rows)))
    data = ["--data", str(ada.write("homes.csv", homes)), "--yes"]
    ada.type("task", "new", "homes", "--target", "price", "--privacy", "open", *data)
    ada.wait_for_model("homes", 1)
    assert predict(ada, "homes", area=50_000, age=20, rooms=3) is None
    ada.click("The value is real: predict anyway")
    ada.sees("it may be far off")
