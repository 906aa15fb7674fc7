"""Read and encode deployment freezes, which are stored as ring records.

A freeze prevents members from beginning an update, either in one group or in the whole ring. It
lasts until a set time or until it is lifted.

    ring/freeze, group/<service.group>/freeze
        {"until": Unix time or 0, "by": user name, "why": reason}
"""

from __future__ import annotations

from typing import Final, Protocol

from msgspec import Struct

from steadlib.errors import InputError
from steadlib.limits import GROUP_AUTHOR_MAX, GROUP_REASON_MAX, RING_NOTE_MAX
from steadlib.wire import decode_map, encode
from supervisor.base import clock
from supervisor.base.text import coerce_timestamp, one_line
from supervisor.gossip.messages import Record
from supervisor.model.spec.spec import ServiceGroup

RING_FREEZE_KEY: Final = "ring/freeze"


class RecordReader(Protocol):
    """The subset of the ring's record store that this module uses."""

    def get(self, key: str, /) -> Record | None: ...


class Freeze(Struct, frozen=True, kw_only=True):
    """A deployment freeze. `until` is a Unix time, or 0 if the freeze does not expire."""

    until: float = 0.0
    author: str = ""
    reason: str = ""

    def body(self) -> bytes:
        return encode(
            {
                "until": self.until,
                "by": one_line(self.author, GROUP_AUTHOR_MAX),
                "why": one_line(self.reason, GROUP_REASON_MAX),
            }
        )


def key_of(group: ServiceGroup | None) -> str:
    return RING_FREEZE_KEY if group is None else f"group/{group}/freeze"


def read(record: Record | None) -> Freeze | None:
    """Decode a freeze record, or return None if there is none.

    An invalid record counts as a freeze, because it was written to stop rollouts.
    """
    if record is None or record.body is None:
        return None
    try:
        fields = decode_map(record.body, subject="freeze", limit=RING_NOTE_MAX)
    except InputError:
        return Freeze(reason="the freeze record cannot be read")
    return Freeze(
        until=coerce_timestamp(fields.get("until")),
        author=one_line(fields.get("by"), GROUP_AUTHOR_MAX),
        reason=one_line(fields.get("why"), GROUP_REASON_MAX),
    )


def describe_freeze(records: RecordReader, group: ServiceGroup | None, wall_s: float) -> str:
    """Describe the freeze that applies to a group or the whole ring, or return ""."""
    for scope, name in ((None, "everything"), (group, str(group))):
        freeze = read(records.get(key_of(scope)))
        if freeze is not None and (not freeze.until or wall_s < freeze.until):
            author = f" by {freeze.author}" if freeze.author else ""
            reason = f" ({freeze.reason})" if freeze.reason else ""
            unfreeze_command = (
                f"stead rollout unfreeze {group}" if scope is not None else "stead rollout unfreeze"
            )
            until = (
                f"until {clock.format_timestamp(freeze.until)}"
                if freeze.until
                else f"until you run {unfreeze_command}"
            )
            return f"{name} is frozen{author}{reason} {until}"
    return ""
