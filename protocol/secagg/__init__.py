"""Secure aggregation by pairwise additive masking (SPEC 5.9 and 5.10).

The modules perform no I/O and are best read in this order:

    masking.py     fixed-point encoding, mask derivation and unmasking
    cohort.py      cohort identifiers and the release rules that guard against differencing attacks
    input_*.py     collection of the other members' masked inputs
    session.py     the state machine that forms a cohort, agrees on keys and runs aggregation rounds
    groups.py      partitioning of large networks into groups that aggregate separately
"""
