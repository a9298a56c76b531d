"""The vertical learning protocol for a party that holds only features and answers the label holder
(SPEC 15.4 to 15.6).
"""

from __future__ import annotations

import shutil
from collections.abc import Mapping
from datetime import UTC, datetime
from hashlib import sha256
from pathlib import Path
from shlex import quote
from typing import Any

import numpy as np
from msgspec import Struct
from msgspec.structs import replace

from protocol.vertical import MAX_FEATURES, VerticalRequest
from protocol.wire import WireError

from ..core.vertical.stored_state import VerticalTask
from ..core.vertical.task_builder import check_width
from ..home.atomic_files import require_free_space
from ..learning.stats.sufficient_statistics import Floats
from ..tabular.io.file_validation import source_version
from ..text.formatting import plural
from . import privacy_checks, psi
from .bfv import Multiplier, compute_scale
from .features import extrapolate_features
from .party import Party
from .protocol_generators import (
    CURRENT_DAY,
    DAY_S,
    WITHHELD_LEVEL,
    Progress,
    StepError,
    Steps,
    decode_matrix,
    require_state,
    split_items,
)
from .table_loader import KeyedTable
from .unusable_values import mark_rows_without_inputs


class Answer(Struct, frozen=True, array_like=True):
    """The latest score of one row, as rounded `levels`, and the UTC `day` on which it was computed.

    `table_version` identifies the latest file for which the score is known to hold, and
    `earlier_days` has an entry for each score that it replaces. Release 0.8.0 stored neither.
    """

    day: int
    levels: bytes
    table_version: float = 0.0
    earlier_days: tuple[int, ...] = ()

    @property
    def days(self) -> tuple[int, ...]:
        return (*self.earlier_days, self.day)


Answers = dict[str, Answer]
"""The log of answered rows, keyed by "batch:identifier"."""


class PartialModel(Struct, frozen=True):
    """One party's portion of a vertically partitioned linear model.

    `weights` has shape (local features, outputs). `grid` defines the levels to which the party
    rounds its scores before sending them.
    """

    weights: Any
    grid: Any


class Partner(Party):
    """A party in vertical federated learning that contributes feature columns but holds no target.

    Its keys and masks exist only in memory.
    """

    def __init__(self, root: Path, task: VerticalTask) -> None:
        super().__init__(root, task)
        self._key = psi.BlindingKey()
        self._table = KeyedTable([], {})
        self._table_version = task.table, -1.0
        """The settings and the `source_version` with which the table was loaded."""
        self._identifiers: dict[bytes, str] = {}
        """The identifier behind each token."""
        self._tokens: bytes | None = None
        self._multiplier: Multiplier | None = None
        self._determined_columns: dict[int, list[str]] = {}
        """The columns whose values the scores of each batch reveal, as far as they have been
        measured.
        """
        self._spool = self.files.path / "spool"

    def answer(self, request: VerticalRequest, payload: bytes) -> Steps[bytes]:
        """Run the protocol step that the coordinating party requested, and return the payload of
        the reply.

        Raises StepError, DataError, or WireError for an invalid request.
        """
        batch, number = request.batch, request.number
        match request.step:
            case "open":
                if number:
                    self._check_prediction_grant()
                yield from self._refresh_tokens()
                return self._key.session + sha256(require_state(self._tokens)).digest()
            case "tokens":
                return require_state(self._tokens)
            case "blind":
                return self._key.reblind(self._strip_session(payload))
            case "match":
                return self._match(batch, number, self._strip_session(payload))
            case "prepare":
                self._prepare(batch, number, payload)
            case "spool":
                if number >= require_state(self._multiplier).block_count:
                    raise WireError("there are more blocks than the rows fill")
                require_free_space(self._spool, len(payload))
                (self._spool / str(number)).write_bytes(payload)
            case "multiply":
                return (yield from self._multiply())
            case "product":
                return require_state(self._multiplier).export_product(number)
            case "weights":
                self._pin_weights(batch, payload)
            case "evaluate":
                self._check_prediction_grant()
                self._check_determined_columns(batch)
                model = self.files.read(f"weights-{batch}", PartialModel)
                scores = self.read_holdout(batch) @ model.weights
                quantized = privacy_checks.quantize_scores(scores, model.grid)
                return _encode_scores(model, quantized.tobytes())
            case "score":
                identifiers = self._look_up(self._strip_session(payload))
                return self._score(batch, identifiers, appends_days=bool(number))
            case _:
                return self.run_shared_step(request.step, batch, number, payload)
        return b""

    # Alignment

    def _refresh_tokens(self) -> Steps[None]:
        """Reload the local table if it has changed, and blind its new row identifiers for private
        set intersection.

        The blinded values are sorted to hide the order of the rows in the file.
        """
        version = self.task.table, source_version(self.task.table.source)
        if version == self._table_version:
            return
        table = self.read_table()
        known = {identifier: token for token, identifier in self._identifiers.items()}
        for count, identifier in enumerate(
            [identifier for identifier in table.identifiers if identifier not in known], 1
        ):
            known[identifier] = self._key.blind(identifier)[: psi.TOKEN_BYTES]
            if count % psi.PAGE_SIZE == 0:
                yield Progress("blinding identifiers")
        self._identifiers = {known[identifier]: identifier for identifier in table.identifiers}
        self._table = table
        self._table_version = version
        self._tokens = b"".join(sorted(self._identifiers))

    def _strip_session(self, payload: bytes) -> bytes:
        if not payload.startswith(self._key.session):
            raise StepError("interrupted")
        return payload[psi.SESSION_BYTES :]

    def _look_up(self, payload: bytes) -> list[str]:
        tokens = split_items(payload, psi.TOKEN_BYTES)
        if len(set(tokens)) < len(tokens):
            raise WireError("a token is repeated")
        return [require_state(self._identifiers.get(token)) for token in tokens]

    def _match(self, batch: int, lead_width: int, payload: bytes) -> bytes:
        digest, identifiers = payload[:32], self._look_up(payload[32:])
        if batch in self.ledger or (batch > 0 and f"weights-{batch - 1}" not in self.files):
            raise WireError("the batch is out of sequence")
        if digest != psi.hash_intersection(identifiers):
            raise WireError("the parties disagree about the shared identifiers")
        width = self.freeze_batch(batch, self._table, identifiers, lead_width).train.shape[1]
        check_width(width)
        self.report["columns"] = self._count_columns()
        return np.array([width], "<i8").tobytes()

    # Training

    def _prepare(self, batch: int, holder_width: int, public_key: bytes) -> None:
        if not 0 < holder_width <= MAX_FEATURES + self.card.target_width:
            raise WireError("the key holder's width is out of range")
        self._multiplier = Multiplier(self.release_matrix(batch), public_key, holder_width)
        shutil.rmtree(self._spool, ignore_errors=True)
        self._spool.mkdir()

    def _multiply(self) -> Steps[bytes]:
        """Multiply another party's encrypted rows, buffered on disk, by the local columns, and
        return this party's share of the product.

        Multiplying each block on arrival would expose its data-dependent timing to the coordinating
        party.
        """
        multiplier = require_state(self._multiplier)
        for index in range(multiplier.block_count):
            if (
                multiplier is not self._multiplier
                or not (path := self._spool / str(index)).exists()
            ):
                raise StepError("interrupted")
            multiplier.absorb_block(path.read_bytes())
            path.unlink()
            yield Progress("multiplying")
        return multiplier.share.astype("<i8").tobytes()

    def _pin_weights(self, batch: int, payload: bytes) -> None:
        """Store the model weights for this party's features. Raises WireError on an attempt to
        change them for the same training batch.

        Scores under several weight vectors would let the coordinating party solve for a row's
        feature values.
        """
        matrix = self.release_matrix(batch)
        weights = decode_matrix(payload, "<f8", matrix.shape[1], self.card.outputs)
        if (name := f"weights-{batch}") not in self.files:
            scores = self._read_training_rows(batch) @ weights
            self.files.write(name, PartialModel(weights, privacy_checks.fit_score_grid(scores)))
        elif not np.allclose(self.files.read(name, PartialModel).weights, weights):
            raise WireError("the batch already has other weights")
        self._multiplier = None
        self.report_batches(batch + 1)
        self.report["determined_columns"] = self._find_determined_columns(batch)

    def _read_training_rows(self, batch: int) -> Floats:
        """Return this party's features for the training rows of batches 0 to `batch`."""
        snapshots = map(self.read_snapshot, range(batch + 1))
        return np.vstack(
            [snapshot.train / compute_scale(len(snapshot.train)) for snapshot in snapshots]
        )

    # Prediction

    def _count_columns(self) -> int:
        return len({feature.column for feature in self.read_encoding().features})

    def _check_prediction_grant(self) -> None:
        if self.task.terms.predictions == "never":
            raise StepError("no-predictions")
        if (
            self.task.has_too_few_columns(self._count_columns())
            and not self.task.terms.disclose_values
        ):
            raise self._build_refusal(
                "so few columns are in use that scores would reveal their approximate values"
            )

    def _check_determined_columns(self, batch: int) -> None:
        """Raise StepError if the scores of a batch's model reveal a column's values, unless the
        owner has allowed that.
        """
        determined = self._find_determined_columns(batch)
        self.report["determined_columns"] = determined
        if determined and not self.task.terms.disclose_values:
            raise self._build_refusal(
                f"for many rows, the score would reveal the value of {', '.join(determined)}"
            )

    def _build_refusal(self, reason: str) -> StepError:
        remedy = f"chinwag task accept {quote(self.card.name)} --disclose-values"
        return StepError("no-predictions", f"Predictions are withheld: {reason}.", remedy)

    def _find_determined_columns(self, batch: int) -> list[str]:
        if batch not in self._determined_columns:
            model = self.files.read(f"weights-{batch}", PartialModel)
            rows = self._read_training_rows(batch)
            levels = privacy_checks.quantize_scores(rows @ model.weights, model.grid)
            columns = [feature.column for feature in self.read_encoding().features]
            self._determined_columns[batch] = privacy_checks.find_determined_columns(
                rows, columns, levels
            )
        return self._determined_columns[batch]

    def _score(self, batch: int, identifiers: list[str], *, appends_days: bool) -> bytes:
        """Return this party's quantized contribution to the predictions for the identified rows, as
        far as its owner's consent allows.

        A row that was scored before gets the stored answer, which reveals nothing new and does not
        count toward the daily quota. An outdated answer is renewed like a first one. If that is
        not allowed, it is repeated, and `appends_days` adds its date to the reply (SPEC 15.6).
        """
        self._check_prediction_grant()
        self._check_determined_columns(batch)
        model = self.files.read(f"weights-{batch}", PartialModel)
        answers = self.files.read("answers", Answers) if "answers" in self.files else {}
        keys = {identifier: f"{batch}:{identifier}" for identifier in self._table.identifiers}
        stored = {identifier: answers[key] for identifier, key in keys.items() if key in answers}
        outdated = self._find_outdated(model, stored, identifiers)
        due = [identifier for identifier in identifiers if identifier not in stored]
        if self.task.renews_scores:
            # The oldest come first, so that the same rows do not take the quota every day.
            due += sorted(outdated, key=lambda identifier: stored[identifier].day)
        allowance = self._count_allowance(batch, due, stored, answers)
        if due and allowance > 0:
            fresh = self._compute_answers(model, due, stored, allowance)
            answers |= {keys[identifier]: answer for identifier, answer in fresh.items()}
            self.files.write("answers", answers)
            outdated = {key: answer for key, answer in outdated.items() if key not in fresh}
        self.report["answered_rows"] = len(answers)
        columns = self._table.select(identifiers)
        notes = self.review_new_rows(columns)
        # Only this owner is told, because a mark on the score would disclose the rows' cells.
        if n_empty := int(mark_rows_without_inputs(self.read_encoding().features, columns).sum()):
            notes.append(f"All inputs are missing and were imputed in {plural(n_empty, 'row')}.")
        if notes:
            notes.insert(0, "The last prediction met unusable values in this device's table.")
        if outdated:
            notes.append(self._advise_renewal(len(outdated)))
        self.report["note"] = " ".join(notes) or None
        withheld = Answer(0, bytes([WITHHELD_LEVEL]) * self.card.outputs)
        payload = b"".join(answers.get(keys[key], withheld).levels for key in identifiers)
        if appends_days:
            days = [outdated[key].day if key in outdated else CURRENT_DAY for key in identifiers]
            payload += np.array(days, "<u2").tobytes()
        return _encode_scores(model, payload)

    def _compute_levels(self, model: PartialModel, identifiers: list[str]) -> dict[str, bytes]:
        """Return the quantized score of each identified row of the current table."""
        columns = self._table.select(identifiers)
        encoding = self.read_encoding()
        rows = extrapolate_features(encoding.features, encoding.spans, columns, len(identifiers))
        levels = privacy_checks.quantize_scores(rows @ model.weights, model.grid)
        # The lead gives no prediction for the last level, and cannot tell this from a high score.
        # The whole table is judged, so that a row's score does not depend on the request.
        is_distant = self.mark_distant_rows(self._table.columns)
        levels[is_distant[self._table.locate(identifiers)]] = privacy_checks.SCORE_LEVELS - 1
        return {key: row.tobytes() for key, row in zip(identifiers, levels, strict=True)}

    def _find_outdated(
        self, model: PartialModel, stored: Mapping[str, Answer], identifiers: list[str]
    ) -> dict[str, Answer]:
        """Return the stored answers for `identifiers` that predate the table, provided that it has
        changed the score of any answered row.

        Marking only the changed rows would tell the lead which they are, outside the quota.
        """
        _, version = self._table_version
        earlier = [key for key, answer in stored.items() if answer.table_version != version]
        current = self._compute_levels(model, earlier)
        if all(stored[key].levels == levels for key, levels in current.items()):
            return {}
        return {key: stored[key] for key in identifiers if key in current}

    def _compute_answers(
        self, model: PartialModel, due: list[str], stored: Mapping[str, Answer], allowance: int
    ) -> dict[str, Answer]:
        """Score the rows `due` in order, until `allowance` of them have got a new score."""
        _, version = self._table_version
        answers = {}
        for identifier, levels in self._compute_levels(model, due).items():
            if allowance == 0:
                break
            previous = stored.get(identifier)
            if previous is not None and previous.levels == levels:
                answers[identifier] = replace(previous, table_version=version)
            else:
                earlier_days = () if previous is None else previous.days
                answers[identifier] = Answer(int(self.now // DAY_S), levels, version, earlier_days)
                allowance -= 1
        return answers

    def _count_allowance(
        self, batch: int, due: list[str], stored: Mapping[str, Answer], answers: Answers
    ) -> int:
        """Return the number of new scores that the owner's quota or approval allows.

        An approval covers exactly the rows `due`. An unapproved request is reported to the owner
        for a decision, and raises StepError unless every row has a stored answer.
        """
        if self.task.terms.predictions != "ask":
            today = self.now // DAY_S
            used = sum(day >= today for answer in answers.values() for day in answer.days)
            return int(self.task.terms.predictions.removesuffix("/day")) - used
        # The digest names the answers that are replaced, so an approval renews them only once.
        named = [f"{key}\0{stored[key].table_version}" if key in stored else key for key in due]
        digest = f"{batch}:{psi.hash_intersection(named).hex()}"
        if not due or digest == self.task.approved_request:
            return len(due)
        examples = sorted(due)[:5]
        if self.card.join.kind == "time":
            examples = [
                f"{datetime.fromtimestamp(int(start), UTC):%Y-%m-%d %H:%M} UTC"
                for start in examples
            ]
        self.report["request"] = {"digest": digest, "rows": len(due), "examples": examples}
        if any(identifier not in stored for identifier in due):
            raise StepError("needs-approval")
        return 0

    def _advise_renewal(self, count: int) -> str:
        """Tell the owner how the lead can get current scores in place of `count` outdated ones."""
        name = quote(self.card.name)
        if not self.task.renews_scores:
            remedy = f"accept that changed rows are scored again: chinwag task accept {name}"
        elif self.task.terms.predictions == "ask":
            remedy = f"approve the request: chinwag task answer {name}"
        else:
            remedy = f"wait until midnight UTC, or raise the quota: chinwag task accept {name} --predictions N/day"
        return f"The last prediction repeated {plural(count, 'score')} from before this table changed. To allow a renewal, {remedy}"


def _encode_scores(model: PartialModel, levels: bytes) -> bytes:
    return bytes(model.grid.astype("<f8").tobytes()) + levels
