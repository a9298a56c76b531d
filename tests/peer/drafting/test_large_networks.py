"""Tests of the default privacy mode in networks with more devices than fit one cohort."""

from peer.drafting.network_view import Member, NetworkView
from peer.drafting.options import TaskOptions
from peer.drafting.planning import plan_task
from peer.drafting.task_request import NewColumn, NewTask


def plan(model, *, older=(), **options):
    members = [
        Member(f"{k:064x}", f"device {k}", capabilities=("ledger", "absent-devices"))
        for k in range(1, 50)
    ]
    network = NetworkView("0" * 64, "author", (*members, *older))
    return plan_task(NewTask("risk", (NewColumn("age"),), model), TaskOptions(**options), network)


def test_iterative_model_is_secure_over_groups():
    request = plan("logistic").request
    assert request.privacy == "sums"
    assert request.wait_for_absent is not None
    assert plan("logistic", privacy="open").request.privacy == "open"


def test_older_member_is_left_out_instead_of_removing_the_masks():
    planned = plan("logistic", older=[Member("f" * 64, "old", version="0.3.0")])
    assert planned.request.privacy == "sums"
    assert planned.request.wait_for_absent is not None
    assert planned.warnings[0].startswith("The software on old lacks")
