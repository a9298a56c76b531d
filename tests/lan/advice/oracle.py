"""The comparison of the devices' models with scikit-learn on the rows that are now in the files."""

from __future__ import annotations

from dataclasses import dataclass

import pandas as pd
from sklearn.discriminant_analysis import LinearDiscriminantAnalysis

from tests.lan.advice.household import COLUMNS, MISSPELLINGS, TARGET, TASK, Device, Household

MIN_AGREEMENT = 0.95
"""The classes lie far apart, so all linear models agree on them. A missing one costs about 0.1."""


@dataclass(frozen=True)
class Gap:
    """A difference between a model and the files. It `is_silent` if the task shows no wait."""

    description: str
    is_silent: bool


def compare_counts(household: Household) -> list[Gap]:
    """Compare the numbers of devices and rows in each device's models with the members' files."""
    tasks = {each: each.fetch_status().get("tasks", []) for each in household.devices}
    gaps = []
    for name in household.tasks:
        members = household.list_members(name)
        statuses = [next((t for t in tasks[each] if t["name"] == name), {}) for each in members]
        n_rows = sum(len(each.rows) for each in members)
        n_rows -= sum(status.get("test_rows") or 0 for status in statuses)
        for device, status in zip(members, statuses, strict=True):
            counts = (status.get("peers"), status.get("rows_total"))
            cause = (status.get("wait") or {}).get("cause")
            is_silent = status.get("state") == "running" and cause in (None, "after-restore")
            # A restored device has forgotten the last total, and cannot know that it is in it.
            is_behind = status.get("is_current") is False and cause != "after-restore"
            is_stale = is_behind or status.get("unreadable")
            is_partial = (status.get("coverage") or {}).get("summary")
            if counts != (len(members), n_rows) or is_stale or is_partial or not is_silent:
                text = f"{name} on {device.name}: {counts} for {len(members), n_rows}"
                gaps.append(Gap(f"{text}, {status.get('why')}", is_silent))
    return gaps


def compare_predictions(household: Household) -> list[Gap]:
    """Check that each device predicts the present classes as scikit-learn does, and no others."""
    rows = pd.concat(device.rows for device in household.list_members())
    labels = rows[TARGET].replace(MISSPELLINGS)
    probes = household.probes[household.probes[TARGET].isin(household.classes)]
    expected = LinearDiscriminantAnalysis().fit(rows[COLUMNS], labels).predict(probes[COLUMNS])
    is_present = probes[TARGET].isin(labels).to_numpy()
    gaps = []
    for device in household.list_members():
        predicted = _predict(device, probes[COLUMNS])
        agreement = (predicted == expected)[is_present].mean()
        agreement = min(agreement, predicted.isin(labels).mean())
        if agreement < MIN_AGREEMENT:
            gaps.append(Gap(f"{device.name} agrees with scikit-learn on {agreement:.2f}", True))
    return gaps


def _predict(device: Device, probes: pd.DataFrame) -> pd.Series:
    folder = device.terminal.folder
    probes.rename(columns=device.renamed).to_csv(folder / "probes.csv", index=False)
    (folder / "answers.csv").unlink(missing_ok=True)
    screen = device.terminal.read(f"predict probes.csv --task {TASK} --use shared -o answers.csv")
    if screen.exit_code:
        device.log("predict", screen)
        return pd.Series([""] * len(probes))
    return pd.read_csv(folder / "answers.csv")["prediction"]
