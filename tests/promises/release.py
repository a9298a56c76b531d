"""Helpers that run a past release, identified by its commit, alongside the current code.

`kept/COMMIT-code.tar.xz` holds the daemon's source, since shallow clones lack the history. The
release shares the current Python and libraries. Its own packages take precedence through the
working directory and PYTHONPATH.
"""

from __future__ import annotations

import io
import lzma
import os
import subprocess
import tarfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import pytest

from scenarios.lan import Host

from .promised import RELEASES

ARCHIVES: Final = Path(__file__).parent / "kept"
"""Folder with two archives per release. Archives are never removed."""

PREVIOUS: Final = "04390d92"
"""The commit of the release whose peers must keep learning with the current code."""

VERSIONS: Final = {**RELEASES, PREVIOUS: "0.15.0"}

ALL_PATHS: Final = ("protocol", "peer", "scenarios", "chinwag.py")
DAEMON_PATHS: Final = (
    "protocol",
    "peer",
    ":!protocol/SPEC.md",
    ":!protocol/spec",
    ":!protocol/conformance",
)


def from_history(commit: str, paths: Sequence[str] = DAEMON_PATHS) -> bytes | None:
    """Return a release's files as a tar archive, or None if the commit is not in this clone."""
    found = subprocess.run(
        ["git", "archive", commit, "--", *paths],
        cwd=ARCHIVES.parents[2],
        capture_output=True,
        check=False,
    )
    return found.stdout if found.returncode == 0 else None


def from_archive(commit: str) -> bytes:
    """Return a release's files as a tar archive, read from the checked-in copy."""
    return lzma.decompress((ARCHIVES / f"{commit}-code.tar.xz").read_bytes())


def install_previous(folder: Path) -> Path:
    """Extract the previous release, or skip the test in a clone that lacks its commit."""
    code = from_history(PREVIOUS, ("chinwag", "peer", "protocol", "scenarios"))
    if code is None:
        pytest.skip("this clone lacks the commit of the previous release")
    return install(PREVIOUS, folder, code)


def install(commit: str, folder: Path, code: bytes | None = None) -> Path:
    """Extract a release into a folder with package metadata, so that its daemon reports its own
    version.
    """
    with tarfile.open(fileobj=io.BytesIO(code or from_archive(commit))) as archive:
        archive.extractall(folder)
    about = folder / f"chinwag-{VERSIONS[commit]}.dist-info"
    about.mkdir()
    (about / "METADATA").write_text(
        f"Metadata-Version: 2.1\nName: chinwag\nVersion: {VERSIONS[commit]}\n"
    )
    return folder


class ReleasedHost(Host):
    """A LAN host that runs Chinwag from the source in `tree`."""

    def __init__(self, host: Host, tree: Path) -> None:
        super().__init__(host._lan, host.number)
        self.tree = tree

    def popen(
        self, argv: Sequence[str], env: Mapping[str, str] | None = None, **kw: Any
    ) -> subprocess.Popen[Any]:
        environment = {**(os.environ if env is None else env), "PYTHONPATH": str(self.tree)}
        return super().popen(argv, env=environment, cwd=self.tree, **kw)
