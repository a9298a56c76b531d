"""Graphs that the user supplies as edge lists. `site_order.py` orders their nodes as peers.

An edge is a two-way link, unless the graph is given as `{directed = EDGES}`.
"""

from __future__ import annotations

import csv
import re
import warnings
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from .release_defaults import Release
from .sources.site_order import order_names, warn_of_order
from .topology import NoSuchGraph, Pairs, sort_edges

HEADERS: Final = (["source", "target"], ["from", "to"], ["src", "dst"])
"""The first lines that count as a header even if the nodes have names instead of numbers."""


@dataclass(frozen=True, slots=True)
class Graph:
    """A graph on the peers 0 to `n_peers` - 1. `has_attributes` is true if the user's edges
    had weights or other data.
    """

    n_peers: int
    edges: Pairs
    has_attributes: bool
    is_directed: bool = False
    nodes: tuple[str, ...] = ()
    """The name of each peer's node."""

    @property
    def names(self) -> tuple[str, ...]:
        """The nodes, unless they are only numbered."""
        return () if _are_numbers(self.nodes) else self.nodes


def is_edge_list(value: Any) -> bool:
    """Return True if `value` is a list of edges, each of which starts with two node labels."""
    if not isinstance(value, list) or not value:
        return False
    return all(
        isinstance(edge, list)
        and len(edge) >= 2
        and all(isinstance(node, int | str) for node in edge[:2])
        for edge in value
    )


def is_directed_graph(value: Any) -> bool:
    """Return True if `value` is a table whose only key is `directed`."""
    return isinstance(value, dict) and value.keys() == {"directed"}


def load_graph(source: Any, folder: str, release: Release | None = None) -> Graph:
    """Build a graph from a list of edges, or from the path of a file that holds one. Raise
    `NoSuchGraph` if it is invalid.
    """
    is_directed = is_directed_graph(source)
    if is_directed:
        source = source["directed"]
    if isinstance(source, str):
        source = _read_edges(Path(folder) / Path(source).expanduser())
    if not is_edge_list(source):
        raise NoSuchGraph(
            "a graph needs one or more edges, each a pair of whole numbers or names, such as [[0, 1], [1, 2]]"
        )
    pairs = [(str(edge[0]), str(edge[1])) for edge in source]
    for first, second in pairs:
        if first == second:
            raise NoSuchGraph(
                f"the node {first} has an edge to itself; remove it, since a peer always has its own model"
            )
    nodes = sorted({node for pair in pairs for node in pair})
    if _are_numbers(nodes):
        nodes.sort(key=int)
    nodes = [nodes[index] for index in order_names(nodes, release)]
    numbers = {node: number for number, node in enumerate(nodes)}
    numbered = {(numbers[first], numbers[second]) for first, second in pairs}
    edges = tuple(sorted(numbered)) if is_directed else sort_edges(numbered)
    return Graph(
        len(nodes), edges, any(len(edge) > 2 for edge in source), is_directed, tuple(nodes)
    )


def list_networkx_edges(graph: Any, release: Release | None = None) -> list[list[Any]]:
    """Return the edge list of a NetworkX graph, with its weights. Raise `NoSuchGraph` if it has an
    isolated node.
    """
    for node, degree in graph.degree:
        if degree == 0:
            raise NoSuchGraph(f"the node {node!r} has no edge; connect it or remove it")
    try:
        nodes = sorted(graph.nodes)
    except TypeError:  # The labels have different types.
        nodes = sorted(graph.nodes, key=str)
    is_named = all(isinstance(node, str) for node in nodes) and not _are_numbers(nodes)
    if not is_named and any(isinstance(node, str) for node in nodes):
        nodes = [nodes[index] for index in order_names(list(map(str, nodes)), release)]
        for warning in warn_of_order("The nodes of a graph", list(map(str, nodes))):
            warnings.warn(warning, stacklevel=1)
    labels = {node: node if is_named else number for number, node in enumerate(nodes)}
    edges = []
    for first, second, weight in graph.edges(data="weight"):
        edge = [labels[first], labels[second]]
        if weight not in (None, 1):
            edge.append(weight)
        edges.append(edge)
    return edges


def _read_edges(path: Path) -> list[list[str]]:
    """Read a file with one edge per line, whose nodes are separated by a comma, a semicolon or
    white space.
    """
    try:
        text = path.read_text("utf-8-sig")
    except OSError as error:
        raise NoSuchGraph(f"{path} cannot be read: {error.strerror}") from None
    except UnicodeDecodeError:
        raise NoSuchGraph(f"{path} is not UTF-8 text") from None
    edges = []
    for number, line in enumerate(text.splitlines(), 1):
        fields = _split_line(line)
        if len(fields) == 1:
            raise NoSuchGraph(f"line {number} of {path} does not name two nodes")
        if fields:
            edges.append(fields)
    if len(edges) > 1 and _is_header(edges[0], edges[1:]):
        del edges[0]
    return edges


def _split_line(line: str) -> list[str]:
    content = line.partition("#")[0]
    # NetworkX writes the attributes of an edge as a dictionary, even if there are none.
    nodes, _, attributes = content.replace("{}", "").partition("{")
    separator = re.search(r"[,;\t]", nodes)
    fields = nodes.split()
    if separator is not None:
        [fields] = csv.reader([nodes], delimiter=separator[0], skipinitialspace=True)
    return [field.strip() for field in [*fields, attributes] if field.strip()]


def _is_header(first: list[str], others: list[list[str]]) -> bool:
    names = [field.lower() for field in first[:2]]
    has_number = any(name.isdecimal() for name in names)
    return names in HEADERS or (not has_number and all(_are_numbers(edge[:2]) for edge in others))


def _are_numbers(labels: Sequence[str]) -> bool:
    return all(re.fullmatch(r"-?\d+", label) for label in labels)
