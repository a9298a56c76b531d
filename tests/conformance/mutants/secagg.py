"""Mutants of secure aggregation."""

from __future__ import annotations

from .mutant import Mutant

MASKS, ROSTERS, SUMS, TASKS = (
    "protocol/secagg/masking.py",
    "protocol/secagg/cohort.py",
    "protocol/secagg/session.py",
    "protocol/cards/tasks.py",
)
SUMMING, SUMMED = (
    "peer/core/secagg/sessions.py",
    "peer/core/secagg/statistics.py",
)
FORMATION, REQUESTS = "protocol/secagg/cohort_formation.py", "protocol/secagg/input_requests.py"
LEARNED = "peer/learning/stats/sufficient_statistics.py"
CARRIED = "peer/learning/secagg/carried_statistics.py"
TRAINING = "peer/learning/secagg/training.py"

MASKED = (
    Mutant(
        "answers-keys-of-unknown-sessions",
        "protocol/secagg/fixed_cohort_sessions.py",
        "return self._handle_key(link, partner, message, now)",
        "return self.open(message.session, (self._me, partner), now)",
        ("11.1.1",),
    ),
    Mutant(
        "opens-a-session-for-an-unknown-input",
        "protocol/secagg/fixed_cohort_sessions.py",
        "return self._handle_input(partner, message, now)",
        "return self.open(message.session, (self._me, partner), now)",
        ("14.3.8",),
    ),
    Mutant(
        "masks-omit-peer-ids",
        MASKS,
        'info=b"chinwag mask\\0" + low + high',
        'info=b"chinwag mask\\0"',
        ("5.9.8",),
    ),
    Mutant("masks-omit-sum-id", MASKS, "salt=sum_id", 'salt=b""', ("5.9.8",)),
    Mutant(
        "masks-omit-step",
        ROSTERS,
        "    return hashlib.sha256(\n"
        '        b"chinwag sum\\0" + roster + part.encode() + b"\\0" + step.to_bytes(8, "big") + point\n'
        "    ).digest()\n",
        '    return hashlib.sha256(b"chinwag sum\\0" + roster + part.encode() + b"\\0").digest()\n',
        ("5.9.8",),
    ),
    Mutant(
        "reverses-mask-sign",
        MASKS,
        "if me < other else masked_inputs - mask",
        "if me > other else masked_inputs - mask",
        ("5.9.8",),
    ),
    Mutant(
        "accepts-zero-shared-secret",
        MASKS,
        "except ValueError:\n        return None",
        "except ValueError:\n        return bytes(32)",
        ("5.9.8",),
    ),
    Mutant(
        "input-ignores-max-rows",
        "peer/tabular/loader.py",
        "(max_rows := task.thresholds.max_rows or DEFAULT_MAX_ROWS)",
        "(max_rows := DEFAULT_MAX_ROWS)",
        ("5.9.7",),
    ),
    Mutant(
        "ignores-check-words",
        MASKS,
        "return None if total[-CHECK_WORDS:].any() else total[:-CHECK_WORDS]",
        "return total[:-CHECK_WORDS]",
        ("5.9.11",),
    ),
    Mutant(
        "skips-aggregate-validation",
        CARRIED,
        '        validate(task, "statistics", statistics)\n',
        "        pass\n",
        ("5.9.11",),
    ),
    Mutant(
        "aggregate-omits-starter",
        CARRIED,
        "np.array(1.0 / plan.devices)",
        "np.array(0.0)",
        ("5.9.11",),
    ),
    Mutant(
        "drops-aggregate-when-isolated",
        SUMMED,
        " if is_alone and not self.is_shared else None",
        " if is_alone else None",
        ("5.9.11",),
    ),
)

ENTERED = (
    Mutant(
        "ignores-sums-capability",
        "peer/core/secagg/session_frames.py",
        "return link.hello is not None and capability in link.hello.capabilities",
        "return True",
        ("4.23.1",),
    ),
    Mutant(
        "reuses-key-across-cohorts",
        FORMATION,
        "X25519PrivateKey.from_private_bytes(self._random_bytes(32))",
        'X25519PrivateKey.from_private_bytes(b"k" * 32)',
        ("5.9.3",),
    ),
    Mutant(
        "ignores-newer-cohort",
        FORMATION,
        "(state.joined is None or highest > state.joined.roster)",
        "state.joined is None",
        ("5.9.3",),
    ),
    Mutant(
        "ignores-cohort-number-limit",
        FORMATION,
        " or cohort.number > state.participant.highest:",
        ":",
        ("5.9.3",),
    ),
    Mutant(
        "accepts-undersized-cohort",
        FORMATION,
        "if len(cohort.members) < state.participant.least or",
        "if",
        ("5.9.3",),
    ),
    Mutant(
        "drops-pending-cohort",
        FORMATION,
        "request.roster == ended_digest),\n            *self._join_highest_cohort(task, state, now),\n        ]",
        "request.roster == ended_digest)]",
        ("5.9.3",),
    ),
    Mutant(
        "never-resends-entry",
        SUMS,
        '                effects.append(SendMessage(link, entry, Subject(task, "entry")))',
        "                pass",
        ("5.9.3",),
    ),
)

ALLOWED = (
    Mutant(
        "starts-without-a-members-permit",
        FORMATION,
        "all(entry.permit == participant.permit for",
        "all(entry.permit in (None, participant.permit) for",
        ("5.9.5",),
    ),
    Mutant(
        "ignores-collusion-threshold",
        "protocol/cards/task_record.py",
        "return self.thresholds.colluders or DEFAULT_COLLUDERS",
        "return DEFAULT_COLLUDERS",
        ("5.9.3",),
    ),
    Mutant(
        "starts-after-four-entries",
        FORMATION,
        "if state.has_started or len(entries) < len(cohort.members):",
        "if state.has_started or len(entries) < min(len(cohort.members), 4):",
        ("5.9.5",),
    ),
    Mutant(
        "accepts-duplicate-key",
        FORMATION,
        "if is_duplicate_key(entry.key, partner, entries):",
        "if False:",
        ("5.9.5",),
    ),
)

SHARED = (
    Mutant(
        "contribution-is-not-persisted",
        SUMMING,
        "merge_persists([*actions, contribution, attendance, notice])",
        "[action for action in (*actions, notice) if not isinstance(action, Persist)]",
        ("5.9.9",),
    ),
    Mutant(
        "sends-input-to-non-members",
        REQUESTS,
        "if partner not in collector.roster.members:",
        "if False:",
        ("5.9.10",),
    ),
    Mutant(
        "drops-previous-request",
        REQUESTS,
        "if previous is not None else []",
        "if False else []",
        ("5.9.10",),
    ),
    Mutant(
        "keeps-stale-cohort-requests",
        FORMATION,
        "lambda request: request.roster not in upcoming",
        "lambda request: False",
        ("5.9.10",),
    ),
    Mutant(
        "discards-inputs-after-sum",
        FORMATION,
        "state.collector.end()\n",
        "state.collector.end()\n        state.collector._rounds.clear()\n",
        ("5.9.10",),
    ),
    Mutant(
        "gossips-secagg-statistics",
        SUMMED,
        'return Refusal("policy")\n\n    def on_data_loaded(',
        "return super().snapshot()\n\n    def on_data_loaded(",
        ("5.9.12",),
    ),
)

RANGED = (
    Mutant("skips-secagg-card-check", TASKS, "        self._check_secagg()\n", "", ("7.1.12",)),
    Mutant(
        "allows-two-peer-secagg",
        TASKS,
        "if limits.min_peers < (min_peers := self.colluders + 2):",
        "if limits.min_peers < (min_peers := 2):",
        ("7.1.12",),
    ),
    Mutant(
        "skips-clipping",
        "peer/tabular/encoding/clipping.py",
        "    np.clip(values, low, high, out=values)",
        "    pass",
        ("7.3.11",),
    ),
    Mutant(
        "skips-target-scaling",
        LEARNED,
        "np.asarray((y - middle) / half)",
        "np.asarray(y)",
        ("7.3.11",),
    ),
)

DESCENDING = (
    Mutant(
        "wrong-initial-centroids",
        "peer/learning/models/kmeans.py",
        "self.mean + np.sqrt(variance) * _draw_initial_offsets(task)",
        "self.mean - np.sqrt(variance) * _draw_initial_offsets(task)",
        ("7.8.1",),
    ),
    Mutant(
        "drops-evaluation-input", SUMMED, "        self.given = scored.arrays\n", "", ("7.8.7",)
    ),
    Mutant(
        "reorders-float-operations",
        "peer/learning/secagg/lbfgs.py",
        "return direction * (max_norm / length)",
        "return direction / length * max_norm",
        ("7.8.3",),
    ),
)

GROUPED = (
    Mutant(
        "sends-own-input-as-block-sum",
        "protocol/secagg/input_collection.py",
        "if round_state is None or power == 0:",
        "if True:",
        ("5.9.13",),
    ),
    Mutant(
        "cohort-omits-group", FORMATION, "group=cohort.group or None,", "group=None,", ("5.10.2",)
    ),
    Mutant(
        "ignores-group-membership",
        FORMATION,
        "        if len(cohort.members) < state.participant.least or not are_in_group(\n"
        "            cohort.group, cohort.members\n"
        "        ):\n",
        "        if len(cohort.members) < state.participant.least:\n",
        ("5.10.2",),
    ),
    Mutant(
        "digest-omits-group",
        ROSTERS,
        "        return hashlib.sha256(\n"
        '            b"chinwag roster\\0" + head + b"".join(self.members) + self.group.encode()\n'
        "        ).digest()\n",
        '        return hashlib.sha256(b"chinwag roster\\0" + head + b"".join(self.members)).digest()\n',
        ("5.10.2",),
    ),
    Mutant(
        "fetch-ignores-group",
        "protocol/result_download.py",
        "        if fetch.group is None:\n            offer = self._results.result(subject)\n",
        "        if fetch:\n            offer = self._results.result(subject)\n",
        ("5.10.3",),
    ),
    Mutant(
        "keeps-superseded-aggregates",
        "peer/core/secagg/groups/group_totals.py",
        "retained = find_current_groups(",
        "retained = set(",
        ("5.10.4",),
    ),
    Mutant(
        "publishes-multi-group-result",
        SUMMED,
        "return super().published if ROOT_GROUP in self.group_totals.in_use else None",
        "return super().published",
        ("5.10.5",),
    ),
)

LEDGER = (
    Mutant(
        "accepts-any-statement-signature",
        "protocol/release_rule/statements.py",
        "open_card(STATEMENT, card)",
        'bytes(32), __import__("msgpack").unpackb(card)["body"]',
        ("10.1.2",),
    ),
    Mutant(
        "keeps-the-last-statement",
        "peer/core/release_rule/replication.py",
        "held.sequence >= statement.sequence",
        "False",
        ("10.1.3",),
    ),
    Mutant(
        "two-fresh-snapshots-suffice",
        "protocol/release_rule/planner.py",
        "len(fresh) < self._terms.quorum",
        "len(fresh) < 2",
        ("10.2.2",),
    ),
    Mutant(
        "clusters-need-only-a-quorum",
        "protocol/release_rule/planner.py",
        " or len(plan.version.fresh) < len(members)",
        "",
        ("10.2.6",),
    ),
    Mutant(
        "acknowledges-no-waiver",
        "peer/core/release_rule/accounts.py",
        "if dataset.record.stage != Stage.PROTECTED:",
        "if True:",
        ("10.3.2",),
    ),
)

SECAGG_MUTANTS = (*LEDGER, *MASKED, *ENTERED, *ALLOWED, *SHARED, *RANGED, *DESCENDING, *GROUPED)
