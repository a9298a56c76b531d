"""The requests, consents and lookups that the tests of single changes share."""

from .histories import REQUESTS, SETTLE_S


def create(sites, name):
    sites.author.type(*REQUESTS[name][0].split(), "--yes")
    sites.network.run(SETTLE_S)


def allow(sites, *options):
    output = sites.owner.type("allow", "author", "--updates=immediate", *options, "--yes")
    sites.network.run(SETTLE_S)
    return output


def locate(sites, name="owner-0.csv"):
    return sites.network.folder / name


def find_open(device, name):
    [task] = [
        each for each in device.daemon.tasks() if each["name"] == name and not each["is_closed"]
    ]
    return task


def read_table(sites, name="risk"):
    task = find_open(sites.owner, name)
    return sites.owner.daemon.sources.table(bytes.fromhex(task["id"]), name)


def submit(sites, route, body):
    """Send a request of the analyst, and return its entry after the sites have had their time."""
    number = sites.author.control.post(f"/studies/cohort/{route}", body)["number"]
    sites.network.run(SETTLE_S)
    return sites.author.control.get(f"/studies/cohort/questions/{number}")


def ask_mean(sites, column, *conditions):
    question = {"kind": "mean", "columns": [column], "where": list(conditions)}
    return submit(sites, "questions", {"question": question})
