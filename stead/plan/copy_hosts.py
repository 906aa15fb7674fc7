"""Order the hosts that may keep a copy of the backups, by their disk space.

A present copy host stays one while the copy fits. Otherwise, the first host with room for the copy
and for a restore is preferred, and then the first with room for the copy.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from supervisor.fleet.core.backup_copy_rules import choose_copy_hosts, list_candidates
from supervisor.fleet.core.declaration import Declaration
from supervisor.model.backups.tasks import CopySpace


def has_choice(new: Declaration) -> bool:
    """Return whether the order can matter. Of two hosts, the one without the data gets the copy."""
    return len(list_candidates(new)) > 1 and len(new.hosts) > 2


def order_copy_hosts(
    old: Declaration, new: Declaration, spaces: Mapping[str, CopySpace]
) -> tuple[str, ...]:
    """Return the `copy_order` for a declaration. `spaces` has the surveyed hosts, by member ID."""
    present = {host for name in old.backups.services for host in choose_copy_hosts(old, name)}
    data_bytes = max((space.data_bytes for space in spaces.values()), default=0)
    copy_bytes = max((space.backup_bytes for space in spaces.values()), default=0) or data_bytes

    def rank(entry: str) -> tuple[bool, bool, bool]:
        member_id = new.hosts[entry].member_id
        is_present = member_id in present
        if (space := spaces.get(member_id)) is None:
            return is_present, is_present, is_present
        room_bytes = space.spare_bytes + space.backup_bytes if space.spare_bytes else 0
        can_restore = room_bytes > copy_bytes + data_bytes
        return room_bytes > copy_bytes, is_present, is_present or can_restore

    backups = replace(new.backups, copy_order=tuple(list_candidates(old)))
    order = sorted(list_candidates(replace(new, backups=backups)), key=rank, reverse=True)
    return () if order == sorted(order) else tuple(order)
