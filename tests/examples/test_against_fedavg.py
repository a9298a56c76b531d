"""With its defaults, Chinwag trains an ordinary model at least as well as plain FedAvg, and all
devices and their exports end with the same model.
"""

from contextlib import closing
from itertools import islice

import pytest

import chinwag
from tests.examples import framework_models, guide_models, ordinary_models
from tests.examples.plain_fedavg import (
    MIN_ROUNDS,
    Data,
    Networks,
    average_plainly,
    check_against_fedavg,
    compute_limit,
    list_cases,
    list_warnings,
    train_with_chinwag,
)

pytestmark = pytest.mark.filterwarnings("ignore:Got `batch_size`", "ignore:torch.ao.quantization")

SUBJECTS = ordinary_models.SUBJECTS | framework_models.SUBJECTS | guide_models.SUBJECTS

REFUSED = {
    # A frozen parameter is never sent, so each device would end with its own moving average.
    "frozen-moving-average": "was frozen when participate",
}


@pytest.fixture(scope="module")
def networks():
    with closing(Networks()) as running:
        yield running


@pytest.mark.parametrize(("name", "units", "length", "protocol"), list_cases(SUBJECTS))
def test_model_is_one_model_and_no_worse_than_under_fedavg(
    networks, capsys, tmp_path, name, units, length, protocol
):
    subject = SUBJECTS[name]
    data = Data(units, subject.has_labels)
    if name in REFUSED:
        with pytest.raises(chinwag.ModelError, match=REFUSED[name]):
            train_with_chinwag(*networks.take(protocol), subject, data, MIN_ROUNDS[length])
        return
    check_against_fedavg(networks, subject, data, MIN_ROUNDS[length], protocol, tmp_path)
    assert list_warnings(capsys) == []


@pytest.mark.parametrize("n_rounds", [4, 6, 10])
def test_target_with_a_large_mean_is_not_overshot(networks, n_rounds):
    data = Data("raw-targets", has_labels=False)
    check_against_fedavg(networks, SUBJECTS["linear"], data, n_rounds, "masked")


@pytest.mark.full_run
def test_instance_normalization_of_raw_columns_is_no_worse_than_under_fedavg(networks):
    """The layer computes another function after training, which outer momentum made worse."""
    subject = SUBJECTS["cnn-instance-norm"]
    data = Data("raw-inputs", has_labels=True)
    *_, references = islice(average_plainly(subject, data, 3), 30)
    models = train_with_chinwag(*networks.take("masked"), subject, data, 30)
    limit = compute_limit(data.measure_error(subject, references))
    assert data.measure_error(subject, models) <= limit
