"""The examples of a scenario, their division among the peers and their changes during a run."""
