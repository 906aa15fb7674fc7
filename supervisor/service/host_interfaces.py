"""Protocols that define the interfaces between the supervisor's components.

`Host` implements `HostPort`, where "port" means an interface and not a network port. To avoid
circular imports, components import this module instead of host.py, which imports every component.

The census lists the members of all service groups in the ring. The holder is the parent process of
the supervisor and all services.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable, Mapping
from random import Random
from typing import TYPE_CHECKING, Any, Protocol

from hart.ident import Ident

if TYPE_CHECKING:
    from hart.config.secret_reference import SecretReference
    from hart.installed.tree import InstalledTree
    from hart.root import Root
    from supervisor.base.condition import ChangeCondition
    from supervisor.base.journal.writer import Journal
    from supervisor.gossip.messages import MemberId
    from supervisor.gossip.records.records import Records
    from supervisor.holder.client.connection import Exited, HolderClient
    from supervisor.holder.protocol import HeldProcess
    from supervisor.model.cloud import Clouds
    from supervisor.model.groups.census import Census, Sys
    from supervisor.model.groups.config import GroupConfigs
    from supervisor.model.groups.exposure import Exposure, Rejection
    from supervisor.model.groups.files import RingFiles
    from supervisor.model.groups.turns import RolloutRole
    from supervisor.model.lifecycle.order import DependencyState
    from supervisor.model.lifecycle.traffic import Traffic
    from supervisor.model.messages.service_status import IsolationNotice
    from supervisor.model.settings import Settings
    from supervisor.model.spec.spec import ServiceGroup, ServiceSpec
    from supervisor.model.storage.spec_store import SpecDir
    from supervisor.model.template_rendering.secret_values import SecretValues
    from supervisor.model.timeline.core.own_entries import OwnEntries
    from supervisor.ring.member import Ring
    from supervisor.service.depot.depot_access import Depots


class LeasesPort(Protocol):
    """The interface for looking up the leaders of service groups.

    `leader` returns the leader's member ID and lease token. `token` returns the lease token if this
    host is the leader.
    """

    def leader(self, group: ServiceGroup) -> tuple[str, int] | None: ...
    def token(self, group: ServiceGroup) -> int | None: ...
    def step_down(self, group: ServiceGroup, reason: str) -> float | None: ...
    def count_electors(self, group: ServiceGroup) -> int: ...
    def has_quorum(self, group: ServiceGroup) -> bool: ...
    def is_host_empty(self, group: ServiceGroup) -> bool: ...
    def is_founder(self, group: ServiceGroup) -> bool: ...
    def explain_wait_for_data(self, group: ServiceGroup) -> str: ...
    def explain_no_leader(self, group: ServiceGroup) -> str: ...
    def get_member_name(self, member: MemberId) -> str: ...


class RolloutDriverPort(Protocol):
    """The callbacks through which a service takes part in rollouts."""

    def get_role(self, group: ServiceGroup, /) -> RolloutRole: ...
    def list_quarantined(self, group: ServiceGroup, /) -> list[tuple[Ident, str, bool]]: ...
    def describe_outdated(self, group: ServiceGroup, /) -> str: ...
    def before_start(self, service: Any, /) -> None: ...
    def on_failure(self, service: Any, reason: str, /) -> None: ...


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


class SecretsPort(Protocol):
    """The secrets used by this host's services.

    `values` holds the current values for rendering, and `texts_to_redact` the strings to hide.
    """

    values: SecretValues
    texts_to_redact: frozenset[str]

    def set_references(self, service: str, references: Collection[SecretReference], /) -> None: ...
    def set_credentials(self, service: str, credentials: Collection[str], /) -> None: ...
    async def read(self, references: Iterable[SecretReference], /) -> None: ...


class InitHookRegistryPort(Protocol):
    """The init and release hooks that run in the holder. See `InitHookRegistry`.

    A hook that a previous supervisor started is unclaimed until its service takes it over.
    """

    def claim(self, service: str, hook: str | None = None) -> list[HeldProcess]: ...
    def has_unclaimed(self, service: str, hook: str | None = None) -> bool: ...
    def abandon(self, service: str) -> None: ...
    async def wait_for_exit(self, start_id: str, timeout_s: float | None) -> Exited | None: ...


class FirewallPort(Protocol):
    """The component that closes the ports of isolated services. See `Firewall`."""

    @property
    def problem(self) -> IsolationNotice | None: ...
    def list_rejections(self, name: str) -> list[Rejection]: ...

    def get_exposure(self, name: str) -> Exposure | None: ...
    def list_notices(self, spec: ServiceSpec) -> list[IsolationNotice]: ...
    async def prepare_start(self) -> None: ...


class ServiceProcessPort(Protocol):
    @property
    def pid(self) -> int | None: ...


class ServiceRunPort(Protocol):
    @property
    def process(self) -> ServiceProcessPort: ...


class SiblingServicePort(Protocol):
    """Another service on this host. `processes` excludes its main process."""

    @property
    def spec(self) -> ServiceSpec: ...
    @property
    def start_status(self) -> DependencyState: ...
    @property
    def run(self) -> ServiceRunPort: ...
    @property
    def processes(self) -> Mapping[str, SiblingServicePort]: ...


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
    rollout_wakeup: asyncio.Event
    ring: Ring

    @property
    def root(self) -> Root: ...
    @property
    def sys(self) -> Sys: ...
    @property
    def traffic(self) -> Traffic: ...
    @property
    def shutdown_reason(self) -> str: ...
    @property
    def network_problem(self) -> str: ...
    @property
    def secrets(self) -> SecretsPort: ...
    @property
    def services(self) -> Mapping[str, SiblingServicePort]: ...
    @property
    def leases(self) -> LeasesPort: ...
    @property
    def rollout_driver(self) -> RolloutDriverPort: ...
    @property
    def init_hooks(self) -> InitHookRegistryPort: ...
    @property
    def census(self) -> Census: ...
    @property
    def sync(self) -> CensusSyncPort: ...
    @property
    def firewall(self) -> FirewallPort: ...
    def stop_services(self, reason: str) -> None: ...
    def set_unhealthy_targets(self, targets: frozenset[tuple[str, str]]) -> bool: ...
    def set_spec_errors(self, errors: dict[str, str]) -> None: ...
