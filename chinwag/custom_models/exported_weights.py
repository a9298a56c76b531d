"""`chinwag.load_weights`, which loads an export of a custom model in any framework."""

from __future__ import annotations

import json
import os
from collections.abc import Collection, Mapping, Sequence
from typing import Any

import safetensors.numpy

from peer.client.frameworks.interface import (
    Framework,
    ModelError,
    ModelTensor,
    check_has_shape,
    select_averaged,
)
from peer.client.frameworks.selection import select_framework
from peer.client.frozen_checksums import compare_columns, list_other_values, split_checksums
from peer.client.frozen_values import compute_checksum, compute_fingerprints, read_rounded
from peer.client.tensor_treatments import SHARED, choose_treatment
from peer.text.formatting import format_list


def load_weights(model: Any, path: str | os.PathLike[str], *, partial: bool = False) -> Any:
    """Load a file of `chinwag model export` into a model, and return the model.

    `model` is anything that `participate` takes. A tree of JAX arrays cannot be changed, so the
    result is then a new tree. With `partial`, the tensors that the file lacks keep their values,
    whatever those are.

    Raises
    ------
    chinwag.ModelError
        If the file is no export, or the model has no tensor for one in it. Without `partial`, also
        if the result would not be the trained model, as after an export without `--with-local`.
        The model is then unchanged.
    """
    framework = select_framework(model)
    tensors = framework.list_tensors()
    for name, tensor in tensors.items():
        check_has_shape(name, tensor)
    try:
        stored = safetensors.numpy.load_file(path)
    except safetensors.SafetensorError as error:
        raise ModelError(f"{path} is not a file of chinwag model export: {error}") from None
    arrays = {}
    for stored_name, name in framework.translate(
        stored, select_averaged(tensors) or tensors
    ).items():
        array = stored[stored_name]
        if name not in tensors or tensors[name].shape != array.shape:
            raise ModelError(
                f"This model has no tensor {stored_name!r} of shape {array.shape}. Build it as the "
                "training script does."
            )
        if tensors[name].treatment != "ignored":
            arrays[name] = array
    checksums = _read_checksums(path)
    if compare_columns(framework.list_labels(arrays), checksums) == "order":
        raise ModelError(
            f"This model has its {framework.labelled_parts} in another order than the trained one. "
            "Build it as the training script does."
        )
    if not partial:
        _check_remainder(framework, tensors, arrays, checksums)
    framework.write(tensors, arrays)
    return framework.model


def _read_checksums(path: str | os.PathLike[str]) -> list[str]:
    """Return the card's texts about the arrays that were never sent, if the file has them."""
    with safetensors.safe_open(path, "numpy") as file:
        metadata = file.metadata() or {}
    return list(json.loads(metadata.get("chinwag.checksums", "[]")))


def _check_remainder(
    framework: Framework,
    tensors: Mapping[str, ModelTensor],
    loaded: Collection[str],
    checksums: Sequence[str],
) -> None:
    """Raise ModelError if an array that is not `loaded` was trained, or has other values than it
    had in training.
    """
    identities = {tensors[name].identity for name in loaded}
    remainder = {}
    for name, tensor in {**tensors, **framework.list_attributes()}.items():
        if tensor.identity not in identities:
            identities.add(tensor.identity)  # The first name of tied weights stands for all.
            remainder[name] = tensor
    treatments = {
        name: choose_treatment(framework, name, remainder[name]) for name in sorted(remainder)
    }
    missing = [
        name for name in tensors if name in treatments and treatments[name] in (*SHARED, "private")
    ]
    if missing:
        raise ModelError(
            f"The file lacks {format_list(missing)}. If they are private layers, export the model "
            "with --with-local. To load a part of the model, pass partial=True."
        )
    theirs = split_checksums(checksums)
    frozen = {name: remainder[name] for name in treatments if treatments[name] == "frozen"}
    different = []
    # A backbone that is loaded in half precision for inference has other values on purpose.
    if theirs.frozen and not any(tensor.is_half_precision for tensor in frozen.values()):
        ours = {name: compute_checksum(framework.read(tensor)) for name, tensor in frozen.items()}
        different += list_other_values(ours, theirs.frozen)
        if different:  # The author may have trained with this backbone in bfloat16.
            for name in different:
                ours[name] = compute_checksum(read_rounded(framework, frozen[name]))
            different = list_other_values(ours, theirs.frozen)
    for kinds, texts in (
        (("integers",), theirs.buffers),
        (("constant", "derived"), theirs.constants),
    ):
        names = [name for name in treatments if treatments[name] in kinds]
        different += list_other_values(compute_fingerprints(framework, remainder, names), texts[1:])
    if different:
        raise ModelError(
            f"The file does not hold {format_list(different)}, and this model has other values "
            "there than the trained one. Build it from the training script's seed and pretrained "
            "weights. If the values do not matter, pass partial=True."
        )
