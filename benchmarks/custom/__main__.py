"""Run the benchmarks given in `python -m benchmarks.custom [NAME …]`, or all of them."""

import sys

from ..table import print_table
from . import accuracy, baselines, comparison, gossip, rounds, skewed_sites, slow_links

BENCHMARKS = {
    "round": comparison.measure_pairs,
    "baselines": baselines.measure,
    "traffic": rounds.measure_traffic,
    "large": rounds.measure_large_model,
    "cnn": accuracy.measure_optimizers,
    "skew": skewed_sites.measure,
    "robust": accuracy.measure_attacks,
    "worlds": gossip.measure_worlds,
    "trials": gossip.measure_trials,
    "sleeper": gossip.measure_masked_rounds,
    "optimizers": gossip.measure_cnns,
    "fine-tuning": gossip.measure_fine_tuning,
    "slow-links": slow_links.measure,
}

if unknown := set(sys.argv[1:]) - BENCHMARKS.keys():
    sys.exit(f"unknown benchmark {min(unknown)}; choose from: {', '.join(BENCHMARKS)}")
print_table([row for name in sys.argv[1:] or BENCHMARKS for row in BENCHMARKS[name]()])
