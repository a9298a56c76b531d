"""Mutants of forwarding (SPEC 23)."""

from .mutant import Mutant

COORDINATOR = "peer/core/forwarding/coordinator.py"
SWITCH = "peer/core/forwarding/stream_switch.py"

FORWARDING_MUTANTS = (
    Mutant(
        "omits-released-neighbours",
        COORDINATOR,
        "others=tuple(sorted(others)),",
        "others=(),",
        ("23.1.1",),
    ),
    Mutant(
        "alters-forwarded-data",
        SWITCH,
        "receiver.queue.send(data)",
        "receiver.queue.send(data[::-1])",
        ("23.3.1",),
    ),
    Mutant(
        "forwards-any-path",
        COORDINATOR,
        "if path[position - 1] != link.peer:",
        "if False:",
        ("23.3.2",),
    ),
    Mutant(
        "ignores-stream-credit",
        "protocol/forwarding/flow_control.py",
        "self.credit_bytes = INITIAL_WINDOW_BYTES",
        "self.credit_bytes = MAX_WINDOW_BYTES",
        ("23.3.3",),
    ),
    Mutant(
        "drops-data-at-stream-end",
        SWITCH,
        "if other.queue and not other.is_closed:",
        "if False:",
        ("23.3.4",),
    ),
    Mutant(
        "rate-limits-forwarders",
        "peer/core/overlay/reputation.py",
        "for message in charged]",
        "for message in messages]",
        ("23.3.5",),
    ),
    Mutant(
        "credit-is-absolute",
        "protocol/forwarding/flow_control.py",
        "min(self.credit_bytes + size_bytes, MAX_WINDOW_BYTES)",
        "min(size_bytes, MAX_WINDOW_BYTES)",
        ("23.3.3",),
    ),
    Mutant(
        "credit-one-way",
        SWITCH,
        "        if grant_bytes:\n",
        "        if grant_bytes and (sender is stream.source or not stream.is_forwarded):\n",
        ("23.3.3",),
    ),
    Mutant(
        "forwards-to-last-hop",
        COORDINATOR,
        "self._find_hop(path[position + 1])",
        "self._find_hop(path[-1])",
        ("23.3.1",),
    ),
    Mutant(
        "no-streams-to-itself",
        COORDINATOR,
        "self.context.me not in path[1:]",
        "self.context.me not in path[1:-1]",
        ("23.3.1",),
    ),
    Mutant(
        "overlooks-lost-origin",
        SWITCH,
        "(stream.source, stream.target):\n                is_lost",
        "(stream.target,):\n                is_lost",
        ("23.3.4",),
    ),
)
