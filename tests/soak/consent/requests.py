"""The requests and consents with which the tests of single changes begin."""

from .histories import REQUESTS, SETTLE_S


def create(sites, name):
    sites.author.type(*REQUESTS[name][0].split(), "--yes")
    sites.network.run(SETTLE_S)


def allow(sites, *options):
    output = sites.owner.type("allow", "author", "--updates=immediate", *options, "--yes")
    sites.network.run(SETTLE_S)
    return output
