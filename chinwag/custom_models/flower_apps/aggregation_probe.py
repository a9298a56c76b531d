"""A test of whether an app behaves the same under masks as with each device's own reply.

The app's own loop runs on dummy replies, and again on the replies that masked steps would give
instead. It must send the same messages, save the same arrays, return the same result and record no
single device's scores. The test can find a dependence on single replies, but it cannot prove that
there is none.

Comparing the attributes of the strategy would need fewer processes, but would refuse an app that
merely times its rounds, and would miss state in other objects.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from .masking_rules import Mode
from .probe_runs import ProbeRun, ProbeSettings, run_probe
from .project import Project
from .recorded_scores import find_recorded_metric
from .traces import SAVES, SENDS, Event, find_difference, have_equal_arrays


@dataclass(frozen=True, slots=True)
class Verdict:
    """The result of the probe.

    Attributes
    ----------
    mode
        The requested mode if the app can run in it, and otherwise the next one that suffices.
    obstacle
        The reason why the requested mode does not suffice, or None.
    n_checked_rounds
        The number of rounds that were compared, or None if the app ran to its end.
    """

    mode: Mode
    obstacle: str | None = None
    n_checked_rounds: int | None = None


def probe_app(project: Project, requested: Mode, settings: ProbeSettings) -> Verdict:
    """Test whether the app can run in the mode `requested`, which has masks. Raises ModelError if
    the ClientApp fails.
    """
    probe = _Probe(project, settings)
    obstacle = probe.find_general_obstacle()
    if obstacle is not None:
        return Verdict(Mode.OPEN, obstacle)
    obstacle = probe.find_obstacle(requested)
    if obstacle is None:
        return Verdict(requested, None, probe.count_checked_rounds())
    if requested is Mode.MASKED and probe.find_obstacle(Mode.OPEN_METRICS) is None:
        return Verdict(Mode.OPEN_METRICS, obstacle)
    return Verdict(Mode.OPEN, obstacle)


class _Probe:
    """Compares runs under masks with a reference run, in which the app receives single replies."""

    def __init__(self, project: Project, settings: ProbeSettings) -> None:
        self._project = project
        self._reference = run_probe(project, settings)
        self._repetition: ProbeRun | None = None
        if self._reference.has_failed_in_loop:
            gentle_settings = replace(settings, templates=self._reference.templates, is_gentle=True)
            gentle = run_probe(project, gentle_settings)
            if not gentle.has_failed_in_loop or gentle.n_steps > self._reference.n_steps:
                self._reference = gentle
                settings = gentle_settings
        # A run that goes beyond the reference has already differed from it.
        self._settings = replace(
            settings, templates=self._reference.templates, n_steps=self._reference.n_steps
        )

    def count_checked_rounds(self) -> int | None:
        if self._reference.is_truncated or self._reference.has_failed_in_loop:
            return self._reference.n_rounds
        return None

    def find_general_obstacle(self) -> str | None:
        """Return a reason against every mode with masks that the reference run shows, or None."""
        reference = self._reference
        if reference.obstacle is not None:
            return reference.obstacle
        for event in reference.trace.events:
            # An app that fails may have saved a checkpoint before it has finished aggregating.
            if event.action == SAVES and reference.trace.failure is not None:
                continue
            if event.step > 0 and (event.has_arrays or not reference.has_array_replies):
                return None
        if reference.trace.failure is not None and reference.has_needed_network:
            return (
                f"it fails in the dry run, which keeps dummy results off the network ({reference.trace.failure}). "
                "To have it checked, let the app go on when a connection or an upload fails"
            )
        if reference.trace.failure is not None:
            return f"it fails on dummy replies, so it cannot be checked ({reference.trace.failure})"
        return "the dry run sees no model that it sends, saves or returns after training, so it cannot be checked"

    def find_obstacle(self, mode: Mode) -> str | None:
        """Return the reason why the app cannot run in `mode`, or None."""
        if mode is Mode.MASKED:
            received = "the weighted mean of the replies"
        else:
            received = "the weighted mean of the arrays"
        settings = replace(self._settings, mode=mode)
        masked = run_probe(self._project, settings)
        if masked.obstacle is not None:
            return masked.obstacle
        if (
            masked.trace.failure is not None
            and self._reference.trace.failure is None
            and not self._reference.trace.is_interrupted
        ):
            return f"it fails on {received} ({masked.trace.failure})"
        difference = self._find_difference(masked)
        if difference is not None:
            return f"it {_describe(difference)} for single replies than for {received}"
        metric = self._find_recorded_metric(masked)
        if metric is not None:
            return f"it records values that need each device's own {metric!r}, and would get the weighted mean instead"
        reseeded = run_probe(self._project, replace(settings, is_reseeded=True))
        if not have_equal_arrays(masked.trace, reseeded.trace):
            return "it draws random numbers when it aggregates, and noise from a seed that all devices know protects nothing"
        return None

    def _find_difference(self, masked: ProbeRun) -> Event | None:
        if find_difference(self._reference.trace, masked.trace) is None:
            return None
        return find_difference(self._reference.trace, masked.trace, self._repeat_reference().trace)

    def _find_recorded_metric(self, masked: ProbeRun) -> str | None:
        lost = self._reference.sightings - masked.sightings
        if find_recorded_metric(lost) is None:
            return None
        # A duration that equals a score by chance is unlikely to do so twice.
        return find_recorded_metric(lost & self._repeat_reference().sightings)

    def _repeat_reference(self) -> ProbeRun:
        if self._repetition is None:
            self._repetition = run_probe(self._project, self._settings)
        return self._repetition


def _describe(difference: Event) -> str:
    if difference.action == SENDS:
        return "sends other messages"
    if difference.action == SAVES:
        return "saves other values"
    return "returns another result"
