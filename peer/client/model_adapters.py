"""Uniform, in-place access to the tensors of PyTorch modules, scikit-learn estimators and
dictionaries of arrays.

A tensor is shared, local (trained but never sent) or frozen (never sent, and equal on all devices).
Integer and Boolean buffers cannot be averaged, so they too must be equal on all devices.
Tensors are looked up on every access, because training code may replace them. Neither framework is
imported here.
"""

from __future__ import annotations

import hashlib
import math
import sys
import zlib
from collections.abc import Collection, Iterable, Mapping, Sequence
from fnmatch import fnmatchcase
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from protocol.custom_models.task_definition import CustomTask, SharedTensor
from protocol.custom_models.tensor_groups import hash_grouped, is_grouped
from protocol.wire import WireError

from ..local_api.api_client import ControlError, Exit
from .frozen_checksums import describe_differences, encode_buffer_checksums, split_checksums

FLOAT_TYPES: Final = {"float16": "F16", "bfloat16": "BF16", "float32": "F32", "float64": "F64"}

ROLES: Final = {
    "running_mean": "buffer",
    "moving_mean": "buffer",
    "running_var": "variance",
    "moving_variance": "variance",
}
"""The roles of batch normalization statistics, by the ending of their names in PyTorch and
Keras.
"""

FROZEN_ADVICE: Final = (
    "Frozen parameters are never sent. Load the same pretrained weights and call torch.manual_seed before you build the model on every "
    "device, or list them in local=[...]."
)

BUFFER_ADVICE: Final = (
    "Integer and Boolean buffers are never sent. Build them from the same seed on every device, "
    "or list them in local=[...] on every device."
)


class ModelError(ControlError, ValueError):
    """Raised when a user's model, setting or update is invalid or incompatible with the federated
    task. The invalid data is not sent.
    """

    def __init__(self, sentence: str, next: str | None = None, exit: int = Exit.SCHEMA) -> None:
        super().__init__(sentence, next, exit)


class ModelAdapter:
    """A uniform interface for reading and writing the tensors of a PyTorch module, a scikit-learn
    estimator or a dict of arrays.

    `local` holds the names, name prefixes or glob patterns of the tensors that must never leave
    this device.
    """

    def __init__(self, model: Any, local: Iterable[str] = ()) -> None:
        self._model = model
        self.is_module = hasattr(model, "named_parameters")
        tensors = self._list_tensors()
        chosen = {name for pattern in local for name in _match_names(pattern, tensors)}
        chosen_ids = {id(tensors[name]) for name in chosen}
        # Tied weights have several names. The first one stands for all of them.
        unique = sorted({id(tensor): name for name, tensor in reversed(tensors.items())}.values())
        parameters = dict(model.named_parameters(remove_duplicate=False)) if self.is_module else {}
        self.shared: list[SharedTensor] = []
        self.local: list[str] = []
        self._frozen: list[str] = []
        self._buffers: list[str] = []
        for name in unique:
            tensor, is_buffer = tensors[name], self.is_module and name not in parameters
            if id(tensor) in chosen_ids:
                self.local.append(name)
            elif name in parameters and not tensor.requires_grad:
                self._frozen.append(name)
            elif _can_average(name, tensor, is_buffer=is_buffer):
                self.shared.append(_describe_tensor(name, tensor, is_buffer=is_buffer))
            elif self._is_fixed_buffer(name, tensor):
                self._buffers.append(name)
        if not self.shared:
            raise ModelError(
                "The model has no floating-point tensor to share. Check `local` and `requires_grad`."
            )
        self._known_names = set(tensors)
        self._frozen_versions = {name: tensors[name]._version for name in self._frozen}
        self._frozen_digest: bytes | None = None
        self.buffer_checksums = self._compute_buffer_checksums()
        """The CRC-32 of each integer or Boolean buffer before training."""

    def _is_fixed_buffer(self, name: str, tensor: Any) -> bool:
        """Return True for an integer or Boolean tensor that is not a record of local training."""
        if not _get_type_name(tensor).startswith(("bool", "int", "uint")):
            return False
        if self.is_module:
            return not name.endswith("num_batches_tracked")
        # A dict may hold such counters under any name, and an estimator holds results like labels_.
        return isinstance(self._model, dict) and tensor.ndim > 0

    def _compute_buffer_checksums(self) -> dict[str, int]:
        tensors = self._list_tensors()
        checksums = {}
        for name in self._buffers:
            tensor = tensors.get(name, np.empty(0))
            if hasattr(tensor, "to_dense"):
                tensor = tensor.to_dense()
            checksums[name] = zlib.crc32(np.ascontiguousarray(_to_numpy(tensor), "<i8").data)
        return checksums

    def list_changed_buffers(self) -> list[str]:
        """Return the integer and Boolean buffers that training has changed, except for counters."""
        if not self._buffers:
            return []
        tensors = self._list_tensors()
        checksums = self._compute_buffer_checksums()
        changed = [name for name in checksums if checksums[name] != self.buffer_checksums[name]]
        return [name for name in changed if name in tensors and math.prod(tensors[name].shape) > 1]

    def hash_frozen(self) -> bytes:
        """Return a SHA-256 digest of the model's non-trainable parameters and class labels, used to
        check that they match on all devices.
        """
        hasher = hashlib.sha256(
            repr(np.asarray(getattr(self._model, "classes_", ())).tolist()).encode()
        )
        tensors = self._list_tensors()
        for name in self._frozen:
            hasher.update(name.encode() + b"\0")
            hasher.update(np.ascontiguousarray(_to_numpy(tensors[name]), "<f4").data)
        return hasher.digest()

    def compute_frozen_checksums(self) -> dict[str, int]:
        """Return the CRC-32 of each frozen parameter."""
        tensors = self._list_tensors()
        return {
            name: zlib.crc32(np.ascontiguousarray(_to_numpy(tensors[name]), "<f4").data)
            for name in self._frozen
        }

    def check_against(self, task: CustomTask) -> None:
        """Raise ModelError if this model is incompatible with the federated task.

        The names and shapes of the tensors to be averaged, and the values of non-trainable
        parameters and of integer and Boolean buffers, must match. Precision may differ.
        """
        self._check_parameters(task)
        _, theirs = split_checksums(task.frozen_checksums)
        if theirs and theirs != encode_buffer_checksums(self.buffer_checksums):
            differences = describe_differences(self.buffer_checksums, theirs[1:], "buffers")
            raise ModelError(
                f"The buffers differ from those of the task {task.name!r}: "
                f"{differences or 'at least one of them'}. {BUFFER_ADVICE}"
            )

    def _check_parameters(self, task: CustomTask) -> None:
        self._frozen_digest = self.hash_frozen()
        if is_grouped(task.tensors):
            if hash_grouped(self.shared, self._frozen_digest) != task.frozen:
                self._check_frozen_checksums(task)
                raise ModelError(
                    f"The names or shapes of this model's tensors, or its frozen parameters, differ from those of the task {task.name!r}."
                )
            return
        ours = {tensor.name: tensor.shape for tensor in self.shared}
        theirs = {tensor.name: tensor.shape for tensor in task.tensors}
        for name, shape in theirs.items():
            if name not in ours:
                if name in self.local:
                    state = "local"
                elif name in self._frozen:
                    state = "frozen"
                else:
                    state = "missing"
                raise ModelError(
                    f"The task {task.name!r} shares the tensor {name!r}, which is {state} in this model."
                )
            _check_shape(name, ours[name], shape)
        if extra := sorted(ours.keys() - theirs.keys()):
            raise ModelError(
                f"The task {task.name!r} does not share the tensor {extra[0]!r}. Freeze it or list it in local=[...]."
            )
        if self._frozen_digest != task.frozen:
            if hasattr(self._model, "classes_"):
                raise ModelError(
                    f"This estimator's classes differ from those of the task {task.name!r}. Pass the same classes everywhere."
                )
            self._check_frozen_checksums(task)
            raise ModelError(
                f"Some frozen parameters differ from those of the task {task.name!r}. {FROZEN_ADVICE}"
            )

    def _check_frozen_checksums(self, task: CustomTask) -> None:
        """Raise ModelError with the names of the frozen parameters that differ, if the card's
        checksums show any.
        """
        theirs, _ = split_checksums(task.frozen_checksums)
        differences = describe_differences(self.compute_frozen_checksums(), theirs)
        if differences is not None:
            raise ModelError(
                f"The frozen parameters differ from those of the task {task.name!r}: {differences}. {FROZEN_ADVICE}"
            )

    def check_unshared(self) -> None:
        """Raise ModelError if training has changed a parameter that the task does not share. Each
        device would end with its own model.
        """
        if not self.is_module:
            return
        parameters = dict(self._model.named_parameters(remove_duplicate=False))
        if added := [
            name
            for name, tensor in parameters.items()
            if tensor.requires_grad and name not in self._known_names
        ]:
            raise ModelError(
                f"The parameter {added[0]!r} was added after participate(), so it is not shared. Add it before the call."
            )
        # PyTorch counts in-place changes, so the frozen values are hashed again only if there is a
        # reason.
        frozen = {name: parameters[name] for name in self._frozen if name in parameters}
        touched = [
            name
            for name, tensor in frozen.items()
            if tensor.requires_grad or tensor._version != self._frozen_versions[name]
        ]
        if touched and self.hash_frozen() != self._frozen_digest:
            raise ModelError(
                f"The parameter {touched[0]!r} was frozen when participate() was called, so it is not shared, but training has changed it. "
                "To unfreeze a layer later, leave it trainable for that call and freeze it afterwards."
            )
        self._frozen_versions |= {name: frozen[name]._version for name in touched}

    def read_change(
        self, before: Mapping[str, NDArray[Any]], change: Mapping[str, NDArray[Any]]
    ) -> None:
        """Write the difference between the model's tensors and the arrays in `before` into
        `change`.
        """
        with np.errstate(over="ignore", invalid="ignore"):
            for name, (tensor, view) in zip(change, self._pair(change), strict=True):
                np.subtract(_to_numpy(tensor), before[name], out=view, dtype=view.dtype)

    def read_into(self, views: Mapping[str, NDArray[Any]]) -> None:
        """Copy the model's tensors into arrays of the same names and shapes."""
        for tensor, view in self._pair(views):
            with np.errstate(over="ignore"):
                view[...] = _to_numpy(tensor)

    def write(self, views: Mapping[str, NDArray[Any]]) -> None:
        """Overwrite the model's tensors with the arrays of the same names in `views`.

        If the model has lower precision, the arrays are also rounded in place. Otherwise the
        rounding error would look like a training update.
        """
        for tensor, view in self._pair(views):
            if isinstance(tensor, np.ndarray):
                tensor[...] = view
            else:
                tensor.detach().copy_(sys.modules["torch"].from_numpy(view))
            if tensor.itemsize < view.itemsize:
                view[...] = _to_numpy(tensor)

    def copy_local(self) -> dict[str, NDArray[Any]]:
        tensors = self._list_tensors()
        return {name: np.array(_to_numpy(tensors[name]), order="C") for name in self.local}

    def _pair(self, views: Mapping[str, NDArray[Any]]) -> list[tuple[Any, NDArray[Any]]]:
        tensors = self._list_tensors()
        for name, view in views.items():
            if name not in tensors:
                raise ModelError(f"The model no longer has the tensor {name!r}.")
            _check_shape(name, tuple(tensors[name].shape), view.shape)
        return [(tensors[name], view) for name, view in views.items()]

    def _list_tensors(self) -> dict[str, Any]:
        model = self._model
        if self.is_module:
            return {
                name: value
                for name, value in model.state_dict(keep_vars=True).items()
                if hasattr(value, "detach")
            }
        if hasattr(model, "partial_fit"):
            return _list_fitted_arrays(model)
        if not isinstance(model, dict):
            raise ModelError(
                f"Expected a torch module, an estimator with partial_fit or a dict of arrays, not {type(model).__name__}."
            )
        for name, value in model.items():
            if isinstance(value, float | np.generic) or (
                isinstance(value, np.ndarray) and not value.flags.writeable
            ):
                model[name] = np.array(value)
            elif not isinstance(value, np.ndarray) and not hasattr(value, "detach"):
                raise ModelError(
                    f"The entry {name!r} is a {type(value).__name__}. Use a NumPy array or a torch tensor."
                )
        return dict(model)


def initialize_estimator(model: Any, n_features: int | None, classes: Sequence[Any] | None) -> None:
    """Allocate the weights of an unfitted scikit-learn estimator by fitting it on a few synthetic
    rows. Other models are left unchanged.

    Real rows are not used, because the initial weights are sent to other devices.
    """
    if not hasattr(model, "partial_fit") or _list_fitted_arrays(model):
        return
    needs_classes = (
        hasattr(model, "__sklearn_tags__")
        and model.__sklearn_tags__().estimator_type == "classifier"
    )
    if n_features is None or (needs_classes and classes is None):
        arguments = "n_features=... and classes=[...]" if needs_classes else "n_features=..."
        raise ModelError(
            f"This {type(model).__name__} is not fitted, so its shapes are unknown. Pass {arguments} to participate()."
        )
    labels = np.zeros(getattr(model, "n_clusters", 1)) if classes is None else np.asarray(classes)
    rows = 1e-3 * np.random.default_rng(0).random((2 * len(labels), n_features))
    model.partial_fit(rows, np.tile(labels, 2), **({} if classes is None else {"classes": labels}))


def _list_fitted_arrays(estimator: Any) -> dict[str, NDArray[Any]]:
    if getattr(estimator, "average", False):
        raise ModelError(
            "An estimator with average=True trains private copies of its weights, which cannot be shared. Set average=False."
        )
    arrays: dict[str, NDArray[Any]] = {}
    for name, value in vars(estimator).items():
        if name.endswith("_") and not name.startswith("_") and name != "classes_":
            if isinstance(value, list):
                items = {f"{name}.{k}": item for k, item in enumerate(value)}
            else:
                items = {name: value}
            arrays |= {key: item for key, item in items.items() if isinstance(item, np.ndarray)}
    return arrays


def _match_names(pattern: str, names: Collection[str]) -> list[str]:
    """Return the tensor names that match a name, prefix or glob pattern. Raises ModelError if none
    does.

    The patterns select layers to keep private, so ignoring a typo would send such a layer to other
    devices.
    """
    matches = [
        name
        for name in names
        if name == pattern
        or fnmatchcase(name, pattern)
        or name.startswith(pattern.rstrip(".") + ".")
    ]
    if not matches:
        raise ModelError(
            f"local: no tensor matches {pattern!r}. The model's last tensors are {', '.join(list(names)[-6:])}."
        )
    return matches


def _can_average(name: str, tensor: Any, *, is_buffer: bool) -> bool:
    """Return True if a tensor can be averaged across devices. Integer counters, empty tensors and
    buffers with infinities cannot.
    """
    if _get_type_name(tensor).startswith("complex"):
        raise ModelError(
            f"The tensor {name!r} is complex. Store it as real pairs or list it in local=[...]."
        )
    if _get_type_name(tensor) not in FLOAT_TYPES or 0 in tensor.shape:
        return False
    return not (is_buffer and np.isinf(_to_numpy(tensor)).any())


def _describe_tensor(name: str, tensor: Any, *, is_buffer: bool) -> SharedTensor:
    role = next(
        (role for ending, role in ROLES.items() if str(name).endswith(ending)),
        "buffer" if is_buffer else None,
    )
    try:
        return SharedTensor(name, FLOAT_TYPES[_get_type_name(tensor)], tuple(tensor.shape), role)
    except WireError as error:
        raise ModelError(f"The tensor {name!r} cannot be shared: {error}.") from None


def _check_shape(name: str, actual: tuple[int, ...], expected: tuple[int, ...]) -> None:
    if actual != expected:
        raise ModelError(
            f"The tensor {name!r} has shape {actual} here, but the task needs {expected}."
        )


def _get_type_name(tensor: Any) -> str:
    return str(tensor.dtype).removeprefix("torch.")


def _to_numpy(tensor: Any) -> NDArray[Any]:
    if isinstance(tensor, np.ndarray):
        return tensor
    values = tensor.detach().cpu()
    return np.asarray((values.float() if _get_type_name(tensor) == "bfloat16" else values).numpy())
