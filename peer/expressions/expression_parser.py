"""Parsing of arithmetic and logical expressions. From the loosest binding to the tightest:

expression   disjunction [if disjunction else expression]
disjunction  conjunction or conjunction ...
conjunction  negation and negation ...
negation     not negation | comparison
comparison   sum [(== | != | < | <= | > | >=) sum | [not] in (constant, ...) | %in% c(constant, ...)
             | is [not] missing]
sum          product (+ | -) product ...
product      power (* | /) power ...
power        -power | primary [^ power]
primary      NAME | number | 'label' | NA | (expression) | function(argument, ...)
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from datetime import timedelta
from typing import Final, NamedTuple

from protocol.studies.queries import (
    ARITY,
    DATE_UNIT,
    MAX_NODES,
    Comparison,
    Node,
    StudyColumn,
    Variable,
)

from ..text.cell_text import category_key
from .date_functions import DATE_FUNCTIONS, Derivation, describe_constant
from .derived_variables import infer_type
from .errors import StudyError
from .level_choice import choose_level, is_open_choice
from .local_table import Frame, label_intervals
from .query_scope import Scope
from .query_text import EPOCH
from .text_scanner import DATE, NUMBER, QUOTED, Scanner

OPERATOR: Final = r"<=|>=|==|!=|<|>|=|(?:not +)?in\b|%in%|is +(?:not +)?missing\b"
SYNONYMS: Final = {
    "=": "==",
    "pmin": "min",
    "pmax": "max",
    "ceiling": "ceil",
    "where": "ifelse",
    "age": "completed_years",
}
MEMBERSHIP: Final = {"==": "in", "!=": "not in"}

CALLS: Final = (
    r"log|log2|log10|exp|sqrt|abs|floor|ceil|ceiling|round|min|max|pmin|pmax|is\.na|ifelse|where|cut|recode|ipw|I"
    "|year|month|days|years|age|completed_years"
)

MAX_DIGITS: Final = 15
"""The most decimals to which a number can be rounded. A float holds no more."""


class Expression(NamedTuple):
    """A parsed expression: its operations in postfix order, its operands and the type of its
    value.
    """

    nodes: tuple[Node, ...]
    operands: tuple[Expression, ...]
    type: StudyColumn

    @property
    def root(self) -> Node:
        return self.nodes[-1]


class ExpressionParser:
    """A recursive descent parser for expressions over the names in `scope`. Its methods raise
    StudyError.
    """

    def __init__(self, text: str, scope: Scope) -> None:
        self.scope = scope
        self.scanner = Scanner(text, scope.names)

    def parse_expression(self) -> Expression:
        """Parse the whole text as one expression."""
        expression = self.read_expression()
        self.scanner.read("$", "an operator or the end")
        return expression

    # Construction

    def build(self, node: Node, *operands: Expression) -> Expression:
        nodes = (*(inner for operand in operands for inner in operand.nodes), node)
        if len(nodes) > MAX_NODES:
            raise StudyError(
                f"The expression has more than {MAX_NODES} names, constants and operators. Define its parts first."
            )
        return Expression(
            nodes,
            operands,
            infer_type(node, [operand.type for operand in operands], self.scope.columns),
        )

    def apply(self, operation: str, *operands: Expression) -> Expression:
        return self.build(Node(operation), *operands)

    def build_test(self, name: str, operator: str, constants: Sequence[str]) -> Expression:
        """Build the comparison of a column with constants."""
        column = self.scope.columns[name]
        operator = MEMBERSHIP.get(operator, operator)
        if not constants:
            test = Comparison(name, operator, (), ())
        elif column.is_numeric:
            test = Comparison(
                name, operator, tuple(sorted(map(float, constants))), (), column.is_date or None
            )
        elif operator[0] in "<>":
            raise StudyError(f"{name} is categorical. Compare it with ==, != or in.")
        else:
            test = Comparison(name, operator, (), tuple(sorted(constants)))
        return self.build(Node("test", test=test))

    def name_of(self, expression: Expression) -> str:
        """Return the name of a column that holds the expression, and derive such a column if
        necessary.
        """
        return expression.root.column or self.scope.add_anonymous(expression.nodes)

    # Operators

    def read_expression(self) -> Expression:
        with self.scanner.nest():
            value = self._read_disjunction()
            if not self.scanner.take(r"if\b"):
                return value
            condition = self._read_disjunction()
            self.scanner.read(r"else\b", "'else'")
            return self.apply("ifelse", condition, value, self.read_expression())

    def _read_disjunction(self) -> Expression:
        result = self._read_conjunction()
        while self.scanner.take(r"(?i:or)\b|\|\|?"):
            result = self.apply("or", result, self._read_conjunction())
        return result

    def _read_conjunction(self) -> Expression:
        result = self._read_negation()
        while self.scanner.take(r"(?i:and)\b|&&?"):
            result = self.apply("and", result, self._read_negation())
        return result

    def _read_negation(self) -> Expression:
        is_r_syntax = self.scanner.sees(r"! *is\.na\(")
        if self.scanner.sees_name() or not self.scanner.take(r"(?i:not)\b|!"):
            return self.read_comparison(self._read_sum(is_leading=True), self._read_sum)
        with self.scanner.nest():
            operand = self._read_negation()
        test = operand.root.test
        if test is not None and test.operator == "is missing" and is_r_syntax:
            return self.build_test(test.column, "is not missing", ())
        return self.apply("not", operand)

    def read_comparison(self, left: Expression, read_right: Callable[[], Expression]) -> Expression:
        """Read the rest of a comparison that begins with `left`. Return `left` itself if no
        comparison follows.
        """
        scanner = self.scanner
        operator = scanner.take(OPERATOR)
        if operator is None:
            return left
        operator = SYNONYMS.get(operator, " ".join(operator.split()))
        if operator.endswith("missing"):
            return self.build_test(self.name_of(left), operator, ())
        if operator == "%in%":
            return self._read_r_membership(left)
        if operator.endswith("in"):
            return self.build_test(self.name_of(left), operator, scanner.read_list(left.type))
        if operator in MEMBERSHIP and not left.type.is_numeric and self._sees_variable(left):
            return self.apply("same" if operator == "==" else "different", left, read_right())
        is_constant = left.type.is_date and (scanner.sees(DATE) or not scanner.sees_name())
        if is_constant or not left.type.is_numeric or scanner.sees(rf"{QUOTED}|NA\b"):
            return self.build_test(self.name_of(left), operator, [scanner.read_constant(left.type)])
        right = read_right()
        if left.root.column is not None and right.root.number is not None:
            return self.build_test(left.root.column, operator, [repr(right.root.number)])
        return self.apply(operator, left, right)

    def _read_r_membership(self, left: Expression) -> Expression:
        """Read the list after R's `%in%`. A missing value is not in it, unless it lists NA."""
        scanner = self.scanner
        name = self.name_of(left)
        is_list = scanner.take(r"c?\(|\[") is not None
        constants = []
        lists_missing = False
        while True:
            if scanner.take(r"NA(?![\w.-])"):
                lists_missing = True
            else:
                constants.append(scanner.read_constant(left.type))
            if not is_list or not scanner.take(","):
                break
        if is_list:
            scanner.read(r"[)\]]", "')'")
        is_missing = self.build_test(name, "is missing", ())
        if not constants:
            return is_missing
        is_listed = self.build_test(name, "in", constants)
        if lists_missing:
            return self.apply("or", is_listed, is_missing)
        assert is_listed.root.test is not None
        return self.build(Node("test", test=replace(is_listed.root.test, is_never_missing=True)))

    def _sees_variable(self, left: Expression) -> bool:
        """Return True if the categorical `left` is compared with a variable. A word that is one of
        its categories means that category.
        """
        scanner = self.scanner
        if not scanner.sees_name():
            return scanner.sees(rf"(?:{CALLS})\(")
        start = scanner.rest
        name = scanner.read_name()
        scanner.rest = start
        categories = [category_key(level) for level in left.type.levels or ()]
        return (
            start.startswith("`")
            or left.root.label is not None
            or category_key(name) not in categories
        )

    def _read_sum(self, *, is_leading: bool = False) -> Expression:
        result = self._read_product(is_leading=is_leading)
        while sign := self.scanner.take("[-+]"):
            result = self.apply(sign, result, self._read_product())
        return result

    def _read_product(self, *, is_leading: bool = False) -> Expression:
        result = self.read_power(is_leading=is_leading)
        while sign := self.scanner.take("[*/]"):
            result = self.apply(sign, result, self.read_power())
        return result

    def read_power(self, *, is_leading: bool = False) -> Expression:
        """Read a primary with its sign and exponent. A column whose name is a number is recognized
        only if `is_leading`.
        """
        scanner = self.scanner
        sign = None if is_leading and scanner.sees_name() else scanner.take("[-+]")
        if sign is not None:
            with scanner.nest():
                operand = self.read_power()
            if sign == "+":
                return operand
            number = operand.root.number
            return self.apply("negate", operand) if number is None else self._build_number(-number)
        base = self._read_primary(is_leading)
        if not scanner.take(r"\^|\*\*"):
            return base
        with scanner.nest():
            return self.apply("^", base, self.read_power())

    # Operands

    def _build_number(self, value: float) -> Expression:
        return self.build(Node("number", number=value + 0.0))

    def _read_primary(self, is_leading: bool) -> Expression:
        scanner = self.scanner
        is_number = not is_leading and scanner.sees(NUMBER + r"(?![\w.])")
        if is_number or not scanner.sees_name():
            if number := scanner.take(NUMBER):
                return self._build_number(float(number))
            if scanner.sees(QUOTED):
                return self.build(Node("label", label=scanner.read_label()))
            if scanner.take(r"NA\b"):
                return self.apply("missing")
            if truth := scanner.take(r"(?:TRUE|FALSE)\b"):
                return self._build_number(float(truth == "TRUE"))
            function = "I" if scanner.take(r"\(") else scanner.take_call(CALLS)
            if function is not None:
                result = self._read_arguments(SYNONYMS.get(function, function))
                scanner.read_closing()
                return result
        name = scanner.read_name()
        if name not in self.scope.populations:
            return self.build(Node("column", column=name))
        self.scope.used_populations.append(name)
        tests = self.scope.populations[name]
        result, *others = [self.build(Node("test", test=test)) for test in tests]
        for other in others:
            result = self.apply("and", result, other)
        return result

    def _read_arguments(self, function: str) -> Expression:
        if function in DATE_FUNCTIONS:
            return self._read_date_function(function)
        if function == "ipw":
            return self._read_weight()
        operands = [self.read_expression()]
        if function == "I":
            return operands[0]
        if function == "cut":
            return self._read_intervals(operands[0])
        if function == "recode":
            return self._read_recoding(operands[0])
        if function == "is.na":
            return self.build_test(self.name_of(operands[0]), "is missing", ())
        if function == "round" and self.scanner.take(r",( *digits *=)?"):
            return self._read_digits(operands[0])
        if function == "log2":
            return self._build_logarithm(operands[0], self._build_number(2.0))
        if function == "log" and self.scanner.take(r",( *base *=)?"):
            return self._build_logarithm(operands[0], self.read_expression())
        while len(operands) < ARITY[function]:
            self.scanner.read(
                ",", f"a comma, because {function}() takes {ARITY[function]} arguments"
            )
            operands.append(self.read_expression())
        return self.apply(function, *operands)

    def _read_digits(self, operand: Expression) -> Expression:
        digits = int(self.scanner.read(r"[-+]?\d{1,3}(?![\w.])", "a whole number of decimals"))
        if abs(digits) > MAX_DIGITS:
            raise StudyError(f"round() takes at most {MAX_DIGITS} decimals.")
        if digits == 0:
            return self.apply("round", operand)
        return self.apply("round_to", operand, self._build_number(digits))

    def _build_logarithm(self, operand: Expression, base: Expression) -> Expression:
        if base.root.number == 10:
            return self.apply("log10", operand)
        return self.apply("/", self.apply("log", operand), self.apply("log", base))

    def _read_date_function(self, function: str) -> Expression:
        operands = [self._read_date_operand()]
        if DATE_FUNCTIONS[function] == 2:
            self.scanner.read(",", "a comma and the end date")
            operands.append(self._read_date_operand())
        columns = self.scope.columns
        dates = {operand.name for operand in operands if operand.is_date}
        if len(dates) < len(operands) or not dates & columns.keys():
            if operands[1:]:
                needed = "two different date columns, or one and a date such as 2024-12-31"
            else:
                needed = "a date column"
            raise StudyError(f"{function}() takes {needed}.")
        derived = Derivation(function, tuple(operands)).describe()
        columns.setdefault(derived.name, derived)
        return self.build(Node("column", column=derived.name))

    def _read_date_operand(self) -> StudyColumn:
        scanner = self.scanner
        if scanner.sees(DATE) and not scanner.sees_name():
            days = int(scanner.read_constant(StudyColumn("date", True, unit=DATE_UNIT)))
            return describe_constant(EPOCH + timedelta(days=days))
        if function := scanner.take_call("min|max|pmin|pmax"):
            example = f"{function}(days(start, a), days(start, b))"
            raise StudyError(f"{function}() takes numbers, not dates. Write {example} instead.")
        name = scanner.read_name()
        return self.scope.columns.get(name, StudyColumn(name, False))

    def read_cut_points(self, operand: Expression) -> list[float]:
        self.scanner.read(",", "a comma and the cut points")
        if not operand.type.is_numeric:
            raise StudyError(
                f"{operand.type.name} is not numeric, so it cannot be cut into intervals."
            )
        cuts = list(map(float, self.scanner.read_constants(operand.type)))
        if cuts != sorted(set(cuts)):
            raise StudyError("The cut points must be in ascending order.")
        return cuts

    def _read_intervals(self, operand: Expression) -> Expression:
        cuts = self.read_cut_points(operand)
        name = self.name_of(operand)
        tests = [self.build_test(name, "<", [repr(cut)]) for cut in cuts]
        labels = [
            self.build(Node("label", label=label))
            for label in label_intervals(cuts, operand.type.is_date)
        ]
        return self._chain(tests, labels[:-1], labels[-1])

    def _read_recoding(self, operand: Expression) -> Expression:
        """Read the rest of recode(x, old = new, (old, old) = new, else = new)."""
        scanner = self.scanner
        name = self.name_of(operand)
        tests = []
        results = []
        listed = []
        default = None
        while default is None and scanner.take(","):
            if scanner.take(r"else *[=:]"):
                default = self.read_expression()
                continue
            if scanner.sees(r"c?\(|\["):
                constants = scanner.read_list(operand.type)
            else:
                constants = [scanner.read_constant(operand.type)]
            scanner.read("[=:]", "'=' and the new value")
            listed += constants
            tests.append(self.build_test(name, "in", constants))
            results.append(self.read_expression())
        if not tests:
            scanner.fail("pairs such as: , 1 = 'early', 2 = 'late'")
        if default is None:
            _require_complete_recoding(operand.type, listed)
            default = self.apply("missing")
        return self._chain(tests, results, default)

    def _chain(
        self, tests: Sequence[Expression], results: Sequence[Expression], default: Expression
    ) -> Expression:
        """Build the expression whose value is the result of the first test that holds."""
        value = default
        for test, result in zip(reversed(tests), reversed(results), strict=True):
            value = self.apply("ifelse", test, result, value)
        return value

    def _read_weight(self) -> Expression:
        """Read the rest of ipw(score), ipw(score, att) or ipw(score, att, treated=label), and
        return the inverse-probability weight.
        """
        scanner = self.scanner
        name = scanner.read_name()
        definition = self.scope.definitions.get(name)
        if definition is None or definition.model is None:
            raise StudyError(
                'ipw() takes a propensity score. Define one first, such as ps = "propensity(treated ~ age + sex)".'
            )
        estimand = (
            scanner.read("""['"]?(?i:ate|att)['"]?""", "ate or att") if scanner.take(",") else "ate"
        )
        treatment = definition.decode_model().values[0]
        is_modelled = self._build_second_value_test(treatment)
        score = self.build(Node("column", column=name))
        one = self._build_number(1.0)
        complement = self.apply("-", one, score)
        if "att" not in estimand.lower():
            return self.apply("/", one, self.apply("ifelse", is_modelled, score, complement))
        is_treated = self._read_treated(treatment, name)
        if self._select_same_values(is_treated, is_modelled):
            return self.apply("ifelse", is_treated, one, self.apply("/", score, complement))
        return self.apply("ifelse", is_treated, one, self.apply("/", complement, score))

    def _read_treated(self, treatment: Variable, score: str) -> Expression:
        """Return the condition that holds for the treated. Raises StudyError if neither the analyst
        nor the labels say who they are.
        """
        column = self.scope.columns[treatment.column]
        levels = column.levels or ()
        if self.scanner.take(r", *treated *="):
            if len(levels) != 2 or column.has_other:
                raise StudyError(
                    f"{column.name} does not have two values. The treated are those whose probability {score} is."
                )
            return self.build_test(column.name, "==", [self.scanner.read_constant(column)])
        if is_open_choice(treatment, column, "treatment"):
            example = levels[1] if column.is_numeric else repr(levels[1])
            raise StudyError(
                f"Who are the treated: {column.name} = {levels[0]} or {levels[1]}? The labels do not say. "
                f"Name them, as in ipw({score}, att, treated={example})."
            )
        return self._build_second_value_test(choose_level(treatment, column, "treatment"))

    def _build_second_value_test(self, variable: Variable) -> Expression:
        """Build the condition that holds where a two-valued variable has the value that a logistic
        regression models.
        """
        if variable.test is not None:
            return self.build(Node("test", test=variable.test))
        if variable.cuts is not None:
            return self.build_test(variable.column, ">=", [repr(variable.cuts[0])])
        first = Frame.without_rows(list(self.scope.columns.values())).list_levels(variable)[0]
        return self.build_test(variable.column, "!=", [first])

    def _select_same_values(self, first: Expression, second: Expression) -> bool:
        """Return True if two comparisons of one column hold for the same ones of its categories."""
        assert first.root.test is not None
        assert second.root.test is not None
        frame = Frame.of_levels(self.scope.columns[first.root.test.column])
        return bool((frame.match([first.root.test]) == frame.match([second.root.test])).all())


def _require_complete_recoding(column: StudyColumn, listed: Sequence[str]) -> None:
    """Raise StudyError if a recoding without a default would turn values into missing ones
    unnoticed.
    """
    normalize: Callable[[str], object] = float if column.is_numeric else category_key
    covered = set(map(normalize, listed))
    others = [level for level in column.levels or () if normalize(level) not in covered]
    if others or column.has_other or column.levels is None:
        values = ", ".join(others[:5]) or "rare values"
        raise StudyError(
            f"recode() does not say what becomes of {values}. List them, or end with: else = NA"
        )
