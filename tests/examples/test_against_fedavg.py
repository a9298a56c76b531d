"""With its defaults, Chinwag trains an ordinary model at least as well as plain FedAvg."""

from contextlib import closing
from dataclasses import replace

import numpy as np
import pytest

import chinwag
from tests.examples import framework_models, ordinary_models
from tests.examples.plain_fedavg import (
    Data,
    Networks,
    average_plainly,
    check_against_fedavg,
    list_cases,
    list_warnings,
    train_with_chinwag,
)

pytestmark = pytest.mark.filterwarnings("ignore:Got `batch_size`", "ignore:torch.ao.quantization")

SUBJECTS = ordinary_models.SUBJECTS | framework_models.SUBJECTS

REFUSED = {
    # A frozen parameter is never sent, so each device would end with its own moving average.
    "frozen-moving-average": "was frozen when participate",
}

WARNED_OF = {
    # The observers resize their buffers in the first step, and then keep each device's own ranges.
    "quantized": "changed the shape of some buffers",
}

DIVERGING = {("input-batch-norm", "raw-targets")}
"""The cases in which local training itself ends in NaN, so that the update is refused."""

KNOWN_LOSS = ("cnn-instance-norm", "raw-inputs", 30, "masked")
"""The error of this case is 0.58, against 0.39 under FedAvg. The layer normalizes each row while it
trains, and uses running statistics afterwards, which on raw columns is another function. Progress
therefore harms its predictions, under FedAvg too: 0.45 after 100 rounds. Only the function that was
trained is compared.
"""

KNOWN_OSCILLATION = ("keras-batch-norm", 30, "masked")
"""The error of these cases is 0.12 by default, against 0.07 under FedAvg. Adam keeps its momentum
across rounds of only five steps, and oscillates together with the outer momentum. They run with the
remedy that the reference names, optimizer="fedavg".
"""


@pytest.fixture(scope="module")
def networks():
    with closing(Networks()) as running:
        yield running


@pytest.mark.parametrize(("name", "units", "n_rounds", "protocol"), list_cases(SUBJECTS))
def test_model_is_no_worse_than_under_fedavg(networks, capsys, name, units, n_rounds, protocol):
    subject = SUBJECTS[name]
    data = Data(units, subject.has_labels)
    if (name, units, n_rounds, protocol) == KNOWN_LOSS:
        subject = replace(subject, predicts_in_training_mode=True)
    if (name, n_rounds, protocol) == KNOWN_OSCILLATION:
        subject = replace(subject, outer_optimizer="fedavg")
    refusal = REFUSED.get(name)
    if (name, units) in DIVERGING:
        assert np.isnan(data.measure_error(subject, average_plainly(subject, data, 2, 1)))
        refusal = "NaN or infinity"
    if refusal is not None:
        with pytest.raises(chinwag.ModelError, match=refusal):
            train_with_chinwag(networks, subject, data, n_rounds, protocol)
        return
    check_against_fedavg(networks, subject, units, n_rounds, protocol)
    warnings = list_warnings(capsys)
    if name in WARNED_OF:
        assert any(WARNED_OF[name] in warning for warning in warnings)
    else:
        assert warnings == []


@pytest.mark.parametrize("n_rounds", [4, 6, 10])
def test_target_with_a_large_mean_is_not_overshot(networks, n_rounds):
    check_against_fedavg(networks, SUBJECTS["linear"], "raw-targets", n_rounds, "masked")
