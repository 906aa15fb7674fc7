"""Tests for job claims, the replicated records in which a group's leader claims a scheduled run."""

from __future__ import annotations

import pytest

from steadlib.wire import encode
from supervisor.gossip.messages import Record, RecordVersion
from supervisor.gossip.record_types import classify_key
from supervisor.model.lifecycle.job_claim import JobClaim, claim_key, encode_claim, read
from supervisor.model.spec.spec import ServiceGroup


def make_record(content: bytes | None) -> Record:
    return Record(
        key="ring/job/web.default",
        version=RecordVersion(1, 0),
        author=bytes(16),
        body=content,
        signature=b"",
    )


def test_claim_round_trips() -> None:
    claim = JobClaim(due_at=1_767_225_600.0, member_id="a" * 32, host_name="h1")
    assert read(make_record(encode_claim(claim))) == claim


@pytest.mark.parametrize(
    "content",
    [
        None,
        b"",
        b"\xff",
        encode([1]),
        encode({"due": 1.0}),
        encode({"due": 1e12, "by": "", "host": ""}),
        encode({"due": -1.0, "by": "", "host": ""}),
    ],
)
def test_invalid_claim_is_treated_as_empty(content: bytes | None) -> None:
    """Any host in the cluster can write this record, so its content is untrusted."""
    assert read(make_record(content)) == read(None) == JobClaim()


def test_claim_keys_are_valid_and_unique_even_for_long_group_names() -> None:
    groups = [
        ServiceGroup("web", "default"),
        ServiceGroup("w" * 128, "d" * 128),
        ServiceGroup("w" * 128, "e" * 128),
    ]
    assert all(classify_key(claim_key(group)) is not None for group in groups)
    assert len({claim_key(group) for group in groups}) == len(groups)


def test_each_job_of_a_group_has_its_own_claims() -> None:
    """Otherwise, two jobs that are due at the same time would count as one run."""
    group = ServiceGroup("shop", "default")
    keys = {claim_key(group, process) for process in ("", "nightly", "weekly", "x" * 200)}
    assert len(keys) == 4
    assert all(classify_key(key) is not None for key in keys)
