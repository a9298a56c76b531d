"""Mutants of device sketches (SPEC 7.10) and record offers (SPEC 6.5.10, 6.5.11)."""

from .mutant import Mutant

COUNTS = "peer/core/gossip/device_count_sync.py"
OFFERS = "peer/core/overlay/record_offers.py"

DEVICE_COUNT_MUTANTS = (
    Mutant(
        "closes-on-malformed-sketch",
        "protocol/connection.py",
        "            if frame.type not in self._skipped_types:\n",
        "            raise\n            if frame.type not in self._skipped_types:\n",
        ("7.10.1",),
    ),
    Mutant(
        "sorts-hashes-downwards",
        "peer/core/gossip/state/device_sketch.py",
        "sorted(distinct)[:MAX_HASHES]",
        "sorted(distinct, reverse=True)[:MAX_HASHES]",
        ("7.10.2",),
    ),
    Mutant(
        "merges-sketches-of-other-epochs",
        COUNTS,
        "if Epoch(message.number, PeerId(message.starter)) == part.sketch_epoch:",
        "if True:",
        ("7.10.3",),
    ),
    Mutant(
        "requests-known-records",
        OFFERS,
        "            if tag in held:\n",
        "            if False:\n",
        ("6.5.10",),
    ),
    Mutant(
        "ignores-record-requests",
        OFFERS,
        "offered = self._offered.get(link.id, {})",
        "offered = {}",
        ("6.5.11",),
    ),
)
