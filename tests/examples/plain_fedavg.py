"""Plain federated averaging, and its comparison with `chinwag.participate` at its defaults.

The reference uses none of Chinwag's code. A *subject* is a model with its training code:

    build(data)                  a new model, which is the same for every call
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

from chinwag.custom_models.equal_steps import UNEQUAL_EPOCHS_WARNING
from chinwag.custom_models.local_test_network import start_local_peers
from tests.chinwag.custom_models.harness import train_together

N_FEATURES = 8
SITE_SIZES = (300, 200, 100)

RAW_SCALES = np.array([25_000, 12, 0.1, 0.02, 300, 1, 4, 0.5])
RAW_MEANS = np.array([60_000, 45, 0.35, 0.06, 1000, 0, 37, 2])
"""Columns in their own units, such as an income, an age and a concentration."""

RELATIVE_TOLERANCE = 0.1
ABSOLUTE_TOLERANCE = 0.03
"""Chinwag's error may exceed the reference's by a tenth, and by 0.03 more. An error is the share of
wrong labels, or the root mean squared error in standard deviations of the target.
"""

ORDERS_IF_ERRATIC = 20
"""A model that does not normalize raw columns trains erratically, and a rounding error changes its
result as much as another order of the rows does. It is compared with the reference's worst result
in this many orders. If one is no better than a constant, FedAvg cannot train the model, and only
equal tensors are required.
"""

N_DEVICES = {"gossip": 2, "masked": 3}
"""The size of the network in which each protocol is the default."""

TASKS_PER_NETWORK = 24
"""The tasks after which a network is replaced, because this test does not close them."""


@dataclass(frozen=True)
class Data:
    """`units` is "scaled", "raw-inputs" or "raw-targets". The sites differ in their means."""

    units: str
    has_labels: bool

    def draw(self, site, size):
        random = np.random.default_rng([site, size])
        z = random.normal(0.3 * (site - 1), 1.0, (size, N_FEATURES))
        y = z @ np.linspace(-1, 1, N_FEATURES) + z[:, 2] + 0.5 * np.tanh(z[:, 0] * z[:, 1])
        y = y / 2 + random.normal(0, 0.15, size)
        x = z * RAW_SCALES + RAW_MEANS if self.units == "raw-inputs" else z
        if self.has_labels:
            return x, (y > 0).astype(int)
        return x, 100 + 15 * y if self.units == "raw-targets" else y

    @property
    def constant_error(self):
        return 0.5 if self.has_labels else 1.0

    def measure_error(self, subject, models):
        return np.mean([self._measure(subject, model, site) for site, model in enumerate(models)])

    def _measure(self, subject, model, site):
        x, y = self.draw(site, 1000)
        predictions = np.asarray(subject.predict(model, x))
        if self.has_labels:
            return np.mean(predictions != y)
        return np.sqrt(np.mean(np.square(predictions.ravel() - y))) / y.std()


def train_site(subject, model, data, site, number, order=0):
    seed = 10_000 * order + 100 * number + site
    subject.train(model, *data.draw(site, SITE_SIZES[site]), seed)


def average_plainly(subject, data, n_devices, n_rounds, order=0):
    """Return each device's model after FedAvg."""
    models = [subject.build(data) for _ in range(n_devices)]
    for number in range(1, n_rounds + 1):
        for site, model in enumerate(models):
            train_site(subject, model, data, site, number, order)
        states = [subject.get_state(model) for model in models]
        mean = {
            name: np.average([state[name] for state in states], 0, SITE_SIZES[:n_devices])
            for name in states[0]
        }
        for model in models:
            subject.set_state(model, mean)
    return models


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


def is_erratic(subject, units):
    return units == "raw-inputs" and not subject.normalizes_inputs


def list_cases(subjects):
    """Cross the subjects with the units, the lengths and the protocols. The gate runs one case of
    each subject, which is not an erratic one.
    """
    cases = []
    for position, (name, subject) in enumerate(subjects.items()):
        units = ["scaled", "raw-inputs"] + ([] if subject.has_labels else ["raw-targets"])
        crossed = list(itertools.product(units, (3, 30), N_DEVICES))
        steady = [case for case in crossed if not is_erratic(subject, case[0])]
        sampled = steady[-1 - 3 * position % len(steady)]
        for case in crossed:
            marks = [] if case == sampled else [pytest.mark.full_run]
            cases.append(pytest.param(name, *case, marks=marks))
    return cases


def train_with_chinwag(networks, subject, data, n_rounds, protocol):
    """Return each device's model after `participate` with its defaults."""
    peers, name = networks.take(protocol)

    runs = {}

    def train(site, _, current):
        runs[site] = current._run
        model = runs[site].model
        train_site(subject, model, data, site, current.number)
        current.submit(examples=SITE_SIZES[site], model=model)

    models = [subject.build(data) for _ in peers]
    train_together(peers, name, models, train, n_rounds, verbose=False, **subject.options(data))
    return [runs[site].model for site in range(len(peers))]


def check_against_fedavg(networks, subject, units, n_rounds, protocol):
    """Assert that all devices end with equal shared tensors, and with no worse a model."""
    data = Data(units, subject.has_labels)
    models = train_with_chinwag(networks, subject, data, n_rounds, protocol)
    first, *others = [subject.get_state(model) for model in models]
    for state in others:
        np.testing.assert_equal(state, first)

    error = data.measure_error(subject, models)
    assert np.isfinite(error)
    plain_errors = []
    for order in range(ORDERS_IF_ERRATIC if is_erratic(subject, units) else 1):
        references = average_plainly(subject, data, len(models), n_rounds, order)
        plain_errors.append(data.measure_error(subject, references))
        if error <= (1 + RELATIVE_TOLERANCE) * plain_errors[-1] + ABSOLUTE_TOLERANCE:
            return
        if is_erratic(subject, units) and plain_errors[-1] >= data.constant_error:
            return
    pytest.fail(f"The error is {error:.3f}, and under FedAvg at most {max(plain_errors):.3f}.")


def list_warnings(capsys):
    """Return the scripts' warnings, except for one that depends on the computer's load."""
    lines = [line for line in capsys.readouterr().err.splitlines() if line.startswith("task-")]
    return [line for line in lines if UNEQUAL_EPOCHS_WARNING not in line]
