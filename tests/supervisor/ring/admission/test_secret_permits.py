"""Tests for the rules and proofs that let a host read a service group's secrets.

A host proves its AWS role. The proof includes a binding, which ties it to one ring and one member.
"""

from __future__ import annotations

import pytest

from steadlib.errors import FormatError
from steadlib.wire import encode
from supervisor.gossip.keys.identity import MemberKey, sign_record
from supervisor.gossip.messages import RecordVersion
from supervisor.gossip.records.records import Records
from supervisor.model.secrets.sealed import record_key, seal
from supervisor.ring.admission.secret_permits import (
    compute_binding,
    encode_rules,
    find_unreadable_groups,
    read_rules_text,
)

ONE, TWO = MemberKey(b"1" * 32), MemberKey(b"2" * 32)
RING = b"ringring"
RULE = '[[host]]\naccount = "123456789012"\nrole = "stead-host"\n'


def test_binding_is_unique_to_a_ring_and_a_member() -> None:
    """A proof that is copied from the ring's records is useless to another member."""
    assert (
        len(
            {
                compute_binding(RING, ONE.public_key),
                compute_binding(RING, TWO.public_key),
                compute_binding(b"ring-two", ONE.public_key),
            }
        )
        == 3
    )


def test_rules_need_a_role() -> None:
    """An instance identity document is not bound to a host's key: every member could copy it."""
    with pytest.raises(FormatError):
        encode_rules(
            '[[host]]\naccount = "123456789012"\ntags = { ring = "prod" }\n', author="ann", at=1
        )
    record = sign_record(
        ONE,
        ring=RING,
        record_key="group/web.default/secret-rules",
        version=RecordVersion(1, 0),
        body=encode_rules(RULE, author="ann", at=1),
    )
    assert read_rules_text(record) == RULE
    assert read_rules_text(None) == ""
    with pytest.raises(FormatError):
        read_rules_text(record._replace(body=encode({"text": 5})))


def test_host_requests_access_only_to_existing_secrets_that_it_cannot_read() -> None:
    records = Records(RING)
    # The only existing secret is encrypted for host ONE alone.
    body = seal("web.default", "password", "hunter2", [ONE.public_key]).encode_body()
    records.merge(
        sign_record(
            ONE,
            ring=RING,
            record_key=record_key("web.default", "password"),
            version=RecordVersion(1, 0),
            body=body,
        )
    )
    wanted = frozenset(
        {("web.default", "password"), ("web.default", "missing"), ("api.default", "password")}
    )
    assert find_unreadable_groups(records, ONE.public_key, wanted) == []
    assert find_unreadable_groups(records, TWO.public_key, wanted) == ["web.default"]
    assert find_unreadable_groups(records, TWO.public_key, frozenset()) == []
