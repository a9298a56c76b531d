"""The model of the notices that a peer must keep, forward and greet with (SPEC 12.1)."""

from __future__ import annotations

from protocol.cards.task_notices import NOTICES, Notices, TaskNotice
from protocol.messages import TaskCard

from ...verdicts import Failed
from ..boundaries import TEXT
from ..dissemination import drain, list_cards
from ..secagg.unattended_devices import sign_notice
from ..task_fixtures import offer_task
from .gossip import NewestCards, spread
from .history import History, Model
from .membership import STORAGE_S


class NoticeModel(Model):
    """Each signer's newest notice about each of several tasks."""

    def __init__(self, history: History) -> None:
        super().__init__(history)
        self._notices = NewestCards()
        self._tasks = [offer_task(self.trial).id for _ in range(4)]
        self._signers = [self.kit.founder, *(self.kit.new_member() for _ in range(7))]
        self.trial.handshake().pause(STORAGE_S)
        history.steps[self.send_notices] = 10
        history.after_restart.append(self.check)

    def send_notices(self) -> None:
        sizes = self.draw("notices", [[1], [2], [8], [1, 3], [5, 8, 1]])
        messages = [Notices(tuple(self._draw_notice() for _ in range(size))) for size in sizes]
        self.note("12.1.2", f"NOTICES arrive with {sizes} new, older or unrelated cards")
        spread(self, self._notices, messages, list_cards(messages), [NOTICES])
        self.check()

    def _draw_notice(self) -> bytes:
        signer = self.random.choice(self._signers)
        notice = TaskNotice(
            self.random.choice([*self._tasks, bytes(32)]),
            int(self.kit.now) + self.random.choice([0, 0, 1, 2, 2**32, 2**52]),
            is_excused=self.random.choice([None, True]),
            # The long proposal almost fills a notice. Neither has an effect on `ridge`.
            classes=self.random.choice([None, (TEXT,), tuple(f"{n:060}" for n in range(100))]),
            is_started=self.random.choice([None, True]),
            # Once the author closes a task, a peer may drop the other signers' notices.
            is_closed=self.random.choice([None, signer is not self.kit.founder]),
            is_unreadable=self.random.choice([None, True]),
        )
        card = sign_notice(signer, notice)
        if notice.task in self._tasks:
            self._notices.ranks[card] = ((signer.peer, notice.task), notice.sequence, card)
        return card

    def check(self) -> None:
        self.note("12.1.2", "a newcomer is greeted with the task cards and their notices")
        greeting = drain(self.trial.handshake(needs=(NOTICES,)))
        kinds = [message.TYPE for message in greeting if isinstance(message, TaskCard | Notices)]
        if kinds != sorted(kinds):
            raise Failed("notices come before task cards, so a newcomer must ignore them")
        received = set(list_cards(greeting)).intersection(self._notices.ranks)
        newest = set(self._notices.cards())
        if received != newest:
            raise Failed(
                f"{len(newest - received)} of {len(newest)} notices are missing, and {len(received - newest)} replaced ones are sent"
            )
