"""Poll the health of a whole target group and share the result through the ring.

Each host polls its own targets only every few minutes, because that costs one API call per host.
One member polls the whole group much more often with a single call, and publishes the unhealthy
targets in a fact, which is a ring record that only that member writes. A target counts as unhealthy
if the load balancer sends it no requests. See the `unhealthy_targets` module.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from steadlib.errors import SteadError
from supervisor.base import clock
from supervisor.base.condition import sleep_until_tick
from supervisor.base.part import HostPart
from supervisor.features.target_watch.core import unhealthy_targets
from supervisor.gossip.messages import MemberHealth, MemberId
from supervisor.model.groups.fact_view import read_host_fact
from supervisor.model.spec.load_balancer import LoadBalancer

if TYPE_CHECKING:
    from supervisor.features.target_watch.stale_target_cleanup import StaleTargetCleaner
    from supervisor.service.host_interfaces import HostPort

# The interval at which one member polls a whole target group. It matches the default health check
# interval of AWS.
GROUP_POLL_S: Final = 30.0
RESULTS_POLL_S: Final = 5.0  # The interval at which every host reads that member's results.


class TargetHealth(HostPart):
    """The background task that monitors target health on behalf of all hosts.

    `cleaner` supplies the targets that the hosts have published.
    """

    name = "health of targets"

    def __init__(self, host: HostPort, cleaner: StaleTargetCleaner) -> None:
        self._host = host
        self._cleaner = cleaner
        self._unhealthy: frozenset[unhealthy_targets.BalancerTarget] = frozenset()
        self._next_poll_at = 0.0
        self._last_warning = ""

    def facts(self) -> dict[str, bytes]:
        """Return the unhealthy targets that this host has observed, as a ring fact."""
        if not self._unhealthy:
            return {}
        return {unhealthy_targets.FACT: unhealthy_targets.encode_fact(self._unhealthy)}

    async def run(self) -> None:
        """Call `check` periodically until cancelled."""
        while True:
            await sleep_until_tick(RESULTS_POLL_S)
            if self._cleaner.local_targets.targets or self._unhealthy:
                await self.check()

    async def check(self) -> None:
        """Poll the groups that this host watches, if that is due, and read all hosts' results."""
        host = self._host
        this_member = bytes.fromhex(host.sys.member_id)
        live_members = {
            member.id for member in host.ring.members if member.health <= MemberHealth.SUSPECT
        }
        live_members.add(this_member)
        if clock.now() >= self._next_poll_at:
            await self._poll_watched_groups(live_members, this_member)
        self._apply_published_results(live_members)

    async def _poll_watched_groups(
        self, live_members: set[MemberId], this_member: MemberId
    ) -> None:
        """Poll the target groups that are assigned to this member, and publish any change."""
        jitter = 0.9 + self._host.random_source.random() / 5  # From 0.9 to 1.1.
        self._next_poll_at = clock.now() + GROUP_POLL_S * jitter
        registered = self._cleaner.read_registered_targets()
        watched = unhealthy_targets.find_polled_targets(registered, live_members, this_member)
        unhealthy = await self._fetch_unhealthy_targets(watched)
        if unhealthy != self._unhealthy:
            self._unhealthy = unhealthy
            self._host.sync.publish()

    def _apply_published_results(self, live_members: set[MemberId]) -> None:
        """Pass the unhealthy targets that live members have published to this host's services."""
        host = self._host
        unhealthy: set[unhealthy_targets.BalancerTarget] = set()
        for member_id in live_members:
            record = read_host_fact(host.records, member_id, unhealthy_targets.FACT)
            if record is not None and record.body:
                unhealthy.update(unhealthy_targets.parse_fact(record.body))
        has_new_targets = host.set_unhealthy_targets(frozenset(unhealthy))
        if has_new_targets:
            # Drop the cached target health, so that services query the load balancer again.
            host.clouds.clear_cached_readings()
            host.changed.notify_all()

    async def _fetch_unhealthy_targets(
        self, targets_by_balancer: dict[str, set[str]]
    ) -> frozenset[unhealthy_targets.BalancerTarget]:
        """Return the targets that receive no requests.

        If a target group cannot be queried, its previous result is kept.
        """
        unhealthy: set[unhealthy_targets.BalancerTarget] = set()
        warning = ""
        for balancer, targets in targets_by_balancer.items():
            try:
                load_balancer = LoadBalancer.parse(balancer)
                provider = self._host.clouds.get_balancer_provider(load_balancer)
                readings = await provider.balancers.read_all(load_balancer)
            except (SteadError, OSError) as error:
                warning = (
                    f"cannot check the health of target group {balancer} for the ring: {error}"
                )
                unhealthy |= {
                    (previous_balancer, target)
                    for previous_balancer, target in self._unhealthy
                    if previous_balancer == balancer
                }
            else:
                unhealthy |= {
                    (balancer, target)
                    for target in unhealthy_targets.find_unhealthy_targets(targets, readings)
                }
        if warning != self._last_warning and warning:
            self._host.journal.write("ring", "load balancer", warning, level="warning")
        self._last_warning = warning
        return frozenset(unhealthy)
