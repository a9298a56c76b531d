"""The five properties that compare what Chinwag says about a model with what the model does.

1. Converged: a model that `task wait` accepts does not change until the next event.
2. Included: it knows the rows of each device that it is said to hold.
3. Removed: once rows are said to be gone, no device predicts from them or keeps a model of
   them, and they do not return.
4. Kept: an event that removes no rows makes no model forget any, unless the status says so.
5. Scored: a joint recall describes the served model, unless the status says otherwise.
"""

import math

import numpy as np

from peer.cli.tasks.wait import find_obstacle, list_notes

TICK_S = 0.5

NEWS_S = 1.5
"""Seconds within which every connected device hears of another's departure or statistics."""

QUIET_S = 14.0
"""Seconds of convergence after which an event is over. A fresh run begins within ten."""

MAX_SETTLING_S = 150.0

FIRST_TOTAL_S = 5.0
"""Seconds from accepting a secure revision after a sleep until the device serves its total."""

SCORE_LAG_S = 10.0
"""Seconds by which a joint score may trail a model that is still changing."""

WELL_KNOWN = 0.5
"""The error below which losing a group makes a model much worse. An unfinished one wavers."""

MAX_DRIFT = 0.1
"""The change of a known group's error, in units of the tolerance, that counts as none."""


class Checker:
    """Watches the devices of a `network` every half second."""

    def __init__(self, network):
        self.network = network
        self.withdrawn = set()
        """The devices that have left, are paused or were revoked."""
        self.deleted = set()
        self.spoiled = set()
        """The groups of which a device has a batch with wrong labels."""
        self.excused = {}
        """The groups that a sequence of events may have cost, as `histories.py` explains."""
        self._awaits_total_since = {}
        self._misscored_since = {}
        self._gone = set()
        """The groups that have been called removed."""
        self.on_tick = lambda: None
        """A further check, which runs with the others."""

    def list_judged(self):
        return [each for each in self.network.online if each not in self.withdrawn]

    def watch(self, actor=None, *, is_public=True, keeps_rows=False, may_hang=False, seconds=None):
        """Check the properties after an event on `actor`, until all devices are quiet.

        Only the actor knows of an event that is not public, until its own model has converged.
        `may_hang` allows a model that never converges, as long as nobody says that it has.
        """
        network = self.network
        began = quiet_since = network.queue.now
        known = {device: network.predict(device) < WELL_KNOWN for device in self.list_judged()}
        claims = {}
        heard_at = began + NEWS_S if is_public else math.inf
        while network.queue.now < began + (seconds or MAX_SETTLING_S):
            if actor in claims:
                heard_at = min(heard_at, network.queue.now + NEWS_S)
            is_heard = network.queue.now >= heard_at
            self._check_removals()
            self.on_tick()
            for device in self.list_judged():
                status = network.read_status(device)
                errors = network.predict(device)
                where = f"{device.config.name} after {network.queue.now - began:.1f} s"
                is_converged = find_obstacle(status, 2) is None
                self._check_score(where, device, status, errors, SCORE_LAG_S)
                if keeps_rows and device in known:
                    self._check_kept(where, status, known[device], errors)
                if is_converged and (device is actor or is_heard):
                    self._check_converged(where, claims.setdefault(device, errors), errors)
                    self._check_rows(where, device, status, errors)
                    self._check_score(where, device, status, errors, 0.0)
                elif device in claims:
                    self._check_converged(where, claims[device], errors)
                if not is_converged and status.state != "ended":
                    quiet_since = network.queue.now
            if seconds is None and network.queue.now >= quiet_since + QUIET_S:
                return
            network.run(TICK_S)
        reasons = [find_obstacle(network.read_status(each), 2) for each in self.list_judged()]
        assert seconds or may_hang, f"the model does not converge: {reasons}"

    def _check_converged(self, where, claimed, errors):
        has_changed = (claimed < 1.0) != (errors < 1.0)
        has_changed |= (claimed < 1.0) & (np.abs(errors - claimed) > MAX_DRIFT)
        assert not has_changed.any(), f"Converged: {where}, errors {claimed} became {errors}"

    def _check_kept(self, where, status, known, errors):
        is_short = len(self.network.online) < len(self.network.devices)
        is_training = status.served.is_unfinished and status.served.phase == "working"
        if self.network.task.protocol == "robust" and is_short and is_training:
            return  # A sleeper's untrained weights still vote, as gossip-averaging.md warns.
        lost = set(np.flatnonzero(known & (errors >= 1.0))) - self.deleted
        for device, groups in self.network.groups.items():
            if device in self.withdrawn or self._names_loss(status, device):
                lost -= set(groups)
        assert not lost, f"Kept: {where}, the groups {lost} are lost, with errors {errors}"

    def _names_loss(self, status, device):
        """Return True if a status says that the model lacks a device that is switched off."""
        if status.served.contributors is not None:
            return device.config.name not in status.served.contributors
        n_members = len(self.network.devices) - len(self.withdrawn)
        return not device.is_up and (status.peers or 0) < n_members

    def _check_rows(self, where, device, status, errors):
        network = self.network
        notes = " ".join(list_notes(status))
        names = status.served.contributors
        if names is not None:
            assert len(names) == status.served.n_devices, f"Included: {where}, {names} are named"
        for owner, groups in network.groups.items():
            # A count alone does not tell which devices are missing after several events.
            is_unclear = names is None and groups[0] in self.excused
            if owner in self.withdrawn or self._names_loss(status, owner) or is_unclear:
                continue
            # Only a device's own status tells whether its newest rows have entered.
            is_current = owner is device and not (notes and status.served.own_rows != "current")
            for group in set(groups if is_current else groups[:1]) - self.spoiled:
                assert errors[group] < 1.0, f"Included: {where}, group {group} has {errors}"
        if not status.served.may_hold_removed_rows:
            errors = np.minimum(errors, network.predict_kept(device))
            own = self.deleted if device is network.devices[0] else ()
            for group in (*own, *self.list_groups(self.withdrawn)):
                assert errors[group] >= 1.0, f"Removed: {where}, group {group} has {errors}"

    def _check_score(self, where, device, status, errors, max_lag_s):
        recalls = (status.evaluation and status.evaluation.recall) or {}
        recalled = [name for name, recall in recalls.items() if (recall or 0.0) >= 0.5]
        unknown = [name for name in recalled if errors[int(name[1:])] >= 1.0]
        is_disclaimed = status.served.version and "joint score" in status.model_history.summary
        if not unknown or is_disclaimed:
            self._misscored_since.pop(device, None)
            return
        now = self.network.queue.now
        lag_s = now - self._misscored_since.setdefault(device, now)
        assert lag_s < max_lag_s, f"Scored: {where}, the model lacks {unknown} despite {recalls}"

    def list_groups(self, devices):
        """Return the groups of rows that only these devices have."""
        groups = self.network.groups
        others = groups.keys() - set(devices)
        shared = {group for device in others for group in groups[device]}
        return {group for owned in groups.values() for group in owned} - shared

    def _check_removals(self):
        """Check the claims of the previous tick, which leaves the news half a second to spread."""
        network = self.network
        for device in self.list_judged():
            if self._has_not_joined(device):
                continue  # The report of a removal says that such a device may keep the rows.
            errors = np.minimum(network.predict(device), network.predict_kept(device))
            used = [group for group in self._gone if errors[group] < 1.0]
            assert not used, f"Removed: {device.config.name} still knows the groups {used}"
        speakers = [each for each in self.withdrawn if each.is_up]
        self._gone |= self.list_groups(filter(network.is_called_removed, speakers))

    def _has_not_joined(self, device):
        """Return True until a device has accepted the newest revision. In a secure task, the one
        that sleeps has joined once it has that revision's first total, or `FIRST_TOTAL_S` later.
        """
        network = self.network
        if not device.has_accepted(network.id):
            return True
        if device is not network.devices[-1] or not network.task.has_private_sums:
            return False
        if network.read_status(device).served.origin != "earlier-revision":
            return False
        now = network.queue.now
        since = self._awaits_total_since.setdefault(device.resolve(network.id), now)
        return now < since + FIRST_TOTAL_S

    def readmit(self, device):
        self.withdrawn.remove(device)
        self._gone -= self.list_groups([device])
