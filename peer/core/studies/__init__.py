"""The study subprotocol (SPEC 13): consent, the queue of questions and their secure sums.

A question passes these modules:

1. On the analyst's device, `peer/analytics/queries/query_builder.py` turns the request into a typed
   question. No code travels with it.
2. `commands.py` signs the question and appends it to the study's log, which `coordinator.py` copies
   to every site.
3. At each site, `member.py` decides whether the owner's consent covers it, and reports that to
   `analyst.py`, which names the sites of an attempt.
4. An exact study reads the rows that it froze under the release rule.
5. In the trainer, `peer/analytics/queries/query_execution.py` runs the statistic as a sequence of
   sums, and hides small cells before they are summed.
6. `query_session.py` passes each vector through the egress gate into a secure sum.
7. Every site computes the same answer from the totals, and stores it in its own log.
"""
