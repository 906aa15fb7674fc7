"""The messages that ring members exchange, and the effects that a node returns to its driver.

A node is the protocol state machine of one member. The driver performs the node's I/O. Members
replicate records, which are either facts, written only by the member that they describe, or
documents, which any member can write.

The types are NamedTuples because a node creates and reads thousands of them per second. Times are
in seconds on the caller's clock. Member IDs are 16 bytes long (see keys/identity.py). An address
consists of an IP literal and a port that serves both UDP and TCP.

This module contains no protocol logic. For that, see membership/members.py,
membership/failure_detector.py, records/records.py and engine/core/node.py. The encoding is in
wire/codec.py.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Final, NamedTuple

Address = tuple[str, int]  # An IP address, such as "192.0.2.7" or "2001:db8::7", and a port.
MemberId = bytes  # The 16-byte fingerprint of a member's public key.
ANY_RECEIVER: MemberId = b""  # A receiver ID that matches whichever member is at the address.
SIGNATURE_SIZE = 64


class MemberHealth(IntEnum):
    """The state of a member. For the same generation and incarnation, the higher value wins."""

    ALIVE = 0
    SUSPECT = 1
    DEAD = 2  # Habitat calls this state "confirmed".
    DEPARTED = 3  # The member left or was removed.


class MessageKind(IntEnum):
    """The kind of a datagram."""

    PING = 1
    ACK = 2
    PING_REQ = 3  # A request to ping `target`.
    NACK = 4  # The target of an indirect ping has not responded yet.
    GOSSIP = 5  # A packet that only carries updates.


class Announcement(NamedTuple):
    """A member's signed description of itself.

    An announcement replaces any announcement with a lower (generation, incarnation).
    """

    public_key: bytes  # The 32-byte Ed25519 public key, whose fingerprint is the member ID.
    generation: int  # The number of times that this identity has started, persisted on disk.
    incarnation: int  # The number of refutations and changes in this generation.
    session: bytes  # 8 random bytes that distinguish two processes with the same key.
    host: str
    port: int
    name: str  # The host name.
    departing: bool  # True if the member is leaving.
    signature: bytes  # A 64-byte signature over the fields above and the ring ID.


# In a sync, a claim with this generation says for how many more seconds the sender remembers the
# subject, in place of an incarnation. No member has this generation.
RETENTION_CLAIM: Final = 0


class MemberClaim(NamedTuple):
    """A claim that another member is suspect or dead.

    The claim applies to the given generation, up to and including the given incarnation.
    """

    health: int  # MemberHealth.SUSPECT or MemberHealth.DEAD.
    subject: MemberId
    generation: int
    incarnation: int
    accuser: MemberId


class RecordVersion(NamedTuple):
    """The sortable version of a record.

    Facts use (author's generation, counter). Documents use (revision, 0), where the revision is a
    number that increases with every write.
    """

    major: int
    minor: int


class Record(NamedTuple):
    """One version of a replicated key-value entry, signed by its author."""

    key: str  # One of "member/<id in hex>/…", "group/<name>/…" or "ring/…".
    version: RecordVersion
    author: bytes  # The author's 32-byte public key.
    # A 64-byte signature over the key, version, body and ring ID, followed by the proof, if any.
    signature: bytes
    body: bytes | None  # None for a tombstone, which marks a withdrawn record.

    @property
    def proof(self) -> bytes:
        """The evidence that a locked ring permits this write (see ring/lock/core/proofs.py)."""
        return self.signature[SIGNATURE_SIZE:]

    def with_proof(self, proof: bytes) -> Record:
        return self._replace(signature=self.signature[:SIGNATURE_SIZE] + proof)


class RecordNotice(NamedTuple):
    """An advertisement for a record that is too large for a datagram.

    Receivers fetch the record from the sender over TCP.
    """

    key: str
    version: RecordVersion
    digest: bytes  # The record's 16-byte content hash.


class Packet(NamedTuple):
    """The decoded content of a datagram."""

    sender: MemberId
    generation: int
    counter: int  # The sender's packet count in this generation, used for replay protection.
    to: MemberId  # The receiver's ID, or ANY_RECEIVER if the sender knows only the address.
    epoch: int  # The sender's protocol period number (see membership/failure_detector.py).
    kind: int
    seq: int  # The sequence number of the probe to which the packet belongs.
    target: MemberId  # The member to ping for a PING_REQ, and empty otherwise.
    address: Address | None  # The target's address for a PING_REQ.
    announcements: tuple[Announcement, ...]
    claims: tuple[MemberClaim, ...]
    records: tuple[Record, ...]
    notices: tuple[RecordNotice, ...]


# --- Effects, which the driver executes in order


class SendDatagram(NamedTuple):
    """Send a datagram."""

    to: Address
    data: bytes


class OpenStream(NamedTuple):
    """Open a TCP connection, which the node identifies by the number `stream`.

    The driver reports the outcome by calling `Node.on_stream_opened()` or
    `Node.on_stream_closed()`.
    """

    stream: int
    to: Address


class WriteFrame(NamedTuple):
    """Write one frame to a stream."""

    stream: int
    data: bytes


class CloseStream(NamedTuple):
    """Close a stream after flushing its pending data."""

    stream: int


class MemberChanged(NamedTuple):
    """A member's health or announcement has changed.

    This effect updates the census (the view of each service group), the journal and the state on
    disk.
    """

    member: MemberId
    health: MemberHealth | None  # None if the member was removed from the table.
    reason: str


class RecordAccepted(NamedTuple):
    """A record was accepted, even if only as an older version in the history.

    This effect updates the census and the state on disk.
    """

    record: Record


class MemberExpired(NamedTuple):
    """A member and its facts were removed."""

    member: MemberId


class IdentityLost(NamedTuple):
    """The local process has lost its identity and needs a new one.

    Another process uses the same key because a state directory was copied.
    """

    reason: str


class IdentityContested(NamedTuple):
    """Another process uses this member's key, but this process keeps the identity.

    The handler must write `generation` to disk and then call `Node.advance_generation()`.
    """

    generation: int
    reason: str


class RemovedFromRing(NamedTuple):
    """The local member was removed from the ring."""

    reason: str


class UnknownKey(NamedTuple):
    """A packet claims to be encrypted with a key that this member does not have."""

    source: Address
    key_id: bytes


class JournalNote(NamedTuple):
    """An event for the journal. `topic` identifies the member or record concerned."""

    topic: str
    reason: str


Effect = (
    SendDatagram
    | OpenStream
    | WriteFrame
    | CloseStream
    | MemberChanged
    | RecordAccepted
    | MemberExpired
    | IdentityLost
    | IdentityContested
    | RemovedFromRing
    | UnknownKey
    | JournalNote
)
