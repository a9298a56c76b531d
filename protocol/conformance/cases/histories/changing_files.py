"""A model of the statistics that a peer shares of generated tasks, while its owner changes their
files (SPEC 5.1.6, 7.3 and 19.1).
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import asdict
from functools import partial
from itertools import product
from typing import Final

import numpy as np

from protocol.cards.task_requirements import DERIVED_COLUMNS, STORED_STATISTICS
from protocol.cards.tasks import Task
from protocol.stored_statistics import StatisticsCard, StatisticsRequest, open_statistics
from protocol.tensors import Arrays

from ...awkward_values import NAMES
from ...generated_tasks import (
    CLASSES,
    GeneratedFile,
    Row,
    decide_blanks,
    draw_categories,
    draw_dates,
    draw_numbers,
    format_file,
)
from ...live_network import wait_until
from ...reference_statistics import build_manifest, check_statistics, compute_statistics
from ...sample_tables import Table
from ...verdicts import Failed, Verdict
from ..exchange_fixtures import READY_S, ScriptedExchange, decode_payload, fetch_arrays, mix_states
from ..row_statistics import REQUIRED_MODELS
from ..stored_statistics import offer_statistics, wait_for_index
from ..task_fixtures import offer_task
from .history import History, Model

RANGES: Final = (
    (None, None),
    (0.0, 100.0),
    (-40.0, 0.0),
    (-1.0, 1.0),
    (0.5, 2.5),
    (-20.5, -10.5),
    (0.0, None),
    (None, 0.0),
)

DRAWS: Final = (
    *(partial(draw_numbers, low, high) for low, high in RANGES),
    *(partial(draw, flag) for draw in (draw_dates, draw_categories) for flag in (False, True)),
)

COLUMN_KINDS: Final = tuple(product(DRAWS, (False, True)))
"""Each kind of column, and whether it is nullable."""

WIDTHS: Final = (1, 4, 7, 12)
"""The numbers of columns of a history's four tasks. Together they have room for every kind."""

compare: Final = partial(check_statistics, tolerance=1e-7)
"""The tolerance covers the rounding of the differences that a peer adds to its state."""


class GeneratedTaskModel(Model):
    """Four tasks: each required model, with and without stored statistics."""

    def __init__(self, history: History) -> None:
        super().__init__(history)
        for model, is_stored in product(REQUIRED_MODELS, (False, True)):
            sources = []
            for name in self.random.sample(NAMES, self.draw("width", WIDTHS)):
                draw, is_nullable = self.draw("kind", COLUMN_KINDS)
                sources.append(decide_blanks(draw(self.random, name), is_nullable))
            classes = self.draw("classes", CLASSES) if model == "lda" else ()
            ChangingTask(history, GeneratedFile(self.random, sources, classes), model, is_stored)


class ChangingTask(Model):
    """One generated task, whose file goes through every kind of change."""

    def __init__(self, history: History, file: GeneratedFile, model: str, is_stored: bool) -> None:
        super().__init__(history)
        self._file = file
        self._capabilities = (STORED_STATISTICS,) if is_stored else ()
        derived = (DERIVED_COLUMNS,) if any(column.source for column in file.columns) else ()
        self._fixture = offer_task(
            self.trial,
            model=model,
            columns=file.columns,
            target=file.target,
            needs=(*derived, *self._capabilities) or None,
            stores_statistics=is_stored or None,
        )
        self._task = self._fixture.task
        self._partner = compute_statistics(self._task, file.table[::2])
        self._accept()
        for change in file.draw_changes():
            history.steps[partial(self._change_file, change)] = 1
        history.steps[self._add_invalid_rows] = 1
        history.after_restart.append(partial(self._replace_file, "changes nothing", None))

    def _accept(self) -> None:
        with self._checking("7.3.3", "accepts the task", self._file.table):
            wire = self.trial.handshake(needs=self._capabilities)
            self._fixture.accept_table(self._file.table)
            if self._task.stores_statistics:
                wait_for_index(wire, self._fixture, self.kit.target.peer)
                partner = offer_statistics(self.trial, self._fixture, wire, self._partner)
                wait_for_index(wire, self._fixture, partner.peer)
            self._check_stored(self._compute(self._file.table))
            self._begin_epoch()

    def _change_file(self, change: str) -> None:
        for table in self._file.draw_changes()[change]:
            self._replace_file(change, table)

    def _add_invalid_rows(self) -> None:
        table = self._file.draw_changes()["appends rows"][0]
        self._replace_file("adds valid and invalid rows", table, self._file.draw_invalid_rows())

    def _replace_file(self, change: str, table: Table | None, invalid: Sequence[Row] = ()) -> None:
        """Supply another file during an epoch, and check everything that the peer then shares."""
        before = self._file.table
        with self._checking("7.3.5" if invalid else "5.1.6", change, table or before):
            exchange, state = self._begin_epoch()
            if table is not None:
                text = format_file([*table[:9], *invalid, *table[9:]])
                refusal = self.kit.owner("accept", self._task.name, text, "0")
                if refusal is None:
                    self._file.table = table
                elif not invalid:  # Only a file with invalid rows may be rejected.
                    raise Failed(refusal)
            old = self._compute(before)
            new = self._compute(self._file.table)
            expected = {name: state[name] + (new[name] - old[name]) for name in new}
            wait_until(
                lambda: compare(exchange.peek_state(), expected, "the state in the running epoch"),
                "the changed statistics",
                READY_S,
            )
            self._check_stored(new)

    def _compute(self, table: Table) -> Arrays:
        """Return a table's statistics without `starter`, which does not depend on the rows."""
        statistics = compute_statistics(self._task, table)
        del statistics["starter"]
        return statistics

    def _begin_epoch(self) -> tuple[ScriptedExchange, Arrays]:
        """Check the peer's own statistics, and average once. Return the exchange and the mean."""
        about = self._fixture.part_spec(arrays=build_manifest(self._partner))
        exchange = self._fixture.make_exchange(about, self._partner | {"starter": np.array(1.0)})
        theirs, digest = exchange.swap()
        exchange.commit(digest)
        compare(theirs, self._compute(self._file.table), "the state at the start of an epoch")
        return exchange, mix_states(exchange.ours, theirs)

    def _check_stored(self, own: Arrays) -> None:
        """Wait for the peer's card, and for its merge with the partner's."""
        if not self._task.stores_statistics:
            return
        wire = self.trial.handshake(needs=self._capabilities)
        mean = {name: (own[name] + self._partner[name]) / 2 for name in own}

        def check() -> None:
            wire.send_messages(StatisticsRequest(self._fixture.id, self.kit.target.peer))
            _, card = open_statistics(wire.expect(StatisticsCard).card)
            values = decode_payload(build_manifest(self._partner), card.values or b"", "f64")
            compare(values, own, "the target's card (SPEC 19.1.3)")
            merged = fetch_arrays(self.trial, wire, self._fixture.id, "statistics", self._partner)
            compare(merged, mean, "the merge of the cards (SPEC 19.1.4)")

        wait_until(check, "the stored statistics", READY_S)

    @contextmanager
    def _checking(self, clause: str, action: str, table: Table) -> Iterator[None]:
        """Log an action of the owner, and add the task to any verdict on it."""
        self.note(clause, f"{self._task.name}: the owner {action} ({len(table)} valid rows)")
        is_lenient = any(map(self._file.has_rare_category, (self._file.table, table)))
        with self.recommended() if is_lenient else nullcontext():
            try:
                yield
            except Verdict as verdict:
                verdict.args = (f"{verdict}\n{describe_task(self._task)}",)
                raise


def describe_task(task: Task) -> str:
    """Return the fields of a card that its statistics depend on, with one line per column."""
    names = ("name", "model", "stores_statistics")
    lines = ["The task: " + ", ".join(f"{name}={getattr(task, name)!r}" for name in names)]
    for column in (*task.columns, task.target):
        given = [f"{key}={value!r}" for key, value in asdict(column).items() if value is not None]
        lines.append(f"  {type(column).__name__}: {', '.join(given)}")
    return "\n".join(lines)
