"""The page's preselections create the task that a script creates."""

import pytest

from peer.home.config import Home, load_config
from peer.home.store import read_saved
from protocol.cards.task_drafts import replace_task
from protocol.cards.tasks import open_built_in_task
from scenarios.testbed.devices import provision_network, until
from tests.real_tables import TABLES, write_table


@pytest.fixture(scope="module")
def hub(devices):
    """Provide the only running device of a network of three."""
    members = devices(3)
    provision_network(members)
    for device in members:
        device.start()
        device.wait_until_up()
    hub, *others = members
    until(lambda: hub.chinwag("status", "--json").json["live_peers"] == 2, hub.read_log_tail)
    for device in others:
        device.chinwag("stop")
    return hub


@pytest.fixture(scope="module")
def window(windows, hub):
    return windows(hub.host)


def describe_task(hub, name):
    """Return a task's card without its name and time, and how the device serves and tests it."""
    cards = [open_built_in_task(saved.card) for saved in read_saved(hub.home).tasks.values()]
    [card] = [card for card in cards if card.name == name]
    table = load_config(Home(hub.home)).tasks[name]
    settings = (table.serving, table.is_variant_private, table.split_time, table.split_by)
    return replace_task(card, name="any", created=0), settings


@pytest.mark.parametrize("table", TABLES)
def test_page_creates_the_task_of_a_script(hub, window, table):
    page = window.page
    source = hub.home.parent / f"{table}.csv"
    target = write_table(table, [source])
    hub.chinwag("init", "--data", str(source), "--target", target)
    page.goto(hub.chinwag("open", "--json").json["url"])
    page.get_by_role("link", name="New task").first.click()
    window.wait_for_text("What you and the others agree to")
    page.locator("#task-name").fill(table)
    page.get_by_role("button", name="Create and ask the others").click()
    page.locator("#task-name").wait_for(state="detached")
    page.goto("about:blank")
    hub.chinwag("task", "new", f"{table}-2", "--target", target, "--model", "auto", "--yes")
    assert describe_task(hub, table) == describe_task(hub, f"{table}-2")
