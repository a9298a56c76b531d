"""Simulated fleets that run secure tasks unattended for months, for scenarios with an `[upkeep]`
table.
"""
