"""The contents of a ring snapshot and its encrypted file format.

A ring's members share *documents* such as group configurations. A snapshot holds these documents
with their original revisions and signatures. Restoring it is therefore like syncing with a member
that was offline, and never overwrites a later revision.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

import msgpack

from steadlib.errors import FormatError, TrustError
from steadlib.limits import RING_DOCUMENTS_BYTES
from supervisor.gossip.keys.keyring import SNAPSHOT_PURPOSE, Keyring, Reason, Refused
from supervisor.gossip.messages import Record, RecordVersion
from supervisor.gossip.records.records import Records

FORMAT: Final = 1
# The snapshot of a ring that is or has been locked has the same layout, and records with proofs.
LOCKED_FORMAT: Final = 2
# Each secret is stored twice, as a record and as a decrypted value.
SIZE_MAX: Final = 2 * RING_DOCUMENTS_BYTES
# This document is written once, so all snapshots of a ring have at least one record in common.
LINEAGE_KEY: Final = "ring/lineage"
# The keys of the saved documents, such as `ring/operators` and `group/web.default/config`. Leases,
# electorates and job claims are not saved, because they are useless without the hosts they refer
# to.
SAVED_KEYS: Final = re.compile(
    r"ring/(?:lineage|operators|join|join-rules|incident-rules|fleet|freeze|revoked|deletions)"
    r"|ring/(?:conflict|fleet|project|lock|revoked|deletions)/.+"
    r"|group/[^/]+/(?!(?:electorate|lease)$).+"
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Snapshot:
    """The saved state of a ring.

    `values` maps the signature of each secret's record to its plain text. `releases` holds the
    running release of each group that has never had a rollout. `hosts` holds the public keys of the
    hosts that save this snapshot automatically. `data_keys` is like `values`, and lets a host of a
    locked ring become a reader.
    """

    records: frozenset[Record] = frozenset()
    values: Mapping[bytes, str] = field(default_factory=dict, repr=False)
    data_keys: Mapping[bytes, bytes] = field(default_factory=dict, repr=False)
    releases: Mapping[str, str] = field(default_factory=dict)
    hosts: frozenset[bytes] = frozenset()
    format: int = FORMAT

    @property
    def groups(self) -> list[str]:
        keys = (record.key for record in self.records if record.body is not None)
        stored_groups = {key.split("/")[1] for key in keys if key.startswith("group/")}
        return sorted(stored_groups.union(self.releases))


def select_records(records: Records) -> frozenset[Record]:
    """Return the records that belong in a snapshot, including earlier revisions and deletions."""
    keys = filter(SAVED_KEYS.fullmatch, records.document_keys(""))
    return frozenset(record for key in keys for record in records.history(key))


def encrypt(snapshot: Snapshot, keyring: Keyring, nonce: bytes) -> bytes:
    assert keyring.primary is not None
    content = {
        "format": snapshot.format,
        "records": list(snapshot.records),
        "values": dict(snapshot.values),
        "data_keys": dict(snapshot.data_keys),
        "releases": dict(snapshot.releases),
        "hosts": sorted(snapshot.hosts),
    }
    return keyring.seal(msgpack.packb(content), purpose=SNAPSHOT_PURPOSE, nonce=nonce)


def decrypt(data: bytes, keyring: Keyring, *, thing: str) -> Snapshot:
    """Decrypt and parse a snapshot.

    Raise TrustError if it was encrypted for another ring or with another key, and FormatError if it
    is corrupt.
    """
    try:
        content = msgpack.unpackb(keyring.open(data, purpose=SNAPSHOT_PURPOSE))
    except Refused as refusal:
        if refusal.reason in (Reason.RING, Reason.KEY):
            raise TrustError(
                thing,
                f"cannot be decrypted with any of this host's keys for ring {keyring.ring}",
                next=(
                    "import the ring's original key with `stead ring key import`, then restart the "
                    "supervisor"
                ),
            ) from None
        raise FormatError(
            thing, "is corrupt or is not a ring snapshot", next="use another file or version"
        ) from None
    if content["format"] > LOCKED_FORMAT:
        raise FormatError(
            thing, "was saved by a newer version of Stead", next="upgrade Stead on this host"
        )
    return Snapshot(
        records=frozenset(
            Record(key, RecordVersion(*version), *rest)
            for key, version, *rest in content["records"]
        ),
        values=content["values"],
        data_keys=content.get("data_keys", {}),
        releases=content["releases"],
        hosts=frozenset(content["hosts"]),
        format=content["format"],
    )
