"""Situations in which a vertical task lacks one of its parties."""

from peer.core import events as ev
from peer.core.vertical.stored_state import VerticalTerms
from peer.status.waits import WaitCause
from tests.peer.status.causes.situation_registry import (
    Situation,
    produces,
)
from tests.peer.vertical.conftest import SplitTable

TERMS = VerticalTerms("1000/day", disclose_values=True)


def propose(folder):
    table = SplitTable(folder / "parties", widths=(1, 1))
    table.simulation.propose(table.tables)
    return table


def accept(simulation):
    simulation.command(simulation.partners[0], "accept", terms=TERMS)


def watch_lead(simulation, end):
    def advance(seconds):
        deadline = simulation.now + seconds
        simulation.run(lambda: simulation.now >= deadline)

    return Situation(lambda: simulation.lead.status, advance, end)


@produces(WaitCause.PARTY_CONSENT)
def await_consent(tmp_path):
    simulation = propose(tmp_path).simulation
    return watch_lead(simulation, lambda wait: accept(simulation))


@produces(WaitCause.PARTY_PAUSED)
def pause_party(tmp_path):
    simulation = propose(tmp_path).simulation
    [partner] = simulation.partners
    simulation.feed(partner, ev.PauseSharing())
    accept(simulation)
    return watch_lead(simulation, lambda wait: simulation.feed(partner, ev.ResumeSharing()))


@produces(WaitCause.PARTY_OFFLINE)
def suspend_party(tmp_path):
    simulation = propose(tmp_path).simulation
    [partner] = simulation.partners
    simulation.train(TERMS)
    partner.is_asleep = True
    return watch_lead(simulation, lambda wait: simulation.restart(partner))


@produces(WaitCause.PARTY_LEFT)
def lose_party(tmp_path):
    table = propose(tmp_path)
    simulation = table.simulation
    simulation.command(simulation.partners[0], "leave", erase=False)
    return watch_lead(simulation, lambda wait: table.train(TERMS, name="successor"))
