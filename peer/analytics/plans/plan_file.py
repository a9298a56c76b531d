"""The TOML file of an analysis plan. Every mistake is reported with its line. This module does not
import NumPy.
"""

from __future__ import annotations

import difflib
import re
import tomllib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, NamedTuple, get_args, get_type_hints

import msgspec

from protocol.studies.study_definition import MAX_PLAN_BYTES

from ...expressions.errors import StudyError
from ..labels import Labels
from ..queries.request_schemas import QuestionRequest, StudyOptions

SECTIONS: Final = ("title", "choose_levels", "study", "labels", "define", "populations", "question")

VALIDATION: Final = "validation"
KINDS: Final = (
    *(
        kind
        for kind in get_args(get_type_hints(QuestionRequest)["kind"])
        if kind not in ("define", "flow")
    ),
    VALIDATION,
)

SYNONYMS: Final = {"test": "tests"}
INTERNAL_OPTIONS: Final = (
    "name",
    "partial",
    "recognizes_reference",
    "times",
    "probabilities",
)
OPTIONS: Final = (
    "title",
    "show",
    "at",
    *(name for name in QuestionRequest.__struct_fields__ if name not in INTERNAL_OPTIONS),
)
LIST_OPTIONS: Final = ("columns", "by", "where", "tests", "strata", "at", "competing")
"""The keys of a question, and those for which a single value stands for a list of one."""

PROPENSITY_OPTIONS: Final = ("formula", "where", "event")


class Mistake(NamedTuple):
    """A problem in a plan, and the line where it is."""

    line: int
    message: str


class PlanError(StudyError):
    """A plan has mistakes. The message has one line for each."""

    def __init__(self, source: str, mistakes: Iterable[Mistake]) -> None:
        self.mistakes = sorted(mistakes)
        super().__init__(
            "\n".join(f"{source}, line {line}: {message}" for line, message in self.mistakes)
        )


@dataclass(frozen=True, slots=True)
class PlanItem:
    """A definition, population or question with its `request`, or the validation of a `task`.

    `lines` is its text by line number. `show` is "table" or "figure" if the report prints only that
    part of the answer.
    """

    title: str
    lines: Mapping[int, str]
    request: QuestionRequest | None = None
    task: str | None = None
    show: str | None = None

    @property
    def kind(self) -> str:
        return VALIDATION if self.request is None else self.request.kind

    def locate(self, message: str) -> Mistake:
        """Attribute a message to the line that holds the text that it quotes, or else to the item's
        first line.
        """
        quoted = [text for _, text in re.findall(r"""(['"])(.+?)\1""", message)]
        for text in [*quoted, message.partition(" ")[0]]:
            for number, line in self.lines.items():
                if not line.lstrip().startswith("title") and re.search(
                    rf"(?<!\w){re.escape(text)}(?!\w)", line
                ):
                    return Mistake(number, message)
        return Mistake(min(self.lines), message)


@dataclass(frozen=True, slots=True)
class Plan:
    """An analysis plan. `items` are in the order in which they can be asked, and `terms` holds the
    options of `study new`.
    """

    source: str
    text: str
    title: str
    terms: Mapping[str, Any]
    labels: Labels
    label_lines: Mapping[str, int]
    items: Sequence[PlanItem]


def read_plan(path: str | Path) -> Plan:
    """Read and parse a plan. Raises StudyError."""
    try:
        with Path(path).open("rb") as file:
            content = file.read(MAX_PLAN_BYTES + 1)
        if len(content) > MAX_PLAN_BYTES:
            raise StudyError(
                f"{path} is larger than a plan may be, which is {MAX_PLAN_BYTES // 1024} KiB."
            )
        text = content.decode("utf-8-sig")
    except OSError as error:
        raise StudyError(f"Cannot read {path}: {error.strerror}.") from None
    except UnicodeDecodeError:
        raise StudyError(f"{path} is not in UTF-8. Save it in that encoding.") from None
    return parse_plan(text, str(path))


def parse_plan(text: str, source: str) -> Plan:
    """Parse the text of a plan, which messages call `source`. Raises PlanError."""
    text = text.replace("\r\n", "\n")
    try:
        content = tomllib.loads(text)
    except (tomllib.TOMLDecodeError, RecursionError) as error:
        position = re.search(r" \(at (?:line (\d+), column \d+|end of document)\)", str(error))
        line = int(position[1]) if position and position[1] else text.count("\n") + 1
        problem = str(error)[: position.start() if position else None]
        raise PlanError(
            source, [Mistake(line, f"This is not valid TOML: {problem}. Text needs quotes.")]
        ) from None
    reader = _PlanReader(text, content)
    plan = reader.read(source)
    if reader.mistakes:
        raise PlanError(source, reader.mistakes)
    return plan


def _index_lines(text: str) -> dict[tuple[str, ...], dict[int, str]]:
    """Return the lines of each table, such as ("question", "0"), and of each key in it. The TOML
    parser keeps no positions.
    """
    index: dict[tuple[str, ...], dict[int, str]] = {}
    table: tuple[str, ...] = ()
    key: tuple[str, ...] = ()
    n_questions = 0
    for number, line in enumerate(text.split("\n"), 1):
        header = re.fullmatch(r"\s*\[(\[)?\s*([\w.\"' -]+?)\s*\]\]?\s*(#.*)?", line)
        assignment = re.match(r"""\s*(?:"([^"]*)"|'([^']*)'|([\w-]+))[\w.\"' -]*=""", line)
        if header:
            table = tuple(part.strip("\"' ") for part in header[2].split("."))
            if header[1] and table == ("question",):
                table += (str(n_questions),)
                n_questions += 1
            key = table
        elif assignment:
            key = (*table, assignment[1] or assignment[2] or assignment[3] or "")
        for size in range(1, len(key) + 1):
            index.setdefault(key[:size], {})[number] = line
    return index


class _PlanReader:
    """Converts the parsed content of a plan, and collects all its mistakes."""

    def __init__(self, text: str, content: Mapping[str, Any]) -> None:
        self._text = text
        self._content = content
        self._index = _index_lines(text)
        self._follows_labels = content.get("choose_levels", "labels") == "labels"
        self.mistakes: list[Mistake] = []

    def read(self, source: str) -> Plan:
        self._check_keys(self._content, SECTIONS)
        if self._content.get("choose_levels", "labels") not in ("labels", "sorted"):
            self._report(["choose_levels"], 'choose_levels is "labels" or "sorted".')
        title = self._convert(self._content.get("title", ""), str, ["title"]) or ""
        named = [*self._read_definitions(), *self._read_populations()]
        questions = self._convert(
            self._content.get("question", []), list[dict[str, Any]], ["question"]
        )
        if questions == []:
            self._report([], "The plan has no question. Begin each with a line [[question]].")
        items = [
            self._read_question(question, ["question", str(index)])
            for index, question in enumerate(questions or ())
        ]
        titles = set()
        for item in filter(None, items):
            if item.title in titles:
                problem = f"Another question already has the title {item.title!r}."
                self.mistakes.append(Mistake(min(item.lines), problem))
            titles.add(item.title)
        labels = self._read_labels()
        # The label of a population's criterion needs no further check against the study.
        criteria = {
            text for item in named if item.request is not None for text in item.request.columns
        }
        labelled = [name for name in (*labels.variables, *labels.levels) if name not in criteria]
        label_lines = {name: min(self._find_lines(["labels", name])) for name in labelled}
        return Plan(
            source,
            self._text,
            title,
            self._read_terms(),
            labels,
            label_lines,
            [*_order_by_use(named), *filter(None, items)],
        )

    def _find_lines(self, path: Sequence[str]) -> dict[int, str]:
        for size in range(len(path), 0, -1):
            if tuple(path[:size]) in self._index:
                return self._index[tuple(path[:size])]
        return {1: ""}

    def _report(self, path: Sequence[str], message: str) -> None:
        self.mistakes.append(Mistake(min(self._find_lines(path)), message))

    def _check_keys(
        self, table: Mapping[str, Any], known: Sequence[str], path: Sequence[str] = ()
    ) -> bool:
        unknown = [key for key in table if key not in known]
        for key in unknown:
            near = difflib.get_close_matches(key, known, n=1)
            advice = f"Did you mean {near[0]}?" if near else f"The keys are {', '.join(known)}."
            self._report([*path, key], f"{key!r} is not a key here. {advice}")
        return not unknown

    def _convert(self, value: Any, kind: Any, path: Sequence[str]) -> Any:
        """Return `value` as the type `kind`, or report the key that does not fit and return
        None.
        """
        try:
            return msgspec.convert(value, kind)
        except msgspec.ValidationError as error:
            problem, _, position = str(error).partition(" - at `$")
            field = re.match(r"\.(\w+)", position)
            if field:
                path = [*path, "at" if field[1] in ("times", "probabilities") else field[1]]
            self._report(path, f"The value of {path[-1]} does not fit: {problem.replace('`', '')}.")
            return None

    def _read_table(self, name: str) -> dict[str, Any]:
        return self._convert(self._content.get(name, {}), dict[str, Any], [name]) or {}

    def _read_terms(self) -> dict[str, Any]:
        terms = self._read_table("study")
        if self._check_keys(
            terms, [name for name in StudyOptions.__struct_fields__ if name != "plan"], ["study"]
        ):
            self._convert({"name": "plan", **terms}, StudyOptions, ["study"])
        return terms

    def _read_labels(self) -> Labels:
        variables = {}
        levels = {}
        for name, value in self._read_table("labels").items():
            if isinstance(value, str):
                variables[name] = value
                continue
            table = self._convert(value, dict[str, Any], ["labels", name])
            if table is not None and self._check_keys(table, ("label", "levels"), ["labels", name]):
                variables[name] = (
                    self._convert(table.get("label", name), str, ["labels", name]) or name
                )
                levels[name] = (
                    self._convert(table.get("levels", {}), dict[str, str], ["labels", name]) or {}
                )
        return Labels(variables, levels)

    def _read_definitions(self) -> Iterable[PlanItem]:
        for name, value in self._read_table("define").items():
            path = ["define", name]
            options = value if isinstance(value, dict) else {"formula": value}
            if self._check_keys(options, PROPENSITY_OPTIONS, path):
                request = self._build_request({"kind": "define", "name": name, **options}, path)
                if request is not None:
                    yield PlanItem(name, self._find_lines(path), request)

    def _read_populations(self) -> Iterable[PlanItem]:
        for name, criteria in self._read_table("populations").items():
            path = ["populations", name]
            request = self._build_request({"kind": "flow", "name": name, "columns": criteria}, path)
            if request is not None:
                yield PlanItem(name, self._find_lines(path), request)

    def _read_question(self, question: Mapping[str, Any], path: Sequence[str]) -> PlanItem | None:
        options = {
            SYNONYMS.get(key, key.replace("-", "_")): value for key, value in question.items()
        }
        kind = options.get("kind")
        if kind not in KINDS:
            self._report(
                [*path, "kind"], f"A question needs one of these kinds: {', '.join(KINDS)}."
            )
            return None
        if not self._check_keys(
            options, ("title", "show", "kind", "task") if kind == VALIDATION else OPTIONS, path
        ):
            return None
        title = options.pop("title", None)
        if not isinstance(title, str) or not title.strip():
            self._report(
                path,
                'The question needs a title, such as: title = "Table 1. Baseline characteristics"',
            )
            return None
        show = options.pop("show", None)
        if show not in (None, "table", "figure"):
            self._report(
                [*path, "show"], 'show is "table" or "figure". Without it, the report has both.'
            )
            return None
        if kind != VALIDATION:
            request = self._build_request(options, path)
            if request is None:
                return None
            return PlanItem(title, self._find_lines(path), request, show=show)
        if not isinstance(options.get("task"), str):
            self._report(path, 'A validation needs the name of its task, such as: task = "risk"')
            return None
        return PlanItem(title, self._find_lines(path), task=options["task"], show=show)

    def _build_request(
        self, options: Mapping[str, Any], path: Sequence[str]
    ) -> QuestionRequest | None:
        fields = {
            name: [value] if name in LIST_OPTIONS and not isinstance(value, list) else value
            for name, value in options.items()
        }
        if "at" in fields:
            fields["probabilities" if fields["kind"] == "quantiles" else "times"] = fields.pop("at")
        if isinstance(fields.get("event"), int | float):
            fields["event"] = str(fields["event"])
        if "competing" in fields:
            fields["competing"] = [str(value) for value in fields["competing"]]
        if isinstance(fields.get("effect"), str):
            fields["effect"] = str(fields["effect"]).replace("-", "_")
        if isinstance(fields.get("ph_test"), bool):
            fields["ph_test"] = "auto" if fields["ph_test"] else None
        fields["recognizes_reference"] = self._follows_labels
        request: QuestionRequest | None = self._convert(fields, QuestionRequest, path)
        return request


def _order_by_use(items: Sequence[PlanItem]) -> list[PlanItem]:
    """Order definitions and populations so that each follows those that it uses.

    Propensity scores come as late as possible, because a population may exclude a few rows only
    before the first answer about rows.
    """
    pending = sorted(items, key=lambda item: "propensity(" in _join_texts(item))
    ordered = []
    while pending:
        names = {item.title for item in pending}
        is_ready = [
            not (names - {item.title}) & set(re.findall(r"[\w.]+", _join_texts(item)))
            for item in pending
        ]
        # In a cycle, the first item is taken, and its check names what it lacks.
        ordered.append(pending.pop(is_ready.index(True) if any(is_ready) else 0))
    return ordered


def _join_texts(item: PlanItem) -> str:
    """Return the expressions of a definition or population, without their quoted categories."""
    assert item.request is not None
    text = " ".join([item.request.formula or "", *item.request.columns, *item.request.where])
    return re.sub(r"""'[^']*'|"[^"]*\"""", "", text)
