"""The encoding of one entered row, for the tests of the reader's conventions."""

from peer.tabular.loader import encode_for_prediction, open_manual_row


def read_manual_row(task, values, words=(), mapping=None):
    """Return the features of an entered row, and the notes on it."""
    table = open_manual_row(task, values, mapping or {})
    X, table = encode_for_prediction(task, table, mapping or {}, words)
    return X, list(table.notes)
