"""Benchmark the ring's production logic in the simulator, using virtual time.

    python benchmarks/ring_sim.py                     all sections (about 15 minutes)
    python benchmarks/ring_sim.py spread crash        selected sections
    python benchmarks/ring_sim.py --seed 7 --quick    a smoke test with small rings

The sections are spread, crash, lifeguard, partition, idle, speed and large. Each row shows what was
measured, the goal, the result, and whether the goal was met. Only `speed`, which measures CPU time,
depends on the machine.

The simulated network has a one-way latency of 0.5 to 1.5 ms and no faults other than the stated
packet loss. Repeated runs use consecutive seeds, starting at --seed.
"""

from __future__ import annotations

import argparse
import cProfile
import gc
import pstats
import statistics
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.fleet_pages import resident_mib
from benchmarks.quick import parse_arguments
from supervisor.gossip.messages import (
    Effect,
    MemberChanged,
    MemberHealth,
    RecordAccepted,
    SendDatagram,
)
from supervisor.gossip.presets import LAN, Preset
from tests.support.sim.gossip.checkers import view_differences
from tests.support.sim.gossip.host import Host
from tests.support.sim.gossip.ring import Ring

FACT: Final = {"service/web.default": b"x" * 120}


@dataclass(frozen=True, slots=True)
class Row:
    """One row of the results table. `met` is None if the row has no goal."""

    description: str
    goal: str
    result: str
    is_goal_met: bool | None

    def __str__(self) -> str:
        return (
            f"| {self.description} | {self.goal} | {self.result} | "
            f"{'-' if self.is_goal_met is None else 'yes' if self.is_goal_met else '**no**'} |"
        )


@dataclass(frozen=True, slots=True)
class SimulationSettings:
    """The seed and the scale of the simulations."""

    seed: int
    members: int  # The number of members in the largest ring.
    runs: int
    lifeguard_hours: float  # Simulated once with Lifeguard and once without it.
    partition_minutes: float = 10.0  # The duration of a partition.
    lifeguard_members: int = 128  # The number of members in the Lifeguard experiment.


def create_settled_ring(
    count: int, seed: int, *, plain: bool = True, preset: Preset = LAN, settle_periods: float = 3.0
) -> tuple[Ring, list[Host]]:
    """Create a converged ring with no pending gossip. `plain` skips encoding and encryption."""
    ring = Ring(seed=seed, plain=plain, preset=preset)
    hosts = ring.grow(count)
    ring.periods(settle_periods)
    return ring, hosts


def simulate_spread(
    settings: SimulationSettings, seed: int, loss: float
) -> tuple[float, float, float, float]:
    """Create a ring and return the result of `measure_spread` for it."""
    ring, hosts = create_settled_ring(settings.members, seed)
    return measure_spread(ring, hosts[0], loss)


def measure_spread(ring: Ring, author: Host, loss: float) -> tuple[float, float, float, float]:
    """Publish one fact and measure how it spreads.

    Return the seconds until 50%, 99% and 100% of the members have it, followed by the number of
    times it was sent per member.
    """
    count, ring.network.loss = len(ring.up), loss
    ring.periods(2)
    arrived: list[float] = []
    sends = [0]

    def on_effects(host: Host, verb: str, what: Any, effects: list[Effect]) -> None:
        for effect in effects:
            if (
                type(effect) is RecordAccepted
                and effect.record.author == author.node.own_announcement.public_key
            ):
                arrived.append(ring.world.now)
            elif type(effect) is SendDatagram and effect.data.records:
                sends[0] += sum(
                    record.author == author.node.own_announcement.public_key
                    for record in effect.data.records
                )

    ring.listeners.append(on_effects)
    started_at = ring.world.now
    author.publish(FACT)
    while len(arrived) < count and ring.world.now < started_at + 200:
        ring.run(0.05)
    ring.run(10)
    arrived += [float("inf")] * (count - len(arrived))
    delays_s = [arrived_at - started_at for arrived_at in sorted(arrived)[:count]]
    ring.listeners.remove(on_effects)
    return (
        delays_s[len(delays_s) // 2],
        delays_s[int(len(delays_s) * 0.99)],
        delays_s[-1],
        sends[0] / count,
    )


def spread(settings: SimulationSettings) -> Iterator[Row]:
    """Measure how fast one record reaches all members at several rates of packet loss."""
    for loss, p99_goal_s, max_goal_s, goal in (
        (0.0, 1.0, 1.5, "99 % in 1 s, all in 1.5 s"),
        (0.05, 1.5, 180.0, "-"),
        (0.25, 1.5, 180.0, "99 % in 1.5 s, all in one push/pull period"),
    ):
        runs = [
            simulate_spread(settings, settings.seed + number, loss)
            for number in range(settings.runs)
        ]
        _, p99_times_s, all_times_s, send_counts = zip(*runs, strict=True)
        worst99, worst = max(p99_times_s), max(all_times_s)
        half_s, p99_s, all_s, median_sends = map(statistics.median, zip(*runs, strict=True))
        worsts = f"worst of {settings.runs} runs {worst99:.2f} / {worst:.2f} s"
        result_text = f"half {half_s:.2f} s, 99 % {p99_s:.2f} s, all {all_s:.2f} s; {worsts}"
        met = None if goal == "-" else worst99 <= p99_goal_s and worst <= max_goal_s
        yield Row(
            f"propagation of one record, {settings.members} members, loss {loss:.0%}",
            goal,
            result_text,
            met,
        )
        max_sends = max(send_counts)
        yield Row(
            f"transmissions of the record per member, loss {loss:.0%}",
            "≤ 40",
            f"{median_sends:.1f} (worst {max_sends:.1f})",
            max_sends <= 40,
        )


def simulate_crash(count: int, seed: int) -> tuple[float, float, float]:
    """Create a ring and return the result of `measure_crash` for one of its members."""
    ring, hosts = create_settled_ring(count, seed)
    return measure_crash(ring, hosts[count // 2])


def measure_crash(ring: Ring, victim: Host) -> tuple[float, float, float]:
    """Crash a member and measure how fast the others detect it.

    Return the protocol periods until the first suspicion, followed by the seconds until the first
    and the last member declare it dead.
    """
    count = len(ring.up)
    suspected: list[float] = []
    dead: list[float] = []

    def on_effects(host: Host, verb: str, what: Any, effects: list[Effect]) -> None:
        for effect in effects:
            if type(effect) is MemberChanged and effect.member == victim.id:
                if effect.health is MemberHealth.SUSPECT:
                    suspected.append(ring.world.now)
                elif effect.health is MemberHealth.DEAD:
                    dead.append(ring.world.now)

    ring.run(ring.world.rng.random())
    ring.listeners.append(on_effects)
    started_at = ring.world.now
    victim.crash(silent=True)
    while len(dead) < count - 1 and ring.world.now < started_at + 60:
        ring.run(0.05)
    ring.listeners.remove(on_effects)
    last = dead[-1] if len(dead) >= count - 1 else float("inf")
    return (
        (suspected[0] - started_at) / ring.preset.period_s,
        dead[0] - started_at,
        last - started_at,
    )


def crash(settings: SimulationSettings) -> Iterator[Row]:
    """Measure how fast a crashed member is suspected and declared dead."""
    counts = sorted({64, settings.members})
    for count in counts:
        runs = [
            simulate_crash(count, settings.seed + number)
            for number in range(settings.runs * (4 if count < 200 else 2))
        ]
        suspicion_periods, first_deaths_s, last_deaths_s = zip(*runs, strict=True)
        first = statistics.mean(suspicion_periods)
        worst = max(suspicion_periods)
        result_text = f"mean {first:.2f} periods, worst of {len(runs)} {worst:.2f}"
        yield Row(
            f"time until a crashed member is first suspected, {count} members",
            "mean ≤ 2 periods",
            result_text,
            first <= 2,
        )
        last = sorted(last_deaths_s)
        result_text = (
            f"median {statistics.median(last):.2f} s, worst {last[-1]:.2f} s; "
            f"first {statistics.median(first_deaths_s):.2f} s"
        )
        yield Row(
            f"time until all members declare a crashed member dead, {count} members",
            "≤ 7.75 s",
            result_text,
            last[-1] <= 7.75,
        )


@dataclass(slots=True)
class FalsePositives:
    """The false suspicions and deaths in one run of the Lifeguard experiment.

    The first three fields count each incarnation of a member once, however many members report it.
    """

    healthy_accused: int = 0
    healthy_dead: int = 0
    slow_dead: int = 0
    healthy_dead_views: int = 0  # Counts every member that considered a healthy member dead.


@dataclass(frozen=True, slots=True)
class Slowdown:
    """How the slow members behave: they alternately run and stall, or they delay each packet."""

    run: float = 0.0
    stall_s: float = 0.0
    packet_delay_s: float = 0.0

    def __str__(self) -> str:
        return (
            f"take {self.packet_delay_s:g} s for each packet"
            if self.packet_delay_s
            else f"run {self.run:g} s, stall {self.stall_s:g} s"
        )


SLOWDOWNS: Final = (
    *(Slowdown(run, stall) for run, stall in ((0.02, 1.0), (0.05, 3.0), (0.1, 8.0), (0.5, 16.0))),
    *(Slowdown(packet_delay_s=packet) for packet in (0.3, 0.5, 2.0)),
)


def simulate_slow_members(
    count: int, seed: int, seconds: float, preset: Preset, slowdown: Slowdown
) -> FalsePositives:
    """Simulate a ring with five slow members, and count the false suspicions and deaths."""
    ring, hosts = create_settled_ring(count, seed, preset=preset)
    slow = ring.world.rng.sample(hosts, 5)
    slow_ids = {host.id for host in slow}
    counts = FalsePositives()
    dead: set[tuple[bytes, int, int]] = set()
    accused: set[tuple[bytes, int, int]] = set()

    def on_effects(host: Host, verb: str, what: Any, effects: list[Effect]) -> None:
        for effect in effects:
            if (
                type(effect) is not MemberChanged
                or effect.health not in (MemberHealth.SUSPECT, MemberHealth.DEAD)
                or effect.member == host.id
            ):
                continue
            member = host.node.members.get(effect.member)
            if member is None:
                continue
            incarnation_key = (
                effect.member,
                member.generation,
                max(member.incarnation, member.claimed_incarnation),
            )
            if effect.health is MemberHealth.DEAD:
                if effect.member not in slow_ids:
                    counts.healthy_dead_views += 1
                if incarnation_key not in dead:
                    dead.add(incarnation_key)
                    counts.slow_dead += effect.member in slow_ids
                    counts.healthy_dead += effect.member not in slow_ids
            elif effect.member not in slow_ids and incarnation_key not in accused:
                accused.add(incarnation_key)
                counts.healthy_accused += 1

    ring.listeners.append(on_effects)
    for host in slow:
        if slowdown.packet_delay_s:
            host.slow_s = slowdown.packet_delay_s
        else:
            delay_s = ring.world.rng.random() * (slowdown.run + slowdown.stall_s)
            ring.world.after(delay_s, host.starve, slowdown.run, slowdown.stall_s, seconds)
    ring.run(seconds)
    return counts


def lifeguard(settings: SimulationSettings) -> Iterator[Row]:
    """Compare false positives with and without Lifeguard, the SWIM extension for slow members."""
    without_lifeguard = replace(LAN, lifeguard=False)
    total = {True: FalsePositives(), False: FalsePositives()}
    hours = 0.0
    for slowdown in SLOWDOWNS:
        seconds = settings.lifeguard_hours * 3600 / len(SLOWDOWNS)
        hours += seconds / 3600
        pair = {}
        for on in (True, False):
            counts = pair[on] = simulate_slow_members(
                settings.lifeguard_members,
                settings.seed,
                seconds,
                LAN if on else without_lifeguard,
                slowdown,
            )
            total[on].healthy_accused += counts.healthy_accused
            total[on].healthy_dead += counts.healthy_dead
            total[on].slow_dead += counts.slow_dead
            total[on].healthy_dead_views += counts.healthy_dead_views
        result_text = (
            f"healthy members declared dead: {pair[True].healthy_dead} with Lifeguard, "
            f"{pair[False].healthy_dead} without; "
        )
        result_text += (
            f"suspected: {pair[True].healthy_accused} with, {pair[False].healthy_accused} without; "
        )
        result_text += (
            f"slow members declared dead: {pair[True].slow_dead} with, {pair[False].slow_dead} "
            "without"
        )
        yield Row(
            f"5 of {settings.lifeguard_members} members {slowdown}, {seconds / 60:.0f} min",
            "-",
            result_text,
            None,
        )
    on, off = total[True], total[False]
    ratio = off.healthy_dead / on.healthy_dead if on.healthy_dead else float("inf")
    result_text = (
        f"{on.healthy_dead} with Lifeguard, {off.healthy_dead} without: {ratio:.0f} times fewer "
        f"(views {on.healthy_dead_views} / {off.healthy_dead_views})"
    )
    yield Row(
        "false deaths of healthy members",
        "≥ 20 times fewer",
        result_text,
        off.healthy_dead > 0 and ratio >= 20,
    )
    member_hours = (settings.lifeguard_members - 5) * hours
    result_text = (
        f"{on.healthy_accused} in {member_hours:.0f} member-hours with Lifeguard, "
        f"{off.healthy_accused} without"
    )
    yield Row(
        "false suspicions of healthy members",
        "≤ 1 in 1,000 member-hours",
        result_text,
        on.healthy_accused * 1000 <= member_hours,
    )


def simulate_partition(count: int, seed: int, minutes: float) -> tuple[float, float]:
    """Split a ring in two for `minutes`, and then heal the partition.

    Return the seconds until the first member of the other half is seen alive, and the seconds
    until all members agree on the membership.
    """
    ring, hosts = create_settled_ring(count, seed)
    for number, host in enumerate(hosts):
        ring.network.sides[host.address] = number % 2
    ring.run(minutes * 60)
    first: list[float] = []

    def on_effects(host: Host, verb: str, what: Any, effects: list[Effect]) -> None:
        first.extend(
            ring.world.now
            for effect in effects
            if type(effect) is MemberChanged and effect.health is MemberHealth.ALIVE
        )

    ring.listeners.append(on_effects)
    ring.network.heal()
    started_at = ring.world.now
    while ring.world.now < started_at + 120:
        ring.run(0.5)
        if next(iter(view_differences(hosts)), None) is None:
            return (first[0] if first else ring.world.now) - started_at, ring.world.now - started_at
    return float("nan"), float("inf")


def partition(settings: SimulationSettings) -> Iterator[Row]:
    """Measure how fast the ring converges after a long partition."""
    for count in sorted({9, min(64, settings.members), settings.members // 4}):
        runs = [
            simulate_partition(count, settings.seed + number, settings.partition_minutes)
            for number in range(max(1, settings.runs // 2))
        ]
        worst = max(converged_s - first_contact_s for first_contact_s, converged_s in runs)
        result_text = (
            f"first contact after {max(run[0] for run in runs):.1f} s, convergence {worst:.1f} "
            f"periods later (worst of {len(runs)})"
        )
        yield Row(
            f"convergence after half of {count} members were unreachable for "
            f"{settings.partition_minutes:g} min",
            "≤ 10 periods after the first contact",
            result_text,
            worst <= 10,
        )


def simulate_idle_ring(count: int, seed: int, seconds: float) -> tuple[float, float]:
    """Return the bytes and datagrams that an idle member sends per second, with the real codec.

    The bytes include stream traffic and packet headers.
    """
    ring, _ = create_settled_ring(count, seed, plain=False)
    byte_count = datagram_count = 0

    def on_effects(host: Host, verb: str, what: Any, effects: list[Effect]) -> None:
        nonlocal byte_count, datagram_count
        for effect in effects:
            if type(effect) is SendDatagram:
                byte_count += len(effect.data) + 28  # IP and UDP headers.
                datagram_count += 1
            elif hasattr(effect, "data"):
                byte_count += len(effect.data) + 44  # Overhead of a frame on a TCP stream.

    ring.listeners.append(on_effects)
    ring.run(seconds)
    return byte_count / count / seconds, datagram_count / count / seconds


def idle(settings: SimulationSettings) -> Iterator[Row]:
    """Measure the traffic of an idle ring, including IP, UDP and TCP headers."""
    for count in sorted({min(64, settings.members), min(256, settings.members), settings.members}):
        rate, packets = simulate_idle_ring(count, settings.seed, 60.0)
        yield Row(
            f"traffic sent by an idle member, {count} members",
            "≤ 2 KB/s",
            f"{rate:.0f} B/s, {packets:.2f} datagrams/s",
            rate <= 2048,
        )


def measure_speed(
    count: int, seed: int, *, plain: bool, periods: float, profile: bool = False
) -> float:
    """Return the simulation speed, as members times protocol periods per CPU second."""
    ring, _ = create_settled_ring(count, seed, plain=plain, settle_periods=15)
    gc.collect()
    gc.freeze()
    profiler = cProfile.Profile()
    if profile:
        profiler.enable()
    before = time.process_time()
    ring.periods(periods)
    cpu_s = time.process_time() - before
    gc.unfreeze()
    if profile:
        profiler.disable()
        pstats.Stats(profiler, stream=sys.stderr).sort_stats("tottime").print_stats(25)
    return count * periods / cpu_s


def speed(settings: SimulationSettings, *, profile: bool = False) -> Iterator[Row]:
    """Measure the CPU efficiency of the gossip logic, with and without encoding."""
    for plain, goal in ((True, 50_000), (False, 20_000)):
        runs = [
            measure_speed(
                min(1000, settings.members), settings.seed, plain=plain, periods=20, profile=profile
            )
            for _ in range(1 if profile else 3)
        ]
        name = "encoding off" if plain else "encoding and encryption"
        best = max(runs)
        yield Row(
            f"simulation speed with 1,000 members, {name}",
            f"≥ {goal:,} member-periods per CPU second",
            f"{best:,.0f}",
            best >= goal,
        )


def large(settings: SimulationSettings) -> Iterator[Row]:
    """Measure crashes and record spread in a single ring, against the goals for 1,024 members.

    Run time and memory use grow quadratically with the size of the ring.
    """
    gc.disable()  # Collections over millions of member objects would dominate the run time.
    before = resident_mib()
    ring, hosts = create_settled_ring(settings.members, settings.seed)
    mib_per_member = (resident_mib() - before) / settings.members
    yield Row(
        f"gossip memory per member, {settings.members} members",
        "-",
        f"{mib_per_member:.2f} MiB",
        None,
    )
    crashes = [measure_crash(ring, hosts.pop()) for _ in range(settings.runs)]
    first = statistics.mean(suspicion_periods for suspicion_periods, _, _ in crashes)
    last = max(last_death_s for _, _, last_death_s in crashes)
    yield Row(
        f"time until a crashed member is first suspected, {settings.members} members",
        "mean ≤ 2 periods",
        f"mean of {settings.runs} {first:.2f} periods",
        first <= 2,
    )
    yield Row(
        f"time until all members declare a crashed member dead, {settings.members} members",
        "≤ 7.75 s",
        f"worst of {settings.runs} {last:.2f} s",
        last <= 7.75,
    )
    _, p99_s, all_s, sends = measure_spread(ring, hosts.pop(), 0.0)
    result_text = f"99 % {p99_s:.2f} s, all {all_s:.2f} s"
    yield Row(
        f"propagation of one record, {settings.members} members, loss 0%",
        "99 % in 1 s, all in 1.5 s",
        result_text,
        p99_s <= 1 and all_s <= 1.5,
    )
    yield Row(
        "transmissions of the record per member, loss 0%", "≤ 40", f"{sends:.1f}", sends <= 40
    )
    gc.enable()


SECTIONS: Final[dict[str, Callable[[SimulationSettings], Iterator[Row]]]] = {
    "spread": spread,
    "crash": crash,
    "lifeguard": lifeguard,
    "partition": partition,
    "idle": idle,
    "speed": speed,
    "large": large,
}


def main() -> int:
    """Print the results table and return the number of missed goals."""
    parser = argparse.ArgumentParser(description="Measure the ring in the simulator.")
    parser.add_argument("sections", nargs="*", metavar="SECTION", help=", ".join(SECTIONS))
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--members", type=int, default=1024)
    parser.add_argument(
        "--hours",
        type=float,
        default=4.0,
        help="hours that `lifeguard` simulates with and without Lifeguard",
    )
    parser.add_argument(
        "--profile", action="store_true", help="print a profile of `speed` to standard error"
    )
    args = parse_arguments(parser)
    settings = (
        SimulationSettings(args.seed, 32, 1, 0.01, partition_minutes=1.0, lifeguard_members=32)
        if args.quick
        else SimulationSettings(args.seed, args.members, 5, args.hours)
    )
    missed = 0
    print(f"seed {args.seed}\n\n| Simulated | Goal | Figure | Met |\n|---|---|---|---|", flush=True)
    for name in args.sections or SECTIONS:
        for row in (
            speed(settings, profile=args.profile) if name == "speed" else SECTIONS[name](settings)
        ):
            missed += row.is_goal_met is False
            print(row, flush=True)
    return 0 if args.quick else missed


if __name__ == "__main__":
    sys.exit(main())
