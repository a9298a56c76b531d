"""A simulated member that leads the tested peer through the scalings of a training run (SPEC 7.9).

The statistics are never averaged, so the tested peer has no reason to make a scaling of its own.
"""

from __future__ import annotations

from dataclasses import replace

from protocol.exchange import Epoch
from protocol.tensors import Arrays, encode
from protocol.training_runs import TRAINING_RUNS, SharedScaling, TrainingState, derive_epoch

from ..reference_statistics import build_manifest
from ..verdicts import Failed
from .dissemination import drain
from .exchange_fixtures import ScriptedExchange
from .task_fixtures import TaskFixture


class ScriptedTrainer:
    """A partner in a task that the tested peer has accepted.

    Attributes
    ----------
    link : ScriptedExchange
        The partner's connection, and its exchange of `statistics`.
    run, revision, epoch
        The run, the revision and the epoch of the last scaling that the partner has announced.
    """

    def __init__(self, fixture: TaskFixture, statistics: Arrays) -> None:
        fixture.trial.handshake(needs=(TRAINING_RUNS,))
        self.fixture = fixture
        about = fixture.part_spec(arrays=build_manifest(statistics))
        self.link = fixture.make_exchange(about, statistics)
        self.link.peek_state()  # An answer shows that the tested peer has read its rows.
        self.run = 0
        self.revision = 4
        self.epoch = Epoch(0, self.link.me.peer)

    def announce(self, run: int, revision: int, statistics: Arrays) -> Epoch:
        """Send a scaling, and return its epoch."""
        values = encode(self.link.about.manifest, statistics, "f64", None)
        scaling = SharedScaling(revision, False, values)
        self.link.wire.deliver(TrainingState(self.fixture.id, run, (), scaling))
        return derive_epoch(run, scaling)

    def revise(self, statistics: Arrays) -> None:
        """Make the tested peer adopt the next revision."""
        self.revision += 1
        self.epoch = self.announce(self.run, self.revision, statistics)

    def prepare(self, ours: Arrays, weight: int) -> ScriptedExchange:
        """Return an exchange of weights that has not been proposed yet."""
        about = self.fixture.part_spec("weights", build_manifest(ours), self.fixture.task.encoding)
        xid = self.fixture.trial.kit.xid()
        return replace(self.link, about=about, epoch=self.epoch, xid=xid, ours=ours, weight=weight)

    def read_state(self, ours: Arrays) -> tuple[TrainingState, SharedScaling]:
        """Propose weights in an unknown epoch, which makes the tested peer send its scaling."""
        self.link.wire.send_messages(self.prepare(ours, 1).proposal(starter=bytes(32)))
        for message in drain(self.link.wire):
            if isinstance(message, TrainingState) and message.scaling is not None:
                return message, message.scaling
        raise Failed("the target does not answer weights of another epoch with its scaling")
