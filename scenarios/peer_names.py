"""Finding the peers that a scenario names by index, by name or by site."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from peer.text.formatting import format_list

from .cells import ScenarioError
from .edge_lists import Graph
from .topology import Pairs, sort_edges


def name_peers(count: int) -> list[str]:
    return [f"peer-{number:0{len(str(count - 1))}d}" for number in range(count)]


def index_names(count: int, sites: Sequence[str]) -> dict[str, int]:
    """Return the index of each peer by its name, and by that of its site or file."""
    return {name: k for names in (name_peers(count), sites) for k, name in enumerate(names)}


def find_peers(
    references: Iterable[int | str], count: int, sites: Sequence[str], setting: str
) -> tuple[int, ...]:
    """Return the indices of the peers that a `setting` lists. Raise `ScenarioError` for an unknown
    one.
    """
    names = index_names(count, sites)
    indices = []
    for reference in references:
        index = names.get(reference, -1) if isinstance(reference, str) else reference
        if not 0 <= index < count:
            known = f" The sites are {format_list(sites)}." if sites else ""
            raise ScenarioError(
                f"{setting}: there is no peer {reference!r}; there are {count}, and the first is 0.{known}"
            )
        indices.append(index)
    return tuple(indices)


def place_edges(graph: Graph, sites: Sequence[str]) -> Pairs:
    """Return a graph's edges between the indices of the peers.

    The nodes become peers in their order, unless that puts one that is named like a site in the
    place of another. Each must then name its peer, or `ScenarioError` is raised.
    """
    places = {site.casefold(): index for index, site in enumerate(sites)}
    if all(places.get(name.casefold(), k) == k for k, name in enumerate(graph.names)):
        return graph.edges
    references = [int(n) if n.isdecimal() and n not in sites else n for n in graph.nodes]
    peers = find_peers(references, graph.n_peers, sites, "[peers] topology")
    for node, peer in zip(graph.nodes, peers, strict=True):
        if peers.count(peer) > 1:
            raise ScenarioError(f"[peers] topology: {node!r} and another node name the same peer.")
    edges = {(peers[first], peers[second]) for first, second in graph.edges}
    return tuple(sorted(edges)) if graph.is_directed else sort_edges(edges)
