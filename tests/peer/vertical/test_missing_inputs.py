"""Vertical predictions as an outlet, against the faults of `tests/outlets/faults.py`.

The party whose file has the fault contributes the temperature, and the other one the speed. The
time joins their rows.
"""

import msgspec
import numpy as np
import pytest

from peer.core.vertical.stored_state import TableSettings, VerticalTerms
from peer.learning.errors import DataError
from peer.vertical.table_loader import inspect_table
from scenarios.sim import vertical
from scenarios.sim.vertical import VerticalSimulation
from tests.outlets.faults import FAULTS, Pump, Reading

pytestmark = pytest.mark.slow

OPEN = VerticalTerms("100000/day", disclose_values=True)

IMPOSSIBLE = {"silence": "Each row of a file is answered for its own time."}

HIDDEN_FROM_LEAD = {"blank-row", "unavailable-sensors", "one-dead-sensor", "only-other-sensor"}
"""The faults that leave the partner a row without inputs. It is impossible to tell the lead, who
would learn the partner's cells, so the partner's owner must be told instead.
"""

TOLERANCE = 6.0
"""The partner's score is rounded to steps of about seven."""


class SplitPump:
    """Two logs of one pump, and a task that was trained on them."""

    def __init__(self, folder, party):
        self.folder = folder
        self.party = party
        self.pumps = [Pump(folder / f"{name}.csv") for name in ("lead", "partner")]
        self.simulation = VerticalSimulation(folder, ["plant", "maker"])
        lead, partner = (str(pump.path) for pump in self.pumps)
        tables = [TableSettings(lead, "time", target="power"), TableSettings(partner, "time")]

        def inspect_own_columns(settings, join, model=None):
            is_faulty = settings.source.endswith(f"{party}.csv")
            drop = {"rpm" if is_faulty else "temp", "humidity", "power"} - {settings.target}
            return inspect_table(settings, join, model, drop)

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(vertical, "inspect_table", inspect_own_columns)
            self.simulation.propose(tables, model="ridge")
        self.simulation.train(OPEN)

    def read(self):
        """Predict the lead's first and last row, and judge the last."""
        lead = self.pumps[0]
        path = self.folder / "new.csv"
        path.unlink(missing_ok=True)
        if lead.path.exists():
            lines = lead.path.read_bytes().splitlines(keepends=True)
            path.write_bytes(b"".join(lines[:2] + lines[2:][-1:]))
        try:
            run = self.simulation.predict(str(path))
        except DataError as error:
            return Reading(None, error)
        if len(run.arrays.get("outputs", ())) < 2:
            return Reading(None, run.outcome)
        is_right = abs(run.arrays["outputs"][-1].item() - lead.power) < TOLERANCE
        return Reading(is_right, run.outcome.notes or not run.arrays["is_joint"][-1])


@pytest.fixture(scope="module", params=["lead", "partner"])
def split_pump(tmp_path_factory, request):
    return SplitPump(tmp_path_factory.mktemp("vertical"), request.param)


@pytest.mark.parametrize("fault", [name for name in FAULTS if name not in IMPOSSIBLE])
def test_answers_are_honest_and_return(split_pump, fault):
    party = split_pump.party
    faulty, sound = split_pump.pumps[:: 1 if party == "lead" else -1]
    FAULTS[fault](faulty)
    while sound.now < faulty.now:
        sound.recover()
    during = split_pump.read()
    partner_note = split_pump.simulation.partners[0].task.report["note"]
    for pump in split_pump.pumps:
        pump.recover()
    if party == "partner" and fault in HIDDEN_FROM_LEAD:
        assert "missing" in partner_note
    else:
        assert during.is_honest
    assert split_pump.read().is_sound


def test_rows_beyond_the_partners_levels_are_named(split_table):
    table = split_table(classes=0)
    table.train(OPEN)
    assert not table.predict(slice(50)).outcome.notes
    table = split_table(classes=0, widths=(2, 1))
    table.X[::100, 2] = 60.0
    table.y = table.X.sum(axis=1)
    table.tables = [table.write(0), table.write(1)]
    table.train(OPEN)
    run = table.predict(slice(250))
    assert np.flatnonzero(np.isnan(run.arrays["outputs"])).tolist() == [0, 100, 200]
    [note] = run.outcome.notes
    assert "limit in 3 rows (1, 101, 201)" in note


def test_fallback_has_the_base_rate_of_the_leads_own_rows(split_table):
    table = split_table(rows=1500)
    is_known = np.arange(1500) % 2 == 0
    table.y = np.where(np.random.default_rng(0).random(1500) < 0.6 - 0.45 * is_known, "yes", "no")
    table.tables = [table.write(0), table.write(1, is_known)]
    table.train(OPEN)
    run = table.predict(~is_known)
    assert not run.arrays["is_joint"].any()
    assert run.arrays["outputs"][:, 1].mean() == pytest.approx((table.y == "yes").mean(), abs=0.04)


def change_first_row(table, party, name, value):
    column = table.X[:, int(name[1])].astype(object)
    column[0] = value
    return table.write(party, name=None if party else "new", **{name: column}).source


@pytest.mark.parametrize("splines", [False, True])
def test_value_beyond_the_training_range_is_extrapolated_or_withheld(split_table, splines):
    table = split_table(classes=0, rows=1000)
    table.train(OPEN, splines=splines)
    rest = table.X[0, 1:].sum()

    def predict(value, *kept):
        run = table.simulation.predict(change_first_row(table, 0, "x0", value), kept)
        assert np.isfinite(run.arrays["outputs"][1:]).all()
        return run.arrays["outputs"][0, 0]

    assert predict(40.0) == pytest.approx(rest + 40.0, abs=2.0)
    assert np.isnan(predict(-127.0))
    assert np.isnan(predict("l4.5"))
    assert np.isfinite(predict(""))
    assert np.isnan(predict(100.0, "x1"))
    assert predict(100.0, "x0") == pytest.approx(rest + 100.0, abs=5.0)


def test_partners_distant_value_gets_no_prediction_however_small_its_weight(split_table):
    table = split_table(classes=0)
    table.y -= table.X[:, 2]
    table.tables = [table.write(0), table.write(1)]
    table.train(OPEN)
    change_first_row(table, 1, "x2", -127.0)
    outputs = table.predict(slice(50)).arrays["outputs"]
    assert np.flatnonzero(np.isnan(outputs)).tolist() == [0]


@pytest.mark.parametrize(("party", "column"), [(0, 0), (1, 2)])
def test_training_range_includes_a_dropped_segment_of_a_spline(split_table, party, column):
    table = split_table(classes=0, rows=500)
    visits = (np.random.default_rng(0).random(500) < 0.45).astype(float)
    visits[:12] = [3, 3, 3, 3, 5, 5, 5, 5, 8, 8, 8, 8]
    table.y += 3.0 * (visits > 0) - table.X[:, column]
    table.X[:, column] = visits
    table.tables = [table.write(0), table.write(1)]
    table.train(OPEN, splines=True)
    outputs = table.predict(slice(12)).arrays["outputs"][:, 0]
    assert outputs == pytest.approx(table.X[:12].sum(axis=1) - visits[:12] + 3.0, abs=2.0)
    table.X[20, column] = 100.0
    table.write(party)
    outputs = table.predict(slice(20, 22)).arrays["outputs"][:, 0]
    assert np.isnan(outputs).tolist() == [True, False]


@pytest.mark.parametrize(("party", "column"), [(0, 0), (1, 2)])
def test_spline_stored_without_extremes_keeps_its_predictions(split_table, party, column):
    table = split_table(classes=0, rows=500)
    visits = (np.random.default_rng(0).random(500) < 0.45).astype(float)
    visits[:12] = [3, 3, 3, 3, 5, 5, 5, 5, 8, 8, 8, 8]
    table.y += 3.0 * (visits > 0) - table.X[:, column]
    table.X[:, column] = visits
    table.tables = [table.write(0), table.write(1)]
    table.train(OPEN, splines=True)
    paths = list(table.folder.rglob("encoding"))
    assert len(paths) == 2
    for path in paths:
        encoding = msgspec.msgpack.decode(path.read_bytes())
        for summary in encoding["summaries"].values():
            summary.pop("extremes", None)  # Release 0.15.0 did not store them.
        path.write_bytes(msgspec.msgpack.encode(encoding))
    outputs = table.predict(slice(12)).arrays["outputs"][:, 0]
    assert outputs == pytest.approx(table.X[:12].sum(axis=1) - visits[:12] + 3.0, abs=2.0)
