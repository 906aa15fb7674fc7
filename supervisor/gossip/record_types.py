"""Define which record keys the ring accepts, who may write them, and their size limits.

Each key has at most one type. A fact can only be written by the member named in its key, whereas a
document can be written by any member. Records that are bound to a member, namely its facts and its
departure document, are accepted only while the member is known and are removed along with it.
`kept` is the number of versions retained per key, starting with the highest.

Members compare all of their records, so they must store the same set even if they run different
versions of Stead. Document types from a newer version are therefore stored and forwarded without
being interpreted. For the same reason, `kept` must never change for a released type, and must be 1
for a new document type.

Keys are shown to operators and used in file names. Their segments may only contain letters, digits
and a few punctuation characters, and may not start with a dot.
"""

from __future__ import annotations

import re
from typing import Final

from msgspec import Struct, field

from steadlib.limits import (
    RING_CONFIG_KEPT,
    RING_CONFIG_MAX,
    RING_FACT_MAX,
    RING_FILE_MAX,
    RING_KEY_TEXT_MAX,
    RING_NOTE_MAX,
)
from supervisor.gossip.messages import MemberId

# The number of revisions kept of a group's rollout document, whose key ends in "change". This
# covers about the last five rollouts and their commands.
ROLLOUT_REVISIONS_KEPT: Final = 21
_MEMBER_ID = r"(?P<id>[0-9a-f]{32})"  # A member ID in hex.
_GROUP = r"[A-Za-z0-9_-]{1,128}\.[A-Za-z0-9_-]{1,128}"  # A service group, such as "web.default".
_SEGMENT = r"[A-Za-z0-9_@+~][A-Za-z0-9._@+~-]{0,127}"  # One key segment, such as "server.pem".
# The name of the record whose version tells peers to drop all of a member's facts that have a lower
# version (see records/records.py).
FLOOR = "floor"
CONFLICT = "conflict"
DEPARTED_KEY_PREFIX = "ring/departed/"
# The catch-all type for group documents introduced by newer versions of Stead.
FUTURE_TYPE = "later"


class RecordType(Struct, frozen=True, kw_only=True):
    """The definition of a record type.

    `pattern` must match the whole key. Its `id` group captures the member to which the record is
    bound. `body_max` is in bytes.
    """

    name: str
    pattern: re.Pattern[str]
    # If true, only the member itself may write the record, and its version is (generation, counter)
    # rather than (revision, 0).
    is_fact: bool = field(name="fact")
    body_max: int
    versions_kept: int = field(name="kept")  # The number of versions retained per key.


def _define_type(
    name: str, pattern: str, *, fact: bool = False, body_max: int, kept: int = 1
) -> RecordType:
    return RecordType(
        name=name,
        pattern=re.compile(pattern, re.ASCII),
        is_fact=fact,
        body_max=body_max,
        versions_kept=kept,
    )


RECORD_TYPES = (  # The first matching entry applies.
    _define_type("floor", f"member/{_MEMBER_ID}/{FLOOR}", fact=True, body_max=0),
    _define_type(
        "fact",
        f"member/{_MEMBER_ID}/{_SEGMENT}(?:/{_SEGMENT}){{0,2}}",
        fact=True,
        body_max=RING_FACT_MAX,
    ),
    _define_type(
        "config", f"group/{_GROUP}/config", body_max=RING_CONFIG_MAX, kept=RING_CONFIG_KEPT
    ),
    _define_type(
        "change", f"group/{_GROUP}/change", body_max=RING_CONFIG_MAX, kept=ROLLOUT_REVISIONS_KEPT
    ),
    _define_type("electorate", f"group/{_GROUP}/electorate", body_max=RING_NOTE_MAX),
    _define_type("lease", f"group/{_GROUP}/lease", body_max=RING_NOTE_MAX),
    _define_type("freeze", f"group/{_GROUP}/freeze", body_max=RING_NOTE_MAX),
    _define_type("file", f"group/{_GROUP}/file/{_SEGMENT}", body_max=RING_FILE_MAX),
    _define_type("secret", f"group/{_GROUP}/secret/{_SEGMENT}", body_max=RING_FILE_MAX),
    _define_type("secret-rules", f"group/{_GROUP}/secret-rules", body_max=RING_FILE_MAX),
    _define_type("certificates", f"group/{_GROUP}/certificates", body_max=RING_FILE_MAX),
    _define_type("certificate", f"group/{_GROUP}/certificate/{_SEGMENT}", body_max=RING_FILE_MAX),
    _define_type(
        "removed-readers", f"group/{_GROUP}/removed-readers(?:/{_SEGMENT})?", body_max=RING_FILE_MAX
    ),
    _define_type("permits", f"group/{_GROUP}/permits/{_SEGMENT}", body_max=RING_FILE_MAX),
    _define_type(CONFLICT, f"group/{_GROUP}/conflict/{_SEGMENT}", body_max=RING_FILE_MAX),
    _define_type(CONFLICT, f"ring/conflict/{_SEGMENT}", body_max=RING_CONFIG_MAX),
    _define_type(FUTURE_TYPE, f"group/{_GROUP}/{_SEGMENT}(?:/{_SEGMENT})?", body_max=RING_FILE_MAX),
    _define_type("departed", f"ring/departed/{_MEMBER_ID}", body_max=RING_NOTE_MAX),
    _define_type("ring", f"ring/(?!departed/){_SEGMENT}(?:/{_SEGMENT})?", body_max=RING_CONFIG_MAX),
)


class RecordPlace(Struct, frozen=True):
    """The type of a key and the member to which it is bound.

    If `member` is None, the record outlives its author.
    """

    record_type: RecordType = field(name="kind")
    member: MemberId | None


def classify_key(key: str) -> RecordPlace | None:
    """Return the type and member of a key, or None if the key matches no type."""
    if len(key) > RING_KEY_TEXT_MAX:
        return None
    for record_type in RECORD_TYPES:
        if match := record_type.pattern.fullmatch(key):
            member_hex = match.groupdict().get("id")
            return RecordPlace(
                record_type, None if member_hex is None else bytes.fromhex(member_hex)
            )
    return None


def is_group_name(text: str) -> bool:
    return re.fullmatch(_GROUP, text, re.ASCII) is not None


def fact_prefix(member: MemberId) -> str:
    """Return the key prefix of a member's facts."""
    return f"member/{member.hex()}/"


def departed_key(member: MemberId) -> str:
    """Return the key of the document that removes a member from the ring."""
    return f"{DEPARTED_KEY_PREFIX}{member.hex()}"
