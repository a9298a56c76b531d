"""Requests wait in front of the trainer, where they can be dropped or refused."""

import asyncio
from types import SimpleNamespace

from peer.web.auth import RequestRefused
from peer.web.prediction_queue import MAX_TOKEN_REQUESTS, PredictionQueue


def play(requests):
    """Send (has_token, has_gone) requests while the trainer is busy. Return their statuses, and the
    positions of those that reached the trainer, in that order.
    """
    queue = PredictionQueue()
    reached = []

    async def ask(position, is_free, has_token, has_gone):
        request = SimpleNamespace(is_disconnected=lambda: asyncio.sleep(0, has_gone))
        try:
            async with queue.take_turn(request, b"task", has_token=has_token):
                reached.append(position)
                await is_free.wait()
        except RequestRefused as refusal:
            return refusal.status
        return 200

    async def run():
        is_free = asyncio.Event()
        asking = asyncio.gather(*(ask(k, is_free, *each) for k, each in enumerate(requests)))
        for _ in range(5):
            await asyncio.sleep(0)
        is_free.set()
        return [*await asking, await ask(len(requests), is_free, True, False)]

    return asyncio.run(run()), reached


def test_request_whose_client_has_gone_is_not_computed():
    statuses, reached = play([(True, False), (True, True), (False, True), (True, False)])
    assert (statuses, reached) == ([200, 408, 408, 200, 200], [0, 3, 4])


def test_full_queue_of_a_token_does_not_hold_up_the_owner():
    statuses, reached = play([(True, False)] * (MAX_TOKEN_REQUESTS + 1) + [(False, False)] * 40)
    assert statuses == [200] * MAX_TOKEN_REQUESTS + [429] + [200] * 41
    assert reached[:2] == [0, MAX_TOKEN_REQUESTS + 1]
