"""Scenarios whose source is arrays."""

import numpy as np
import pytest

from chinwag import Scenario
from scenarios.scenario import ScenarioError, expand_cells, partition_dataset

pytestmark = pytest.mark.slow_file

N_TRAIN = 60
rng = np.random.default_rng(0)
PICTURES = rng.integers(0, 256, (80, 3, 4, 4), np.uint8)
PICTURES[:, 0, 0, 0] = np.arange(80)  # The first value identifies each picture.
LABELS = np.arange(80) % 4
KERAS = {
    "x_train": PICTURES[:N_TRAIN],
    "y_train": LABELS[:N_TRAIN, None].astype(np.uint8),
    "x_test": PICTURES[N_TRAIN:],
    "y_test": LABELS[N_TRAIN:, None].astype(np.uint8),
}


class Pairs:
    """A map-style dataset, as PyTorch defines it."""

    def __init__(self, X, y):
        self.items = list(zip(X, y.tolist(), strict=True))

    def __len__(self):
        return len(self.items)

    def __getitem__(self, index):
        return self.items[index]


class Recorder:
    """Runs one round, and records the examples that the user's functions receive."""

    def __init__(self, folder, data, model=(), **tables):
        self.trained = {}
        self.scored = []
        functions = {"build": self.build, "train": self.train, "score": self.score}
        self.run = Scenario(
            seeds=[1],
            folder=folder,
            baselines=[],
            data=data,
            model=functions | dict(model),
            algorithm={"merge": lambda own, received: own.weights, "rounds": 1},
            **{"peers": {"count": 3}} | tables,
        ).run(folder / "run")

    def build(self, n_features, n_classes):
        self.sizes = (n_features, n_classes)
        return {"count": np.zeros(1)}

    def train(self, model, X, y, peer):
        self.trained[peer] = (X.copy(), y.copy())
        X[...] = 0  # This must not reach the shared arrays.
        model["count"] += len(y) + peer

    def score(self, model, X, y):
        self.scored.append((X, y))
        return float(model["count"][0])

    def list_trained(self, peer=None):
        shares = self.trained.values() if peer is None else [self.trained[peer]]
        return sorted(int(number) for X, _ in shares for number in X[:, 0, 0, 0])


def save(folder, name="pictures.npz", **arrays):
    np.savez(folder / name, **arrays)
    return name


TRAIN = (PICTURES[:N_TRAIN], LABELS[:N_TRAIN])
TEST = (PICTURES[N_TRAIN:], LABELS[N_TRAIN:])
FORMS = {
    "file": lambda folder: {"source": save(folder, **KERAS)},
    "mapping": lambda folder: {"source": KERAS},
    "keras": lambda folder: {"source": (TRAIN, TEST)},
    "pairs": lambda folder: {"source": list(TRAIN), "test": TEST},
    "datasets": lambda folder: {"source": (Pairs(*TRAIN), Pairs(*TEST))},
}


@pytest.mark.parametrize("form", FORMS)
def test_functions_receive_the_examples_as_given(form, tmp_path):
    seen = Recorder(tmp_path, FORMS[form](tmp_path))
    assert seen.sizes == (48, 4)
    assert seen.list_trained() == list(range(N_TRAIN))
    for X, y in seen.trained.values():
        assert (X.dtype, y.dtype) == (np.uint8, np.int64)
        np.testing.assert_array_equal(X, PICTURES[X[:, 0, 0, 0]])
        np.testing.assert_array_equal(y, LABELS[X[:, 0, 0, 0]])
    np.testing.assert_array_equal(seen.scored[-1][0], TEST[0])
    assert PICTURES[1:].any(axis=(1, 2, 3)).all()


@pytest.mark.parametrize("partition", ["dirichlet", "shards", "quantity", "features", "permuted"])
def test_partition_deals_out_every_example_that_is_not_held_out(partition, tmp_path):
    seen = Recorder(
        tmp_path, {"source": save(tmp_path, X=PICTURES, y=LABELS), "partition": partition}
    )
    held_out = seen.scored[-1][0][:, 0, 0, 0].tolist()
    assert len(held_out) == 20
    assert sorted(seen.list_trained() + held_out) == list(range(80))


def test_shifted_groups_get_their_own_offsets(tmp_path):
    X = rng.normal(size=(900, 2, 2)).astype(np.float32)
    seen = Recorder(tmp_path, {"source": (X, np.arange(900) % 2), "partition": "shifted"})
    means = [seen.trained[peer][0].mean(axis=0) for peer in range(3)]
    assert seen.trained[0][0].dtype == np.float32
    assert np.abs(means[0] - means[1]).max() > 0.5


@pytest.mark.parametrize("names_test_sites", [False, True])
def test_array_names_the_peer_of_each_example(names_test_sites, tmp_path):
    writers = np.array(["ann", "bo"])[np.arange(80) % 2]
    arrays = KERAS | {"writer_train": writers[:N_TRAIN]}
    if names_test_sites:
        arrays["writer_test"] = writers[N_TRAIN:]
    data = {"source": save(tmp_path, **arrays), "partition": "sites", "site": "writer"}
    seen = Recorder(tmp_path, data, peers={})
    assert seen.list_trained(1) == list(range(1, N_TRAIN, 2))
    assert len(seen.scored[-1][1]) == (10 if names_test_sites else 20)


def test_each_file_is_one_peer(tmp_path):
    save(tmp_path, "peer-1.npz", X=PICTURES[:40], y=LABELS[:40])
    save(tmp_path, "peer-2.npz", X=PICTURES[40:], y=LABELS[40:])
    seen = Recorder(tmp_path, {"source": "peer-*.npz", "partition": "files"}, peers={})
    assert max(seen.list_trained(0)) < 40 <= min(seen.list_trained(1))


@pytest.mark.parametrize("target_shape", [(), (5,)])
def test_tokens_keep_their_type_and_a_large_vocabulary(target_shape, tmp_path):
    tokens = rng.integers(0, 5000, (40, 6), np.int32)
    targets = tokens[:, 1:] if target_shape else tokens[:, 1]
    seen = Recorder(tmp_path, {"source": (tokens, targets)})
    X, y = seen.trained[0]
    assert X.dtype == np.int32
    assert seen.sizes == (6, targets.max() + 1)
    assert sum(len(y) for _, y in seen.trained.values()) == 30
    np.testing.assert_array_equal(y, X[:, 1:] if target_shape else X[:, 1])


def test_features_are_standardized_on_request(tmp_path):
    seen = Recorder(tmp_path, {"source": KERAS}, {"features": "standardized"})
    X = np.concatenate([X for X, _ in seen.trained.values()])
    np.testing.assert_allclose(X.mean(axis=0), 0, atol=1e-9)
    np.testing.assert_allclose(X.std(axis=0), 1)


def test_examples_are_zero_until_they_are_corrected(tmp_path):
    fault = {"kind": "correct", "at_s": 30, "peers": [0], "value": 0.5}
    X, _ = Recorder(tmp_path, {"source": KERAS}, fault=[fault]).trained[0]
    assert not X[:10].any()
    assert X[10:].any(axis=(1, 2, 3)).all()


def test_unused_test_fraction_is_reported(tmp_path):
    with pytest.warns(UserWarning, match="has a test set"):
        Recorder(tmp_path, {"source": KERAS, "test": 0.5})


def test_test_class_without_training_examples_is_reported(tmp_path):
    source = save(tmp_path, **KERAS | {"y_test": KERAS["y_test"] + 1})
    with pytest.warns(UserWarning, match="have a class that no training example has"):
        Recorder(tmp_path, {"source": source})


@pytest.mark.parametrize("partition", ["iid", "dirichlet"])
def test_negative_labels_are_kept_for_the_users_score(partition, tmp_path):
    labels = np.array([-1, 1, 3, 4])[LABELS]
    seen = Recorder(tmp_path, {"source": (PICTURES, labels), "partition": partition})
    assert seen.sizes == (48, 4)
    for X, y in (*seen.trained.values(), *seen.scored):
        np.testing.assert_array_equal(y, labels[X[:, 0, 0, 0]])


def test_negative_labels_are_renumbered_with_a_warning_for_the_default_score():
    model = {"build": lambda: None, "train": lambda model, X, y: None}
    [cell] = expand_cells(Scenario(data={"source": (PICTURES, LABELS - 1)}, model=model)._scenario)
    with pytest.warns(UserWarning, match="labels -1 to 2 are renumbered 0 to 3"):
        partition_dataset(cell, 1)


def test_test_examples_of_unknown_sites_are_reported(tmp_path):
    sites = {"user_train": np.arange(N_TRAIN) % 3, "user_test": np.arange(20) % 4}
    data = {"source": KERAS | sites, "partition": "sites", "site": "user"}
    with pytest.warns(UserWarning, match="5 of 20 test examples belong to a site without"):
        Recorder(tmp_path, data)


def test_built_in_model_gets_a_table():
    [cell] = expand_cells(Scenario(data={"source": KERAS})._scenario)
    dataset = partition_dataset(cell, 1).dataset
    np.testing.assert_array_equal(dataset.test.X, TEST[0].reshape(20, -1))
    assert len(dataset.task.target.classes) == 4


def test_text_of_a_scenario_changes_with_its_arrays():
    assert Scenario(data={"source": TRAIN}).text != Scenario(data={"source": TEST}).text


class Explosive:
    def __reduce__(self):
        return pytest.fail, ("a pickle was loaded",)


@pytest.mark.parametrize(
    ("arrays", "data", "problem"),
    [
        ({"X": np.array([Explosive()]), "y": [0]}, {}, "never loaded"),
        ({"images": PICTURES, "labels": LABELS}, {}, "It has images, labels"),
        ({"X": PICTURES, "y": LABELS[:5]}, {}, "one entry per example"),
        ({"X": PICTURES, "y": LABELS / 3}, {}, "fractions"),
        (KERAS | {"x_test": PICTURES[N_TRAIN:, :2]}, {}, "differ in their shapes"),
        ({"X": PICTURES[:0], "y": LABELS[:0]}, {}, "are empty"),
        (KERAS | {"y_test": KERAS["y_test"] + 4}, {}, "no class in common"),
        (KERAS, {"source": "examples.npy"}, "only one array"),
        (KERAS, {"where": "x > 1"}, "named columns"),
        (KERAS, {"partition": "shifted"}, "floating-point"),
        (KERAS, {"partition": "sites", "site": "user"}, "no array 'user'"),
        (KERAS, {"encoder": "facebook/dinov2-small"}, "holds no pictures"),
    ],
)
def test_unusable_source_is_refused(arrays, data, problem, tmp_path):
    with pytest.raises(ScenarioError, match=problem):
        Recorder(tmp_path, {"source": save(tmp_path, **arrays)} | data)
