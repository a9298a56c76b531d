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

INSTANCE_NORM = (
    "The error is 0.58, against 0.39 under FedAvg. The layer normalizes each row while it trains, "
    "and uses running statistics afterwards, which on raw columns is another function."
)
OSCILLATION = (
    "The error is 0.11, against 0.07 under FedAvg. Adam keeps its momentum across rounds of five "
    "steps, and oscillates together with the outer momentum. On scaled inputs, and with three "
    "other seeds of the dropout, the error is 0.09 to 0.105, which is just within the tolerance."
)
OPEN_FAULTS = {
    ("cnn-instance-norm", "raw-inputs", 30, "masked"): INSTANCE_NORM,
    ("keras-batch-norm", "raw-inputs", 30, "masked"): OSCILLATION,
}
"""The cases in which the defaults lose. They are reported as expected failures until mended."""


@pytest.fixture(scope="module")
def networks():
    with closing(Networks()) as running:
        yield running


@pytest.mark.parametrize(("name", "units", "n_rounds", "protocol"), list_cases(SUBJECTS))
def test_model_is_no_worse_than_under_fedavg(
    request, networks, capsys, name, units, n_rounds, protocol
):
    subject = SUBJECTS[name]
    data = Data(units, subject.has_labels)
    if fault := OPEN_FAULTS.get((name, units, n_rounds, protocol)):
        request.applymarker(
            pytest.mark.xfail(reason=fault, raises=pytest.fail.Exception, strict=True)
        )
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


@pytest.mark.full_run
def test_plain_outer_optimizer_ends_the_oscillation(networks):
    subject = replace(SUBJECTS["keras-batch-norm"], outer_optimizer="fedavg")
    check_against_fedavg(networks, subject, "raw-inputs", 30, "masked")


@pytest.mark.parametrize("n_rounds", [4, 6, 10])
def test_target_with_a_large_mean_is_not_overshot(networks, n_rounds):
    check_against_fedavg(networks, SUBJECTS["linear"], "raw-targets", n_rounds, "masked")
