"""Run `chinwag join` as a conformance target in a temporary home. The exit code is 0 if the device
joined.
"""

from __future__ import annotations

import subprocess
import sys
import tempfile

from peer.client import subprocesses

if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="chinwag-") as home:
        argv = subprocesses.command_line(
            "chinwag", "--home", home, "join", sys.argv[1], "--name", "guest"
        )
        sys.exit(subprocess.run(argv, check=False, cwd=home).returncode)
