"""The release rule, which decides whether a secure aggregate may be computed after the earlier ones
(SPEC 10).

The planner proposes an aggregate, and the check decides whether this device may contribute to it.
Safety does not depend on the planner. `docs/development/auditing.md` gives the argument. No module
performs I/O.

    policies.py          the update policies
    statements.py        the signed statements that devices exchange
    plans.py             the inputs and results of planning
    comparison.py        the result of comparing a device's rows with its earlier releases
    waivers.py           which waivers are in effect
    origins.py           which snapshot of an absent device stands in a version
    check.py             the check that precedes every masked input
    planner.py           the search for an aggregate that the check will accept
    absence_planner.py   the planning of carried totals and of waits for absent devices
    log_progress.py      the evidence that a dataset is a log, whose owner need not be asked
"""
