"""The results of `chinwag.Study` questions, with pandas conversion and notebook display."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from html import escape
from importlib import import_module
from pathlib import Path
from typing import Any

import msgspec

from peer.analytics.display import (
    format_csv,
    format_sections,
    format_statistics,
    format_table,
    list_footnotes,
)
from peer.analytics.labels import Labels, label_plot
from peer.analytics.plans.plan_run import PlanRun
from peer.analytics.private_intervals import append_intervals
from peer.analytics.queries.query_results import Answer, Section, is_drawable
from peer.analytics.statistics.tail_probabilities import (
    compute_chi2_p,
    compute_t_quantile,
    compute_wald_statistic,
)
from peer.client.output_files import OutputWriter
from peer.client.plan_items import save_items
from peer.reports.manuscript import render_manuscript
from peer.reports.plots import render_svg
from peer.reports.study_report import render_table, render_warnings
from peer.text.formatting import escape_unprintable
from peer.text.install_advice import format_install_command
from peer.text.shell_quoting import append_next_step


def _import_pandas() -> Any:
    try:
        return import_module("pandas")
    except ModuleNotFoundError:
        problem = "This needs pandas. Without it, use result.answer.table."
        raise ModuleNotFoundError(
            append_next_step(problem, format_install_command("pandas")), name="pandas"
        ) from None


def _to_frame(table: Answer | Section) -> Any:
    pandas = _import_pandas()
    keys = table.keys
    rows = [
        [cell if isinstance(cell, int | float) else float("nan") for cell in row[keys:]]
        for row in table.table
    ]
    labels = [
        pandas.Index([row[k] for row in table.table], name=table.columns[k]) for k in range(keys)
    ]
    return pandas.DataFrame(
        rows, index=labels[0] if keys == 1 else labels or None, columns=table.columns[keys:]
    )


class StudyResult:
    """The result of a federated analytics query: a table with test statistics and its privacy cost.

    Attributes
    ----------
    title : str
        A readable heading.
    question : str
        The query text that is shown to every device owner.
    answer : Answer
        The table in `columns` and `table`, and `method`, `devices`, `rows`, `used`, `left_out`,
        `missing`, `withheld` and `notes`. Its `warnings` name problems in the data that may make
        the result wrong.
    statistics : dict
        Values that describe the whole table, such as `chi2`, `t`, `df` and `p`.
    share : float or None
        The fraction of the study's privacy budget that the question costs.
    """

    _writer = OutputWriter()  # A result that an earlier release pickled has no writer of its own.

    def __init__(
        self,
        question: str,
        answer: Answer,
        share: float | None,
        title: str = "",
        writer: OutputWriter = _writer,
    ) -> None:
        self._writer = writer
        self.title = title
        self.question = question
        self.answer = answer
        self.statistics = answer.statistics
        self.share = share

    def to_frame(self) -> Any:
        """Return the result as a pandas DataFrame indexed by group or term. Values that were
        suppressed for privacy are NaN.

        Its `attrs["withheld"]` lists what the answer omits, and why. Differentially private
        quantiles and means are followed by their intervals, such as `median_low` and `median_high`.
        """
        frame = _to_frame(append_intervals(self.answer))
        frame.attrs["withheld"] = list(self.answer.withheld)
        return frame

    def to_dict(self) -> dict[str, list[Any]]:
        """Return the table as one list per column, each of one type, which R's `data.frame`
        accepts. Suppressed values are NaN.
        """
        answer = append_intervals(self.answer)
        columns: dict[str, list[Any]] = {}
        for index, name in enumerate(answer.columns):
            cells = [row[index] for row in answer.table]
            if index >= answer.keys:
                cells = [
                    float(cell) if isinstance(cell, int | float) else float("nan") for cell in cells
                ]
            columns[name if name not in columns else f"{name}.{index}"] = cells
        return columns

    def to_csv(self, path: str | Path) -> None:
        """Write the query's result table to a CSV file."""
        self._writer.write({Path(path): format_csv(self.answer).encode("utf-8-sig")})

    def to_svg(self) -> str | None:
        """Return a plot of the query result as SVG text, or None if this result has no plot."""
        plot = label_plot(self.answer, Labels())
        return render_svg(plot) if plot and is_drawable(plot) else None

    def __repr__(self) -> str:
        from peer.terminal.output import align_columns

        warnings = [f"Warning: {warning}" for warning in self.answer.warnings]
        lines = [self.title, self.question, *warnings, *align_columns(format_table(self.answer))]
        for section in format_sections(self.answer):
            lines += ["", section["title"], *align_columns(section["table"])]
        return escape_unprintable("\n".join([*lines, *self._list_footnotes()]).lstrip())

    def _repr_html_(self) -> str:
        parts = [
            f"<p><b>{escape(self.title)}</b><br>{escape(self.question)}</p>",
            render_warnings(self.answer.warnings),
        ]
        parts.append(render_table(format_table(self.answer), self.title))
        for section in format_sections(self.answer):
            parts.append(render_table(section["table"], section["title"], has_caption=True))
        parts += [self.to_svg() or "", f"<p>{'<br>'.join(map(escape, self._list_footnotes()))}</p>"]
        return "".join(parts)

    def _list_footnotes(self) -> list[str]:
        return list(
            filter(None, [format_statistics(self.answer), *list_footnotes(self.answer, self.share)])
        )


class RegressionResult(StudyResult):
    """A fitted regression, with the accessors of a statsmodels result. They return pandas objects
    that are indexed by term.
    """

    @property
    def params(self) -> Any:
        return self.to_frame()["coef"]

    @property
    def bse(self) -> Any:
        return self.to_frame()["se"]

    @property
    def pvalues(self) -> Any:
        if "p" not in self.answer.columns:
            raise AttributeError("A differentially private fit has no p-values. Use conf_int().")
        return self.to_frame()["p"]

    @property
    def tests(self) -> Any:
        """The joint tests that the option `tests` asked for, indexed by term and test."""
        return self._get_section("Joint tests", "tests=...")

    @property
    def heterogeneity(self) -> Any:
        """tau², I² in percent and Cochran's Q for each coefficient of a model that was fitted by
        group.
        """
        return self._get_section("Heterogeneity", 'by="site"')

    @property
    def ph_test(self) -> Any:
        """The test of proportional hazards for each term, and for all terms together."""
        return self._get_section("Test of proportional hazards", "ph_test=True")

    def cov_params(self) -> Any:
        """Return the covariance matrix of the coefficients."""
        if self.answer.covariance is None:
            raise ValueError(
                "This answer has no covariance matrix, because it was fitted by group or by an earlier release."
            )
        terms = self.params.index
        return _import_pandas().DataFrame(
            self.answer.covariance, index=terms, columns=terms, dtype=float
        )

    def wald_test(self, terms: str | Sequence[str]) -> dict[str, float]:
        """Test that the named coefficients are all zero, and return chi2, df and p. A term such as
        "arm" stands for all its columns.
        """
        names = list(self.params.index)
        chosen = []
        for term in [terms] if isinstance(terms, str) else terms:
            matches = [
                name for name in names if term in (name, re.sub(r"\[.*?\](?=:|$)", "", name))
            ]
            if not matches:
                raise ValueError(
                    f"{term!r} is not in the model, whose coefficients are {', '.join(names)}."
                )
            chosen += [name for name in matches if name not in chosen]
        chi2 = compute_wald_statistic(
            self.params[chosen].to_numpy(), self.cov_params().loc[chosen, chosen].to_numpy()
        )
        return {"chi2": chi2, "df": len(chosen), "p": compute_chi2_p(chi2, len(chosen))}

    def _get_section(self, title: str, option: str) -> Any:
        for section in self.answer.sections:
            if section.title.startswith(title):
                return _to_frame(section)
        raise AttributeError(f"This answer has no such table. Ask with {option}.")

    def conf_int(self, alpha: float = 0.05) -> Any:
        """Return the bounds of the intervals at level 1 - alpha, in columns 0 and 1."""
        from statistics import NormalDist

        quantile = NormalDist().inv_cdf(1 - alpha / 2)
        if "t" in self.answer.columns:
            df = float(self.answer.statistics["df_resid"] or 0)
            quantile = compute_t_quantile(1 - alpha / 2, df)
        margin = quantile * self.bse
        return _import_pandas().DataFrame({0: self.params - margin, 1: self.params + margin})


class PlanResults(Mapping[str, StudyResult]):
    """The answers to an analysis plan by their titles. Definitions and populations are listed under
    their names.

    Attributes
    ----------
    refused : dict
        The reason for each item that has no answer, by its title.
    """

    _writer = OutputWriter()  # Results that an earlier release pickled have no writer of their own.

    def __init__(self, run: PlanRun, writer: OutputWriter = _writer) -> None:
        self._writer = writer
        self._run = run
        self.refused = {item.title: error for item, _, error in run.outcomes if error is not None}
        self._results: dict[str, StudyResult] = {}
        for item, entry, _ in run.outcomes:
            if entry is not None and item.request is not None:
                answer = msgspec.convert(entry["answer"], Answer)
                kind = RegressionResult if answer.kind in ("glm", "cox") else StudyResult
                self._results[item.title] = kind(
                    entry["text"], answer, entry["share"], item.title, writer
                )

    def __getitem__(self, title: str) -> StudyResult:
        if title in self.refused:
            raise KeyError(f"{title} has no answer. {self.refused[title]}")
        return self._results[title]

    def __iter__(self) -> Iterator[str]:
        return iter(self._results)

    def __len__(self) -> int:
        return len(self._results)

    def report(self, path: str | Path, *, rounded: bool = False) -> None:
        """Write the plan's tables, figures and methods to one HTML file. `rounded` rounds the
        counts for publication.
        """
        page = render_manuscript(self._run, is_rounded=rounded)
        self._writer.write({Path(path): page.encode()})

    def save_items(self, folder: str | Path, *, rounded: bool = False) -> list[Path]:
        """Write each item to a folder as HTML, its table as CSV and its figure as SVG, and return
        the paths.
        """
        return save_items(self._writer, self._run, Path(folder), is_rounded=rounded)
