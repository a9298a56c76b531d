"""Tests of the SGD and Adam update rules."""

from __future__ import annotations

import numpy as np
import pytest

from peer.learning.learners.layers import flatten_weights, unflatten_weights
from peer.learning.learners.solvers import ADAM_RATE, Adam, Sgd
from peer.learning.models import LEARNERS


def test_sgd_uses_per_weight_rates():
    step = Sgd(np.array([0.5, 0.1])).step(np.array([2.0, 10.0]))
    assert step == pytest.approx([1.0, 1.0])


def test_first_adam_step_is_independent_of_gradient_scale():
    step = Adam(0.01).step(np.array([1e-3, -7.0, 1e4, 0.0]))
    np.testing.assert_allclose(step, [0.01, -0.01, 0.01, 0.0], rtol=1e-4)


def test_adam_matches_published_algorithm():
    """The reference is Algorithm 1 of Kingma and Ba (2015)."""
    random = np.random.default_rng(1)
    adam, theta, m, v = Adam(0.02), random.normal(size=5), np.zeros(5), np.zeros(5)
    ours = theta.copy()
    for t in range(1, 30):
        g = random.normal(size=5)
        m = 0.9 * m + 0.1 * g
        v = 0.999 * v + 0.001 * g**2
        theta = theta - 0.02 * (m / (1 - 0.9**t)) / (np.sqrt(v / (1 - 0.999**t)) + 1e-8)
        ours = ours - adam.step(g)
    np.testing.assert_allclose(ours, theta, rtol=1e-12)


def test_task_setting_selects_optimizer(make_task):
    learner = LEARNERS["mlp-classifier"]
    task = make_task(model="mlp-classifier")
    gradient = np.ones_like(flatten_weights(learner.initial(task)))
    plain = unflatten_weights(learner.solver(task, 2.0).step(gradient), learner.shapes(task))
    assert plain["coef"] == pytest.approx(learner.rate / 2.0)
    assert plain["coef2"] == pytest.approx(learner.rates(task)["coef2"] / 2.0)
    adam = learner.solver(make_task(model="mlp-classifier", solver="adam"), 2.0).step(gradient)
    assert adam == pytest.approx(ADAM_RATE / 2.0)
