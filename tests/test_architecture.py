"""Static checks on the source tree. import-linter enforces the package layers (setup.cfg)."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from graphlib import TopologicalSorter
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[1]
SOURCES = ("protocol", "peer", "scenarios", "chinwag", "benchmarks", "tests", ".ci")

UNSAFE = {"pickle", "cPickle", "joblib", "dill", "cloudpickle", "shelve", "marshal"}
"""Serialization modules that can execute code while loading."""

VAGUE_NAMES = {
    "utils",
    "util",
    "helpers",
    "helper",
    "common",
    "manager",
    "handler",
    "data",
    "misc",
    "tools",
}
"""File names that are too vague to describe their contents."""

KIND_CLASSES = "Task|UnsupportedTask|StudyCard|Participation|CustomRun|UnsupportedTaskOffer|(Task|Custom|Vertical|Study)(Activity|Use)"
KIND_NAMES = '"(task|custom|study|vertical)"'
KIND_TEST = re.compile(
    "|".join(
        [
            rf"isinstance\([^)\n]*(?<![\w.])({KIND_CLASSES})\b",
            rf"case ({KIND_CLASSES})\(",
            rf"([=!]= |case |kind\S* (not )?in \(){KIND_NAMES}",
            r'"custom" (not )?in ',
        ]
    )
)
"""A line that branches on the kind of an activity, instead of calling the interface that the kinds
share.
"""


def modules(*folders: str, containing: str = "") -> Iterator[tuple[str, ast.Module]]:
    """Parse the modules whose text matches the regular expression `containing`."""
    for path in sorted(path for folder in folders for path in (ROOT / folder).rglob("*.py")):
        text = path.read_text(encoding="utf-8")
        if re.search(containing, text):
            yield path.relative_to(ROOT).as_posix(), ast.parse(text)


def imports(tree: ast.Module) -> set[str]:
    """Return the top-level package of every absolute import, including imports inside functions."""
    names = set()
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            names |= {alias.name.partition(".")[0] for alias in node.names}
        elif isinstance(node, ast.ImportFrom) and node.level == 0 and node.module:
            names.add(node.module.partition(".")[0])
    return names


@pytest.mark.slow
def test_unsafe_serializers_are_not_imported() -> None:
    """A sweep passes the user's functions to the user's own workers, as multiprocessing and Dask do
    with every job, and the testbed to its training scripts. The other exception tests that pickled
    estimators load in newer versions.
    """
    candidates = modules(*SOURCES, containing="|".join(UNSAFE))
    found = {name: imports(tree) & UNSAFE for name, tree in candidates}
    assert found.pop("scenarios/sweep_executors.py") == {"cloudpickle"}
    assert found.pop("scenarios/testbed/script_jobs.py") == {"cloudpickle"}
    assert [name for name, unsafe in found.items() if unsafe] == ["tests/promises/notebook.py"]


@pytest.mark.slow
def test_every_module_has_a_docstring() -> None:
    folders = set(SOURCES) - {"tests"}
    assert [
        name for name, tree in modules(*folders) if tree.body and not ast.get_docstring(tree)
    ] == []


def test_no_file_has_a_vague_name() -> None:
    found = [
        path.relative_to(ROOT)
        for folder in SOURCES
        for path in (ROOT / folder).rglob("*")
        if "__pycache__" not in path.parts
    ]
    assert found
    assert [str(path) for path in found if path.stem in VAGUE_NAMES] == []


@pytest.mark.slow
def test_only_the_decoders_test_the_kind_of_an_activity() -> None:
    """The daemon decodes a signed card into its kind, and its clients decode the daemon's
    description.
    """
    found = {}
    for folder in ("protocol", "peer", "chinwag"):
        for path in (ROOT / folder).rglob("*.py"):
            count = len(KIND_TEST.findall(path.read_text(encoding="utf-8")))
            if count:
                found[path.relative_to(ROOT).as_posix()] = count
    assert found == {
        "peer/core/tasks/table.py": 3,
        "peer/core/tasks/activity_kinds.py": 1,
        # The conformance kit builds a signed document of each type.
        "protocol/conformance/cases/forward_compat.py": 1,
        # `Terms.is_study`: the release rule states different conditions for a study's frozen rows
        # and a task's live file.
        "protocol/release_rule/plans.py": 1,
    }


def is_packed(node: ast.AST) -> bool:
    """Return whether the node is a conditional expression or a parallel assignment."""
    if isinstance(node, ast.Assign):
        is_unpacking = isinstance(node.targets[0], ast.Tuple)
        return is_unpacking and isinstance(node.value, ast.Tuple | ast.GeneratorExp)
    return isinstance(node, ast.IfExp)


@pytest.mark.slow
def test_no_conditional_expression_or_parallel_assignment_spans_lines() -> None:
    places = [
        f"{name}:{node.lineno}"
        for name, tree in modules("peer", "protocol", "chinwag", "scenarios", "benchmarks")
        for node in ast.walk(tree)
        if is_packed(node) and node.lineno != node.end_lineno
    ]
    assert not places, "write these as plain statements"


def test_modules_of_the_page_have_no_import_cycle() -> None:
    imports = {}
    for path in (ROOT / "peer/web/page/js").resolve().rglob("*.js"):
        names = re.findall(r'\b(?:from|import) "(\.[^"]+)"', path.read_text("utf-8"))
        imports[path] = [(path.parent / name).resolve() for name in names]
    assert any(imports.values())
    # A cycle raises CycleError, which lists its files.
    assert set(TopologicalSorter(imports).static_order()) == set(imports)


def imports_a_test_module(tree: ast.Module) -> bool:
    for node in ast.walk(tree):
        if isinstance(node, ast.Import | ast.ImportFrom):
            names = [getattr(node, "module", None) or "", *(alias.name for alias in node.names)]
            if any(name.rpartition(".")[2].startswith("test_") for name in names):
                return True
    return False


def test_no_further_file_imports_from_a_test_module() -> None:
    listed = (ROOT / "tests/importers_of_tests.txt").read_text("utf-8").splitlines()[1:]
    found = [
        name for name, tree in modules("tests", containing="test_") if imports_a_test_module(tree)
    ]
    assert sorted(found) == listed
