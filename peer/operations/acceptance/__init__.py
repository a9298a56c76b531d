"""The one way in which this device joins a task or study.

`planning.plan_acceptance` works out the file, the mapping and the terms, and gives no consent.
`joining.apply_acceptance` reads the rows and gives it. Commands, the page, standing consent and
the Python API differ only in their arguments.
"""
