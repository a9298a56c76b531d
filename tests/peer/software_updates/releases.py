"""Small signed releases for tests. Their wheels run this source tree under another version
number.
"""

import itertools
import random
import sysconfig
import time
import zipfile
from pathlib import Path

import peer
from peer.software_updates.bundles import write_bundle
from peer.software_updates.cache import hash_file
from peer.software_updates.installation import Installation, Trust
from peer.software_updates.platforms import EXTRAS, PYTHON, detect_platform
from protocol.membership.keys import key_from_seed, peer_id
from protocol.signed_envelopes import sign_card
from protocol.software_releases import (
    RELEASE,
    RELEASE_KEYS,
    Release,
    ReleaseCards,
    ReleaseKeys,
    ReleaseTarget,
    Wheel,
)

ROOT, SIGNER, STRANGER = (key_from_seed(bytes([k]) * 32) for k in (1, 2, 3))
FINGERPRINT = peer_id(ROOT).hex()
SEQUENCES = itertools.count(100)
SOURCE_PATHS = (str(Path(peer.__file__).parents[1]), sysconfig.get_path("purelib"))


def build_wheel(folder, version, startup="pass", paths=SOURCE_PATHS, defect=None):
    """Build a wheel that needs three parts to transfer, and imports Chinwag and its dependencies
    from `paths`.

    `startup` is a line of code that runs whenever its interpreter starts. With a `defect`, the
    wheel has its own copy of Chinwag, which runs that code when it is imported.
    """
    path, info = folder / f"chinwag-{version}-py3-none-any.whl", f"chinwag-{version}.dist-info"
    lines = [*paths, f"import os, sys, peer; peer.__version__ = {version!r}; {startup}"]
    with zipfile.ZipFile(path, "w") as wheel:
        wheel.writestr("release.pth", "\n".join(lines) + "\n")
        wheel.writestr("padding", random.Random(0).randbytes(150_000))
        if defect is None:
            wheel.writestr("peer/home/database.py", "SCHEMA_VERSION: Final = 1\n")
        else:
            copy_packages(wheel, defect)
        wheel.writestr(
            f"{info}/METADATA", f"Metadata-Version: 2.1\nName: chinwag\nVersion: {version}\n"
        )
        wheel.writestr(
            f"{info}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n"
        )
        wheel.writestr(f"{info}/RECORD", "")
    return path


def copy_packages(wheel, defect):
    root = Path(SOURCE_PATHS[0])
    for package in ("chinwag", "peer", "protocol"):
        for file in (root / package).rglob("*"):
            name = file.relative_to(root).as_posix()
            if name == "peer/__init__.py":
                wheel.writestr(name, file.read_text() + defect)
            elif file.is_file() and "__pycache__" not in file.parts:
                wheel.write(file, name)


def build_bundle(
    folder,
    version="90.0.0",
    *,
    startup="pass",
    defect=None,
    root=ROOT,
    signer=SIGNER,
    keys=None,
    platform=None,
    **changes,
):
    file, expires = build_wheel(folder, version, startup, defect=defect), int(time.time()) + 86_400
    wheel = Wheel(file.name, file.stat().st_size, hash_file(file))
    certified = ReleaseKeys(
        **{"generation": 1, "signers": (peer_id(SIGNER),), "expires": expires} | (keys or {})
    )
    fields = {
        "product": "chinwag",
        "generation": certified.generation,
        "sequence": next(SEQUENCES),
        "version": version,
        "expires": expires,
    }
    fields |= {
        "store_format": 1,
        "extras": tuple(EXTRAS),
        "targets": (ReleaseTarget(platform or detect_platform(), PYTHON, (wheel,)),),
    }
    manifest = Release(**fields | changes)
    cards = ReleaseCards(
        sign_card(RELEASE_KEYS, certified.encode(), root),
        sign_card(RELEASE, manifest.encode(), signer),
    )
    write_bundle(path := folder / f"{fields['sequence']}.bundle", cards, {wheel.digest: file})
    return path


def pin_root(home, **options):
    installation = Installation(home)
    installation.write("trust", Trust(FINGERPRINT, **options))
    return installation
