"""Helpers for starting Chinwag child processes and cleaning up after their parent exits.

A child detects its parent's exit when the pipe on its stdin closes. This works on every platform,
however the parent ends, and does not rely on signals or on process ids, which can be reused.

`python -m peer.client.subprocesses FOLDER` is the demo's cleanup process: it waits for stdin to
close and then deletes the folder.
"""

from __future__ import annotations

import os
import subprocess
import sys
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

CLEANUP_TIMEOUT_S: Final = 15.0
"""Time to keep retrying a folder deletion. Orphaned daemons keep writing for a few seconds before
they exit.
"""


def command_line(module: str, *arguments: str) -> list[str]:
    """Return the command line that runs `module` with the current Python interpreter.

    The working directory stays off `sys.path`, where a file such as protocol.py would hide one of
    Chinwag's packages.
    """
    return [sys.executable, "-P", "-m", module, *arguments]


def environment(**more: str) -> Mapping[str, str]:
    """Return the current environment plus `more`, with PYTHONPATH set so that a child imports this
    copy of Chinwag.
    """
    root = str(Path(__file__).parents[2])
    paths = [
        root,
        *(p for p in os.environ.get("PYTHONPATH", "").split(os.pathsep) if p and p != root),
    ]
    return os.environ | {"PYTHONPATH": os.pathsep.join(paths)} | more


def new_session_options() -> dict[str, Any]:
    """Return Popen arguments that shield a child from Ctrl-C in this terminal."""
    if sys.platform == "win32":
        return {"creationflags": subprocess.CREATE_NEW_PROCESS_GROUP | subprocess.CREATE_NO_WINDOW}
    return {"start_new_session": True}


def detach_options() -> dict[str, Any]:
    """Return Popen arguments that let a child outlive this process and its terminal."""
    # On Windows, the child gets a hidden console that its own children share. With
    # DETACHED_PROCESS, each of them would open a window.
    return new_session_options()


def spawn_cleanup_process(folder: Path) -> subprocess.Popen[bytes]:
    """Start a process that deletes `folder` when the current process exits, even if it is
    killed.
    """
    return subprocess.Popen(
        command_line(__name__, str(folder)),
        stdin=subprocess.PIPE,
        env=environment(),
        cwd=folder.parent,
        **new_session_options(),
    )


def remove_folder(folder: Path, timeout_s: float = CLEANUP_TIMEOUT_S) -> None:
    """Delete `folder`, retrying for up to `timeout_s` seconds while other processes still write to
    it.
    """
    import shutil

    deadline = time.monotonic() + timeout_s
    while True:
        shutil.rmtree(folder, ignore_errors=True)
        if not folder.exists() or time.monotonic() > deadline:
            return
        time.sleep(0.2)


if __name__ == "__main__":
    while os.read(0, 4096):
        pass
    remove_folder(Path(sys.argv[1]))
