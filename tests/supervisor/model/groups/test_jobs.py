"""Tests for encoding the job reports that a host publishes to other hosts."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from hart.ident import Ident
from steadlib.errors import InputError
from steadlib.limits import RING_FACT_MAX
from steadlib.wire import decode_map, encode
from supervisor.model.groups.census import ServiceFailure
from supervisor.model.groups.jobs import JobReport, read, write
from supervisor.model.spec.spec import ServiceGroup

BACKUP = JobReport(
    group=ServiceGroup.parse("backup.default"),
    release=Ident.parse("me/backup/1.0/20260101000000"),
    schedule="every 1h",
)
FAILED = replace(
    BACKUP,
    failure=ServiceFailure(
        reason="exited with code 3", since=1000, last_change="release 1.0", changed_at=900
    ),
)


def test_jobs_round_trip_with_failed_jobs_first() -> None:
    report = replace(BACKUP, group=ServiceGroup.parse("a-report.default"))
    assert read(write([BACKUP, report])) == (report, BACKUP)
    assert read(write([report, FAILED])) == (FAILED, report)


def test_job_process_of_a_service_is_hidden_from_older_versions() -> None:
    """Older versions would display the job instead of its service."""
    nightly = replace(FAILED, process="nightly")
    assert read(write([BACKUP, nightly])) == (BACKUP, nightly)
    # Older versions read only `rows`.
    assert decode_map(write([nightly]), subject="jobs", limit=RING_FACT_MAX)["rows"] == []


def test_failed_job_survives_truncation_of_the_list() -> None:
    many = [
        replace(BACKUP, group=ServiceGroup.parse(f"job{number}.default")) for number in range(500)
    ]
    body = write([*many, FAILED])
    assert len(body) <= RING_FACT_MAX
    assert read(body)[0] == FAILED


@pytest.mark.parametrize(
    "row",
    [
        {"group": "x", "release": "a/b"},  # The group is not SERVICE.GROUP.
        {"group": "x.y", "release": "!"},
        {"group": "x.y", "release": "a/b", "trouble": 1},  # The failure has the wrong type.
    ],
)
def test_invalid_row_is_rejected(row: dict[str, object]) -> None:
    with pytest.raises(InputError):
        read(encode({"rows": [row]}))
