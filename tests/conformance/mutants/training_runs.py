"""Mutants of training runs (SPEC 7.9)."""

from .mutant import Mutant

SYNC = "peer/core/gossip/training_run_sync.py"

TRAINING_RUN_MUTANTS = (
    Mutant(
        "adopts-lower-scalings",
        SYNC,
        "        if current is not None and (scaling.revision, derive_epoch(number, scaling)) <= (\n",
        "        if current is not None and (scaling.revision, derive_epoch(number, scaling)) == (\n",
        ("7.9.3",),
    ),
    Mutant(
        "keeps-weights-across-runs",
        "peer/core/gossip/state/weights.py",
        "self.state.run = TrainingRun(number, self.state.n_exchanges, follows_epochs=is_bound)",
        "self.state.run = TrainingRun(number, self.state.n_exchanges, follows_epochs=is_bound); return",
        ("7.9.4",),
    ),
    Mutant(
        "trains-with-older-partners",
        "peer/core/gossip/partner_selection.py",
        "return needs_runs and not all(",
        "return False and not all(",
        ("7.9.9",),
    ),
    Mutant(
        "departure-keeps-run",
        SYNC,
        "if not (run.is_damaged or has_departures):",
        "if not run.is_damaged:",
        ("7.9.8",),
    ),
    Mutant(
        "subtracts-control-change",
        "peer/core/gossip/state/sgd_replica.py",
        "value + control_change[name]",
        "value - control_change[name]",
        ("7.9.6",),
    ),
)
