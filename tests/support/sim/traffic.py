"""Simulate a site's requests during a rollout, and evaluate them with the production code.

Stead compares the error rate of a new release (the candidate) with that of the old release. The old
rate comes from instances that still run it (the control), or from its history (the baseline).

`python -m tests.support.sim.traffic 1000` prints how many good releases were rolled back, and how
many requests a bad release failed. This module models only the order of the hosts and the delays
between them. fleet/traffic.py is slower, but runs whole supervisors.
"""

from __future__ import annotations

import statistics
import sys
from dataclasses import dataclass
from itertools import product
from random import Random
from typing import NamedTuple

from msgspec.structs import replace

from steadlib.limits import NOTIFY_POLL_S
from supervisor.cluster.rollout import traffic_gate, traffic_watch
from supervisor.model.traffic.comparison import BaselineComparison, SplitComparison
from supervisor.model.traffic.evidence import MIN_REQUESTS
from supervisor.model.traffic.history import HISTORY_REQUESTS, HISTORY_S
from supervisor.model.traffic.judge import UpdateJudge
from supervisor.model.traffic.responses import BUCKETS, Responses, SplitResponses
from supervisor.model.traffic.tally import Tally, pool
from supervisor.model.verdict import Level

TICK_S = 0.1
LAG_TICKS = 3  # The delay until a verdict has reached the proxy, or the other hosts.
GOSSIP_TICKS = 10  # The interval at which a host sees the tallies of the others.
RESTART_S = 3.0
COMBINATIONS = list(product([0.5, 4, 50], [1, 3], [True, False]))  # Rate, hosts and overlap.
DISTURBANCES = ("noise", "failing endpoint", "hostile client", "database outage", "blips")


@dataclass(frozen=True, kw_only=True)
class Site:
    """A site's traffic on each host. Times are relative to the start of the comparison."""

    rate: float
    hosts: int = 3
    has_control: bool = True  # Whether the old and the new instance overlap.
    age_s: float = 3600.0  # How long the old release has been counted.
    new_error_rate: float = 0.0  # The errors that only the new release has.
    noise: float = 0.0
    failing_share: float = 0.0  # The share of requests to an endpoint that always fails.
    hostile_rate: float = 0.0
    hostile_from_s: float = 0.0
    outages: tuple[tuple[float, float], ...] = ()

    def generate(self, rng, now):
        """Yield (client, fails on any release) for the requests of one tick."""
        is_down = any(start <= now < end for start, end in self.outages)
        for _ in range(draw_count(rng, self.rate * TICK_S)):
            yield rng.randrange(BUCKETS), is_down or rng.random() < self.noise + self.failing_share
        if now >= self.hostile_from_s:
            yield from [(7, True)] * draw_count(rng, self.hostile_rate * TICK_S)


def draw_count(rng, mean):
    """Draw from a Poisson distribution."""
    count, elapsed = 0, rng.expovariate(1)
    while elapsed < mean:
        count, elapsed = count + 1, elapsed + rng.expovariate(1)
    return count


class Counter:
    """The numbers of requests and errors in each bucket of clients."""

    def __init__(self):
        self.requests, self.errors = [0] * BUCKETS, [0] * BUCKETS

    def add(self, client, is_error):
        self.requests[client] += 1
        self.errors[client] += is_error

    def read(self):
        return Responses(tuple(self.requests), tuple(self.errors))


class Host:
    """A host that serves requests. `comparison` is set while the host is being updated."""

    def __init__(self, site, rng):
        self.site, self.rng = site, rng
        self.judge, self.comparison, self.is_done = UpdateJudge(), None, False
        self.tally = self.round_start = Tally(baseline=self._draw_baseline())
        self.candidate, self.control = Counter(), Counter()
        self.peers = self.pooled = Tally()
        self._received = None

    def _draw_baseline(self):
        site, baseline = self.site, Counter()
        period_s = min(site.age_s, max(HISTORY_S, HISTORY_REQUESTS / site.rate))
        for client in range(BUCKETS):
            baseline.requests[client] = requests = int(site.rate * period_s + client) // BUCKETS
            errors = draw_count(self.rng, requests * (site.noise + site.failing_share))
            baseline.errors[client] = min(requests, errors)
        return baseline.read()

    @property
    def runs_base(self):
        return not self.is_done and (self.comparison is None or self.site.has_control)

    def begin(self, now):
        self.round_start = self.tally
        if self.site.has_control:
            has_traffic = self.site.rate * traffic_gate.RECENT_TRAFFIC_S >= MIN_REQUESTS
            patience_s = traffic_gate.PATIENCE_MAX_S if has_traffic else traffic_gate.PATIENCE_MIN_S
            self.comparison = SplitComparison(
                started_at=now, min_duration_s=3, patience_s=patience_s, judge=self.judge
            )
        else:
            self.comparison = BaselineComparison(
                started_at=now, duration_s=10, baseline=self.tally.baseline, judge=self.judge
            )

    def serve(self, now, has_control):
        """Serve one tick, and return the number of requests that the new release failed."""
        failed, share = 0, float(self.is_done)
        if self.comparison:
            share = self.comparison.share if has_control else 1.0
        requests = list(self.site.generate(self.rng, now))
        for client, is_error in requests:
            if self.rng.random() >= share:
                self.control.add(client, is_error)
                continue
            is_new_error = not is_error and self.rng.random() < self.site.new_error_rate
            self.candidate.add(client, is_error or is_new_error)
            failed += is_new_error
        if requests:
            self.tally = replace(
                self.tally, candidate=self.candidate.read(), control=self.control.read()
            )
            self.pooled = pool([self.tally, self.peers])
        return failed

    def receive(self, tallies):
        if tallies != self._received:
            self._received, self.peers = tallies, pool(tallies)
            self.pooled = pool([self.tally, self.peers])

    def finds_failure(self, now, *, is_open, has_control):
        """Update the comparison, and return whether it shows that the new release is bad."""
        lag_s = traffic_watch.LAG_S + traffic_watch.POLL_S if self.peers.candidate.requests else 0
        self.judge.update(
            self.pooled, now, can_roll_back=is_open, has_control=has_control, lag_s=lag_s
        )
        if comparison := self.comparison:
            round_number, start = comparison.round, self.round_start
            responses = SplitResponses(
                self.tally.candidate - start.candidate, self.tally.control - start.control
            )
            verdict = comparison.update(responses, now)
            if verdict.failure:
                return True
            if verdict.is_final:
                self.comparison, self.is_done = None, True
            if comparison.round != round_number:
                self.round_start = self.tally
        return self.judge.level is Level.FAILED and bool(self.comparison or self.is_done)


class Outcome(NamedTuple):
    is_rolled_back: bool
    failed: int  # The requests that the new release has failed until the rollback or the alert.
    is_reported: bool = False
    seconds: float = 0.0


def roll_out(site, seed, *, watch_s=0.0):
    """Update the hosts as `stead up` does, and watch them for `watch_s` after the rollout."""
    rng = Random(seed)
    hosts = [Host(site, rng) for _ in range(site.hosts)]
    waiting = list(hosts)
    failed = tick = 0
    idle_since = -RESTART_S
    while (now := tick * TICK_S) < idle_since + RESTART_S + watch_s or waiting:
        while waiting and (site.has_control or now >= idle_since + RESTART_S):
            waiting.pop().begin(now)
            idle_since = now
        if any(host.comparison for host in hosts):
            idle_since = now
        is_open = bool(waiting) or idle_since == now
        has_control = any(host.runs_base for host in hosts)
        for host in hosts:
            if tick % GOSSIP_TICKS == 0:
                host.receive([peer.tally for peer in hosts if peer is not host])
            failed += host.serve(now, has_control)
        if any(host.finds_failure(now, is_open=is_open, has_control=has_control) for host in hosts):
            ticks = LAG_TICKS + (0 if is_open else round(NOTIFY_POLL_S / TICK_S))
            failed += sum(host.serve(now, has_control) for host in hosts * ticks)
            return Outcome(is_open, failed, not is_open, now + ticks * TICK_S)
        tick += 1
    return Outcome(False, failed)


def draw_good_site(seed):
    """Return one of the combinations, with background errors and a short or a long history."""
    rng = Random(f"site {seed}")
    rate, hosts, overlap = COMBINATIONS[seed % len(COMBINATIONS)]
    noise, age_s = rng.choice([0.001, 0.01, 0.02, 0.05]), rng.choice([30, 300, 3600])
    return Site(rate=rate / hosts, hosts=hosts, has_control=overlap, noise=noise, age_s=age_s)


def roll_out_bad_releases(rate, hosts, overlap, seeds, **options):
    site = Site(rate=rate / hosts, hosts=hosts, has_control=overlap, new_error_rate=0.2, **options)
    return [roll_out(site, seed, watch_s=600) for seed in seeds]


def draw_disturbed_site(seed):
    """Return a site whose release is good, with one or two disturbances."""
    rng = Random(-seed)
    has_control = rng.random() < 0.75
    values = {}
    for disturbance in rng.sample(DISTURBANCES, rng.choice([1, 2])):
        start = rng.uniform(-2, 8)
        if disturbance == "noise":
            values["noise"] = rng.choice([0.001, 0.01, 0.05])
        elif disturbance == "failing endpoint":
            values["failing_share"] = rng.uniform(0.02, 0.3)
        elif disturbance == "hostile client":
            values |= {"hostile_rate": rng.choice([1, 10, 50]), "hostile_from_s": start}
        elif disturbance == "database outage" and has_control:
            # Without a control, the supervisor consults the database's health instead.
            values["outages"] = ((start, start + rng.uniform(2, 30)),)
        else:
            values.setdefault("outages", ((start, start + rng.uniform(0.1, 1)),))
    hosts = 3 if has_control else 1
    return Site(rate=rng.choice([2, 17, 50]), hosts=hosts, has_control=has_control, **values)


def list_false_rollbacks(seeds, draw_site=draw_disturbed_site):
    return [seed for seed in seeds if roll_out(draw_site(seed), seed).is_rolled_back]


def print_bad_releases(count, **options):
    print(f"{count} releases that fail 20% of the requests, with {options or 'the defaults'}:")
    for rate, hosts, overlap in COMBINATIONS:
        runs = roll_out_bad_releases(rate, hosts, overlap, range(count), **options)
        failed, seconds = [run.failed for run in runs], [run.seconds for run in runs]
        print(
            f"  {rate=} {hosts=} {overlap=}: {sum(run.is_rolled_back for run in runs)} rolled "
            f"back, {sum(run.is_reported for run in runs)} reported; median and maximum: "
            f"{statistics.median(failed):g}, {max(failed)} failed requests, "
            f"{statistics.median(seconds):.1f}, {max(seconds):.1f} s"
        )


if __name__ == "__main__":
    seeds = range(int(sys.argv[1]))
    print("good releases that were rolled back:", list_false_rollbacks(seeds, draw_good_site))
    print("good releases that were rolled back in a disturbance:", list_false_rollbacks(seeds))
    print_bad_releases(len(seeds) // 10)
    print_bad_releases(len(seeds) // 10, noise=0.01, age_s=60)
