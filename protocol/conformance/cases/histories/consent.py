"""The model of the owner's decision for each task id (SPEC 7.2.1, 12.3.2).

Consent belongs to a card, so a later card must not inherit it by its name, author or columns.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any, Final

from protocol.cards.task_notices import NOTICES, Notices, TaskNotice
from protocol.cards.tasks import Task
from protocol.messages import Accept, Fetch, Refuse, TaskCard
from protocol.signed_envelopes import card_id, sign_card

from ...fixtures import ROWS
from ...verdicts import Failed
from ..data_changes_and_leaving import make_statistics_exchange
from ..peer_records import receive_target_record
from ..secagg.unattended_devices import sign_notice
from ..task_fixtures import TaskFixture, accept_task, run_owner_action
from .history import History, Model
from .membership import STORAGE_S

RELATIONS: Final = ("open namesake", "namesake of a closed task", "successor")

CHANGES: Final = ("nothing", "the purpose", "a column", "the target", "the author")
"""What a related card changes, besides its time. Consent would cover only the first."""


class ConsentModel(Model):
    """Tasks that the owner has decided on, and related cards that it has never accepted."""

    def __init__(self, history: History) -> None:
        super().__init__(history)
        self._shared: list[TaskFixture] = []
        self._withdrawn: list[TaskFixture] = []
        self._unasked: list[TaskFixture] = []
        history.steps[self.offer_related_card] = 6
        history.after_restart.append(self.check)

    def offer_related_card(self) -> None:
        decision = self.draw("decision", ["accept", "accept", "accept", "accept", "leave", "erase"])
        relation = self.draw("relation", RELATIONS)
        change = self.draw("change", CHANGES)
        if (decision, relation, change) == ("accept", "successor", "nothing"):
            change = "a column"
        self.note("7.2.1", f"after {decision}, the {relation} arrives, which changes {change}")
        earlier = accept_task(self.trial, ROWS)
        make_statistics_exchange(earlier).complete()
        if decision != "accept":
            run_owner_action(self.trial, decision, earlier.task.name)

        author = self.kit.new_member() if change == "the author" else self.kit.founder
        changes = _list_changes(earlier.task).get(change, {})
        task = replace(
            earlier.task, author=author.peer, created=earlier.task.created + 1, **changes
        )
        card = sign_card("task", task.encode(), author.key)
        related = TaskFixture(self.trial, task, card_id(card))
        wire = self.trial.handshake(needs=(NOTICES,))
        wire.deliver(TaskCard(card))
        if relation != "open namesake":
            successor = related.id if relation == "successor" else None
            notice = TaskNotice(earlier.id, int(self.kit.now), is_closed=True, successor=successor)
            wire.deliver(Notices((sign_notice(self.kit.founder, notice),)))
        wire.pause(STORAGE_S)

        is_shared = decision == "accept" and relation == "open namesake"
        (self._shared if is_shared else self._withdrawn).append(earlier)
        self._unasked.append(related)
        self.check()

    def check(self) -> None:
        self.trial.end()
        self.note("7.2.1", "the record, FETCH and PROPOSE show which tasks are shared")
        wire = self.trial.handshake()
        named = receive_target_record(wire, self.trial).tasks
        for fixture in self._unasked:
            if fixture.id in named:
                raise Failed(
                    f"the record names a later {fixture.task.name}, which was not accepted"
                )
            xid = self.kit.xid()
            wire.send_messages(Fetch(xid=xid, task=fixture.id, part="statistics"))
            wire.expect(Refuse, xid=xid)
        for fixture in [*self._unasked, *self._withdrawn]:
            self._expect_refusal(fixture)
        for fixture in self._shared:
            self.trial.end()
            make_statistics_exchange(fixture).complete()

    def _expect_refusal(self, fixture: TaskFixture) -> None:
        self.trial.end()
        exchange = make_statistics_exchange(fixture)
        exchange.wire.send_messages(exchange.proposal())
        answer = exchange.wire.expect_matching(
            lambda message: isinstance(message, Accept | Refuse) and message.xid == exchange.xid,
            "REFUSE",
        )
        if isinstance(answer, Accept):
            raise Failed(f"the target contributes to a {fixture.task.name} without consent")


def _list_changes(task: Task) -> dict[str, dict[str, Any]]:
    """Return the fields of each change. The statistics keep their shapes."""
    first, *others = task.columns
    return {
        "the purpose": {"about": "Another purpose."},
        "a column": {"columns": (replace(first, name="salary"), *others)},
        "the target": {
            "columns": (replace(first, name=task.target.name), *others),
            "target": replace(task.target, name=first.name),
        },
    }
