"""A fuzz target that sends release messages to a node in the middle of a download."""

from types import SimpleNamespace

from peer.core.events import ExtensionCommand, Train
from peer.core.jobs import JobDone, JobFailed
from peer.core.persisted_records import Saved
from peer.core.software_distribution import (
    AcceptRelease,
    ReadWheelPart,
    ReleaseInventory,
    Releases,
    WheelPartRead,
    WheelPartWritten,
    WriteWheelPart,
)
from protocol import software_releases as r
from protocol.membership.keys import key_from_seed, peer_id
from protocol.signed_envelopes import sign_card
from protocol.wire import WireError

from .input_provider import InputProvider

KEY = key_from_seed(bytes(32))
HELD, MISSING, SIZE = b"h" * 32, b"m" * 32, 3
STATUS = r.SoftwareStatus("1.0.0", "any", "3.11", peer_id(KEY))
MANIFEST = r.Release(
    r.PRODUCT,
    1,
    1,
    "2.0.0",
    2**36,
    1,
    (),
    (r.ReleaseTarget("any", "3.11", (r.Wheel("a.whl", SIZE, MISSING),)),),
)
CARDS = r.ReleaseCards(
    sign_card(r.RELEASE_KEYS, r.ReleaseKeys(1, (STATUS.root,), 2**36).encode(), KEY),
    sign_card(r.RELEASE, MANIFEST.encode(), KEY),
)


RESULTS = {
    AcceptRelease: JobDone(),
    ReadWheelPart: WheelPartRead(b""),
    WriteWheelPart: WheelPartWritten(0),
}


def fuzz_releases(data: bytes) -> None:
    """Check that only authentic cards and the listed hashes and sizes reach the disk, and that no
    timer stays overdue.
    """
    provider, now = InputProvider(data, [HELD, MISSING, STATUS.root]), 0.0
    node = Releases(
        SimpleNamespace(links=SimpleNamespace(send_message=lambda link, message: message)), Saved()
    )
    node.links = {
        k: SimpleNamespace(id=k, peer=bytes([k]) * 32, is_relayed=k == 2) for k in range(3)
    }
    inventory = ReleaseInventory(STATUS, held=frozenset([HELD]), missing={MISSING: SIZE})
    node.on_command(
        ExtensionCommand(r.RELEASES, "configure", {"inventory": inventory, "offsets": {}}), now
    )
    while provider:
        link, message = provider.choose(list(node.links.values())), draw_message(provider)
        now += provider.choose([0.0, 1.0, 200.0])
        try:
            actions = node.on_message(link, message, now)
        except WireError:
            continue
        for job in (action for action in actions if isinstance(action, Train)):
            check_job(job.job)
            result = provider.choose([RESULTS[type(job.job)], JobFailed("failed")])
            node.on_job_done(job.answer(result), now)
        assert node.advance(now) in ([], [r.WheelRequest(MISSING, 0)])
        assert node.next_deadline() is None or node.next_deadline() > now


def draw_message(provider):
    digest = provider.choose([HELD, MISSING])
    match provider.draw_int(4):
        case 0:
            return STATUS
        case 1:
            altered = bytearray(CARDS.release)
            altered[provider.draw_int(len(altered) - 1)] ^= provider.draw_int(1)
            return r.ReleaseCards(CARDS.keys, bytes(altered))
        case 2:
            return r.WheelRequest(digest, 0)
        case 3:
            return r.WheelPart(
                digest, provider.draw_int(1), bytes(provider.choose([0, SIZE, SIZE + 1]))
            )
    return provider.draw_message(Releases.messages)


def check_job(job):
    if isinstance(job, AcceptRelease):
        assert job.cards == CARDS
        return
    assert job.link != 2
    if isinstance(job, ReadWheelPart):
        assert job.digest == HELD
    else:
        assert (job.part.digest, job.part.offset, len(job.part.data)) == (MISSING, 0, SIZE)
