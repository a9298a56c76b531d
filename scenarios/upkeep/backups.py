"""Backups of the home folder of a simulated device."""

from __future__ import annotations

import copy

from ..sim.host import SimulatedHost


class Backup:
    """A copy of a device's database and dataset snapshots. The data file is not in the home folder,
    so it is not included.
    """

    def __init__(self, host: SimulatedHost) -> None:
        self._host = host
        self._identity = host.identity
        self._certificate = host.certificate
        self._disk = _copy_containers(host.disk)
        self._snapshots = _copy_containers(host.trainer.snapshots)

    def restore(self) -> None:
        """Put the copy back. The device must be powered off."""
        host = self._host
        assert not host.is_up
        host.identity = self._identity
        host.certificate = self._certificate
        host.disk = _copy_containers(self._disk)
        host.trainer.snapshots = _copy_containers(self._snapshots)


def _copy_containers[T](store: T) -> T:
    """Copy an object with the containers in its attributes, and those nested in dictionaries. The
    records in them are immutable.
    """
    duplicate = copy.copy(store)
    for name, value in vars(store).items():
        if isinstance(value, dict):
            value = {key: _copy_if_container(item) for key, item in value.items()}
        setattr(duplicate, name, copy.copy(value))
    return duplicate


def _copy_if_container(item: object) -> object:
    if isinstance(item, dict | list):
        return item.copy()
    return item
