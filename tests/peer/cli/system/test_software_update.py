"""Tests of the publisher's and the owner's update commands."""

import pytest

from peer.software_updates.platforms import detect_platform
from tests.peer.software_updates.releases import FINGERPRINT, build_bundle, build_wheel


def test_updates_are_off_until_the_owner_confirms_a_key(chinwag, tmp_path):
    bundle = str(build_bundle(tmp_path))
    chinwag("init")
    assert "64 hexadecimal" in chinwag("update", "trust", FINGERPRINT[:16], "--yes").err
    assert "can read this device's data" in chinwag("update", "trust", FINGERPRINT).err
    assert "no release key is pinned" in chinwag("update", "import", bundle).err
    assert (
        chinwag("update", "trust", FINGERPRINT.upper(), "--yes", "--json").json["state"]
        == "waiting"
    )
    assert "90.0.0 is ready" in chinwag("update", "import", bundle).out
    assert "Confirm with --yes" in chinwag("update", "apply").err
    assert chinwag("update", "off", "--json").json["state"] == "off"
    assert chinwag("update", "apply", "--yes").code == 4


@pytest.mark.slow
def test_published_bundle_is_accepted(chinwag, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    root, signer = (
        chinwag("release", "keygen", name).out.strip() for name in ("root.pem", "signer.pem")
    )
    assert "exists" in chinwag("release", "keygen", "root.pem").err
    assert (
        "not overwritten"
        in chinwag("release", "certify", signer, "--root", "root.pem", "-o", "root.pem").err
    )
    chinwag("release", "certify", signer, "--root", "root.pem")
    build = [
        "release",
        "build",
        str(build_wheel(tmp_path, "90.0.0")),
        "--platform",
        detect_platform(),
        "--json",
        "--key",
    ]
    assert "does not certify" in chinwag(*build, "root.pem").json["error"]
    bundle = chinwag(*build, "signer.pem").json["file"]
    chinwag("init")
    chinwag("update", "trust", root, "--yes")
    assert chinwag("update", "import", bundle, "--json").json["release"] == "90.0.0"
