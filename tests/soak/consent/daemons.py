"""Daemons on a simulated network and clock, driven by the real commands.

The commands, the REST API, standing consent, the core and the trainer's jobs are the production
code, and they read real files. The sockets, the database, the trainer's process and time are
replaced.
"""

import asyncio
import io
import json
import selectors
import time
from contextlib import ExitStack, contextmanager, redirect_stderr, redirect_stdout
from types import SimpleNamespace
from unittest.mock import patch

from peer.cli import main
from peer.core.jobs import JobFailed
from peer.core.node import NodeConfig
from peer.core.tasks.lifecycle import TaskLifecycle
from peer.daemon.process_lifecycle import Daemon
from peer.daemon.software_updater import UpdateAgent
from peer.daemon.trainer import Trainer
from peer.daemon.trainer_jobs import TrainerJobs
from peer.home.config import Home, load_config, save_identity
from peer.learning.errors import DataError
from peer.local_api.api_client import Control
from peer.text.errors import Exit
from peer.web.api import Api
from peer.web.browser_sessions import Sessions
from peer.worker import dataset_snapshots, last_reads
from peer.worker.jobs import JobRunner
from peer.worker.requests import OpenRows
from scenarios.sim.host import START
from scenarios.sim.simulator import make_member_identity
from scenarios.upkeep.secagg_test_network import Consortium, Device

TOKEN = "token"


class SimulatedSelector(selectors.SelectSelector):
    """Runs the simulation whenever the event loop would wait."""

    def __init__(self, network):
        super().__init__()
        self._network = network

    def select(self, timeout=None):
        assert timeout is not None, "every coroutine is blocked"
        queue = self._network.queue
        if timeout > 0:
            queue.run(queue.now + timeout, lambda: bool(self._network.loop._ready))
        return []


class InlineTrainer:
    """Runs a daemon's jobs in this process, and notes the mapping with which each task reads."""

    def __init__(self, home):
        self._runner = JobRunner(str(home))
        self.mappings = {}

    def is_taken(self, task):
        return False

    async def run(self, request):
        await asyncio.sleep(0)  # Other requests go on while the trainer works.
        try:
            arrays, result = self._runner.run(request.job, request.task, request.arrays)
        except DataError as error:
            return request.answer(JobFailed(error.sentence, error.next, Exit.SCHEMA))
        if isinstance(request.job, OpenRows):
            self.mappings[request.task] = request.job.settings.get("map") or {}
        return request.answer(result, arrays)


class DaemonDevice(Device):
    """A simulated device with a home folder and a daemon."""

    def __init__(self, network, number, name):
        config = NodeConfig(name, minute_of=get_local_minute)
        super().__init__(number, make_member_identity(number), config, None)
        self._network = network
        self.name = name
        self.home = Home(network.folder / name)
        self.home.path.mkdir(mode=0o700)
        save_identity(self.home, self.identity)
        (self.home.path / "config.toml").write_text(f'[peer]\nname = "{name}"\nnotices = false\n')
        control = {"url": f"http://127.0.0.1:{number + 1}", "token": TOKEN, "pid": 1}
        self.home.control.write_text(json.dumps(control))
        self.daemon = None
        self.on_disclosure = lambda entry: None
        self.notifications = []

    def boot(self):
        super().boot()
        self.daemon = Daemon(self.home, load_config(self.home), SimpleNamespace(list_warnings=list))
        self.daemon.runtimes.clock = self
        self.daemon.sources.list_former = self.node.lineage.list_former
        self.daemon.runtimes.current = self._build_runtime()
        self.node.extensions.get(TaskLifecycle).is_declined = self.daemon.declined.includes
        self._api = Api(self.daemon)
        self._app = self._api.app(TOKEN, Sessions(self.home.path / "sessions.json"))
        self._network.loop.call_soon(self._api.standing_acceptor.start)
        log_disclosure = self.node._gate.log_disclosure

        def observe(entry):
            self.on_disclosure(entry)
            log_disclosure(entry)

        self.node._gate.log_disclosure = observe

    def stop(self):
        self._api.standing_acceptor.stop()
        super().stop()

    def _build_runtime(self):
        daemon = self.daemon
        updates = UpdateAgent(self.home.path, daemon.publish)
        self.worker = InlineTrainer(self.home.path)
        with patch(f"{TrainerJobs.__module__}.{Trainer.__name__}", return_value=self.worker):
            jobs = TrainerJobs(
                self.home, daemon.sources, self, self.node, updates, self._submit, daemon.publish
            )
        return SimpleNamespace(
            node=self.node,
            identity=self.identity,
            jobs=jobs,
            updates=updates,
            submit=self._submit,
            port=0,
            addresses=list,
            refused=dict,
            guests=list,
            model_updates={},
            brokers=SimpleNamespace(relays=list, published=list),
            wait_until_saved=lambda: asyncio.sleep(0),
        )

    async def _submit(self, event):
        self.notifications = []
        self.feed(event)
        return tuple(self.notifications)

    def _execute_actions(self, actions, first, boots):
        self.notifications += actions
        super()._execute_actions(actions, first, boots)

    def _train(self, job, boots):
        if self.boots == boots and self.is_up:
            self._network.start(self._run_in_daemon(job, boots))

    async def _run_in_daemon(self, job, boots):
        self.feed_if(boots, await self.daemon.runtimes.current.jobs.run(job))

    async def serve(self, method, target, body):
        """Answer one request, and return its status code and body."""
        path, _, query = target.partition("?")
        headers = {
            "host": f"127.0.0.1:{self.number + 1}",
            "authorization": f"Bearer {TOKEN}",
            "content-type": "application/json",
        }
        scope = {
            "type": "http",
            "scheme": "http",
            "method": method,
            "path": path,
            "query_string": query.encode(),
            "headers": [(name.encode(), value.encode()) for name, value in headers.items()],
            "client": ("127.0.0.1", 0),
        }
        sent = []

        async def receive():
            return {"type": "http.request", "body": json.dumps(body).encode()}

        async def send(message):
            sent.append(message)

        await self._app(scope, receive, send)
        return sent[0]["status"], b"".join(message.get("body", b"") for message in sent)

    @property
    def control(self):
        return Control.of(self.home.path)

    def type(self, *words, code=0):
        """Run a command, check its exit code, and return all that it has printed."""
        output = io.StringIO()
        with redirect_stdout(output), redirect_stderr(output):
            actual = main(["--home", str(self.home.path), *map(str, words)])
        assert actual == code, f"{self.name}: {words} exited with {actual}: {output.getvalue()}"
        return output.getvalue()

    def read(self, *words):
        """Run a command and return its result as JSON values."""
        lines = self.type("--json", *words).splitlines()
        return json.loads(next(line for line in lines if line.startswith("{")))


class DaemonNetwork(Consortium):
    """Connected daemons with the given names. Create one with `simulate_daemons`."""

    def __init__(self, folder, names, seed):
        self.folder = folder
        self._names = names
        self._jobs = []
        self.loop = asyncio.SelectorEventLoop(SimulatedSelector(self))
        self.loop.time = lambda: self.queue.now
        self.loop._clock_resolution = 1e-6  # A float cannot resolve nanoseconds after some weeks.
        super().__init__(len(names), seed)

    @property
    def now(self):
        return START + self.queue.now

    def run(self, seconds=4.0):
        self.loop.run_until_complete(asyncio.sleep(seconds))
        for job in [job for job in self._jobs if job.done()]:
            self._jobs.remove(job)
            job.result()

    def start(self, coroutine):
        self._jobs.append(self.loop.create_task(coroutine))

    def restart(self, devices, after_s=1.0):
        """Stop some daemons, and start them again after a while."""
        for device in devices:
            device.stop()
        self.run(after_s)
        for device in devices:
            self.wake(device)

    def close(self):
        tasks = asyncio.all_tasks(self.loop)
        for device in self.online:
            device.stop()
        for task in tasks:
            task.cancel()
        self.loop.run_until_complete(asyncio.sleep(1))
        self.loop.close()

    def _make_device(self, number, rows):
        return DaemonDevice(self, number, self._names[number])

    def _check_transaction(self, number, records):
        """Skip the checks of the base class, which need the rows in memory."""

    def _record_event(self, number, kind, facts):
        super()._record_event(number, kind, facts)
        if self.devices[number].daemon is not None:
            self.devices[number].daemon.publish(kind, facts)


def get_local_minute(at):
    local = time.localtime(at)
    return 60 * local.tm_hour + local.tm_min


@contextmanager
def simulate_daemons(folder, names, seed=0):
    """Provide a `DaemonNetwork`, while this process uses its clock and sends requests to it."""
    network = None

    def read_clock():
        return START if network is None else network.now

    @contextmanager
    def request(control, request_line, body, headers, timeout_s):
        method, target, _ = request_line.split()
        device = network.devices[control.port - 1]
        status, content = network.loop.run_until_complete(device.serve(method, target, body))
        yield status, io.BytesIO(content)

    def sleep(seconds):
        # A daemon sleeps only in a thread, to see whether a file is still being written.
        if not network.loop.is_running():
            network.run(seconds)

    async def call_inline(function, *arguments, **keywords):
        return function(*arguments, **keywords)

    with ExitStack() as stack:
        stack.enter_context(patch("time.time", read_clock))
        stack.enter_context(patch("time.monotonic", read_clock))
        stack.enter_context(patch("time.sleep", sleep))
        stack.enter_context(patch("asyncio.to_thread", call_inline))
        stack.enter_context(patch.object(Control, "_request", request))
        stack.enter_context(patch("peer.daemon.process_lifecycle.log_event", lambda *_: None))
        stack.callback(dataset_snapshots.get_store.cache_clear)
        stack.callback(last_reads.get_last_reads.cache_clear)
        network = DaemonNetwork(folder, names, seed)
        stack.callback(network.close)
        network.run(5)
        yield network
