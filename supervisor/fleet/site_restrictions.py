"""Keep a site closed on this host's reverse proxy, whichever configuration the proxy has now.

All *owners*, the fleet file and the projects' environments, write to that configuration. The proxy
may have an older version than the site needs, because a rollout has yet to reach it. A rule may
also be lost to a concurrent write, or to the rollback of another owner's change.

The proxy therefore also enforces the restrictions of the group's latest configuration, and those
that the projects declare. These can only close a site further (see model/site_access.py).
"""

from __future__ import annotations

from contextlib import suppress
from functools import lru_cache

from steadlib.errors import SteadError
from supervisor.api.host import Host
from supervisor.fleet.core.group_comparison import read_table
from supervisor.fleet.core.owner_lookup import iter_documents
from supervisor.fleet.core.proxy_sharing import list_declared_restrictions
from supervisor.model.reverse_proxy import PROXY_GROUP
from supervisor.model.site_access import Restriction, SiteRestrictions, list_restrictions
from supervisor.model.spec.spec import ServiceGroup


class DeclaredRestrictions(SiteRestrictions):
    def __init__(self, host: Host) -> None:
        self._host = host

    def list_required(self) -> tuple[Restriction, ...]:
        documents = list(iter_documents(self._host.records))
        if not documents:
            return ()
        required: list[Restriction] = []
        with suppress(SteadError):  # That version has yet to arrive, or is unreadable.
            latest = self._host.proposer.latest_config(ServiceGroup.parse(PROXY_GROUP))
            required += _read_restrictions(latest.text) if latest is not None else ()
        for document in documents:
            required += list_declared_restrictions(document.content.declaration)
        return tuple(required)


@lru_cache(maxsize=2)  # The proxy asks after every change of a member.
def _read_restrictions(config: str) -> tuple[Restriction, ...]:
    return tuple(list_restrictions(read_table(config)))
