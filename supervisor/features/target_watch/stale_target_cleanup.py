"""Publish this host's load balancer targets and deregister those of crashed hosts.

Each host lists its targets in a fact, which is a ring record that only that host writes. The cloud
API is called only if a service on this host uses one of that cloud's load balancers. A failed call
is reported once and retried later. `find_orphaned_targets` decides which member removes which
targets.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from steadlib.errors import SteadError
from supervisor.base.part import HostPart
from supervisor.features.target_watch.core.stale_targets import (
    FACT,
    HostTargets,
    find_orphaned_targets,
)
from supervisor.gossip.messages import MemberHealth, MemberId
from supervisor.model.cloud import CloudInstance, Instances
from supervisor.model.groups.fact_view import read_host_fact
from supervisor.model.spec.load_balancer import LoadBalancer, strip_balancer_options

if TYPE_CHECKING:
    from supervisor.service.host_interfaces import HostPort

# The interval between checks for the targets of crashed hosts. One member makes one API call for
# each such host.
CLEANUP_INTERVAL_S: Final = 60.0


class InMemoryTarget:
    """An in-memory record of the target that another host registered for a service."""

    def __init__(self, target: str) -> None:
        self._target = target

    def get(self) -> str:
        return self._target

    def set(self, target: str) -> None:
        self._target = target


class StaleTargetCleaner(HostPart):
    """The background task that deregisters the targets that crashed hosts left behind."""

    name = "targets of crashed hosts"

    def __init__(self, host: HostPort) -> None:
        self._host = host
        # The (member, load balancer, target) tuples that this host has already deregistered.
        self._removed: set[tuple[MemberId, str, str]] = set()
        self._last_warning = ""
        self._published: HostTargets | None = None

    @property
    def local_targets(self) -> HostTargets:
        """The targets that this host has registered, with its cloud instance if that is known."""
        pairs = {
            (balancer, target)
            for service in self._host.services.values()
            for name, target in service.records.current.targets.items()
            if (balancer := strip_balancer_options(name))
        }
        targets = tuple(sorted(pairs))
        instance = self._get_instance_api(targets).cached_local_instance if targets else None
        if instance is None:
            return HostTargets(targets=targets)
        return HostTargets(
            instance=instance.instance_id,
            account=instance.account,
            region=instance.region,
            targets=targets,
        )

    def _get_instance_api(self, targets: Sequence[tuple[str, str]]) -> Instances:
        """Return the instance API of the cloud that these targets belong to.

        A host runs in only one cloud, so the first target identifies it.
        """
        first_balancer, _ = targets[0]
        return self._host.clouds.get_balancer_provider(LoadBalancer.parse(first_balancer)).instances

    def facts(self) -> dict[str, bytes]:
        """Return this host's targets as a ring fact, or no facts if it has no targets."""
        self._published = self.local_targets
        return {FACT: self._published.body()} if self._published.targets else {}

    async def run(self) -> None:
        """Call `refresh` periodically until cancelled."""
        while True:
            jitter = 0.9 + self._host.random_source.random() / 5  # From 0.9 to 1.1.
            await asyncio.sleep(CLEANUP_INTERVAL_S * jitter)
            try:
                await self.refresh()
            except (SteadError, OSError) as error:
                self._warn_once(
                    f"cannot deregister the load balancer targets of crashed hosts: {error}"
                )
            else:
                self._last_warning = ""

    async def refresh(self) -> None:
        """Publish changes to this host's targets and remove the targets of dead hosts."""
        host = self._host
        if not (targets := self.local_targets.targets):
            if self._published is not None and self._published.targets:
                host.sync.publish()
            return
        # Look up this host's instance. The result is cached and becomes part of the fact.
        await self._get_instance_api(targets).fetch_local_instance()
        if self.local_targets != self._published:
            host.sync.publish()
        await self._remove_orphaned_targets()

    async def _remove_orphaned_targets(self) -> None:
        """Deregister the targets of dead members whose cloud instances have ended."""
        host = self._host
        this_member = bytes.fromhex(host.sys.member_id)
        registered = self.read_registered_targets()
        live_members = {
            member.id for member in host.ring.members if member.health <= MemberHealth.SUSPECT
        }
        live_members.add(this_member)
        # Forget the members that have returned or left the ring.
        self._removed = {
            (member, balancer, target)
            for member, balancer, target in self._removed
            if member in registered and member not in live_members
        }
        for member, pairs in find_orphaned_targets(registered, live_members, this_member).items():
            stale_targets = [pair for pair in pairs if (member, *pair) not in self._removed]
            if stale_targets and await self._has_instance_ended(registered[member]):
                for balancer, target in stale_targets:
                    await self._remove(member, registered[member].instance, balancer, target)

    def read_registered_targets(self) -> dict[MemberId, HostTargets]:
        """Return the targets that each ring member has registered."""
        registered = {}
        for member in self._host.ring.members:
            record = read_host_fact(self._host.records, member.id, FACT)
            if record is None or record.body is None:
                continue
            targets = HostTargets.parse(record.body)
            if targets is not None:
                registered[member.id] = targets
        return registered

    async def _has_instance_ended(self, host_targets: HostTargets) -> bool:
        instance = CloudInstance(
            instance_id=host_targets.instance,
            account=host_targets.account,
            region=host_targets.region,
        )
        return await self._get_instance_api(host_targets.targets).is_terminated(instance)

    async def _remove(self, member: MemberId, instance: str, balancer: str, target: str) -> None:
        host = self._host
        load_balancer = LoadBalancer.parse(balancer)
        # An entry deregisters the target that it finds in its store, so give it a store that holds
        # the crashed host's target. Deregistering uses neither the port nor the service name.
        target_store = InMemoryTarget(target)
        entry = host.clouds.get_balancer_provider(load_balancer).balancers.get_entry(
            load_balancer, port=lambda: 0, service="", memory=target_store
        )
        await entry.remove()
        self._removed.add((member, balancer, target))
        host.journal.write(
            "ring",
            "load balancer",
            f"deregistered {entry}: its host crashed, and instance {instance} is stopped or "
            "terminated",
        )

    def _warn_once(self, message: str) -> None:
        if message != self._last_warning:
            self._last_warning = message
            self._host.journal.write("ring", "load balancer", message, level="warning")
