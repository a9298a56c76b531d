"""Mutants of carried totals and of the wait for absent devices (SPEC 20), and of the other rules
for unattended devices.
"""

from .mutant import Mutant

PLANNING = "protocol/release_rule/absence_planner.py"
TRACKER = "peer/core/secagg/absence/absence_tracker.py"
TOTALS = "peer/learning/secagg/carried_statistics.py"

ABSENT_DEVICE_MUTANTS = (
    Mutant(
        "counts-part-of-a-family",
        "protocol/capabilities.py",
        "drop_incomplete_families(unpack_capabilities(hello.capabilities))",
        "unpack_capabilities(hello.capabilities)",
        ("20.1.1",),
    ),
    Mutant(
        "forgets-sleepers", PLANNING, "if self._has_departures(staying):", "if True:", ("20.1.2",)
    ),
    Mutant(
        "adds-its-snapshot-twice",
        TOTALS,
        "Step(limbs + offset[first_size:],",
        "Step(limbs,",
        ("20.1.3",),
    ),
    Mutant(
        "leaves-its-statistics-in-the-total",
        TOTALS,
        "yield Step(offset[first_size:],",
        "yield Step(0 * offset[first_size:],",
        ("20.1.4",),
    ),
    Mutant(
        "sends-single-words-to-older-members",
        TOTALS,
        "first_total[0] == plan.devices",
        "first_total[0] > 1",
        ("20.1.6",),
    ),
    Mutant(
        "keeps-another-snapshot-than-it-sent",
        TOTALS,
        "convert_to_limbs(words,",
        "convert_to_limbs(words + 1,",
        ("20.1.6",),
    ),
    Mutant(
        "enters-a-version-that-carried-it",
        "peer/core/release_rule/carried_versions.py",
        "unrecorded.add(version.id)",
        "pass",
        ("20.2.2",),
    ),
    Mutant(
        "does-not-wait-for-a-pause",
        PLANNING,
        "            or not is_paused\n",
        "            or True\n",
        ("20.3.1",),
    ),
    Mutant(
        "carries-a-restored-peer-for-ever",
        PLANNING,
        "restored & self._local.overdue",
        "frozenset()",
        ("20.1.5",),
    ),
    Mutant(
        "does-not-carry-a-restored-peer",
        TRACKER,
        "return wait.since + self.wait_s",
        "return 0.0",
        ("20.1.5",),
    ),
    Mutant(
        "ends-the-wait-beside-older-peers",
        TRACKER,
        " or not self._is_supported(RESTORED_DEVICES)",
        "",
        ("20.1.5",),
    ),
    Mutant(
        "takes-every-batch",
        "peer/core/release_rule/task_turns.py",
        "if not earlier:",
        "if True:",
        ("10.2.7",),
    ),
    Mutant(
        "treats-a-rolling-log-as-edited",
        "peer/core/release_rule/row_choice.py",
        "comparison.appended.get(newest, logged_rows)",
        "comparison.appended.get(newest, 0)",
        ("10.6.4",),
    ),
    Mutant(
        "unreadable-file-excuses-a-peer",
        "peer/core/tasks/lifecycle.py",
        "if notice.is_excused or notice.cluster",
        "if notice.is_excused or notice.is_unreadable or notice.cluster",
        ("12.1.3",),
    ),
)
