"""`chinwag.load_weights`, which loads an export of a custom model in any framework."""

from __future__ import annotations

import os
import warnings
from typing import Any

import safetensors.numpy

from peer.client.frameworks.interface import ModelError, check_has_shape, select_averaged
from peer.client.frameworks.selection import select_framework
from peer.text.formatting import format_list


def load_weights(model: Any, path: str | os.PathLike[str]) -> Any:
    """Load a file of `chinwag model export` into a model, and return the model.

    `model` is anything that `participate` takes. A tree of JAX arrays cannot be changed, so the
    result is then a new tree. A warning names the trainable or private tensors that the file
    lacks, as after an export without `--with-local`.

    Raises
    ------
    chinwag.ModelError
        If the file is no export, or the model has no tensor for one in it. The model is then
        unchanged.
    """
    framework = select_framework(model)
    tensors = framework.list_tensors()
    for name, tensor in tensors.items():
        check_has_shape(name, tensor)
    try:
        stored = safetensors.numpy.load_file(path)
    except safetensors.SafetensorError as error:
        raise ModelError(f"{path} is not a file of chinwag model export: {error}") from None
    averaged = select_averaged(tensors)
    arrays = {}
    for stored_name, name in framework.translate(stored, averaged or tensors).items():
        array = stored[stored_name]
        if name not in tensors or tensors[name].shape != array.shape:
            raise ModelError(
                f"This model has no tensor {stored_name!r} of shape {array.shape}. Build it as the "
                "training script does."
            )
        if tensors[name].treatment != "ignored":
            arrays[name] = array
    framework.write(tensors, arrays)
    loaded = {tensors[name].identity for name in arrays}
    trained = [name for name in averaged if tensors[name].treatment == "parameter"]
    private = [name for name, tensor in tensors.items() if tensor.treatment == "private"]
    if missing := [name for name in (*trained, *private) if tensors[name].identity not in loaded]:
        warnings.warn(
            f"The file lacks {format_list(missing)}, which keep their values. If they are private "
            "layers, export the model with --with-local.",
            stacklevel=2,
        )
    return framework.model
