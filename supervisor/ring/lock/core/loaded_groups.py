"""The fact in which a host names the groups in its specs, whether or not their services run.

It grants nothing. An operator's command reads it when it first stores a group's authority.
"""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from enum import StrEnum
from typing import Final

from msgspec import Struct

from steadlib.errors import InputError
from steadlib.messages import from_plain
from steadlib.wire import decode
from supervisor.gossip.record_types import fact_prefix
from supervisor.gossip.records.records import Records

FACT: Final = "loaded"


class Updates(StrEnum):
    """What starts the rollouts of a group's releases, according to one host's spec."""

    OPERATOR = ""
    CHANNEL = "channel"
    APPROVAL = "approval"  # The spec forbids a release that no operator has approved.


class LoadedGroups(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A host's groups, and the settings that decide how its replacement can get permits."""

    groups: dict[str, Updates]
    is_auto_scaled: bool = False
    has_aws_identity: bool = False
    has_snapshot: bool = False


def read_loaded_groups(records: Records) -> dict[bytes, LoadedGroups]:
    """Return the facts by public key."""
    loaded = {}
    for member in records.find_members_with_fact(FACT):
        if (fact := records.get(f"{fact_prefix(member)}{FACT}")) is not None:
            with suppress(InputError):
                fields = decode(fact.body or b"", thing=FACT)
                loaded[fact.author] = from_plain(fields, LoadedGroups, thing=FACT)
    return loaded


def decide_delegation(settings: Collection[Updates | None]) -> bool | None:
    """Return whether a group's specs follow a channel, or None if a missing one could."""
    if Updates.APPROVAL in settings:
        return False
    if Updates.CHANNEL in settings:
        return True
    return None if not settings or None in settings else False
