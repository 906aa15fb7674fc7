"""The `Host` object, which holds a supervisor's resources and components.

It is constructed in daemon.py.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from supervisor.base.part import HostParts
from supervisor.cluster.census_sync import CensusSync
from supervisor.cluster.lease.driver import Leases
from supervisor.cluster.rollout.driver import RolloutDriver
from supervisor.cluster.rollout.observed import ObservedRollouts
from supervisor.cluster.rollout.proposer import Proposer
from supervisor.model.cloud import InstanceLifecycle
from supervisor.model.groups.census import Census
from supervisor.model.secrets.reader import Secrets
from supervisor.model.spec.spec import ServiceGroup
from supervisor.ring.remote_commands.control import RemoteControl
from supervisor.service.data.guard import DataGuard
from supervisor.service.host import HostResources
from supervisor.service.lifecycle_hooks.running_init_hooks import InitHookRegistry
from supervisor.service.protection import BaseFirewall, BaseTunnel


@dataclass(kw_only=True)
class Host(HostResources):
    """The fully assembled host that is passed to services, commands and periodic tasks.

    A periodic task does not need a field in this class. Look it up by type instead, as in
    `host.parts[Sampler]`.
    """

    secrets: Secrets  # Reads the secrets that configurations refer to.
    init_hooks: InitHookRegistry  # Tracks the init hooks that are running.
    sync: CensusSync  # Publishes the local services to the ring, and builds the census.
    firewall: BaseFirewall  # Closes the ports of isolated services.
    tunnel: BaseTunnel  # Provides the addresses of the private network.
    leases: Leases  # Runs the leader elections.
    rollouts: ObservedRollouts  # The groups' rollouts, as this host sees them.
    proposer: Proposer  # Starts and revises rollouts.
    lifecycle: InstanceLifecycle  # Follows the lifecycle of the cloud instance.
    rollout_driver: RolloutDriver  # Carries out this host's part in rollouts.
    remote: RemoteControl  # Sends and receives commands between hosts.
    data_guard: DataGuard = field(default_factory=DataGuard)  # Admits each start of a service.
    parts: HostParts = field(default_factory=HostParts)  # The background components.
    # The errors of unreadable spec files, by service name.
    spec_errors: dict[str, str] = field(default_factory=dict)
    # The last error that prevented a service from being loaded, by group.
    load_errors: dict[ServiceGroup, str] = field(default_factory=dict)
    # The (load balancer, target) pairs that other hosts report as unhealthy.
    reported_unhealthy_targets: frozenset[tuple[str, str]] = frozenset()

    @property
    def census(self) -> Census:
        return self.sync.census

    def use_data_guard(self, guard: DataGuard) -> None:
        self.data_guard = guard

    def set_unhealthy_targets(self, targets: frozenset[tuple[str, str]]) -> bool:
        """Record the load balancer targets that other hosts report as unhealthy.

        Return whether any of them is new.
        """
        new_targets = targets - self.reported_unhealthy_targets
        self.reported_unhealthy_targets = targets
        return bool(new_targets)

    def set_spec_errors(self, errors: dict[str, str]) -> None:
        """Store the errors of the spec files, and wake up any waiting commands."""
        self.spec_errors = errors
        self.changed.notify_all()
