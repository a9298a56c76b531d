"""The disclosures of a task with a built-in model, derived from its card (see `disclosures.py`).

Each function looks at the card alone and returns the disclosures of one feature, so no feature can
alter what another one says.
"""

from __future__ import annotations

from typing import Final

from protocol.cards.forecasts import DAY_S, may_select_several
from protocol.cards.site_validation import MIN_CLASS_ROWS
from protocol.cards.task_record import list_source_columns
from protocol.cards.task_revisions import accepts_proposals
from protocol.cards.tasks import Task
from protocol.cards.tree_settings import resolve_tree_settings
from protocol.model_registry import KINDS
from protocol.secagg.cohort import min_group_size

from ..expressions.definition_text import list_definition_lines
from ..learning.embeddings import NOUNS, find_embedding
from ..learning.local_statistics import layout
from ..learning.models import kind_of
from ..learning.trees.privacy_limits import describe_bins
from ..privacy.accounting import DELTA
from .disclosures import (
    VECTOR_WARNING,
    WHOLE_ROW_WARNING,
    Disclosure,
    DisclosureRecord,
    Kind,
    describe_update_policies,
    list_policy_disclosures,
    spell_number,
)

_ROW_VALUE_WARNINGS: Final = {
    "min-max-scaling": "Everyone in the task sees each column's smallest and largest value.",
    "categories": "Everyone in the task sees every text value in these columns.",
}

_RANDOM_FEATURES: Final = (
    "The totals often reveal whole rows.",
    "From one total, a member can recover most rows of a small table, and some of a larger one",
)

_ROW_RECOVERIES: Final = {
    # model: (warning, detail)
    "rff-ridge": _RANDOM_FEATURES,
    "rff-ridge-classifier": _RANDOM_FEATURES,
    "qda": (
        "The totals reveal tiny classes' rows.",
        "From one total, a member can recover the rows of any class that has only one or two",
    ),
}
"""The models whose sums give away whole rows, as `benchmarks/row_recovery.py` shows."""

_OPEN_TASKS_OF_OTHERS: Final = Disclosure(
    Kind.SUMS,
    "An owner who also uses the same rows in an open task reveals that device's sums. If the other contributors do, members can "
    "subtract them from a total and get this device's. Only an open revision of this task waits for your agreement.",
    warning="Others' open tasks can expose your totals.",
)

_OTHER_SECURE_TASKS: Final = (
    "If these rows are also in a secure task, members can subtract this device's sums from its totals, which can expose "
    "the other owners in that task."
)


def derive_task_record(task: Task) -> DisclosureRecord:
    """Return the record of everything that a device discloses by taking part in a task."""
    disclosures = [
        *_list_statistics(task),
        *_list_training(task),
        *_list_definitions(task),
        *_list_scores(task),
        *_list_subsets(task),
        *_list_groups(task),
        *_list_own_sums(task),
        *_list_names(task),
    ]
    columns, targets = list_source_columns(task)
    return DisclosureRecord(
        tuple(disclosures),
        tuple(_list_caveats(task)),
        task.epsilon,
        tuple(columns),
        tuple(targets),
        tuple(_list_update_caveats(task)),
    )


def count_values(task: Task, part: str) -> int:
    """Return the number of values that a device sends for one part of a task, such as
    "statistics".
    """
    return layout(task, part).size("f64") // 8


def has_pairwise_products(task: Task) -> bool:
    """Return True if the statistics hold products of columns. For two one-hot columns, the sum of
    their products is a count.
    """
    return any(tensor.name == "second" for tensor in layout(task, "statistics").tensors)


def _list_statistics(task: Task) -> list[Disclosure]:
    if task.epsilon is not None:
        detail = "Sums over its rows, with random noise added and masked, so that others see only noisy totals."
        return [Disclosure(Kind.NOISY_SUMS, detail, "sums")]
    if KINDS[task.model].is_boosted:
        return [_describe_histograms(task)]

    detail = f"{count_values(task, 'statistics'):,} sums over its rows"
    if task.has_submodels:
        detail = "Sums over its rows for each of the task's models"
    if task.forecast is not None:
        pattern = " and how they differ by weekday" if task.forecast.step == DAY_S else ""
        detail += (
            f": products of scaled changes between its readings, and their number. They show how regular the readings are{pattern}, "
            "but contain no times or levels. If the date and the time of day are in separate columns, both are read. Forecasts and "
            "unusual readings stay on this device unless you publish them"
        )
        if may_select_several(task.columns[1].name):
            detail += (
                ". The sums cover every series that the selection matches, now or later. Each step of each series counts as a row, so "
                "an update may cover a single step of many sensors, or many steps of a single sensor"
            )
    if any(column.texts is not None for column in task.columns):
        which = "each pair" if has_pairwise_products(task) else "each"
        detail += f"; among them how many of its rows have {which} of the task's categories"
    warning = ""
    embedding = find_embedding(task)
    if embedding is not None:
        noun = NOUNS[embedding.medium]
        detail += (
            f". A row is the vector that {embedding.encoder} computes from one {noun}, and the {noun} itself stays on this device. "
            "The total of a class with few examples is close to their vectors, from which they can be recognized or roughly reconstructed. "
            "The total of a class that only one device has is that device's own sum. "
            f"While the task has fewer than {len(task.columns)} examples, a member can test whether a {noun} that it has was used"
        )
        warning = VECTOR_WARNING
    elif task.model in _ROW_RECOVERIES:
        warning, recovery = _ROW_RECOVERIES[task.model]
        warning = _yield_to_formulas(task, warning)
        detail += f". {recovery}"
    disclosures = [Disclosure(Kind.SUMS, f"{detail}.", "sums", warning)]

    shown_values = kind_of(task).shows(task)
    if shown_values is not None:
        warning = _ROW_VALUE_WARNINGS.get(
            task.model, "Everyone in the task sees values of single rows."
        )
        disclosures.append(Disclosure(Kind.ROW_VALUES, shown_values, warning=warning))
    return disclosures


def _yield_to_formulas(task: Task, warning: str) -> str:
    """Leave the form's one warning to the author's formulas, which can aim at a chosen row."""
    return warning if task.definitions is None else ""


def _describe_histograms(task: Task) -> Disclosure:
    settings = resolve_tree_settings(task)
    detail = (
        f"Up to {settings.size} rounds of histograms of its rows. Their totals can reveal single rows. Many rows, and in a small table "
        "most, are at some point alone in a histogram cell. A participant who knows a person's other columns can then read that person's "
        f"{task.target.name}. The bins also locate outliers. The trees have at least {settings.min_leaf:,} rows per leaf, "
        f"{describe_bins(task)} per column and depth {settings.depth}. Larger leaves, fewer bins and less depth expose fewer rows, but "
        "only differential privacy gives a guarantee."
    )
    return Disclosure(
        Kind.HISTOGRAMS, detail, "histograms", "The totals for trees often reveal single rows."
    )


def _list_definitions(task: Task) -> list[Disclosure]:
    """Return what derived columns and a population disclose. With noise, the epsilon covers them
    like any other column.
    """
    if task.definitions is None:
        return []
    detail = f"This device computes the author's formulas: {'; '.join(list_definition_lines(task.definitions))}."
    if task.epsilon is None:
        detail += " A formula can single out one row, and the totals then reveal that row's values."
    return [
        Disclosure(
            Kind.DEFINITIONS,
            detail,
            warning="The author's formulas (see Details) can single out a row.",
        )
    ]


def _list_training(task: Task) -> list[Disclosure]:
    """Return what an iterative model sends after the first statistics. With noise, these steps are
    among the noisy sums.
    """
    kind = KINDS[task.model]
    if task.epsilon is not None:
        return []
    if kind.does == "clusters":
        detail = (
            "In every step, the number and the sums of its rows in each cluster. The centre of a cluster with one row is that row, "
            "which is likely for an outlier or with many clusters."
        )
        return [Disclosure(Kind.CENTRES, detail, warning="A cluster centre can be one row.")]
    if not kind.is_trained:
        return []
    if task.has_private_sums:
        detail = "Every training step adds gradient sums over its rows. From their totals, a member can recover whole rows of a small table."
        warning = _yield_to_formulas(task, "The totals for training can reveal whole rows.")
        return [Disclosure(Kind.GRADIENTS, detail, warning=warning)]
    detail = "Weights trained on its rows."
    if "weights" in task.parts:
        detail = f"{count_values(task, 'weights'):,} weights trained on its rows, and as many gradient sums once per epoch."
    warning = ""
    if "hidden" in kind.settings:
        detail += " A neural network's weights and gradients can reveal whole rows."
        warning = _yield_to_formulas(task, "A neural network can reveal whole rows.")
    return [Disclosure(Kind.WEIGHTS, detail, "trained weights", warning)]


def _list_scores(task: Task) -> list[Disclosure]:
    disclosures = []
    if task.is_evaluated:
        disclosures.append(
            Disclosure(
                Kind.SCORES, "Sums of how well the model does on its held-out rows.", "test scores"
            )
        )
    if task.is_validated:
        detail = (
            "For validation, the model is also trained without each site in turn. Comparing those totals gives this site's own. "
            "All members see, under this device's name, its numbers of rows and events and how well the others' model predicts its rows: "
            f"AUC, Brier score and calibration. They are withheld if a class has fewer than {MIN_CLASS_ROWS} rows here."
        )
        disclosures.append(Disclosure(Kind.SITE_SCORES, detail))
        detail = (
            "Validation uses all rows. On joining it, this device also contributes the rows that it would hold out for testing, and then "
            "has no held-out score of its own. A split that its owner has chosen (--holdout, --test, --split-by or --split-time) is kept. "
            f"Fewer than {task.thresholds.min_rows} rows that are added to shared ones wait for more, or for the owner's approval."
        )
        disclosures.append(Disclosure(Kind.SITE_SCORES, detail))
    return disclosures


def _list_subsets(task: Task) -> list[Disclosure]:
    """Return what clusters, several targets and optional columns disclose, because they sum over
    subsets of the devices.
    """
    disclosures = []
    if task.clusters:
        disclosures.append(Disclosure(Kind.SUBSET_TOTALS, _describe_clusters(task)))
    if task.extra_targets:
        warning = "Comparing targets can reveal single rows."
        disclosures.append(Disclosure(Kind.SUBSET_TOTALS, _describe_targets(task), warning=warning))
    if task.optional_columns:
        disclosures.append(Disclosure(Kind.SUBSET_TOTALS, _describe_optional_columns(task)))
    return disclosures


def _describe_subset_totals(task: Task, subset: str) -> str:
    return f"Others see how many devices share each {subset} and, if {task.quorum} or more do, their totals."


def _describe_clusters(task: Task) -> str:
    if not task.has_private_sums:
        return "The sums show this device's cluster, and how its averages and errors differ from the others'."
    detail = _describe_subset_totals(task, "cluster")
    detail += " They also see, without names, roughly how each device's averages and errors differ from the rest."
    if task.updates != "batched":
        detail += " If this device changes cluster between two updates, they can derive its sums."
    return detail


def _describe_targets(task: Task) -> str:
    names = ", ".join(target.name for target in (task.target, *(task.extra_targets or ())))
    if not task.has_private_sums:
        return f"The targets are {names}. All members see the sums of a target that only this device has."
    return (
        f"The targets are {names}. {_describe_subset_totals(task, 'target')} By comparing targets, tasks or updates, they may derive "
        "sums over the rows with or without a label, even one row."
    )


def _describe_optional_columns(task: Task) -> str:
    if not task.has_private_sums:
        return "All members see the sums of a column that only this device has."
    totals = _describe_subset_totals(task, "column")
    if task.updates == "batched":
        return f"{totals} Rows that lack a value are not protected as a group: comparing tasks or updates can reveal their sums."
    return f"{totals} If no other device has the same set of columns, they may derive some of this device's own sums."


def _list_groups(task: Task) -> list[Disclosure]:
    size = min_group_size(task.colluders)
    if task.may_have_groups:
        detail = f"A large network is divided into groups of {size} or more devices. Participants see the total of each group."
    elif task.has_group_runs:
        total = "total" if task.epsilon is None else "total, with the full noise,"
        detail = (
            f"With more than 32 devices, sums are formed in groups of {size} or more, and participants see each group's {total} at every "
            f"training step. If some devices are offline, a group's total may cover as few as {task.quorum}."
        )
    else:
        return []
    if task.thresholds.min_peers > task.quorum:
        detail += (
            f" The minimum of {task.thresholds.min_peers} devices applies to all groups together."
        )
    return [Disclosure(Kind.GROUP_TOTALS, detail)]


def _list_own_sums(task: Task) -> list[Disclosure]:
    """Return how far others can separate this device's sums from the total."""
    if task.epsilon is not None:
        return []
    if task.updates == "batched":
        return [*list_policy_disclosures(task.updates), _OPEN_TASKS_OF_OTHERS]
    if task.updates is not None:
        return list_policy_disclosures(task.updates)
    if task.has_private_sums:
        return []
    if task.stores_statistics:
        visible = "Open mode: every member can see this device's own sums, and by comparing them over time, each change to its rows."
        stored = (
            "The other participants store and forward these sums unless they are very large, so its rows stay in the model while it is "
            "switched off. Limiting the recipients stops this for the whole task."
        )
        return [Disclosure(Kind.OWN_SUMS, visible), Disclosure(Kind.STORED_SUMS, stored)]
    visible = (
        "Open mode: the first partner in an epoch sees this device's own sums; after that they are mixed with others'. "
        "If only two devices take part, the other can always work out yours."
    )
    return [Disclosure(Kind.OWN_SUMS, visible)]


def _list_names(task: Task) -> list[Disclosure]:
    disclosures = []
    if accepts_proposals(task):
        detail = (
            "Participants may add their own classes and frequent categories to the task. All members see these names and who added "
            "them. You are not asked again when that happens."
        )
        disclosures.append(Disclosure(Kind.CATEGORY_NAMES, detail))
    if task.cluster or task.cluster_names:
        detail = "All members see the cluster that you choose. Its totals cover only the devices that chose the same one."
        disclosures.append(Disclosure(Kind.CLUSTER_NAME, detail))
    return disclosures


def _list_caveats(task: Task) -> list[str]:
    if task.epsilon is not None:
        return _list_noise_caveats(task)
    if not task.has_private_sums:
        return [_OTHER_SECURE_TASKS]
    return _list_masking_caveats(task)


def _list_noise_caveats(task: Task) -> list[str]:
    return [
        f"The totals and the model are differentially private with epsilon {task.epsilon:g} and delta {DELTA:g}, which limits what "
        "they reveal about any single row. The model is trained once, and the cost is charged to this dataset's privacy budget.",
        "Not hidden: that this device takes part, approximate totals of its rows, and whatever other tasks reveal without noise. "
        f"Protection is weaker for a person with several rows, and can fail if {spell_number(task.colluders + 1)} others work together.",
    ]


def _list_masking_caveats(task: Task) -> list[str]:
    caveats = [
        "The sums are masked, so that others receive only totals of several devices.",
        "A total does not hide a rare row, such as the only row of a class or category, or the only new one in an update. One "
        "participant can read such a row without help.",
        f"If {spell_number(task.colluders + 1)} other participants share what they know, they may be able to work out this device's "
        "own sums.",
    ]
    fewest = task.thresholds.min_peers
    if task.has_submodels and fewest > task.quorum:
        caveats.append(
            f"The minimum of {fewest} devices applies to the task as a whole. The total of one target, column or cluster may cover "
            f"as few as {task.quorum}."
        )
        fewest = task.quorum
    if fewest <= 3:
        caveats.append(
            "With only three devices, a participant can subtract its own sums and get the total of the other two."
        )
    return caveats


def _list_update_caveats(task: Task) -> list[str]:
    if task.epsilon is not None or not task.has_private_sums:
        return []
    if task.updates is None:
        return [
            f"New rows are added, and a departed device's rows are removed, when {spell_number(task.quorum)} devices have new data."
        ]
    caveats = []
    if task.updates == "batched":
        quorum = None if task.has_submodels else task.quorum
        caveats.append(describe_update_policies(quorum)["batched"])
    if task.updates != "immediate":
        caveats.append(WHOLE_ROW_WARNING)
    if task.updates == "batched" and task.has_submodels:
        caveats.append("The total of a subset is left out if it would single out fewer devices.")
    if task.carries_totals:
        caveats.append(
            "While this device is off or outside its sharing hours, its last statistics stay in the model, until you leave or pause."
        )
    if task.updates == "batched":
        caveats.append(
            "If this device is absent for 30 days, the others may agree to go on without it, which exposes its earlier sums."
        )
    caveats.append(
        "A copy of the contributed rows stays on this device, so that new tasks can start from it. It is also used while the file is "
        "short or unreadable. You can delete it."
    )
    return caveats
