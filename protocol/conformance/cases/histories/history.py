"""The generation, logging and reporting of a history's steps.

The seed fixes the steps and their values. Keys and the tested peer's own choices differ from run to
run, so each step gets a random stream of its own, which the earlier steps cannot shift.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from itertools import pairwise
from random import Random
from typing import Any, Final

from ...peer_test_harness import Trial
from ...verdicts import Failed, Hung, NotRecommended, Verdict
from ..restarts.fixtures import restart_target

N_REPORTED_ACTIONS: Final = 12
"""Length of the log in a failure, which covers the last three steps or so."""


class History:
    """The steps, the random choices and the log of one history.

    Attributes
    ----------
    steps : dict
        The kinds of step, and how often each occurs. Every model adds its own.
    after_restart : list of callable
        The functions that follow a restart between two steps.
    log : list of (str, str)
        The clause and the description of each action so far.
    deviation : str or None
        The first violation of a SHOULD.
    """

    def __init__(self, t: Trial) -> None:
        self.trial = t
        self.random = Random(t.seed)
        self.steps: dict[Callable[[], None], int] = {self.restart: 2}
        self.after_restart: list[Callable[[], None]] = []
        self.log = [("3.3.1", "the kit connects and sets up its tasks")]
        self.deviation: str | None = None

    def restart(self) -> None:
        self.log.append(("3.3.1", "the target is killed and restarted"))
        restart_target(self.trial)
        for function in self.after_restart:
            function()

    def describe(self, verdict: Verdict) -> str:
        """Return a complaint with the clause of the latest action, and the end of the log."""
        lines = [f"{n:5}  {action} ({clause})" for n, (clause, action) in enumerate(self.log)]
        head = f"SPEC {self.log[-1][0]}, with seed {self.trial.seed}: {verdict}"
        return "\n".join([head, "The last steps were:", *lines[-N_REPORTED_ACTIONS:]])

    def play(self) -> None:
        """Run the steps in a random order, each on connections of its own."""
        steps = [step for step, count in self.steps.items() for _ in range(count)]
        self.random.shuffle(steps)
        # The last restart exposes whatever the peer has kept only in memory.
        for number, step in enumerate([*steps, self.restart]):
            self.random.seed(f"{self.trial.seed} {number}")
            self.trial.end()
            step()


class Model:
    """The state that the specification requires of the tested peer in one subject.

    Each step acts on the peer and on the model, and then compares the two.
    """

    def __init__(self, history: History) -> None:
        self.history = history
        self.trial = history.trial
        self.kit = history.trial.kit
        self.random = history.random
        self._decks: dict[str, list[Any]] = {}

    def note(self, clause: str, action: str) -> None:
        """Log an action. A failure is attributed to the clause of the latest one."""
        self.history.log.append((clause, action))

    def draw[T](self, name: str, options: Sequence[T]) -> T:
        """Draw without replacement, so that every option occurs before any is repeated."""
        deck: list[T] = self._decks.get(name) or self.random.sample(options, len(options))
        self._decks[name] = deck
        return deck.pop()

    def split(self, data: bytes) -> list[bytes]:
        """Cut data into up to five pieces at random places."""
        cuts = {self.random.randrange(len(data)) for _ in range(self.random.randrange(5))}
        return [data[start:end] for start, end in pairwise(sorted({0, *cuts, len(data)}))]

    @contextmanager
    def recommended(self) -> Iterator[None]:
        """Check a SHOULD. Unless the run is strict, a violation is reported only at the end."""
        try:
            yield
        except (Failed, Hung) as verdict:
            if self.trial.is_strict:
                raise
            self.history.deviation = self.history.deviation or self.history.describe(verdict)


def play_history(models: Sequence[type[Model]], t: Trial) -> None:
    """Play the history of the trial's seed, and add the last steps to any verdict."""
    history = History(t)
    try:
        for create_model in models:
            create_model(history)
        history.play()
    except Verdict as verdict:
        verdict.args = (history.describe(verdict),)
        raise
    if history.deviation is not None:
        raise NotRecommended(history.deviation)
