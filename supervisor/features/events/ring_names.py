"""Collect the group and host names used to validate event filters and silences."""

from __future__ import annotations

from collections.abc import Collection

from supervisor.api.host import Host
from supervisor.model.groups.jobs import all_jobs
from supervisor.model.timeline.core.entry import Entry


def list_ring_names(host: Host, events: Collection[Entry] = ()) -> dict[str, set[str]]:
    """Return the known names under the keys `group` and `host`.

    Names that appear in `events` are included. The name of a group's service also counts as a group
    name.
    """
    jobs = all_jobs(host.records, host.ring.members)
    groups = {
        *host.census.groups,
        *(str(job.group) for _, job in jobs),
        *(event.group for event in events),
    }
    hosts = {
        *(member.announcement.name for member in host.ring.members),
        *(event.host for event in events),
    }
    services = {group.partition(".")[0] for group in groups}
    return {"group": (groups | services) - {""}, "host": hosts - {""}}
