"""The models that all devices share under asynchronous gossip, and early stopping (SPEC 14.10).

Each device has weights of its own, so the mean of their metrics describes no model. An averaging
pass therefore produces a *common model*, which every device downloads. If the task monitors a
metric, each script then starts one round from that model and so scores it. The next pass collects
the scores, and only they select the best checkpoint or stop the task. The last common model is the
final one.
"""

from __future__ import annotations

import hashlib
import math
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Final

from protocol.custom_models.gossip_messages import CommonHeader, MetricAverage, PayloadRequest
from protocol.custom_models.messages import GossipState, Progress, RoundSummary
from protocol.custom_models.task_definition import CustomTask
from protocol.membership.identity import PeerId
from protocol.wire import WireError, decode

from ..events import Action, Seconds
from ..overlay.connection_table import Link
from ..overlay.reputation import RateLimit
from .checkpoints import record_round
from .gossip_replica import STALE_ROUNDS, Replica
from .metric_averages import summarize
from .model_transfers import RETRY_S, STALLED_RETRY_S
from .payload_transfers import Download, Upload, open_upload
from .peer_messaging import Channel
from .tree_averaging import Average, TreeAveraging

SCORING_INTERVAL: Final = 3
"""Minimum rounds between common models. Each costs a device about as much traffic as a round."""


@dataclass(slots=True)
class CommonModel:
    """An encoded common model, and the metrics that this device's script has measured on it."""

    header: CommonHeader
    payload: bytes
    scores: MetricAverage | None = None

    @property
    def progress(self) -> Progress:
        return self.header.progress


@dataclass(frozen=True, slots=True)
class LocalTraining:
    """The state of this device's training, as far as an averaging pass depends on it.

    `leading_round` is the latest round that any neighbour has trained. `is_awaited` is false
    if the script is absent or too slow to wait for.
    """

    progress: Progress
    leading_round: int
    is_awaited: bool
    has_trained_last_round: bool


class CommonModelServer:
    """Serves averages and common models to the participants, at a limited rate."""

    def __init__(self, channel: Channel) -> None:
        self._channel = channel
        self._uploads: dict[tuple[PeerId, str], Upload] = {}
        self._served: dict[tuple[PeerId, str], bytes] = {}
        self._repeats = RateLimit(1 / RETRY_S, 8)

    def serve(
        self, link: Link, request: PayloadRequest, offer: tuple[bytes, bytes] | None, now: Seconds
    ) -> list[Action]:
        """Answer a request. `offer` holds the header and payload with which a new one starts."""
        assert link.peer is not None
        key = (link.peer, request.part)
        upload = self._uploads.pop(key, None)
        if request.offset == 0 and offer is not None:
            header, payload = offer
            is_repeat = self._served.get(key) == header
            self._served[key] = header
            if not is_repeat or self._repeats.spend(link.peer, 1, now):
                upload = open_upload(self._channel, link, request, header, payload, now)
        if upload is None:
            return [self._channel.refuse(link, request.xid)]
        actions = upload.serve(request, now)
        if not upload.is_sent:
            self._uploads[key] = upload
        return actions

    def expire(self, now: Seconds) -> None:
        for key, upload in list(self._uploads.items()):
            if upload.has_failed(now):
                del self._uploads[key]


class CommonModels:
    """Produces and downloads the common models of one replica. `newest` is the result."""

    def __init__(self, channel: Channel, task: CustomTask, replica: Replica) -> None:
        self.newest: CommonModel | None = None
        self.codec = replica.average_codec
        self.tree = TreeAveraging(channel, self.codec, task.training.deadline)
        self.download: Download | None = None
        self._channel = channel
        self._task = task
        self._settings = task.training
        self._replica = replica
        self._retry_at: dict[PeerId, float] = {}

    def list_downloads(self) -> list[Download]:
        downloads = list(self.tree.downloads.values())
        if self.download is not None:
            downloads.append(self.download)
        return downloads

    def find_deadline(self, now: Seconds) -> float:
        times = [self.tree.find_deadline(now), *self._retry_at.values()]
        if self.download is not None:
            times.append(self.download.expires_at)
        return min((time for time in times if time > now), default=math.inf)

    def cancel(self) -> None:
        self.tree.leave()
        self.download = None

    def advance(
        self, states: Mapping[PeerId, GossipState], local: LocalTraining, now: Seconds
    ) -> list[Action]:
        """Take the next step. `states` covers the neighbours with the same initial weights."""
        if self.download is not None and self._end_download(self.download, now):
            return []
        self._retry_at = {peer: at for peer, at in self._retry_at.items() if at > now}
        sources = [peer for peer, state in states.items() if self._is_newer(state)]
        available = [peer for peer in sources if peer not in self._retry_at]
        if available and self.download is None:
            peer = self._channel.context.random.choice(available)
            size = self.codec.size
            self.download = Download(self._channel, peer, "common", size, self._settings.deadline)
            return [self.download.start(now)]
        if self.download is not None:
            # This device stays in its pass until it can give its children the result.
            return []
        unfinished = {peer: state for peer, state in states.items() if state.devices is None}
        self.tree.follow(unfinished, self._number, now)
        self._start_pass(local, now)
        if self.tree.current is None or self.tree.current.is_gathered:
            return []
        actions = self.tree.gather(unfinished, now)
        if not self.tree.awaited and self._is_ready(local, now):
            self._contribute(local, now)
        return actions

    @property
    def _number(self) -> int:
        return self.newest.header.number if self.newest else 0

    def _is_newer(self, state: GossipState) -> bool:
        return state.devices is not None or state.common > self._number

    def _end_download(self, download: Download, now: Seconds) -> bool:
        """Forget a download that has ended, and return True if it gave a newer model."""
        if not download.is_complete and not download.has_failed(now):
            return False
        self.download = None
        if download.is_complete and (model := self._read_model(download)) is not None:
            self.newest = model
            return True
        has_stalled = now >= download.expires_at
        self._retry_at[download.peer] = now + (STALLED_RETRY_S if has_stalled else RETRY_S)
        return False

    def _read_model(self, download: Download) -> CommonModel | None:
        try:
            header = decode(CommonHeader, download.header)
            self.codec.decode(download.payload)
        except WireError:
            return None
        progress = header.progress
        if progress.stopped:
            is_valid = len(progress.history) == 1 and progress.round <= self._settings.rounds
        else:
            is_valid = header.number > self._number and progress.round < self._settings.rounds
        is_intact = progress.digest == hashlib.sha256(download.payload).digest()
        if not is_valid or not is_intact or header.reference != self._replica.digest:
            return None
        return CommonModel(header, bytes(download.payload))

    # Averaging

    def _start_pass(self, local: LocalTraining, now: Seconds) -> None:
        current = self.tree.current
        scored = self.newest.progress.digest if self.newest else None
        if local.has_trained_last_round:
            if current is None or not current.is_final:
                self.tree.start(scored, now, is_final=True)
        elif current is None and self._is_scoring_due(local.progress.round):
            self.tree.start(scored, now, is_final=False)

    def _is_scoring_due(self, round: int) -> bool:
        if self._settings.monitor is None:
            return False
        if self.newest is None:
            return round > 0
        is_scored = self.newest.scores is not None
        return is_scored and round >= self.newest.progress.round + SCORING_INTERVAL

    def _get_scored(self) -> CommonModel | None:
        """Return the common model whose scores the current pass collects, if this device has it."""
        assert self.tree.current is not None
        if self.newest is not None and self.newest.progress.digest == self.tree.current.scored:
            return self.newest
        return None

    def _is_ready(self, local: LocalTraining, now: Seconds) -> bool:
        """Return True if the pass need not wait for this device's script any longer."""
        assert self.tree.current is not None
        has_timed_out = now >= self.tree.joined_at + self._settings.deadline
        if has_timed_out or not local.is_awaited or local.has_trained_last_round:
            return True
        if self.tree.current.is_final:
            return False
        scored = self._get_scored()
        return scored is None or scored.scores is not None

    def _contribute(self, local: LocalTraining, now: Seconds) -> None:
        """Add this device's model to those of its children, and offer or conclude the result."""
        tree = self.tree
        assert tree.current is not None
        replica = self._replica
        is_root = tree.current.parent is None
        devices = int(replica.metrics is not None)
        if tree.children is not None:
            devices += tree.children.devices
        if is_root and devices < self._task.quorum:
            # A device that has since joined below a child is included only in a new pass.
            if tree.children is not None and now >= tree.joined_at + self._settings.deadline:
                tree.restart(now)
            return
        is_stale = local.leading_round - replica.round > STALE_ROUNDS
        scored = self._get_scored()
        average = Average(
            weights=replica.weights.copy(),
            weight=0 if is_stale else replica.weight,
            latest=replica.metrics,
            scores=scored.scores if scored else None,
        )
        if tree.children is not None:
            average.add(tree.children)
        if is_root:
            self.newest = self._conclude(average, local.progress)
            tree.leave()
        else:
            tree.offer_to_parent(average)

    def _conclude(self, average: Average, local: Progress) -> CommonModel:
        """Apply the stopping rule to the scores of a pass, and return the next common model."""
        current = self.tree.current
        assert current is not None
        assert average.latest is not None
        progress = replace(local, history=())
        scored = self._get_scored()
        score = None
        # The final pass does not wait for scores, so it may have those of only some devices.
        n_needed = average.devices if current.is_final else self._task.quorum
        if scored and average.scores and average.scores.devices >= n_needed:
            score = summarize(scored.progress.round + 1, average.scores)
            progress = record_round(progress, score, self._settings)
            if progress.best is score:
                progress = replace(progress, best_digest=scored.progress.digest)
        if scored and score and progress.stopped in ("target", "plateau"):
            # The final model is the one that has the score.
            payload = scored.payload
            last = replace(score, round=local.round + 1)
            progress = replace(progress, round=last.round, history=(last,))
        else:
            seed = self._channel.context.random.getrandbits(128)
            payload = self.codec.encode(average.weights, seed)
            progress = replace(progress, round=local.round, history=(), stopped=None)
        if current.is_final and not progress.stopped:
            last = summarize(self._settings.rounds, average.latest)
            last = self.show_score(last, score or self.get_shown(local))
            progress = replace(progress, round=last.round, history=(last,), stopped="rounds")
        progress = replace(progress, digest=hashlib.sha256(payload).digest())
        header = CommonHeader(current.number, self._replica.digest, progress, score)
        return CommonModel(header, payload)

    # Reporting

    def get_shown(self, local: Progress) -> RoundSummary | None:
        """Return the summary with the last value of the monitored metric that describes a model.

        Until a common model has been scored, that is the value of the initial weights.
        """
        if self.newest is not None and self.newest.header.score is not None:
            return self.newest.header.score
        return local.history[-1] if local.history else None

    def show_score(self, summary: RoundSummary, score: RoundSummary | None) -> RoundSummary:
        """Replace the monitored metric of `summary` with that of `score`, if both have it."""
        monitor = self._settings.monitor
        if score is None or monitor not in score.names or monitor not in summary.names:
            return summary
        metrics = summary.metrics | {monitor: score.metrics[monitor]}
        return replace(summary, values=tuple(metrics[name] for name in summary.names))

    def insert_score(
        self, history: tuple[RoundSummary, ...], score: RoundSummary | None
    ) -> tuple[RoundSummary, ...]:
        """Show a common model's score from the round that started from it onwards."""
        if score is None:
            return history
        earlier = [summary for summary in history if summary.round < score.round]
        later = [self.show_score(summary, score) for summary in history[len(earlier) :]]
        return (*earlier, *later)
