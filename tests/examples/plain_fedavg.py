"""Plain federated averaging, and its comparison with `chinwag.participate` at its defaults.

The reference uses none of Chinwag's code. A *subject* is a model with its training code:

    build(data, site)            a new model, from the site's own seed and rows
    train(model, x, y, seed)     one round of local training
    predict(model, x)            labels or values
    get_state(model)             the floating-point arrays that the devices have in common, by name
    set_state(model, state)
    normalizes_inputs            whether it is made for raw columns
    has_labels                   whether it is a classifier
    options(data)                the arguments that `participate` needs for this model
"""

import itertools
from contextlib import ExitStack
from dataclasses import dataclass

import numpy as np
import pytest

import chinwag
from chinwag.custom_models.equal_steps import UNEQUAL_EPOCHS_WARNING
from chinwag.custom_models.local_test_network import start_local_peers
from tests.chinwag.custom_models.harness import train_together

N_FEATURES = 8
SITE_SIZES = (300, 200, 100)

RAW_SCALES = np.array([25_000, 12, 0.1, 0.02, 300, 1, 4, 0.5])
RAW_MEANS = np.array([60_000, 45, 0.35, 0.06, 1000, 0, 37, 2])
"""Columns in their own units, such as an income, an age and a concentration."""

INPUT_UNITS = {
    "raw-inputs": (RAW_MEANS, RAW_SCALES),
    "uneven-inputs": (np.linspace(-0.5, 0.5, N_FEATURES), np.geomspace(2, 0.5, N_FEATURES)),
}
TARGET_UNITS = {"raw-targets": (100, 15), "shifted-targets": (2, 2)}
"""Means and scales. Only some models can learn from the raw ones."""

RELATIVE_TOLERANCE = 0.1
ABSOLUTE_TOLERANCE = 0.03
"""Chinwag's error may exceed the reference's by a tenth, and by 0.03 more. An error is the share of
wrong labels, or the root mean squared error in standard deviations of the target.
"""

MIN_ROUNDS = {"short": 3, "long": 30}
MAX_ROUNDS = 60

N_DEVICES = {"gossip": 2, "masked": 3}
"""The size of the network in which each protocol is the default."""

TASKS_PER_NETWORK = 24
"""The tasks after which a network is replaced, because this test does not close them."""


@dataclass(frozen=True)
class Data:
    """`units` is "scaled", or a key of `INPUT_UNITS` or `TARGET_UNITS`. The sites differ in their
    means.
    """

    units: str
    has_labels: bool

    def draw(self, site, size):
        random = np.random.default_rng([site, size])
        z = random.normal(0.3 * (site - 1), 1.0, (size, N_FEATURES))
        y = z @ np.linspace(-1, 1, N_FEATURES) + z[:, 2] + 0.5 * np.tanh(z[:, 0] * z[:, 1])
        y = y / 2 + random.normal(0, 0.15, size)
        means, scales = INPUT_UNITS.get(self.units, (0, 1))
        x = z * scales + means
        if self.has_labels:
            return x, (y > 0).astype(int)
        mean, scale = TARGET_UNITS.get(self.units, (0, 1))
        return x, mean + scale * y

    def measure_constant_error(self, n_sites):
        """Return the error if each site predicts its best constant."""
        if not self.has_labels:
            return 1.0
        shares = np.array([self.draw(site, 1000)[1].mean() for site in range(n_sites)])
        return np.minimum(shares, 1 - shares).mean()

    def measure_error(self, subject, models):
        return np.mean([self._measure(subject, model, site) for site, model in enumerate(models)])

    def _measure(self, subject, model, site):
        x, y = self.draw(site, 1000)
        predictions = np.asarray(subject.predict(model, x))
        if self.has_labels:
            return np.mean(predictions != y)
        return np.sqrt(np.mean(np.square(predictions.ravel() - y))) / y.std()


def train_site(subject, model, data, site, number):
    subject.train(model, *data.draw(site, SITE_SIZES[site]), 100 * number + site)


def average_plainly(subject, data, n_devices):
    """Yield the devices' models after each round of FedAvg from the first one's weights."""
    models = [subject.build(data, site) for site in range(n_devices)]
    for model in models[1:]:
        subject.set_state(model, subject.get_state(models[0]))
    for number in range(1, MAX_ROUNDS + 1):
        for site, model in enumerate(models):
            train_site(subject, model, data, site, number)
        states = [subject.get_state(model) for model in models]
        mean = {
            name: np.average([state[name] for state in states], 0, SITE_SIZES[:n_devices])
            for name in states[0]
        }
        for model in models:
            subject.set_state(model, mean)
        yield models


class Networks:
    """A network of real daemons for each protocol, which starts when it is first needed."""

    def __init__(self):
        self._stacks = {protocol: ExitStack() for protocol in N_DEVICES}
        self._peers = {}
        self._n_tasks = dict.fromkeys(N_DEVICES, 0)

    def take(self, protocol):
        """Return the peers and the name for one more task."""
        if self._n_tasks[protocol] % TASKS_PER_NETWORK == 0:
            self._stacks[protocol].close()
            network = start_local_peers(N_DEVICES[protocol])
            self._peers[protocol] = self._stacks[protocol].enter_context(network)
        self._n_tasks[protocol] += 1
        return self._peers[protocol], f"task-{self._n_tasks[protocol]}"

    def close(self):
        for stack in self._stacks.values():
            stack.close()


def list_units(subject):
    """Return the kinds of data from which the subject can learn."""
    inputs = "raw-inputs" if subject.normalizes_inputs else "uneven-inputs"
    units = ["scaled", inputs] + ([] if subject.has_labels else ["shifted-targets"])
    return getattr(subject, "only_units", None) or units


def list_cases(subjects):
    """Cross the subjects with the units, the lengths and the protocols. The gate runs one case of
    each subject.
    """
    cases = []
    for position, (name, subject) in enumerate(subjects.items()):
        crossed = list(itertools.product(list_units(subject), ("short", "long"), N_DEVICES))
        sampled = crossed[-1 - 3 * position % len(crossed)]
        for case in crossed:
            marks = [] if case == sampled else [pytest.mark.full_run]
            cases.append(pytest.param(name, *case, marks=marks))
    return cases


def compute_limit(reference_error):
    return (1 + RELATIVE_TOLERANCE) * reference_error + ABSOLUTE_TOLERANCE


def plan_run(subject, data, n_devices, min_rounds):
    """Return a number of rounds and the limit on the error after them. The run is lengthened until
    a constant would miss that limit.
    """
    for number, models in enumerate(average_plainly(subject, data, n_devices), 1):
        if number >= min_rounds:
            limit = compute_limit(data.measure_error(subject, models))
            if limit < data.measure_constant_error(n_devices):
                return number, limit
    pytest.fail("FedAvg cannot train this model, so the case could not fail.")


def train_with_chinwag(peers, name, subject, data, n_rounds):
    """Return each device's model after `participate` with its defaults."""
    runs = {}

    def train(site, _, current):
        runs[site] = current._run
        model = runs[site].model
        train_site(subject, model, data, site, current.number)
        current.submit(examples=SITE_SIZES[site], model=model)

    models = [subject.build(data, site) for site in range(len(peers))]
    train_together(peers, name, models, train, n_rounds, verbose=False, **subject.options(data))
    return [runs[site].model for site in range(len(peers))]


def load_export(subject, data, peer, name, folder):
    """Return a model from another seed, into which a device's export has been loaded."""
    path = folder / "model.safetensors"
    options = ["--with-local"] if subject.options(data).get("local") else []
    export = ["--quiet", "model", "export", name, "-o", str(path), *options]
    assert chinwag.main(["--home", str(peer.home), *export]) == 0
    model = subject.build(data, 1)
    if hasattr(model, "partial_fit"):
        train_site(subject, model, data, 1, 0)  # An estimator has no arrays before.
    return chinwag.load_weights(model, path)


def check_same_outputs(subject, data, models):
    x, _ = data.draw(0, 1000)
    first, *others = [np.asarray(subject.predict(model, x), float) for model in models]
    for outputs in others:
        np.testing.assert_allclose(outputs, first, rtol=1e-5, atol=1e-5)


def check_against_fedavg(networks, subject, data, min_rounds, protocol, folder=None):
    """Assert that all devices end with equal shared tensors, and with no worse a model.

    With a `folder` for an export, also assert that it gives its device's outputs, and that all
    devices give the same ones unless the subject has local layers.
    """
    n_rounds, limit = plan_run(subject, data, N_DEVICES[protocol], min_rounds)
    peers, name = networks.take(protocol)
    models = train_with_chinwag(peers, name, subject, data, n_rounds)
    first, *others = [subject.get_state(model) for model in models]
    for state in others:
        np.testing.assert_equal(state, first)
    assert data.measure_error(subject, models) <= limit
    if folder is not None:
        devices = models[:1] if subject.options(data).get("local") else models
        loaded = load_export(subject, data, peers[0], name, folder)
        check_same_outputs(subject, data, [*devices, loaded])


def list_warnings(capsys):
    """Return the scripts' warnings, except for one that depends on the computer's load."""
    lines = [line for line in capsys.readouterr().err.splitlines() if line.startswith("task-")]
    return [line for line in lines if UNEQUAL_EPOCHS_WARNING not in line]
