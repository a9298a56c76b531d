"""A fuzz target that injects messages, owner commands and restarts into a lead and a partner with a
vertical task.
"""

from pathlib import Path
from unittest.mock import patch

from peer.core import events as ev
from peer.core.vertical.jobs import PartnerCalled, RunEnded, StartTraining
from peer.core.vertical.stored_state import TableSettings, VerticalTerms
from peer.core.vertical.task_builder import TableInspection, build_offer, build_task
from peer.vertical.jobs import VerticalWorker
from protocol.frames import FrameReader, encode_frame, message_frame
from protocol.messages import CHUNK_TYPE
from protocol.vertical import STATUSES, STEPS, VERTICAL, VerticalReply, VerticalRequest
from scenarios.sim.vertical import BY_TEXT, VerticalSimulation

from .input_provider import InputProvider

INSPECTION = TableInspection(
    TableSettings("unused.csv", "id", columns={"x": "number"}), 1000, 1, 4, ()
)


def run_fake_job(self, job, task, home):
    """Make one request as the lead, and answer every request as a partner."""
    if isinstance(job.command, StartTraining):
        return {}, PartnerCalled(party=1, step="open", batch=0, number=0, payload=b"")
    return {}, RunEnded(payload=b"private")


def fuzz_vertical(data: bytes) -> None:
    """Check that the cores never raise, and that a payload leaves only a partner that has accepted
    the task.
    """
    simulation = VerticalSimulation(Path("unused"), ["lead", "partner"])
    lead, partner = simulation.parties
    simulation.feed(
        partner,
        ev.ExtensionCommand(
            VERTICAL, "offer", {"to": lead.identity.peer, "offer": build_offer(INSPECTION, BY_TEXT)}
        ),
    )
    simulation.run()
    task = build_task(
        lead.identity.peer, INSPECTION, lead.coordinator.offers, BY_TEXT, bytes(16), name="fuzz"
    )
    simulation.feed(
        lead, ev.ExtensionCommand(VERTICAL, "accept", {"task": task, "terms": VerticalTerms()})
    )
    simulation.run()

    def check_consent(sender, sent):
        if any(frame.type == CHUNK_TYPE for frame in FrameReader().receive(sent)):
            assert sender is partner
            assert partner.coordinator.tasks[task.id].decision == "accepted"

    simulation.on_send = check_consent
    provider = InputProvider(data, [task.id, *task.peers])
    with patch.object(VerticalWorker, "run_job", run_fake_job):
        for _ in range(min(len(data) // 4, 32)):
            inject(simulation, provider, task.id)
        simulation.run()


def inject(simulation, provider, task_id):
    party = provider.choose(simulation.parties)
    xids = [run.request.xid for run in party.coordinator._runs.active.values() if run.request]
    xid, size, frame = provider.choose([bytes(16), *xids]), provider.draw_int(2), None
    match provider.draw_int(7):
        case 0:
            frame = message_frame(VerticalRequest(xid, task_id, provider.choose(STEPS), 0, 0, size))
        case 1:
            frame = message_frame(
                VerticalReply(xid, "ok" if size else provider.choose(STATUSES), size)
            )
        case 2:
            frame = encode_frame(CHUNK_TYPE, xid + bytes(size + 1))
        case 3 if message := provider.draw_message(party.coordinator.messages):
            frame = message_frame(message)
        case 4 if party.coordinator.tasks and size:
            simulation.command(party, "accept", terms=VerticalTerms())
        case 4 if party.coordinator.tasks:
            simulation.command(party, "leave", erase=False)
        case 5 if not size:
            simulation.restart(party)
        case _:
            simulation.now += size
            stop = simulation.now + 0.005 * provider.draw_int(15)
            simulation.run(lambda: simulation.now > stop)
    for link in list(party.coordinator.links) if frame else ():
        simulation.feed(party, ev.Received(link, frame))
