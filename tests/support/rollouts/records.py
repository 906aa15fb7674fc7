"""A factory for the signed ring record that stores the sample group's rollout document."""

from __future__ import annotations

from supervisor.cluster.rollout.core import document
from supervisor.gossip.keys.identity import MemberKey, sign_record
from supervisor.gossip.messages import Record, RecordVersion
from tests.support.rollouts.decision_inputs import ROLLOUT

KEY = MemberKey(bytes(32))


def make_rollout_record(body: bytes | None) -> Record:
    return sign_record(
        KEY,
        ring=bytes(8),
        record_key=document.key_of(ROLLOUT.group),
        version=RecordVersion(5, 0),
        body=body,
    )
