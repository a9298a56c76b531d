"""Mutants that are caught only through owner actions or discovery."""

from __future__ import annotations

from .mutant import Mutant

EXCHANGING, PARTICIPATION = "peer/core/exchange_coordinator.py", "peer/core/tasks/participation.py"
STATISTICS, AVERAGED = (
    "peer/core/gossip/state/statistics.py",
    "peer/core/gossip/state/gossip_average.py",
)
MERGING, TENSORS, CANDIDATES = (
    "protocol/merge_rules.py",
    "protocol/tensors.py",
    "peer/discovery/discovered_peers.py",
)
DATASET, WEIGHTS = (
    "peer/tabular/encoding/feature_builder.py",
    "peer/core/gossip/state/weights.py",
)
LAYERS, MAKING = "peer/learning/learners/layers.py", "peer/tabular/encoding/encoders.py"

ROWS = (
    Mutant(
        "ignores-changed-rows",
        MERGING,
        "state[name] + (own[name] - before[name])",
        "state[name]",
        ("5.1.6",),
    ),
    Mutant(
        "rejoins-same-epoch",
        STATISTICS,
        "        if self.mixed is not None and self.exchanges_in_epoch:",
        "        if False:",
        ("5.1.8",),
    ),
    Mutant(
        "keeps-erased-task-exchanges",
        "peer/core/owner_commands.py",
        "            self._exchanges.gossip.forget(task)",
        "            pass",
        ("5.5.5",),
    ),
    Mutant(
        "tokens-are-spent-in-memory-only",
        "peer/core/overlay/membership.py",
        "            *self.invites.use(invite.digest),\n",
        "            *self.invites.use(invite.digest)[:0],\n",
        ("6.3.7",),
    ),
    Mutant(
        "ignores-min-rows",
        "peer/core/tasks/local_rows.py",
        ">= self._task.thresholds.min_rows",
        ">= 1",
        ("7.2.2",),
    ),
    Mutant(
        "ignores-min-peers",
        PARTICIPATION,
        " and partners + 1 >= self.task.thresholds.min_peers",
        "",
        ("7.2.2",),
    ),
    Mutant(
        "tasks-never-end",
        "peer/core/tasks/sharing_state.py",
        "self.ends is not None and now >= self.ends",
        "False",
        ("7.2.3",),
    ),
    Mutant(
        "trains-on-test-rows",
        "peer/worker/dataset_split.py",
        "train = rows.take(slice(n_train))",
        "train = rows",
        ("7.2.4",),
    ),
    Mutant(
        "accepts-out-of-range-values",
        DATASET,
        "if outside.size:",
        "if False:",
        ("7.3.5",),
    ),
    Mutant(
        "accepts-missing-values",
        DATASET,
        "if column.is_gappy or self._allow_missing or self.first_blank is not None:",
        "if True:",
        ("7.3.5",),
    ),
    Mutant(
        "categories-little-endian",
        "peer/learning/models/onehot.py",
        'int.from_bytes(content[k : k + BYTES_PER_FLOAT], "big")',
        'int.from_bytes(content[k : k + BYTES_PER_FLOAT], "little")',
        ("7.3.9",),
    ),
    Mutant(
        "reverses-set-order",
        MERGING,
        "rows[rows.any(axis=1)][: len(a)]",
        "rows[rows.any(axis=1)][::-1][: len(a)]",
        ("5.3.11",),
    ),
)

DERIVED_COLUMNS = (
    Mutant(
        "ignores-other-category-flag",
        MAKING,
        "(key in texts) != bool(c.is_other)",
        "key in texts",
        ("7.1.10",),
    ),
    Mutant(
        "merges-rare-categories",
        MAKING,
        "self._resolve_category(cell, rows) for",
        'cell.lower() if rows > 4 else "?" for',
        ("7.1.10",),
    ),
    Mutant(
        "weeks-begin-on-sunday",
        MAKING,
        "(np.floor(days) + 3) % 7",
        "(np.floor(days) + 4) % 7",
        ("7.1.11",),
    ),
    Mutant(
        "missing-time-is-midnight",
        MAKING,
        "form.has_clock if name in HOURS",
        "True if name in HOURS",
        ("7.1.11",),
    ),
)

LEARNING = (
    Mutant(
        "accepts-minus-128", TENSORS, "if bool(np.any(steps == -128)):", "if False:", ("5.3.5",)
    ),
    Mutant(
        "trains-on-first-rows",
        "peer/learning/training/gossip_sgd.py",
        "random.integers(0, len(rows), (steps, size))",
        "random.integers(0, min(len(rows), 256), (steps, size))",
        ("7.5.4",),
    ),
    Mutant("rounds-to-the-nearest", TENSORS, "generator.random(values.shape)", "0.5", ("5.3.7",)),
    Mutant(
        "skips-weight-rescaling",
        "peer/core/gossip/state/sgd_replica.py",
        "        self.weights = gossip_sgd.rescale_weights(task, self.weights, before, after)\n        self.average = gossip_sgd.rescale_weights(task, self.average, before, after)\n",
        "",
        ("7.5.5",),
    ),
    Mutant(
        "loses-classes-in-a-revision",
        "peer/core/gossip/training_run_sync.py",
        "if filled is not statistics:",
        "if False:",
        ("7.9.3",),
    ),
    Mutant(
        "control-ignores-added-rows",
        "peer/core/gossip/state/run_rule.py",
        "scale_control(earlier_rows / self._state.rows)",
        "scale_control(1.0)",
        ("7.9.6",),
    ),
    Mutant(
        "intercepts-first",
        LAYERS,
        "result |= {coef: (fan_in, fan_out), intercept: (fan_out,)}",
        "result |= {intercept: (fan_out,), coef: (fan_in, fan_out)}",
        ("7.5.10",),
    ),
    Mutant(
        "wrong-initialization-seed",
        LAYERS,
        "draw_uniform(seed, coef, shapes[coef])",
        "draw_uniform(seed + 1, coef, shapes[coef])",
        ("7.5.11",),
    ),
    Mutant(
        "wrong-score-order",
        "peer/learning/evaluation.py",
        '"left": (), "values": (), "squares": ()',
        '"values": (), "left": (), "squares": ()',
        ("7.6.2",),
    ),
    Mutant(
        "centres-outlast-a-departure",
        "peer/core/gossip/state/iterative_statistics.py",
        "replace(self._progress, needs_refit=True)",
        "self._progress",
        ("7.7.3",),
    ),
    Mutant(
        "accepts-unexpected-iteration",
        "peer/core/gossip/state/iterative_statistics.py",
        "return None if epoch == self.next_epoch() else IterationParametersPart.name",
        "return None",
        ("7.7.4",),
    ),
)

DISCOVERY_MUTANTS = (
    Mutant(
        "txt-record-omits-instance", CANDIDATES, '"n": tag, "i": instance}', '"n": tag}', ("3.9.2",)
    ),
    Mutant("ignores-network-tag", CANDIDATES, ' and entries.get("n") == tag', "", ("3.9.2",)),
    Mutant(
        "no-exponential-backoff",
        "peer/core/overlay/neighbour.py",
        "MIN_BACKOFF_S * 2.0**self.failures",
        "MIN_BACKOFF_S",
        ("3.9.3",),
        "dialer",
    ),
)

NOTICES = (
    Mutant(
        "outdated-notice-is-kept",
        "peer/core/tasks/notices.py",
        "(notice.sequence, card) <=",
        "(notice.sequence, card) ==",
        ("12.1.2",),
    ),
    Mutant(
        "amended-card-is-forwarded",
        "peer/core/signed_document_sync.py",
        "if task.amends is not None:",
        "if False:",
        ("12.2.3",),
    ),
)

CUSTOM_MODELS = (
    Mutant(
        "offered-run-is-announced",
        "peer/core/custom_models/peer_messaging.py",
        "gate.find_denial(consent, peer, now) is None",
        "True",
        ("14.2.1",),
    ),
    Mutant(
        "unknown-model-is-not-refused",
        "peer/core/custom_models/training_coordinator.py",
        "if isinstance(message, PayloadRequest | StepRequest | ModelRequest):",
        "if isinstance(message, PayloadRequest | StepRequest):",
        ("14.4.2",),
    ),
    Mutant(
        "unknown-step-is-not-refused",
        "peer/core/custom_models/training_coordinator.py",
        "if isinstance(message, PayloadRequest | StepRequest | ModelRequest):",
        "if isinstance(message, PayloadRequest | ModelRequest):",
        ("14.7.6",),
    ),
    Mutant(
        "unknown-payload-is-not-refused",
        "peer/core/custom_models/training_coordinator.py",
        "if isinstance(message, PayloadRequest | StepRequest | ModelRequest):",
        "if isinstance(message, StepRequest | ModelRequest):",
        ("14.10.3",),
    ),
)

OWNER_MUTANTS = (*CUSTOM_MODELS, *NOTICES, *ROWS, *DERIVED_COLUMNS, *LEARNING, *DISCOVERY_MUTANTS)
