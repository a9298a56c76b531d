"""Tests of row fingerprints and of the identifier of their source table."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from peer.learning.encoded_dataset import Rows
from peer.learning.secagg.row_fingerprints import (
    BITS,
    drop_fingerprints,
    fingerprint_rows,
    hash_fingerprints,
)
from peer.worker.jobs import JobRunner
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target, Thresholds
from protocol.membership.identity import key_from_seed
from protocol.secagg.masking import hash_arrays
from protocol.signed_envelopes import sign_card

from ...worker.job_builders import build_open_job

TASK = b"t" * 32


def generate_rows(count: int = 100_000) -> Rows:
    random = np.random.default_rng(1)
    return Rows(np.round(random.normal(20.0, 5.0, (count, 3)), 2), random.integers(0, 2, count))


def test_fingerprints_are_exact_integers_independent_of_row_order() -> None:
    rows = generate_rows()
    found = fingerprint_rows(rows)
    assert (found.shape, found.dtype) == ((100_000,), np.float64)
    assert (found == np.floor(found)).all()
    assert 0.0 <= found.min() <= found.max() < 2.0**BITS
    assert (found[1:] >= found[:-1]).all()
    assert len(np.unique(found)) == len(np.unique(np.column_stack([rows.X, rows.y]), axis=0)), (
        "others hardly ever have the same"
    )
    np.testing.assert_array_equal(
        found, fingerprint_rows(rows.take(np.random.default_rng(2).permutation(100_000)))
    )


def test_fingerprints_normalize_nan_and_negative_zero() -> None:
    other_nan = np.array([0x7FF8000000000123], dtype=np.uint64).view(np.float64)[0]
    one, same = (
        Rows(np.array([[0.0, np.nan]]), np.array([0.0])),
        Rows(np.array([[-0.0, other_nan]]), np.array([-0.0])),
    )
    assert fingerprint_rows(one) == fingerprint_rows(same)


@pytest.mark.parametrize("what", ["X", "y", "weight"])
def test_any_change_to_row_changes_fingerprint(what: str) -> None:
    before, after = generate_rows(50), generate_rows(50)
    if what == "X":
        after.X[7, 2] += 0.01
    elif what == "y":
        after.y[7] = 1 - after.y[7]
    else:
        after = Rows(after.X, after.y, (), np.where(np.arange(50) == 7, 2.0, 1.0))
    assert len(np.setdiff1d(fingerprint_rows(after), fingerprint_rows(before))) == 1


def open_dataset(source: str, privacy: str) -> tuple[dict[str, Any], dict[str, Any]]:
    limits = Thresholds(1, 3)
    task = draft_task(
        (Column("temp", False, None, 0.0, 50.0),),
        Target("fault", ("no", "yes")),
        "lda",
        privacy=privacy,
        thresholds=limits,
    )
    card = sign_card("task", task.encode(), key_from_seed(b"k" * 32))
    arrays, opened = JobRunner().run(build_open_job(card, source=source, holdout=0.25), TASK, {})
    return arrays, opened.to_json()


def test_secagg_task_opens_with_fingerprints_and_origin(tmp_path: Path) -> None:
    here, other = tmp_path / "rows.csv", tmp_path / "other.csv"
    here.write_text(
        "temp,fault\n"
        + "".join(f"{k + 10},{'yes' if k % 2 else 'no'}\n" for k in range(20))
        + "900,yes\n" * 3
    )
    other.write_text(here.read_text().replace("900", "700"))
    arrays, facts = open_dataset(str(here), "sums")
    assert len(arrays["marks"]) == facts["train_rows"] == 17
    theirs, their_facts = open_dataset(str(other), "sums")
    assert np.array_equal(arrays["marks"], theirs["marks"]), "both count as 50"
    assert facts["origin"] != their_facts["origin"]
    assert (
        facts["origin"]
        == open_dataset(os.path.join(tmp_path, ".", "rows.csv"), "sums")[1]["origin"]
    )


def test_task_without_secagg_has_an_origin_but_no_fingerprints(tmp_path: Path) -> None:
    source = tmp_path / "rows.csv"
    source.write_text(
        "temp,fault\n" + "".join(f"{k + 10},{'yes' if k % 2 else 'no'}\n" for k in range(20))
    )
    arrays, facts = open_dataset(str(source), "open")
    assert "marks" not in arrays
    assert facts["origin"] == open_dataset(str(source), "sums")[1]["origin"]


def test_contribution_keeps_its_stored_identity_without_its_fingerprints():
    arrays = {"marks": np.arange(1000.0)}
    dropped = drop_fingerprints(arrays)
    assert "marks" not in dropped
    assert hash_fingerprints(dropped) == hash_arrays(arrays)
