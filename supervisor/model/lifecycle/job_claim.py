"""Record which host has claimed a run of a job that only the group's leader runs.

The claim is a replicated record:

    ring/job/<service.group>[.<process>]   {"due": Unix time, "by": member ID, "host": name}

- The leader writes the claim before it starts a run, so that the next leader does not repeat the
  run. The next leader takes over any unclaimed run.
- The other hosts advance their schedule to the claim.
- A host ignores its own claim, because its history already records the runs that it started.
"""

from __future__ import annotations

import hashlib
from typing import Final

from msgspec import Struct

from steadlib.errors import InputError
from steadlib.limits import RING_NOTE_MAX
from steadlib.wire import decode_map, encode
from supervisor.gossip.messages import Record
from supervisor.gossip.record_types import classify_key
from supervisor.model.lifecycle.job_runs import TIME_MAX
from supervisor.model.spec.spec import ServiceGroup

PREFIX: Final = "ring/job/"


class JobClaim(Struct, frozen=True, kw_only=True):
    """A host's claim on a run.

    `due_at` is the Unix time for which the run was scheduled, or 0 if there is no claim.
    `member_id` and `host_name` identify the host.
    """

    due_at: float = 0.0
    member_id: str = ""
    host_name: str = ""


def claim_key(group: ServiceGroup, process: str = "") -> str:
    """Return the claim's record key, hashing the job name if it is too long."""
    job = f"{group}.{process}" if process else str(group)
    if classify_key(PREFIX + job) is not None:  # It returns None for an invalid key.
        return PREFIX + job
    return PREFIX + hashlib.blake2b(job.encode(), digest_size=16).hexdigest()


def encode_claim(claim: JobClaim) -> bytes:
    return encode({"due": claim.due_at, "by": claim.member_id, "host": claim.host_name})


def read(record: Record | None) -> JobClaim:
    """Parse a claim. Return an empty claim if the record is missing or unreadable."""
    if record is None or record.body is None:
        return JobClaim()
    try:
        value = decode_map(record.body, subject=record.key, limit=RING_NOTE_MAX)
    except InputError:
        return JobClaim()
    due, by, host = value.get("due"), value.get("by"), value.get("host")
    if not isinstance(due, float) or not isinstance(by, str) or not isinstance(host, str):
        return JobClaim()
    if 0 <= due <= TIME_MAX and host.isprintable():
        return JobClaim(due_at=due, member_id=by, host_name=host[:64])
    return JobClaim()
