"""Cases for the arithmetic from rows to the statistics of an open task (SPEC 7.3)."""

from __future__ import annotations

from typing import Any, Final

import numpy as np

from protocol.cards.tasks import Column
from protocol.messages import Done, Propose

from ..awkward_values import FULL_ROWS, draw_numeric_table, draw_table, use_awkward_values
from ..case import case
from ..peer_test_harness import Trial
from ..reference_statistics import ARRAYS, build_manifest, check_statistics, compute_statistics
from ..sample_tables import (
    CLASSES,
    COLUMNS,
    NON_NEGATIVE_MODELS,
    WIDE_COLUMNS,
    Table,
    describe_open_task,
    make_table,
)
from ..verdicts import Failed
from .averaging_initiator import PATIENCE_S
from .exchange_fixtures import POLL_S, READY_S, ScriptedExchange, request_result
from .result_download import wait_for_message
from .several_partners import await_proposal
from .task_fixtures import OWNER, offer_task

REQUIRED_MODELS: Final = ("ridge", "lda")
"""The default models, which the conformance levels require."""

CLAUSES: Final = {
    "min-max-scaling": "7.3.7",
    "rff-ridge": "7.3.10",
    "rff-ridge-classifier": "7.3.10",
}
"""The clause that defines a model's statistics, if it is not 7.3.3."""


def check_offered_statistics(t: Trial, table: Table, **fields: Any) -> ScriptedExchange:
    """Check the statistics that the tested peer computes from a table. Return an exchange with a
    peer that has half of the rows.
    """
    fixture = offer_task(t, **fields)
    fixture.accept_table(table)
    expected = compute_statistics(fixture.task, table)
    ours = compute_statistics(fixture.task, table[::2]) | {"starter": np.array(1.0)}
    exchange = fixture.make_exchange(fixture.part_spec(arrays=build_manifest(expected)), ours)
    check_statistics(exchange.peek_state(), expected, "offered state")
    return exchange


def check_averaging(exchange: ScriptedExchange) -> None:
    exchange.xid = exchange.trial.kit.xid()
    state = exchange.complete()
    check_statistics(exchange.peek_state(), state, "after DONE")


def _add_model_case(model: str) -> None:
    def run(t: Trial) -> None:
        fields = describe_open_task(model)
        if model in (*NON_NEGATIVE_MODELS, "poisson"):  # These exclude rows with negative values.
            table = make_table(t.fresh_seed(), 31, fields["target"].classes)
        else:
            fields = use_awkward_values(fields)
            table = draw_table(t.fresh_seed(), FULL_ROWS + 3, fields["target"].classes)
        exchange = check_offered_statistics(t, table, **fields)
        if model in REQUIRED_MODELS:
            check_averaging(exchange)

    register = case(
        CLAUSES.get(model, "7.3.3"),
        f"the statistics of {model}",
        profile=OWNER,
        is_optional=model not in REQUIRED_MODELS,
    )
    register(run)


for _model in ARRAYS:
    _add_model_case(_model)


@case(
    "7.3.1",
    "columns with a range are mapped to −1..1, and their bounds are valid values",
    profile=OWNER,
)
def ranged_columns(t: Trial) -> None:
    table = make_table(t.kit.fresh_name(), 31, CLASSES)
    table[0]["temp"] = -10.0
    table[2]["temp"] = 70.0
    table[0]["load"] = 0.0
    table[0]["drift"] = 0.0
    for row in table:
        row["drift"] = row["drift"] and -abs(row["drift"])
    columns = (
        Column("temp", True, low=-10.0, high=70.0),
        Column("load", False, low=0.0, high=8000.0),
        Column("drift", True, low=-0.05, high=0.0),
        *COLUMNS[3:],
    )
    check_averaging(
        check_offered_statistics(t, table, **describe_open_task("lda") | {"columns": columns})
    )


@case("7.4.1", "values of magnitude 10⁵⁰ are summed, and accepted from a partner", profile=OWNER)
def largest_values(t: Trial) -> None:
    table = [
        {"a": 1e50, "b": -1e50, "y": 1e50},
        {"a": 5e49, "b": -2e49, "y": 3e49},
        {"a": 1e49, "b": -7e49, "y": 2e49},
    ]
    check_averaging(check_offered_statistics(t, table))


@case("7.3.3", "the statistics of a long table hold all its rows", profile=OWNER)
def long_table(t: Trial) -> None:
    fields = use_awkward_values(describe_open_task("ridge"))
    check_offered_statistics(t, draw_table(t.fresh_seed(), 4099), **fields)


def prepare_wide_exchange(t: Trial) -> ScriptedExchange:
    """Return an exchange whose state exceeds one chunk, and the allowance for stray chunks."""
    columns = tuple(Column(f"x{index}", False) for index in range(WIDE_COLUMNS))
    table = draw_numeric_table(t.fresh_seed(), 8, [1.0] * WIDE_COLUMNS)
    return check_offered_statistics(t, table, columns=columns)


@case("5.3.3", "a state of several chunks is sent and received", profile=OWNER)
def several_chunks(t: Trial) -> None:
    check_averaging(prepare_wide_exchange(t))


@case("5.6.6", "the chunks of agreed exchanges are not stray, in either role", profile=OWNER)
def agreed_chunks(t: Trial) -> None:
    exchange = prepare_wide_exchange(t)
    exchange.wire.expect_alive()
    answer = await_proposal(exchange.connect_new_peer())
    # The allowance of an unanswered FETCH could cover a single exchange.
    for _ in range(3):
        answer.run_until_commit()
        answer.wire.send_messages(Done(answer.proposal.xid))
        answer.proposal = wait_for_message(
            answer.wire, lambda message: isinstance(message, Propose), "PROPOSE", PATIENCE_S
        )


@case("5.7.2", "statistics converge although one of their arrays is zero", profile=OWNER)
def zero_array_converges(t: Trial) -> None:
    table = [{"a": sign * 1.0, "b": sign * 2.0, "y": sign * 4.0} for sign in (1, -1, -1, 1)]
    exchange = check_offered_statistics(t, table)
    deadline = t.clock() + READY_S
    while t.clock() < deadline:
        check_averaging(exchange)
        exchange.ours = exchange.peek_state()
        if request_result(t, exchange.wire, exchange.about.task) is not None:
            return
        exchange.wire.pause(POLL_S)
    raise Failed("the target serves no result, although its exchanges no longer change anything")
