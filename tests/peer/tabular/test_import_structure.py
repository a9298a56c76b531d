"""Tests for the dependencies between the modules of the table reader."""

import ast
import graphlib
from importlib.util import resolve_name
from pathlib import Path

import peer.tabular

ROOT = Path(peer.tabular.__file__).parent


def list_imports(path, package):
    nodes = [node for node in ast.walk(ast.parse(path.read_text())) if isinstance(node, ast.ImportFrom)]
    return {resolve_name("." * node.level + (node.module or ""), package) for node in nodes}


def test_no_module_imports_itself_indirectly_even_inside_a_function():
    graph = {}
    for path in ROOT.rglob("*.py"):
        package = ".".join(["peer", "tabular", *path.relative_to(ROOT).parts[:-1]])
        graph[f"{package}.{path.stem}"] = list_imports(path, package)
    order = list(graphlib.TopologicalSorter(graph).static_order())
    assert order.index("peer.tabular.io.reshaping") < order.index("peer.tabular.io.table")
