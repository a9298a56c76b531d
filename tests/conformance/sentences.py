"""The cases of each sentence with a MUST, in the chapters on encoding, links, discovery, the
exchange and consent.

If a clause has one such sentence, all its cases test that sentence. Otherwise each sentence needs
an entry in `SENTENCE_CASES` or in `UNTESTABLE_SENTENCES`, under a phrase that only it contains.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Final, NamedTuple

from protocol.conformance.case import Case, load_clauses
from protocol.conformance.untestable_clauses import UNTESTABLE, UNTESTABLE_SENTENCES

SECTIONS: Final = re.compile(r"(2|3|5\.[1-7]|7\.2|12|19)\.")

SENTENCE_END: Final = re.compile(r"(?<=\.)\)?\s+(?=[A-Z(`δ§*])")

SENTENCE_CASES: Final[Mapping[tuple[str, str], str]] = {
    ("2.2.1", "valid UTF-8"): "2.2.1/3 2.2.1/5 2.2.1/7 2.2.1/8 2.2.1/9 2.2.1/10 2.2.1/11",
    (
        "2.2.1",
        "general categories",
    ): "2.2.1/1 2.2.1/2 2.2.1/4 2.2.1/12 2.2.1/13 2.2.1/14 2.2.1/15 2.2.1/16 2.2.1/17 2.2.1/20",
    ("2.2.1", "older tables"): "2.2.1/18 2.2.1/19",
    ("2.5.2", "one of the types"): "2.5.1/3 2.5.2/3 2.5.2/4 2.5.2/5 2.5.2/6",
    ("2.5.2", "a card that breaks them"): "2.5.2/1 2.5.2/2 2.5.2/7 2.5.2/8 2.5.2/9 2.5.2/12",
    ("3.1.1", "Earlier versions"): "3.1.1/1",
    ("3.1.1", "Session tickets"): "3.1.1/2",
    ("3.1.4", "verify the other's chain"): "3.1.4/1 3.1.4/2 3.1.4/3 3.1.4/4 3.1.4/5 3.1.4/6",
    ("3.1.4", "Host names"): "3.9.3/3",
    ("3.1.5", "demand a client certificate"): "3.1.5/1",
    ("3.1.5", "that is presented"): "3.1.5/2 3.1.5/3 3.1.5/4",
    ("3.3.3", "A member that dialled"): "3.3.3/1 3.3.3/2",
    ("3.3.3", "A joiner"): "3.3.3/3",
    ("3.3.7", "Unknown ones"): "3.3.7/1 3.3.7/3 12.1.2/4",
    ("3.3.7", "Every implementation"): "3.3.7/2",
    ("3.4.1", "A message"): "3.4.1/1 3.4.1/3 3.4.1/4 3.4.1/22 3.4.1/25 3.4.1/27",
    ("3.4.1", "a chunk"): "3.4.1/24",
    ("3.4.2", "A joiner"): "3.4.2/1",
    ("3.4.2", "A listener"): "3.4.2/2 3.4.2/3",
    ("3.6.1", "16,384 bytes"): "3.6.1/1 3.6.1/3 3.6.1/4 3.6.1/6",
    ("3.6.1", "with LIMIT"): "3.6.1/2 3.6.1/5",
    ("3.9.2", "The TXT record"): "3.9.2/1",
    ("3.9.2", "200 bytes"): "3.9.2/1 3.9.2/3",
    ("3.9.2", "another tag"): "3.9.2/2 3.9.2/3",
    ("3.9.3", "alike"): "3.9.2/3 3.9.3/2 3.9.3/3 3.9.3/4",
    ("3.9.3", "wait longer"): "3.9.3/1 3.9.3/5",
    ("3.9.3", "is lost"): "3.9.3/2",
    ("3.9.3", "each address"): "3.9.3/3 3.9.3/4 3.9.3/6 3.9.3/7 3.9.3/8",
    ("3.9.3", "first 16 waits"): "3.9.3/1",
    ("3.10.4", "publish its record"): "3.10.4/1",
    ("3.10.4", "yesterday"): "3.10.4/2",
    ("3.10.8", "A sender"): "3.10.8/1",
    ("3.10.8", "A reader"): "3.10.8/2",
    ("5.1.4", "restart into it"): "5.1.3/1 5.1.4/1 5.1.4/4",
    ("5.1.4", "be ignored"): "5.1.4/2 5.1.4/3 5.1.4/4",
    ("5.2.1", "take a snapshot"): "5.2.1/1",
    ("5.2.1", "be kept"): "5.2.1/2",
    ("5.2.4", "answer PROPOSE"): "5.2.4/1 5.4.5/1",
    ("5.2.4", "refuse unless"): "5.1.1/1 5.1.1/2 5.2.4/2 5.2.4/3 5.2.4/4 5.2.4/6 5.2.7/2 7.2.1/1",
    ("5.2.5", "each peer counts once"): "5.2.1/1 5.4.5/1",
    ("5.2.5", "A side that receives"): "5.2.5/1 5.2.5/3",
    ("5.2.8", "only be sent"): "5.2.1/1",
    ("5.2.8", "both sides"): "5.2.8/1",
    ("5.2.8", "equal weights"): "5.2.8/2",
    ("5.3.7", "127 steps"): "5.3.7/1 5.3.7/2",
    ("5.3.7", "100 steps"): "5.3.7/3",
    ("5.4.4", "apply only if"): "5.4.4/1 5.4.4/2 5.4.4/4 5.4.4/5 5.4.4/6 5.4.4/7",
    ("5.4.4", "Otherwise"): "5.4.4/3 5.4.4/8 12.1.2/7",
    ("5.4.8", "receives DONE"): "5.4.8/1 5.4.8/2 5.4.8/3 5.5.1/2",
    ("5.4.8", "left the epoch"): "5.6.2/2",
    ("12.1.2", "close with PROTOCOL"): "12.1.2/1 12.1.2/2",
    ("12.1.2", "keep only"): "12.1.2/3 12.1.2/7",
    ("12.1.2", "durable"): "12.1.2/4 12.1.2/6 12.1.2/7",
}


class Sentence(NamedTuple):
    """A sentence with a MUST, the ids of its cases, and the reason why it has none, if so."""

    clause: str
    text: str
    case_ids: list[str]
    reason: str | None


def split_requirements(text: str) -> list[str]:
    """Return the sentences of a clause that contain a MUST."""
    return [sentence for sentence in SENTENCE_END.split(text) if re.search(r"\bMUST\b", sentence)]


def iter_sentences(
    cases: Iterable[Case], clauses: Mapping[str, str] | None = None
) -> Iterator[Sentence]:
    """Yield the required sentences of `SECTIONS`, each with those of its cases that exist."""
    clause_of = {case.id: case.clause for case in cases}
    for clause, text in (clauses or load_clauses()).items():
        sentences = split_requirements(text) if SECTIONS.match(clause) else []
        for sentence in sentences:
            if len(sentences) == 1:
                ids = [case_id for case_id, owner in clause_of.items() if owner == clause]
                yield Sentence(clause, sentence, ids, UNTESTABLE.get(clause))
                continue
            listed = _look_up(SENTENCE_CASES, clause, sentence) or ""
            ids = [case_id for case_id in listed.split() if case_id in clause_of]
            yield Sentence(clause, sentence, ids, _look_up(UNTESTABLE_SENTENCES, clause, sentence))


def _look_up(table: Mapping[tuple[str, str], str], clause: str, sentence: str) -> str | None:
    for (owner, phrase), value in table.items():
        if owner == clause and phrase in sentence:
            return value
    return None
