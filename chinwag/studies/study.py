"""`chinwag.Study`, the Python interface to federated analytics."""

from __future__ import annotations

import copy
import os
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import wraps
from pathlib import Path
from typing import Any

import msgspec
import numpy as np

from peer.analytics.dataset_snapshots import clean_label
from peer.analytics.local_simulation import LocalStudy
from peer.analytics.plans.plan_file import read_plan
from peer.analytics.plans.plan_run import RunningStudy, run_plan
from peer.analytics.plans.rehearsal import Rehearsal
from peer.analytics.queries.query_builder import build_card, convert_wire_errors, predict_error
from peer.analytics.queries.query_results import Answer
from peer.analytics.queries.request_schemas import QuestionRequest, StudyOptions
from peer.analytics.site_mappings import order_mappings
from peer.analytics.study_api_client import StudyClient
from peer.analytics.titles import format_title
from peer.client.output_files import OutputWriter
from peer.expressions.errors import StudyError
from peer.expressions.query_text import format_query
from peer.home.config import Home
from peer.learning.errors import DataError
from peer.local_api.api_client import Control
from peer.reports.study_report import render_report
from peer.text.errors import ControlError, Exit
from peer.text.formatting import escape_unprintable
from peer.text.shell_quoting import adapt_commands, append_next_step
from protocol.studies.study_definition import MAX_DEVICES, MAX_SITES

from .study_frames import SiteFileError, infer_site_columns, read_site
from .study_results import PlanResults, RegressionResult, StudyResult

__all__ = ["Study", "StudyError"]

Names = str | Sequence[str]


def _accept_event_value[T](method: Callable[..., T]) -> Callable[..., T]:
    """Let the keyword `event` name a value, as `--event` does, if the event's column is given by
    position.
    """

    @wraps(method)
    def ask(study: Study, *arguments: Any, **options: Any) -> T:
        if len(arguments) >= 2 and "event" in options:
            options["event_value"] = options.pop("event")
        return method(study, *arguments, **options)

    return ask


class Study:
    """A client for federated analytics, which computes statistics over the rows of several devices
    without collecting the rows.

    A study is the devices' agreement on the columns that may be queried. It must have been started,
    and this device must be its analyst, the member that is allowed to ask questions.

    Columns may be expressions such as "log(kappa)", "cut(age, 60, 70)" or "days(admitted,
    discharged)".

    Every question also accepts `spend` (a fraction of the privacy budget), `dry_run` (predict the
    noise without asking) and `partial` (do not wait for optional devices). It raises StudyError if
    it is refused, and TimeoutError if it is queued for `timeout` seconds.

    Parameters
    ----------
    name : str, optional
        The name or id of the study. By default, the only open study is used.
    home : path, optional
        The home folder of the daemon.
    timeout : float
        Seconds to wait for each answer.
    """

    _backend: StudyClient | LocalStudy
    _filters: tuple[str, ...] = ()
    _writer = OutputWriter()

    def __init__(
        self, name: str | None = None, *, home: str | Path | None = None, timeout: float = 600.0
    ) -> None:
        control = Control.of(Home.find(Path(home) if home is not None else None).path)
        self._backend = StudyClient(control, StudyClient.find(control, name).get()["id"])
        self._writer = OutputWriter(Home.find(home).path)
        self.timeout = timeout

    @classmethod
    def local(
        cls,
        frames: Iterable[Any] | Mapping[Any, Any],
        *,
        random_state: int | None = None,
        mappings: Mapping[int | str, Mapping[str, str]] | None = None,
        **terms: Any,
    ) -> Study:
        """Simulate federated analytics on local data, with the small-count suppression and privacy
        noise that real devices apply.

        Parameters
        ----------
        frames : iterable of data frames or paths
            The rows of each of 3 to 128 devices, or of two with `updates="per-site"`. The keys of a
            mapping, or the stems of the files, name the sites.
        random_state : int, optional
            The seed of the noise. Seeded noise protects nothing.
        mappings : mapping, optional
            The entries of `chinwag study accept --map` for some sites, by their name or their
            number from 1, such as `{3: {"chol:0": "NA"}}`.
        **terms
            `columns`, `min_cell`, `questions`, `colluders`, `exact_times`, `epsilon`, `categories`,
            `ranges`, `unit`, `units`, `updates` and `max_sites`, as in `chinwag study new`. With
            more than 32 frames, `max_sites` defaults to 128.
        """
        if isinstance(frames, Mapping):
            sites = list(frames.values())
            names = list(map(str, frames))
        else:
            sites = [] if hasattr(frames, "columns") else list(frames)
            names = [Path(site).stem for site in sites if isinstance(site, str | Path)]
        if not sites or not all(
            isinstance(site, str | Path) or hasattr(site, "columns") for site in sites
        ):
            raise StudyError(
                'Pass one data frame or file per device, such as [rows for _, rows in frame.groupby("site")].'
            )
        terms["categories"] = {
            name: list(map(str, levels)) for name, levels in terms.get("categories", {}).items()
        }
        if len(sites) > MAX_DEVICES:
            terms.setdefault("max_sites", MAX_SITES)
        options = _convert({"name": "local", **terms}, StudyOptions)
        site_mappings = order_mappings(mappings or {}, len(sites), names)
        try:
            columns = infer_site_columns(sites, options.columns, options.unit)
            card = build_card(options, columns, bytes(32), bytes(32), bytes(16))
            site_frames = [
                read_site(card, site, number, site_mappings[number - 1])
                for number, site in enumerate(sites, 1)
            ]
        except DataError as error:
            raise SiteFileError(error.sentence, error.next) from None
        random_bytes = (
            os.urandom if random_state is None else np.random.default_rng(random_state).bytes
        )
        study = cls.__new__(cls)
        backend = LocalStudy(card, site_frames, random_bytes, site_mappings)
        if len({name.casefold() for name in names}) == len(sites):
            with convert_wire_errors("name of a site"):
                backend.sites = [
                    replace(site, name=clean_label(name))
                    for site, name in zip(backend.sites, names, strict=True)
                ]
        study._backend = backend
        files = [os.path.abspath(site) for site in sites if isinstance(site, str | Path)]
        study._writer = OutputWriter(datasets=files)
        return study

    @property
    def budget_left(self) -> float | None:
        """The unspent fraction of the study's differential privacy budget, or None if it does not
        use differential privacy.
        """
        if isinstance(self._backend, LocalStudy):
            return max(1 - self._backend.spent, 0.0) if self._backend.card.epsilon else None
        left: float | None = self._backend.get()["budget_left"]
        return left

    def where(self, condition: str) -> Study:
        """Return a copy of this study whose queries use only a named population, or the rows that
        match "age >= 65 and sex == 'F'".
        """
        view = copy.copy(self)
        view._filters = (*self._filters, condition)
        return view

    def define(self, /, **expressions: str) -> StudyResult:
        """Define variables for later questions, in the given order, and return the answer to the
        last definition.

        Every owner sees a definition, and it cannot be changed. A propensity score is fitted on the
        rows that `where` has selected.

        Examples
        --------
        >>> study.define(decade="age / 10", early="died == 1 and days <= 14")
        >>> study.where("eligible").define(ps="propensity(treated ~ age + sex)")
        """
        if not expressions:
            raise StudyError('Name at least one variable, as in define(decade="age / 10").')
        unfiltered = copy.copy(self)
        unfiltered._filters = ()
        for name, text in expressions.items():
            is_model = isinstance(text, str) and text.lstrip().startswith("propensity(")
            if is_model:
                result: StudyResult = self._ask(RegressionResult, "define", name=name, formula=text)
            else:
                result = unfiltered._ask(StudyResult, "define", name=name, formula=text)
        return result

    def population(self, name: str, *criteria: Names, **options: Any) -> StudyResult:
        """Define the population of rows that meet all criteria, and return its flow table. Use it
        with `where(name)`.

        Define it before the first question. Afterwards, criteria that exclude only a few rows are
        refused.
        """
        unfiltered = copy.copy(self)
        unfiltered._filters = ()
        texts = [*self._filters, *(text for criterion in criteria for text in _to_list(criterion))]
        return unfiltered._ask(StudyResult, "flow", texts, name=name, **options)

    def count(self, by: Names = (), **options: Any) -> StudyResult:
        """Count the rows across all devices, optionally grouped by up to two columns."""
        return self._ask(StudyResult, "count", (), by, **options)

    def mean(self, columns: Names, by: Names = (), **options: Any) -> StudyResult:
        """Compute means with standard deviations and confidence intervals."""
        return self._ask(StudyResult, "mean", columns, by, **options)

    def quantiles(
        self, columns: Names, q: float | Sequence[float] = (), by: Names = (), **options: Any
    ) -> StudyResult:
        """Compute the quantiles `q`, by default the quartiles."""
        return self._ask(
            StudyResult, "quantiles", columns, by, probabilities=np.atleast_1d(q), **options
        )

    def histogram(
        self, column: str, by: Names = (), bins: int | None = None, **options: Any
    ) -> StudyResult:
        """Compute a histogram with up to about `bins` bins."""
        return self._ask(StudyResult, "histogram", column, by, bins=bins, **options)

    def describe(self, columns: Names = (), by: Names = (), **options: Any) -> StudyResult:
        """Compute descriptive statistics (a clinical "Table 1") for the given columns, by default
        all of them.
        """
        return self._ask(StudyResult, "describe", columns, by, **options)

    def crosstab(self, rows: str, columns: str, **options: Any) -> StudyResult:
        """Cross-tabulate two columns and test their independence."""
        return self._ask(StudyResult, "crosstab", (rows, columns), **options)

    def ttest(self, column: str, by: str, **options: Any) -> StudyResult:
        """Compare the means of two groups with Welch's t-test."""
        return self._ask(StudyResult, "ttest", column, by, **options)

    def corr(self, columns: Names = (), *more: str, **options: Any) -> StudyResult:
        """Compute Pearson correlations, by default among all numeric columns."""
        return self._ask(StudyResult, "corr", [*_to_list(columns), *more], **options)

    def glm(self, formula: str, family: str = "gaussian", **options: Any) -> RegressionResult:
        """Fit a model such as "death ~ age * sex + ns(kappa, 3) + (1 | site)".

        Parameters
        ----------
        family : {"gaussian", "binomial", "poisson"}
            The distribution of the outcome. With `effect`, the default becomes "binomial".
        effect : {"odds_ratio", "risk_ratio", "risk_difference"}, optional
            The effect measure for a two-valued outcome.
        event : str or number, optional
            The value of a two-valued outcome that counts as the event.
        weights : str, optional
            The case weights, such as "ipw(ps)".
        cov_type : {"nonrobust", "HC0", "HC1", "cluster"}, optional
            The default is "HC0" for risk ratios, risk differences and propensity weights.
        cluster : str, optional
            The column that identifies the clusters of cluster-robust errors.
        tests : str or list of str, optional
            Terms to test jointly, such as "arm + arm:sex". The result's `tests` holds the Wald and
            likelihood-ratio tests.
        by : str, optional
            Fit the model in each group, such as "site", and pool the results. `pooling` is "reml"
            (default) or "dl".
        """
        if family == "gaussian" and options.get("effect"):
            family = "binomial"
        return self._ask(RegressionResult, "glm", formula=formula, family=family, **options)

    def balance(
        self, columns: Names, by: str, weights: str | None = None, **options: Any
    ) -> StudyResult:
        """Compare the covariates of two groups by standardized mean differences, before and after
        weighting.
        """
        return self._ask(StudyResult, "balance", columns, by, weights=weights, **options)

    @_accept_event_value
    def km(
        self,
        time: str,
        event: str,
        by: Names = (),
        bins: int | None = None,
        *,
        at: float | Sequence[float] = (),
        **options: Any,
    ) -> StudyResult:
        """Estimate survival curves, or their values at the times `at`, and compare them with a
        log-rank test.

        `event` is a two-valued column or a condition such as "status == 'dead'". After a positional
        column, the keyword names the value that counts: `km("days", "status", event="dead")`.

        `entry` names the time of delayed entry. `competing` names one or more values of the event's
        column that rule the event out. The result is then the Aalen-Johansen estimate of the
        cumulative incidence.
        """
        competing = options.pop("competing", None)
        if competing is not None:
            options["competing"] = [str(value) for value in np.atleast_1d(competing)]
        return self._ask(
            StudyResult, "km", (time, event), by, bins=bins, times=np.atleast_1d(at), **options
        )

    @_accept_event_value
    def cox(
        self, time: str, event: str, formula: str, baseline: str = "stratified", **options: Any
    ) -> RegressionResult:
        """Fit a Cox model that is stratified by device, or a piecewise exponential model if
        `baseline` is "common".

        It takes `weights`, `cov_type`, `cluster`, `tests`, `by` and `pooling` like `glm`, and
        `event` and `entry` like `km`. Weights imply robust errors. `strata` names further
        stratifying columns. `ph_test` is True, or the time scale "km", "identity" or "log", for a
        test of proportional hazards.
        """
        if isinstance(options.get("ph_test"), bool):
            options["ph_test"] = "auto" if options["ph_test"] else None
        return self._ask(
            RegressionResult, "cox", (time, event), formula=formula, baseline=baseline, **options
        )

    def report(self, path: str | Path, *, rounded: bool = False) -> None:
        """Write the populations, tables, plots, methods and data sources of all answers so far to
        one self-contained HTML file.

        With `rounded=True`, counts are rounded to 5 and estimates to three significant digits, for
        publication.
        """
        backend = self._backend
        if isinstance(backend, LocalStudy):
            entries = [
                backend.describe_answer(query, share) for query, share, _ in backend.list_answers()
            ]
            page = render_report(backend.describe(), entries, is_rounded=rounded)
        else:
            page = render_report(backend.get(), backend.fetch_answers(), is_rounded=rounded)
        self._writer.write({Path(path): page.encode()})

    def run(self, plan: str | Path, *, partial: bool = False) -> PlanResults:
        """Answer the analysis plan in a TOML file from one snapshot, and return its results by
        their titles.

        Raises StudyError, with the line of each mistake, before any question is asked. A question
        that the disclosure rules refuse is listed in the result's `refused`.
        """
        backend = self._backend
        writer = replace(self._writer, inputs=[os.path.abspath(plan)])
        if isinstance(backend, LocalStudy):
            return PlanResults(run_plan(read_plan(plan), Rehearsal(backend)), writer)
        target = RunningStudy(
            backend, lambda entry: backend.wait(entry, self.timeout, _print_reason), partial
        )
        with _convert_control_errors():
            return PlanResults(run_plan(read_plan(plan), target), writer)

    def _ask[Result: StudyResult](
        self,
        result_type: type[Result],
        kind: str,
        columns: Names = (),
        by: Names = (),
        *,
        dry_run: bool = False,
        **options: Any,
    ) -> Result:
        for name in options.keys() & {"tests", "strata"}:
            options[name] = _to_list(options[name])
        event = options.pop("event_value", options.get("event"))
        if event is not None:
            options["event"] = str(event)
        where = [*self._filters, *_to_list(options.pop("where", ()))]
        fields = {"kind": kind, "columns": _to_list(columns), "by": _to_list(by), "where": where}
        request = _convert(fields | options, QuestionRequest)
        if isinstance(backend := self._backend, LocalStudy):
            question = backend.plan(request)
            if dry_run:
                answer = predict_error(backend.card, question, len(backend.frames))
            else:
                answer = backend.answer(question)
            text = format_query(question.query)
            title = format_title(question.query, answer.event)
            return result_type(text, answer, question.share, title, self._writer)
        with _convert_control_errors():
            entry = backend.submit(request, dry_run=dry_run)
            entry = backend.wait(entry, self.timeout, _print_reason)
        answer = msgspec.convert(entry["answer"], Answer)
        return result_type(
            entry["text"], answer, entry["share"], entry.get("title", ""), self._writer
        )


def _print_reason(reason: str) -> None:
    print(escape_unprintable(adapt_commands(reason)), file=sys.stderr)


@contextmanager
def _convert_control_errors() -> Iterator[None]:
    try:
        yield
    except ControlError as error:
        message = append_next_step(error.sentence, error.next)
        raise (TimeoutError if error.exit == Exit.TIMEOUT else StudyError)(message) from None


def _to_list(names: Names | None) -> list[str]:
    return [names] if isinstance(names, str) else [] if names is None else list(names)


def _convert[T](fields: dict[str, Any], schema: type[T]) -> T:
    try:
        return msgspec.convert(
            msgspec.to_builtins(fields, enc_hook=lambda value: value.tolist()), schema
        )
    except (msgspec.ValidationError, AttributeError) as error:
        raise StudyError(f"Invalid argument: {error}.") from None
