"""The conformance cases. Each module registers its cases on import."""

from __future__ import annotations

from functools import cache

from ..case import REGISTERED, Case, assign_ids, load_ids
from . import (  # noqa: F401
    audit_checkpoints,
    auto_tuning,
    averaging_initiator,
    averaging_responder,
    beside_daemons,
    boundaries,
    card_limits,
    certificate_renewal,
    certificates,
    connection_slots,
    connection_states,
    crashes,
    custom_models,
    data_changes_and_leaving,
    device_counts,
    dialing,
    discovery,
    distant_peers,
    duplicate_connections,
    encoding,
    forecasts,
    forward_compat,
    forwarding,
    framing,
    handshake,
    histories,
    inviter,
    iterative_models,
    joiner,
    largest_values,
    local_training,
    message_size_limits,
    multi_model_tasks,
    onehot_and_date_features,
    peer_records,
    record_offers,
    recovery,
    relay,
    restarts,
    result_download,
    revocation,
    row_statistics,
    several_partners,
    silent_partners,
    single_class,
    site_validation,
    software_releases,
    stored_statistics,
    studies,
    study_circuits,
    task_definitions,
    task_notices,
    tasks,
    thresholds,
    tls,
    trained_parts,
    training_outcome,
    training_runs,
    vertical,
    weight_averaging,
)
from .secagg import (  # noqa: F401
    absent_devices,
    admission,
    aggregation,
    group_runs,
    groups,
    iterations,
    plans,
    release_ledger,
    sessions,
    standardization,
    unattended_devices,
    value_clipping,
)


@cache
def cases() -> tuple[Case, ...]:
    """Return all cases with their ids, in specification order."""
    return assign_ids(REGISTERED, load_ids())
