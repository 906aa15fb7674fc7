"""The `stead agent` loop, which serves one project command until the connection closes."""

from __future__ import annotations

from stead.project.agent import (
    addresses,
    claims,
    cleanup,
    commands,
    control,
    data_directory,
    group_state,
    images,
    included_packages,
    keys,
    legacy_clients,
    probes,
    projects,
    secret_store,
    services,
    system,
)
from stead.project.agent.archiver import survey
from stead.project.agent.backup_and_restore import backups, cutover, sources, staging
from stead.project.agent.channel import Channel
from stead.project.agent.database_access import importing, servers
from stead.project.agent.dispatch import index_handlers, respond
from stead.project.agent_protocol.protocol import (
    ADDRESSES,
    ARCHIVER,
    DATABASE_ACCESS,
    ISOLATION,
    PATCHES,
    PROJECT_HEALTH,
    PROTOCOL_VERSION,
    SIGNING,
    TYPED_COMMANDS,
    Hello,
)

MODULES = (
    addresses,
    backups,
    claims,
    cleanup,
    commands,
    control,
    cutover,
    data_directory,
    images,
    group_state,
    importing,
    included_packages,
    keys,
    legacy_clients,
    probes,
    projects,
    secret_store,
    servers,
    services,
    sources,
    staging,
    survey,
    system,
)
HANDLERS = index_handlers(function for module in MODULES for function in module.OPERATIONS)


def serve(channel: Channel, host_id: str) -> None:
    channel.send(
        Hello(
            protocol=PROTOCOL_VERSION,
            id=host_id,
            abilities=[
                TYPED_COMMANDS,
                PROJECT_HEALTH,
                SIGNING,
                ISOLATION,
                ADDRESSES,
                DATABASE_ACCESS,
                ARCHIVER,
                PATCHES,
            ],
        )
    )
    while True:
        channel.send(respond(channel.receive(), HANDLERS, channel))
