"""The card of a new forecast task, inferred from the author's log."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Final

from protocol.cards.forecasts import (
    DAY_S,
    FORECAST_MODEL,
    MAX_HORIZON_S,
    MAX_HORIZON_STEPS,
    MINUTE_S,
    Forecast,
    ReadingKind,
    format_span,
)
from protocol.cards.task_drafts import NO_TARGET, draft_task
from protocol.cards.tasks import Column, Task
from protocol.model_registry import KINDS

from ...learning.errors import DataError
from ...learning.forecasting.report import SERIES_KINDS, SeriesKind
from ...learning.forecasting.series import choose_step, measure_interval
from ...text.cell_text import find_similar_name
from ...text.formatting import format_list
from ...text.user_messages import UserMessage
from ..dates.date_formats import TIME_NAME
from ..dates.split_timestamps import list_clock_columns
from ..io.file_validation import source_label
from ..io.source_spec import Source
from ..io.table import read_table
from ..profiling.column_types import DATE, make_date_columns
from ..profiling.dataset_profile import CardFields, DataReport
from .mixed_series import MixedSeries
from .reading_kinds import names_an_amount
from .reading_notes import KINDS as KIND_DESCRIPTIONS
from .readings import (
    Readings,
    TimedValues,
    describe_combination,
    order_log,
    read_timed_values,
    resample,
    resample_for_task,
)
from .series_logs import parse_series
from .series_selection import BY, OR, Selection, matches, select_series

MAX_NAME_BYTES: Final = 64
LONG_SELECTION_NAME: Final = "readings"
"""The name on the card of a selection that is too long for it. Each device then maps it to its own
series.
"""

MAX_NAMED_SERIES: Final = 4

CONSEQUENCE_DAYS: Final = 10
"""The latest days from which the consequence of an answer is computed: the last full day, and the
week that shows how the device reports.
"""


@dataclass(frozen=True, slots=True)
class ForecastChoices:
    """The author's choices. Those that are None are inferred, and the default horizon is a day, or
    a week of daily readings.
    """

    column: str
    time_column: str | None = None
    step_s: int | None = None
    horizon_s: int | None = None
    is_counter: bool | None = None
    readings: ReadingKind | None = None
    unit: str | None = None


@dataclass(frozen=True, slots=True)
class KindQuestion:
    """A `series` whose kind is only a `guess`, the `warning` that says so, and the consequence of
    each possible answer.
    """

    series: str
    guess: SeriesKind
    warning: str
    consequences: dict[SeriesKind, str]


@dataclass(frozen=True, slots=True)
class ForecastProposal:
    """The columns of a new task with notes on what was chosen, its `settings`, the names of the
    author's `series`, and the `questions` about them.
    """

    fields: CardFields
    settings: Forecast
    series: tuple[str, ...]
    questions: tuple[KindQuestion, ...]


def propose_forecast(
    profile: DataReport, choices: ForecastChoices, mapping: Mapping[str, str]
) -> tuple[CardFields, Forecast]:
    """Return the columns and the settings of `build_proposal`, for callers that ask nobody."""
    proposal = build_proposal(profile, choices, mapping)
    return proposal.fields, proposal.settings


def build_proposal(
    profile: DataReport, choices: ForecastChoices, mapping: Mapping[str, str]
) -> ForecastProposal:
    """Propose a forecast task for the author's log. Raises DataError."""
    selection = select_series(choices.column, [column.name for column in profile.columns])
    if selection is not None:
        return _propose_several(profile, choices, selection, mapping)
    _check_value_column(profile, choices.column)
    candidates = _list_time_columns(profile, choices)
    unit = profile.units.get(choices.column)
    # A pivot names its columns after the labels, such as "import". The original column, such as
    # "kwh", says what they measure.
    pivoted = Source.parse(profile.source).layout.get("pivot", "").rpartition(",")[2]
    choices = replace(choices, unit=choices.unit or unit or pivoted)
    time_name, timed = _read_with_first_usable(
        profile.source, candidates, choices.column, unit, mapping
    )
    rivals = [name for name in candidates if name != time_name]
    columns = build_columns(time_name, choices.column, unit)
    settings = choose_settings(timed, choices)

    notes = [f"The times are in the column {time_name}."]
    if timed.combined_columns:
        notes = [describe_combination(*timed.combined_columns)]
    elif rivals:
        statement = f"The times are in the column {time_name}, not in {', '.join(rivals)}"
        notes = [_describe_choice(statement, "--time")]
    notes.append(_describe_step(timed, settings))
    # The card lacks a unit that only a pivot supplies, so the devices cannot judge by it either.
    column = Column(choices.column, True, unit)
    readings = resample(timed, settings, column.name, column.unit)
    questions = _list_questions(timed, readings, settings, column)
    if not questions:
        consequence = readings.describe_consequence(column.name, column.unit)
        notes.append(_describe_choice(f"{column.name} {consequence}", "--readings"))
    return ForecastProposal(_build_fields(columns, notes), settings, (column.name,), questions)


def _build_fields(columns: tuple[Column, ...], notes: list[str]) -> CardFields:
    return CardFields(columns, NO_TARGET, FORECAST_MODEL, KINDS[FORECAST_MODEL].alpha, tuple(notes))


def _draft_probe(columns: tuple[Column, ...]) -> Task:
    return draft_task(columns, NO_TARGET, FORECAST_MODEL, name="NAME", forecast=Forecast(DAY_S, 1))


def _list_questions(
    timed: TimedValues, readings: Readings, settings: Forecast, column: Column
) -> tuple[KindQuestion, ...]:
    """Return the question about a series if its kind is in doubt, and otherwise nothing."""
    warning = readings.describe_doubt(column.name, column.unit)
    if warning is None:
        return ()
    consequences = {}
    # The consequences concern only the last day, and a long log takes seconds to resample.
    recent = timed.select_latest(CONSEQUENCE_DAYS * DAY_S)
    for kind in SERIES_KINDS:
        alternative = resample(replace(recent, stated_kind=kind), settings, column.name)
        consequences[kind] = alternative.describe_consequence(column.name, column.unit)
    return (KindQuestion(column.name, readings.kind, warning, consequences),)


def _propose_several(
    profile: DataReport, choices: ForecastChoices, selection: Selection, mapping: Mapping[str, str]
) -> ForecastProposal:
    """Propose a task for several series. Its step suits the median series, and each one has a kind
    of its own.
    """
    patterns = choices.column if selection.by is None else choices.column.rpartition(BY)[0]
    for pattern in patterns.split(OR):
        if "*" not in pattern or not any(matches(pattern, column) for column in selection.columns):
            _check_value_column(profile, pattern)
    name = choices.column
    if len(name.encode()) > MAX_NAME_BYTES:
        name = LONG_SELECTION_NAME
    time_name = _list_time_columns(profile, choices)[0]
    columns = build_columns(time_name, name)
    probe = _draft_probe(columns)
    parsed = parse_series(probe, profile.source, {**mapping, name: choices.column})
    logs = {series: order_log(log) for series, log in parsed.items()}

    timed = [log for log in logs.values() if measure_interval(log.times_s)] or list(logs.values())
    timed.sort(key=lambda log: measure_interval(log.times_s) or 0.0)
    typical = timed[len(timed) // 2]
    settings = choose_settings(typical, choices)
    if choices.readings is None:
        settings = replace(settings, is_counter=choices.is_counter, readings=None)

    notes = [
        _describe_choice(f"The times are in the column {time_name}", "--time"),
        _describe_step(typical, settings),
    ]
    task = replace(probe, forecast=settings)
    questions: list[KindQuestion] = []
    descriptions: dict[SeriesKind, dict[str, str]] = {}
    for series, log in logs.items():
        own_task = series.build_task(task)
        readings = resample_for_task(log, own_task)
        questions += _list_questions(log, readings, settings, own_task.columns[1])
        if readings.doubt is None:
            consequence = readings.describe_consequence(series.name, series.unit)
            descriptions.setdefault(readings.kind, {})[series.name] = consequence
    for kind, consequences in descriptions.items():
        statements = [f"{each} {consequence}" for each, consequence in consequences.items()]
        if len(statements) > MAX_NAMED_SERIES:
            listed = format_list(consequences, MAX_NAMED_SERIES)
            statements = [f"Each of {listed} {KIND_DESCRIPTIONS[kind]}"]
        notes += [_describe_choice(statement, "--readings") for statement in statements]
    if name != choices.column:
        notes.append(
            f'The list is too long for the task, so other devices name their own series with --map "{name}=A{OR}B".'
        )
    names = tuple(series.name for series in logs)
    return ForecastProposal(_build_fields(columns, notes), settings, names, tuple(questions))


def build_columns(time_name: str, value_name: str, unit: str | None = None) -> tuple[Column, ...]:
    """Return the two columns of a forecast's card."""
    return *make_date_columns(time_name, ["years"], [time_name, value_name], is_gappy=True), Column(
        value_name, True, unit
    )


def choose_settings(timed: TimedValues, choices: ForecastChoices) -> Forecast:
    """Complete the author's choices from the readings. Raises DataError if they give no valid step
    and horizon.
    """
    step_s = choices.step_s if choices.step_s is not None else _infer_step(timed, choices.horizon_s)
    if not MINUTE_S <= step_s <= DAY_S or step_s % MINUTE_S or DAY_S % step_s:
        raise DataError(
            f"The step cannot be {format_span(step_s)}.",
            "choose whole minutes that divide a day, such as 1m, 15m, 1h or 1d",
        )
    horizon_s = choices.horizon_s
    if horizon_s is None:
        horizon_s = 7 * DAY_S if step_s == DAY_S else DAY_S
    if horizon_s < step_s or horizon_s % step_s:
        problem = f"The horizon of {format_span(horizon_s)} is not a whole number of steps of {format_span(step_s)}."
        raise DataError(problem, "choose another horizon or step")
    if horizon_s > min(MAX_HORIZON_S, MAX_HORIZON_STEPS * step_s):
        problem = f"The horizon can be at most {format_span(MAX_HORIZON_S)} and at most {MAX_HORIZON_STEPS:,} steps."
        raise DataError(problem, "choose a shorter horizon or a longer step")
    return _choose_kind(timed, choices, Forecast(step_s, horizon_s // step_s, is_mixed=True))


def _choose_kind(timed: TimedValues, choices: ForecastChoices, settings: Forecast) -> Forecast:
    """Add to `settings` what the readings measure. An explicit kind binds every device, and a
    detected one lets each find a counter.
    """
    if choices.readings is not None:
        is_counter = choices.readings == "total"
        if choices.is_counter not in (None, is_counter):
            raise DataError(
                f"The choice of a counter contradicts the readings {choices.readings!r}.",
                "give only one of the two",
            )
        return replace(settings, is_counter=is_counter, readings=choices.readings)

    settings = replace(settings, is_counter=choices.is_counter)
    # The author may forecast a meter's reading itself, and adding those up would be meaningless.
    is_meter_reading = choices.is_counter is False and timed.detect_counter()
    if names_an_amount(choices.column, choices.unit) and not is_meter_reading:
        settings = replace(settings, readings="amount")
    decision = timed.decide_kind(settings, choices.column, choices.unit)
    if timed.stated_kind in ("level", "amount"):
        # The other devices probably measure the same, so they need not ask their owners again.
        return replace(settings, readings=timed.stated_kind)
    if decision.kind == "total":
        return replace(settings, is_counter=True, readings="amount")
    if choices.is_counter:
        return replace(settings, readings="total")
    return settings


def _infer_step(timed: TimedValues, horizon_s: int | None) -> int:
    interval_s = measure_interval(timed.times_s)
    if interval_s is None:
        raise DataError(
            "All readings have the same time, so the step is unknown.",
            "wait for more readings, or give the step",
        )
    if interval_s > 1.5 * DAY_S:
        problem = f"The readings are {format_span(interval_s)} apart, but a forecast needs about one a day or more."
        raise DataError(
            problem, "check the column of times, or predict the column with an ordinary task"
        )
    return choose_step(max(interval_s, (horizon_s or 0) / MAX_HORIZON_STEPS * 1.1))


def _describe_step(timed: TimedValues, settings: Forecast) -> str:
    interval_s = measure_interval(timed.times_s)
    horizon = format_span(settings.step * settings.horizon)
    sentence = f"The forecast looks {horizon} ahead in steps of {format_span(settings.step)}"
    if interval_s is not None:
        sentence += f", for readings about every {format_span(interval_s)}"
    return _describe_choice(sentence, "--horizon and --step")


def _describe_choice(statement: str, option: str) -> str:
    return UserMessage(f"{statement}. Change this with {option}.", f"{statement}.")


def _check_value_column(profile: DataReport, name: str) -> None:
    _require_column(profile, name)
    column = next(column for column in profile.columns if column.name == name)
    if column.holds == DATE or (column.kind == "text" and column.low is None):
        raise DataError(
            f"{name} does not hold numbers, so it cannot be forecast.", "chinwag data check"
        )


def _read_with_first_usable(
    source: str,
    time_names: list[str],
    value_name: str,
    unit: str | None,
    mapping: Mapping[str, str],
) -> tuple[str, TimedValues]:
    """Read the log with the first of `time_names` that gives usable times. Return that name and the
    readings.
    """
    errors = []
    for name in time_names:
        probe = _draft_probe(build_columns(name, value_name, unit))
        try:
            return name, read_timed_values(probe, source, mapping)
        except MixedSeries:
            raise
        except DataError as error:
            errors.append(error)
    raise errors[0]


def _list_time_columns(profile: DataReport, choices: ForecastChoices) -> list[str]:
    """Return the names of the columns that may hold the times of the readings, the most likely
    first.
    """
    if choices.time_column == choices.column:
        raise DataError(
            f"{choices.column} cannot be both the time and the reading.", "name another column"
        )
    if choices.time_column is not None:
        _require_column(profile, choices.time_column)
        return [choices.time_column]
    dated = [column for column in profile.columns if column.holds == DATE]
    if not dated:
        problem = f"{source_label(profile.source)} has no column of times, which a forecast needs."
        raise DataError(
            problem,
            "add times such as 2026-03-01 14:05, or name a column of Unix timestamps with --time",
        )
    dated.sort(
        key=lambda column: (
            "hour" not in column.parts,
            column.missing,
            TIME_NAME.search(column.name) is None,
        )
    )
    # A time of day belongs to the readings only if their dates repeat, which reading the column of
    # dates shows.
    clocks = list_clock_columns(read_table(profile.source))
    dated.sort(key=lambda column: column.name in clocks)
    return [column.name for column in dated]


def _require_column(profile: DataReport, name: str) -> None:
    names = [column.name for column in profile.columns]
    if name in names:
        return
    near = find_similar_name(name, names)
    hint = f"did you mean {near!r}?" if near else f"it has {', '.join(names[:12])}."
    raise DataError(
        f"{source_label(profile.source)} has no column {name!r}; {hint}", "chinwag data check"
    )
