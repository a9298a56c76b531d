"""Small PyTorch modules and scikit-learn estimators as people write them, as subjects for
`plain_fedavg.py`.
"""

import copy
from collections.abc import Callable
from copy import deepcopy
from dataclasses import dataclass

import numpy as np
import torch
from sklearn.base import clone, is_classifier
from sklearn.linear_model import Perceptron, SGDClassifier, SGDRegressor
from sklearn.multiclass import OneVsRestClassifier
from sklearn.naive_bayes import BernoulliNB, GaussianNB
from sklearn.neural_network import MLPClassifier, MLPRegressor
from torch import nn
from torch.ao import quantization
from torch.distributed.algorithms._checkpoint.checkpoint_wrapper import checkpoint_wrapper
from torch.nn.utils.parametrizations import spectral_norm, weight_norm

from tests.examples.plain_fedavg import N_FEATURES

STEPS = 10
BATCH_SIZE = 32


@dataclass(frozen=True)
class TorchSubject:
    """`make(n_outputs)` builds the module. `rate` is that of SGD. Without it, Adam trains it.

    With `needs_common_seed`, the sites follow the advice of a refusal, and use one seed.
    """

    make: Callable
    has_labels: bool = False
    rate: float | None = None
    local: tuple = ()
    normalizes_inputs: bool = False
    needs_common_seed: bool = False

    def build(self, data, site):
        torch.manual_seed(0 if self.needs_common_seed else site)
        return self.make(2 if self.has_labels else 1)

    def options(self, data):
        return {"local": self.local}

    def make_optimizer(self, model):
        if self.rate is None:
            return torch.optim.Adam(model.parameters(), 0.01)
        return torch.optim.SGD(model.parameters(), self.rate)

    def train(self, model, x, y, seed):
        x = torch.tensor(x, dtype=torch.float32)
        y = torch.tensor(y) if self.has_labels else torch.tensor(y, dtype=torch.float32)[:, None]
        criterion = nn.CrossEntropyLoss() if self.has_labels else nn.MSELoss()
        criterion = getattr(model, "criterion", criterion)
        optimizer = self.make_optimizer(model)
        model.train()
        for rows in np.random.default_rng(seed).integers(len(y), size=(STEPS, BATCH_SIZE)):
            optimizer.zero_grad()
            criterion(model(x[rows]), y[rows]).backward()
            optimizer.step()
            if isinstance(model, MovingAverage):
                model.follow()

    @torch.no_grad()
    def predict(self, model, x):
        outputs = model.eval()(torch.tensor(x, dtype=torch.float32))
        return outputs.argmax(1) if self.has_labels else outputs

    def get_state(self, model):
        state = {}
        for name, tensor in model.state_dict().items():
            is_observer = "fake_quant" in name or "activation_post_process" in name
            is_own = is_observer or name.startswith((*self.local, "criterion."))
            if tensor.is_floating_point() and not is_own:
                state[name] = tensor.clone().numpy()
        return state

    def set_state(self, model, state):
        tensors = model.state_dict(keep_vars=True)
        for name, array in state.items():
            tensors[name].data.copy_(torch.tensor(array))


class QuantizedSubject(TorchSubject):
    def predict(self, model, x):
        """Predict with a copy whose ranges are fixed, since observers also learn in `eval` mode."""
        return super().predict(deepcopy(model).apply(quantization.disable_observer), x)


class Recurrent(nn.Module):
    def __init__(self, cell, n_outputs):
        super().__init__()
        self.cell = cell(2, 12, batch_first=True)
        self.head = nn.Linear(12, n_outputs)

    def forward(self, x):
        return self.head(self.cell(x.view(-1, 4, 2))[0][:, -1])


class Attention(nn.Module):
    def __init__(self, n_outputs):
        super().__init__()
        self.embed = nn.Linear(2, 8)
        self.encoder = nn.TransformerEncoderLayer(8, 2, 16, dropout=0.0, batch_first=True)
        self.head = nn.Linear(32, n_outputs)
        self.register_buffer("positions", torch.sin(torch.arange(32.0)).view(4, 8))
        self.register_buffer("mask", torch.full((4, 4), torch.finfo().min).triu(1))

    def forward(self, x):
        tokens = self.embed(x.view(-1, 4, 2)) + self.positions
        return self.head(self.encoder(tokens, self.mask).flatten(1))


class Embeddings(nn.Module):
    """Each column is cut into bins, which have an embedding."""

    def __init__(self, n_outputs):
        super().__init__()
        self.table = nn.Embedding(8 * N_FEATURES, 4)
        self.head = nn.Linear(4 * N_FEATURES, n_outputs)
        self.register_buffer("edges", torch.linspace(-1.5, 1.5, 7))
        self.register_buffer("offsets", 8 * torch.arange(N_FEATURES))

    def forward(self, x):
        return self.head(self.table(torch.bucketize(x, self.edges) + self.offsets).flatten(1))


class MovingAverage(nn.Module):
    """A moving average of the weights predicts. It is trainable, so that it is shared."""

    def __init__(self, n_outputs):
        super().__init__()
        self.student = build_mlp(n_outputs)
        self.teacher = copy.deepcopy(self.student)

    def forward(self, x):
        return self.student(x) if self.training else self.teacher(x)

    def follow(self):
        for slow, fast in zip(self.teacher.parameters(), self.student.parameters(), strict=True):
            slow.data = 0.8 * slow.data + 0.2 * fast.data


def build_mlp(n_outputs, *middle, wrap=lambda layer: layer):
    first = wrap(nn.Linear(N_FEATURES, 16))
    return nn.Sequential(first, *middle, nn.ReLU(), nn.Linear(16, n_outputs))


def build_cnn(n_outputs, normalization):
    return nn.Sequential(
        nn.Unflatten(1, (1, 2, 4)),
        nn.Conv2d(1, 4, 3, padding=1),
        normalization,
        nn.ReLU(),
        nn.Flatten(),
        nn.Linear(32, n_outputs),
    )


def build_wide(n_outputs):
    """Over 100,000 values, so that the default words are short."""
    layers = [nn.Linear(N_FEATURES, 320), nn.ReLU(), nn.Linear(320, 320), nn.ReLU()]
    return nn.Sequential(nn.BatchNorm1d(N_FEATURES), *layers, nn.Linear(320, n_outputs))


def build_tied(n_outputs):
    model = build_mlp(n_outputs, nn.Tanh(), nn.Linear(16, 16), nn.Tanh(), nn.Linear(16, 16))
    model[4].weight = model[2].weight
    return model


def build_frozen(n_outputs):
    model = build_mlp(n_outputs, nn.Tanh(), nn.Linear(16, 16))
    model[0].requires_grad_(False)
    return model


def build_quantized(n_outputs):
    model = build_mlp(n_outputs)
    model.qconfig = quantization.get_default_qat_qconfig("x86")
    return quantization.prepare_qat(model)


def build_fused_quantized(n_outputs):
    """Return a model with a quantized input and a batch normalization that is fused into a layer,
    whose quantizers are of the older, unfused kind.
    """
    model = nn.Sequential(
        quantization.QuantStub(),
        nn.Linear(N_FEATURES, 16),
        nn.BatchNorm1d(16),
        nn.ReLU(),
        nn.Linear(16, n_outputs),
    )
    model.qconfig = quantization.get_default_qat_qconfig("x86", version=0)
    return quantization.prepare_qat(quantization.fuse_modules_qat(model, ["1", "2"]))


def build_frozen_teacher(n_outputs):
    model = MovingAverage(n_outputs)
    model.teacher.requires_grad_(False)
    return model


@dataclass(frozen=True)
class EstimatorSubject:
    estimator: object
    normalizes_inputs: bool = False

    @property
    def has_labels(self):
        return is_classifier(self.estimator)

    def build(self, data, site):
        return clone(self.estimator)

    def options(self, data):
        return {"n_features": N_FEATURES, "classes": [0, 1] if self.has_labels else None}

    def train(self, model, x, y, seed):
        rows = np.random.default_rng(seed).permutation(len(y))
        model.partial_fit(x[rows], y[rows], **({"classes": [0, 1]} if self.has_labels else {}))

    def predict(self, model, x):
        return model.predict(x)

    def get_state(self, model):
        return {name: array.copy() for name, array in self._list_arrays(model).items()}

    def set_state(self, model, state):
        for name, array in self._list_arrays(model).items():
            array[...] = state[name]

    def _list_arrays(self, model):
        [model] = getattr(model, "estimators_", [model])
        arrays = {}
        for name, value in vars(model).items():
            for index, item in enumerate(value if isinstance(value, list) else [value]):
                is_fitted = name.endswith("_") and isinstance(item, np.ndarray)
                if is_fitted and item.dtype.kind == "f":
                    arrays[f"{name}{index}"] = item
        return arrays


LOGISTIC = SGDClassifier("log_loss", learning_rate="constant", eta0=0.01, random_state=0)
NETWORK = {"hidden_layer_sizes": [16], "batch_size": 32, "learning_rate_init": 0.01}

SUBJECTS = {
    "linear": TorchSubject(lambda n: nn.Sequential(nn.Linear(N_FEATURES, n)), rate=0.05),
    "mlp": TorchSubject(build_mlp, has_labels=True, rate=0.1),
    "input-batch-norm": TorchSubject(
        lambda n: nn.Sequential(nn.BatchNorm1d(N_FEATURES), nn.Linear(N_FEATURES, n)),
        rate=0.02,
        normalizes_inputs=True,
    ),
    "wide-batch-norm": TorchSubject(build_wide, has_labels=True, rate=0.05, normalizes_inputs=True),
    "cnn-batch-norm": TorchSubject(lambda n: build_cnn(n, nn.BatchNorm2d(4)), has_labels=True),
    "cnn-group-norm": TorchSubject(lambda n: build_cnn(n, nn.GroupNorm(2, 4))),
    "cnn-instance-norm": TorchSubject(
        lambda n: build_cnn(n, nn.InstanceNorm2d(4, affine=True, track_running_stats=True)),
        has_labels=True,
    ),
    "layer-norm": TorchSubject(lambda n: build_mlp(n, nn.LayerNorm(16))),
    "rms-norm": TorchSubject(lambda n: build_mlp(n, nn.RMSNorm(16)), has_labels=True),
    "weight-norm": TorchSubject(lambda n: build_mlp(n, wrap=weight_norm), has_labels=True),
    "spectral-norm": TorchSubject(lambda n: build_mlp(n, wrap=spectral_norm), has_labels=True),
    "lstm": TorchSubject(lambda n: Recurrent(nn.LSTM, n), has_labels=True),
    "gru": TorchSubject(lambda n: Recurrent(nn.GRU, n)),
    "attention": TorchSubject(Attention, has_labels=True),
    "embeddings": TorchSubject(Embeddings),
    "tied": TorchSubject(build_tied, has_labels=True),
    "frozen": TorchSubject(build_frozen, needs_common_seed=True),
    "moving-average": TorchSubject(MovingAverage),
    "frozen-moving-average": TorchSubject(
        build_frozen_teacher, has_labels=True, needs_common_seed=True
    ),
    "checkpointed": TorchSubject(lambda n: build_mlp(n, wrap=checkpoint_wrapper), has_labels=True),
    "quantized": QuantizedSubject(build_quantized, has_labels=True),
    "fused-quantized": QuantizedSubject(build_fused_quantized, has_labels=True),
    "private-head": TorchSubject(build_mlp, local=("2.",)),
    "private-batch-norm": TorchSubject(
        lambda n: build_mlp(n, nn.BatchNorm1d(16)), has_labels=True, local=("1.",)
    ),
    "sgd-classifier": EstimatorSubject(LOGISTIC),
    "sgd-regressor": EstimatorSubject(SGDRegressor(random_state=0)),
    "perceptron": EstimatorSubject(Perceptron(random_state=0)),
    "one-vs-rest": EstimatorSubject(OneVsRestClassifier(LOGISTIC)),
    "gaussian-nb": EstimatorSubject(GaussianNB(), normalizes_inputs=True),
    "bernoulli-nb": EstimatorSubject(BernoulliNB()),
    "mlp-classifier": EstimatorSubject(MLPClassifier(**NETWORK, random_state=0)),
    "mlp-regressor": EstimatorSubject(MLPRegressor(**NETWORK, random_state=0)),
}
