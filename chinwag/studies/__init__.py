"""The Python interface to federated analytics."""
