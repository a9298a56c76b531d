"""A pump with a week of readings, the faults of its log, and the property of every answer.

The pump's power follows from its temperature and speed, so the right answer is always known. A
fault also changes the pump where it hides a reading, which makes the previous answer wrong.
"""

import time
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import cycle
from random import Random

INPUTS = ("temp", "rpm")
COLUMNS = ("time", *INPUTS, "humidity", "power")

INTERVAL_S = 300
N_ROWS = 7 * 288
"""A week of readings. The daemon follows a log of this length instead of reading it again."""

TOLERANCE = 2.0


class Pump:
    """The machine and its log. `now` is the injected clock, which stays behind the real one.

    `sent` is the row that an automation would pass on, and `read_at` the time of the last
    temperature that was measured.
    """

    def __init__(self, path, seed=0):
        self.path = path
        self.now = (time.time() // INTERVAL_S - N_ROWS - 288) * INTERVAL_S
        self._states = cycle([(12.0, 1100.0), (38.0, 1900.0), (15.0, 1200.0), (35.0, 1800.0)])
        self._lines = [",".join(COLUMNS)]
        random = Random(seed)
        for _ in range(N_ROWS):
            self._set(round(random.uniform(10, 40), 1), float(random.randint(1000, 2000)))
            self._record({"humidity": "55.5"} | self.readings)
        self.restore()

    def change(self):
        """Let one interval pass, in which the pump moves far from its last and its mean state."""
        self._set(*next(self._states))

    def append(self, cells):
        self._record(cells)
        with self.path.open("a") as file:
            file.write(self._lines[-1] + "\n")

    def restore(self, old="", new=""):
        """Write the whole log, with `old` replaced in its header."""
        lines = [self._lines[0].replace(old, new), *self._lines[1:]]
        self.path.write_text("\n".join(lines) + "\n")

    def recover(self):
        """Repair the file if necessary, and append a sound row."""
        if not self.is_log_intact():
            self.restore()
        self.change()
        self.append(self.readings)

    def is_log_intact(self):
        return self.path.exists() and self.path.read_text("latin-1").split() == self._lines

    def _set(self, temp, rpm):
        self.now += INTERVAL_S
        self.power = 3 * temp + 0.1 * rpm
        self.readings = {"temp": str(temp), "rpm": str(rpm), "power": f"{self.power:.1f}"}

    def _record(self, cells):
        row = {"time": datetime.fromtimestamp(self.now, UTC).isoformat()} | cells
        self._lines.append(",".join(row.get(name, "") for name in COLUMNS))
        self.sent = {name: row.get(name) for name in INPUTS}
        if row.get("temp", "")[:1].isdigit():
            self.read_at = self.now


def log_blank_row(pump):
    pump.change()
    pump.append({})


def log_only_separators(pump):
    pump.change()
    pump.append({"time": ""})


def log_unavailable_sensors(pump):
    pump.change()
    pump.append(dict.fromkeys(INPUTS, "unavailable") | {"humidity": "61.5"})


def log_one_dead_sensor(pump):
    pump.change()
    pump.append(pump.readings | {"temp": "unavailable"})


def log_other_sensor(pump):
    pump.now += 1
    pump.append({"humidity": "61.5"})
    pump.now -= 1


def log_only_other_sensor_for_an_hour(pump):
    for _ in range(13):
        pump.change()
        pump.append({"humidity": "61.5"})


def stop_logging_for_an_hour(pump):
    for _ in range(13):
        pump.change()
    pump.sent = dict.fromkeys(INPUTS)


def hide_a_reading(pump):
    """Change the pump, whose row reaches automations but not the log."""
    pump.change()
    pump.sent = {name: pump.readings[name] for name in INPUTS}
    pump.read_at = pump.now


def delete_file(pump):
    hide_a_reading(pump)
    pump.path.unlink()


def empty_file(pump):
    hide_a_reading(pump)
    pump.path.write_text("")


def keep_only_header(pump):
    hide_a_reading(pump)
    pump.path.write_text(",".join(COLUMNS) + "\n")


def damage_file(pump):
    hide_a_reading(pump)
    pump.path.write_bytes(Random(0).randbytes(4096))


def rename_column(pump):
    hide_a_reading(pump)
    pump.restore("temp", "celsius")
    pump.sent["celsius"] = pump.sent.pop("temp")


ROW_FAULTS = {
    "blank-row": log_blank_row,
    "only-separators": log_only_separators,
    "unavailable-sensors": log_unavailable_sensors,
    "one-dead-sensor": log_one_dead_sensor,
    "other-sensor": log_other_sensor,
    "only-other-sensor": log_only_other_sensor_for_an_hour,
    "silence": stop_logging_for_an_hour,
}
FILE_FAULTS = {
    "missing-file": delete_file,
    "emptied-file": empty_file,
    "only-header": keep_only_header,
    "unusable-file": damage_file,
    "renamed-column": rename_column,
}
FAULTS = ROW_FAULTS | FILE_FAULTS


@dataclass(frozen=True)
class Reading:
    """The answer that an outlet gives. `is_right` is None if the answer is withheld, and
    `problem` is the warning that comes with it.
    """

    is_right: bool | None
    problem: object = None

    @property
    def is_honest(self):
        """The property: the answer is right, is withheld, or carries the problem."""
        return self.is_right is not False or bool(self.problem)

    @property
    def is_sound(self):
        return bool(self.is_right) and not self.problem


def judge(pump, answer, problem=None):
    """Compare a predicted power, or None, with the true one."""
    if answer is None:
        return Reading(None, problem)
    return Reading(abs(float(answer) - pump.power) < TOLERANCE, problem)
