"""The interface through which `ModelAdapter` lists, reads and writes the tensors of a model."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from fnmatch import fnmatchcase
from typing import Any, ClassVar, Final, Literal

from numpy.typing import NDArray

from ...text.errors import ControlError, Exit

Array = NDArray[Any]

Identities = Collection[int | str]
"""Some tensors of a model, by their `identity`."""

Treatment = Literal[
    "parameter", "buffer", "variance", "counter",
    "frozen", "integers", "constant", "derived",
    "private", "ignored", "opaque", "lazy",
]  # fmt: skip
"""What Chinwag does with a tensor that `local` does not name.

parameter  It is averaged by the outer optimizer, if it holds floating-point values.
buffer     It is averaged plainly, if it holds floating-point values.
variance   It is a buffer that is never negative.
counter    It is a single integer on which predictions depend. It is averaged and rounded.
frozen     It is a parameter that is never sent. It must be equal on all devices, and stay so.
integers   It is an integer or Boolean buffer, to which the same applies.
constant   It is any other part of the model's state, to which the same applies.
derived    It is no part of the state that the framework saves, and must only start equal.
private    It is adapted to this device's data, so a new task needs `local` to name it.
ignored    It stays on the device, and is neither stored nor overwritten.
opaque     It is ignored even if `local` names it, because it is no plain array.
lazy       It is refused, because it has no shape until the model's first call.
"""

STATISTICS: Final[Mapping[str, Treatment]] = {
    "running_mean": "buffer",
    "moving_mean": "buffer",
    "running_var": "variance",
    "moving_variance": "variance",
}
"""The statistics of batch normalization, by the ending of their names in PyTorch and Keras."""

CLASS_WEIGHT_NAMES: Final = ("class_weight", "class_weights", "pos_weight", "pos_weights")
"""The usual endings of the name of an untrained array that holds a device's label ratios."""


class ModelError(ControlError, ValueError):
    """Raised when a user's model, setting or update is invalid or incompatible with the federated
    task. The invalid data is not sent.
    """

    def __init__(self, sentence: str, next: str | None = None, exit: int = Exit.SCHEMA) -> None:
        super().__init__(sentence, next, exit)


@dataclass(frozen=True, slots=True)
class ModelTensor:
    """One tensor of a model. `handle` is the framework's own object, with a shape and a dtype.

    Tensors with the same handle are tied, unless they have a `place` that tells them apart.
    `layers` names the Keras layers that hold it, the innermost last.
    """

    handle: Any
    treatment: Treatment
    place: str | None = None
    layers: tuple[str, ...] = ()

    @property
    def identity(self) -> int | str:
        return id(self.handle) if self.place is None else self.place

    @property
    def shape(self) -> tuple[int, ...]:
        return tuple(self.handle.shape)

    @property
    def type_name(self) -> str:
        return str(self.handle.dtype).removeprefix("torch.")

    @property
    def is_integer(self) -> bool:
        return self.type_name.startswith(("bool", "int", "uint"))

    @property
    def is_half_precision(self) -> bool:
        return self.type_name in ("float16", "bfloat16")


class Framework(ABC):
    """The tensors of one model. They are looked up on every access, because training code may
    replace them.
    """

    is_in_place: bool = True
    """False if `write` replaces `model`, because its tensors are immutable."""

    is_replaceable: bool = False
    """True if a script may submit another object than `model`."""

    has_authors_names: bool = True
    """False if the frozen tensors have other names than in the card's digest."""

    accepts_bfloat16: bool = False
    """True if a frozen tensor in float32 equals its rounding to bfloat16 on another device."""

    seed_function: ClassVar[str] = "the framework's seed function"
    labelled_parts: ClassVar[str] = "columns"
    trainable_setting: ClassVar[str] = "the types of its arrays"
    """The framework's own terms, for advice."""

    def __init__(self, model: Any) -> None:
        self.model = model

    @abstractmethod
    def list_tensors(self) -> dict[str, ModelTensor]:
        """Return the tensors by name. Tied weights have several names and one handle."""

    @abstractmethod
    def read(self, tensor: ModelTensor) -> Array:
        """Return a tensor's values, which may share its memory."""

    @abstractmethod
    def write(self, tensors: Mapping[str, ModelTensor], arrays: Mapping[str, Array]) -> None:
        """Copy each array into the tensor of the same name."""

    def read_sample(self, tensor: ModelTensor, step: int) -> Array:
        """Return every `step`-th value of a tensor."""
        return self.read(tensor).ravel()[::step]

    def match_names(self, pattern: str, tensors: Mapping[str, ModelTensor]) -> list[str]:
        """Return the names of the tensors that an entry of `local` covers."""
        return [name for name in tensors if matches_pattern(name, pattern)]

    def describe_names(self, tensors: Mapping[str, ModelTensor]) -> str:
        """Return a sentence with examples of what `local` can name."""
        return f"The model's last tensors are {', '.join(list(tensors)[-6:])}."

    def list_attributes(self) -> dict[str, ModelTensor]:
        """Return the arrays and lookup tables that the framework neither trains nor saves. Their
        handles are NumPy arrays.
        """
        return {}

    def list_labels(self, names: Collection[str]) -> list[str]:
        """Return the user's names for the parts that the tensors `names` hold by position."""
        return []

    def check_optimizer(self) -> None:  # noqa: B027
        """Raise ModelError if the model's own optimizer cannot train in rounds."""

    # Keras and PyTorch have several ways of naming one model's tensors.

    def rename_attributes(self, attributes: Mapping[str, ModelTensor]) -> dict[str, ModelTensor]:
        """Return the attributes that the first view has listed, under the names of this one."""
        return dict(attributes)

    def name_for_new_task(self, local: Identities) -> Framework:
        """Return the view of this model that a new card describes."""
        return self

    def list_variants(self, names: Collection[str], local: Identities) -> list[Framework]:
        """Return the views of this model that a card with these names may describe, the most likely
        first.
        """
        return [self]

    def translate(
        self, names: Collection[str], tensors: Mapping[str, ModelTensor]
    ) -> dict[str, str]:
        """Return the name in `tensors` for each name of a card or file, or else that name."""
        return {name: name for name in names}


def check_has_shape(name: str, tensor: ModelTensor) -> None:
    """Raise ModelError if a tensor is lazy, so that it can be neither read nor written."""
    if tensor.treatment == "lazy":
        raise ModelError(
            f"The lazy tensor {name!r} has no shape yet. Call the model on one batch first."
        )


def select_averaged(tensors: Mapping[str, ModelTensor]) -> dict[str, ModelTensor]:
    """Return the floating-point parameters and buffers."""
    return {
        name: tensor
        for name, tensor in tensors.items()
        if tensor.treatment in ("parameter", "buffer", "variance") and not tensor.is_integer
    }


def is_class_weight(name: str, array: Any) -> bool:
    """Return True if an array that is not trained has the name and shape of class weights."""
    return name.endswith(CLASS_WEIGHT_NAMES) and len(array.shape) <= 1


def classify_attribute(name: str, array: Array) -> Treatment:
    """Return the treatment of an array that a layer holds outside the framework's state."""
    is_scratch = "example_input" in name or array.dtype.kind in "OSUMm"
    return "ignored" if is_scratch or is_class_weight(name, array) else "derived"


def expand_sequences(attributes: Mapping[str, Any]) -> dict[str, Any]:
    """Return an object's attributes, and the items of its public lists and tuples."""
    expanded = dict(attributes)
    for key, value in attributes.items():
        if isinstance(value, list | tuple) and not key.startswith("_"):
            expanded |= {f"{key}.{index}": item for index, item in enumerate(value)}
    return expanded


def matches_pattern(name: str, pattern: str, separator: str = ".") -> bool:
    """Return True if `pattern` is the name, a prefix of it or a glob pattern that matches it."""
    is_prefix = name.startswith(pattern.rstrip(separator) + separator)
    return name == pattern or is_prefix or fnmatchcase(name, pattern)


def classify_by_name(name: str, default: Treatment) -> Treatment:
    """Return the treatment of a running statistic, or `default` if the name is not that of one."""
    for ending, treatment in STATISTICS.items():
        if name.endswith(ending):
            return treatment
    return default
