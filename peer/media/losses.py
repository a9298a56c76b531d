"""Warnings that vectors lack the content of their examples, each with its remedy.

The decoders report the losses that they know of. Any other shows in nearly equal vectors. Such a
vector is still used, because refusing it would stop programs that predict many inputs at once.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import numpy as np
from numpy.typing import NDArray

from ..learning.embeddings import NOUNS, Medium
from ..text.formatting import plural
from .encoder_files import MULTILINGUAL_ENCODER
from .examples import Skipped

MAX_COMPARED: Final = 1000
"""The size of the sample in which all pairs are compared."""

EQUAL_SIMILARITY: Final = 0.9995
"""The cosine above which two vectors count as equal."""

MAX_INDISTINCT_SHARE: Final = 0.2

NEW_TASK_REMEDY: Final = "A task that is created once all devices are updated reads them in full."

LOSS_REMEDIES: Final[dict[Medium, str]] = {
    "image": NEW_TASK_REMEDY,
    "sound": NEW_TASK_REMEDY,
    "text": f"For other languages, create the task with --encoder {MULTILINGUAL_ENCODER}.",
}

INDISTINCT_REMEDIES: Final[dict[Medium, str]] = {
    "image": "Check their labels, and that they are not blank or dark. Crop them to the subject.",
    "sound": "Check their labels, and that they are not silent. Cut them to the event.",
    "text": f"Check their labels. Only the start of a text is read. {LOSS_REMEDIES['text']}",
}


def describe_losses(losses: Sequence[Skipped], medium: Medium) -> list[str]:
    """Return a warning about the examples whose vector came with a problem, if there are any."""
    if not losses:
        return []
    examples = plural(len(losses), NOUNS[medium])
    first = f"{losses[0].name[:60]} {losses[0].reason}"
    return [f"The encoder misses the content of {examples}: {first}. {LOSS_REMEDIES[medium]}"]


def describe_indistinct(
    vectors: Sequence[NDArray[np.int16]], labels: Sequence[str], medium: Medium
) -> list[str]:
    """Return a warning if many distinct examples have nearly equal vectors.

    Equal vectors with one label are usually copies, and count only if they are the majority.
    """
    size = min(len(vectors), MAX_COMPARED)
    sample = np.random.default_rng(0).choice(len(vectors), size, replace=False)
    X = np.array([vectors[index] for index in sample.tolist()], np.float32)
    X /= np.linalg.norm(X, axis=1, keepdims=True).clip(1.0)
    y = np.unique([labels[index] for index in sample.tolist()], return_inverse=True)[1]
    is_equal = X @ X.T > EQUAL_SIMILARITY
    is_confused = (is_equal & (y[:, None] != y)).any(axis=1)
    is_common = is_equal.sum(axis=1) > max(size / 2, 2)
    share = np.mean(is_confused | is_common)
    if share < MAX_INDISTINCT_SHARE:
        return []
    problem = f"The encoder cannot tell {share:.0%} of the {NOUNS[medium]}s from others"
    return [f"{problem}, although they differ. {INDISTINCT_REMEDIES[medium]}"]
