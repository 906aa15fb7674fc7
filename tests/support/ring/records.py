"""Factories for signed ring records, for testing code that reads them.

A document is a record that any member can write. A fact is a record about its author.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from hart.ident import Ident
from steadlib.wire import encode
from supervisor.gossip.keys.identity import MemberKey, sign_record
from supervisor.gossip.messages import Record, RecordVersion
from supervisor.gossip.record_types import fact_prefix
from supervisor.gossip.records.records import Records
from supervisor.model.groups.census import GroupMember, Sys
from supervisor.model.spec.spec import ServiceGroup

RING = bytes(8)
ME, PEER, THIRD = (MemberKey(bytes([number]) * 32) for number in (1, 2, 3))
WEB = ServiceGroup("web", "default")


def make_record_store(records: Iterable[Record] = ()) -> Records:
    store = Records(RING)
    for record in records:
        assert store.merge(record), record.key
    return store


def put(
    records: Records,
    key: str,
    body: bytes | None,
    *,
    revision: int | None = None,
    author: MemberKey = ME,
) -> Record:
    """Write the next revision of a document, and return its record."""
    record = records.draft_document(key, body, expect=None, revision=revision, author=author)
    assert records.merge(record)
    return record


def config(
    records: Records,
    text: str,
    *,
    group: ServiceGroup = WEB,
    revision: int | None = None,
    **fields: Any,
) -> Record:
    """Write a service group's configuration document."""
    body = encode({"text": text, "by": "ann@h1", "at": 1.5, "why": "because", **fields})
    return put(records, f"group/{group}/config", body, revision=revision)


def fact(key: MemberKey, name: str, body: bytes | None, counter: int = 1) -> Record:
    """Return a fact that is signed with the member's key."""
    return sign_record(
        key,
        ring=RING,
        record_key=f"{fact_prefix(key.id)}{name}",
        version=RecordVersion(1, counter),
        body=body,
    )


def make_sys_info(key: MemberKey, hostname: str = "h1") -> Sys:
    return Sys(version="1", member_id=key.id.hex(), ip="10.0.0.1", hostname=hostname)


def member(
    key: MemberKey = PEER,
    service: str = "web",
    *,
    hostname: str = "h1",
    serving: bool = True,
    **fields: Any,
) -> GroupMember:
    """Return the census entry of a service on the host with this key."""
    return GroupMember(
        group=ServiceGroup(service, "default"),
        pkg=Ident("t", service, "1.0", "20260101000000"),
        sys=make_sys_info(key, hostname),
        serving=serving,
        **fields,
    )
