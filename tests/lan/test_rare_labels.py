"""Python's `fit` on real daemons, with a label that is too rare to be shown to others."""

import json
import sys

from scenarios.testbed.devices import provision_network

from .test_task_lifecycle import wait_for_task, write_site

FIT_WITH_REMARK = """
import json, sys, warnings, numpy as np, pandas as pd
from chinwag import GossipClassifier, Network, accept
frame = pd.read_csv(sys.argv[2])
frame.loc[3, "outcome"] = "ask-the-ward"
X, y = frame.drop(columns="outcome"), frame.outcome
model = GossipClassifier(network=Network.task("risk", sys.argv[1]), verbose=False)
with warnings.catch_warnings(record=True) as caught:
    warnings.simplefilter("always")
    weights = np.arange(1.0, len(y) + 1)
    accept("risk", X, y, sample_weight=weights, home=sys.argv[1])
    for _ in range(2):
        model.fit(X, y, sample_weight=weights)
print(json.dumps([list(model.classes_), [str(each.message) for each in caught]]))
"""


def test_fit_keeps_a_rare_label_on_the_device(group, tmp_path):
    _, (author, other) = group(2)
    provision_network([author, other])
    for device in (author, other):
        device.start()
        device.wait_until_up()
    options = ("--target", "outcome", "--privacy", "open", "--yes")
    author.chinwag("task", "new", "risk", "--data", write_site(tmp_path, 1), *options)
    wait_for_task(other, name="risk")
    script = [sys.executable, "-c", FIT_WITH_REMARK, str(other.home), write_site(tmp_path, 3)]
    fitted = other.host.run(script, timeout=300)
    assert fitted.returncode == 0, fitted.stderr
    classes, warnings = json.loads(fitted.stdout)
    assert sorted(classes) == ["died", "ill", "well"]
    assert "ask-the-ward" not in author.chinwag("task", "show", "risk", "--json").out
    [command] = {text.partition("runs: chinwag ")[2] for text in warnings if "skipped" in text}
    author.chinwag(*command.split(), "--yes")
    assert "ask-the-ward" in author.chinwag("task", "show", "risk", "--json").out
