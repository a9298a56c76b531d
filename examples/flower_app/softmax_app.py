"""An ordinary Flower app, which does not import Chinwag: softmax regression on synthetic sensor
readings.

Run one of these commands in this folder:

    chinwag rehearse --peers 3 --flower .
    chinwag run sensors --flower . --node-config 'partition-id=0'
"""

import numpy as np
from flwr.app import ArrayRecord, ConfigRecord, Message, MetricRecord, RecordDict
from flwr.clientapp import ClientApp
from flwr.serverapp import ServerApp
from flwr.serverapp.strategy import FedAvg

CLASSES, FEATURES = 4, 12

client, server = ClientApp(), ServerApp()


def load_readings(context, *, is_test):
    """Generate a node's readings. One class is missing from its training data."""
    partition = context.node_config["partition-id"]
    random = np.random.default_rng([partition, is_test, 1])
    centres = np.random.default_rng(0).normal(size=(CLASSES, FEATURES))
    labels = random.choice(
        [k for k in range(CLASSES) if is_test or k != partition % CLASSES], 100 if is_test else 300
    )
    return centres[labels] + 0.7 * random.normal(size=(len(labels), FEATURES)), labels


def predict_proba(weights, readings):
    scores = readings @ weights
    odds = np.exp(scores - scores.max(axis=1, keepdims=True))
    return odds / odds.sum(axis=1, keepdims=True)


@client.train()
def train(message, context):
    [weights] = message.content["arrays"].to_numpy_ndarrays()
    readings, labels = load_readings(context, is_test=False)
    for _ in range(context.run_config["local-steps"]):
        probabilities = predict_proba(weights, readings)
        weights -= (
            message.content["config"]["lr"]
            * readings.T
            @ (probabilities - np.eye(CLASSES)[labels])
            / len(labels)
        )
    metrics = {
        "num-examples": len(labels),
        "loss": float(-np.log(probabilities[range(len(labels)), labels]).mean()),
    }
    return Message(
        RecordDict({"arrays": ArrayRecord([weights]), "metrics": MetricRecord(metrics)}),
        reply_to=message,
    )


@client.evaluate()
def evaluate(message, context):
    [weights] = message.content["arrays"].to_numpy_ndarrays()
    readings, labels = load_readings(context, is_test=True)
    metrics = {
        "num-examples": len(labels),
        "accuracy": float((predict_proba(weights, readings).argmax(axis=1) == labels).mean()),
    }
    return Message(RecordDict({"metrics": MetricRecord(metrics)}), reply_to=message)


@server.main()
def coordinate(grid, context):
    initial = ArrayRecord([np.zeros((FEATURES, CLASSES))])
    FedAvg().start(
        grid,
        initial,
        num_rounds=context.run_config["num-server-rounds"],
        train_config=ConfigRecord({"lr": 0.2}),
    )
