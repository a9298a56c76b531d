"""Formatting of the measurements in results.jsonl as the Markdown tables of benchmarks/RESULTS.md.

Figures are means over seeds ± the standard deviation across seeds, and missed goals are marked. `page.py` supplies the surrounding text.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from functools import lru_cache
from typing import Any, Final

import numpy as np

from peer.learning.local_statistics import layout
from protocol.tasks import Settings
from protocol.tensors import Manifest, TensorSpec
from scenarios.result_comparison import estimate

from .cells import CONFIGURATIONS, DATA, MIN_SCORE, MLP_MODEL, SAME_STEPS, build_tuning_grid
from .problems import REPORTED_SEEDS, make_problem

Measurement = dict[str, Any]

Goal = tuple[str, Measurement, bool, str]
"""An evaluated goal, as (description, measurement, is_met, formatted result)."""

SHOWN_CHECKPOINTS: Final = (40, 80, 160, 320, 640)
METHODS: Final = ("cvgossip", "push-pull", "el", "gossip", "fedavg", "scaffold")


def merge_seeds(lines: Sequence[Measurement]) -> Iterable[Measurement]:
    """Merge the measurements that differ only in their seeds."""
    groups: dict[tuple[Any, ...], list[Measurement]] = {}
    for line in lines:
        groups.setdefault(tuple(line[k] for k in ("kind", "data", "model", "peers", "method", "setting", "lost")), []).append(line)
    for group in groups.values():
        line = dict(group[0])
        for other in group[1:]:
            for name in line:
                if name in ("seeds", "alone", "pooled", "mean", "worst", "error", "far") or name.startswith("by "):
                    line[name] = [*line[name], *other[name]]
            if "ledger" in line:
                line["ledger"] = [max(pair) for pair in zip(line["ledger"], other["ledger"], strict=True)]
            if "least_rows" in line:
                line["least_rows"] = min(line["least_rows"], other["least_rows"])
                line["most_rows"] = max(line["most_rows"], other["most_rows"])
        yield line


def find(lines: Iterable[Measurement], **wanted: Any) -> Measurement | None:
    """Return the first measurement whose fields have the given values, or None."""
    return next((line for line in lines if all(line[k] == v for k, v in wanted.items())), None)


def get_checkpoint(line: Measurement, exchanges: int, which: str = "mean") -> Any:
    """Return the metric `which` for each seed at the checkpoint `exchanges`."""
    return np.array(line[which])[:, line["at"].index(exchanges)]


def compute_gap(line: Measurement, exchanges: int, which: str = "mean") -> Any:
    """Return each seed's gap to its pooled baseline, in percentage points of accuracy or hundredths of R²."""
    return 100.0 * (np.array(line["pooled"]) - get_checkpoint(line, exchanges, which))


def find_first_within(line: Measurement, points: float, which: str = "mean") -> int | None:
    """Return the first checkpoint from which the mean gap to the pooled baseline stays within `points`, or None."""
    checkpoint = None
    for exchanges in reversed(line["at"][: len(line[which][0])]):
        if compute_gap(line, exchanges, which).mean() > points:
            break
        checkpoint = int(exchanges)
    return checkpoint


# Goals


def print_goals(lines: Sequence[Measurement]) -> None:
    """Print one table per design goal, showing whether each configuration meets it."""
    tables: dict[str, list[str]] = {}
    for goal, line, is_met, measured in (*_exact_goals(lines), *_trained_goals(lines), *_weighting_goals(lines)):
        where = f"{line['model']}, {line['data']}, {line['peers']} peers"
        tables.setdefault(goal, []).append(f"| {where} | {measured} | {'met' if is_met else '**missed**'} |")
    for goal, rows in tables.items():
        print(f"\n**{goal}**\n\n| data | measured | |\n|---|---|---|")
        print(*rows, sep="\n")


def _exact_goals(lines: Sequence[Measurement]) -> Iterator[Goal]:
    for line in lines:
        if line["kind"] != "exact" or line["model"] not in ("lda", "ridge"):
            continue  # The other models have no goals; only their cost is reported.
        if line["lost"] == 0.0:
            gap = compute_gap(line, 14, "worst")
            goal = "Exact models: the worst peer is at most 0.5 points behind the pooled model after 14 exchanges"
            yield goal, line, gap.mean() <= 0.5, f"{_format_mean_std(gap)} points"
            errors = {e: float(np.mean(get_checkpoint(line, e, "error"))) for e in (20, 40)}
            goal = "Exact models: the mean error of the statistics is at most 5e-3 after 20 exchanges and 1e-5 after 40"
            yield goal, line, errors[20] <= 5e-3 and errors[40] <= 1e-5, f"{errors[20]:.1e}, {errors[40]:.1e}"
        else:
            error = float(np.mean(get_checkpoint(line, 60, "error")))
            goal = "Exact models, 20 % of the exchanges lost: the error of the statistics is at most 1e-4 after 60 exchanges"
            yield goal, line, error <= 1e-4, f"{error:.1e}"


def _trained_goals(lines: Sequence[Measurement]) -> Iterator[Goal]:
    sent = _sent_kb(lines)
    for line in lines:
        if line["kind"] != "sgd" or line["method"] != "cvgossip" or line["setting"] != "product":
            continue
        if line["model"] == MLP_MODEL:
            gap = compute_gap(line, 320)
            goal = "A small neural network: the mean over peers is at most 1 point behind after 320 exchanges"
            yield goal, line, gap.mean() <= 1.0, f"{_format_mean_std(gap)} points"
            yield "A small neural network: the mean after 640 exchanges is not below that after 160", line, *_check_no_regression(line, 640)
        elif line["lost"] == 0.0:
            early, late = compute_gap(line, 80), compute_gap(line, 160, "worst")
            reached = find_first_within(line, 1.0)
            kb = sent(line, reached) if reached is not None else float("inf")
            measured = f"after 80 {_format_mean_std(early)} points"
            if reached is not None:
                measured = f"{reached} exchanges, {kb:.0f} KB; {measured}"
            goal = "Trained models: the mean over peers is at most 1 point behind after at most 80 exchanges and 60 KB per peer"
            yield goal, line, reached is not None and reached <= 80 and kb <= 60.0, measured
            goal = "Trained models: the worst peer is at most 1.5 points behind after 160 exchanges"
            yield goal, line, late.mean() <= 1.5, f"{_format_mean_std(late)} points"
            yield "Trained models: the mean after 640 exchanges is not below that after 160", line, *_check_no_regression(line, 640)
        else:
            middle = compute_gap(line, 160)
            goal = "Trained models, 20 % of the exchanges lost: the mean is at most 1 point behind after 160 exchanges"
            yield goal, line, middle.mean() <= 1.0, f"{_format_mean_std(middle)} points"
            for exchanges in (320, 640):
                goal = f"Trained models, 20 % of the exchanges lost: the mean after {exchanges} is not below that after 160"
                yield goal, line, *_check_no_regression(line, exchanges)
            goal = "Trained models, 20 % of the exchanges lost: updates and control variates each sum to at most 1e-4 per row"
            moved, control = line["ledger"]
            yield goal, line, max(moved, control) <= 1e-4, f"{moved:.0e}, {control:.0e}"


def _weighting_goals(lines: Sequence[Measurement]) -> Iterator[Goal]:
    for line in lines:
        if line["kind"] == "weighting":
            ours, theirs = (np.array(line[f"by {way}, from the optimum by rows"]) for way in ("rows", "peers"))
            goal = "Weighting by row count ends at least 3 times closer to the pooled optimum than uniform weighting"
            shares = f"{_format_mean_std(ours, 3)} against {_format_mean_std(theirs, 3)} of the distance between the two optima"
            yield goal, line, theirs.mean() >= 3 * ours.mean(), f"{theirs.mean() / ours.mean():.1f} times ({shares})"


def _check_no_regression(line: Measurement, exchanges: int) -> tuple[bool, str]:
    """Test that the score has not dropped significantly since 160 exchanges, and return the outcome with the formatted change.

    The test is paired by seed and uses a 95 % confidence interval.
    """
    rise = estimate((compute_gap(line, 160) - compute_gap(line, exchanges)).tolist())
    assert rise is not None
    return rise.mean >= 0.0 or not rise.is_significant, f"{rise.text(digits=2, sign='+')} points"


def print_summary(lines: Sequence[Measurement]) -> None:
    """Print every method's gap to the pooled baseline after 160 exchanges or rounds."""
    print("| data, peers | pooled | " + " | ".join(METHODS) + " |")
    print("|---" * (len(METHODS) + 2) + "|")
    for data, model, peers in (*CONFIGURATIONS, ("digits", MLP_MODEL, 32)):
        row = []
        for method in METHODS:
            setting = "product" if method == "cvgossip" else SAME_STEPS
            line = find(lines, kind="sgd", data=data, model=model, peers=peers, method=method, setting=setting, lost=0.0)
            gap = [] if line is None else [compute_gap(line, 160, which).mean() for which in ("mean", "worst")]
            row.append(" / ".join(f"{points:z.1f}" for points in gap))
        ours = find(lines, kind="sgd", data=data, model=model, peers=peers, method="cvgossip", lost=0.0)
        pooled = f"{np.mean(ours['pooled']):.3f}" if ours is not None else ""
        name = f"{data}, {peers}" + (" (network)" if model == MLP_MODEL else "")
        print(f"| {name} | {pooled} | {' | '.join(row)} |")


# Learning curves and costs


def print_learning_curves(lines: Sequence[Measurement]) -> None:
    """Print the learning curve of every method, for the mean and the worst peer."""
    sent = _sent_kb(lines)
    sgd = [line for line in lines if line["kind"] == "sgd"]
    for data, model, peers in sorted({(line["data"], line["model"], line["peers"]) for line in sgd}):
        matching = [line for line in sgd if (line["data"], line["model"], line["peers"]) == (data, model, peers)]
        first = matching[0]
        rows = f"{first['least_rows']} to {first['most_rows']} rows per peer, median {first['median_rows']:.0f}"
        metric = "r2" if model == "line" else "accuracy"
        print(f"\n**{data}, {peers} peers** ({model}, {metric}; {rows}; pooled {np.mean(first['pooled']):.3f})\n")
        print("| method | seeds | " + " | ".join(map(str, SHOWN_CHECKPOINTS)) + " | sd across seeds | total KB sent |")
        print("|---" * (len(SHOWN_CHECKPOINTS) + 4) + "|")
        order = {name: k for k, name in enumerate(METHODS)}
        for line in sorted(matching, key=lambda line: (order[line["method"]], line["lost"], line["setting"])):
            name = line["method"] if line["setting"] == "product" else f"{line['method']}, {line['setting']}"
            if line["method"] != "cvgossip":
                name += f" ({line['steps']} at {line['rate']:g})"
            if line["lost"]:
                name += f", {line['lost']:.0%} lost"
            cells = [
                f"{get_checkpoint(line, e).mean():.3f}/{get_checkpoint(line, e, 'worst').mean():.3f}" if e in line["at"] else ""
                for e in SHOWN_CHECKPOINTS
            ]
            last = line["at"][-1]
            spread = np.std(get_checkpoint(line, last), ddof=1) if len(line["seeds"]) > 1 else float("nan")
            print(f"| {name} | {len(line['seeds'])} | {' | '.join(cells)} | {spread:.3f} | {sent(line, last):,.0f} |")


def print_exact_models(lines: Sequence[Measurement]) -> None:
    """Print the worst peer's score and the error of the statistics for each closed-form model."""
    print("| model, data, peers | seeds | pooled | worst peer at 8 | 10 | 14 | 20 | error of the statistics at 20 | 40 | 60 |")
    print("|---" * 10 + "|")
    for line in lines:
        if line["kind"] == "exact":
            lost = f", {line['lost']:.0%} lost" if line["lost"] else ""
            worst = " | ".join(f"{get_checkpoint(line, e, 'worst').mean():.3f}" for e in (8, 10, 14, 20))
            errors = " | ".join(f"{get_checkpoint(line, e, 'error').mean():.0e}" for e in (20, 40, 60))
            size = f" ({line['setting']} features)" if line["setting"] else ""
            head = f"{line['model']}{size}, {line['data']}, {line['peers']}{lost}"
            print(f"| {head} | {len(line['seeds'])} | {np.mean(line['pooled']):.3f} | {worst} | {errors} |")


def print_costs(lines: Sequence[Measurement]) -> None:
    """Print the exchanges and traffic that each model needs on digits with 32 peers.

    The target is half a point from the pooled baseline, reached by the worst peer for closed-form models and by the mean for trained
    ones.
    """
    sent, overhead = _sent_kb(lines), _compute_overhead(lines, "digits", "lda")
    print("| model | local baseline | pooled baseline | exchanges | KB sent per device |\n|---|---|---|---|---|")
    for line in lines:
        if (line["data"], line["peers"], line["lost"]) != ("digits", 32, 0.0):
            continue
        if line["kind"] == "exact":
            reached = find_first_within(line, 0.5, "worst")
            model, size = line["model"], line["setting"]
            settings = Settings(size=int(size)) if size else None
            state = layout(replace(make_problem("digits", model, 32, REPORTED_SEEDS[0]).task, settings=settings), "statistics").size("f64")
            kb = (reached or 0) * (state + overhead) / 1000.0
            name = f"`{model}`" + (f", {size} features" if size else "")
            alone = f"{100 * np.mean(line['alone']):.0f} %" if "alone" in line else "–"
        elif line["kind"] == "sgd" and line["method"] == "cvgossip" and line["setting"] == "product":
            reached, name, alone = find_first_within(line, 0.5), f"`{line['model']}`, int8", "–"
            kb = sent(line, reached) if reached is not None else 0.0
        else:
            continue
        cells = (f"{reached}", f"{kb:,.0f}") if reached is not None else ("not within half a point", "–")
        print(f"| {name} | {alone} | {100 * np.mean(line['pooled']):.1f} % | {' | '.join(cells)} |")


def print_tuning(lines: Sequence[Measurement]) -> None:
    """Print the score of every tuning trial, with each method's best in bold."""
    for data, model in (*DATA, ("digits", MLP_MODEL)):
        names = list(build_tuning_grid(model))
        print(f"\n| {data}, {model} | " + " | ".join(names) + " |")
        print("|---" * (len(names) + 1) + "|")
        for method in METHODS:
            scores = {line["setting"]: get_checkpoint(line, 160).mean() for line in lines if _is_trial(line, data, model, method)}
            best = max(scores.values(), default=0.0)
            cells = [_format_trial(scores[name], best) if name in scores else "" for name in names]
            print(f"| {method} | {' | '.join(cells)} |")


def _is_trial(line: Measurement, data: str, model: str, method: str) -> bool:
    return bool((line["kind"], line["data"], line["model"], line["method"]) == ("tuning", data, model, method))


def _format_trial(score: float, best: float) -> str:
    if score <= MIN_SCORE:
        return "diverged"
    return f"**{score:.3f}**" if score == best else f"{score:.3f}"


def _format_mean_std(values: Any, digits: int = 1) -> str:
    samples = np.asarray(values, float)
    return f"{samples.mean():z.{digits}f} ± {samples.std(ddof=1) if len(samples) > 1 else float('nan'):.{digits}f}"


def print_traffic(lines: Sequence[Measurement]) -> None:
    """Print the traffic measured at the network interfaces of real daemons."""
    print("\n| model, data, devices | encoded state | per exchange | setup traffic | statistics exchanges during setup |")
    print("|---" * 5 + "|")
    for line in lines:
        if line["kind"] == "wire":
            head = f"{line['model']}, {line['data']}, {line['peers']}"
            others = f"{line['others']:.0f}" if line["others"] else ""
            print(f"| {head} | {_size(line):,} B | {line['bytes']:,.0f} B | {line['before'] / 1000:,.0f} KB | {others} |")


def _sent_kb(lines: Sequence[Measurement]) -> Any:
    """Return a function that gives the kilobytes sent per device after a number of exchanges.

    Chinwag's traffic was measured by `wire.py`. Other methods are charged one f32 model plus Chinwag's overhead for each model they
    send.
    """

    def sent(line: Measurement, exchanges: int) -> float:
        is_shipped = line["method"] == "cvgossip" and line["setting"] == "product"
        size = _size(line, "int8" if is_shipped else "f32") + _compute_overhead(lines, line["data"], line["model"])
        return float(line["sent"][line["at"].index(exchanges)] * size / 1000.0)

    return sent


def _compute_overhead(lines: Sequence[Measurement], data: str, model: str) -> float:
    """Return the measured protocol overhead per exchange in bytes, excluding the payload."""
    counted = find(lines, kind="wire", data=data, model=model, peers=8)
    return float(counted["bytes"]) - _size(counted) if counted is not None else 0.0


def _size(line: Measurement, encoding: str = "int8") -> int:
    """Return the encoded size of a model's state in bytes. Sufficient statistics always use f64."""
    manifest = _manifest(line["data"], line["model"])
    return manifest.size("f64" if line["model"] == "lda" else encoding)


@lru_cache(maxsize=32)
def _manifest(data: str, model: str) -> Manifest:
    """Return the tensor layout of the state that the model predicts with."""
    if model == "line":
        columns = len(make_problem(data, "ridge", 8, REPORTED_SEEDS[0]).task.columns)
        return Manifest((TensorSpec("coef", (columns, 1)), TensorSpec("intercept", (1,))))
    return layout(make_problem(data, model, 8, REPORTED_SEEDS[0]).task, "statistics" if model == "lda" else "weights")
