from __future__ import annotations

from pathlib import Path

import pytest

from peer.cli.errors import convert_expected_error
from peer.home.config import ConfigError, NoPeerHere
from peer.home.store import StoreBusy, StoreTooNew
from peer.learning.errors import DataError
from peer.learning.stats.pooled_moments import NothingLearned
from peer.tabular.mapping.column_mapping import ColumnMismatch
from peer.text.errors import ControlError, Exit
from protocol.membership.identity import BadCertificate
from protocol.membership.joining import BadLink


@pytest.mark.parametrize(
    ("error", "exit"),
    [
        (DataError("rows.csv is empty."), Exit.SCHEMA),
        (ConfigError("config.toml is not valid."), Exit.USAGE),
        (NoPeerHere("There is no peer here."), Exit.USAGE),
        (StoreBusy(Path("home"), 7), Exit.FAILED),
        (StoreTooNew("A newer Chinwag has written this."), Exit.VERSION),
        (BadLink("the link is incomplete"), Exit.USAGE),
        (BadCertificate("a certificate of another issuer"), Exit.REFUSED),
        (NothingLearned("No row has come in."), Exit.FAILED),
        (PermissionError(13, "Permission denied", "/x"), Exit.FAILED),
        (ControlError("No.", None, Exit.TIMEOUT), Exit.TIMEOUT),
    ],
)
def test_expected_errors_map_to_exit_codes(error: Exception, exit: Exit) -> None:
    fault = convert_expected_error(error)
    assert fault is not None
    assert fault.exit == exit
    assert fault.sentence.endswith(".")


def test_error_keeps_its_own_suggestion() -> None:
    fault = convert_expected_error(DataError("It is empty.", "chinwag data check other.csv"))
    assert fault is not None
    assert fault.next == "chinwag data check other.csv"


def test_permission_error_names_the_file() -> None:
    fault = convert_expected_error(PermissionError(13, "Permission denied", "/x"))
    assert fault is not None
    assert fault.sentence == "/x: Permission denied."


@pytest.mark.parametrize(
    "error", [ValueError("x"), KeyError("x"), AssertionError(), RecursionError()]
)
def test_unexpected_errors_are_not_converted(error: Exception) -> None:
    assert convert_expected_error(error) is None


def test_column_mismatch_is_a_data_error() -> None:
    assert issubclass(ColumnMismatch, DataError)
