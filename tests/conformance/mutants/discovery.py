"""Mutants of discovery (SPEC 3.9)."""

from .mutant import Mutant

DISCOVERY_MUTANTS = (
    Mutant(
        "mdns-default-port", "peer/discovery/mdns.py", "port=self._port,", "port=8786,", ("3.9.1",)
    ),
)
