"""Checks that reject scenario settings which have no effect and would make the results misleading.

Sweeping an unused setting repeats the same cell. Duplicate axis values count one run twice and
narrow the confidence interval. A fault or late join scheduled after the end of the run never
happens. `ineffective_settings.py` warns of the other settings without effect, and
`missed_events.py` finds the events that a run did not reach.
"""

from __future__ import annotations

import math
import re
from collections.abc import Mapping, Sequence
from typing import Any, Final

from peer.home.toml import SettingError
from protocol.model_registry import KINDS

from .cells import Cell, ScenarioError
from .expectation_bounds import describe_vacuous_expectations, find_score_range
from .settings import SETTING_DEPENDENCIES, Data, Peers, Protocol, Upkeep

MAX_APPENDS: Final = 1000
"""Maximum number of appends per peer. Every version of a growing file is held in memory."""

LOGGERS: Final = range(3, 17)
"""The possible numbers of loggers under `[upkeep]`: from a quorum to what a year can be simulated
with in minutes.
"""

POISONING_ATTACKS: Final = ("sign_flip", "noise", "label_flip")
"""The attacks on data and weights. The others alter messages that only the built-in models use."""

MAX_NESTING: Final = 100
"""Maximum depth of lists and tables. A parser recurses at each level, within 1,000 calls."""

MAX_CELLS: Final = 100_000
"""Maximum number of cells. All are built in advance, and at a second each they run for a day."""

TEXT_OR_COMMENT: Final = re.compile(
    r'"""(?:\\.|[^\\])*?"{3,5}|"(?:\\.|[^"\\\n])*"' r"|'''.*?'{3,5}|'[^'\n]*'|#[^\n]*", re.DOTALL
)
"""Pattern for TOML's four kinds of string and its comments, in which a dot means nothing."""


def reject_deep_keys(text: str, label: str) -> None:
    """Raise `ScenarioError` if a dotted key in a scenario's text nests beyond `MAX_NESTING`.

    The memory of `tomllib` grows with the square of a key's depth, so this check must precede it.
    """
    for key_or_value in re.split(r"[=,\n]", TEXT_OR_COMMENT.sub("", text)):
        if key_or_value.count(".") > MAX_NESTING:
            raise make_nesting_error(label)


def reject_large_sweep(sweeps: Sequence[Mapping[tuple[str, str], Sequence[Any]]]) -> None:
    """Raise SettingError if the axes of all sweeps combine to more than `MAX_CELLS`."""
    n_earlier = 0
    for axes in sweeps:
        n_cells = 1
        for (table, key), values in axes.items():
            n_cells *= len(values)
            if n_earlier + n_cells > MAX_CELLS:
                message = f"[{table}] {key} brings the sweep to {n_earlier + n_cells:,} cells; {MAX_CELLS:,} is the maximum. Sweep fewer settings or values."
                raise SettingError((table,), key, message)
        n_earlier += n_cells


def reject_deep_nesting(document: Mapping[str, Any], label: str) -> None:
    """Raise `ScenarioError` if a scenario's lists and tables are nested beyond `MAX_NESTING`."""
    level: list[Any] = [document]
    for _ in range(MAX_NESTING + 1):
        # A list from Python may contain itself, so each is visited once per level.
        children: dict[int, Any] = {}
        for parent in level:
            values = parent.values() if isinstance(parent, Mapping) else parent
            children |= {id(each): each for each in values if isinstance(each, dict | list | tuple)}
        level = list(children.values())
    if level:
        raise make_nesting_error(label)


def make_nesting_error(label: str) -> ScenarioError:
    """Return the error for a scenario that exceeds `MAX_NESTING`."""
    return ScenarioError(f"Lists and tables in {label} may be nested at most {MAX_NESTING} deep.")


def reject_duplicate_values(
    table: str, key: str, values: Sequence[Any], names: Sequence[str]
) -> None:
    """Raise SettingError if two values of a swept parameter would share a name, and therefore a
    results directory.
    """
    first_indices: dict[str, int] = {}
    for index, name in enumerate(names):
        if (first := first_indices.setdefault(name, index)) < index:
            raise SettingError(
                (table,),
                key,
                f"[{table}] {key}: {values[first]!r} and {values[index]!r} would be the same cell.",
            )


def check_scoring(cell: Cell) -> None:
    """Raise SettingError if a cell selects a target, a metric, a variant or a later attack that
    its kind of experiment cannot provide.
    """
    if cell.attack.at_s and cell.has_user_code:
        message = "[attack] at_s does not apply to your own model or algorithm."
        raise SettingError(("attack",), "at_s", message)
    if cell.target is not None:
        low, high, unit = find_score_range(cell)
        if not (math.isfinite(cell.target) and low <= cell.target <= high):
            message = f"[scenario] target must be a finite score from {low:g} to {high:g}. {unit}"
            raise SettingError(("scenario",), "target", message)
    kind = KINDS[cell.protocol.model]
    has_other_scores = (
        cell.has_user_code
        or cell.upkeep.days is not None
        or cell.protocol.clusters > 1
        or cell.data.partition in ("vertical", "logs", "permuted", "shifted", "targets")
        or not kind.has_target
    )
    reason = "applies only to one built-in classifier or regressor on ordinary partitions."
    if has_other_scores and cell.metric is not None:
        raise SettingError(("scenario",), "metric", f"[scenario] metric {reason}")
    if has_other_scores and cell.protocol.use != "shared":
        raise SettingError(("protocol",), "use", f"[protocol] use {reason}")


def reject_ineffective_settings(cells: Sequence[Cell]) -> None:
    """Raise SettingError if a swept parameter, fault or late join has no effect in any
    configuration of a scenario.
    """
    for axis in cells[0].axes:
        table, key = axis.split(".", 1)
        other, kinds = SETTING_DEPENDENCIES.get((table, key), ("", ()))
        if other and not any(getattr(getattr(cell, table), other) in kinds for cell in cells):
            needed = " or ".join(f'"{kind}"' for kind in kinds)
            raise SettingError(
                (table,),
                key,
                f"[{table}] {key} is swept but has no effect without {other} = {needed}.",
            )
    longest = max(cell.stop.seconds for cell in cells)
    for fault in (fault for cell in cells for fault in cell.faults):
        if fault.at_s >= longest:
            raise SettingError(
                ("[fault]",),
                None,
                f"[[fault]] {fault.kind} at {fault.at_s:g} s: the run is over after {longest:g} s.",
            )
        if fault.kind == "approve" and all(cell.protocol.privacy == "open" for cell in cells):
            raise SettingError(
                ("[fault]",), None, '[[fault]] approve has no effect without privacy = "sums".'
            )
    if all(
        cell.protocol.privacy == "open" and cell.protocol.updates != "batched" for cell in cells
    ):
        raise SettingError(
            ("protocol",), "updates", '[protocol] updates has no effect without privacy = "sums".'
        )
    for cell in cells:
        _check_growth(cell)
        _check_upkeep(cell)
    _check_expected_baselines(cells[0])
    if cells[0].refuses_vacuous_bounds and (
        message := next(describe_vacuous_expectations(cells), None)
    ):
        raise SettingError(("[finding]",), None, message)
    with_late = [cell for cell in cells if cell.peers.late]
    if with_late and all(cell.peers.late_at_s >= cell.stop.seconds for cell in with_late):
        at, end = with_late[0].peers.late_at_s, with_late[0].stop.seconds
        raise SettingError(
            ("peers",),
            "late",
            f"[peers] late: peers join at {at:g} s (late_at_s), but the run is over after {end:g} s.",
        )


def check_user_code(cell: Cell) -> None:
    """Raise SettingError if the user's functions are incomplete, or if the cell was given
    settings that they would ignore.
    """
    given = cell.given
    if given.get("model") and None in (cell.model.build, cell.model.train):
        raise SettingError(("model",), None, "[model] needs both build and train.")
    for name in cell.parameters:
        if not name.isidentifier():
            raise SettingError(
                ("parameters",),
                name,
                f"[parameters] {name!r} cannot be the name of a Python argument.",
            )
    if cell.graph is not None and cell.graph.is_directed and not cell.algorithm.has_rule:
        message = "A directed graph needs your own [algorithm], because Chinwag's links work in both directions."
        raise SettingError(("peers",), "topology", message)
    if not cell.has_user_code:
        if cell.keeps_weights:
            message = "[scenario] keep_weights applies only to your own model or algorithm."
            raise SettingError(("scenario",), "keep_weights", message)
        takes_parameters = cell.data.has_partition_function
        for table in ("algorithm",) if takes_parameters else ("algorithm", "parameters"):
            if given.get(table):
                raise SettingError(
                    (table,),
                    None,
                    f"[{table}] has no effect without a [model], or peer, partners or merge in [algorithm].",
                )
        return
    if cell.is_closed_form:
        message = f'[algorithm] merges weights, which {cell.protocol.model} lacks. Add a [model], or set [protocol] model = "logistic".'
        raise SettingError(("algorithm",), None, message)
    _check_protocol_of_user_code(cell, given.get("protocol", {}))
    unsupported = {
        f'[data] partition = "{cell.data.partition}"': cell.data.partition
        in ("vertical", "targets", "logs"),
        "[peers] relays": cell.peers.relays > 0,
        f'[attack] kind = "{cell.attack.kind}"': cell.attack.kind
        not in ("none", *POISONING_ATTACKS),
        "[upkeep]": cell.upkeep.days is not None,
        "[[fault]] approve": any(fault.kind == "approve" for fault in cell.faults),
        "[[fault]] crash with value = 1": any(
            fault.kind == "crash" and fault.value == 1 for fault in cell.faults
        ),
        "[[finding]] among": any(finding.among != "all" for finding in cell.findings),
        "[[finding]] on devices or rows": any(
            finding.measure in ("devices", "rows") for finding in cell.findings
        ),
    }
    for feature, is_used in unsupported.items():
        if is_used:
            raise SettingError(
                ("algorithm",), None, f"{feature} does not apply to your own model or algorithm."
            )


def _check_protocol_of_user_code(cell: Cell, given: Mapping[str, Any]) -> None:
    supported = ["min_rows"]
    if cell.model.train is None:
        supported += ["model", "alpha", "size"]
    if not cell.algorithm.has_rule:
        supported += ["privacy", "rounds"]
    for key, value in given.items():
        if key not in supported and (key, value) != ("privacy", "open"):
            message = f"[protocol] {key} does not apply to your own functions, which take only {', '.join(supported)} from this table."
            raise SettingError(("protocol",), key, message)


def _check_expected_baselines(cell: Cell) -> None:
    """Raise SettingError if an expectation needs a baseline that the scenario leaves out."""
    for finding in cell.findings:
        derives_target = finding.needs_target and cell.target is None
        for name in ["pooled"] if derives_target else finding.baselines:
            if cell.baselines is not None and name not in cell.baselines:
                message = f'[scenario] baselines lacks "{name}", which a [[finding]] needs.'
                raise SettingError(("scenario",), "baselines", message)


def _check_growth(cell: Cell) -> None:
    """Raise SettingError if the settings of growing files have no effect, conflict with scheduled
    edits or need too many versions.
    """
    every_s = cell.data.grows_every_s
    if every_s is None:
        if cell.data.initial != Data().initial:
            raise SettingError(
                ("data",), "initial", "[data] initial has no effect without grows_every_s."
            )
        return
    if not 1 < cell.stop.seconds / every_s <= MAX_APPENDS:
        raise SettingError(
            ("data",),
            "grows_every_s",
            f"[data] grows_every_s must allow from 1 to {MAX_APPENDS:,} appends during the run.",
        )
    if any(fault.kind in ("append", "correct", "rows_change") for fault in cell.faults):
        raise SettingError(
            ("data",),
            "grows_every_s",
            "[data] grows_every_s cannot be combined with faults that edit the rows.",
        )


def _check_upkeep(cell: Cell) -> None:
    """Raise SettingError if `[upkeep]` has no length, or is combined with settings that a fleet of
    loggers would ignore.
    """
    upkeep = cell.upkeep
    if upkeep.days is None:
        if upkeep != Upkeep():
            raise SettingError(("upkeep",), None, "[upkeep] has no effect without days.")
        return
    count = cell.peers.count
    if count is None or count not in LOGGERS:
        raise SettingError(
            ("upkeep",), None, f"[upkeep] needs a [peers] count from {LOGGERS[0]} to {LOGGERS[-1]}."
        )
    if upkeep.windows > count:
        raise SettingError(
            ("upkeep",),
            "windows",
            f"[upkeep] windows is {upkeep.windows}, but there are only {count} peers.",
        )
    protocol = Protocol(
        model="ridge",
        privacy="sums",
        updates=cell.protocol.updates,
        wait_for_absent=cell.protocol.wait_for_absent,
    )
    if cell.protocol != protocol:
        message = '[upkeep] needs model = "ridge" and privacy = "sums" in [protocol], and takes only updates and wait_for_absent there.'
        raise SettingError(("upkeep",), None, message)
    others = (cell.data, cell.network, cell.churn, cell.attack, cell.stop)
    if (
        cell.faults
        or cell.peers != Peers(count=count)
        or any(table != type(table)() for table in others)
    ):
        raise SettingError(
            ("upkeep",),
            None,
            "[upkeep] makes its own data and faults, and takes only [protocol] and the [peers] count.",
        )
