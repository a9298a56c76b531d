"""The checks and transfers that the models of all frameworks share (see `frameworks/`).

Every array of a model is shared, verified to be equal on all devices, or kept on the device.
`frameworks/interface.py` defines the treatments in detail.
"""

from __future__ import annotations

import hashlib
import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, Final

import numpy as np

from protocol.custom_models.task_definition import CustomTask, SharedTensor
from protocol.custom_models.tensor_groups import fits_on_card, hash_grouped, is_grouped
from protocol.wire import WireError

from ..text.formatting import format_list
from .frameworks.array_trees import ArrayTree
from .frameworks.interface import (
    Array,
    Framework,
    Identities,
    ModelTensor,
    Treatment,
    check_has_shape,
    matches_pattern,
)
from .frameworks.interface import ModelError as ModelError
from .frameworks.selection import select_framework
from .frozen_checksums import (
    BUFFERS_PREFIX,
    CONSTANTS_PREFIX,
    MAX_LISTED,
    compare_columns,
    describe_differences,
    encode_checksums,
    encode_column_checksums,
    encode_rounded_digest,
    encode_section,
    has_same_values,
    split_checksums,
)
from .frozen_values import FrozenValues, compute_fingerprints, read_rounded
from .tensor_treatments import FLOAT_TYPES, SHARED, choose_treatment

ROLES: Final = {"parameter": None, "buffer": "buffer", "counter": "buffer", "variance": "variance"}
"""The role that a card gives to a shared tensor, by its treatment."""

FROZEN_ADVICE: Final = (
    "Frozen parameters are never sent. Load the same pretrained weights and call {seed_function} before you build the model on every "
    "device, or list them in local=[...]. One seed gives other numbers on a GPU, so build the model on the CPU and move it afterwards."
)

CONSTANT_ADVICE: Final = (
    "They are never sent. Build them from the same seed and values on every device, or list them "
    "in local=[...] on every device."
)

ADAPTED_ADVICE: Final = (
    "Instead of adapt(), pass the same mean= and variance=, vocabulary= or bin_boundaries= on "
    "every device."
)


class ModelAdapter:
    """Reads and writes the tensors of a model, and checks that they fit a task.

    `local` holds the names, name prefixes or glob patterns of the tensors that must never leave
    this device. `warnings` collects what the user should be told about the model.
    """

    def __init__(self, model: Any, local: Iterable[str] = ()) -> None:
        self.is_module = hasattr(model, "named_parameters")
        framework = select_framework(model)
        tensors = framework.list_tensors()
        self._attributes = framework.list_attributes()
        self._listed_local = _match_local(framework, tensors, self._attributes, local)
        self._classify(framework, tensors)

    def _classify(self, framework: Framework, tensors: Mapping[str, ModelTensor]) -> None:
        """Choose the treatment of each array, and record the values of those that are verified."""
        self.framework = framework
        self.warnings: list[str] = []
        arrays = {**tensors, **framework.rename_attributes(self._attributes)}
        # Tied weights have several names. The first one stands for all of them.
        first_names = {tensor.identity: name for name, tensor in reversed(arrays.items())}
        self.treatments: dict[str, Treatment] = {}
        self._adapted: list[str] = []
        """The adapted layers that `local` does not name."""
        for name in sorted(first_names.values()):
            tensor = arrays[name]
            if tensor.identity in self._listed_local and tensor.treatment != "opaque":
                self.treatments[name] = "private"
                continue
            self.treatments[name] = choose_treatment(framework, name, tensor)
            owner = tensor.layers[-1] if tensor.layers else name
            if tensor.treatment == "private" and owner not in self._adapted:
                self._adapted.append(owner)
        self._averaged = [_describe_tensor(name, tensors[name]) for name in self._select(*SHARED)]
        self.shared = self._averaged
        """The tensors of the task's weights, which `_follow_card` can change."""
        if not self.shared:
            raise ModelError(
                f"The model has no floating-point tensor to share. Check `local` and {framework.trainable_setting}."
            )
        self.local = [name for name in self._select("private") if name in tensors]
        self._frozen = {
            name: FrozenValues(framework, tensors[name]) for name in self._select("frozen")
        }
        self._known_names = set(tensors)
        self._empty = [name for name in self._select("ignored") if _is_empty(arrays[name])]
        """The buffers without values, which are ignored unless training fills them."""
        self.buffer_checksums = compute_fingerprints(framework, arrays, self._select("integers"))
        """The CRC-32 of each integer or Boolean buffer before training."""
        constants = self._select("constant", "derived")
        self._constant_checksums = compute_fingerprints(framework, arrays, constants)

    def _select(self, *treatments: Treatment) -> list[str]:
        return [name for name, treatment in self.treatments.items() if treatment in treatments]

    # The card

    def prepare_new_task(self) -> None:
        """Give the tensors the names under which a new card lists them. Raises ModelError if the
        devices would not train one model.
        """
        self._switch_to(self.framework.name_for_new_task(self._listed_local))
        self.framework.check_optimizer()
        if self._adapted:
            raise ModelError(
                f"The layer {format_list(self._adapted)} is adapted to this device's data, so the "
                f"devices would read their inputs differently. {ADAPTED_ADVICE} If each device "
                f"should keep its own, pass local={self._adapted!r}."
            )

    def _switch_to(self, framework: Framework) -> None:
        tensors = framework.list_tensors()
        self.shared = self._averaged
        if framework is not self.framework:
            self._classify(framework, tensors)
        # A script may load its frozen weights between participate() and the first round.
        for name, frozen in self._frozen.items():
            if frozen.has_changed(tensors[name], is_thorough=True):
                self._frozen[name] = FrozenValues(framework, tensors[name])

    def hash_frozen(self, *, is_rounded: bool = False) -> bytes:
        """Return a SHA-256 digest of the model's non-trainable parameters and class labels, used to
        check that they match on all devices. `is_rounded` rounds them to bfloat16.
        """
        read = partial(read_rounded, self.framework) if is_rounded else self.framework.read
        classes = getattr(self.framework.model, "classes_", ())
        hasher = hashlib.sha256(repr(np.asarray(classes).tolist()).encode())
        tensors = self.framework.list_tensors()
        for name in self._frozen:
            hasher.update(name.encode() + b"\0")
            hasher.update(np.ascontiguousarray(read(tensors[name]), "<f4").data)
        return hasher.digest()

    def _has_frozen_type(self, type_name: str) -> bool:
        tensors = self.framework.list_tensors()
        return any(tensors[name].type_name == type_name for name in self._frozen)

    def _hash_for_card(self, *, has_groups: bool, is_rounded: bool = False) -> bytes:
        """Return a card's digest. With groups, it also covers the shared tensors' names."""
        digest = self.hash_frozen(is_rounded=is_rounded)
        return hash_grouped(self.shared, digest) if has_groups else digest

    def _encode_rounded(self) -> list[str]:
        """Return the text by which a device with bfloat16 recognizes these frozen parameters."""
        if not self.framework.accepts_bfloat16 or not self._has_frozen_type("float32"):
            return []
        digest = self._hash_for_card(has_groups=not fits_on_card(self.shared), is_rounded=True)
        return [encode_rounded_digest(digest, has_bfloat16=self._has_frozen_type("bfloat16"))]

    def _has_digest_of(self, task: CustomTask) -> bool:
        """Return True if the frozen parameters equal the author's, or would if either side had not
        rounded them to bfloat16.
        """
        has_groups = is_grouped(task.tensors)
        if self._hash_for_card(has_groups=has_groups) == task.frozen:
            return True
        if not self.framework.accepts_bfloat16:
            return False
        digest = self._hash_for_card(has_groups=has_groups, is_rounded=True)
        texts = [encode_rounded_digest(digest, has_bfloat16=True)]
        if self._has_frozen_type("bfloat16"):
            texts.append(encode_rounded_digest(digest, has_bfloat16=False))
        return digest == task.frozen or any(text in task.frozen_checksums for text in texts)

    def encode_checksums(self) -> list[str]:
        """Return the texts with which a card describes the parts that are never sent."""
        return [
            *encode_column_checksums(self._labels),
            *self._encode_rounded(),
            *encode_checksums(self._frozen_checksums),
            *encode_section(CONSTANTS_PREFIX, self._constant_checksums),
            *encode_section(BUFFERS_PREFIX, self.buffer_checksums),
        ]

    @property
    def _labels(self) -> list[str]:
        return self.framework.list_labels({tensor.name for tensor in self.shared})

    @property
    def _frozen_checksums(self) -> dict[str, int]:
        return {name: values.checksum for name, values in self._frozen.items()}

    def check_against(self, task: CustomTask, grouped: Sequence[SharedTensor] = ()) -> None:
        """Raise ModelError if this model is incompatible with the federated task.

        The names and shapes of the tensors to be averaged, and the values of non-trainable
        parameters and of integer and Boolean buffers, must match. Precision may differ.
        Afterwards, the tensors have the names that the card gives them. `grouped` holds the tensors
        that the card's groups stand for, if an earlier run of the script has stored them.
        """
        names = [tensor.name for tensor in task.tensors]
        errors = []
        for variant in self.framework.list_variants(names, self._listed_local):
            try:
                self._switch_to(variant)
                self._follow_card(grouped or task.tensors)
                return self._check_variant(task)
            except ModelError as error:
                errors.append(error)
        raise errors[0]

    def _follow_card(self, listed: Sequence[SharedTensor]) -> None:
        """Share the tensors that a card lists.

        The card of an earlier release has no counters, and other roles. It may list a tensor that
        is now ignored, such as a class weight, and any card may list a buffer that `local` names.
        That tensor's update is always zero, and the device keeps its own value.
        """
        if is_grouped(listed):
            return
        roles = {tensor.name: tensor.role for tensor in listed}
        self.shared = [tensor for tensor in listed if self._is_withheld(tensor)]
        for tensor in self._averaged:
            if tensor.name in roles or self.treatments[tensor.name] != "counter":
                self.shared.append(replace(tensor, role=roles.get(tensor.name, tensor.role)))

    def _is_withheld(self, tensor: SharedTensor) -> bool:
        treatment = self.treatments.get(tensor.name)
        return treatment == "ignored" or (treatment == "private" and tensor.role == "buffer")

    def _check_variant(self, task: CustomTask) -> None:
        if is_grouped(task.tensors):
            self._check_groups(task)
        else:
            self._check_shared(task)
            self._check_frozen(task)
        self._check_labels(task)
        theirs = split_checksums(task.frozen_checksums)
        _check_section(task, BUFFERS_PREFIX, self.buffer_checksums, theirs.buffers)
        _check_section(task, CONSTANTS_PREFIX, self._constant_checksums, theirs.constants)
        if self._adapted:
            self.warnings.append(
                f"the layer {format_list(self._adapted)} is adapted to this device's data and stays "
                "here, so the devices' models differ; if that is intended, list it in local=[...]"
            )

    def _check_groups(self, task: CustomTask) -> None:
        if not self._has_digest_of(task):
            self._check_frozen_checksums(task)
            raise ModelError(
                f"The names or shapes of this model's tensors, or its frozen parameters, differ from those of the task {task.name!r}."
            )

    def _check_shared(self, task: CustomTask) -> None:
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

    def _check_frozen(self, task: CustomTask) -> None:
        if self._has_digest_of(task):
            return
        theirs = split_checksums(task.frozen_checksums).frozen
        if not self.framework.has_authors_names and has_same_values(self._frozen_checksums, theirs):
            return
        if hasattr(self.framework.model, "classes_"):
            raise ModelError(
                f"This estimator's classes differ from those of the task {task.name!r}. Pass the same classes everywhere."
            )
        if self.framework.has_authors_names:
            self._check_frozen_checksums(task)
        raise ModelError(
            f"Some frozen parameters differ from those of the task {task.name!r}. {self._frozen_advice}"
        )

    def _check_frozen_checksums(self, task: CustomTask) -> None:
        """Raise ModelError with the names of the frozen parameters that differ, if the card's
        checksums show any.
        """
        theirs = split_checksums(task.frozen_checksums).frozen
        differences = describe_differences(self._frozen_checksums, theirs)
        if differences is not None:
            raise ModelError(
                f"The frozen parameters differ from those of the task {task.name!r}: {differences}. {self._frozen_advice}"
            )

    @property
    def _frozen_advice(self) -> str:
        return FROZEN_ADVICE.format(seed_function=self.framework.seed_function)

    def _check_labels(self, task: CustomTask) -> None:
        labels = self._labels
        difference = compare_columns(labels, task.frozen_checksums)
        listed = format_list(dict.fromkeys(filter(None, labels)), 2 * MAX_LISTED)
        parts = self.framework.labelled_parts
        if difference == "order":
            raise ModelError(
                f"This model has the {parts} of the task {task.name!r} in another order: "
                f"{listed}. Weights are averaged by position, so order them as the task's author does."
            )
        if difference == "names":
            self.warnings.append(
                f"this model's {parts} have other names than the author's: {listed}; weights "
                "are averaged by position, so check that each means the same on all devices"
            )

    # Training

    def replace_model(self, model: Any) -> None:
        """Continue with the tree that the script's training has returned."""
        if model is self.framework.model:
            return
        if not self.framework.is_replaceable:
            raise ModelError(
                "This model is updated in place, so train the one that was passed to "
                "participate(), and call submit() without model=."
            )
        framework = select_framework(model)
        tensors = framework.list_tensors()
        for name in [*(tensor.name for tensor in self.shared), *self.local]:
            if name not in tensors:
                raise ModelError(
                    f"The submitted model has no tensor {name!r}. It needs the structure of run.model."
                )
        self.framework = framework

    def _check_constants(self, tensors: Mapping[str, ModelTensor]) -> None:
        """Raise ModelError if training has changed a constant or an integer buffer. Counters may
        change.
        """
        for name in self._empty:
            if name in tensors and 0 not in tensors[name].shape:
                raise ModelError(_describe_resized(name))
        names = [name for name in self._select("integers", "constant") if name in tensors]
        before = self.buffer_checksums | self._constant_checksums
        for name, checksum in compute_fingerprints(self.framework, tensors, names).items():
            is_counter = tensors[name].is_integer and math.prod(tensors[name].shape) == 1
            if checksum != before[name] and not is_counter:
                raise ModelError(
                    f"Training has changed {name!r}, which is never sent, so each device would end "
                    "with another model. To share it, make it a floating-point parameter or batch "
                    "statistic. To keep it on this device, list it in local=[...]."
                )

    def check_unshared(self, *, is_thorough: bool = False) -> None:
        """Raise ModelError if training has changed an array that the task does not share. Each
        device would end with its own model.

        Without `is_thorough`, a change to a few values of a large tensor can be missed.
        """
        self.framework.check_optimizer()
        tensors = self.framework.list_tensors()
        self._check_constants(tensors)
        if isinstance(self.framework, ArrayTree):
            return  # It has no frozen tensors, and a new entry may be a result of training.
        known_ids = {tensors[name].identity for name in tensors.keys() & self._known_names}
        for name, tensor in tensors.items():
            if tensor.treatment == "parameter" and tensor.identity not in known_ids:
                raise ModelError(
                    f"The parameter {name!r} was added after participate(), so it is not shared. Add it before the call."
                )
        for name, frozen in self._frozen.items():
            if name in tensors and frozen.has_changed(tensors[name], is_thorough=is_thorough):
                raise ModelError(
                    f"The parameter {name!r} was frozen when participate() was called, so it is not shared, but training has changed it. "
                    "To unfreeze a layer later, or to share a moving average of the weights, leave it trainable for that call and "
                    "freeze it afterwards. To keep it on this device, list it in local=[...]."
                )

    def read_change(self, before: Mapping[str, Array], change: Mapping[str, Array]) -> None:
        """Write the difference between the model's tensors and the arrays in `before` into
        `change`.
        """
        tensors = self._find_tensors(change)
        for name, view in change.items():
            if name not in tensors:
                view[...] = 0.0
                continue
            with np.errstate(over="ignore", invalid="ignore"):
                values = self.framework.read(tensors[name])
                np.subtract(values, before[name], out=view, dtype=view.dtype)

    def read_into(self, views: Mapping[str, Array]) -> None:
        """Copy the model's tensors into arrays of the same names and shapes."""
        tensors = self._find_tensors(views)
        for name, view in views.items():
            with np.errstate(over="ignore"):
                view[...] = self.framework.read(tensors[name]) if name in tensors else 0.0

    def write(self, views: Mapping[str, Array]) -> None:
        """Overwrite the model's tensors with the arrays of the same names in `views`.

        If the model has lower precision, the arrays are also rounded in place. Otherwise the
        rounding error would look like a training update.
        """
        tensors = self._find_tensors(views)
        self.framework.write(tensors, {name: views[name] for name in tensors})
        rounded = {
            name: views[name] for name, tensor in tensors.items() if tensor.is_half_precision
        }
        if rounded:
            self.read_into(rounded)

    def copy_local(self) -> dict[str, Array]:
        if not self.local:
            return {}
        tensors = self.framework.list_tensors()
        names = [name for name in self.local if tensors[name].treatment != "lazy"]
        return {name: np.array(self.framework.read(tensors[name]), order="C") for name in names}

    def write_local(self, arrays: Mapping[str, Array]) -> None:
        """Overwrite the local tensors for which `arrays` has values of the same shape."""
        tensors = self.framework.list_tensors()
        local = {name: tensors[name] for name in self.local}
        own_names = self.framework.translate(arrays, local)
        arrays = {own_names[name]: array for name, array in arrays.items()}
        names = [name for name in self.local if name in arrays]
        for name in names:
            check_has_shape(name, tensors[name])
        fitting = {
            name: arrays[name] for name in names if arrays[name].shape == tensors[name].shape
        }
        self.framework.write(tensors, fitting)

    def _find_tensors(self, views: Mapping[str, Array]) -> dict[str, ModelTensor]:
        """Return the tensors that `views` names, except for those that stay on this device.

        Raises ModelError if a tensor is missing, or has another shape.
        """
        tensors = self.framework.list_tensors()
        found = {}
        for name, view in views.items():
            if name not in tensors:
                raise ModelError(f"The model no longer has the tensor {name!r}.")
            tensor = tensors[name]
            if self.treatments.get(name) in ("ignored", "private"):
                continue
            if tensor.shape != view.shape and tensor.treatment == "buffer":
                raise ModelError(_describe_resized(name))
            _check_shape(name, tensor.shape, view.shape)
            found[name] = tensor
        return found


def _is_empty(tensor: ModelTensor) -> bool:
    return tensor.treatment == "buffer" and 0 in tensor.shape


def _describe_resized(name: str) -> str:
    return (
        f"Training has changed the shape of the buffer {name!r}, so it cannot be averaged, and "
        f"each device would end with another model. To keep it on each device, pass local={[name]!r}. "
        "To share it, give it its final shape before participate(), and create the task again."
    )


def _match_local(
    framework: Framework,
    tensors: Mapping[str, ModelTensor],
    attributes: Mapping[str, ModelTensor],
    patterns: Iterable[str],
) -> Identities:
    """Return the arrays that `local` covers. Raises ModelError if an entry covers none, because
    ignoring a typo would send a private layer to other devices.
    """
    identities = set()
    for pattern in patterns:
        covered = [tensors[name] for name in framework.match_names(pattern, tensors)]
        for name, attribute in attributes.items():
            if any(
                matches_pattern(each, pattern)
                for each in (name, attribute.place or name, *attribute.layers)
            ):
                covered.append(attribute)
        if not covered:
            raise ModelError(
                f"local: no tensor matches {pattern!r}. {framework.describe_names(tensors)}"
            )
        identities |= {tensor.identity for tensor in covered}
    return identities


def _describe_tensor(name: str, tensor: ModelTensor) -> SharedTensor:
    role = ROLES[tensor.treatment]
    try:
        return SharedTensor(name, FLOAT_TYPES.get(tensor.type_name, "F32"), tensor.shape, role)
    except WireError as error:
        raise ModelError(f"The tensor {name!r} cannot be shared: {error}.") from None


def _check_section(
    task: CustomTask, prefix: str, checksums: Mapping[str, int], theirs: Sequence[str]
) -> None:
    """Raise ModelError if the card has texts for one kind of array, and they show other values."""
    if not theirs or theirs == encode_section(prefix, checksums):
        return
    kind = prefix.strip()
    differences = describe_differences(checksums, theirs[1:], kind) or "at least one of them"
    raise ModelError(
        f"The {kind} differ from those of the task {task.name!r}: {differences}. {CONSTANT_ADVICE}"
    )


def _check_shape(name: str, actual: tuple[int, ...], expected: tuple[int, ...]) -> None:
    if actual != expected:
        raise ModelError(
            f"The tensor {name!r} has shape {actual} here, but the task needs {expected}."
        )
