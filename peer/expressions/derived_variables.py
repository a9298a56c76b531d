"""The types and values of derived variables (SPEC 13.6).

A derived variable is an expression of one row's values. Its type, categories and range follow from
the public schema alone, so all devices agree on them. As in R, a missing operand gives a missing
result, except that `false and NA` is false and `true or NA` is true.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from itertools import product
from typing import Any, Final, NamedTuple

import numpy as np

from protocol.studies.queries import ARITY, MAX_LEVELS, NUMBER, Definition, Node, StudyColumn

from ..text.cell_text import category_key
from .errors import StudyError
from .local_table import Floats, Frame, Mask
from .query_text import format_constant


def round_to_digits(values: Floats, digits: Floats) -> Floats:
    """Round to decimal digits as R 4 does: take the nearer of the two candidates as floats, and the
    even one if both are as near.
    """
    scale = 10.0**digits
    magnitudes = np.abs(values)
    below = np.floor(magnitudes * scale)
    lower = below / scale
    upper = np.ceil(magnitudes * scale) / scale
    down = magnitudes - lower
    up = upper - magnitudes
    is_lower = (down < up) | ((down == up) & (below % 2 == 0))
    return np.copysign(np.where(is_lower, lower, upper), values)


COMPARISONS: Final[Mapping[str, Callable[..., Any]]] = {
    "<": np.less,
    "<=": np.less_equal,
    ">": np.greater,
    ">=": np.greater_equal,
    "==": np.equal,
    "!=": np.not_equal,
}

EXACT_FUNCTIONS: Final[Mapping[str, Callable[..., Any]]] = {
    "+": np.add,
    "-": np.subtract,
    "*": np.multiply,
    "/": np.divide,
    "negate": np.negative,
    "abs": np.abs,
    "floor": np.floor,
    "ceil": np.ceil,
    "round": np.rint,
    "round_to": round_to_digits,
    "min": np.minimum,
    "max": np.maximum,
}
"""These give the same bits on every platform, so the possible values of their results can serve as
categories.
"""

FUNCTIONS: Final[Mapping[str, Callable[..., Any]]] = {
    **EXACT_FUNCTIONS,
    "^": np.power,
    "log": np.log,
    "log10": np.log10,
    "exp": np.exp,
    "sqrt": np.sqrt,
}

LOGICAL: Final = ("and", "or", "not")

CATEGORY_COMPARISONS: Final = {"same": "==", "different": "!="}
"""The comparisons of two categorical values, which ignore case and spacing, and their numeric
counterparts.
"""

ANONYMOUS: Final = "this value"
BOOLEAN: Final = StudyColumn(ANONYMOUS, True, levels=("0", "1"), low=0.0, high=1.0)
MISSING: Final = StudyColumn("NA", True)


def is_boolean(column: StudyColumn) -> bool:
    return (
        column.is_numeric
        and not column.has_other
        and column.levels is not None
        and set(column.levels) <= {"0", "1"}
    )


def infer_type(
    node: Node, operands: Sequence[StudyColumn], schema: Mapping[str, StudyColumn]
) -> StudyColumn:
    """Return the type, categories and range of an operation's result. Raises StudyError if its
    operands do not suit it.
    """
    operation = node.operation
    if node.column is not None:
        return schema[node.column]
    if node.label is not None:
        return StudyColumn(ANONYMOUS, False, levels=(node.label,))
    if node.number is not None:
        return StudyColumn(ANONYMOUS, True, levels=(format_constant(node.number),))
    if not operands:
        return MISSING if operation == "missing" else BOOLEAN
    if operation == "ifelse":
        _require_boolean(operands[0])
        return _unite([branch for branch in operands[1:] if branch is not MISSING])
    if operation in LOGICAL:
        for operand in operands:
            _require_boolean(operand)
        return BOOLEAN
    if operation in CATEGORY_COMPARISONS:
        if any(operand.is_numeric for operand in operands):
            raise StudyError(
                f"{operands[0].name} and {operands[1].name} cannot be compared, because one holds numbers and one categories."
            )
        return BOOLEAN
    if operation in COMPARISONS and all(operand.is_date for operand in operands):
        return BOOLEAN
    for operand in operands:
        _require_number(operand)
    if operation in COMPARISONS:
        return BOOLEAN
    return _describe_numbers(
        _combine_levels(operation, operands), _combine_ranges(operation, operands)
    )


def _require_boolean(column: StudyColumn) -> None:
    if not is_boolean(column):
        name = "x" if column.name == ANONYMOUS else column.name
        raise StudyError(
            f'A condition is needed, but {column.name} is not true or false. Write a comparison such as "{name} == 1".'
        )


def _require_number(column: StudyColumn) -> None:
    if column.is_date:
        raise StudyError(
            f"{column.name} holds dates. Use year({column.name}), month({column.name}) or days(START, END)."
        )
    if not column.is_numeric:
        raise StudyError(
            f"A number is needed, but {column.name} is categorical. Use a comparison, ifelse() or recode()."
        )


def _unite(branches: Sequence[StudyColumn]) -> StudyColumn:
    """Return the type of a value that comes from any one of `branches`."""
    if not branches:
        return MISSING
    if len({branch.is_numeric for branch in branches}) > 1:
        raise StudyError(
            "The values of ifelse() or recode() must be all numbers or all categories. Put categories in quotes."
        )
    levels = [level for branch in branches for level in branch.levels or ()]
    has_levels = all(branch.levels for branch in branches)
    has_other = any(branch.has_other for branch in branches)
    if not branches[0].is_numeric:
        spellings: dict[str, str] = {}
        for level in levels:
            spellings.setdefault(category_key(level), level)
        is_listed = has_levels and len(spellings) <= MAX_LEVELS
        return StudyColumn(
            ANONYMOUS,
            False,
            levels=tuple(spellings.values()) if is_listed else None,
            has_other=has_other or None,
        )
    for branch in branches:
        _require_number(branch)
    ranges = [_get_range(branch) for branch in branches]
    bounds = [bound for pair in ranges for bound in pair] if all(ranges) else []
    return _describe_numbers(
        list(map(float, levels)) if has_levels and not has_other else [], bounds
    )


def _get_range(column: StudyColumn) -> list[float]:
    if column.low is not None and column.high is not None:
        return [column.low, column.high]
    if column.name == ANONYMOUS and column.levels:
        return [float(column.levels[0]), float(column.levels[-1])]
    return []


def _combine_levels(operation: str, operands: Sequence[StudyColumn]) -> list[float]:
    if operation not in EXACT_FUNCTIONS or any(
        not operand.levels or operand.has_other for operand in operands
    ):
        return []
    grids = np.meshgrid(*(np.array(operand.levels, float) for operand in operands))
    results = _apply(operation, grids)
    return list(np.unique(results[~np.isnan(results)]).tolist())


def _combine_ranges(operation: str, operands: Sequence[StudyColumn]) -> list[float]:
    """Return the extreme values of a result by interval arithmetic, or nothing if it is unbounded.

    A private query clips values to the range, so an inexact range cannot weaken its guarantee.
    """
    points = [_get_range(operand) for operand in operands]
    if not all(points):
        return []
    for bounds in points:
        if bounds[0] < 0 < bounds[1]:
            bounds.append(0.0)
    results = _apply(operation, list(np.array(list(product(*points))).T))
    if np.isnan(results).any():
        return []
    # Rounding hides the last bits, in which platforms may differ.
    return [float(f"{value:.9g}") for value in results]


def _describe_numbers(values: Sequence[float], bounds: Sequence[float]) -> StudyColumn:
    distinct = sorted(set(values))
    levels = tuple(map(format_constant, distinct)) if 0 < len(distinct) <= MAX_LEVELS else None
    if len(set(bounds)) < 2:
        return StudyColumn(ANONYMOUS, True, levels=levels)
    return StudyColumn(ANONYMOUS, True, levels=levels, low=min(bounds), high=max(bounds))


def describe_definition(definition: Definition, schema: Mapping[str, StudyColumn]) -> StudyColumn:
    """Return the column that a definition adds to `schema`. Raises StudyError if the definition is
    not valid.
    """
    if definition.name in schema:
        raise StudyError(f"{definition.name} is defined twice.")
    unknown = definition.column_names - schema.keys()
    if unknown:
        raise StudyError(
            f"The definition of {definition.name} uses {min(unknown)}, which is not a column of the study."
        )
    if definition.nodes is None:
        return StudyColumn(definition.name, True, low=0.0, high=1.0)
    stack: list[StudyColumn] = []
    for node in definition.nodes:
        start = len(stack) - ARITY[node.operation]
        test = node.test
        if (
            test is not None
            and not test.tests_presence
            and schema[test.column].is_numeric != bool(test.numbers)
        ):
            raise StudyError(f"The constants do not suit the type of {test.column}.")
        stack[start:] = [infer_type(node, stack[start:], schema)]
    return replace(stack[0], name=definition.name)


class Operand(NamedTuple):
    """The values of a subexpression. A constant has no dimensions, and a measured value depends on
    a numeric column other than 0/1.
    """

    values: Floats
    is_measured: bool = False


class Evaluation:
    """The values of one expression on a device's rows.

    Attributes
    ----------
    values : ndarray of shape (n_rows,)
        The numbers, or indices into `labels`, with NaN where missing.
    branches : list of masks
        The sets of rows whose measurements the expression treats differently from those of the
        other rows. A summary of the expression can reveal the sum over such a set, so the
        disclosure guards test their sizes.
    """

    def __init__(self, frame: Frame, nodes: Sequence[Node]) -> None:
        self._frame = frame
        self.labels: list[str] = []
        self.branches: list[Mask] = []
        stack: list[Operand] = []
        for node in nodes:
            start = len(stack) - ARITY[node.operation]
            operands = stack[start:]
            stack[start:] = [
                self._compute(node.operation, operands) if operands else self._load(node)
            ]
        self.values: Floats = np.broadcast_to(stack[0].values, len(frame))
        if stack[0].is_measured and len(nodes) > 1:
            self._add_branches(np.abs(self.values) > 0)

    def _load(self, node: Node) -> Operand:
        frame = self._frame
        if node.test is not None:
            return Operand(frame.evaluate_test(node.test))
        if node.label is not None:
            self.labels.append(node.label)
            return Operand(np.array(len(self.labels) - 1.0))
        if node.column is None:
            return Operand(np.array(np.nan if node.number is None else node.number))
        column = frame.schema[node.column]
        if column.is_numeric:
            return Operand(frame.values[node.column], not is_boolean(column))
        offset = len(self.labels)
        self.labels += frame.labels.get(node.column, ())
        return Operand(frame.values[node.column] + offset)

    def _compute(self, operation: str, operands: Sequence[Operand]) -> Operand:
        arrays = [operand.values for operand in operands]
        if operation in CATEGORY_COMPARISONS:
            categories = [self._identify_categories(codes) for codes in arrays]
            return Operand(_apply(CATEGORY_COMPARISONS[operation], categories))
        result = _apply(operation, arrays)
        if operation in COMPARISONS or not any(operand.is_measured for operand in operands):
            return Operand(result)
        if operation == "ifelse":
            self._add_branches(arrays[0] == 1, arrays[0] == 0)
        elif operation in ("min", "max"):
            self._add_branches(arrays[0] < arrays[1], arrays[0] > arrays[1])
        elif operation == "*" and all(array.ndim for array in arrays):
            self._add_branches(np.abs(result) > 0)
            self._add_branches(
                *(operand.values == 0 for operand in operands if not operand.is_measured)
            )
        return Operand(result, True)

    def _identify_categories(self, codes: Floats) -> Floats:
        """Replace indices into `labels` by numbers that are equal exactly for the spellings of one
        category.
        """
        numbers: dict[str, int] = {}
        table = [numbers.setdefault(category_key(label), len(numbers)) for label in self.labels]
        indices = np.nan_to_num(codes, nan=-1).astype(np.int64)
        return np.asarray(np.array([*table, np.nan])[indices])

    def _add_branches(self, *masks: Mask) -> None:
        self.branches += [np.broadcast_to(mask, len(self._frame)) for mask in masks]


def _apply(operation: str, operands: Sequence[Floats]) -> Floats:
    """Apply an operation elementwise. A result that is undefined or beyond the range of a study is
    missing.
    """
    first = operands[0]
    last = operands[-1]
    if operation == "ifelse":
        return np.where(np.isnan(first), np.nan, np.where(first == 1, operands[1], last))
    if operation == "not":
        return np.asarray(1 - first)
    is_missing = np.isnan(first) | np.isnan(last)
    if operation in ("and", "or"):
        decisive = float(operation == "or")
        undecided = np.where(is_missing, np.nan, 1 - decisive)
        return np.where((first == decisive) | (last == decisive), decisive, undecided)
    with np.errstate(all="ignore"):
        result = {**COMPARISONS, **FUNCTIONS}[operation](*operands) + 0.0
    values: Floats = np.where(~is_missing & (np.abs(result) <= NUMBER.high), result, np.nan)
    return values


def add_derived_variables(
    frame: Frame, definitions: Sequence[Definition], scores: Mapping[str, Floats]
) -> Frame:
    """Return the table with one more column per definition. Raises StudyError if a definition is
    not valid.

    `scores` holds the propensity scores that have been fitted so far. The others are missing in
    every row.
    """
    schema = dict(frame.schema)
    values = dict(frame.values)
    labels = dict(frame.labels)
    frame = replace(frame, schema=schema, values=values, labels=labels)
    for definition in definitions:
        schema[definition.name] = describe_definition(definition, schema)
        if definition.nodes is None:
            values[definition.name] = scores.get(definition.name, np.full(len(frame), np.nan))
        else:
            evaluation = Evaluation(frame, definition.nodes)
            values[definition.name] = evaluation.values
            labels[definition.name] = evaluation.labels
    return frame


def select_definitions(definitions: Sequence[Definition], names: Iterable[str]) -> list[Definition]:
    """Return the definitions on which the variables `names` depend, directly or not, in their
    original order.
    """
    needed = set(names)
    selected = []
    for definition in reversed(definitions):
        if definition.name in needed:
            selected.append(definition)
            needed |= definition.column_names
    return selected[::-1]
