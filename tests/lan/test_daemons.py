"""End-to-end tests of zero-configuration discovery and of training one model from three CSV files
on separate hosts.

The devices use only documented commands. Their predictions are compared with scikit-learn's on the
pooled rows.
"""

from __future__ import annotations

import csv
import os
import re
import shlex
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

import numpy as np
import pytest
from numpy.typing import NDArray
from sklearn.discriminant_analysis import LinearDiscriminantAnalysis
from sklearn.linear_model import LogisticRegression
from sklearn.preprocessing import StandardScaler

from scenarios.lan import Host, Lan
from scenarios.testbed.devices import Device, provision_network, until

COLUMNS = ("temp", "rpm", "load", "hum", "age")
CLASSES = ("idle", "worn", "loose", "leak")


class Pumps:
    """A synthetic dataset with four overlapping classes and five features, one with a large offset
    and one with a tiny scale.
    """

    def __init__(self, count: int, seed: int, without: str | None = None) -> None:
        rng = np.random.default_rng(seed)
        kinds = [k for k, name in enumerate(CLASSES) if name != without]
        self.y = np.array(CLASSES)[k := rng.choice(kinds, count)]
        centre = np.array(
            [
                [60, 1500, 0.02, 40, 3],
                [66, 1440, 0.03, 40, 5],
                [61, 1470, 0.05, 44, 6],
                [58, 1520, 0.03, 52, 4],
            ]
        )
        self.X = centre[k] + rng.normal(size=(count, 5)) @ np.diag([4, 40, 0.008, 4, 1.5]) @ (
            np.eye(5) + 0.3
        )

    def write(self, path: Path, header: str) -> Path:
        """Write a CSV file with the columns in `header`. `Temp_C` is an alias for `temp`."""
        columns = dict(zip(COLUMNS, self.X.T, strict=True)) | {
            "Temp_C": self.X[:, 0],
            "fault": self.y,
        }
        names = header.split(",")
        rows = zip(*(columns[name].tolist() for name in names), strict=True)
        path.write_text("\n".join([header, *(",".join(map(str, row)) for row in rows)]) + "\n")
        return path


# discovery

AVAHI = ("avahi-daemon", "avahi-browse", "dbus-daemon")

AVAHI_BROWSE = """
set -e
mount -t tmpfs none /run
mkdir -p /run/dbus
dbus-daemon --system --fork
avahi-daemon --no-drop-root --no-rlimits --no-chroot -D
browse() { avahi-browse --resolve --parsable --terminate _chinwag._tcp; }
until [ "$(browse | grep -c '^=;eth0;IPv4;')" -ge "$1" ]; do sleep 0.2; done
browse
"""
"""Script that runs D-Bus and Avahi with a private /run, to isolate them from the system and from
other tests.
"""


def addresses_seen_by_avahi(host: Host, count: int) -> set[str]:
    """Wait until Avahi, an independent mDNS client, finds `count` services, and return their
    addresses.
    """
    browsed = host.run(
        ["unshare", "--mount", "sh", "-c", AVAHI_BROWSE, "sh", str(count)], stderr=subprocess.STDOUT
    )
    assert browsed.returncode == 0, browsed.stdout
    return set(
        re.findall(
            r"^=;eth0;IPv4;.*;_chinwag\._tcp;local;[^;]*;([0-9.]+);8786;",
            browsed.stdout,
            re.MULTILINE,
        )
    )


@pytest.mark.timeout(300)
def test_eight_daemons_discover_each_other_without_configuration(
    lan: Callable[[int], Lan], needs: Callable[[str | None], None], tmp_path: Path
) -> None:
    missing = [tool for tool in AVAHI if shutil.which(tool) is None]
    needs(
        f"not installed: {', '.join(missing)} (packages avahi-daemon, avahi-utils, dbus)"
        if missing
        else None
    )
    has_all_users = (
        Path("/proc/self/uid_map").read_text().split() == ["0", "0", "4294967295"]
        and os.geteuid() == 0
    )
    needs(
        None
        if has_all_users
        else "avahi-daemon and dbus-daemon change their user, which only the computer's own root lets them"
    )
    *hosts, observer = lan(9).hosts
    devices = [Device(host, tmp_path / host.name) for host in hosts]
    provision_network(devices)
    for device in devices:
        device.start()
    for device in devices:
        others = [d for d in devices if d is not device]
        wait_until_met(device, others)
        wait_until_all_live(device, {d.host.name for d in others})
    assert addresses_seen_by_avahi(observer, len(hosts)) == {host.address for host in hosts}


# three files, one model


TASKS = ("pumps", "pumps-sums")
"""The shared tasks: LDA by gossip averaging, and logistic regression by secure aggregation. Gossip
SGD takes long, so only its own test starts it.
"""


@pytest.fixture(scope="module")
def rows() -> list[Pumps]:
    """Create the three devices' datasets. The second has no rows of the class "leak"."""
    return [Pumps(240, 1), Pumps(150, 2, without="leak"), Pumps(90, 3)]


@pytest.fixture(scope="module")
def trial(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, Pumps]:
    """Create the held-out test set and its file."""
    pumps = Pumps(1500, 4)
    return pumps.write(
        tmp_path_factory.mktemp("trial") / "trial.csv", "hum,fault,temp,age,rpm,load"
    ), pumps


@pytest.fixture(scope="module")
def devices(
    group: Callable[[int], tuple[Lan, list[Device]]],
    rows: list[Pumps],
    trial: tuple[Path, Pumps],
    tmp_path_factory: pytest.TempPathFactory,
) -> list[Device]:
    """Set up three devices with the documented commands and create `TASKS`."""
    folder = tmp_path_factory.mktemp("rows")
    _, devices = group(3)
    first, *others = devices
    headers = (
        "temp,rpm,load,hum,age,fault",
        "fault,age,hum,load,rpm,temp",
        "rpm,Temp_C,fault,load,age,hum",
    )
    for device, pumps, header in zip(devices, rows, headers, strict=True):
        file = pumps.write(folder / f"{device.host.name}.csv", header)
        device.chinwag("init", "--data", str(file), "--target", "fault", "--name", device.host.name)
        device.set(period_s=0.1)  # Speed up the hundred or so exchanges that these tests need.
        device.start()
    for device in devices:
        device.wait_until_up()
    for device in others:
        device.chinwag("join", first.chinwag("invite", "--json").json["link"])
    # The tests compare the shared model with a pooled fit.
    test = ("--test", str(trial[0]), "--use", "shared", "--yes")
    first.chinwag("task", "new", "pumps", "--model", "lda", "--privacy", "open", *test)
    first.chinwag("task", "new", "pumps-sums", "--model", "logistic", "--alpha", "0.001", *test)
    for device in others:
        wait_until_offered(device, len(TASKS))
    for task in TASKS:
        others[0].chinwag("task", "accept", task, *test)
    return devices


def predict_labels(device: Device, file: Path, task: str) -> NDArray[np.str_]:
    """Return the labels that `chinwag predict` outputs for a file."""
    table = list(
        csv.DictReader(device.chinwag("predict", str(file), "--task", task).out.splitlines())
    )
    return np.array([row["prediction"] for row in table])


@pytest.mark.timeout(300)
def test_suggested_command_fixes_column_mismatch(
    devices: list[Device], trial: tuple[Path, Pumps]
) -> None:
    third = devices[2]
    refused = third.chinwag("task", "accept", TASKS[0], "--yes", code=6)
    assert "temp" in refused.err
    assert "Temp_C" in refused.err
    [command] = re.findall(r"^next: chinwag (.*)$", refused.err, re.MULTILINE)
    assert f"data map {TASKS[0]} temp=Temp_C" in command
    third.chinwag(*shlex.split(command), "--yes")  # The session is not interactive.
    assert '"temp" = "Temp_C"' in (third.home / "config.toml").read_text()
    # The other tasks take the mapping from the dataset.
    file = trial[1].write(
        trial[0].with_name("trial-of-the-third.csv"), "Temp_C,rpm,load,hum,age,fault"
    )
    for task in TASKS:
        accepted = third.chinwag(
            "task", "accept", task, "--test", str(file), "--use", "shared", "--yes", "--json"
        ).json
        assert accepted["report"]["train_rows"] == 90


@pytest.mark.timeout(300)
def test_lda_predictions_match_pooled_sklearn(
    devices: list[Device], rows: list[Pumps], trial: tuple[Path, Pumps]
) -> None:
    total = sum(len(pumps.y) for pumps in rows)
    for device in devices:
        wait_until_settled(device, "pumps", total)
    pooled = LinearDiscriminantAnalysis().fit(
        np.concatenate([p.X for p in rows]), np.concatenate([p.y for p in rows])
    )
    expected = pooled.predict(trial[1].X)
    assert len(set(expected)) == 4
    for device in devices:
        file = (
            trial[0] if device is not devices[2] else trial[0].with_name("trial-of-the-third.csv")
        )
        assert (predict_labels(device, file, "pumps") == expected).all()


@pytest.mark.timeout(300)
def test_gossip_logistic_accuracy_is_within_one_point_of_pooled(
    devices: list[Device], rows: list[Pumps], trial: tuple[Path, Pumps]
) -> None:
    files = (trial[0], trial[0], trial[0].with_name("trial-of-the-third.csv"))
    options = ("--model", "logistic", "--alpha", "0.001", "--privacy", "open")
    devices[0].chinwag("task", "new", "pumps-sgd", *options, "--test", str(files[0]), "--yes")
    for device, file in zip(devices[1:], files[1:], strict=True):
        wait_until_offered(device, len(TASKS) + 1)
        device.chinwag("task", "accept", "pumps-sgd", "--test", str(file), "--yes")

    pooled_accuracy = (logistic(rows, trial[1].X) == trial[1].y).mean()
    for device in devices:
        device.chinwag("task", "wait", "pumps-sgd", "--devices", "3", timeout_s=280.0)
    for device, file in zip(devices, files, strict=True):
        scored = device.chinwag("evaluate", str(file), "--task", "pumps-sgd", "--json").json
        assert scored["score"] > pooled_accuracy - 0.01, (
            f"{device.host.name}: {scored['score']}, of all rows {pooled_accuracy}"
        )
        right = (predict_labels(device, file, "pumps-sgd") == trial[1].y).mean()
        assert right == pytest.approx(scored["score"])


@pytest.mark.timeout(300)
def test_secagg_logistic_is_identical_everywhere_and_matches_pooled(
    devices: list[Device], rows: list[Pumps], trial: tuple[Path, Pumps]
) -> None:
    pooled_accuracy, found = (logistic(rows, trial[1].X) == trial[1].y).mean(), []
    for device in devices:
        until(
            lambda device=device: any(
                e["part"] == "weights" for e in device.read_events("sum.added")
            ),
            device.read_log_tail,
        )
        file = (
            trial[0] if device is not devices[2] else trial[0].with_name("trial-of-the-third.csv")
        )
        found.append(predict_labels(device, file, "pumps-sums"))
    assert (found[0] == found[1]).all()
    assert (found[0] == found[2]).all()
    assert (found[0] == trial[1].y).mean() > pooled_accuracy - 0.005


def logistic(rows: list[Pumps], X: NDArray[np.float64]) -> NDArray[np.str_]:
    """Predict `X` with a scikit-learn logistic regression fitted on the pooled rows."""
    X_all, y = np.concatenate([p.X for p in rows]), np.concatenate([p.y for p in rows])
    scaler = StandardScaler().fit(X_all)
    found = LogisticRegression(alpha=0.001 * len(y), max_iter=2000).fit(scaler.transform(X_all), y)
    return np.asarray(found.predict(scaler.transform(X)))


# waiting


def wait_until_met(device: Device, others: list[Device]) -> None:
    expected = {d.identity().peer.hex() for d in others}
    until(
        lambda: {e["peer"] for e in device.read_events("peer.connected")} >= expected,
        device.read_log_tail,
    )


def wait_until_all_live(device: Device, names: set[str]) -> None:
    """Wait until exactly these peers are live. A peer may briefly appear otherwise while a
    duplicate connection is closed.
    """
    expected = dict.fromkeys(names, "live")
    until(
        lambda: {name: peer["state"] for name, peer in device.peers().items()} == expected,
        device.peers,
        every_s=0.3,
    )


def wait_until_offered(device: Device, count: int) -> None:
    until(lambda: len(device.read_events("task.offered")) == count, device.read_log_tail)


def wait_until_settled(device: Device, task: str, rows: int) -> None:
    """Wait until a device has published a converged result that covers `rows` rows."""

    def is_settled() -> bool:
        shown = {t["name"]: t for t in device.status()["tasks"]}[task]
        return bool(shown["is_settled"] and shown["rows_total"] == rows)

    until(is_settled, lambda: device.status()["tasks"], every_s=0.3)
