"""Gossip averaging: the choice of partners, the pairwise exchanges and the averaged state.

Two peers that exchange both move to their weighted mean. The mean over the network stays the same,
so repeated exchanges bring every peer to it. One exchange of a task's part passes these modules:

1. `rounds/gossip.py` finds that the part's period has passed.
2. `partner_selection.py` chooses a neighbour at random, or `allreduce_scheduler.py` by a schedule.
3. `exchanges.py` has `protocol/exchange.py` send PROPOSE. The partner accepts, and both send a
   snapshot of the part, which passes the egress gate and is encoded by `protocol/tensors.py`.
4. The initiator computes its update from the transmitted bytes, stores it, and sends COMMIT.
5. The partner stores the opposite update, and sends DONE. That write is the commit point: an
   initiator that hears nothing asks again later, so both peers apply the update or neither does.
6. On each side, `exchanges.py` passes the update to the part in `state/`. Statistics simply add
   it. Trained weights also update their control variate, and then take further gradient steps.

`state/served_weights.py` says which trained model answers meanwhile, as after a departure.

Three extensions keep the peers' averages comparable. `training_run_sync.py` agrees on the feature
scaling, `device_count_sync.py` counts the devices in an average, and `statistics_forwarding.py`
stores the statistics of devices that may go offline. Nothing here performs I/O.
"""
