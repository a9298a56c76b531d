"""Classes with deferred methods behave like standard frozen dataclasses."""

import copy
import dataclasses
import inspect
import runpy
import subprocess
import sys

import pytest

from protocol import light_dataclasses

DECORATORS = pytest.mark.parametrize(
    "dataclass", [dataclasses.dataclass, light_dataclasses.dataclass], ids=["standard", "light"]
)

COUNT_GENERATED_METHODS = """
from unittest import mock
import protocol.light_dataclasses as light
with mock.patch.object(light, "_generate_method", wraps=light._generate_method) as generate:
    import protocol.messages
print(generate.call_count)
"""


def declare_reading(dataclass, **options):
    @dataclass(frozen=True, slots=True, **options)
    class Reading:
        """A sensor reading."""

        value: int
        unit: str = "K"
        notes: list = dataclasses.field(default_factory=list, compare=False, repr=False)

        def __post_init__(self):
            if self.value < 0:
                raise ValueError("negative")

    return Reading


@DECORATORS
def test_constructor_applies_defaults_and_validates(dataclass):
    reading = declare_reading(dataclass)
    assert list(inspect.signature(reading).parameters) == ["value", "unit", "notes"]
    assert dataclasses.astuple(reading(1)) == (1, "K", [])
    assert reading(1).notes is not reading(1).notes
    with pytest.raises(ValueError, match="negative"):
        reading(-1)
    with pytest.raises(TypeError):
        declare_reading(dataclass, kw_only=True)(1)


@DECORATORS
def test_instances_compare_hash_and_print_by_their_fields(dataclass):
    reading = declare_reading(dataclass)
    assert reading(1, notes=["calibrated"]) == reading(1)
    assert reading(1) != reading(2)
    assert reading(1) != declare_reading(dataclass)(1)
    assert hash(reading(1)) == hash((1, "K"))
    assert repr(reading(1)).endswith("Reading(value=1, unit='K')")
    by_identity = declare_reading(dataclass, eq=False)
    assert by_identity(1) != by_identity(1)


@DECORATORS
def test_instances_are_frozen_but_can_be_copied(dataclass):
    first = declare_reading(dataclass)(1)
    with pytest.raises(dataclasses.FrozenInstanceError):
        first.value = 2
    with pytest.raises(dataclasses.FrozenInstanceError):
        del first.value
    assert copy.deepcopy(first) == first
    assert dataclasses.replace(first, value=2).value == 2


@DECORATORS
def test_frozen_subclass_adds_fields(dataclass):
    @dataclass(frozen=True, slots=True)
    class Dated(declare_reading(light_dataclasses.dataclass)):
        day: int = 0

    assert dataclasses.astuple(Dated(1, day=3)) == (1, "K", [], 3)
    assert Dated(1, day=3) == copy.deepcopy(Dated(1, day=3))
    assert Dated(1, day=3) != Dated(1, day=4)
    assert hash(Dated(1, day=3)) == hash((1, "K", 3))
    assert repr(Dated(1)).endswith("Dated(value=1, unit='K', day=0)")
    with pytest.raises(dataclasses.FrozenInstanceError):
        Dated(1).day = 2
    with pytest.raises(ValueError, match="negative"):
        Dated(-1)


def test_declared_methods_are_kept():
    @light_dataclasses.dataclass(frozen=True, slots=True)
    class Secret:
        key: bytes

        def __repr__(self):
            return "hidden"

    assert repr(Secret(b"key")) == "hidden"


def test_importing_the_messages_generates_few_methods():
    generated = subprocess.run(
        [sys.executable, "-c", COUNT_GENERATED_METHODS], capture_output=True, text=True, check=True
    ).stdout
    assert int(generated) < 10  # Only the field types are instantiated.


def test_untested_python_gets_the_standard_decorator(monkeypatch):
    monkeypatch.setattr(sys, "version_info", (3, 99, 0))
    namespace = runpy.run_path(light_dataclasses.__file__)
    assert namespace["dataclass"] is dataclasses.dataclass
