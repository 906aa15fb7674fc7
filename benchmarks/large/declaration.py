"""Measure how fast a fleet's declaration spreads, and what it costs an idle host.

    python benchmarks/large/declaration.py [--members N] [--services N]

The large ring runs only the gossip protocol. Its declaration pins every host, and each host
responds with its report, which competes with the declaration for bandwidth. The CPU time of a whole
supervisor comes from two simulated fleets of two hosts, of which one has adopted its services.
"""

from __future__ import annotations

import argparse
import cProfile
import gc
import statistics
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from benchmarks.quick import parse_arguments
from benchmarks.report.figure import RATIO, record
from benchmarks.ring_sim import create_settled_ring
from supervisor.fleet.core.declaration import Declaration, DeclaredHost
from supervisor.fleet.core.document import Document, encode_document, pack, revise
from supervisor.fleet.core.host_reports import REPORT_FACT, Report
from supervisor.fleet.core.service_statuses import CONVERGED
from supervisor.gossip.messages import Effect, RecordAccepted, SendDatagram, WriteFrame
from supervisor.model.lock.scopes import FLEET_KEY
from tests.support.sim.fleet.declarations import apply, declare_service
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.gossip.host import Host
from tests.support.sim.gossip.ring import Ring

SPREAD_LIMIT_S = 60.0
SAMPLES = 5


def declare(names: list[str], hosts: list[Host]) -> Declaration:
    return Declaration(
        services={name: declare_service(name) for name in names},
        hosts={
            f"deploy@{host.name}.example.org": DeclaredHost(("web",), host.id.hex())
            for host in hosts
        },
    )


def encode_declaration(names: list[str], hosts: list[Host]) -> bytes:
    content = revise(Document(), declare(names, hosts), 1)
    return encode_document(content, by="ann", at=0.0, summary="")


def measure_spread(members: int, names: list[str]) -> float:
    """Return the virtual seconds until every host has the declaration."""
    ring, hosts = create_settled_ring(members, 1)
    facts = {REPORT_FACT: pack(Report(revision=1, services=dict.fromkeys(names, CONVERGED)))}
    waiting = set(hosts[1:])

    def respond(host: Host, _event: str, _payload: Any, effects: list[Effect]) -> None:
        for effect in effects if host in waiting else ():
            if type(effect) is RecordAccepted and effect.record.key == FLEET_KEY:
                waiting.discard(host)
                ring.world.after(0.025, host.publish, facts)

    ring.listeners.append(respond)
    began_at = ring.world.now
    hosts[0].apply(FLEET_KEY, encode_declaration(names, hosts))
    while waiting and ring.world.now < began_at + SPREAD_LIMIT_S:
        ring.run(0.05)
    return ring.world.now - began_at


def measure_gossip(ring: Ring, seconds: float) -> tuple[int, float]:
    """Return the bytes that an idle ring sends, and its CPU time."""
    sizes: list[int] = []

    def count(_host: Host, _event: str, _payload: Any, effects: list[Effect]) -> None:
        sizes.extend(
            len(item.data) for item in effects if isinstance(item, SendDatagram | WriteFrame)
        )

    ring.listeners.append(count)
    gc.freeze()
    before = time.process_time()
    ring.run(seconds)
    ring.listeners.remove(count)
    return sum(sizes), time.process_time() - before


def compare_gossip(
    members: int, names: list[str], seconds: float
) -> tuple[list[float], list[float]]:
    """Return the traffic and the CPU time with a declaration, relative to a ring without one."""
    plain, _ = create_settled_ring(members, 1, plain=False)
    declared, hosts = create_settled_ring(members, 1, plain=False)
    hosts[0].apply(FLEET_KEY, encode_declaration(names, hosts))
    plain.run(20)
    declared.run(20)
    pairs = [
        (measure_gossip(declared, seconds), measure_gossip(plain, seconds)) for _ in range(SAMPLES)
    ]
    return [new[0] / old[0] for new, old in pairs], [new[1] / old[1] for new, old in pairs]


def measure_supervisors(
    names: list[str], seconds: float, *, is_declared: bool
) -> tuple[list[float], int]:
    """Return samples of idle supervisors' CPU time, and a count of calls, which has no noise."""
    samples = []
    with tempfile.TemporaryDirectory() as directory, simulated_fleet(Path(directory)) as fleet:
        for name in names:
            fleet.publish(f"t/{name}/1")
            fleet.load(f"t/{name}")
        first, _ = fleet.add_hosts(2, roles=("web",))
        if is_declared:
            apply(first, declare(names, []))
        fleet.wait(60)
        for _ in range(SAMPLES):
            gc.freeze()
            before = time.process_time()
            fleet.wait(seconds)
            samples.append(time.process_time() - before)
        with cProfile.Profile() as profile:
            fleet.wait(seconds)
    return samples, sum(entry.callcount for entry in profile.getstats())


def report(name: str, samples: list[float], unit: str, goal: float) -> None:
    record(name, samples, unit, at_most=goal)
    extremes = f"{min(samples):.2f} to {max(samples):.2f}"
    print(f"{name}: {statistics.median(samples):.2f} {unit} ({extremes})", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--members", type=int, default=1000)
    parser.add_argument("--services", type=int, default=50)
    parser.add_argument("--seconds", type=float, default=60, help="the length of one sample")
    args = parse_arguments(parser, members=10, services=1, seconds=6)
    names = [f"service{number}" for number in range(args.services)]
    report("Time until every host has a change", [measure_spread(args.members, names)], "s", 10)
    gc.collect()
    traffic, cpu = compare_gossip(args.members, names, args.seconds / 6)
    report("Idle traffic, relative to no declaration", traffic, RATIO, 1.1)
    report("Idle CPU time of gossip, relative to no declaration", cpu, RATIO, 1.1)
    plain, plain_calls = measure_supervisors(names, args.seconds, is_declared=False)
    declared, calls = measure_supervisors(names, args.seconds, is_declared=True)
    ratios = [new / old for new, old in zip(declared, plain, strict=True)]
    report("Idle CPU time of a supervisor, relative to no declaration", ratios, RATIO, 1.1)
    report("Its function calls, relative to no declaration", [calls / plain_calls], RATIO, 1.1)


if __name__ == "__main__":
    main()
