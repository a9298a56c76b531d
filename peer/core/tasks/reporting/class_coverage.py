"""The comparison of the classes that a shared model knows with those of this device's rows."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Literal

import msgspec
import numpy as np

from protocol.membership.identity import PeerId
from protocol.tensors import Arrays

from ....learning.stats.sufficient_statistics import estimate_peer_count, has_several_peers
from ....learning.variants.unsent_statistics import COUNT_TOLERANCE, Total, is_summed_classifier
from ....status.task_records import ClassCoverage, Served
from ...events import TaskId
from ...gossip.state.weights import WeightsPart
from ...release_rule.exposure_text import count_smallest_group
from ...release_rule.owner_approvals import PendingApproval
from ..participation import Participation
from ..serving.latest_total import find_latest_total
from ..table import TaskTable

ClassState = Literal["shared", "waiting", "learned", "withdrawn", "listed"]


class ClassSummary(msgspec.Struct, frozen=True):
    """A class, with this device's numbers of examples and of those that are not held out.

    | State | This device has examples | The shared model has examples |
    |---|---|---|
    | shared | yes | yes |
    | waiting | yes | no |
    | learned | no | yes, from other devices |
    | withdrawn | no | only those that were deleted or renamed |
    | listed | no | unknown, or perhaps only those that were deleted |
    """

    label: str
    state: ClassState
    examples: int
    training_examples: int

    @property
    def is_offered(self) -> bool:
        return self.state != "withdrawn"


def describe_classes(
    table: TaskTable, task_id: TaskId, served: Served | None, approval: PendingApproval | None
) -> ClassCoverage | None:
    """Return the classes that a device has gained and those that wait, or None if it has no joint
    classifier. `approval` is the one with which the owner could release waiting rows, if any.
    """
    if _find_joint_total(table, task_id, served) is None:
        return None
    classes = list_classes(table, task_id, served, has_partners=True)
    waiting = [each for each in classes if each.state == "waiting"]
    fewest = min((each.training_examples for each in waiting), default=None)
    if waiting and approval is not None and approval.change is not None:
        # The same approval releases the changes to all other classes.
        fewest = count_smallest_group(approval.change)
    return ClassCoverage(
        known=sum(each.state in ("shared", "learned") for each in classes),
        learned_from_others=[each.label for each in classes if each.state == "learned"],
        waiting=[each.label for each in waiting],
        can_personalize=is_summed_classifier(table.supported[task_id].task),
        can_share=approval is not None,
        fewest_waiting=fewest,
    )


def list_classes(
    table: TaskTable, task_id: TaskId, served: Served | None, *, has_partners: bool
) -> list[ClassSummary]:
    """Return the classes of a task, without those that no example is known to hold.

    Without a joint total, the device cannot tell which classes its partners have. If it does
    not know its own part of the total, a class that it once had counts as learned only when the
    `served` model has caught up with its rows and still holds that class.
    """
    participation = table.supported[task_id]
    opened = participation.rows.opened
    total = _find_joint_total(table, task_id, served)
    uncertain: set[str] = set()
    if total is not None and total.counted is None:
        uncertain = _find_uncertain_classes(participation, served)
    summaries = []
    for index, label in enumerate(participation.task.target.classes):
        n_examples = 0 if opened is None else opened.classes.get(label, 0)
        n_training = 0 if opened is None else opened.train_classes.get(label, 0)
        state: ClassState | None = "waiting" if n_examples else None
        if total is not None:
            state = _find_state(total, index, n_examples) or state
        elif has_partners or opened is None:
            state = state or "listed"
        if state == "learned" and label in uncertain:
            state = "listed"
        if state is not None:
            summaries.append(ClassSummary(label, state, n_examples, n_training))
    return summaries


def _find_uncertain_classes(participation: Participation, served: Served | None) -> set[str]:
    """Return the classes that the model may know only from this device's former rows."""
    labels = participation.own_classes.labels
    if served is None or served.own_rows != "current" or served.may_hold_removed_rows:
        return labels
    result = participation.statistics.result
    if result is None or served.is_unfinished:
        return labels
    if participation.gossip_weights is None:
        return set()
    # A run keeps its first counts when labels are corrected, whereas the statistics follow.
    counts = zip(participation.task.target.classes, result.arrays["counts"], strict=True)
    return labels - {label for label, count in counts if count > COUNT_TOLERANCE}


def _find_state(total: Total, index: int, n_examples: int) -> ClassState | None:
    """Return the state of a class, or None if the total has no row of it."""
    peers = estimate_peer_count(total.statistics) or 1.0
    n_rows = total.statistics["counts"][index] * peers
    if n_rows <= COUNT_TOLERANCE:
        return None
    if n_examples:
        return "shared"
    n_own = total.counted["counts"][index] if total.counted else 0.0
    return "withdrawn" if n_own > 0 and n_rows - n_own < 0.5 else "learned"


def _find_joint_total(table: TaskTable, task_id: TaskId, served: Served | None) -> Total | None:
    """Return the statistics of a classifier over several devices, or None. Noisy counts do not tell
    which classes have rows.
    """
    participation = table.supported.get(task_id)
    if participation is None or participation.rows.opened is None:
        return None
    task = participation.task
    if not task.is_classification or task.epsilon is not None:
        return None
    if served is not None:
        answering = table.supported[TaskId(bytes.fromhex(served.revision))]
        if answering.task.target.classes == task.target.classes:
            participation = answering
    total = find_latest_total(table, participation.task_id)
    result = participation.statistics.result
    if participation.gossip_weights is not None:
        total = _find_trained_total(participation.gossip_weights, participation.statistics.stored)
    elif participation.task.has_submodels and result is not None:
        total = _find_submodel_total(participation, result.arrays)
    elif total is None and result is not None and "counts" in result.arrays:
        total = Total(result.arrays, None)
    if total is None or not has_several_peers(estimate_peer_count(total.statistics)):
        return None
    # Another package's model may count something else under this name, such as a histogram's bins.
    has_class_counts = total.statistics["counts"].shape == (len(task.target.classes),)
    return total if has_class_counts else None


def _find_submodel_total(participation: Participation, statistics: Arrays) -> Total | None:
    """Return the class counts of the first target's model in this device's cluster, if any."""
    # Only a task with submodels pays for this import.
    from ....learning.multi_model_tasks.submodel_selection import group_submodels

    groups = group_submodels(participation.task, statistics)
    report = participation.scoring.describe_metrics(None)["submodels"]
    submodel = groups[int(report.cluster or 0) if report else 0][0]
    if submodel.parts is None or not submodel.devices:
        return None
    counts = submodel.parts["statistics"]["counts"]
    return Total({"counts": counts, "starter": np.array(1.0 / submodel.devices)}, None)


def _find_trained_total(weights: WeightsPart, stored: Mapping[PeerId, Arrays]) -> Total | None:
    """Return the scaling of the served weights, without the classes that nobody has taught them.

    It also counts the `stored` statistics of devices that have slept since the run began. A class
    that none of those statistics holds any longer was deleted, and counts as no gain from others.
    """
    model = weights.get_model_arrays()
    if model is None:
        return None
    counts = model["statistics"]["counts"]
    contributors = weights.served.contributors
    if contributors and not weights.state.run.follows_epochs:
        taught = sum(stored[peer]["counts"] for peer in stored if peer in contributors)
        untaught = sum(stored[peer]["counts"] for peer in stored if peer not in contributors)
        counts = counts * ((taught > 0.0) | (untaught <= 0.0))
    statistics = {**model["statistics"], "counts": counts}
    # A contributor may have paused, or have yet to join this revision.
    if not stored or not stored.keys() >= set(contributors):
        return Total(statistics, None)
    is_deleted = sum(each["counts"] for each in stored.values()) <= 0.0
    n_rows = counts * (estimate_peer_count(statistics) or 1.0)
    return Total(statistics, {"counts": n_rows * is_deleted})
