"""Simulate the requests of a site during a rollout, and judge them with the production code.

    python -m tests.sim.traffic 1000

This prints how many good releases were rolled back, and how many requests a bad release failed.
"""

from __future__ import annotations

import statistics
import sys
from dataclasses import dataclass
from random import Random

from supervisor.model.traffic.comparison import BaselineComparison, SplitComparison
from supervisor.model.traffic.responses import BUCKETS, Responses, SplitResponses

TICK_S = 0.1
LAG_TICKS = 3  # The delay until a verdict has reached the proxy, or the other hosts.
DISTURBANCES = ("noise", "failing endpoint", "hostile client", "database outage", "blips")


@dataclass(frozen=True, kw_only=True)
class Site:
    """A site's traffic on each host. Times are relative to the start of the comparison."""

    rate: float
    hosts: int = 3
    has_control: bool = True
    new_error_rate: float = 0.0  # The errors that only the new release has.
    noise: float = 0.0
    failing_share: float = (
        0.0  # The share of the requests that go to an endpoint that always fails.
    )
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
    def __init__(self):
        self.requests, self.errors = [0] * BUCKETS, [0] * BUCKETS

    def add(self, client, is_error):
        self.requests[client] += 1
        self.errors[client] += is_error

    def read(self):
        return Responses(tuple(self.requests), tuple(self.errors))


class Host:
    def __init__(self, site, rng):
        self.site, self.rng = site, rng
        self.candidate, self.control = Counter(), Counter()
        self.verdict = None
        if site.has_control:
            self.comparison = SplitComparison(started_at=0, min_duration_s=3, patience_s=9)
        else:
            baseline = Counter()
            for tick in range(-300, 0):
                for client, is_error in site.generate(rng, tick * TICK_S):
                    baseline.add(client, is_error)
            self.comparison = BaselineComparison(
                started_at=0, duration_s=10, baseline=baseline.read()
            )

    def serve(self, now):
        """Serve one tick, and return the number of requests that the new release failed."""
        failed = 0
        share = 1.0 if self.verdict and not self.verdict.failure else self.comparison.share
        for client, is_error in self.site.generate(self.rng, now):
            if self.rng.random() >= share:
                self.control.add(client, is_error)
                continue
            is_new_error = not is_error and self.rng.random() < self.site.new_error_rate
            self.candidate.add(client, is_error or is_new_error)
            failed += is_new_error
        return failed

    def judge(self, now):
        round_number = self.comparison.round
        responses = SplitResponses(self.candidate.read(), self.control.read())
        if (verdict := self.comparison.update(responses, now)).is_final:
            self.verdict = verdict
        if self.comparison.round != round_number:
            self.candidate, self.control = Counter(), Counter()


def roll_out(site, seed):
    """Update all hosts at once. Return whether they rolled back, and the requests that failed."""
    rng = Random(seed)
    hosts = [Host(site, rng) for _ in range(site.hosts)]
    failed = tick = 0
    while undecided := [host for host in hosts if host.verdict is None]:
        tick += 1
        failed += sum(host.serve(tick * TICK_S) for host in hosts)
        for host in undecided:
            host.judge(tick * TICK_S)
        if any(host.verdict and host.verdict.failure for host in hosts):
            failed += sum(host.serve(tick * TICK_S) for host in hosts * LAG_TICKS)
            return True, failed
    return False, failed


def disturb(seed):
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


def list_false_rollbacks(seeds):
    return [seed for seed in seeds if roll_out(disturb(seed), seed)[0]]


if __name__ == "__main__":
    count = int(sys.argv[1])
    print(f"good releases that were rolled back, of {count}:", list_false_rollbacks(range(count)))
    for error_rate in (1.0, 0.2, 0.05):
        runs = [roll_out(Site(rate=50 / 3, new_error_rate=error_rate), seed) for seed in range(200)]
        failures = [failed for is_rolled_back, failed in runs if is_rolled_back]
        print(
            f"{error_rate:.0%} errors: {len(failures)} of {len(runs)} rolled back; "
            f"failed requests: median {statistics.median(failures):g}, maximum {max(failures)}"
        )
