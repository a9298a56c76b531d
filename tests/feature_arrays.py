"""Reading of the features that a task would predict from."""

from peer.tabular.loader import read_to_predict


def read_features(task, source, mapping, words=()):
    return read_to_predict(task, source, mapping, words)[0]
