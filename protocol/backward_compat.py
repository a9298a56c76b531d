"""The signed envelopes (task definitions, peer records and revocations) for which a neighbour is to
blame (SPEC 2.5.5).

Every peer forwards envelopes that it cannot fully check. A neighbour is therefore not penalized for
one that violates only rules beyond the schema that all peers must know.

That schema is frozen, so any field or value added to a structure automatically
counts as an extension.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from .cards.tasks import TASK, Column, Settings, Target, Task, Thresholds
from .forward_compat import DecodedFields, SchemaVersion, decode_known
from .membership.peer_records import RECORD, PeerRecord, drop_unknown_schemes
from .membership.revocations import REVOCATION, RevocationBody
from .signed_envelopes import open_card
from .wire import Structure, WireError, build

LATER_CARDS: Final = "later-cards"
"""HELLO capability of peers that accept envelopes with unknown fields, enumeration values and
address schemes. Every peer must have it.
"""

BODIES: Final[Mapping[str, type[Structure]]] = {
    RECORD: PeerRecord,
    REVOCATION: RevocationBody,
    TASK: Task,
}
"""The body structure for each kind of signed envelope."""

BASE_MODELS: Final = (
    "lda", "ridge", "gaussian-nb", "logistic", "min-max-scaling", "imputation", "categories",
    "k-means", "ridge-classifier", "qda", "multinomial-nb", "bernoulli-nb", "rff-ridge",
    "rff-ridge-classifier", "pca", "truncated-svd", "standard-scaling", "linear-sgd", "poisson",
    "svm", "mlp-classifier", "mlp-regressor",
)  # fmt: skip

BASE_SCHEMA: Final = SchemaVersion(
    {PeerRecord: 5, RevocationBody: 4, Task: 17, Column: 6, Target: 2, Settings: 6, Thresholds: 2},
    {
        "Task.model": BASE_MODELS,
        "Task.needs": (),
        "Task.protocol": ("gossip",),
        "Task.encoding": ("int8", "f32"),
        "Task.privacy": ("open",),
        "Settings.strategy": ("mean", "median", "most-frequent"),
        "Settings.solver": ("sgd", "adam"),
    },
)
"""The schema that every peer supports."""


def is_offence(kind: str, card: bytes) -> bool:
    """Return True if a peer should be penalized for sending this invalid signed task, peer record
    or revocation.

    Return False if it breaks only a rule that an honest peer need not know.
    """
    try:
        _, body = open_card(kind, card)
        if _decode_body(kind, body, BASE_SCHEMA).unknown:
            return False
    except WireError:
        return True
    try:
        _decode_body(kind, body)
    except WireError:
        return False
    return True


def _decode_body(kind: str, body: bytes, form: SchemaVersion | None = None) -> DecodedFields:
    """Decode the body of a signed task, peer record or revocation under the schema version `form`.

    Raises WireError if that version would reject it.
    """
    known = decode_known(BODIES[kind], body, form)
    drop_unknown_schemes(known.fields)
    if not known.unknown:
        build(BODIES[kind], known.fields)
    return known
