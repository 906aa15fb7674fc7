"""Only a service's own crashes count as repeated crashes."""

import pytest

from supervisor.health.symptoms.core.crash_and_error_rules import describe_crashes
from supervisor.model.timeline.core.entry import Entry, EntryCode, EntryKind


@pytest.mark.parametrize(
    ("code", "counts_as_crash"), [(EntryCode.INFO, True), (EntryCode.JOB_RUN, False)]
)
def test_failed_job_runs_are_not_crashes(code, counts_as_crash):
    entry = Entry(at=1, kind=EntryKind.CRASH, text="exit 1", group="web.default", code=code)
    assert bool(describe_crashes([entry] * 3, "web.default", since=0, now=2)) is counts_as_crash
