"""Run `chinwag join` as a conformance target in a temporary home. The exit code is 0 if the device
joined.
"""

from __future__ import annotations

import subprocess
import sys
import tempfile
from pathlib import Path

from peer.client import subprocesses
from peer.home.pending_join import load_pending_join

if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="chinwag-") as home:
        argv = subprocesses.command_line(
            "chinwag", "--home", home, "join", sys.argv[1], "--name", "guest"
        )
        code = subprocess.run(argv, check=False, cwd=home).returncode
        # The command also succeeds if it leaves a request for the daemon to complete.
        sys.exit(code or load_pending_join(Path(home)) is not None)
