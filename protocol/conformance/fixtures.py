"""Fixtures for the conformance tests: a network, simulated peers, default task and training rows.

`Kit.files` produces everything a tested peer needs: its key and certificates (PEM), the task card,
its rows (CSV) and the expected statistics (JSON). The test harness needs only the tested peer's
address.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final, TypedDict

import numpy as np
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from protocol.backward_compat import LATER_CARDS
from protocol.cards.tasks import Column, Settings, Target, Task, Thresholds
from protocol.membership.identity import (
    Identity,
    found_network,
    issue_authority,
    issue_leaf,
    key_from_seed,
)
from protocol.membership.peer_records import PeerRecord, sign_record
from protocol.messages import Hello
from protocol.signed_envelopes import card_id, sign_card
from protocol.tensors import Arrays, Manifest, TensorSpec

ROWS: Final = ((1.0, -2.0, 3.0), (0.5, 4.0, -1.0), (-1.5, 0.25, 2.0), (2.0, 1.0, 0.0))
"""The target's training rows (features a and b, label y). Their sums are exact in binary64 in any
order.
"""

STATISTICS: Final = Manifest(
    (
        TensorSpec("rows", ()),
        TensorSpec("starter", ()),
        TensorSpec("sums", (3,)),
        TensorSpec("second", (6,)),
    )
)
"""Statistics manifest for a `ridge` task with two non-nullable columns (SPEC 7.3.2)."""

POOL_SIZE: Final = 16
"""Number of reusable members. Rotating through them lets the target notice a disconnect before the
same member returns.
"""

MAX_USES: Final = 4
"""Maximum uses of a pooled member. The reference daemon blocks a peer after eight protocol errors
in a short time.
"""

TASK_NAME: Final = "conformance"


class TaskChanges(TypedDict, total=False):
    """The keyword arguments with which `Kit.make_task` varies the default task."""

    model: str
    columns: tuple[Column, ...]
    target: Target
    settings: Settings
    privacy: str
    thresholds: Thresholds
    needs: tuple[str, ...]
    updates: str
    is_evaluated: bool
    is_extensible: bool
    wait_for_absent: int


@dataclass(frozen=True, slots=True)
class PartSpec:
    """A description of one set of arrays that peers average, such as a task's statistics or
    weights: task id, name, layout and encoding.
    """

    task: bytes
    part: str
    manifest: Manifest
    encoding: str = "f64"

    @property
    def schema(self) -> bytes:
        return self.manifest.digest(self.task, self.part)


@dataclass(slots=True)
class Kit:
    """The simulated network (keys, certificates, peers and default task) of a conformance run.

    Certificates are issued at `now`, and all keys derive from `seed`.
    """

    now: float
    seed: bytes
    n_peers: int = 0
    counter: int = 0
    epochs: int = 0
    pool: list[Identity] = field(default_factory=list)
    uses: dict[bytes, int] = field(default_factory=dict)
    invites: Callable[[bool], str | None] = lambda may_invite: None
    """Callback that returns a new invite link from the target, optionally with the right to invite,
    or None if unavailable.
    """
    owner: Callable[..., str | None] = lambda *words: "no owner command is configured: see --owner"
    """Callback that runs an owner action (docs/development/conformance.md) and returns an error
    message or None.
    """
    move: Callable[[str, int], None] | None = None
    """Callback that restarts the target at another host and port, if the kit has started it."""
    founder: Identity = field(init=False)
    target: Identity = field(init=False)
    task: Task = field(init=False)
    task_card: bytes = field(init=False)

    def __post_init__(self) -> None:
        self.founder = found_network(
            self._seed("root"), self._seed("authority"), self._seed("founder"), self.now
        )
        self.target = replace(self.inviter("target"), root_key=self.founder.root_key)
        self.task = Task(
            name=TASK_NAME,
            about="What a conformance target is held to.",
            columns=(Column("a", False), Column("b", False)),
            target=Target("y", ()),
            model="ridge",
            alpha=0.5,
            protocol="gossip",
            encoding="int8",
            privacy="open",
            thresholds=Thresholds(1, 1),
            network=self.founder.network,
            author=self.founder.peer,
            created=int(self.now) - 3600,
        )
        self.task_card = sign_card("task", self.task.encode(), self.founder.key)

    @property
    def task_id(self) -> bytes:
        return card_id(self.task_card)

    @property
    def default_part(self) -> PartSpec:
        """A description of the default test task's sufficient statistics: the task id and the
        arrays' names, shapes and encoding.
        """
        return PartSpec(self.task_id, "statistics", STATISTICS)

    def make_task(self, **changes: Any) -> tuple[Task, bytes]:
        """Return a uniquely named variant of the default test task, together with its signed
        encoding.
        """
        self.counter += 1
        task = replace(self.task, name=f"{TASK_NAME}-{self.counter}", **changes)
        return task, sign_card("task", task.encode(), self.founder.key)

    def peer(self, name: str) -> Identity:
        """Return the member identity derived deterministically from `name`."""
        return self.issue_member(self.founder, name)

    def inviter(self, name: str) -> Identity:
        """Return the named member with an authority certificate that lets it invite others."""
        peer, key = self.peer(name), key_from_seed(self._seed(f"authority {name}"))
        assert self.founder.root_key is not None
        authority = issue_authority(
            self.founder.root_key, self.founder.root, key.public_key(), peer.peer, self.now
        )
        return replace(peer, authority_key=key, authority=authority)

    def new_member(self) -> Identity:
        """Return a new member that the tested peer has never seen."""
        return self.peer(self.fresh_name())

    def borrow_member(self) -> Identity:
        """Take a simulated member's identity from a pool for one test case. Give it back with
        `release_member`.

        Identities are reused because the tested peer tracks a limited number of peers, and
        eventually retired because it may block repeat offenders.
        """
        if len(self.pool) < POOL_SIZE:
            return self.new_member()
        return self.pool.pop(0)

    def release_member(self, member: Identity) -> None:
        self.uses[member.peer] = self.uses.get(member.peer, 0) + 1
        if self.uses[member.peer] < MAX_USES:
            self.pool.append(member)

    def fresh_name(self) -> str:
        self.n_peers += 1
        return f"number {self.n_peers}"

    def issue_member(
        self, inviter: Identity, name: str | None = None, at: float | None = None
    ) -> Identity:
        """Return a member whose certificate was issued by `inviter` at time `at`."""
        assert inviter.authority is not None
        key = key_from_seed(self._seed(f"peer {name or self.fresh_name()}"))
        leaf = issue_leaf_by(inviter, key.public_key(), self.now if at is None else at)
        return Identity(key, self.founder.root, inviter.authority, leaf)

    def hello(self, **changes: Any) -> Hello:
        """Build the default HELLO of a simulated peer, with optional field overrides."""
        empty_digest = hashlib.sha256(b"").digest()
        fields = {
            "versions": (1,),
            "agent": "conformance",
            "capabilities": (LATER_CARDS,),
            "revocations": empty_digest,
            "tasks": empty_digest,
        }
        return Hello(**{**fields, **changes})

    def record(self, peer: Identity, *, takes_part: bool = False, **changes: Any) -> bytes:
        """Return the signed record with which a simulated peer advertises its name, addresses and
        tasks.

        If `takes_part` is True, it lists the default test task, which prompts the tested peer to
        propose averaging with it.
        """
        tasks = (self.task_id,) if takes_part else ()
        return sign_record(self.make_record(**{"tasks": tasks, **changes}), peer.key)

    def make_record(self, **changes: Any) -> PeerRecord:
        fields = {
            "sequence": 1,
            "name": "kit",
            "addresses": (),
            "tasks": (),
            "expires": int(self.now) + 86_400,
        }
        return PeerRecord(**{**fields, **changes})

    def xid(self) -> bytes:
        """Return a 16-byte exchange id that is unique within this run."""
        self.counter += 1
        return self._seed(f"xid {self.counter}")[:16]

    def epoch(self) -> int:
        """Return a new, higher sequence number for a run of gossip averaging.

        Sending it makes the tested peer restart from its local data.
        """
        self.epochs += 1
        return 1000 + 10 * self.epochs

    def schema(self) -> bytes:
        return self.default_part.schema

    @staticmethod
    def statistics(rows: Sequence[Sequence[float]] = ROWS, starter: float = 0.0) -> Arrays:
        """Compute the sufficient statistics of rows that list the features followed by the label
        (SPEC 7.3.3).
        """
        z = np.array(rows)
        square = z.T @ z
        return {
            "rows": np.array(float(len(z))),
            "starter": np.array(starter),
            "sums": z.sum(0),
            "second": square[np.triu_indices(z.shape[1])],
        }

    def files(self) -> dict[str, bytes]:
        """Return the files that set up the tested peer (keys, certificates, task, training rows and
        expected statistics), keyed by file name.
        """
        target = self.target
        assert target.authority is not None
        assert target.authority_key is not None
        assert target.root_key is not None
        pem = [_certificate(der) for der in (target.leaf, target.inviter, target.root)]
        rows = "a,b,y\n" + "".join(",".join(repr(v) for v in row) + "\n" for row in ROWS)
        expected = {
            "peer": target.peer.hex(),
            "task": self.task_id.hex(),
            "schema": self.schema().hex(),
            "statistics": {
                name: np.asarray(value).tolist() for name, value in self.statistics().items()
            },
        }
        return {
            "key.pem": _key(target.key),
            "chain.pem": pem[0] + pem[1],
            "root.pem": pem[2],
            "authority.pem": _certificate(target.authority),
            "authority-key.pem": _key(target.authority_key),
            "root-key.pem": _key(target.root_key),
            "task.card": self.task_card,
            "rows.csv": rows.encode(),
            "expected.json": json.dumps(expected, indent=2).encode() + b"\n",
        }

    def _seed(self, what: str) -> bytes:
        return hashlib.sha256(b"conformance " + self.seed + what.encode()).digest()


def issue_leaf_by(inviter: Identity, key: Ed25519PublicKey, at: float) -> bytes:
    assert inviter.authority_key is not None
    assert inviter.authority is not None
    return issue_leaf(inviter.authority_key, inviter.authority, key, at)


def _certificate(der: bytes) -> bytes:
    return x509.load_der_x509_certificate(der).public_bytes(Encoding.PEM)


def _key(key: Ed25519PrivateKey) -> bytes:
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
