"""Formatting of a query tree. Each device derives the text itself, so its owner reads what is
really computed.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from datetime import date, timedelta
from typing import Final

from protocol.studies.queries import ARITY, Comparison, Definition, Node, Query, Term, Variable

EPOCH: Final = date(1970, 1, 1)

PRECEDENCE: Final = {
    "or": 1,
    "and": 2,
    "not": 3,
    **dict.fromkeys(("test", "<", "<=", ">", ">=", "==", "!=", "same", "different"), 4),
    **dict.fromkeys(("+", "-"), 5),
    **dict.fromkeys(("*", "/"), 6),
    "negate": 7,
    "^": 8,
}
"""How tightly each operator binds. Names, constants and function calls have the precedence ATOM."""

ATOM: Final = 9

SPELLINGS: Final = {"same": "==", "different": "!=", "round_to": "round"}
"""How the operations are written whose notation differs from their name."""


def format_constant(value: float) -> str:
    return repr(float(value) + 0.0).removesuffix(".0")


def format_constants(values: Iterable[float], is_date: bool | None) -> list[str]:
    return [
        (EPOCH + timedelta(days=value)).isoformat() if is_date else format_constant(value)
        for value in values
    ]


def format_comparison(comparison: Comparison) -> str:
    constants = [
        *format_constants(comparison.numbers, comparison.is_date),
        *map(repr, comparison.labels),
    ]
    if comparison.is_never_missing:
        return f"{comparison.column} %in% c({', '.join(constants)})"
    if len(constants) > 1:
        return f"{comparison.column} {comparison.operator} ({', '.join(constants)})"
    operator = {"in": "==", "not in": "!="}.get(comparison.operator, comparison.operator)
    return " ".join([comparison.column, operator, *constants])


def format_filter(where: Sequence[Comparison]) -> str:
    return " and ".join(map(format_criterion, where))


def format_criterion(test: Comparison) -> str:
    """Format a comparison of a filter. A compound condition is a derived variable that is named by
    its text and compared with 1.
    """
    if test.column.startswith("(") and test.operator == "in" and test.numbers == (1.0,):
        return test.column
    return format_comparison(test)


def format_expression(nodes: Sequence[Node]) -> str:
    """Convert an expression from postfix order to the usual notation, with parentheses only where
    they are needed.
    """
    stack: list[tuple[str, int]] = []
    for node in nodes:
        start = len(stack) - ARITY[node.operation]
        text = _format_node(node, stack[start:])
        is_negative = node.number is not None and node.number < 0
        stack[start:] = [(text, PRECEDENCE.get("negate" if is_negative else node.operation, ATOM))]
    return stack[0][0]


def _format_node(node: Node, operands: Sequence[tuple[str, int]]) -> str:
    operation = SPELLINGS.get(node.operation, node.operation)
    if node.test is not None:
        return format_comparison(node.test)
    if node.number is not None:
        return format_constant(node.number)
    if node.label is not None:
        return repr(node.label)
    if not operands:
        return node.column or "NA"
    if operation not in PRECEDENCE:
        return f"{operation}({', '.join(text for text, _ in operands)})"
    level = PRECEDENCE[operation]
    is_left_associative = operation in ("or", "and", "+", "-", "*", "/")
    texts = []
    for index, (text, precedence) in enumerate(operands):
        needs_parentheses = precedence < level or (
            precedence == level and (index > 0 or not is_left_associative)
        )
        texts.append(f"({text})" if needs_parentheses else text)
    if len(texts) == 1:
        return ("not " if operation == "not" else "-") + texts[0]
    return f" {operation} ".join(texts)


def name_expression(nodes: Sequence[Node]) -> str:
    """Return the text that names an expression in tables, such as "sqrt(x)", "(x > y)" or "I(x /
    10)".
    """
    text = format_expression(nodes)
    precedence = PRECEDENCE.get(nodes[-1].operation, ATOM)
    if precedence == ATOM and len(nodes) > 1:
        return text
    return f"({text})" if precedence <= PRECEDENCE["test"] else f"I({text})"


def format_definition(definition: Definition) -> str:
    """Return the right-hand side of a derived variable's definition."""
    if definition.nodes is not None:
        return format_expression(definition.nodes)
    model = definition.decode_model()
    text = f"propensity({format_formula(model)})"
    return f"{text} fitted where {format_filter(model.where)}" if model.where else text


def list_named_definitions(query: Query) -> list[Definition]:
    """Return the definitions of a query, except those whose name already is their full text."""
    return [
        d for d in query.definitions or () if d.nodes is None or d.name != name_expression(d.nodes)
    ]


def format_term(term: Term) -> str:
    return ":".join(map(format_variable, term.variables))


def format_identifier(query: Query) -> str:
    """Return the identifier of a model's clusters or random-effect groups, such as "patient" or
    "ward:patient", or "" without one.
    """
    return ":".join(reversed(query.identifiers))


def format_formula(query: Query) -> str:
    """Return the formula of a regression, such as "death ~ age + sex"."""
    values = list(map(format_variable, query.values))
    terms = list(map(format_term, query.terms)) or ["1"]
    if query.kind == "glm":
        terms += [f"offset({name})" for name in values[1:]]
        values = values[:1]
    terms += [f"strata({format_variable(variable)})" for variable in query.strata or ()]
    if query.random_intercept:
        terms.append(f"(1 | {format_identifier(query)})")
    if query.has_no_intercept:
        terms.append("0")
    return f"{', '.join(values)} ~ {' + '.join(terms)}"


def format_variable(variable: Variable) -> str:
    if variable.knots is not None:
        return f"ns({variable.column}, knots=({', '.join(map(format_constant, variable.knots))}))"
    if variable.degree is not None:
        function = "ns" if variable.transform == "spline" else "poly"
        option = ", raw=TRUE" if variable.transform == "raw_poly" else ""
        return f"{function}({variable.column}, {variable.degree}{option})"
    if variable.test is not None:
        return f"({format_comparison(variable.test)})"
    if variable.cuts is not None:
        return f"cut({variable.column}, {', '.join(format_constants(variable.cuts, variable.is_date))})"
    return {"log": "log({})", "square": "{}^2", "category": "C({})", None: "{}"}[
        variable.transform
    ].format(variable.column)


def format_query(query: Query) -> str:
    """Return a one-line description, such as "mean kappa by sex where age >= 65"."""
    if query.kind == "discover":
        return "freeze the rows and discover their categories and ranges"
    values = list(map(format_variable, query.values))
    by = list(map(format_variable, query.by))
    if query.kind == "crosstab":
        values += by[:1]
        del by[:1]
    subject = format_formula(query) if query.kind in ("glm", "cox") else ", ".join(values)
    if query.kind == "flow":
        subject = format_filter([variable.test for variable in query.values if variable.test])
    tests = [
        " + ".join(format_term(query.terms[index]) for index in test.terms)
        for test in query.tests or ()
    ]
    definitions = [
        f"{definition.name} = {format_definition(definition)}"
        for definition in list_named_definitions(query)
    ]
    identifier = format_identifier(query)
    cluster = query.cluster and identifier
    methods = [query.family, query.effect, query.cov_type, cluster, query.pooling]
    clauses = {
        "{}": subject,
        "competing with {}": query.competing and format_comparison(query.competing),
        "by {}": ", ".join(by),
        "where {}": format_filter(query.where),
        "at {}": ", ".join(map(format_constant, query.probabilities or query.times or ())),
        "in up to {} bins": query.bins,
        "entering at {}": query.entry and format_variable(query.entry),
        "weighted by {}": query.weights and format_variable(query.weights),
        "({})": ", ".join(filter(None, methods)),
        "with {} numbered on each device": query.has_local_identifiers and identifier,
        "(common baseline)": query.has_common_baseline,
        "testing {}": "; ".join(tests),
        "testing proportional hazards ({})": query.ph_test,
        "as {}": query.kind != "define" and query.name,
        "with {}": "; ".join(definitions),
    }
    return " ".join(
        [query.kind, *(template.format(value) for template, value in clauses.items() if value)]
    )
