"""A signed release spreads between three real daemons, with real installation and probation."""

import os
import signal

import pytest

from peer import __version__
from peer.cli.system.start import has_exited
from peer.software_updates.installation import Installation
from scenarios.testbed.devices import Device, provision_network, until
from tests.lan.test_differential_privacy import write_table
from tests.peer.software_updates.releases import FINGERPRINT, build_bundle, pin_root
from tests.promises.release import ReleasedHost, install_previous

DESTROY_STORE = "'peer.cli.update_self_test' in sys.orig_argv and (os.remove(sys.orig_argv[-1] + '/state.db'), os._exit(9))"

CRASH_ON_TRIGGER = """
import os, sys
if "--until-stdin-closes" in sys.orig_argv and os.path.exists({trigger!r}):
    os._exit(9)
"""


def wait_for_event(device, event, count=1, **facts):
    until(
        lambda: sum(facts.items() <= found.items() for found in device.read_events(event)) >= count,
        device.read_log_tail,
        180,
        0.3,
    )


@pytest.mark.timeout(600)  # Two installations and three restarts take minutes on a busy machine.
def test_release_reaches_only_devices_that_pinned_its_key(group, tmp_path):
    _, devices = group(3)
    provision_network(devices)
    importer, neighbour, bystander = devices
    pin_root(importer.home)
    installation = pin_root(neighbour.home, is_automatic=True)
    for device in devices:
        device.start()
    for device in devices:
        wait_for_event(device, "peer.connected", 2)
    files = [write_table(tmp_path / f"site{k}.csv", k) for k in range(3)]
    options = [
        "--target",
        "ill",
        "--model",
        "lda",
        "--updates",
        "immediate",
        "--min-version",
        __version__,
        "--yes",
    ]
    importer.chinwag("task", "new", "risk", "--data", files[0], *options)
    for device, file in zip(devices[1:], files[1:], strict=True):
        wait_for_event(device, "task.offered")
        device.chinwag("task", "accept", "risk", "--data", file, "--yes")
    until(lambda: all(device.published() for device in devices), importer.status, every_s=0.5)
    rows, grants = neighbour.status()["tasks"][0]["rows_total"], neighbour.saved().grants

    # The neighbour downloads the release and installs it by itself once its random delay is over.
    importer.chinwag("update", "import", str(build_bundle(tmp_path, "90.0.0")))
    wait_for_event(neighbour, "update.changed", state="ready")
    installation.write(
        f"release-{FINGERPRINT}", installation.read(f"release-{FINGERPRINT}") | {"install_at": 0}
    )
    wait_for_event(neighbour, "peer.started", 2)
    assert installation.load_selection().failures == {}
    assert "chinwag 90.0.0" in neighbour.chinwag("--version").out

    # Killing the launcher stops its daemon, and the next start uses the new version.
    daemon = neighbour.status()["pid"]
    neighbour.kill()
    until(lambda: has_exited(daemon), neighbour.read_log_tail)
    pin_root(neighbour.home)
    neighbour.start()
    neighbour.wait_until_up()

    importer.chinwag(
        "update", "import", str(build_bundle(tmp_path, "91.0.0", startup=DESTROY_STORE))
    )
    assert (
        "rolled back: probation failed: exit code 9"
        in importer.chinwag("update", "apply", "--yes", code=1).err
    )

    for k in range(3):
        with open(files[k], "a") as file:
            file.writelines(f"{70 + k + n / 100},F,yes\n" for n in range(100))
    until(
        lambda: all(
            (device.status()["tasks"][0]["rows_total"] or 0) > rows + 200 for device in devices
        ),
        importer.status,
        120,
        2.0,
    )
    versions = {peer["name"]: peer["version"] for peer in bystander.peers().values()}
    assert versions == {importer.host.name: __version__, neighbour.host.name: "90.0.0"}
    assert neighbour.saved().grants == grants
    assert not Installation(bystander.home).path.exists()
    assert not bystander.read_events("update.changed")
    for device in (importer, neighbour):
        device.chinwag("audit", "verify")
        device.stop()


@pytest.mark.timeout(600)
@pytest.mark.parametrize("is_background", [False, True])
def test_crashing_update_is_rolled_back_however_it_was_started(lan, tmp_path, is_background):
    device = Device(lan(1).hosts[0], tmp_path / "home")
    provision_network([device])
    installation = pin_root(device.home)
    trigger = tmp_path / "trigger"
    bundle = build_bundle(tmp_path, defect=CRASH_ON_TRIGGER.format(trigger=str(trigger)))
    device.start()
    device.wait_until_up()
    device.chinwag("update", "import", str(bundle))
    device.chinwag("update", "apply", "--yes")
    if is_background:
        device.stop()
        device.chinwag("start", "--background")

    def is_running(version):
        return f'"version": "{version}"' in device.chinwag("status", "--json", code=None).out

    until(lambda: is_running("90.0.0"), device.read_log_tail, every_s=1.0)
    trigger.touch()
    os.kill(device.status()["pid"], signal.SIGKILL)
    until(lambda: is_running(__version__), device.read_log_tail, every_s=1.0)
    assert "90.0.0" in installation.load_selection().failures
    device.chinwag("stop")


def test_previous_release_starts_and_predicts_on_a_used_home_folder(lan, tmp_path):
    """A rollback runs the previous code on the current data. It serves the shared model."""
    install_previous(tmp_path)
    device = Device(lan(1).hosts[0], tmp_path / "home")
    provision_network([device])
    device.start()
    device.wait_until_up()
    file = write_table(tmp_path / "rows.csv", 0)
    device.chinwag(
        "task", "new", "risk", "--data", file, "--target", "ill", "--threshold", "0.3", "--yes"
    )
    until(lambda: "positive" in device.status()["tasks"][0]["serving"], device.status, every_s=1.0)
    expected = device.chinwag("predict", file, "--use", "shared").out
    device.stop()

    earlier = Device(ReleasedHost(device.host, tmp_path), device.home)
    assert earlier.chinwag("predict", file).out == expected
    earlier.start()
    earlier.wait_until_up()
    assert earlier.chinwag("predict", file).out == expected
    earlier.stop()
