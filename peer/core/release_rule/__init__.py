"""The ledger, which records the rows that entered each secure aggregate in order to prevent differencing attacks (SPEC 10)."""
