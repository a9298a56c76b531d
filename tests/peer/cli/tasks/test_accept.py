"""Tests of the text that `chinwag task accept` shows before it asks for consent."""

from peer.cli.tasks.accept import format_proposal
from peer.client.responses import view_response
from peer.schemas.responses.tasks import ProposedValues


def test_missing_values_are_not_listed_as_new_categories():
    proposal = ProposedValues(
        classes=[], categories={"sex": [""], "ward": ["east", ""]}, doubtful=[]
    )
    _, *listed, _, missing = format_proposal(view_response({"target": "outcome"}), proposal)
    assert listed == ["  ward: east"]
    assert missing.startswith("This device has missing values in sex, ward.")


def test_preview_shows_the_file_of_the_task_instead_of_the_default_one(
    chinwag, request, sample, tmp_path
):
    default_file = tmp_path / "meter.csv"
    default_file.write_text("volts,kwh\n" + "230,0.5\n" * 30)
    own_file = tmp_path / "pumps.csv"
    own_file.write_text("temp,rpm,fault\n" + "21,1437,yes\n" * 30)
    assert chinwag("init", "--data", str(default_file)).code == 0
    daemon = request.getfixturevalue("daemon")  # It must not run during `init`.
    daemon.respond("GET /tasks", {"tasks": [sample.card(decision="accepted")]})
    daemon.respond("GET /status", sample.status(tasks=[sample.task()]))
    plan = {"source": str(own_file), "map": {}, "notes": []}
    daemon.respond(f"POST /tasks/{'12' * 32}/mapping", plan)

    result = chinwag("task", "accept", "pump-faults")

    assert "1437" in result.out.replace(",", "")
    assert "cannot be previewed" not in result.out
