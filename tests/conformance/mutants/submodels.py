"""Mutants of the card rules for clusters, several targets, optional columns and validation by site
(SPEC 17).
"""

from .mutant import Mutant

SUBMODEL_MUTANTS = (
    Mutant(
        "submodel-cards-are-not-checked",
        "protocol/cards/tasks.py",
        "check_submodels(self)",
        "pass",
        ("17.1.1",),
    ),
    Mutant(
        "validated-cards-are-not-checked",
        "protocol/cards/tasks.py",
        "check_site_validation(self)",
        "pass",
        ("17.3.1",),
    ),
    Mutant(
        "tuned-cards-are-not-checked",
        "protocol/cards/tasks.py",
        "if self.is_auto_tuned and (",
        "if False and (",
        ("7.5.12",),
    ),
    Mutant(
        "one-class-needs-no-proposals",
        "protocol/cards/tasks.py",
        " and self.is_extensible is not False",
        "",
        ("12.2.4",),
    ),
    Mutant(
        "definitions-are-not-checked",
        "protocol/cards/tasks.py",
        "self._check_definitions()",
        "pass",
        ("7.1.14",),
    ),
    Mutant(
        "forecast-cards-are-not-checked",
        "protocol/cards/tasks.py",
        "self._check_forecast()",
        "pass",
        ("22.1.1",),
    ),
)
