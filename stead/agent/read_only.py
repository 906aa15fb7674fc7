"""The only operations of `stead agent --read-only`, which serves `stead apply --dry-run` on AWS.

The agent forwards a command's requests to the host's supervisor. This one lets only queries pass.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from stead.agent import request_forwarding
from stead.agent.channel import Channel
from stead.hosts.operations import Forward
from steadlib.errors import DeniedError
from supervisor.certificates.messages import ListCertificates
from supervisor.fleet.messages import GetFleet, PublishFleet
from supervisor.fleet.planning_messages import (
    CheckDepot,
    CheckGroups,
    InspectRing,
    ReadCollation,
    ReadNeeds,
)
from supervisor.model.messages.ring import GetRingStatus, ListMembers

QUERIES: Final = (
    *(GetRingStatus, ListMembers, GetFleet, InspectRing),
    *(CheckDepot, CheckGroups, ReadCollation, ReadNeeds, ListCertificates),
)


def is_query(request: Forward) -> bool:
    if "command" in request.fields:  # It would replace the request's command.
        return False
    if request.command == PublishFleet.command_name():
        return request.fields.get("dry_run") is True
    return any(request.command == query.command_name() for query in QUERIES)


def forward_query(request: Forward, channel: Channel) -> object:
    if not is_query(request):
        raise DeniedError(request.command[:40], "is not allowed for a login that may only plan")
    if request.command == CheckGroups.command_name():  # The settings can name secrets.
        request = replace(request, fields={**request.fields, "unprivileged": True})
    return request_forwarding.forward(request, channel)


OPERATIONS = (forward_query, request_forwarding.accept_signing)
