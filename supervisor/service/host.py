"""Define the objects and the state that the supervisor's components on one host share."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from random import Random

from msgspec import Struct

from hart.installed.tree import InstalledTree
from hart.root import Root
from supervisor.base.condition import ChangeCondition
from supervisor.base.journal.writer import Journal
from supervisor.gossip.records.records import Records
from supervisor.holder.client.connection import HolderClient
from supervisor.model.cloud import Clouds
from supervisor.model.groups.census import Sys
from supervisor.model.groups.config import GroupConfigs
from supervisor.model.groups.files import RingFiles
from supervisor.model.groups.replacements import Replacements
from supervisor.model.lifecycle.traffic import Traffic
from supervisor.model.settings import Settings
from supervisor.model.site_access import SiteRestrictions
from supervisor.model.storage.spec_store import SpecDir
from supervisor.model.timeline.core.own_entries import OwnEntries
from supervisor.ring.member import Ring
from supervisor.service.depot.depot_access import Depots
from supervisor.service.instance import Service
from supervisor.service.request_counters import REQUEST_COUNTERS_DIR, RequestCounters


class HostState(Struct):
    """The values that are replaced while the supervisor runs."""

    sys: Sys  # This host's name, address and version, which templates see as `sys`.
    traffic: Traffic = Traffic.ALL  # The requests that this host's services should receive.
    shutdown_reason: str = ""  # The reason why all services are being stopped, or "".
    replacements: Replacements = Replacements()  # The services that take the place of others.
    site_restrictions: SiteRestrictions = SiteRestrictions()


@dataclass(kw_only=True)
class HostResources:
    """The objects from which the components of a host are built.

    The components and the finished `Host` refer to the same objects, so these fields must never be
    reassigned. Values that change belong in `state`.
    """

    settings: Settings
    installed_packages: InstalledTree  # The installed packages.
    holder: HolderClient  # The connection to the parent process, which starts all services.
    depots: Depots  # The client for the servers that store packages.
    specs: SpecDir  # The files with the settings of the loaded services.
    group_configs: GroupConfigs  # The configuration of each service group.
    group_files: RingFiles  # The files that were uploaded to service groups.
    records: Records  # This host's copy of the data that the ring replicates.
    journal: Journal  # The log of the supervisor's decisions.
    ring: Ring  # This host's membership in the cluster of supervisors.
    state: HostState
    can_switch_user: bool  # Whether services run as the users that their packages name.
    environ: Mapping[str, str]
    random_source: Random  # The random number generator for jitter.
    tasks: asyncio.TaskGroup
    clouds: Clouds
    services: dict[str, Service] = field(default_factory=dict)
    changed: ChangeCondition = field(default_factory=ChangeCondition)  # Signals every state change.
    request_counters: RequestCounters = field(default_factory=RequestCounters)
    # The entries that this host contributes to `stead events`.
    local_timeline: OwnEntries = field(default_factory=OwnEntries)
    # Wakes the rollout driver.
    rollout_wakeup: asyncio.Event = field(default_factory=asyncio.Event)
    # The reason for each stop request.
    stop_requests: asyncio.Queue[str] = field(default_factory=asyncio.Queue)

    @property
    def root(self) -> Root:
        return self.settings.root

    @property
    def sys(self) -> Sys:
        return self.state.sys

    @property
    def replacements(self) -> Replacements:
        return self.state.replacements

    @property
    def site_restrictions(self) -> SiteRestrictions:
        return self.state.site_restrictions

    @property
    def traffic(self) -> Traffic:
        """The requests that the services of this host receive."""
        return self.state.traffic

    @property
    def shutdown_reason(self) -> str:
        """The reason why all services are being stopped, or an empty string."""
        return self.state.shutdown_reason

    async def refresh_request_counters(self) -> None:
        """Read the response counters of this host's reverse proxies."""
        await self.request_counters.refresh(
            [
                self.root.service(name) / REQUEST_COUNTERS_DIR
                for name, service in self.services.items()
                if service.run.prepared is not None and service.run.prepared.receives_routes
            ]
        )

    def stop_services(self, reason: str) -> None:
        """Prevent any further service from starting."""
        self.state.shutdown_reason = reason

    def set_gateway_address(self, ip: str, port: int) -> None:
        self.state.sys = replace(self.sys, http_gateway_ip=ip, http_gateway_port=port)

    def use_replacements(self, replacements: Replacements) -> None:
        self.state.replacements = replacements

    def use_site_restrictions(self, restrictions: SiteRestrictions) -> None:
        self.state.site_restrictions = restrictions

    def set_traffic(self, traffic: Traffic) -> None:
        self.state.traffic = traffic
