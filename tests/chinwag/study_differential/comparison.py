"""A differential test of studies against R.

Every number in an answer must equal R's on the rows that the answer says it used, and every refusal
or hidden value must have a reason that R confirms. With R installed, this module runs any range of
seeds, or renews the stored sample:

    python -m tests.chinwag.study_differential.comparison 100 140
    python -m tests.chinwag.study_differential.comparison --store
"""

import json
import math
import re
import subprocess
import sys
import tempfile
import warnings
from collections import Counter
from pathlib import Path

import pandas as pd

from chinwag import Study, StudyError
from tests.chinwag.study_differential.generation import DEFINITIONS, generate_trial

HERE = Path(__file__).parent
STORED = HERE / "references.json"
STORED_SEEDS = range(6)

MIN_CELL = 5
DISCRETE = {"arm", "sex", "diagnosis", "stage", "listed", "status"}


def ask_questions(trial):
    """Return the answer or the refusal to each question, with the number that an answered one has
    in the log.
    """
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        study = Study.local(trial.sites, updates="per-site", exact_times=trial.has_exact_times)
    study.define(**{name: text for name, (text, _) in DEFINITIONS.items()})
    treatment = "(arm == 'B')" if trial.treated == "B" else "arm"
    study.define(ps=f"propensity({treatment} ~ bmi + sex)")
    outcomes = []
    for question in trial.questions:
        view = study.where(question["where"][0]) if question["where"] else study
        try:
            answer = getattr(view, question["method"])(**question["arguments"]).answer
        except StudyError as error:
            outcomes.append((str(error), None))
            continue
        log = [logged for _, _, logged in study._backend.list_answers()]
        outcomes.append((answer, [logged is answer for logged in log].index(True) + 1))
    return outcomes


# The requests to R


def describe_question(question, answer, number, has_exact_times):
    """Describe a question for R. The answer contributes only its choices: references, groups, times
    and bins.
    """
    method = question["method"]
    arguments = question["arguments"]
    request = {
        "method": method,
        "number": number,
        "where": question["where"] and question["where"][1],
    }
    request |= {name: arguments.get(name) for name in ("time", "entry", "cluster", "competing")}
    by = (
        [arguments["rows"], arguments["columns"]]
        if method == "crosstab"
        else list(filter(None, [arguments.get("by")]))
    )
    values = (
        []
        if method == "crosstab"
        else arguments.get("columns") or list(filter(None, [arguments.get("column")]))
    )
    formula, _, random_intercept = arguments.get("formula", "").partition(" + (1 |")
    weights = arguments.get("weights")
    if weights and weights != "weight":
        weights = "att" if "att" in weights else "ate"
    terms = [re.findall(r"\w+", term) for term in formula.rpartition("~")[2].split("+") if term]
    variables = [
        *values,
        *by,
        *re.findall(r"\w+", formula),
        weights,
        request["entry"],
        request["time"],
        request["time"] and "status",
    ]
    variables = list(
        dict.fromkeys(
            filter(None, [*variables, request["cluster"], random_intercept and "patient"])
        )
    )
    is_per_variable = method == "describe" or (method == "mean" and len(values) > 1)
    tables = [[name] for name in variables if name in DISCRETE] + [
        term for term in terms if set(term) <= DISCRETE
    ]
    request |= {
        "by": by,
        "values": values,
        "formula": formula,
        "family": arguments.get("family", "gaussian"),
        "random_intercept": random_intercept or None,
        "weights": weights,
        "is_robust": bool(
            "cov_type" in arguments
            or request["cluster"]
            or weights == "att"
            or (weights and method == "cox")
        ),
        "variables": variables,
        "required": by if is_per_variable else variables,
        "summarized": values if is_per_variable else [],
        "terms": [table for table in tables if method in ("glm", "cox")],
        "discrete": tables + [[*by, name] for name in values if name in DISCRETE],
        "is_exact": has_exact_times,
    }
    if not isinstance(answer, str):
        request |= describe_choices(answer, len(by))
    return request


def describe_choices(answer, n_groupings):
    choices = {"references": {name: level.lower() for name, level in answer.references.items()}}
    keys = answer.keys
    if answer.kind == "km":
        choices["shown"] = [series.name.lower() for series in answer.plot.series]
        choices["times"] = [
            [row[keys - 1] for row in answer.table if name_row(row[: keys - 1]) == name]
            for name in choices["shown"]
        ]
        choices["has_stated_times"] = answer.has_stated_times
    elif answer.kind == "balance":
        choices["shown"] = [name[2:-1].lower() for name in list(answer.statistics)[:2]]
        choices["levels"] = {
            name: [row[1].lower() for row in answer.table if row[0] == name]
            for name, *_ in answer.table
        }
    elif n_groupings:
        start = 0 if answer.kind == "histogram" else keys - n_groupings
        rows = [row for row in answer.table if not isinstance(row[answer.columns.index("n")], str)]
        labels = [name_row(row[start : start + n_groupings]) for row in rows]
        choices["shown"] = [
            label for label in dict.fromkeys(labels) if not label.startswith("pooled")
        ]
        if answer.kind == "histogram":
            choices["bins"] = [
                {"row": name_row(row[:2]), "group": row[0].lower(), "low": row[2], "high": row[3]}
                for row in rows
            ]
    return choices


def compute_references(trials, outcomes):
    """Answer the questions of all trials in one R process."""
    with tempfile.TemporaryDirectory() as folder:
        requests = []
        for index, (trial, asked) in enumerate(zip(trials, outcomes, strict=True)):
            rows = pd.concat(
                [frame.assign(site=name).astype(object) for name, frame in trial.sites.items()]
            )
            rows.to_csv(Path(folder, f"{index}.csv"), index=False)
            questions = [
                describe_question(q, *outcome, trial.has_exact_times)
                for q, outcome in zip(trial.questions, asked, strict=True)
            ]
            definitions = {name: text for name, (_, text) in DEFINITIONS.items()}
            labels = {"event": trial.event, "treated": trial.treated}
            requests.append(
                {
                    "file": f"{index}.csv",
                    "definitions": definitions,
                    "questions": questions,
                    **labels,
                }
            )
        Path(folder, "requests.json").write_text(json.dumps(requests))
        subprocess.run(
            ["env", "LC_ALL=C.UTF-8", "Rscript", HERE / "references.R", folder], check=True
        )
        return json.loads(Path(folder, "references.json").read_text(encoding="utf-8"))


# The comparison


def name_row(labels):
    texts = [f"{label:.10g}" if isinstance(label, float) else label for label in labels]
    return re.sub(r"\[t\.(.*?)\]", r"\1", ",".join(texts).lower())


def list_cells(answer):
    """Return every cell of an answer that is not a label, under the name that R gives it."""
    cells = {f"|{name.lower()}": value for name, value in answer.statistics.items()}
    for table in [answer, *answer.sections]:
        for row in table.table:
            for column, value in zip(table.columns[table.keys :], row[table.keys :], strict=True):
                column = re.sub(r"\w+_ratio$", "ratio", column.lower())
                cells[f"{name_row(row[: table.keys])}|{column}"] = value
    return cells


def is_same_count(stated, actual):
    return 0 < actual < MIN_CELL if stated == f"<{MIN_CELL}" else stated == actual


def check_account(answer, facts):
    """Yield the faults in an answer's account of its rows."""
    if answer.rows != facts["rows"] or not is_same_count(answer.used, facts["used"]):
        yield f"{answer.used} of {answer.rows} rows are used, but in R {facts['used']} of {facts['rows']}"
    for reason, count in facts["left_out"].items():
        if not is_same_count(answer.left_out.get(reason, 0), count):
            yield f"{answer.left_out.get(reason, 0)} rows are left out {reason}, but in R {count}"
    undecided = list(answer.undecided.values())
    if all(isinstance(count, int) for count in undecided) and sum(undecided) != facts["undecided"]:
        yield f"the filter is open for {undecided} rows, but in R for {facts['undecided']}"
    missing = {
        re.sub(r"^\((status|outcome) == .*", "status", name): count
        for name, count in answer.missing.items()
    }
    for name, count in dict(facts["missing"]).items():
        if (
            name not in ("att", "ate")
            and ":" not in name
            and not is_same_count(missing.get(name, 0), count)
        ):
            yield f"{name} is missing in {missing.get(name, 0)} rows, but in R in {count}"


def check_numbers(answer, numbers):
    """Yield the numbers of an answer that differ from R's."""
    is_life_table = answer.method.startswith("Life table")
    has_further_estimates = any(section.title != "Events" for section in answer.sections)
    tolerance = 1e-3 if "mixed model" in answer.method or has_further_estimates else 2e-6
    for name, value in list_cells(answer).items():
        row, _, column = name.partition("|")
        expected = numbers.get(name)
        if value == f"<{MIN_CELL}" and (expected or 0) >= MIN_CELL and answer.kind != "histogram":
            yield f"{name} is suppressed, but it is {expected} in R"
        if isinstance(value, str) or (
            value is None and answer.kind not in ("km", "glm", "cox", "balance")
        ):
            continue
        if is_life_table and column == "incidence" and value is None:
            group, _, time = row.rpartition(",")
            is_same = float(time) > numbers[f"{group}|end"]
        elif is_life_table and column not in ("at_risk", "events"):
            is_same = is_near_kaplan_meier(column, value, expected, numbers.get(f"{row}|se"))
        elif value is None or expected is None:
            is_same = not value and not expected
        else:
            is_same = math.isclose(value, expected, rel_tol=tolerance, abs_tol=tolerance / 10)
        if not is_same:
            yield f"{name} is {value}, but {expected} in R"
    for name, expected in numbers.items():
        if (
            name.startswith("|median")
            and expected
            and not is_life_table
            and name not in list_cells(answer)
        ):
            yield f"{name} is absent, but {expected} in R"


def is_near_kaplan_meier(column, value, expected, se):
    """Compare an estimate of a life table, which is approximate, with the exact one, in units of
    the standard error.
    """
    if column in ("survival", "incidence") and value is not None and expected is not None:
        return abs(value - expected) <= 0.005 + 0.75 * (se or 0.0)
    if column == "incidence":
        return value is None and expected is None
    if column == "survival":
        # A life table cannot tell that the very last row of a group ended in an event.
        return not value and not expected
    if column.startswith("median_high") and value is None:
        return True  # The last interval ends before the sparse tail in which the limit may lie.
    if column.startswith("median"):
        return (value is None) == (expected is None)
    if column == "chi2":
        return abs(math.sqrt(value) - math.sqrt(expected)) < 0.6
    return True


def check_withholding(answer, facts, numbers):
    """Yield the hidden values and omitted groups that have no true reason, or that the plot and the
    export do not state.
    """
    said = " ".join(answer.withheld)
    for number in re.findall(r"to question (\d+)", said):
        if int(number) not in facts["near_questions"]:
            yield f"no group differs by a few rows from one of question {number}"
    sizes = dict(facts["events"] if answer.method.startswith("Life table") else facts["sizes"])
    for names in re.findall(r"for having fewer than 5 \w+: (.*?)\.(?: |$)", said):
        for name in names.lower().split("; "):
            if sizes.get(name, 0) >= MIN_CELL:
                yield f"{name} is left out as small, but has {sizes[name]}"
    counts = [*sizes.values(), *(count for name, count in numbers.items() if name.endswith("|n"))]
    has_cause = (
        facts["has_small_category"]
        or any(0 < count < MIN_CELL for count in counts)
        or "to question" in said
    )
    is_count_hidden = any(
        value == "hidden"
        for name, value in list_cells(answer).items()
        if name.endswith(("|n", "|smd"))
    )
    if (is_count_hidden or "would otherwise reveal" in said) and not has_cause:
        yield "a value is hidden, but no cell is small"
    has_omissions = answer.withheld or (answer.suppressed and answer.kind != "km")
    if answer.plot is not None and has_omissions and not answer.plot.notes:
        yield "the plot does not state what is withheld"
    if (
        answer.kind in ("km", "glm")
        and "in a group that is not shown" in answer.left_out
        and not said
    ):
        yield "a group is left out without a reason"


def is_true_refusal(message, facts, numbers):
    if found := re.search(r"to question (\d+)", message):
        return int(found[1]) in facts["near_questions"]
    if "The filter differs" in message:
        return facts["has_near_filter"]
    if "Fewer than 5 rows have" in message:
        return facts["has_small_category"] or facts["used"] < MIN_CELL
    if "has only one level" in message or "two groups, but there are 1" in message:
        return facts["has_constant_category"]
    if "A t-test needs at least" in message:
        sizes = dict(facts["sizes"])
        return len(sizes) < 2 or min(sizes.values()) < MIN_CELL
    if "separation" in message:
        return (
            max(
                (value or math.inf for name, value in numbers.items() if name.endswith("|se")),
                default=0,
            )
            > 50
        )
    if "No curve can be shown" in message:
        return min(dict(facts["events"]).values()) < MIN_CELL
    return False


def list_faults(trial, outcomes, references):
    """Return a sentence for each fault in the answers of a trial."""
    faults = []
    for index, (question, (answer, _), reference) in enumerate(
        zip(trial.questions, outcomes, references, strict=True)
    ):
        facts = reference["facts"]
        numbers = dict(reference["numbers"] or {})
        if isinstance(answer, str):
            found = (
                []
                if is_true_refusal(answer, facts, numbers)
                else [f"R does not confirm the refusal: {answer}"]
            )
        elif "error" in numbers:
            found = [f"R failed: {numbers['error']}"]
        else:
            found = [
                *check_account(answer, facts),
                *check_numbers(answer, numbers),
                *check_withholding(answer, facts, numbers),
            ]
        if found:
            faults.append(f"question {index} {question}: {'; '.join(found[:4])}")
    return faults


def main(arguments):
    is_storing = arguments == ["--store"]
    seeds = STORED_SEEDS if is_storing else range(*map(int, arguments))
    trials = [generate_trial(seed) for seed in seeds]
    outcomes = [ask_questions(trial) for trial in trials]
    references = compute_references(trials, outcomes)
    totals = Counter()
    for seed, *parts in zip(seeds, trials, outcomes, references, strict=True):
        for fault in list_faults(*parts):
            totals["faults"] += 1
            print(f"seed {seed}, {fault}")
        for answer, _ in parts[1]:
            if isinstance(answer, str):
                totals[f"refused ({answer[:22]} ...)"] += 1
            else:
                totals["answers"] += 1
                totals["numbers"] += sum(
                    isinstance(cell, int | float) for cell in list_cells(answer).values()
                )
    print(dict(totals))
    if is_storing:
        lines = ",\n".join(
            json.dumps(trial, ensure_ascii=False, separators=(",", ":")) for trial in references
        )
        STORED.write_text(f"[\n{lines}\n]\n", encoding="utf-8")
    return bool(totals["faults"])


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
