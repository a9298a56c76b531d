"""A new feed or broker on another computer gets no password without TLS, unless the owner says so.

The probes are replaced, so no test opens a connection.
"""

import pytest

from peer.cli.datasets import feeds
from peer.relay import broker_probe
from peer.text.errors import ControlError, Exit


@pytest.fixture
def probed(home, monkeypatch):
    """Collect the addresses that the commands would log in to."""
    addresses = []

    async def probe_relay(settings):
        addresses.append(settings.url)

    def probe_feed(out, settings, name):
        addresses.append(settings.broker.url)

    def read_database(out, feed, settings, *_):
        addresses.append(settings.url)
        raise ControlError("The test ends here.", None, Exit.FAILED)

    monkeypatch.setattr(broker_probe, "probe_broker", probe_relay)
    monkeypatch.setattr(feeds, "_probe_broker", probe_feed)
    monkeypatch.setattr(feeds, "_update", read_database)
    return addresses


@pytest.mark.parametrize("command", ["relay use {}", "data add {} --topic power"])
@pytest.mark.parametrize(
    ("address", "is_sent"),
    [
        ("mqtt://ada:secret@nas", False),
        ("mqtt://ada:secret@nas --unencrypted", True),
        ("mqtts://ada:secret@nas", True),
        ("mqtt://ada:secret@localhost", True),
        ("mqtt://ada:secret@[::1]", True),
        ("mqtt://nas", True),
    ],
)
def test_broker_gets_a_password_only_with_tls(chinwag, probed, command, address, is_sent):
    ran = chinwag(*command.format(address).split())
    assert bool(probed) == is_sent
    assert ("add --unencrypted" in ran.err) != is_sent
    assert "secret" not in ran.err + ran.out


def test_stored_broker_can_be_added_again_but_not_with_another_password(chinwag, probed):
    assert chinwag("relay", "use", "mqtt://ada:secret@nas", "--unencrypted").code == 0
    assert chinwag("relay", "use", "mqtt://ada:secret@nas").code == 0
    assert chinwag("relay", "use", "mqtt://ada:other@nas").code == Exit.USAGE


@pytest.mark.parametrize(
    ("address", "added"),
    [
        ("postgresql://ada@db/ward", "?sslmode=require"),
        ("postgresql://ada@/ward?host=db", "&sslmode=require"),
        ("postgresql://ada@db/ward?sslrootcert=system", "&sslmode=require"),
        ("mysql://ada@[2001:db8::1]:3306/ward", "?sslmode=require"),
        ("postgresql://ada@db/ward --unencrypted", ""),
        ("postgresql://ada@db/ward?sslmode=disable", ""),
        ("mysql://ada@db/ward?ssl_verify_identity=true", ""),
        ("postgresql://ada@127.0.0.1/ward", ""),
        ("postgresql://ada@/ward?host=/run/postgresql", ""),
    ],
)
def test_database_on_another_computer_must_offer_tls(chinwag, probed, address, added):
    chinwag("data", "add", *address.split(), "--table", "stays")
    assert probed == [address.split()[0] + added]


@pytest.mark.parametrize("options", [(), ("--unencrypted",)])
def test_other_driver_needs_the_owners_word(chinwag, probed, options):
    chinwag("data", "add", "mssql+pymssql://ada:secret@db/ward", "--table", "stays", *options)
    assert bool(probed) == bool(options)
