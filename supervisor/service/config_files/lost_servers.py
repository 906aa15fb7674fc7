"""Tell whether a service's files name only stopped members of a bound group.

A template can use a bind in many ways, so the files are rendered with and without those members.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from steadlib.errors import SteadError
from supervisor.model.groups.census import Census, GroupMember
from supervisor.model.template_rendering.core.lost_servers import has_stopped, restore_servers
from supervisor.model.template_rendering.release import PreparedRelease
from supervisor.ring.lock.core.membership import claims_group

if TYPE_CHECKING:
    from supervisor.service.instance import Service


def has_lost_servers(service: Service) -> bool:
    """Return whether all servers that the process has for a bind have stopped, and another serves.

    This is unknown, and therefore false, if another supervisor has rendered the process's files.
    """
    prepared, applied = service.run.prepared, service.run.rendering
    return (
        prepared is not None
        and applied is not None
        and any(_are_lost(service, prepared, servers) for servers in applied.binds.values())
    )


def _are_lost(service: Service, prepared: PreparedRelease, servers: Sequence[GroupMember]) -> bool:
    census, configuration = service.host.sync.render_census, service.configuration
    stopped = [server for server in servers if _has_stopped(service, server)]
    if not stopped or not census.serving_members(stopped[0].group):
        return False

    def render(assumed: Census) -> Mapping[str, str]:
        document = configuration.state.document
        return configuration.render_dry_run(prepared, document, census=assumed).digests

    try:
        with_all = render(restore_servers(census, servers, are_alone=False))
        with_stopped = render(restore_servers(census, stopped, are_alone=True))
        return with_all == with_stopped and with_all != render(census)
    except SteadError:
        return False


def _has_stopped(service: Service, server: GroupMember) -> bool:
    host, host_id = service.host, bytes.fromhex(server.sys.member_id)
    return has_stopped(
        server,
        host.sync.render_census,
        host_health=host.ring.get_member_health(host_id),
        is_published=claims_group(host.records, host_id, str(server.group)),
    )
