"""The registration of cases for the rules that an optional feature adds to task cards."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from protocol.cards.tasks import Task
from protocol.signed_envelopes import sign_card

from ..case import Level, add_case
from ..peer_test_harness import Trial
from .card_fields import TaskFields
from .dissemination import RECORDS, check_card_forwarded, check_card_ignored
from .sample_messages import pack, to_fields
from .tasks import make_task


@dataclass(frozen=True, slots=True)
class CardRules:
    """The clause that states a feature's rules, the capability of the peers that know them, and the
    fields that all its cases add to the default task.

    A case removes a field by changing it to None.
    """

    clause: str
    capability: str
    fields: TaskFields

    def add_valid_case(self, name: str, changes: TaskFields) -> None:
        run = partial(self._run, check_card_forwarded, changes)
        add_case(self.clause, name, run, profile=RECORDS, level=Level.SHOULD)

    def add_invalid_case(self, name: str, changes: TaskFields) -> None:
        run = partial(self._run, check_card_ignored, changes)
        add_case(self.clause, name, run, profile=RECORDS)

    def _run(
        self, check: Callable[[Trial, str, bytes], None], changes: TaskFields, t: Trial
    ) -> None:
        # A peer without the capability may forward such cards unchecked.
        t.handshake(needs=(self.capability,))
        author = t.kit.new_member()
        fields = {**to_fields(make_task(t, author)), **self.fields, **changes}
        body = {
            name: fields[name] for name in Task.__dataclass_fields__ if fields.get(name) is not None
        }
        check(t, "task", sign_card("task", pack(body), author.key))
