"""Run commands for one home folder in a single interpreter, which a test starts on a host.

Each input line is a `chinwag` command or "browse", and is answered by one line of JSON.
"""

import asyncio
import json
import sys
from importlib import import_module

from peer.cli import main
from peer.discovery.mdns import browse

JOIN_MODULES = (
    "peer.links.join_client",
    "peer.home.store",
    "peer.relay.inviter_connection",
)
"""The modules that `join` would otherwise load while it is being timed."""

if __name__ == "__main__":
    for name in JOIN_MODULES:
        import_module(name)
    for line in sys.stdin:
        words = line.split()
        if words == ["browse"]:
            found = asyncio.run(browse(None, "auto"))
            print(json.dumps([addresses[0][0] for addresses in found]))
        else:
            main(["--home", sys.argv[1], *words, "--json"])
        sys.stdout.flush()
