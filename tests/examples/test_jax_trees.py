"""Flax modules, Equinox modules and plain trees of JAX arrays."""

from dataclasses import replace

import equinox
import jax
import numpy as np
import optax
import pytest
from flax import nnx
from flax.core import freeze
from flax.training.train_state import TrainState
from jax import numpy as jnp

import chinwag
from chinwag.custom_models.local_test_network import start_local_peers
from peer.client.model_adapters import ModelAdapter
from protocol.custom_models.task_builder import draft_custom_task
from scenarios.scenario import ScenarioError
from tests.chinwag.custom_models.harness import train_together
from tests.examples.framework_models import LinenNetwork, LinenSubject, NnxNetwork


@pytest.fixture(scope="module")
def peers():
    with start_local_peers(3) as running:
        yield running


def list_roles(model, local=()):
    return {tensor.name: tensor.role for tensor in ModelAdapter(model, local).shared}


@pytest.mark.parametrize("wrap", [lambda model: model, nnx.state])
def test_nnx_shares_only_parameters_and_batch_statistics(wrap):
    model = NnxNetwork()
    model.log_var = nnx.Param(jnp.zeros(2))
    model.rows = nnx.Intermediate(jnp.ones(2))
    model.sow(nnx.Intermediate, "inputs", jnp.ones(2))
    assert list_roles(wrap(model), ["body", "head"]) == {
        "log_var": None,
        "norm.bias": None,
        "norm.scale": None,
        "norm.mean": "buffer",
        "norm.var": "variance",
    }


def test_nnx_module_is_written_in_place_and_keeps_tied_weights_local():
    model = NnxNetwork()
    model.tail = nnx.Linear(16, 1, rngs=nnx.Rngs(0))
    model.tail.kernel = model.head.kernel
    adapter = ModelAdapter(model, ["tail", "dropout"])
    assert "head.kernel" in adapter.local
    assert adapter.warnings == []
    values = np.ones(16, np.float32)
    adapter.write({"body.bias": values})
    adapter.write_local(adapter.copy_local())
    values[:] = 5
    assert model.body.bias[0] == 1
    with pytest.raises(chinwag.ModelError, match="updated in place"):
        adapter.replace_model(nnx.clone(model))


@pytest.mark.parametrize("convert", [dict, freeze, jax.device_get])
def test_linen_shares_only_params_and_batch_stats(convert):
    variables = {
        "params": {"var": jnp.zeros(2), "running_var": jnp.zeros(2)},
        "batch_stats": {"norm": {"mean": jnp.zeros(2), "var": jnp.ones(2)}},
        "intermediates": {"rows": jnp.ones(2)},
    }
    model = {"critic": convert(variables)}
    assert list_roles(model) == {
        "critic.params.var": None,
        "critic.params.running_var": None,
        "critic.batch_stats.norm.mean": "buffer",
        "critic.batch_stats.norm.var": "variance",
    }
    assert ModelAdapter(model).treatments["critic.intermediates.rows"] == "ignored"


def test_plain_tree_shares_each_floating_point_array():
    zeros = jnp.zeros(2, jnp.bfloat16)
    tree = {"layers": [(zeros, zeros)], "var": zeros, "key": jax.random.key(0), "rate": 0.1}
    tree["old key"] = jax.random.PRNGKey(0)
    assert list_roles(tree) == {"layers.0.0": None, "layers.0.1": None, "var": None}


def test_optimizer_state_stays_on_the_device():
    params = {"w": jnp.zeros(2)}
    state = TrainState.create(apply_fn=None, params=params, tx=optax.adam(0.1))
    assert list_roles(state) == {"params.w": None}
    assert list_roles((params, state.opt_state)) == {"0.w": None}
    assert ModelAdapter((params, state.opt_state)).encode_checksums() == []


def test_batch_statistics_keep_their_roles_outside_flax():
    variables = LinenSubject().build(None, 0)
    roles = list_roles((variables["params"], variables["batch_stats"]))
    assert [role for role in roles.values() if role] == ["buffer", "variance"]
    roles = list_roles(nnx.to_pure_dict(nnx.state(NnxNetwork())))
    assert (roles["norm.scale"], roles["norm.var"]) == (None, "variance")


def test_stored_card_of_an_equinox_model_has_no_counter():
    adapter = ModelAdapter(equinox.nn.make_with_state(equinox.nn.BatchNorm)(2, "b", mode="batch"))
    roles = {tensor.name: tensor.role for tensor in adapter.shared if tensor.role}
    assert roles == {"1.0": "buffer", "1.1.0": "buffer", "1.1.1": "variance"}
    stored = [replace(tensor, role=None) for tensor in adapter.shared if tensor.name != "1.0"]
    adapter.check_against(draft_custom_task("t", stored, {}, frozen=adapter.hash_frozen()))
    assert adapter.shared == stored


def test_linen_module_is_refused_with_advice():
    with pytest.raises(chinwag.ModelError, match=r"init\(\)"):
        ModelAdapter(LinenNetwork())


def make_mlp(seed):
    return equinox.nn.MLP(2, 1, 2, 1, key=jax.random.key(seed))


def add(tree, step):
    return jax.tree.map(lambda leaf: leaf + step if equinox.is_array(leaf) else leaf, tree)


def test_equinox_module_is_trained_restarted_and_exported(peers, tmp_path):
    def train(index, model, current):
        trained = add(current._run.model, index)
        current.submit(5, {"loss": abs(current.number - 2)}, model=trained)

    options = {"local": ["layers.1"], "monitor": "loss"}
    train_together(peers, "equinox", [make_mlp(0) for _ in peers], train, 3, **options)

    def measure(model):
        pairs = zip(model.layers, make_mlp(0).layers, strict=True)
        return pytest.approx([float((new.bias - old.bias)[0]) for new, old in pairs], abs=1e-4)

    with chinwag.participate("equinox", make_mlp(1), home=peers[2].home, **options) as run:
        assert list(run.rounds()) == []
        assert measure(run.model) == [3, 6]
        run.load_best()
        assert measure(run.model) == [1, 2]

    path = tmp_path / "model.safetensors"
    export = ["--home", str(peers[2].home), "model", "export", "equinox", "-o", str(path)]
    chinwag.main([*export, "--with-local"])
    assert measure(chinwag.load_weights(make_mlp(1), path)) == [3, 6]
    chinwag.main(export)
    with pytest.raises(chinwag.ModelError, match=r"lacks layers\.1\.weight"):
        chinwag.load_weights(make_mlp(1), path)
    assert measure(chinwag.load_weights(make_mlp(0), path, partial=True)) == [3, 0]


@pytest.mark.parametrize("mistake", ["no model=", "no run.model", "only the params"])
def test_mistake_with_an_immutable_tree_is_refused(peers, mistake):
    errors = []

    def train(index, model, current):
        if index == 0 and not errors:
            submitted = model
            if mistake != "no run.model":
                variables = current._run.model
                submitted = None if mistake == "no model=" else variables["params"]
            with pytest.raises(chinwag.ModelError, match=r"run\.model") as error:
                current.submit(examples=5, model=submitted)
            errors.append(error)
        else:
            current.submit(examples=5, model=add(current._run.model, 1))

    models = [{"params": {"w": jnp.zeros(1)}} for _ in peers]
    run = train_together(peers, mistake, models, train, 1)
    assert errors
    assert run.model["params"]["w"][0] == pytest.approx(1)


def test_scenario_refuses_a_jax_model(tmp_path):
    model = {"build": lambda: {"w": jnp.zeros(2)}, "train": lambda model, X, y: None}
    scenario = chinwag.Scenario(seeds=[1], data={"source": "wine"}, model=model)
    with pytest.raises(ScenarioError, match="a scenario cannot run"):
        scenario.run(tmp_path / "run")
