"""The parts of a task that gossip averages. They implement `peer/core/model_state/base.py`.

`gossip_average.py` is the base of the statistics, and `weights.py` holds a trained model.
"""
