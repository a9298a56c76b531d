"""Recovery of the ledger after a home folder is restored from a backup (SPEC 10.1.4).

A restored device has forgotten its latest releases, so it would take their rows for fresh ones. On
every connection, members return the statements that they hold from it. Changes are stored before
they are announced, so a statement that is ahead of the local ledger proves that releases are
missing. Their rows are unknown. They are therefore recorded without a stored view, which makes the
trainer count all rows of the current file as released.
"""

from __future__ import annotations

from typing import Final

from protocol.release_rule.statements import Account, Offer, Stage, Statement

from .ledger import DatasetLedger, DatasetTable

STAGE_ORDER: Final = {Stage.PROTECTED: 0, Stage.APPROVED: 0, Stage.WAIVING: 1, Stage.WAIVED: 2}
"""The progress of a waiver. An approval alone is not durable."""


def recover_releases(datasets: DatasetTable, statement: Statement) -> bool:
    """Bring the ledger up to date with a statement that this device once signed. Return True if the
    ledger was behind it.
    """
    lost_view = f"lost-{statement.sequence}"
    if statement.account is not None:
        return _recover_account(datasets, statement.account, lost_view)
    assert statement.offer is not None
    return _recover_offer(datasets, statement.offer, lost_view)


def _recover_account(datasets: DatasetTable, account: Account, lost_view: str) -> bool:
    known = [datasets.by_scope[scope] for scope in account.scopes if scope in datasets.by_scope]
    if not _is_ahead(account, known):
        return False
    datasets.merge(account.scopes)
    dataset = datasets.get(account.scopes[0])
    record = dataset.record
    for version in sorted(account.versions, key=lambda version: version.number):
        if version.id not in dataset.versions:
            datasets.add_release(dataset.id, lost_view, version, is_repeatable=False)
    record.highest = max(record.highest, account.highest)
    record.exposed_through = max(record.exposed_through, account.exposed_through or 0)
    record.is_truncated |= bool(account.is_truncated)
    record.renounced += [key for key in account.renounced or () if key not in record.renounced]
    record.abandoned += [
        input_ for input_ in account.abandoned or () if input_ not in record.abandoned
    ]
    if STAGE_ORDER[account.stage] > STAGE_ORDER[record.stage]:
        # An account does not say which kind of waiver the owner gave, so assume the one that
        # exposes less.
        record.is_per_site |= record.stage == Stage.PROTECTED
        record.stage = account.stage
    return True


def _is_ahead(account: Account, known: list[DatasetLedger]) -> bool:
    """Return True if an account shows releases, a waiver or merged scopes that the `known` datasets
    of its scopes lack.
    """
    if account.highest > max((dataset.record.highest for dataset in known), default=0):
        return True
    scopes = set(account.scopes)
    if not all(scopes.issuperset(dataset.record.scopes) for dataset in known):
        return False  # The account predates a merge, which can restore protection.
    stage = max((STAGE_ORDER[dataset.record.stage] for dataset in known), default=0)
    if STAGE_ORDER[account.stage] > stage:
        return True
    return any(dataset.releases and not scopes.issubset(dataset.record.scopes) for dataset in known)


def _recover_offer(datasets: DatasetTable, offer: Offer, lost_view: str) -> bool:
    """Record an aggregate that the ledger lacks. Releases without a version, such as per-site ones,
    appear in no account.
    """
    if not offer.number:
        return False
    record = datasets.get_record(offer.scope)
    if offer.number <= max(record.number, record.recovered_number):
        return False
    record.recovered_number = offer.number
    record.restored_view = "" if offer.is_current else None
    datasets.add_release(offer.scope, lost_view, None, is_repeatable=False)
    datasets.get(offer.scope).generation += 1
    return True
