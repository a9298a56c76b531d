"""Recognition and conversion of commonly confused units of measurement.

Any other unit (€, %, mg/dL) is compared by its spelling and converted by a factor that the user
confirms.
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Iterator
from fractions import Fraction
from math import lcm
from typing import Final

from protocol.light_dataclasses import dataclass

from .stats.sufficient_statistics import Floats


@dataclass(frozen=True, slots=True)
class Unit:
    """A unit of measurement. (value + `zero`) * `size` converts a value to the base unit of its
    quantity.
    """

    name: str
    quantity: str
    size: Fraction
    zero: Fraction = Fraction(0)


def _units(quantity: str, sizes: dict[str, str], zeros: dict[str, str] | None = None) -> list[Unit]:
    return [
        Unit(name, quantity, Fraction(size), Fraction((zeros or {}).get(name, 0)))
        for name, size in sizes.items()
    ]


UNITS: Final = {
    unit.name: unit
    for unit in [
        *_units(
            "temperature", {"K": "1", "°C": "1", "°F": "5/9"}, {"°C": "273.15", "°F": "459.67"}
        ),
        *_units("power", {"W": "1", "kW": "1000", "MW": "1000000"}),
        *_units("energy", {"Wh": "1", "kWh": "1000", "MWh": "1000000"}),
        *_units("mass", {"g": "1", "mg": "0.001", "kg": "1000", "t": "1000000", "lb": "453.59237"}),
        *_units(
            "length",
            {
                "m": "1",
                "mm": "0.001",
                "cm": "0.01",
                "km": "1000",
                "in": "0.0254",
                "ft": "0.3048",
                "mi": "1609.344",
            },
        ),
        *_units("speed", {"m/s": "1", "km/h": "5/18", "mph": "0.44704", "kn": "463/900"}),
        *_units(
            "pressure",
            {
                "Pa": "1",
                "hPa": "100",
                "kPa": "1000",
                "bar": "100000",
                "psi": "8896443230521/1290320000",
            },
        ),
        *_units("volume", {"l": "1", "ml": "0.001", "gal": "3.785411784"}),
        *_units("time", {"s": "1", "ms": "0.001", "min": "60", "h": "3600"}),
    ]
}
"""Known units by canonical name, with exact conversion factors. The gallon is the US gallon."""

SPELLINGS: Final = {
    "K": "kelvin",
    "°C": "c ℃ degc celsius centigrade",
    "°F": "f ℉ degf fahrenheit",
    "W": "watt watts",
    "kW": "kilowatt kilowatts",
    "MW": "megawatt megawatts",
    "g": "gram grams gramm",
    "kg": "kgs kilo kilos kilogram kilograms kilogramm",
    "t": "tonne tonnes tonnen",
    "lb": "lbs pound pounds",
    "m": "meter meters metre metres",
    "km": "kilometer kilometers kilometre kilometres",
    "in": "inch inches",
    "ft": "foot feet",
    "mi": "mile miles",
    "m/s": "mps",
    "km/h": "kmh kph kmph",
    "mph": "mi/h",
    "kn": "kt kts knot knots",
    "hPa": "mbar millibar",
    "l": "liter liters litre litres",
    "gal": "gallon gallons",
    "s": "sec secs second seconds",
    "ms": "msec millisecond milliseconds",
    "min": "mins minute minutes",
    "h": "hr hrs hour hours std",
}
"""Alternative spellings of each unit, in lowercase and separated by spaces."""

CASE_SENSITIVE: Final = frozenset({"mw", "mwh", "ms"})
"""Units that must match case-sensitively, because the prefix could mean either milli or mega."""

AMBIGUOUS_SUFFIXES: Final = frozenset(
    {
        "in",
        "min",
        "bar",
        "mi",
        "kn",
        "kt",
        "pa",
        "gal",
        "ft",
        "std",
        "foot",
        "feet",
        "pound",
        "pounds",
    }
    | {"second", "seconds", "minute", "minutes", "hr", "hour", "hours", "meter", "meters"}
)
"""Unit spellings that are ambiguous at the end of a column name (temp_min, gas_meter). Single
letters are ambiguous too (vitamin_C).
"""

TEMPERATURE_WORD: Final = re.compile(r"(?i:temp[eé]rat[a-z]*|temp(?![a-z]))|[Tt]emp(?=[A-Z])")
"""Pattern for a word that means temperature, as in airtemp or TempOut but not in Tempo or
attempt.
"""

TEMPERATURE_STEM: Final = re.compile(r"temp(?!ts?(?![a-z])|or|lat)", re.IGNORECASE)
"""Looser pattern that suffices to read C, F or K as a unit, as in tempmax_c. It excludes attempt,
temporal and template.
"""

SPEED_NAME: Final = re.compile(
    r"wind(?!ow)|gust|speed|spd|veloc|(?<![a-z])(ws|vel)(?![a-z])", re.IGNORECASE
)
"""Pattern for column names in which ms may stand for m/s."""

SIZE_LETTERS: Final = frozenset("SMTGH")
"""Capital letters that are not read as the units s, m, t, g and h, since they may be clothing
sizes, for example.
"""

MAX_WORDS: Final = 2
"""Maximum number of trailing words in a column name that can form a unit, as in wind_km_h."""

BRACKETED_SUFFIX: Final = re.compile(r"(.*\S)\s*[(\[]\s*([^()\[\]]+?)\s*[)\]]")
"""Pattern for a column name that ends with bracketed text."""

INDEXED_SYMBOL: Final = re.compile(r"[A-SU-Z][A-Za-z]?\([hs]\)")
"""Pattern for a symbol whose index resembles a unit of time, such as G(h) for horizontal
irradiance. T(h) is a time.
"""

WORD_SEPARATOR: Final = re.compile(r"[\s_.,-]+")
"""Pattern for the separators between words in a column name."""

RATIO: Final = re.compile(r"(?<=\S) per (?=\S)", re.IGNORECASE)
"""Pattern for the word that stands for a slash in a spelled-out unit, as in "meters per second"."""

TRAILING_IN: Final = re.compile(r"(?<=\w)[\s_]+in$")
"""Pattern for the word "in" before a unit, as in "weight in kg"."""

UNIT_SYMBOLS: Final = frozenset("%‰€$£¥₹")
"""Symbols that always denote a unit when they appear in brackets."""

_ATOM: Final = (
    r"([kdcmunp]|mc)?(g|l|m|s|mol|eq|i?u|w|whr?|j|v|a|pa|hz|cals?|kat|osm)(\^?-?[123])?|[x×]?10[\^*e]?\d\d?|1\.73m2|100(g|km|ml)|"
    r"hr?|min|sec|d|day|week|yr|year|cells|copies|beats|ft3?|ha|[k1€$£]|eur|usd"
)
OTHER_UNIT: Final = re.compile(
    rf"({_ATOM})?(/({_ATOM}))+|[%‰€$£¥₹°]|%rh|(mm|in)hg|cmh2o|bpm|rpm|pp[mb]|dba?|lux|k?cal|[km]j|[km]?hz|[mk]v|ma|ms|mw|[un][gml]|mcg|"
    r"(vol|wt)[-.]?%|[mu]?mol|iu|oz|[ck]?m[23]|years|months|weeks|days|eur|usd|gbp|chf|deg(rees?)?(_\w+)?|volts|percent"
)
"""Pattern for the normalized spelling of units that are recognized but have no entry in UNITS."""

OTHER_SUFFIXES: Final = frozenset({"mmhg", "mmol/mol", "ppm", "ppb", "%"})
"""Units without an entry in UNITS that are recognized at the end of a name without brackets."""

SYNONYMS: Final = {
    "percent": "%", "pct": "%", "%rh": "%", "eur": "€", "usd": "$", "gbp": "£", "yrs": "years",
    "yr": "years", "y": "years", "year": "years", "jahre": "years", "d": "days", "day": "days",
    "beats/min": "bpm", "iu/l": "u/l",
}  # fmt: skip

CONCENTRATION: Final = re.compile(r"([kmunp]?)(g|mol)/([dmu]?)l")

PREFIXES: Final = {"k": 1e3, "": 1.0, "d": 1e-1, "m": 1e-3, "u": 1e-6, "n": 1e-9, "p": 1e-12}

PERIOD_DAYS: Final = {"days": 1.0, "weeks": 7.0, "months": 365.25 / 12, "years": 365.25}
"""The mean lengths of calendar periods. They vary, so they only fill in the factor of a suggested
command.
"""

MOLAR_MASSES: Final = {
    "glucose|glukose": 180.16,
    "chol|cholesterol|cholesterin|hdl|ldl": 386.65,
    "creatinine|kreatinin": 113.12,
}
"""Grams per mole of common analytes, by a word in the column's name. They only fill in the factor
of a suggested command.
"""


def _normalize(text: str) -> str:
    text = RATIO.sub("/", text.replace("º", "°"))
    return "".join(unicodedata.normalize("NFKC", text).casefold().split()).removesuffix(".")


_KNOWN: Final = {
    _normalize(name): unit for name, unit in UNITS.items() if _normalize(name) not in CASE_SENSITIVE
} | {
    _normalize(spelling): UNITS[name]
    for name, spellings in SPELLINGS.items()
    for spelling in spellings.split()
}


def _strip_brackets(text: str) -> str:
    """Remove the brackets around a unit, but keep those that group a part of it, as in
    (mL/min)/kg.
    """
    text = text.strip()
    while enclosed := re.fullmatch(r"\[([^\[\]]*)\]|\(((?:[^()]|\([^()]*\))*)\)", text):
        text = enclosed[0][1:-1].strip()
    return text


def lookup_unit(text: str) -> Unit | None:
    """Look up a unit by any of its spellings, or return None if the text is not a known unit."""
    text = text.strip("()[] ")
    if text in UNITS or text in SIZE_LETTERS:
        return UNITS.get(text)
    key = _normalize(text)
    return _KNOWN.get(key) or _KNOWN.get(
        "/".join(_KNOWN[part].name if part in _KNOWN else part for part in key.split("/"))
    )


def unit_key(text: str) -> str:
    """Return a key that is equal for different spellings of one unit, whether or not the unit is
    known.
    """
    if known := lookup_unit(text):
        return known.name
    key = _normalize(text.strip("()[] ")).replace("μ", "u").replace("mcg", "ug").replace("^", "")
    return SYNONYMS.get(key, key)


def looks_like_unit(text: str) -> bool:
    """Return True if the text on its own looks like a unit of measurement. Most single letters are
    rejected as too ambiguous.
    """
    if len(text) == 1 and text.isalpha():
        return text in "smgCFKWVN"
    return len(text) <= 24 and (
        lookup_unit(text) is not None or OTHER_UNIT.fullmatch(unit_key(text)) is not None
    )


def needs_unit_conversion(one: str, other: str) -> bool:
    """Return True if both strings state a unit and the units differ."""
    return bool(one and other) and unit_key(one) != unit_key(other)


def suggest_factor(column: str, given: str, wanted: str) -> float | None:
    """Return the factor that converts a concentration or a period from unit `given` to `wanted`, or
    None if it is unknown.

    Converting between mass and moles requires the `column` name to mention a known substance, such
    as glucose.
    """
    if unit_key(given) in PERIOD_DAYS and unit_key(wanted) in PERIOD_DAYS:
        return PERIOD_DAYS[unit_key(given)] / PERIOD_DAYS[unit_key(wanted)]
    source = CONCENTRATION.fullmatch(unit_key(given))
    target = CONCENTRATION.fullmatch(unit_key(wanted))
    if source is None or target is None:
        return None
    factor = PREFIXES[source[1]] / PREFIXES[source[3]] / PREFIXES[target[1]] * PREFIXES[target[3]]
    if source[2] == target[2]:
        return factor
    words = set(re.findall(r"[a-z]+", column.casefold()))
    mass = next(
        (mass for names, mass in MOLAR_MASSES.items() if words.intersection(names.split("|"))), None
    )
    return None if mass is None else factor * mass if source[2] == "mol" else factor / mass


def canonicalize_unit(text: str) -> str:
    """Return the canonical name of a known unit, or otherwise the text without its brackets."""
    parsed = lookup_unit(text)
    return parsed.name if parsed else _strip_brackets(text)


def split_unit_suffix(name: str, quantity: str | None = None) -> tuple[str, str]:
    """Split a column name into its base name and trailing unit. The unit is "" if there is none.

    If the measured `quantity` is given, ambiguous suffixes count as units too, as in dist_m.
    """
    if not quantity and INDEXED_SYMBOL.fullmatch(name):
        return name, ""
    if bracketed := BRACKETED_SUFFIX.fullmatch(name):
        base, suffix = bracketed.groups()
        if (parsed := lookup_unit(suffix)) and _is_unit_of(
            base, suffix, parsed, quantity, is_bracketed=True
        ):
            return base, parsed.name
        if set(suffix) <= UNIT_SYMBOLS or (
            not parsed and len(suffix) > 1 and OTHER_UNIT.fullmatch(unit_key(suffix))
        ):
            return base, suffix
        # The brackets may hold a remark that follows the unit.
        before = split_unit_suffix(base, quantity)
        return before if before[1] else (name, "")
    for base, suffix in _iter_suffixes(name):
        if joined := CONCENTRATION.fullmatch(
            re.sub(r"(?<=g)(?=[dm]l$)|(?<=mol)(?=l$)", "/", unit_key(suffix))
        ):
            return base, suffix if "/" in suffix else joined[0]
        parsed = lookup_unit(suffix)
        if not parsed and suffix.casefold() in OTHER_SUFFIXES:
            return base, suffix
        if parsed and _is_unit_of(base, suffix, parsed, quantity, is_bracketed=False):
            return (name, "") if _is_rate(base) else (base, parsed.name)
    return name, ""


def find_column_unit(name: str, stated: str | None = None) -> str:
    """Return the unit `stated` for a column, or else the one that its name suggests, as in "dose
    (drops)" or "age_months", or "".

    Text at the end of a name may be only a remark. The result therefore matters only if it is
    compared with another unit.
    """
    unit = stated or split_unit_suffix(name)[1]
    if unit:
        return canonicalize_unit(unit)
    bracketed = BRACKETED_SUFFIX.fullmatch(name)
    if bracketed:
        is_remark = " " in bracketed[2] and not RATIO.search(bracketed[2])
        return "" if is_remark or bracketed[2].isdecimal() else canonicalize_unit(bracketed[2])
    if name.casefold() in PERIOD_DAYS:
        return name.casefold()
    *base, last = WORD_SEPARATOR.split(name)
    is_unit = bool(base) and lookup_unit(last) is None and len(last) > 2 and looks_like_unit(last)
    return canonicalize_unit(last) if is_unit else ""


def _is_unit_of(
    base: str, suffix: str, unit: Unit, quantity: str | None, *, is_bracketed: bool
) -> bool:
    """Return True if `suffix`, a spelling of `unit`, states the unit of the column whose name
    starts with `base`.
    """
    if quantity:
        return unit.quantity == quantity
    is_word = suffix.casefold().rstrip(".") in AMBIGUOUS_SUFFIXES
    is_clear = is_bracketed or not (is_word or len(suffix) == 1)
    if unit.quantity == "temperature":
        return is_clear or TEMPERATURE_STEM.search(base) is not None
    if (word := TEMPERATURE_WORD.search(base)) and (
        is_word or word.end() == len(base) or base[-1].isdigit()
    ):
        # The suffix names a statistic or a position, as in "Temp (min)" and soil_temp_10_cm.
        return False
    return is_clear and (is_bracketed or suffix != "ms" or not SPEED_NAME.search(base))


def _iter_suffixes(name: str) -> Iterator[tuple[str, str]]:
    """Yield each way to split a column name into a non-empty base name and a possible unit suffix,
    longest suffix first.
    """
    for cut in [match.span() for match in WORD_SEPARATOR.finditer(name) if match.start() > 0][
        -MAX_WORDS:
    ]:
        yield TRAILING_IN.sub("", name[: cut[0]]), WORD_SEPARATOR.sub("/", name[cut[1] :])


def _is_rate(base: str) -> bool:
    """Return True if the text before a unit makes it part of a ratio, as in price_per_kg, l/100 km
    or co2_g_km.
    """
    last = WORD_SEPARATOR.split(base)[-1]
    return (
        last.casefold() in ("per", "pro")
        or "/" in last
        or (len(base) > len(last) and lookup_unit(last) is not None)
    )


def convert_values(values: Floats, source: Unit, target: Unit) -> Floats:
    """Convert values to another unit of the same quantity.

    The factors are integers and the only division comes last, so 212 °F gives exactly 100 °C.
    """
    assert source.quantity == target.quantity, "units must measure the same quantity"
    factor = source.size / target.size
    offset = source.zero * factor - target.zero
    denominator = lcm(factor.denominator, offset.denominator)
    result: Floats = (values * float(factor * denominator) + float(offset * denominator)) / float(
        denominator
    )
    return result
