"""Conversion of local values to the units on a card.

A task converts a column only after the owner has declared its local unit. A study also converts by
itself if the file states a unit whose conversion is exact, such as cm for mm. Any other difference
holds the file back until the owner gives a factor. A unit that only the file or only the card
states holds nothing back, but the owner is asked about it.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from fractions import Fraction
from typing import Final

import numpy as np

from protocol.cards.tasks import Column

from ...learning.errors import DataError
from ...learning.measurement_units import (
    UNITS,
    Unit,
    canonicalize_unit,
    convert_values,
    find_column_unit,
    looks_like_unit,
    lookup_unit,
    needs_unit_conversion,
    split_unit_suffix,
    suggest_factor,
)
from ...learning.stats.sufficient_statistics import Floats
from ...text.user_messages import add_hint
from ..io.table import Table
from ..profiling.number_format_inference import MIXED_UNITS
from ..series.series_selection import ANY_UNIT
from .column_names import ABSENT, WITH_FACTOR
from .column_names import UNIT_KEY_SUFFIX as UNIT_KEY_SUFFIX
from .column_request import ColumnRequest, MapCommand, RequestedColumn

ColumnLocation = int | str

Conversion = tuple[Unit, Unit]
"""A pair of (source unit, target unit)."""


FACTOR_PLACEHOLDER: Final = "FACTOR"


@dataclass(frozen=True, slots=True)
class UnitQuestion:
    """A column that the file has in the unit `given` and the card in the unit `wanted`, which the
    owner has yet to confirm.
    """

    column: str
    given: str
    wanted: str

    @property
    def declaration(self) -> str:
        """The --unit argument that converts the column, with a placeholder if the factor is
        unknown.
        """
        if _find_conversion(self.given, self.wanted) is not None:
            return self.given
        factor = suggest_factor(self.column, self.given, self.wanted)
        return f"{self.given}*{FACTOR_PLACEHOLDER if factor is None else format(factor, '.6g')}"

    def to_dict(self) -> dict[str, str]:
        return {
            "column": self.column,
            "given": self.given,
            "wanted": self.wanted,
            "declaration": self.declaration,
        }


@dataclass(frozen=True, slots=True)
class UnconfirmedUnit:
    """A column whose unit only one side states: the file as `given`, or the card as `wanted`. The
    other is empty.
    """

    column: str
    given: str
    wanted: str

    def to_dict(self) -> dict[str, str]:
        return {
            "column": self.column,
            "given": self.given,
            "wanted": self.wanted,
            "note": self.describe("study"),
        }

    def describe(self, noun: str) -> str:
        """Return the problem and the option that settles it. `noun` is "task" or "study"."""
        if self.given:
            option = shlex.quote(f"{self.column}={self.given}*{FACTOR_PLACEHOLDER}")
            problem = (
                f"The file has {self.column} in {self.given}, but the {noun} states no unit for it."
            )
            return add_hint(
                problem, f"Ask its author, and if the units differ, add --unit {option}."
            )
        option = shlex.quote(f"{self.column}=UNIT")
        problem = (
            f"The {noun} has {self.column} in {self.wanted}, but the file states no unit for it."
        )
        return add_hint(problem, f"If it has another, add --unit {option}.")


class UnitMismatch(DataError):
    """The file states other units than the card. `questions` lists the columns whose unit the owner
    must declare.
    """

    def __init__(
        self, sentence: str, request: ColumnRequest, questions: Sequence[UnitQuestion]
    ) -> None:
        declarations = {question.column: question.declaration for question in questions}
        super().__init__(sentence, request.command.format({}, declarations))
        self.questions = tuple(questions)


def written_unit(table: Table, place: ColumnLocation) -> str:
    """Return the unit of measurement written in a column's cells, as in "5 kg", or in a header row
    of units. Return "" if there is none.
    """
    if not isinstance(place, int):
        return ""
    suffix = table.forms[place].unit if table.forms else ""
    return suffix or (table.units[place] if table.units else "")


def plan_conversions(
    request: ColumnRequest,
    table: Table,
    mapping: Mapping[str, str],
    locations: Mapping[str, ColumnLocation],
) -> dict[str, Conversion]:
    """Return the unit conversion for each requested column that needs one.

    Raises UnitMismatch if the file uses a different unit that the owner has not confirmed, and
    DataError if a declaration is invalid.
    """
    conversions: dict[str, Conversion] = {}
    questions = []
    for column in request.select("number"):
        place = locations[column.name]
        if place == ABSENT:
            continue
        given, wanted = find_stated_units(column, table, place)
        declared, conversion = _parse_declaration(
            request, column.name, mapping.get(column.name + UNIT_KEY_SUFFIX, ""), wanted
        )
        if declared and conversion is None:
            # The owner states that the values are in the card's unit, whatever the file says.
            continue
        written = written_unit(table, place)
        if MIXED_UNITS in written:
            remedy = "convert the rows to one unit, or give each quantity its own column with --pivot ENTITY,TIME,VALUE"
            raise DataError(f"{table.source.label} mixes {given} in {column.name}.", remedy)
        # A unit written with the values takes precedence, since a new file may change it.
        if declared and not written:
            given = declared
        exact = _find_conversion(given, wanted) if request.converts_units else None
        if conversion is not None and not needs_unit_conversion(given, declared):
            conversions[column.name] = conversion
        elif not needs_unit_conversion(given, wanted):
            continue
        elif exact is not None:
            conversions[column.name] = exact
        else:
            questions.append(UnitQuestion(column.name, given, wanted))
    if questions:
        raise UnitMismatch(
            f"{table.source.label} {describe_unit_questions(questions)}", request, questions
        )
    return conversions


def list_unconfirmed_units(
    request: ColumnRequest,
    table: Table,
    mapping: Mapping[str, str],
    locations: Mapping[str, ColumnLocation],
) -> list[UnconfirmedUnit]:
    """Return the located columns whose unit only one side states, and for which the owner has
    declared none.
    """
    unconfirmed = []
    for column in request.select("number"):
        place = locations.get(column.name)
        if not isinstance(place, int) or mapping.get(column.name + UNIT_KEY_SUFFIX):
            continue
        given, wanted = find_stated_units(column, table, place)
        given = given or find_column_unit(table.names[place])
        if bool(given) == bool(wanted):
            continue
        # The end of a name may be a remark, as in "weight (baseline)".
        if column.unit or lookup_unit(given or wanted) or looks_like_unit(given or wanted):
            unconfirmed.append(UnconfirmedUnit(column.name, given, wanted))
    return unconfirmed


def find_stated_units(
    column: RequestedColumn, table: Table, place: ColumnLocation
) -> tuple[str, str]:
    """Return a column's unit of measurement as (unit in the local file, unit on the card), with ""
    where none is stated.
    """
    local_name = table.names[place] if isinstance(place, int) else column.name
    given = written_unit(table, place)
    if not given and local_name != column.name:
        stated = column.unit or split_unit_suffix(column.name)[1]
        known = detect_unit(replace(column, unit=stated or None), table, place)
        given = known.name if known else find_column_unit(local_name)
    return canonicalize_unit(given), find_column_unit(column.name, column.unit)


def describe_unit_questions(questions: Sequence[UnitQuestion]) -> str:
    """Describe columns whose unit differs from the card's, as text to follow a file name: "has
    weight in lb instead of kg; …".
    """
    which = " and ".join(
        f"{question.column} in {question.given} instead of {question.wanted}"
        for question in questions
    )
    needs_factor = any(question.declaration.endswith(FACTOR_PLACEHOLDER) for question in questions)
    if needs_factor:
        advice = (
            " Replace FACTOR by the number to multiply them by, or by 1 if the units are the same."
        )
    else:
        advice = ""
    return f"has {which}; confirm the unit to convert its values.{advice}"


def _find_conversion(given: str, wanted: str) -> Conversion | None:
    source, target = lookup_unit(given), lookup_unit(wanted)
    return (source, target) if source and target and source.quantity == target.quantity else None


def detect_unit(column: RequestedColumn, table: Table, place: ColumnLocation) -> Unit | None:
    """Detect a file column's unit of measurement from its values or, failing that, its name. Return
    None unless it can be converted to the card's unit.

    The name is ignored if it equals the card's column name, whose unit the card already specifies.
    """
    wanted = lookup_unit(column.unit or "")
    if wanted is None:
        return None
    written = lookup_unit(written_unit(table, place))
    if written is not None and written.quantity == wanted.quantity:
        return written
    if not isinstance(place, int) or table.names[place] == column.name:
        return None
    named = lookup_unit(split_unit_suffix(table.names[place], wanted.quantity)[1])
    return named if named is not None and named.quantity == wanted.quantity else None


def guess_unit_from_range(column: Column, values: Floats) -> Unit | None:
    """Guess the unit of out-of-range measurements, or return None.

    Among the units whose conversion puts all values within the column's declared range, choose the
    closest in size to the task's unit.
    """
    wanted = lookup_unit(column.unit or "")
    if wanted is None:
        return None
    low = -np.inf if column.low is None else column.low
    high = np.inf if column.high is None else column.high
    candidates = []
    for other in UNITS.values():
        if other.quantity == wanted.quantity and other != wanted:
            read = convert_values(values, other, wanted)
            candidates += [other] * (not ((read < low) | (read > high)).any())
    return min(
        candidates,
        key=lambda other: max(other.size / wanted.size, wanted.size / other.size),
        default=None,
    )


def format_map_command(task: str, units: Mapping[str, str]) -> str:
    """Return the command that declares the local `units` of a task's columns."""
    return MapCommand.for_task(task).format({}, units)


def _parse_declaration(
    request: ColumnRequest, name: str, text: str, wanted: str
) -> tuple[str, Conversion | None]:
    """Parse an owner's unit declaration, such as "lb" or "mmol/L*18.016", and return the unit and
    its conversion to the unit `wanted`.

    The conversion is None if the units agree. Raises DataError if no conversion is known.
    """
    if text == ANY_UNIT:
        return text, None
    declared = text
    scaled = WITH_FACTOR.fullmatch(text)
    if scaled:
        declared = scaled[1]
        factor = Fraction(0) if scaled[2] == FACTOR_PLACEHOLDER else Fraction(scaled[2])
        if factor:
            return declared, (
                Unit(declared, name, factor),
                Unit(wanted or f"the {request.noun}'s unit", name, Fraction(1)),
            )
    if declared and not wanted:
        sentence = (
            f"{name} cannot be converted: the card of {request.name} has no supported unit for it."
        )
        advice = "Ask the author which unit is meant, and replace FACTOR by the number to multiply its values by."
        raise DataError(
            f"{sentence} {advice}",
            request.command.format({}, {name: f"{declared}*{FACTOR_PLACEHOLDER}"}),
        )
    if not needs_unit_conversion(declared, wanted):
        return declared, None
    conversion = _find_conversion(declared, wanted)
    if conversion is not None:
        return declared, conversion
    known = lookup_unit(wanted)
    if known and lookup_unit(declared):
        others = ", ".join(
            u.name for u in UNITS.values() if u.quantity == known.quantity and u != known
        )
        sentence = f"{name} cannot be in {declared}: the card of {request.name} has it in {wanted}, to which {others} can be converted."
        raise DataError(sentence, request.command.format({}, {name: wanted}))
    sentence = (
        f"To convert {name} from {declared} to {wanted}, add the factor to multiply its values by."
    )
    raise UnitMismatch(sentence, request, [UnitQuestion(name, declared, wanted)])
