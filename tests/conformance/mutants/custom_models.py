"""Mutants of the gossip of custom models (SPEC 14.10). Only the vectors can catch them."""

from .mutant import Mutant

CUSTOM_MODEL_MUTANTS = (
    Mutant(
        "exact-parts-off-by-one",
        "peer/learning/custom_models/weight_codec.py",
        "tensor.size <= exact_size",
        "tensor.size < exact_size",
        ("14.10.2",),
    ),
    Mutant(
        "paced-control-sign",
        "peer/core/custom_models/gossip_replica.py",
        "self.control[block] += step",
        "self.control[block] -= step",
        ("14.10.9",),
    ),
)
