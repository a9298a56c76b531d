"""Tests of which bundles a device accepts, and of what it reports about them."""

import time
import zipfile

import pytest

from peer.doctor.checks import check_updates
from peer.software_updates.bundles import import_bundle
from peer.software_updates.cache import ReleaseCache
from peer.software_updates.environments import check_installable
from peer.software_updates.installation import UpdateError
from peer.software_updates.status import describe_updates
from protocol.membership.keys import peer_id
from protocol.software_releases import Wheel
from protocol.wire import WireError
from tests.peer.software_updates.releases import ROOT, STRANGER, build_bundle, pin_root

pytestmark = pytest.mark.slow_file


@pytest.fixture
def cache(tmp_path):
    cache = ReleaseCache(pin_root(tmp_path / "home"))
    import_bundle(cache, build_bundle(tmp_path, sequence=50))
    return cache


def check_refused(cache, bundle, reason):
    before = cache.load_release()
    with pytest.raises(UpdateError, match=reason):
        import_bundle(cache, bundle)
    assert cache.load_release() == before
    assert check_installable(cache.installation) == "90.0.0"


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"root": STRANGER}, "not certified by the pinned"),
        ({"signer": STRANGER}, "not signed by a certified"),
        ({"signer": ROOT}, "not signed by a certified"),
        ({"generation": 2}, "not signed by a certified"),
        ({"product": "other"}, "release of other"),
        ({"expires": 1000}, "expired"),
        ({"keys": {"expires": 1000}}, "expired"),
        ({"sequence": 49}, "superseded"),
        ({"sequence": 50}, "superseded"),
    ],
)
def test_wrongly_signed_expired_and_replayed_bundles_are_refused(cache, tmp_path, changes, reason):
    check_refused(cache, build_bundle(tmp_path, "91.0.0", **changes), reason)


@pytest.mark.parametrize(("member", "reason"), [(0, "not a release signed by"), (1, "altered")])
def test_altered_manifest_or_wheel_is_refused(cache, tmp_path, member, reason):
    with (
        zipfile.ZipFile(build_bundle(tmp_path, "91.0.0")) as source,
        zipfile.ZipFile(tmp_path / "altered", "w") as altered,
    ):
        for k, name in enumerate(source.namelist()):
            altered.writestr(
                name, source.read(name).replace(b"91.0.0", b"92.0.0" if k == member else b"91.0.0")
            )
    check_refused(cache, tmp_path / "altered", reason)


def test_other_files_are_refused(cache, tmp_path):
    (tmp_path / "truncated").write_bytes(build_bundle(tmp_path).read_bytes()[:9000])
    for file in (tmp_path / "truncated", *tmp_path.glob("*.whl")):
        check_refused(cache, file, "not a release bundle")


def test_higher_generation_revokes_keys_even_after_pinning_again(cache, tmp_path):
    cache.installation.write("request", {"version": "90.0.0"})
    import_bundle(
        cache,
        build_bundle(
            tmp_path,
            signer=STRANGER,
            keys={"generation": 2, "signers": (peer_id(STRANGER),)},
            sequence=1,
        ),
    )
    assert not cache.installation.read("request")
    cache.installation.delete("trust")
    check_refused(
        ReleaseCache(pin_root(tmp_path / "home")),
        build_bundle(tmp_path, "91.0.0", sequence=2**50),
        "superseded",
    )


def test_setting_the_clock_back_does_not_revive_a_release(cache, monkeypatch):
    later = time.time() + 2 * 86_400
    with monkeypatch.context() as patch:
        patch.setattr(time, "time", lambda: later)
        cache.read_clock()
    with pytest.raises(UpdateError, match="expired"):
        check_installable(cache.installation)
    assert [check.is_ok for check in check_updates(cache.installation.home)] == [False]
    cache.installation.delete("clock")
    assert check_installable(cache.installation) == "90.0.0"


@pytest.mark.parametrize(
    ("changes", "state"),
    [
        ({"version": "0.2.9"}, "current"),
        ({"platform": "other"}, "unsupported"),
        ({"extras": ()}, "lacks-extras"),
    ],
)
def test_unsuitable_release_is_not_installed(cache, tmp_path, changes, state):
    import_bundle(cache, build_bundle(tmp_path, **changes))
    assert describe_updates(cache.installation)["state"] == state
    with pytest.raises(UpdateError):
        check_installable(cache.installation)


def test_release_does_not_drop_a_model_package_silently(cache, monkeypatch):
    monkeypatch.setattr("peer.software_updates.status.list_plugin_packages", lambda: {"centroids"})
    assert describe_updates(cache.installation)["state"] == "lacks-extras"
    with pytest.raises(UpdateError, match="model packages that are installed here: centroids"):
        check_installable(cache.installation)
    assert check_installable(cache.installation, drops_extras=True) == "90.0.0"


def test_container_is_only_notified(cache, monkeypatch):
    monkeypatch.setattr("peer.software_updates.status.is_externally_managed", lambda: True)
    with pytest.raises(UpdateError, match="is available") as refusal:
        check_installable(cache.installation)
    assert "container image" in refusal.value.next


def test_folder_that_others_can_write_pins_nothing(cache):
    cache.installation.path.chmod(0o777)
    assert describe_updates(cache.installation)["state"] == "off"


@pytest.mark.parametrize("name", ["../a.whl", "-r a.whl", "a.tar.gz", "C:a.whl"])
def test_wheel_name_cannot_be_a_path_or_an_option(name):
    with pytest.raises(WireError):
        Wheel(name, 1, bytes(32))
