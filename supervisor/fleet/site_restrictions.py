"""Keep a site closed on this host's reverse proxy, whichever configuration the proxy has now.

All *owners*, the fleet file and the projects' environments, write to that configuration. The proxy
may have an older version than the site needs, because a rollout has yet to reach it. A rule may
also be lost to a concurrent write, or to the rollback of another owner's change.

The proxy therefore also enforces the restrictions of the group's latest configuration, and in a
ring with projects, those that the owners declare. These can only close a site further (see
model/site_access.py). A new site also keeps them after its change has failed, because it goes on
running while the proxy is rolled back.

Gossip may bring a member of a project's site before the revision that restricts it. The member
therefore names that revision, and a proxy that lacks it keeps the site closed.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import lru_cache
from typing import Final

from steadlib.errors import SteadError
from supervisor.api.host import Host
from supervisor.fleet.core.document import Document
from supervisor.fleet.core.group_comparison import read_table
from supervisor.fleet.core.owner_lookup import choose_document, find_document, iter_documents
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.core.proxy_sharing import list_declared_restrictions
from supervisor.fleet.fleet_view import FleetView
from supervisor.model.reverse_proxy import PROXY_GROUP
from supervisor.model.site_access import (
    NO_PASSWORD_YET,
    PASSWORD_KEY,
    Restriction,
    SiteRestrictions,
    list_restrictions,
)
from supervisor.model.spec.spec import ServiceGroup

MEMBERS_MAX: Final = 32  # A project has no more hosts, and a larger group must cost no more.


class DeclaredRestrictions(SiteRestrictions):
    def __init__(self, host: Host) -> None:
        self._host = host

    def list_required(self) -> tuple[Restriction, ...]:
        documents = list(iter_documents(self._host.records))
        required = self._list_known(documents) if documents else []
        known = {item.service for item in required}
        unknown = (name for name in self._iter_sites_ahead(documents) if name not in known)
        return (*required, *(Restriction(name, PASSWORD_KEY, NO_PASSWORD_YET) for name in unknown))

    def find_restricting_revision(self, service: str) -> int:
        document = find_document(self._host.records, service)
        site = document.content.declaration.sites.get(service)
        is_restricted = site is not None and site.is_restricted and document.owner != FLEET_FILE
        return document.revision if is_restricted else 0

    def _iter_sites_ahead(self, documents: Sequence[Document]) -> Iterator[str]:
        """Yield the sites that are restricted in a revision which this host has yet to receive."""
        for members in self._host.census.groups.values():
            tables = (member.web for member in members[:MEMBERS_MAX] if member.web is not None)
            if revision := max((table.restricted_in for table in tables), default=0):
                service = members[0].group.service
                document = choose_document(documents, service)
                if document.owner == FLEET_FILE or document.revision < revision:
                    yield service

    def _list_known(self, documents: Sequence[Document]) -> list[Restriction]:
        required: list[Restriction] = []
        with suppress(SteadError):  # That version has yet to arrive, or is unreadable.
            latest = self._host.proposer.latest_config(ServiceGroup.parse(PROXY_GROUP))
            required += _read_restrictions(latest.text) if latest is not None else ()
        for document in documents:
            if document.owner != FLEET_FILE:
                required += list_declared_restrictions(document.content.declaration)
            else:
                view = FleetView(self._host, document)
                sites = _list_guarded_sites(view, has_projects=len(documents) > 1)
                required += _list_configured_restrictions(view, sites) if sites else ()
        return required


def _list_guarded_sites(view: FleetView, *, has_projects: bool) -> list[str]:
    """Return the fleet file's restricted sites whose rules the proxy's configuration may lack."""
    sites = [name for name, site in view.declaration.sites.items() if site.is_restricted]
    if sites and (found := view.find_step(PROXY_GROUP)) is not None:
        progress, _ = found
        if progress.has_failed:
            added = {step.service for step in progress.change.steps if step.is_addition}
            return [name for name in sites if name in added]
    return sites if has_projects else []


def _list_configured_restrictions(view: FleetView, sites: list[str]) -> list[Restriction]:
    """Return the restrictions that the fleet file gives these sites."""
    record = view.read_record(PROXY_GROUP)
    if record.declared_config is not None:
        declared = _read_restrictions(record.declared_config.text)
        return [item for item in declared if item.service in sites]
    # The version that has the rules has yet to arrive, or has left the history.
    closed = {item.service for item in _read_restrictions(record.current_config.text)}
    return [
        Restriction(name, PASSWORD_KEY, NO_PASSWORD_YET) for name in sites if name not in closed
    ]


@lru_cache(maxsize=4)  # The proxy asks after every change of a member.
def _read_restrictions(config: str) -> tuple[Restriction, ...]:
    return tuple(list_restrictions(read_table(config)))
