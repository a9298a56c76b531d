"""Rounding to fifteen digits agrees with the text that a spreadsheet writes."""

import numpy as np

from peer.learning.significant_digits import round_to_saved_digits


def test_rounding_equals_formatting():
    generator = np.random.default_rng(0)
    powers = 10.0 ** np.arange(-30, 31)
    values = np.concatenate(
        [
            generator.normal(size=50_000) * generator.choice(powers, 50_000),
            generator.normal(50.0, 5.0, 1000).round(1) * 1.8 + 32.0,
            *(np.nextafter(powers, limit) for limit in (0.0, np.inf)),
            powers,
            [0.0, np.nan, np.inf, -np.inf, 5e-324, 100000000000000.5, 100000000000001.5],
        ]
    )
    expected = [float(f"{value:.15g}") for value in values]
    np.testing.assert_array_equal(round_to_saved_digits(values), expected)
