"""Vertical training, evaluation and joint prediction at the lead, the party that holds the target
(SPEC 15.4 to 15.6).

Each stage stores its result. An interrupted run therefore repeats only unfinished work, with fresh
keys and the same stored rows.

The lead drives every step and forwards between partners, which doubles their traffic but needs no
link between them and makes restarts simple. Evaluation is outside the prediction quota, or a small
quota would leave the model uncalibrated.
"""

from __future__ import annotations

from collections.abc import Sequence
from hashlib import sha256
from itertools import combinations, compress
from pathlib import Path
from shlex import quote
from typing import Any, Final

import numpy as np
from msgspec import Struct
from msgspec.structs import replace
from numpy.typing import ArrayLike

from protocol.tensors import Arrays
from protocol.vertical import MAX_FEATURES, count_blocks
from protocol.wire import WireError

from ..core.vertical.jobs import RunEnded
from ..core.vertical.stored_state import TableSettings, VerticalTask
from ..core.vertical.task_builder import check_width
from ..learning.forecasting.series import Mask
from ..learning.stats.sufficient_statistics import Floats
from ..text.formatting import format_list, plural
from ..text.user_messages import UserMessage
from . import models, privacy_checks, psi
from .bfv import Integers, compute_scale, to_signed
from .features import Ramp, encode_features, extrapolate_features
from .models import LinearModel
from .party import Party, Snapshot
from .protocol_generators import (
    CURRENT_DAY,
    DAY_S,
    WITHHELD_LEVEL,
    Call,
    Progress,
    StepError,
    Steps,
    decode_matrix,
    split_items,
)
from .table_loader import KeyedTable, load_prediction_rows
from .unusable_values import mark_rows_without_inputs

REFUSALS: Final = {
    "offline": ("{peer} is offline.", "start Chinwag on {peer}"),
    "interrupted": ("{peer} was interrupted.", "try again"),
    "withheld": ("This device has paused sharing or left the task.", "chinwag status"),
    "no-consent": ("{peer} has paused sharing or left the task.", "ask the owner of {peer}"),
    "failed": (
        "{peer} cannot use its table.",
        "on {peer}, correct the problem that chinwag status shows, and run: chinwag task accept {task}",
    ),
    "too-few-rows": (
        "{peer} needs more shared rows to hide single rows.",
        UserMessage(
            "add rows, or use fewer columns (--drop) or no --splines",
            "add rows, or use fewer columns or no splines",
        ),
    ),
    "rare-features": (
        "Some values at {peer} are too rare among these rows to stay hidden.",
        UserMessage(
            "add rows, and run: chinwag task extend {task}",
            "add rows to the tables, and read them again on Home",
        ),
    ),
    "reused": (
        "{peer} has used some of these rows in another task.",
        UserMessage(
            "on {peer}, run: chinwag task accept {task} --reuse-identifiers",
            "on {peer}, choose “Reuse the identifiers” on Home",
        ),
    ),
    "no-predictions": (
        "{peer} does not allow predictions.",
        UserMessage(
            "on {peer}, run: chinwag task accept {task} --predictions 1000/day",
            "on {peer}, choose “Set limits” under Sharing",
        ),
    ),
    "needs-approval": (
        "The owner of {peer} has to approve this request.",
        UserMessage(
            "on {peer}, run: chinwag task answer {task}; then predict again",
            "on {peer}, answer the request under Sharing",
        ),
    ),
}
"""The message and remedy for each way in which a request can fail."""

MAX_CALIBRATION_ROWS: Final = 50_000
"""Number of evenly spread rows on which the local model is calibrated, which bounds the memory."""

ALIGNMENT_SHARE: Final = 0.6
"""The approximate share of alignment in the training time, for progress reports."""

MAX_NAMED_ROWS: Final = 5

NO_PREDICTION: Final = "Such a row gets no prediction."


class AlignedBatch(Struct, frozen=True):
    """A summary of one training batch whose rows have been matched across all parties.

    `rows` is the row count, `widths` holds each party's column count, and `local` is a baseline
    model fitted on this party's table alone.
    """

    rows: int
    widths: list[int]
    local: LinearModel


class JointModel(Struct, frozen=True):
    """The model fitted on all parties' columns, and a fallback model that needs only local columns.

    `gram` is the Gram matrix of all batches of rows up to number `batch`.
    """

    batch: int
    gram: Any
    joint: LinearModel
    local: LinearModel
    evaluation: dict[str, Any] | None = None


class Lead(Party):
    """The party in vertical federated learning that holds the target column, coordinates the other
    parties and fits the model.
    """

    def __init__(self, root: Path, task: VerticalTask) -> None:
        super().__init__(root, task)
        self._partners = range(1, len(self.card.parties))
        self._token_sets: dict[int, tuple[bytes, set[bytes]]] = {}
        """The digest and the tokens of each partner's identifiers."""

    def train(self) -> Steps[None]:
        """Train the vertical federated model on the next batch of rows that all parties have in
        common.

        Training is skipped if the stored model is up to date. The model is evaluated on held-out
        rows if the other parties allow it.
        """
        model = self.files.read("model", JointModel) if "model" in self.files else None
        if model is not None:
            yield from self._evaluate(model)
            if model.batch >= self.task.batch:
                return
        batch = 0 if model is None else model.batch + 1
        if f"aligned-{batch}" not in self.files:
            self.files.write(f"aligned-{batch}", (yield from self._align(batch)))
        aligned = self.files.read(f"aligned-{batch}", AlignedBatch)
        gram = (yield from self._compute_gram(batch, aligned)) + (
            0.0 if model is None else model.gram
        )
        yield Progress("fitting the model", 0.95)
        joint, local = models.fit_model(self.card, gram, self.task.alpha), aligned.local
        weights = np.split(joint.weights, np.cumsum(aligned.widths[:-1]) - self.card.target_width)
        for party in self._partners:
            yield from self._call(
                party, "weights", batch, payload=weights[party].astype("<f8").tobytes()
            )
        if self.card.model == "pca":
            # Local components would be other axes, so the fallback imputes the partners' means
            # instead.
            local = LinearModel(
                weights[0], -gram[0, 1 : 1 + len(weights[0])] / gram[0, 0] @ weights[0]
            )
        self.files.write("model", model := JointModel(batch, gram, joint, local))
        yield from self._evaluate(model)

    def _call(
        self, party: int, step: str, batch: int = 0, number: int = 0, payload: bytes = b""
    ) -> Steps[bytes]:
        """Ask the party with index `party` (0 is this device) to run a protocol step, and return
        its reply.

        Raises StepError if it refuses.
        """
        if party == 0:
            return self.run_shared_step(step, batch, number, payload)
        try:
            return (yield Call(party, step, batch, number, payload))
        except StepError as error:
            message, remedy = REFUSALS[error.status]
            names = {"peer": self.names[party], "task": quote(self.card.name)}
            if isinstance(remedy, UserMessage):
                remedy = UserMessage(remedy.format_map(names), remedy.plain.format_map(names))
            else:
                remedy = remedy.format_map(names)
            raise StepError(error.status, message.format_map(names), remedy) from None

    # Alignment

    def _intersect(
        self, identifiers: Sequence[str], *, is_prediction: bool
    ) -> Steps[tuple[list[str], list[tuple[bytes, dict[str, bytes]]]]]:
        """Run private set intersection with every other party to find which of the row
        `identifiers` they all hold.

        Return those identifiers and, for each party, its intersection session id and the blinded
        tokens by which it knows the rows.
        """
        openings, found = [], []
        for party in self._partners:
            yield Progress(f"waiting for {self.names[party]} to read its table")
            openings.append((yield from self._call(party, "open", number=int(is_prediction))))
        for party, opening in zip(self._partners, openings, strict=True):
            key = psi.BlindingKey(opening[: psi.SESSION_BYTES])
            digest = opening[psi.SESSION_BYTES :]
            if party not in self._token_sets or self._token_sets[party][0] != digest:
                listed = yield from self._call(party, "tokens")
                self._token_sets[party] = (
                    sha256(listed).digest(),
                    set(split_items(listed, psi.TOKEN_BYTES)),
                )
            found.append((key.session, (yield from self._find_tokens(party, key, identifiers))))
        return [
            identifier
            for identifier in identifiers
            if all(identifier in tokens for _, tokens in found)
        ], found

    def _find_tokens(
        self, party: int, key: psi.BlindingKey, identifiers: Sequence[str]
    ) -> Steps[dict[str, bytes]]:
        held, tokens = self._token_sets[party][1], dict[str, bytes]()
        for start in range(0, len(identifiers), psi.PAGE_SIZE):
            fraction = (party - 1 + start / len(identifiers)) / len(self._partners)
            yield Progress(
                f"matching identifiers with {self.names[party]}", ALIGNMENT_SHARE * fraction
            )
            page = identifiers[start : start + psi.PAGE_SIZE]
            points = yield from self._call(
                party, "blind", payload=key.session + b"".join(map(key.blind, page))
            )
            if len(points) != len(page) * psi.POINT_BYTES:
                raise WireError("the number of points has changed")
            tokens |= {
                identifier: token
                for identifier, token in zip(page, key.unblind(points), strict=True)
                if token in held
            }
        return tokens

    def _align(self, batch: int) -> Steps[AlignedBatch]:
        """Match not yet used rows across all parties by private set intersection, and have each
        party store them as a training batch.

        Return the batch's dimensions and a baseline model fitted on local columns only.
        """
        table = self.read_table()
        unused = self.ledger.select_unused(table.identifiers)
        shared, found = yield from self._intersect(unused, is_prediction=False)
        if len(shared) < privacy_checks.MIN_MATCHES:
            raise self._explain_small_overlap(batch, len(shared), unused)
        yield Progress("encoding the shared rows", ALIGNMENT_SHARE)
        snapshot = self.freeze_batch(batch, table, shared, 0)
        widths, digest = [snapshot.train.shape[1]], psi.hash_intersection(shared)
        for party, (session, tokens) in zip(self._partners, found, strict=True):
            payload = (
                session + digest + b"".join(sorted(tokens[identifier] for identifier in shared))
            )
            reply = yield from self._call(party, "match", batch, widths[0], payload)
            widths.append(decode_matrix(reply, "<i8", 1, 1).item())
        if not all(0 < width <= MAX_FEATURES for width in widths[1:]) or (
            batch and widths != self.files.read("aligned-0", AlignedBatch).widths
        ):
            raise WireError("a partner's width is out of range or has changed")
        check_width(sum(widths) - self.card.target_width)
        privacy_checks.check_row_count(len(snapshot.train), sum(widths))
        self._check_targets(batch, snapshot, privacy_checks.compute_min_support(max(widths[1:])))
        return AlignedBatch(len(snapshot.train), widths, self._fit_local_model(batch, table))

    def _explain_small_overlap(self, batch: int, shared: int, own: Sequence[str]) -> StepError:
        message = f"The tables share {shared} of this device's {len(own):,} {'unused ' if batch else ''}identifiers, "
        message += f"but at least {privacy_checks.MIN_MATCHES} are needed."
        if batch or not own:
            remedy = f"add rows to all tables, and run: chinwag task extend {quote(self.card.name)}"
        elif self.card.join.kind == "time":
            remedy = "check that the tables cover the same period and that each --timezone is right, and create the task again"
        else:
            message += f" Here they look like {own[0][:40]!r}."
            remedy = "compare the format with the other owners and create the task again; --id-kind integer ignores leading zeros"
        return StepError("too-few-rows", message, remedy)

    def _check_targets(self, batch: int, snapshot: Snapshot, minimum: int) -> None:
        """Raise StepError if a target class has fewer than `minimum` training rows.

        The model weights could reveal such rows to another party. For a numeric target, the rows
        that differ from its most frequent value are counted.
        """
        table = self.task.table
        for index, column in enumerate(snapshot.train.T[: self.card.target_width]):
            if table.classes:
                count = int(np.count_nonzero(column))
            else:
                count = privacy_checks.count_support(column)
            if count < minimum and (count or not batch):
                if table.classes:
                    subject = f"The class {table.classes[index]!r} occurs"
                else:
                    subject = "The target varies"
                message = f"{subject} in {count} training rows, but at least {minimum} are needed to hide them from the partners."
                raise StepError(
                    "rare-features",
                    message,
                    "add rows, or merge or remove rare classes and create the task again",
                )

    def _fit_local_model(self, batch: int, table: KeyedTable) -> LinearModel:
        """Fit a model on this party's own columns, for use when a joint prediction is unavailable.

        It uses all local rows that are not held out, whether or not the other parties have them.
        A classifier is calibrated on them too. It mostly serves the rows that a partner lacks, and
        the held-out rows, which all parties have, can differ from these in their base rate.
        """
        snapshots = map(self.read_snapshot, range(batch + 1))
        held_out = {
            identifier
            for snapshot in snapshots
            for identifier in snapshot.identifiers[len(snapshot.train) :]
        }
        train = [identifier for identifier in table.identifiers if identifier not in held_out]
        parts = [encode_features(self.read_encoding().features, table.select(train), len(train))]
        present = set(table.identifiers)
        # A newer file may lack the rows of earlier batches.
        for snapshot in map(self.read_snapshot, range(batch)):
            is_absent = [
                identifier not in present
                for identifier in snapshot.identifiers[: len(snapshot.train)]
            ]
            parts.append(snapshot.train[is_absent] / compute_scale(len(snapshot.train)))
        gram = np.sum([models.compute_gram(part) for part in parts], axis=0)
        model = models.fit_model(self.card, gram, self.task.alpha)
        if not self.task.table.classes:
            return model
        stride = 1 + sum(map(len, parts)) // MAX_CALIBRATION_ROWS
        sample = np.concatenate([part[::stride] for part in parts])
        targets, features = np.hsplit(sample, [self.card.target_width])
        return model.calibrate(_score_locally(model, features), targets)

    # The Gram matrix

    def _compute_gram(self, batch: int, aligned: AlignedBatch) -> Steps[Floats]:
        """Return the Gram matrix X'X of one training batch, where X joins an intercept column and
        all parties' columns.

        The blocks between different parties are computed under homomorphic encryption.
        """
        widths, scale = aligned.widths, compute_scale(aligned.rows)
        spans = [
            slice(1 + sum(widths[:party]), 1 + sum(widths[: party + 1]))
            for party in range(len(widths))
        ]
        gram = np.full((1 + sum(widths),) * 2, float(aligned.rows))
        pairs = list(combinations(range(len(widths)), 2))
        marks = np.linspace(ALIGNMENT_SHARE, 0.95, len(pairs) + 1).tolist()
        for index, (first, second) in enumerate(pairs):
            if (name := f"product-{batch}-{first}-{second}") not in self.files:
                progress = marks[index : index + 2]
                product = yield from self._multiply(batch, aligned, first, second, progress)
                self.files.write(name, product)
            block = (
                decode_matrix(self.files.read(name, bytes), "<i8", widths[first], widths[second])
                / scale**2
            )
            gram[spans[first], spans[second]], gram[spans[second], spans[first]] = block, block.T
        for party, span in enumerate(spans):
            summary = decode_matrix(
                (yield from self._call(party, "summary", batch)),
                "<i8",
                widths[party] + 1,
                widths[party],
            )
            gram[0, span] = gram[span, 0] = summary[0] / scale
            gram[span, span] = summary[1:] / scale**2
        is_bounded = gram.min() >= 0 and gram.max() <= aligned.rows
        if (
            not is_bounded
            or not np.array_equal(gram, gram.T)
            or np.linalg.eigvalsh(gram)[0] < -1e-9 * aligned.rows
        ):
            raise WireError("the statistics cannot come from any table")
        return gram

    def _multiply(
        self,
        batch: int,
        aligned: AlignedBatch,
        holder: int,
        multiplier: int,
        marks: Sequence[float],
    ) -> Steps[bytes]:
        """Compute the Gram matrix block between two parties' columns under homomorphic encryption,
        and return it as int64 bytes.

        Party `holder` encrypts its columns, and party `multiplier` multiplies them by its own. If
        this device is neither, it forwards ciphertexts that it cannot read.
        """
        width, columns, middle = aligned.widths[holder], aligned.widths[multiplier], sum(marks) / 2
        yield from self._call(
            multiplier, "prepare", batch, width, (yield from self._call(holder, "key", batch))
        )
        for index in range(count := count_blocks(aligned.rows, width)):
            yield Progress(
                f"sending encrypted rows to {self.names[multiplier]}",
                marks[0] + (middle - marks[0]) * index / count,
            )
            yield from self._call(
                multiplier,
                "spool",
                batch,
                index,
                (yield from self._call(holder, "encrypt", batch, index)),
            )
        yield Progress(f"waiting for {self.names[multiplier]} to multiply", middle)
        total = decode_matrix(
            (yield from self._call(multiplier, "multiply", batch)), "<i8", width, columns
        ).copy()
        for column in range(columns):
            product = yield from self._call(multiplier, "product", batch, column)
            total[:, column] += decode_matrix(
                (yield from self._call(holder, "decrypt", batch, payload=product)), "<i8", 1, width
            )[0]
        return to_signed(total).astype("<i8").tobytes()

    # Evaluation and prediction

    def _evaluate(self, model: JointModel) -> Steps[None]:
        """Evaluate and calibrate the federated model and the local-only baseline on held-out rows,
        and report their metrics.
        """
        self.report_batches(model.batch + 1)
        self.report |= {
            "metric": None,
            "alone": None,
            "joint": None,
            "log_loss": None,
            "test_rows": 0,
            "note": None,
        }
        if self.card.model == "pca":
            self.report |= {
                "metric": "explained variance",
                "joint": models.compute_explained_variance(model.joint, model.gram),
            }
            return
        if model.evaluation is None:
            targets, features = np.hsplit(self.read_holdout(model.batch), [self.card.target_width])
            alone = _score_locally(model.local, features)
            joint = _score_locally(model.joint, features)
            try:
                for party in self._partners:
                    reply = yield from self._call(party, "evaluate", model.batch)
                    joint += self._decode_scores(reply, len(joint))[0]
            except StepError as error:
                if error.status != "no-predictions":
                    raise
                self.report["note"] = (
                    f"The model is uncalibrated and not evaluated: {error.message} To change this, {error.remedy}"
                )
                return
            self.files.write("model", model := self._calibrate(model, alone, joint, targets))
        self.report |= model.evaluation or {}

    def _calibrate(
        self, model: JointModel, alone: Floats, joint: Floats, targets: Floats
    ) -> JointModel:
        if np.isnan(joint).any():
            raise WireError("scores of held-out rows are missing")
        metric, score = models.compute_score(joint, targets)
        evaluation = {
            "metric": metric,
            "alone": models.compute_score(alone, targets)[1],
            "joint": score,
            "test_rows": len(targets),
        }
        if self.task.table.classes and targets.any(axis=0).all():
            evaluation["log_loss"] = models.compute_log_loss(
                models.cross_validate_calibration(joint, targets), targets
            )
            model = replace(model, joint=model.joint.calibrate(joint, targets))
        elif self.task.table.classes:
            evaluation["note"] = (
                "The model is uncalibrated, because the held-out rows lack a class."
            )
        return replace(model, evaluation=evaluation)

    def _decode_scores(self, payload: bytes, rows: int) -> tuple[Floats, Mask]:
        """Decode another party's quantized partial predictions into an array of shape (rows,
        outputs), with NaN for withheld rows. Also mark the rows with the first or the last level,
        whose scores may have been clipped.
        """
        outputs = self.card.outputs
        lowest, step = decode_matrix(payload[: 16 * outputs], "<f8", 2, outputs)
        levels = decode_matrix(payload[16 * outputs :], "u1", rows, outputs)
        is_at_limit = np.isin(levels, (0, privacy_checks.SCORE_LEVELS - 1)) & (step > 0)
        scores = np.where(levels == WITHHELD_LEVEL, np.nan, lowest + step * levels)
        return scores, np.asarray(is_at_limit.any(axis=1))

    def predict(
        self, settings: TableSettings, keep_outliers: Sequence[str]
    ) -> Steps[tuple[Arrays, RunEnded]]:
        """Predict each row of a file from all parties' features, falling back to a local-only model
        where a party contributes no score.

        In the result, `outputs` holds each row's class probabilities, value or principal
        components, with NaN if the row cannot be predicted. `is_joint` is False for such rows and
        for fallback rows. `scored_on` is the UTC day of a row's oldest outdated score, or
        `CURRENT_DAY`.
        """
        model, encoding = self.files.read("model", JointModel), self.read_encoding().features
        table = load_prediction_rows(self.locate(settings), self.card.join)
        inputs = encoding[self.card.target_width :]
        used = {feature.column for feature in inputs}
        spans = self.read_encoding().spans
        features = extrapolate_features(inputs, spans, table.columns, len(table.identifiers))
        notes = [*table.notes, *self.review_new_rows(table.columns)]
        is_refused = np.zeros(len(features), dtype=bool)
        for (name, _), rows in table.unreadable.items():
            is_refused[rows] |= name in used
        notes += _describe_rows(is_refused, "A cell cannot be read as a number", NO_PREDICTION)
        if inputs:
            is_distant = self.mark_distant_rows(table.columns, keep_outliers)
            advice = f"{NO_PREDICTION} If the value is real, name its column with --keep-outliers."
            notes += _describe_rows(is_distant, "A value is far from the training rows", advice)
            is_refused |= is_distant
        remedy = None
        try:
            partial, days = yield from self._collect_scores(model.batch, table.identifiers, notes)
        except StepError as error:
            partial = np.full((len(features), self.card.outputs), np.nan)
            days = {}
            notes = [*notes, error.message]
            remedy = error.remedy
        is_joint = np.isfinite(partial.sum(axis=1))
        is_empty = mark_rows_without_inputs(inputs, table.columns)
        notes += _describe_rows(
            is_empty,
            "All of this device's inputs are missing",
            "Such a row is predicted only if the partners have scored it.",
        )
        is_refused |= (is_empty & ~is_joint) | np.isinf(partial).any(axis=1)
        joint = _score_locally(model.joint, features) + np.where(is_joint[:, None], partial, 0.0)
        alone = _score_locally(model.local, features)
        if self.task.table.classes:
            joint = models.compute_probabilities(joint, model.joint.calibration)
            alone = models.compute_probabilities(alone, model.local.calibration)
            notes += (
                ["The probabilities are uncalibrated."] if model.joint.calibration is None else []
            )
        outputs = np.where(is_joint[:, None], joint, alone)
        if self.card.model == "ridge" and isinstance(target := encoding[0], Ramp):
            outputs = target.low + (target.high - target.low) * outputs
        outputs[is_refused] = np.nan
        is_joint &= ~is_refused
        scored_on = np.where(
            is_joint, [days.get(key, CURRENT_DAY) for key in table.identifiers], CURRENT_DAY
        )
        arrays = {
            "outputs": outputs,
            "is_joint": is_joint.astype(np.float64),
            "scored_on": scored_on.astype(np.float64),
        }
        return arrays, RunEnded(next=remedy, notes=notes)

    def _collect_scores(
        self, batch: int, identifiers: Sequence[str], notes: list[str]
    ) -> Steps[tuple[Floats, dict[str, int]]]:
        """Request the other parties' contributions to the linear model's score for each identified
        row. Return their sum, and the day of the oldest outdated one by identifier.

        A row is NaN if any party's contribution is missing, and otherwise infinite if one may have
        been clipped. The reasons are appended to `notes`.
        """
        shared, found = yield from self._intersect(
            [key for key in dict.fromkeys(identifiers) if key], is_prediction=True
        )
        if unknown := len(set(identifiers)) - len(shared):
            notes.append(f"Identifiers that are empty or unknown to a partner: {unknown:,}.")
        # The order of the file could reveal a ranking.
        totals, shared = np.zeros((len(shared), self.card.outputs)), sorted(shared)
        days = np.full(len(shared), CURRENT_DAY)
        size = (16 + len(shared)) * self.card.outputs
        for party, (session, tokens) in zip(self._partners, found, strict=True):
            payload = session + b"".join(tokens[key] for key in shared)
            reply = yield from self._call(party, "score", batch, 1, payload)
            scores, is_at_limit = self._decode_scores(reply[:size], len(shared))
            totals += np.where(is_at_limit[:, None], np.inf, scores)
            limited = set(compress(shared, is_at_limit))
            notes += _describe_rows(
                [identifier in limited for identifier in identifiers],
                f"The score of {self.names[party]} was at its limit",
                NO_PREDICTION,
            )
            days = np.minimum(days, self._decode_days(party, reply[size:], len(shared), notes))
            if np.isnan(scores).any():
                notes.append(
                    f"The daily quota of {self.names[party]} is used up; it is renewed at midnight UTC."
                )
        by_identifier = dict(zip(shared, totals, strict=True))
        missing = np.full(self.card.outputs, np.nan)
        sums = np.array([by_identifier.get(identifier, missing) for identifier in identifiers])
        return sums, dict(zip(shared, days.tolist(), strict=True))

    def _decode_days(self, party: int, payload: bytes, rows: int, notes: list[str]) -> Integers:
        """Decode the dates of a partner's scores, and tell the owner in `notes` how to renew those
        that are outdated.
        """
        peer = self.names[party]
        if rows and not payload:
            notes.append(
                f"Until Chinwag is updated there, {peer} repeats its first score for a row even if the row has changed."
            )
            return np.full(rows, CURRENT_DAY)
        days = decode_matrix(payload, "<u2", rows, 1).ravel().astype(np.int64)
        if count := np.count_nonzero(days != CURRENT_DAY):
            age = plural(max(int(self.now // DAY_S - days.min()), 0), "day")
            notes.append(
                f"The table of {peer} has changed, and it repeated earlier scores for {plural(int(count), 'row')} (see scored_on; "
                f"the oldest is {age} old). Its owner can allow new scores, as the task's status there explains; then predict again."
            )
        return days


def _describe_rows(is_affected: ArrayLike, problem: str, consequence: str) -> list[str]:
    """Return a note with the count and the first numbers of the marked rows, if there are any."""
    rows = np.flatnonzero(is_affected) + 1
    if not len(rows):
        return []
    numbers = format_list(map(str, rows.tolist()), MAX_NAMED_ROWS)
    return [f"{problem} in {plural(len(rows), 'row')} ({numbers}). {consequence}"]


def _score_locally(model: LinearModel, features: Floats) -> Floats:
    """Return this party's partial prediction of a linear model: the intercept plus its own features
    times their weights.
    """
    return np.asarray(features @ model.weights[: features.shape[1]] + model.intercept)
