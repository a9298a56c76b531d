"""One kind of task for each code path that produces a built-in model."""

from dataclasses import replace
from typing import NamedTuple

from peer.drafting.builder import build_task
from peer.drafting.network_view import Member, NetworkView
from peer.drafting.options import Clusters, TaskOptions
from peer.drafting.task_request import NewColumn, NewTarget, NewTask
from peer.learning.local_statistics import uses_stored_statistics
from protocol.cards.task_drafts import replace_task
from protocol.model_registry import KINDS as MODELS

N_GROUPS = 6
"""The groups of rows. Each has its own class, its own value of the target and its own feature."""

CLASSES = tuple(f"c{group}" for group in range(N_GROUPS))
COLUMNS = tuple(f"x{group}" for group in range(N_GROUPS))
RANGES = dict.fromkeys(COLUMNS, (-2.0, 8.0))


class Kind(NamedTuple):
    """A model with its author's options. `is_wide` stands for a table too wide to be stored, and
    `is_large` for a network too large for one secure sum.
    """

    model: str
    options: TaskOptions
    is_wide: bool = False
    is_large: bool = False


def make_kind(model, privacy, *, is_wide=False, is_large=False, **options):
    return Kind(model, TaskOptions(model=model, privacy=privacy, **options), is_wide, is_large)


SECOND_TARGET = (NewTarget("z", CLASSES),)
TUNED = {"auto_tune": True}
CENTRES = {"size": 12}

KINDS = {
    "stored": make_kind("lda", "open", is_evaluated=True),
    "wide": make_kind("ridge", "open", is_wide=True),
    "k-means": make_kind("k-means", "open", settings=CENTRES),
    "targets": make_kind("lda", "open", extra_targets=SECOND_TARGET),
    "trained-targets": make_kind("logistic", "open", extra_targets=SECOND_TARGET),
    "weights": make_kind("logistic", "open", is_evaluated=True),
    "wide-weights": make_kind("linear-sgd", "open", is_wide=True),
    "network": make_kind("mlp-classifier", "open", settings=TUNED, is_evaluated=True),
    # A robust regression discounts a device whose values differ this much, as it would an attacker.
    "robust": make_kind("logistic", "open", is_robust=True),
    "secure": make_kind("lda", "sums", updates="immediate", is_evaluated=True),
    "batched": make_kind("ridge", "sums", updates="batched"),
    "secure-steps": make_kind("logistic", "sums", updates="per-site"),
    "secure-k-means": make_kind("k-means", "sums", updates="immediate", settings=CENTRES),
    "secure-targets": make_kind("lda", "sums", updates="immediate", extra_targets=SECOND_TARGET),
    "trees": make_kind("boosted-classifier", "sums", updates="immediate", settings={"size": 5}),
    "private": make_kind("lda", "sums", epsilon=8.0, ranges=RANGES),
    "private-steps": make_kind("logistic", "sums", epsilon=8.0, ranges=RANGES),
    "groups": make_kind("lda", "sums", is_large=True, updates="immediate"),
    "batched-groups": make_kind("lda", "sums", is_large=True, updates="batched"),
    "private-groups": make_kind(
        "lda", "sums", is_large=True, epsilon=8.0, ranges=RANGES, wait_for_absent=86_400
    ),
    "group-runs": make_kind("lda", "sums", is_large=True, updates="immediate", is_evaluated=True),
}

PATH_OPTIONS = {
    "privacy": ("open", "sums"),
    "is_robust": (False, True),
    "epsilon": (None, 8.0),
    "clusters": (Clusters(), Clusters(2)),
    "extra_targets": ((), SECOND_TARGET),
}
"""The options that choose a code path, with their values."""

OTHER_OPTIONS = (
    "waits_for_offline model alpha settings is_evaluated is_validated encoding has_gaps propose ranges "
    "classes categories updates colluders about min_rows max_rows min_peers expected "
    "wait_for_absent min_version ends optional_columns has_sample_weights is_split_by_time "
    "is_reshaped is_personalized balances_predictions"
)
"""All other options. A new one must be added here or above."""


def draft(kind, peers, now, **changes):
    """Return the card that the first of `peers` would create for a kind of task."""
    # A member that the author has never met counts as up to date.
    members = tuple(
        Member(peer.hex(), f"m{k}", is_online=False) for k, peer in enumerate(peers[1:])
    )
    view = NetworkView(peers[0].hex(), "a", members)
    does = MODELS[kind.model].does
    targets = {"classifies": NewTarget("y", CLASSES), "estimates": NewTarget("y", ())}
    columns = tuple(NewColumn(name, False) for name in COLUMNS)
    schema = NewTask("pumps", columns, kind.model, targets.get(does, NewTarget("", ())))
    if kind.options.epsilon and does == "classifies":
        changes["classes"] = CLASSES
    task = build_task(schema, replace(kind.options, **changes), network=view, now=now).task
    return replace_task(task, stores_statistics=None) if kind.is_wide else task


def name_path(task):
    """Return what decides the parts and the rules with which the core produces a task's model."""
    if task.has_private_sums:
        # Every model with several sums runs in the trainer, and the core treats them alike.
        is_one_sum = MODELS[task.model].is_one_sum and not task.has_submodels
        return ("secure", "one sum" if is_one_sum else "steps", task.epsilon is not None)
    if task.is_stepwise:
        return ("open", "iterative")
    if task.protocol == "robust":
        return ("open", "robust")
    return ("open", "weights" in task.parts, uses_stored_statistics(task))
