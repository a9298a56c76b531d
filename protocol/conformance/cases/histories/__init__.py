"""One generated history for each level that has tasks or cards, one of disclosure, and one of
generated tasks.

A scripted case has one item, one order and small numbers. A history draws these from a seed, and
compares the tested peer with a model of the specification after every step. The steps of all its
models are interleaved, so each model meets a peer that is busy with other subjects.
"""

from __future__ import annotations

from functools import partial

from ...case import case
from .averaging import AveragingModel
from .carried_totals import CarriedTotalModel
from .changing_files import GeneratedTaskModel
from .disclosure import DisclosureModel
from .history import play_history
from .membership import MembershipModel
from .notices import NoticeModel
from .training import TrainingModel
from .violations import ViolationModel

# The clause of each history determines its level.
for _clause, _subjects, _models in (
    ("3.3.9", "records, tasks, revocations and invalid input", (MembershipModel, ViolationModel)),
    ("12.1.2", "exchanges, notices and amendments", (AveragingModel, NoticeModel)),
    ("7.2.2", "disclosure in records, exchanges, results and cards", (DisclosureModel,)),
    ("20.1.3", "carried totals", (CarriedTotalModel,)),
    ("7.5.4", "exchanges of weights and local updates", (TrainingModel,)),
):
    _title = f"a generated history of {_subjects}, with restarts"
    case(_clause, _title, profile="history", is_last=True)(partial(play_history, _models))

case(
    "7.3.3",
    "the statistics of each generated task follow the changes of its file",
    profile="history",
    is_last=True,
)(partial(play_history, (GeneratedTaskModel,)))
