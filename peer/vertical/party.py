"""The steps common to all parties in vertical learning: encoding, privacy-checking, storing and
encrypting a batch of matched rows.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from pathlib import Path
from typing import Any

import numpy as np
from msgspec import Struct, structs
from numpy.typing import NDArray

from protocol.vertical import MAX_EVALUATION_ROWS

from ..core.vertical.stored_state import TableSettings, VerticalTask
from ..learning.stats.sufficient_statistics import Floats
from ..text.cell_text import category_key
from . import privacy_checks
from .bfv import Integers, KeyHolder, compute_scale
from .features import (
    Columns,
    Feature,
    Indicator,
    Ramp,
    clip_gross_errors,
    encode_features,
    propose_features,
)
from .identifiers import split_holdout
from .protocol_generators import StepError, require_state
from .storage import IdentifierLedger, RecordFolder
from .table_loader import KeyedTable, list_confirmed_columns, load_table
from .unusable_values import (
    ColumnSummary,
    describe_unusable_values,
    find_spans,
    mark_distant_rows,
    restore_extremes,
    summarize_column,
)


class Encoding(Struct, frozen=True):
    """A party's feature definitions, chosen on the first batch of rows and reused for later
    batches.

    If the party holds the target, the target columns come first. `dropped` names the features that
    privacy checks removed, and `clipped` the columns whose gross errors they leave out.
    """

    features: list[Feature]
    dropped: list[str]
    clipped: list[str] = []
    summaries: dict[str, ColumnSummary] = {}

    @property
    def spans(self) -> dict[str, Ramp]:
        """The training range of each numeric column."""
        return find_spans(self.features, self.summaries)


class Snapshot(Struct, frozen=True):
    """A party's stored copy of one batch of matched rows.

    `train` holds fixed-point features, and `holdout` holds the unrounded features of the evaluation
    rows.
    """

    identifiers: list[str]
    train: Any
    holdout: Any
    replaced_rows: int


class Party:
    """Base class for a participant in vertical federated learning, which encodes, stores and
    encrypts its columns of the shared rows.

    The worker process updates the task settings (`task`), party names (`names`) and time (`now`)
    before every job.
    """

    def __init__(self, root: Path, task: VerticalTask) -> None:
        self.task, self.card, self._root = task, task.card, root
        self.names: Sequence[str] = ()
        self.now = 0.0
        self.locate: Callable[[TableSettings], TableSettings] = lambda table: table
        """Adds the options that a table's dataset keeps to its source, for one read."""
        self.files = RecordFolder(root / task.id.hex())
        self.report: dict[str, Any] = {}
        """Findings for the owner that the core has not received yet."""
        self._holder: KeyHolder | None = None

    @property
    def ledger(self) -> IdentifierLedger:
        return IdentifierLedger(self._root, self.task)

    def read_encoding(self) -> Encoding:
        encoding = self.files.read("encoding", Encoding)
        summaries = restore_extremes(encoding.features, encoding.dropped, encoding.summaries)
        return structs.replace(encoding, summaries=summaries)

    def read_table(self) -> KeyedTable:
        """Load this party's table. Raises DataError."""
        return load_table(self.locate(self.task.table), self.card.join)

    def mark_distant_rows(self, columns: Columns, kept: Collection[str] = ()) -> NDArray[np.bool_]:
        """Return a mask of the rows with a value far from the training rows, apart from the columns
        `kept` and those whose outliers the owner has confirmed.
        """
        table = self.task.table
        exempt = {table.target, *kept, *list_confirmed_columns(self._root.parent, table)}
        spans = [span for name, span in self.read_encoding().spans.items() if name not in exempt]
        return mark_distant_rows(spans, columns)

    def review_new_rows(self, columns: Columns) -> list[str]:
        """Return notes for this party's owner on the values that the model cannot use."""
        encoding = self.read_encoding()
        inputs = [each for each in encoding.features if each.column != self.task.table.target]
        return describe_unusable_values(inputs, encoding.summaries, columns)

    def read_snapshot(self, batch: int) -> Snapshot:
        return self.files.read(f"snapshot-{batch}", Snapshot)

    def freeze_batch(
        self, batch: int, table: KeyedTable, identifiers: Collection[str], other_width: int
    ) -> Snapshot:
        """Encode the rows that all parties have in common, apply the privacy checks, and store and
        return the resulting snapshot.

        The snapshot can be replaced until it is first used in a Gram matrix.
        """
        self.ledger.check(identifiers)
        train, holdout = split_holdout(identifiers, self.card.join)
        privacy_checks.check_row_count(len(train), other_width)
        minimum = privacy_checks.compute_min_support(other_width)
        encode = self._encode_later_batch if batch else self._encode_first_batch
        features, matrix, replaced = encode(table.select(train), len(train), minimum)
        privacy_checks.check_row_count(len(train), other_width + len(features))
        tested = holdout[-MAX_EVALUATION_ROWS:]
        quantized = np.rint(matrix * compute_scale(len(train))).astype(np.int32)
        test_columns = table.select(tested)
        test_matrix = encode_features(features, test_columns, len(tested))
        if self.task.table.target is not None and isinstance(features[0], Ramp):
            test_matrix[:, 0] = features[0].scale(test_columns)  # Clipping would improve the score.
        snapshot = Snapshot(train + holdout, quantized, test_matrix, replaced)
        self.files.write(f"snapshot-{batch}", snapshot)
        return snapshot

    def _encode_first_batch(
        self, columns: Columns, rows: int, minimum: int
    ) -> tuple[list[Feature], Floats, int]:
        """Choose and store this party's feature encoding from its first batch of training rows.

        Return the features, the encoded matrix and the number of outlying rows that were replaced
        for privacy. Dropping rare features alternates with replacing rows, because a replacement
        can make further features rare.
        """
        clipped = clip_gross_errors(
            columns, list_confirmed_columns(self._root.parent, self.task.table)
        )
        columns = {**columns, **clipped}
        targets = self._fit_targets(columns)
        proposed = propose_features(columns, self.task.table.columns, self.card.splines)
        features = proposed
        kept = privacy_checks.find_supported(encode_features(proposed, columns, rows), minimum)
        while True:
            features = [features[index] for index in kept]
            if not targets and not features:
                message = f"No column varies in at least {minimum} of the shared rows, so any of them could expose single rows."
                raise StepError("rare-features", message, "add rows, or use other columns")
            matrix = encode_features(targets + features, columns, rows)
            replaced = privacy_checks.replace_isolated_rows(matrix)
            if not replaced or len(
                kept := privacy_checks.find_supported(matrix[:, len(targets) :], minimum)
            ) == len(features):
                break
        omitted = [feature.label for feature in proposed if feature not in features]
        summaries = {name: summarize_column(columns[name]) for name in self.task.table.columns}
        self.files.write(
            "encoding", Encoding(targets + features, omitted, list(clipped), summaries)
        )
        return targets + features, matrix, replaced

    def _encode_later_batch(
        self, columns: Columns, rows: int, minimum: int
    ) -> tuple[list[Feature], Floats, int]:
        features = self.read_encoding().features
        first = self.card.target_width if self.task.is_lead else 0
        matrix = encode_features(features, columns, rows)
        replaced = privacy_checks.replace_isolated_rows(matrix)
        kept = privacy_checks.find_supported(matrix[:, first:], minimum)
        rare = [
            feature.label
            for index, feature in enumerate(features[first:])
            if index not in kept and np.ptp(matrix[:, first + index])
        ]
        if rare:
            message = f"These features single out fewer than {minimum} of the new rows: {', '.join(rare)}."
            raise StepError(
                "rare-features", message, "extend the task when there are more new rows"
            )
        return features, matrix, replaced

    def _fit_targets(self, columns: Columns) -> list[Feature]:
        table = self.task.table
        if table.target is None:
            return []
        if table.classes:
            return [Indicator(table.target, category_key(label)) for label in table.classes]
        if not (targets := propose_features(columns, [table.target], splines=False)):
            raise StepError(
                "failed",
                f"The target {table.target} has the same value in all shared rows.",
                "choose another --target",
            )
        return targets

    def release_matrix(self, batch: int) -> Integers:
        """Return the fixed-point training matrix of a batch of rows, and durably mark those rows as
        used.

        Later batches cannot include them, which prevents differencing attacks.
        """
        snapshot = self.read_snapshot(batch)
        self.ledger.admit(batch, snapshot.identifiers)
        return np.asarray(snapshot.train, np.int64)

    def run_shared_step(self, step: str, batch: int, number: int, payload: bytes) -> bytes:
        """Run the named step of the encrypted Gram matrix computation on this party's columns, and
        return the result as bytes.

        "key" generates a key pair and returns the public key, "encrypt" encrypts a block of local
        rows, "decrypt" decrypts a masked matrix product, and "summary" returns the sums and the
        Gram matrix of the local columns.
        """
        match step:
            case "key":
                self._holder = KeyHolder(self.release_matrix(batch))
                return self._holder.export_public_key()
            case "encrypt":
                return require_state(self._holder).encrypt_block(number)
            case "decrypt":
                return require_state(self._holder).decrypt_share(payload).astype("<i8").tobytes()
        assert step == "summary"
        self._holder = None
        # The sums stay below 2^50, so floats are exact, and much faster.
        matrix = self.release_matrix(batch).astype(np.float64)
        return np.vstack([matrix.sum(axis=0), matrix.T @ matrix]).astype("<i8").tobytes()

    def read_holdout(self, batch: int) -> Floats:
        """Return this party's feature matrix for the held-out rows of batches 0 to `batch`, limited
        to the last MAX_EVALUATION_ROWS rows.
        """
        return np.vstack([self.read_snapshot(number).holdout for number in range(batch + 1)])[
            -MAX_EVALUATION_ROWS:
        ]

    def report_batches(self, count: int) -> None:
        """Add the row counts of the first `count` training batches, and the features dropped for
        privacy, to the task's status report.
        """
        sizes = [
            (len(batch.identifiers), len(batch.train), batch.replaced_rows)
            for batch in map(self.read_snapshot, range(count))
        ]
        matched, train, replaced = np.sum(sizes, axis=0).tolist()
        self.report |= {
            "batches": count,
            "matched_rows": matched,
            "train_rows": train,
            "replaced_rows": replaced,
        }
        encoding = self.read_encoding()
        self.report |= {"dropped": encoding.dropped, "clipped": encoding.clipped}
