"""Static and one-peer exponential graphs, as a choice of partners.

Ying, Yuan, Chen, Hu, Pan and Yin, "Exponential Graph is Provably Efficient for Decentralized Deep
Training", NeurIPS 2021. A peer averages with those that are 1, 2, 4, … places away on a ring. The
static graph uses all these hops in every round, and the one-peer graph uses them in turn. If the
number of peers is a power of two, one such cycle yields the exact average.
"""


def choose_partners(
    peer: int, neighbours: list[int], round: int, n_peers: int, fanout: int
) -> list[int]:
    """Return the neighbours at the next `fanout` hops of the cycle."""
    n_hops = (n_peers - 1).bit_length()
    first = (round - 1) * fanout
    hops = [2 ** (step % n_hops) for step in range(first, first + fanout)]
    return [other for other in neighbours if (other - peer) % n_peers in hops]
