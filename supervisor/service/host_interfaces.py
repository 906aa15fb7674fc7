"""The interfaces through which services call the layers above them, which they cannot import.

`Host` in api/host.py implements `HostPort`, where "port" means an interface.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from random import Random
from typing import TYPE_CHECKING, Protocol

from hart.ident import Ident

if TYPE_CHECKING:
    from hart.installed.tree import InstalledTree
    from hart.root import Root
    from supervisor.base.condition import ChangeCondition
    from supervisor.base.journal.writer import Journal
    from supervisor.gossip.messages import MemberId
    from supervisor.gossip.records.records import Records
    from supervisor.holder.client.connection import HolderClient
    from supervisor.model.cloud import Clouds
    from supervisor.model.groups.census import Census, Sys
    from supervisor.model.groups.config import GroupConfigs
    from supervisor.model.groups.files import RingFiles
    from supervisor.model.groups.replacements import Replacements
    from supervisor.model.groups.turns import RolloutRole
    from supervisor.model.lifecycle.traffic import Traffic
    from supervisor.model.secrets.reader import Secrets
    from supervisor.model.settings import Settings
    from supervisor.model.site_access import SiteRestrictions
    from supervisor.model.spec.spec import ServiceGroup, ServiceSpec
    from supervisor.model.storage.spec_store import SpecDir
    from supervisor.model.timeline.core.own_entries import OwnEntries
    from supervisor.ring.member import Ring
    from supervisor.service.data.guard import DataGuard
    from supervisor.service.depot.depot_access import Depots
    from supervisor.service.instance import Service
    from supervisor.service.lifecycle_hooks.running_init_hooks import InitHookRegistry
    from supervisor.service.protection import BaseFirewall, BaseTunnel
    from supervisor.service.request_counters import RequestCounters


class LeasesPort(Protocol):
    """The interface for looking up the leaders of service groups.

    `leader` returns the leader's member ID and lease token. `token` returns the lease token if this
    host is the leader.
    """

    def leader(self, group: ServiceGroup) -> tuple[str, int] | None: ...
    def token(self, group: ServiceGroup) -> int | None: ...
    def step_down(self, group: ServiceGroup, reason: str) -> float | None: ...
    def get_recovery_term(self, group: ServiceGroup) -> int: ...

    def get_handover_term(self, group: ServiceGroup) -> int: ...
    def count_electors(self, group: ServiceGroup) -> int: ...
    def list_elector_ids(self, group: ServiceGroup) -> list[str]: ...
    def has_quorum(self, group: ServiceGroup) -> bool: ...
    def keeps_notes(self, group: ServiceGroup) -> bool: ...
    def is_host_empty(self, group: ServiceGroup) -> bool: ...
    def is_founder(self, group: ServiceGroup) -> bool: ...
    def explain_wait_for_data(self, group: ServiceGroup) -> str: ...
    def explain_no_leader(self, group: ServiceGroup) -> str: ...
    def get_member_name(self, member: MemberId) -> str: ...


class RolloutDriverPort(Protocol):
    """The callbacks through which a service takes part in rollouts."""

    def get_role(self, group: ServiceGroup, /) -> RolloutRole: ...
    def follows_rollouts(self, spec: ServiceSpec, /) -> bool: ...
    def is_fleet_group(self, group: ServiceGroup, /) -> bool: ...
    def is_changed_by_fleet(self, group: ServiceGroup, /) -> bool: ...
    def list_quarantined(self, group: ServiceGroup, /) -> list[tuple[Ident, str, bool]]: ...
    def describe_outdated(self, group: ServiceGroup, /) -> str: ...
    def before_start(self, service: Service, /) -> None: ...
    def on_failure(self, service: Service, reason: str, /, *, log_command: str = "") -> None: ...


class CensusSyncPort(Protocol):
    """The component that synchronizes the local services with the census.

    Attributes:
        is_initial_sync_complete: Whether the initial sync with the ring has finished.
        hold_reason: The reason why no service may start yet, or "".
        publish_errors: For each service group whose state cannot be published, the reason.
        services_notified: Signals that the services have been notified of a change in the ring.
        waiting_reason: The reason why this host cannot yet tell whether its groups have a last good
            state, meaning a release and configuration that are known to work.
        render_census: The census with which running services render their files.
    """

    is_initial_sync_complete: bool
    publish_errors: dict[str, str]
    services_notified: ChangeCondition

    @property
    def hold_reason(self) -> str: ...
    @property
    def waiting_reason(self) -> str: ...
    @property
    def census(self) -> Census: ...
    @property
    def render_census(self) -> Census: ...
    def refresh_render_census(self) -> Census: ...
    def publish(self) -> None: ...
    async def run_initial_sync(self) -> None: ...
    def service_changed(self, *, immediately: bool) -> None: ...
    def notify_services_soon(self) -> None: ...
    async def wait_for_initial_sync(self, timeout_s: float) -> None: ...


class HostPort(Protocol):
    """The interface that the host offers to its components.

    Most attributes are described in `HostResources` in host.py.

    Attributes:
        local_timeline: The timeline events that only this host can observe, such as crashes.
        can_switch_user: Whether services run as the users that their packages name.
        random_source: The random number generator for jitter.
        reported_unhealthy_targets: The (load balancer, target) pairs that another host reports as
            unhealthy.
        spec_errors: The error for each spec file that cannot be used.
        load_errors: The reason for each service that could not be loaded.
        init_hooks: The init and release hooks that are running.
    """

    settings: Settings
    installed_packages: InstalledTree
    holder: HolderClient
    depots: Depots
    specs: SpecDir
    group_configs: GroupConfigs
    group_files: RingFiles
    records: Records
    journal: Journal
    local_timeline: OwnEntries
    can_switch_user: bool
    environ: Mapping[str, str]
    random_source: Random
    tasks: asyncio.TaskGroup
    clouds: Clouds
    reported_unhealthy_targets: frozenset[tuple[str, str]]
    changed: ChangeCondition
    spec_errors: dict[str, str]
    load_errors: dict[ServiceGroup, str]
    request_counters: RequestCounters
    rollout_wakeup: asyncio.Event
    ring: Ring
    firewall: BaseFirewall
    tunnel: BaseTunnel
    data_guard: DataGuard

    @property
    def root(self) -> Root: ...
    @property
    def sys(self) -> Sys: ...
    @property
    def traffic(self) -> Traffic: ...
    @property
    def replacements(self) -> Replacements: ...
    @property
    def site_restrictions(self) -> SiteRestrictions: ...
    @property
    def shutdown_reason(self) -> str: ...
    @property
    def secrets(self) -> Secrets: ...
    @property
    def services(self) -> dict[str, Service]: ...
    @property
    def leases(self) -> LeasesPort: ...
    @property
    def rollout_driver(self) -> RolloutDriverPort: ...
    @property
    def init_hooks(self) -> InitHookRegistry: ...
    @property
    def census(self) -> Census: ...
    @property
    def sync(self) -> CensusSyncPort: ...
    def stop_services(self, reason: str) -> None: ...
    def set_unhealthy_targets(self, targets: frozenset[tuple[str, str]]) -> bool: ...
    def set_spec_errors(self, errors: dict[str, str]) -> None: ...
    async def refresh_request_counters(self) -> None: ...
