"""The numbers that surveys and instruments write in place of a measurement.

Feeds use this module too, so it does not import NumPy.
"""

import re
from typing import Final

NINES: Final = frozenset({-999.0, -999.9, -999.99, -9999.0, -9999.9, -99999.0, -999999.0})
SENTINELS: Final = NINES | {-99.0, -99.9, -99.99, -200.0, -32768.0}
"""Sentinel values that instruments write for a missing measurement."""

_DIGITS: Final = (
    *(digit * length for digit in "6789" for length in range(2, 10)),
    *(
        "9" * length + end
        for end in ("5", "6", "7", "8", ".9", ".99", ".999")
        for length in range(1, 9)
    ),
    *("9" + digit * length for digit in "78" for length in range(2, 9)),
    *("9" * nines + "0" * zeros for nines in (2, 3, 4) for zeros in (1, 2)),
    *("8", "9", "6999", "7999", "32767", "65535", "2147483647", "2147483648"),
    *(
        "3276.7",
        "3276.8",
        "6553.5",
        "327.67",
        "327.68",
        "655.35",
        "16777215",
        "4294967295",
        "429496729.5",
        "4294967.295",
    ),
)
CODES: Final = (
    SENTINELS
    | {sign * float(digits) for digits in _DIGITS for sign in (1, -1)}
    | set(map(float, range(-7, 1)))
)
"""All numbers that have the form of a code, including those that surveys use for each reason of a
missing answer.
"""

LARGE_CODES: Final = SENTINELS | {code for code in CODES if abs(code) > 100.0}
"""The codes that need no other evidence than their distance from the training values. Smaller ones,
such as -1 or 88, are also ordinary values of a column that has drifted.
"""

AUTOMATIC_CODES: Final = frozenset(
    code for code in CODES if re.fullmatch(r"-999+(\.9+)?", f"{code:.12g}")
)
"""-999 and its longer forms, which are missing without a question if they stand apart. Any other
code, such as -32768, may be the end of a sensor's scale, so that imputing it could end an alarm.
"""

AUTOMATIC_CODE_LIMIT: Final = -998.5
"""A number just above the greatest of the `AUTOMATIC_CODES`."""

LOOSE_PROBE: Final = -127.0
"""The reading of a disconnected DS18B20 thermometer. It reports a fault, so it is never imputed."""

USUAL_DEVIATIONS: Final = 6.0
"""The distance from the pooled mean up to which a large code is an ordinary value."""

RESTART_CODES: Final = (85.0, 185.0)
"""The value of a restarting DS18B20 thermometer in °C and °F. For other quantities, these are
ordinary numbers.
"""

ERROR_CODES: Final = (
    *RESTART_CODES,
    LOOSE_PROBE,
    -196.6,
    -999.0,
    -9999.0,
    -32768.0,
    3276.7,
    32767.0,
    6553.5,
    65535.0,
    4294967295.0,
)
"""The numbers that a series loses if they are far outside its readings: these, the values of a
disconnected DS18B20, and the usual codes of registers.
"""


def is_far_outside(code: float, low: float, high: float) -> bool:
    """Return True if a possible code is too far from the range of the ordinary readings to be one
    of them.
    """
    distance = max(low - code, code - high)
    return distance > max(high - low, abs(code) / 4)
