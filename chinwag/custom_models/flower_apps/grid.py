"""The grid through which every device's copy of a ServerApp reaches the ClientApps. Each call that
sends messages is one step.
"""

from __future__ import annotations

import threading
import traceback
from typing import Any, Final

import msgspec
from flwr.app import Error
from flwr.common.constant import ErrorCode
from google.protobuf.message import DecodeError

from peer.client.model_adapters import ModelError
from peer.home.model_checkpoints import locate_checkpoint
from peer.text.errors import ControlError, Exit
from protocol.custom_models.app_steps import INITIAL_WEIGHTS_STEP
from protocol.custom_models.reply_descriptions import Description, MetricEntry

from ..app_session import AppSession, Step, StepInput
from . import masked_steps
from .adaptations import AppStopped
from .base_grid import MAX_POLLS, BaseGrid, build_replies
from .dry_run import is_initialization
from .initial_arrays import adopt_initial_arrays
from .local_node import LocalNode, StateFile, derive_node_id, explain_setup_error
from .masking_rules import MaskingRules
from .progress import AppProgress
from .random_state import RandomStates
from .replies import (
    SplitReply,
    decode_content,
    encode_content,
    has_failed,
    hash_messages,
    read_tensors,
)
from .strategies import Clipping, Driver, is_known_to_average
from .training_loops import LoopTracker

OPEN_ADVICE: Final = (
    "close the task and create it again with --open, which sends every reply to every device"
)


class ReplicatedGrid(BaseGrid):
    """Gives all copies of a ServerApp the same nodes and the same replies. The nodes are the
    devices that took part in the last step.
    """

    def __init__(
        self,
        session: AppSession,
        node: LocalNode,
        states: RandomStates,
        progress: AppProgress,
        loops: LoopTracker,
    ) -> None:
        super().__init__(node.context.run_id)
        self._session = session
        self._task = session.task
        self._node = node
        self._states = states
        self._progress = progress
        self._loops = loops
        self._rules = MaskingRules(self._task.quorum)
        self._state_file = StateFile(
            locate_checkpoint(session.home, session.task_id, "local"), node.context
        )
        self._node_ids: list[int] = []
        self._polls = 0
        self._private_steps = 0
        self._has_replied = False
        self.initial_arrays = b""
        """The author's encoded initial arrays, until they have replaced those in the first
        message.
        """

    def call_roll(self, reply: bytes = b"") -> Step:
        """Run a step without messages, in which the devices learn who is present."""
        return self._run_step([], lambda: StepInput(reply))

    def get_node_ids(self) -> list[int]:
        # Flower also polls from a background thread, whose timing differs between devices.
        self._polls += threading.current_thread() is threading.main_thread()
        if self._polls > MAX_POLLS:
            self._session.reporter.report(
                f"the app is waiting for more than {len(self._node_ids)} nodes"
            )
            try:
                self.call_roll()
            except ControlError as error:
                raise AppStopped(error) from None
        return list(self._node_ids)

    def exchange(self, messages: list[Any]) -> list[Any]:
        driver = self._loops.active
        clipping = self._loops.find_clipping()
        settings = self._task.training
        if clipping is not None and clipping.noise_multiplier > 0:
            requested = (clipping.noise_multiplier, clipping.clip_norm)
            if requested != (settings.noise_multiplier, settings.clip_norm):
                problem = "The app's differential privacy parameters differ from those of the task."
                raise ModelError(problem, exit=Exit.REFUSED)
        if self.initial_arrays and not is_initialization(messages):
            self._adopt_initial_arrays(driver, messages)
        may_be_unmasked = (
            is_initialization(messages) and self._session.number < INITIAL_WEIGHTS_STEP
        )
        if self._task.is_masked and not may_be_unmasked:
            self._require_masking(driver, messages)
            contents = self._exchange_masked(
                messages, None if driver is None else driver.weight_key, clipping
            )
        else:
            contents = self._exchange_open(messages)
        if missing := sum(content is None for content in contents):
            self._session.reporter.warn(
                f"step {self._session.number}: {missing} of {len(messages)} messages have no reply"
            )
        self._progress.record_step(
            driver, messages[0], [content for content in contents if content is not None]
        )
        error = Error(
            ErrorCode.NODE_UNAVAILABLE,
            "The node failed, was absent or was left out of the step. Its own log has the reason.",
        )
        return build_replies(messages, contents, error)

    def _adopt_initial_arrays(self, driver: Driver | None, messages: list[Any]) -> None:
        holders = [] if driver is None else driver.list_state_holders()
        n_replaced = adopt_initial_arrays(self.initial_arrays, messages, holders)
        self.initial_arrays = b""
        if n_replaced:
            self._session.reporter.warn(
                "the app's initial arrays differ from those with which the task was created, so the latter are used"
            )

    def _run_step(self, messages: list[Any], prepare: Any) -> Step:
        step = self._session.run_step(hash_messages(messages), prepare)
        self._node_ids = [derive_node_id(member) for member in step.record.members]
        self._polls = 0
        return step

    def _ask_client(self, messages: list[Any]) -> list[Any]:
        """Return the local ClientApp's reply to each message. As in Flower, a failure does not stop
        the run, and gives None.

        Raises ModelError if the ClientApp has never replied because this device is not set up. Its
        failures would use up the rounds.
        """
        number = self._session.number + 1
        self._state_file.begin(number)
        contents = []
        for message in messages:
            metadata = message.metadata
            try:
                with self._states.run_client():
                    reply = self._node.deliver(
                        metadata.message_type, message.content, metadata.group_id
                    )
                contents.append(reply)
                self._has_replied = True
                self._progress.record_own_reply(message, reply)
            except Exception as error:
                # The app's code can raise anything. The text stays here, because it may quote
                # private data.
                traceback.print_exception(error)
                setup_error = explain_setup_error(error)
                if setup_error is not None and not self._has_replied:
                    raise setup_error from None
                contents.append(None)
        self._state_file.save(number)
        return contents

    # The open mode

    def _exchange_open(self, messages: list[Any]) -> list[Any]:
        own = [
            message
            for message in messages
            if message.metadata.dst_node_id == self._node.context.node_id
        ]

        def prepare() -> StepInput:
            if not own:
                return StepInput()
            contents = self._ask_client(own)
            encoded = [None if content is None else encode_content(content) for content in contents]
            return StepInput(msgspec.msgpack.encode(encoded))

        step = self._run_step(messages, prepare)
        queues = {
            derive_node_id(peer): iter(_decode_replies(part))
            for peer, part in zip(step.record.contributors, step.parts, strict=True)
        }
        return [
            next(queues.get(message.metadata.dst_node_id, iter(())), None) for message in messages
        ]

    # The masked mode

    def _require_masking(self, driver: Driver | None, messages: list[Any]) -> None:
        """Raise ModelError if the app does something that masks do not allow, and that its dry run
        did not reach.
        """
        obstacle = self._rules.find_obstacle(driver, messages)
        if obstacle is not None:
            raise ModelError(
                f"The app cannot continue under masks, because {obstacle}.",
                OPEN_ADVICE,
                Exit.REFUSED,
            )
        if is_known_to_average(driver):
            return
        # The dry run compares what the app sends, returns and saves as arrays. It cannot see what
        # the app prints or writes as text.
        if self._task.has_open_metrics:
            warning = "each reply holds the mean of the arrays; anything that it logs about a single node's arrays needs --open"
        else:
            warning = "each reply holds the mean; anything that it logs about single nodes needs --open-metrics or --open"
        self._session.reporter.warn(
            f"the app's own code reads the replies, and under masks {warning}"
        )

    def _exchange_masked(
        self, messages: list[Any], weight_key: str | None, clipping: Clipping | None
    ) -> list[Any]:
        assigned = self._widen_sample(messages)
        bases = read_tensors(messages[0].content)
        own_metrics: list[MetricEntry] = []
        if self._task.training.is_private and not messages[0].metadata.message_type.startswith(
            "evaluate"
        ):
            self._private_steps += 1
            if self._private_steps > self._task.training.rounds:
                raise ModelError(
                    f"The task's epsilon covers {self._task.training.rounds} rounds, and the app asks for more."
                )

        def prepare() -> StepInput:
            own = assigned.get(self._node.context.node_id)
            content = None if own is None else self._ask_client([own])[0]
            if content is None or has_failed(content):
                return StepInput()
            reply = SplitReply.from_content(
                content, weight_key, has_open_metrics=self._task.has_open_metrics
            )
            own_metrics.extend(reply.description.metrics)
            min_rows = self._task.thresholds.min_rows
            if not reply.examples > 0 or (min_rows > 1 and reply.examples < min_rows):
                self._session.reporter.warn(
                    f"this device has too few examples ({reply.examples:g}), so its reply is left out"
                )
                return StepInput()
            return masked_steps.encode_reply(
                self._task, reply, bases, clipping.clip_norm if clipping else None
            )

        step = self._run_step(messages, prepare)
        contributors = [derive_node_id(peer) for peer in step.record.contributors]
        if not contributors:
            self._session.reporter.warn(
                f"step {self._session.number} has no result, because fewer than {self._task.quorum} devices replied or one dropped out"
            )
            return [None] * len(messages)
        self._report_omitted_metrics(own_metrics, step)
        addressed = [message.metadata.dst_node_id for message in messages]
        # The mean metrics are divided among the nodes that the app has sampled, whereas open
        # metrics belong to their contributors.
        if self._task.has_open_metrics:
            node_ids = contributors
        else:
            node_ids = [node_id for node_id in addressed if node_id in contributors]
        means = masked_steps.decode_mean(self._task, step, bases, len(node_ids))
        contents = dict(zip(node_ids, means, strict=True))
        return [contents.get(node_id) for node_id in addressed]

    def _report_omitted_metrics(self, own_metrics: list[MetricEntry], step: Step) -> None:
        summed = set(Description.decode(step.parts[0]).metrics)
        for metric in own_metrics:
            if metric not in summed:
                self._session.reporter.warn(
                    f"the metric {metric.key!r} is left out of rounds in which another device lacks it; --open-metrics would keep it"
                )

    def _widen_sample(self, messages: list[Any]) -> dict[int, Any]:
        """Return the message for each node that is to reply. Nodes are added, in rotation, if the
        sample is below the quorum.
        """
        assigned = {message.metadata.dst_node_id: message for message in messages}
        if len(assigned) >= self._task.quorum:
            return assigned
        self._session.reporter.warn(
            f"the app samples {len(messages)} of the nodes, but a masked step needs {self._task.quorum}, so the sample is widened"
        )
        spare = [node_id for node_id in self._node_ids if node_id not in assigned]
        for offset in range(self._task.quorum - len(messages)):
            assigned[spare[(self._progress.rounds + offset) % len(spare)]] = messages[0]
        return assigned


def _decode_replies(data: memoryview) -> list[Any]:
    """Decode another device's replies. Malformed data counts as no reply, on every device alike."""
    try:
        return [
            None if reply is None else decode_content(reply)
            for reply in msgspec.msgpack.decode(data, type=list[bytes | None])
        ]
    except msgspec.DecodeError, DecodeError, ValueError, TypeError:
        return []
