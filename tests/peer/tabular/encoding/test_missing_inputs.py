"""The missing inputs of a row follow from its cells, and not from its features."""

import pytest

from peer.tabular.encoding.training_reading import NO_TRAINING
from peer.tabular.entered_rows import open_entered_rows
from peer.tabular.loader import PredictionInput
from peer.tabular.refused_rows import RefusedRows
from protocol.cards.tasks import Column

TEMP = Column("temp", is_gappy=True)
HOUR = Column("time: years", is_gappy=True, source="time", part="years")
DOOR = Column("door: open", is_gappy=False, source="door", texts=("open",))
STATUS = Column("status: unknown", is_gappy=False, source="status", texts=("unknown",))
NOON = "2026-03-14 12:00"


@pytest.mark.parametrize(
    ("columns", "values", "missing", "has_inputs"),
    [
        ((TEMP, DOOR), {"temp": 0, "door": "closed"}, [], True),
        ((TEMP, DOOR), {"door": "closed"}, ["temp"], True),
        ((TEMP, DOOR), {"temp": "unavailable", "door": "unavailable"}, ["temp", "door"], False),
        ((TEMP, STATUS), {"status": "unknown"}, ["temp"], True),
        ((TEMP, HOUR), {"time": NOON}, ["temp"], False),
        ((TEMP, HOUR), {"temp": 4}, ["time"], True),
        ((HOUR,), {"time": NOON}, [], True),
        ((HOUR,), {}, ["time"], False),
    ],
)
def test_missing_inputs_are_found(make_task, columns, values, missing, has_inputs):
    task = make_task(columns)
    [table] = open_entered_rows(task, [values], NO_TRAINING)
    reader = PredictionInput(task, table, {}, refused=RefusedRows())
    [(row, _)] = reader.encode_blocks()
    assert reader.inputs.list_names(row) == [missing]
    assert reader.inputs.mark_rows_without_inputs(row).tolist() == [not has_inputs]
    assert bool(reader.refused.lines) != has_inputs
