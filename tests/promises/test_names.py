"""Tests that every name, argument, command and flag of past releases (promised.py) still works."""

from __future__ import annotations

import ast
import inspect
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from functools import reduce
from importlib import import_module
from pathlib import Path
from typing import Any

import click
import msgspec
import numpy as np
import pytest

import chinwag
from peer.home.config import Home, load_config
from peer.text.errors import Exit
from protocol.moved import load_moves

from . import notebook, promised

pytestmark = pytest.mark.slow_file

MOVED, RENAMED = load_moves()["modules"], load_moves()["attributes"]


def resolve_name(name: str) -> Any:
    """Resolve a dotted name by importing its longest module prefix and looking up the rest as
    attributes.
    """
    parts = name.split(".")
    for count in range(len(parts) - 1, 0, -1):
        try:
            module = import_module(".".join(parts[:count]))
        except ModuleNotFoundError:
            continue
        return reduce(getattr, parts[count:], module)
    raise AssertionError(f"nothing is called {name}")


def find_incompatibilities(was: str, now: inspect.Signature) -> list[str]:
    """List the incompatibilities between an old parameter list (the text after `def f(`) and the
    current signature.
    """
    [function] = ast.parse(f"def f({was}: ...").body
    assert isinstance(function, ast.FunctionDef)
    known = function.args
    places, names = [a.arg for a in known.args], [a.arg for a in [*known.args, *known.kwonlyargs]]
    # Positional defaults align with the last parameters, while keyword-only defaults have one slot
    # each.
    values = [*[None] * (len(places) - len(known.defaults)), *known.defaults, *known.kw_defaults]
    defaults = {
        name: ast.literal_eval(value)
        for name, value in zip(names, values, strict=True)
        if value is not None
    }

    found = {
        name: p
        for name, p in now.parameters.items()
        if name != "self" and p.kind not in (p.VAR_KEYWORD, p.VAR_POSITIONAL)
    }
    by_place = [name for name, p in found.items() if p.kind is p.POSITIONAL_OR_KEYWORD]
    return [
        *([f"by place it takes {by_place}"] if by_place[: len(places)] != places else []),
        *(f"it takes no {name}" for name in names if name not in found),
        *(
            f"{name} has another default"
            for name, value in defaults.items()
            if name in found and found[name].default != value
        ),
        *(
            f"it wants {name}"
            for name, p in found.items()
            if name not in defaults and p.default is p.empty and name not in names
        ),
    ]


@pytest.mark.parametrize("line", [line for line in promised.PYTHON.splitlines() if line])
def test_python_signatures_remain_compatible(line: str) -> None:
    name, is_called, arguments = line.partition("(")
    thing = resolve_name(name)
    if is_called:
        assert find_incompatibilities(arguments, inspect.signature(thing)) == []


def test_signature_check_detects_breaking_changes() -> None:
    was = "a, b=1, *, c=2)"
    assert (
        find_incompatibilities(
            was, inspect.signature(lambda a, b=1, new=0, *, c=2, newer=0, **more: 0)
        )
        == []
    )
    for now in (
        lambda b, a=1, *, c=2: 0,
        lambda a, *, b=1, c=2: 0,
        lambda a, b=1: 0,
        lambda a, b=3, *, c=2: 0,
        lambda a, b=1, *, c=3: 0,
        lambda a, b=1, *, c=2, new: 0,
    ):
        assert find_incompatibilities(was, inspect.signature(now))


@pytest.mark.parametrize("name", MOVED)
def test_moved_module_imports_under_old_name_and_loads_once(name: str) -> None:
    then, now = import_module(name), import_module(MOVED[name])
    own = {
        thing: value
        for thing, value in vars(now).items()
        if not thing.startswith("__") and not inspect.ismodule(value)
    }
    own = {
        thing: value
        for thing, value in own.items()
        if f"{name}.{thing}" not in RENAMED and f"{name}.{thing}" not in MOVED
    }
    assert own or hasattr(now, "__path__")
    assert {thing: getattr(then, thing) for thing in own} == own


def test_renamed_attribute_resolves_under_old_name() -> None:
    for earlier, current in RENAMED.items():
        assert resolve_name(earlier) is resolve_name(current)


@pytest.mark.parametrize(
    ("estimator", "model"),
    [(e, model) for e, models in promised.MODELS.items() for model in models.split()],
)
def test_every_model_name_still_fits(estimator: str, model: str) -> None:
    alone = notebook.fit_estimator(estimator, model)
    assert len(notebook.compute_outputs(alone)) == len(notebook.rows(model))
    assert [
        name for name in promised.LEARNED.split() if name != "classes_" and not hasattr(alone, name)
    ] == []
    assert hasattr(alone, "classes_") == (estimator == "GossipClassifier")


@pytest.mark.parametrize("partition", promised.PARTITIONS.split())
def test_every_partition_name_still_works(partition: str) -> None:
    X, y = np.random.default_rng(1).normal(size=(60, 3)), np.arange(60) % 2
    network = chinwag.Network.local(2, partition=partition, alpha=0.5, seed=1)
    assert chinwag.GossipClassifier("lda", network=network, verbose=False).fit(X, y).peers_ == 2


# Command line


def lines(table: str) -> Iterator[str]:
    """Expand each command line so that every alternative separated by | appears at least once."""
    for line in table.strip().splitlines():
        words = [word.split("|") for word in line.split()]
        for turn in range(max(map(len, words))):
            yield " ".join(choices[turn % len(choices)] for choices in words)


@pytest.fixture
def only_parsed(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Make commands parse their arguments without running, and create the files that they refer
    to.
    """
    monkeypatch.setattr(click.Command, "invoke", lambda command, context: None)
    monkeypatch.chdir(tmp_path)
    for name in ("rows.csv", "one.json", "two.json", "cellar.onnx", "cellar.npz"):
        Path(name).touch()
    for name in ("one", "two", "run", "kit"):
        Path(name).mkdir()


@pytest.mark.usefixtures("only_parsed")
@pytest.mark.parametrize("line", list(lines(promised.COMMANDS)))
def test_commands_accept_all_released_flags(line: str, capsys: pytest.CaptureFixture[str]) -> None:
    around = promised.GLOBAL.split()
    assert chinwag.main([*around, *line.split()]) == 0, capsys.readouterr().err
    assert chinwag.main([*line.split(), *around]) == 0, capsys.readouterr().err


@pytest.mark.usefixtures("only_parsed")
@pytest.mark.parametrize(
    "line", ["task new cellar --model of-nobody", "status --of-nobody", "invite --ttl", "of-nobody"]
)
def test_invalid_command_line_is_usage_error(line: str) -> None:
    assert chinwag.main(line.split()) == promised.EXITS["USAGE"]


def test_exit_codes_are_stable() -> None:
    assert {name: int(Exit[name]) for name in promised.EXITS} == promised.EXITS


@pytest.mark.parametrize("name", promised.SCENARIOS.split())
def test_bundled_scenario_loads_by_name(name: str) -> None:
    assert repr(chinwag.Scenario.load(name)).startswith(f"<Scenario {name}: ")


def test_all_released_settings_still_load(tmp_path: Path) -> None:
    (tmp_path / "config.toml").write_text(promised.SETTINGS)
    config = msgspec.to_builtins(load_config(Home(tmp_path)))
    config["task"] = config.pop("tasks")
    for table, settings in tomllib.loads(promised.SETTINGS).items():
        assert {name: _listed(config[table][name]) for name in settings} == settings


def _listed(value: Any) -> Any:
    return list(value) if isinstance(value, tuple) else value


@pytest.mark.slow
def test_package_with_a_former_modules_name_imports_that_module_only_on_demand():
    code = """
import sys
from chinwag.estimators import backend_interface
assert "sklearn" not in sys.modules
from chinwag.estimators import GossipClassifier
"""
    subprocess.run([sys.executable, "-c", code], check=True)
