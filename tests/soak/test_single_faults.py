"""One device of a running task has a fault, which must not harm the others.

Either their scores stay within two points, or the device at fault names the cause. Nobody else is
asked for an approval, and no healthy device is blamed.
"""

from random import Random

import pytest

from peer.core import events as ev
from protocol.model_registry import KINDS
from tests.soak.file_network import FileNetwork

INITIAL_ROWS = 200
BATCH_ROWS = 40
SETTLE_S = 20.0
MAX_LOSS = 0.02

FAULTS = (
    "large-cell",
    "inserted-cell",
    "inserted-column",
    "dropped-cell",
    "dropped-column",
    "pause",
    "lost-forwarder",
)
TASKS = [(model, "open") for model in KINDS if not KINDS[model].is_boosted]
TASKS += [(model, "sums") for model in KINDS if KINDS[model].is_summed]


def spoil(lines, fault, random):
    """Alter lines in place, and return the index of the first one that changed."""
    first = random.randrange(5, 10)
    place = random.randrange(2, 5)
    if fault == "large-cell":
        # A fifth of the rows are held out, where a cell would do no harm.
        for cells in lines[first : first + 3]:
            cells[place] = f"{1000 * float(cells[place]):.0f}"
        return first
    affected = lines[first:] if fault.endswith("column") else [lines[first]]
    for cells in affected:
        if fault.startswith("inserted"):
            cells.insert(place, f"{random.uniform(90, 99):.0f}")
        else:
            del cells[place]
    return first


def get_text(status):
    summary = (status["coverage"] or {}).get("summary")
    texts = (status["why"], status["warning"], status["notice"], summary)
    return " ".join(filter(None, texts))


def check_values(world, device):
    """Check that a device trains only on values that its columns can really have."""
    dataset = device.trainer.runner._datasets[world.task]
    ranges = {"flow": (30, 70), "outside": (5, 15), "power": (190, 710)}
    columns = dict(zip((c.name for c in dataset.task.columns), dataset.train.X.T, strict=False))
    if KINDS[dataset.task.model].does == "estimates":
        columns["power"] = dataset.train.y
    if dataset.task.forecast is not None:
        # Forecasts have their own treatment of single glitches, and hold out their latest rows.
        columns = {"power": dataset.test.X[:, 1]}
    for name in ranges.keys() & columns.keys():
        low, high = ranges[name]
        assert not ((columns[name] < low) | (columns[name] > high)).any(), name


def run_fault(folder, model, privacy, fault, seed=0):
    random = Random(f"{model} {privacy} {fault} {seed}")
    world = FileNetwork(folder, random.getrandbits(32), has_forwarder=fault == "lost-forwarder")
    a, b, c, d = world.devices
    world.grow(world.devices, INITIAL_ROWS)
    world.start_task(model, privacy, "batched" if privacy == "sums" else None)
    world.run(SETTLE_S)
    if fault == "pause":
        # Updates with different fresh devices make every device's privacy depend on the others.
        for growing in ((a, b, c), (b, c, d)):
            world.grow(growing, BATCH_ROWS)
            world.run(SETTLE_S)
    faulty = c if fault == "lost-forwarder" else d
    observers = [device for device in world.devices if device is not faulty]
    # The observer a gets no further rows, so that its scores are comparable.
    before = a.get_status(world.task)
    assert before["peers"] == 4
    started_at = world.queue.now

    line = None
    if fault == "pause":
        d.feed(ev.PauseSharing())
    elif fault == "lost-forwarder":
        c.power_off(is_silent=random.random() < 0.5)
        world.run(60)
        world.grow((b, d), BATCH_ROWS)
    else:
        lines = world.draw_lines(d, BATCH_ROWS)
        line = d.trainer.n_lines + 1 + spoil(lines, fault, random)
        world.append(d, lines)
        world.grow((b, c), BATCH_ROWS)
    world.run(SETTLE_S)

    requests = [
        number
        for at, number, kind, _ in world.events
        if at >= started_at and kind == "approval.requested" and number != faulty.number
    ]
    assert not requests
    if line is not None:
        check_values(world, d)
    is_named = (
        line is not None and f"line {line} of log.csv" in get_text(d.get_status(world.task)).lower()
    )
    if before["now"] is not None and not is_named:
        assert a.get_status(world.task)["now"] >= before["now"] - MAX_LOSS
    for device in observers:
        status = device.get_status(world.task)
        assert status["approval"] is None
        assert not status["notice"] or "same unit" not in status["notice"]
        wait = status["wait"] or {}
        blamed = set((wait.get("action") or {}).get("devices", ()))
        assert blamed <= {faulty.config.name}, status["why"]
        if fault == "lost-forwarder" and (wait.get("devices") or status["coverage"]):
            assert "only through c" in get_text(status)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("model", "privacy", "fault"),
    [
        ("ridge", "sums", "large-cell"),
        ("ridge", "sums", "pause"),
        ("lda", "sums", "lost-forwarder"),
        ("forecast", "sums", "inserted-column"),
        ("ridge", "open", "dropped-column"),
    ],
)
def test_sample_of_faults_harms_no_other_device(tmp_path, model, privacy, fault):
    run_fault(tmp_path, model, privacy, fault, seed=1)


@pytest.mark.slow
@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize(("model", "privacy"), TASKS)
def test_fault_in_any_model_harms_no_other_device(tmp_path, model, privacy, fault):
    run_fault(tmp_path, model, privacy, fault)
