"""SPEC clauses and sentences that black-box cases cannot test, each with the reason. Unit tests
cover them for the reference implementation.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

UNTESTABLE: Final[Mapping[str, str]] = {
    "3.3.5": "binds later versions of this document",
    "2.5.5": "binds later versions of this document",
    "5.3.6": "by 7.4.1 no honest weights come near these numbers: tests/protocol/test_tensors.py, and the vectors",
    "7.1.7": "binds later versions of this document",
    "11.4.2": "the layout of the vectors is defined by the reference implementation: tests/peer/learning/trees/test_auto_bins.py",
    "13.4.2": "the kit cannot accept a study for the owner: tests/peer/core/studies/test_coordinator.py",
    "13.8.2": "the kit cannot accept a study for the owner: tests/protocol/studies/test_star_sum.py",
    "13.9.1": "the kit cannot accept a study for the owner: tests/peer/core/studies/test_large_studies.py",
    "13.4.3": "noise and charges are hidden by the masks: tests/peer/core/studies/test_coordinator.py",
    "17.1.4": "sitting out is optional, so no case can require it: tests/soak/test_submodel_releases.py",
    "18.2.2": "the kit cannot pin a release key for the owner: tests/peer/software_updates/test_bundles.py",
    "21.1.2": "the kit's target holds an authority already: tests/fuzz/membership.py",
}

UNTESTABLE_SENTENCES: Final[Mapping[tuple[str, str], str]] = {
    (
        "3.10.8",
        "A whole message",
    ): "a target may cut its stream into pieces of any smaller size: tests/protocol/relay/test_stream.py",
}
"""The reason for each sentence without a case, by its clause and a phrase that identifies it."""
