"""Generated labels, names and magnitudes must appear on every screen as the user wrote them."""

import random
import re

import numpy as np
import pytest

from .owners import start_owners

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

NUMBER = re.compile(r"−?\d[\d,]*(?:\.\d+)?(?:e[−+]?\d+)?")
DEVICES = ("pi_a", "pi-a")


def make_twins(generator):
    """Return two names that a prettifier would make alike."""
    word = "".join(generator.choices("bcdfghkmpqrstwz", k=4))
    pairs = [(f"{word}-", word), (f"-{word}", word), (f"{word}_x", f"{word}-x"), (f"_{word}", word)]
    return generator.choice(pairs)


def read_numbers(text):
    return [float(each.replace("−", "-").replace(",", "")) for each in NUMBER.findall(text)]


@pytest.fixture(scope="module")
def owners(windows):
    with start_owners(windows(), DEVICES) as started:
        yield started


def learn(owners, task, table, target):
    """Train a task on both devices, each with half of the table. The first uploads its half."""
    first, second = owners
    halves = [{name: values[start::2] for name, values in table.items()} for start in (0, 1)]
    first.upload(first.write(f"{task}.csv", halves[0]))
    first.type("task", "new", task, f"--target={target}", "--yes")
    second.until(lambda: second.find_task(task))
    second.go_to("/sharing")
    second.upload(second.write(f"{task}.csv", halves[1]))
    second.go_to("/sharing")
    second.sees("Your newest three rows")
    preview = second.read(".request")
    second.type("task", "accept", task, "--yes")
    first.wait_for_model(task, 2)
    return preview


@pytest.mark.parametrize("seed", range(4))
def test_labels_and_names_are_shown_as_they_are(owners, seed):
    generator = random.Random(seed)
    labels = [("-1", "1"), ("A-", "A")][seed] if seed < 2 else make_twins(generator)
    columns = make_twins(generator)
    target = f"kind_{seed}"
    task = f"my_task-{seed}"
    values = np.random.default_rng(seed).uniform(10, 20, (2, 240)).round(2)
    table = {**dict(zip(columns, values, strict=True)), target: np.where(values[0] < 15, *labels)}
    preview = learn(owners, task, table, target)
    assert {*columns, target} <= set(re.split(r"[\s,]+", preview))

    owner = owners[0]
    owner.go_to(f"/try/{task}")
    for label, value in zip(labels, ("11", "19"), strict=True):
        owner.page.get_by_label(columns[0], exact=True).fill(value)
        owner.until(lambda text=label: owner.read(".answer h1").splitlines() == [task, text])
        assert f"The probability of “{label}”" in owner.read(".answer")
    assert owner.read(".field label").splitlines() == list(columns)

    owner.post(f"/models/{task}/use", use="shared")  # Only that model shows its coefficients.
    owner.log_in()
    expected = {
        "/": [task, *DEVICES],
        "/sharing": [task, target, *columns, DEVICES[1]],
        "/devices": [task, *DEVICES],
        "/data": [target, *columns, *labels],
        f"/learning/{task}": [target, *columns, *labels, *DEVICES],
    }
    for screen, names in expected.items():
        owner.go_to(screen)
        if "learning" in screen:
            owner.unfold("Metrics and variants")

        def find_missing(wanted=names):
            return set(wanted) - set(re.split(r"[\s,.:“”]+", owner.read()))

        owner.until(lambda: not find_missing(), find_missing)
        assert not re.search(r"My.task|Pi.a|Kind.\d", owner.page.locator("main").text_content())
    owner.type("task", "close", task, "--yes")


@pytest.mark.parametrize(
    ("scale", "offset"), [(0.0004, 0), (3e-9, 0), (-7e11, 0), (0.001, 52.52)], ids=str
)
def test_numbers_keep_their_digits(owners, scale, offset):
    task = f"dose{abs(scale):.0e}"
    generator = np.random.default_rng(0)
    steps = generator.uniform(1, 10, 240).round(2)
    noisy = steps + generator.normal(0, 0.05, 240).round(2)
    column, target = f"in{task}", f"out{task}"
    table = {
        name: np.array([float(f"{offset + scale * step:.10g}") for step in values])
        for name, values in ((column, steps), (target, noisy))
    }
    preview = learn(owners, task, table, target)
    assert table[column][-1] in read_numbers(preview.replace("-", "−"))

    owner = owners[0]
    owner.go_to("/data")
    owner.sees(column)
    ends = [end(values[::2]) for values in table.values() for end in (min, max)]
    assert sorted(read_numbers(owner.read(".columns .ends"))) == sorted(ends)

    owner.go_to(f"/try/{task}")
    field = owner.page.get_by_label(column, exact=True)
    assert min(table[column]) < float(field.input_value()) < max(table[column])
    value = offset + 2 * scale
    field.fill(repr(value))
    expected = owner.post(f"/predict/{task}", values={column: value})["now"]
    assert expected["answer"] == pytest.approx(value, abs=0.2 * abs(scale))

    def is_shown():
        shown = read_numbers(owner.read(".answer h1").replace(task, ""))
        return shown == [pytest.approx(expected["answer"], abs=0.1 * expected["margin"], rel=0)]

    owner.until(is_shown, lambda: expected)
    assert "Alone, by" in owner.read(".answer")
    margin = read_numbers(owner.read(".answer").partition("less than")[2])[0]
    assert margin == pytest.approx(expected["margin"], rel=0.05, abs=0)
    owner.audit(f"try-{task}")

    owner.go_to(f"/learning/{task}")
    owner.unfold("Metrics and variants")
    error = read_numbers(owner.page.get_by_role("row", name="RMSE").inner_text())[0]
    assert 0.01 * abs(scale) < error < 0.2 * abs(scale)
    owner.type("task", "close", task, "--yes")
