"""The test rows that a comparison of two models needs."""

from typing import Final

MIN_TEST_UNITS: Final = 8
"""Minimum number of independent test rows or groups for an interval or a verdict."""

MIN_TEST_CLASS_ROWS: Final = 5
"""Minimum test rows of each class for a verdict on AUC. The bootstrap understates the error of
fewer.
"""
