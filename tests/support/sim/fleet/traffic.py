"""A simulated fleet whose service `web` gets random requests through a proxy on each host.

Rollouts use the proxies' error counts to detect a bad release. During a traffic split, a proxy
counts the new instance (the candidate) and the old instance separately.
"""

from __future__ import annotations

from contextlib import contextmanager
from random import Random
from unittest.mock import AsyncMock, patch

from supervisor.cluster.rollout import traffic_gate, traffic_watch
from supervisor.model.traffic.responses import BUCKETS, GroupCounters, SplitResponses
from supervisor.service import request_counters
from supervisor.service.host import HostResources
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.traffic import TICK_S, Counter, draw_count

GROUP = "web.default"
WRITE_INTERVAL_S = 5.0  # The proxy writes sooner during a split, and after an error.


class Proxy:
    """A fake reverse proxy that counts responses and periodically publishes the counters."""

    def __init__(self):
        self.total, self.sides, self.split_id = Counter(), (Counter(), Counter()), ""
        self.write(0.0)

    def add(self, client, is_error, split, is_candidate):
        self.total.add(client, is_error)
        if split is not None:
            if split.id != self.split_id:
                self.sides, self.split_id = (Counter(), Counter()), split.id
            self.sides[not is_candidate].add(client, is_error)
        if is_error or split is not None:
            self.write_at = 0.0

    def write(self, now):
        split = SplitResponses(*(side.read() for side in self.sides))
        self.files = {"1.json": {GROUP: GroupCounters(self.total.read(), self.split_id, split)}}
        self.write_at = now + WRITE_INTERVAL_S


class VisitedSite:
    """A site that receives `rate` requests per second.

    `error_rates` maps each release to the share of requests that it fails, and `events` collects
    the notifications that the hosts send.
    """

    def __init__(self, fleet, rate, clients, overlap):
        self.fleet, self.rate, self.clients, self.overlap = fleet, rate, clients, overlap
        self.proxies, self.error_rates, self.events = {}, {}, []
        self.failed = 0
        self.has_route = True  # Whether the hosts can connect to each other's services.
        self.new_since = None  # When the new release got its first request.
        self._rng = Random(fleet.world.rng.random())
        self.old, self.new = self.publish(1, "stable"), self.publish(2)

    def publish(self, version, channel="unstable"):
        plan = f"overlap = {str(self.overlap).lower()}\n[health]\nexec = 'true'\n"
        return self.fleet.publish(f"t/web/{version}", {"service.toml": plan}, channel=channel)

    def wait(self, seconds):
        for _ in range(round(seconds / TICK_S)):
            for _ in range(draw_count(self._rng, self.rate * TICK_S)):
                self._request(self._rng.choice(list(self.proxies)))
            for proxy in self.proxies.values():
                if self.fleet.now >= proxy.write_at:
                    proxy.write(self.fleet.now)
            self.fleet.wait(TICK_S)

    def until(self, condition, within_s=600):
        deadline = self.fleet.now + within_s
        while not condition():
            assert self.fleet.now < deadline
            self.wait(0.3)

    def _request(self, host):
        service = host.is_up and host.internals.services.get("web")
        member = service and service.published.last_member
        if not member or not member.serving or not member.web:
            return
        split, release = member.web.split, str(member.pkg)
        is_candidate = split is not None and self._rng.random() < split.share
        if split is not None:
            release = str(service.run.prepared.package.ident) if is_candidate else self.old
        if release == self.new:
            self.new_since = self.new_since or self.fleet.now
        is_error = self._rng.random() < self.error_rates.get(release, 0)
        self.failed += is_error
        self.proxies[host].add(self._rng.randrange(self.clients), is_error, split, is_candidate)

    def send_command(self, command, **fields):
        return self.fleet.hosts[0].send_command(command, group=GROUP, **fields)

    def deploy(self):
        """Start the rollout with the policy of `stead up`."""
        policy = {"max_unavailable": "100%", "count_warm_up": True} if self.overlap else None
        self.send_command("deploy start", release=self.new, policy=policy, despite=True)

    def finish(self):
        self.until(lambda: not self.send_command("deploy status")["open"])
        return self.send_command("deploy status")

    @property
    def alerts(self):
        return [event for event in self.events if event.kind == "degraded"]

    async def notify(self, events):
        self.events += events
        return events, None

    def read_files(self, directory, *_):
        proxies = {host.name: proxy for host, proxy in self.proxies.items()}
        return proxies[directory.name].files if directory.name in proxies else {}

    async def accepts_connections(self, member):
        return self.has_route and any(
            host.is_powered and host.name == member.sys.hostname for host in self.fleet.hosts
        )


@contextmanager
def visited_site(directory, *, rate, hosts=1, overlap=False, clients=BUCKETS, seed=1, age_s=60):
    """Yield a site whose old release has already served requests for `age_s` seconds."""

    def refresh(host):
        return host.request_counters.refresh([host.root.path])

    with simulated_fleet(directory, seed=seed, notify=("https://alerts.test/",)) as fleet:
        site = VisitedSite(fleet, rate, clients, overlap)
        with (
            patch.object(request_counters, "read_counter_files", site.read_files),
            patch.object(HostResources, "refresh_request_counters", refresh),
            patch.object(traffic_gate, "find_page_error", AsyncMock(return_value="")),
            patch.object(traffic_watch, "accepts_connections", site.accepts_connections),
            patch(
                "supervisor.features.notifications.hooks.create_sender", return_value=site.notify
            ),
        ):
            site.proxies = {host: Proxy() for host in fleet.add_hosts(hosts)}
            fleet.hosts[0].apply(GROUP, 1, 'web.domains = "shop.example.org"\n')
            fleet.wait(2)
            fleet.load("t/web", strategy="rolling", policy={"traffic_check": "errors"})
            fleet.until_serving()
            site.wait(age_s)
            yield site
