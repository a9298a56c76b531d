"""One device of a running task has a fault, which must not harm the others.

Either their scores stay within two points, or the device at fault names the cause. Nobody else is
asked for an approval, and no healthy device is blamed.
"""

from random import Random

import pytest

from peer.core import events as ev
from peer.learning.local_statistics import uses_stored_statistics
from peer.learning.models import fit
from peer.tabular import loader
from peer.tabular.encoding import winsorizing
from peer.tabular.encoding.winsorizing import Winsorizer
from peer.worker.dataset_snapshots import get_store
from peer.worker.jobs import JobRunner
from peer.worker.last_reads import get_last_reads
from protocol.model_registry import KINDS
from tests.soak.file_network import FileNetwork

INITIAL_ROWS = 200
TEST_ROWS = 1000
"""Among the 40 rows that a device holds out, a single one would be more than two points."""
BATCH_ROWS = 40
SETTLE_S = 20.0
MAX_LOSS = 0.02

LINE_FAULTS = ("inserted-cell", "inserted-column", "dropped-cell", "dropped-column")
TASKS = [(model, "open") for model in KINDS if not KINDS[model].is_boosted]
TASKS += [(model, "sums") for model in KINDS if KINDS[model].is_summed]
# The reader of lines is the same for all models, so each task gets one of its faults in turn.
CASES = [
    (model, privacy, fault)
    for index, (model, privacy) in enumerate(TASKS)
    for fault in ("large-cell", LINE_FAULTS[index % len(LINE_FAULTS)], "pause", "lost-forwarder")
]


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


def get_score(world, device):
    """Return the shared model's score on a device, or None if its family has no score."""
    participation = device.node._tasks[world.task]
    if participation.task.forecast is None:
        return device.get_status(world.task)["now"]
    model = fit(participation.task, participation.statistics.result.arrays)
    return model.score(device.trainer.runner._datasets[world.task].train)


def check_values(world, device):
    """Check that a device trains only on values that its columns can really have."""
    dataset = device.trainer.runner._datasets[world.task]
    ranges = {"flow": (30, 70), "outside": (5, 15), "power": (190, 710)}
    columns = dict(zip((c.name for c in dataset.task.columns), dataset.train.X.T, strict=False))
    if KINDS[dataset.task.model].does == "estimates":
        columns["power"] = dataset.train.y
    if dataset.task.forecast is not None:
        # The latest periods are held out.
        columns = {"power": dataset.test.X[:, 1]}
    for name in ranges.keys() & columns.keys():
        low, high = ranges[name]
        assert not ((columns[name] < low) | (columns[name] > high)).any(), name


def run_fault(folder, model, privacy, fault, seed=0):
    random = Random(f"{model} {privacy} {fault} {seed}")
    world = FileNetwork(folder, random.getrandbits(32), has_forwarder=fault == "lost-forwarder")
    a, b, c, d = world.devices
    world.grow(world.devices, INITIAL_ROWS)
    if KINDS[model].has_target:
        world.give_test_file(a, TEST_ROWS)
    world.start_task(model, privacy, "batched" if privacy == "sums" else None)
    world.run(SETTLE_S)
    if fault == "pause":
        # Updates with different fresh devices make every device's privacy depend on the others.
        for growing in ((a, b, c), (b, c, d)):
            world.grow(growing, BATCH_ROWS)
            world.run(SETTLE_S)
    faulty = c if fault == "lost-forwarder" else d
    observers = [device for device in world.devices if device is not faulty]
    before = get_score(world, a)
    assert a.get_status(world.task)["peers"] == 4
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
    # A forecast keeps a glitch among its readings, and sets it aside while it learns.
    if line is not None and (model, fault) != ("forecast", "large-cell"):
        check_values(world, d)
    is_named = (
        line is not None and f"line {line} of log.csv" in get_text(d.get_status(world.task)).lower()
    )
    if fault in LINE_FAULTS and fault != "dropped-column":
        # Lines that lack their last cell are ordinary rows with a missing value.
        assert is_named
    task = a.node._tasks[world.task].task
    if fault == "lost-forwarder" and privacy == "open" and not uses_stored_statistics(task):
        # Statistics that are too large to store leave the model with their devices, so d can only
        # name the cause.
        is_named = bool(d.node.status(d.now())["lost_forwarders"])
    if before is not None and not is_named:
        assert get_score(world, a) >= before - MAX_LOSS
    for device in observers:
        status = device.get_status(world.task)
        assert status["approval"] is None
        assert not status["notice"] or "same unit" not in status["notice"]
        wait = status["wait"] or {}
        blamed = set((wait.get("action") or {}).get("devices", ()))
        assert blamed <= {faulty.config.name}, status["why"]
        if fault == "lost-forwarder":
            [lost] = device.node.status(device.now())["lost_forwarders"]
            assert lost["wait"]["action"]["devices"] == ["c"]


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
@pytest.mark.parametrize(("model", "privacy", "fault"), CASES)
def test_fault_in_any_model_harms_no_other_device(tmp_path, model, privacy, fault):
    run_fault(tmp_path, model, privacy, fault)


@pytest.mark.slow
@pytest.mark.parametrize("privacy", ["open", "sums"])
def test_cell_below_the_strict_rule_is_named_only_by_its_device(tmp_path, privacy):
    world = FileNetwork(tmp_path, 0)
    *healthy, faulty = world.devices
    world.grow(world.devices, INITIAL_ROWS)
    world.start_task("ridge", privacy)
    world.run(SETTLE_S)
    lines = world.draw_lines(faulty, BATCH_ROWS)
    for cells, value in zip(lines[3:6], ("1200", "1210", "1220"), strict=True):
        cells[2] = value
    world.append(faulty, lines)
    world.grow(healthy, BATCH_ROWS)
    world.run(SETTLE_S)
    assert get_score(world, healthy[0]) < 0.5
    warning = faulty.get_status(world.task)["warning"]
    assert f"line {INITIAL_ROWS + 5} of log.csv, flow is 1200" in warning
    assert not any(get_text(device.get_status(world.task)) for device in healthy)


@pytest.mark.slow
@pytest.mark.parametrize("privacy", ["open", "sums"])
def test_first_of_many_shifted_lines_is_named_only_by_its_device(tmp_path, privacy):
    world = FileNetwork(tmp_path, 0)
    *healthy, faulty = world.devices
    world.grow(world.devices, INITIAL_ROWS)
    world.start_task("ridge", privacy)
    world.run(SETTLE_S)
    lines = world.draw_lines(faulty, BATCH_ROWS)
    for cells in lines:
        cells[2:] = [*cells[3:], cells[2]]
    world.append(faulty, lines)
    world.grow(healthy, BATCH_ROWS)
    world.run(SETTLE_S)
    assert f"line {INITIAL_ROWS + 2} of log.csv" in faulty.get_status(world.task)["warning"]
    assert not any(device.get_status(world.task)["warning"] for device in healthy)


def upgrade(world, device, *later_settings):
    """Restart a device with its views as a release without the `later_settings` has stored them."""
    device.power_off(is_silent=False)
    store = get_store(str(device.trainer.home / "snapshots"))
    for view in list(store.views.values()):
        for name in later_settings:
            del view.settings[name]
        store.save(view)
    get_store.cache_clear()
    get_last_reads.cache_clear()
    for each in world.devices:
        each.trainer.runner = JobRunner(str(each.trainer.home))


@pytest.mark.slow
@pytest.mark.parametrize("updates", ["batched", "per-site", "immediate"])
def test_upgrade_clips_released_outliers_without_any_approval(tmp_path, monkeypatch, updates):
    world = FileNetwork(tmp_path, 0)
    a, b, _, d = world.devices
    for device in world.devices:
        lines = world.draw_lines(device, INITIAL_ROWS)
        if device is not a:
            for cells in lines[50:53]:
                cells[2] = "50000"
        world.append(device, lines)
    with monkeypatch.context() as patch:
        patch.setattr(loader, "Winsorizer", lambda *args, **_: Winsorizer(*args, is_clipping=False))
        world.start_task("ridge", "sums", updates)
        world.run(SETTLE_S)
    assert get_score(world, a) < 0.5
    for device in world.devices:
        upgrade(world, device, "keep_outliers", "is_legacy")
    for device in world.devices:
        world.wake(device)
    world.run(SETTLE_S)
    assert "line 52 of log.csv" in d.get_status(world.task)["warning"]
    for growing, count in (([d], 4), ([b, d], BATCH_ROWS), (world.devices, BATCH_ROWS)):
        world.grow(growing, count)
        world.run(SETTLE_S)
        assert {device.get_status(world.task)["state"] for device in world.devices} == {"running"}
    assert not [event for event in world.events if event[2] == "approval.requested"]
    assert get_score(world, a) > 0.95


def add_surges(lines, rows):
    """Raise the flow of some lines a hundredfold, and their power with it."""
    for cells in (lines[row] for row in rows):
        cells[4] = f"{float(cells[4]) + 990 * float(cells[2]):.0f}"
        cells[2] = f"{100 * float(cells[2]):.0f}"


def grow_without_approval(world, device):
    for growing, count in (([device], 4), ([device], BATCH_ROWS), (world.devices, BATCH_ROWS)):
        world.grow(growing, count)
        world.run(SETTLE_S)
        assert {each.get_status(world.task)["state"] for each in world.devices} == {"running"}
    assert not [event for event in world.events if event[2] == "approval.requested"]
    assert not device.get_status(world.task)["warning"]
    assert device.trainer.runner._datasets[world.task].train.X[:, 0].max() > 1000


@pytest.mark.slow
@pytest.mark.parametrize("updates", ["batched", "per-site"])
def test_upgrade_keeps_released_spikes_without_any_approval(tmp_path, monkeypatch, updates):
    world = FileNetwork(tmp_path, 0)
    *others, device = world.devices
    world.grow(others, INITIAL_ROWS)
    lines = world.draw_lines(device, INITIAL_ROWS)
    add_surges(lines, range(50, 200, 30))
    world.append(device, lines)
    with monkeypatch.context() as patch:
        patch.setattr(winsorizing, "are_real_spikes", lambda *_: False)
        world.start_task("ridge", "sums", updates)
        world.run(SETTLE_S)
    for each in world.devices:
        upgrade(world, each, "is_legacy")
    for each in world.devices:
        world.wake(each)
    world.run(SETTLE_S)
    assert "next update" in device.get_status(world.task)["warning"]
    assert not any(each.get_status(world.task)["warning"] for each in others)
    grow_without_approval(world, device)


@pytest.mark.slow
@pytest.mark.parametrize("updates", ["batched", "per-site"])
def test_second_spike_frees_the_first_without_any_approval(tmp_path, updates):
    world = FileNetwork(tmp_path, 0)
    *others, device = world.devices
    world.grow(others, INITIAL_ROWS)
    lines = world.draw_lines(device, INITIAL_ROWS + 1)
    add_surges(lines, [50, INITIAL_ROWS])
    world.append(device, lines[:-1])
    world.give_test_file(device, 50)  # Otherwise both spikes could be held out.
    world.start_task("ridge", "sums", updates)
    world.run(SETTLE_S)
    assert "line 52 of log.csv" in device.get_status(world.task)["warning"]
    world.append(device, lines[-1:])
    world.run(SETTLE_S)
    grow_without_approval(world, device)
