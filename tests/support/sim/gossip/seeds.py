"""Simulate a gossip ring with random faults, and check its safety and liveness.

Run `python -m tests.support.sim.gossip.seeds` for the first 200 seeds, or add options:

    --from 1000 --count 20000 --jobs 2   Run many seeds.
    --seed 17                            Run one seed, and print its faults and trace hash.
    --seed 17 --twice                    Check that two runs produce the same trace.
    --seed 17 loss=0 pause=3             Override faults to narrow down a failure.

A failure prints the seed, its faults, the end of the trace and the command that replays it.
"""

from __future__ import annotations

import sys
from collections.abc import Mapping
from dataclasses import dataclass, fields, replace
from hashlib import blake2b
from typing import Any, Final

from supervisor.gossip.messages import (
    Effect,
    JournalNote,
    MemberChanged,
    MessageKind,
    OpenStream,
    RecordAccepted,
    SendDatagram,
    WriteFrame,
)
from tests.support.sim.gossip.checkers import InvariantError, SafetyChecker, list_differences
from tests.support.sim.gossip.faults import FaultInjector, Faults, draw_faults
from tests.support.sim.gossip.host import Host
from tests.support.sim.gossip.ring import Ring
from tests.support.sim.seed_runner import create_parser, run_many
from tests.support.sim.world import Trace

# The deadline for convergence, which allows three push/pull syncs and ten retries of dead members.
HEALED_PERIODS: Final = 100
# How long the ring must stay converged. This outlasts any probe begun during the faults.
SETTLED_PERIODS: Final = 12
JOINING_PERIODS: Final = 4  # The faults begin while some hosts are still joining.


class SeedError(AssertionError):
    """A seed's violation of the invariant `rule`, with the command to replay it."""

    def __init__(self, seed: int, faults: Faults, rule: str, text: str, trace: Trace) -> None:
        lines = "\n  ".join(trace.lines)
        replay = f"python -m tests.support.sim.gossip.seeds --seed {seed}"
        if faults != draw_faults(seed):
            replay += "".join(
                f" {field.name}={getattr(faults, field.name):g}" for field in fields(faults)
            )
        super().__init__(
            f"seed {seed} failed: {text}\nfaults: {faults}\nreplay: {replay}\nlast events:\n"
            f"  {lines}"
        )
        self.rule = rule


@dataclass(frozen=True, slots=True)
class Run:
    """The result of a seed."""

    seed: int
    trace: str  # Hash of the trace.
    events: int
    recovery_periods: float  # The time from the end of the faults to convergence.


def run_seed(seed: int, faults: Faults | None = None) -> Run:
    """Run one seed, and raise SeedError if it violates an invariant."""
    faults = draw_faults(seed) if faults is None else faults
    ring = Ring(seed=seed, plain=not faults.encrypted)
    safety, trace = SafetyChecker(ring), Trace()
    ring.listeners += [lambda *event: trace_event(ring, trace, *event), safety]
    try:
        recovery_periods = _simulate(ring, faults, safety)
    except InvariantError as violation:
        raise SeedError(seed, faults, violation.rule, str(violation), trace) from violation
    except Exception as error:
        raise SeedError(
            seed, faults, "no exceptions", f"{type(error).__name__}: {error}", trace
        ) from error
    return Run(seed, trace.hash, safety.checked, recovery_periods)


def _simulate(ring: Ring, faults: Faults, safety: SafetyChecker) -> float:
    """Form the ring, inject faults, heal it, and return the periods it needed to converge."""
    rng = ring.world.rng
    for number in range(faults.members):
        others = list(ring.hosts.values())
        host = ring.add(
            chr(ord("a") + number), peers=[rng.choice(others).address] if others else []
        )
        if faults.drift:
            host.rate, host.zero = (
                1 + rng.uniform(-faults.drift, faults.drift),
                rng.uniform(0, 1e6),
            )
        ring.world.after(rng.random() * JOINING_PERIODS, host.start)
    ring.periods(JOINING_PERIODS)
    injector = FaultInjector(ring, faults, safety)
    injector.begin()
    ring.periods(faults.periods)
    safety.sweep()
    injector.end()
    recovery_periods = 0.0
    while problems := list_differences(ring):
        if recovery_periods >= HEALED_PERIODS:
            raise InvariantError(
                "liveness after healing",
                f"after {recovery_periods:g} periods: {'; '.join(problems)}",
            )
        ring.periods(1)
        recovery_periods += 1
    ring.periods(SETTLED_PERIODS)
    safety.sweep()
    if problems := list_differences(ring):
        raise InvariantError("convergence is stable", "; ".join(problems))
    return recovery_periods


def trace_event(
    ring: Ring, trace: Trace, host: Host, event: str, payload: Any, effects: list[Effect]
) -> None:
    """Add a node's effects to the trace, without depending on memory addresses or set order."""
    words = [f"{ring.world.now:.6f}", host.name, event]
    for effect in effects:
        match effect:
            case SendDatagram(to, data):
                words.append(f">{to[0]}:{_describe_packet(data)}")
            case WriteFrame(stream, data):
                words.append(f"write {stream} {len(data)}")
            case OpenStream(stream, to):
                words.append(f"open {stream} {to[0]}")
            case MemberChanged(member, health, reason):
                words.append(
                    f"seen {member.hex()[:8]} {'forgotten' if health is None else health.name} "
                    f"({reason})"
                )
            case RecordAccepted(record):
                words.append(f"learned {record.key} {record.version.major}.{record.version.minor}")
            case JournalNote(_, reason):
                words.append(f"noted {reason}")
            case _:
                words.append(type(effect).__name__)
    trace.add(" ".join(words))


def _describe_packet(packet: Any) -> str:
    if isinstance(packet, bytes):
        return f"{len(packet)} bytes {blake2b(packet, digest_size=4).hexdigest()}"
    item_counts = ".".join(str(len(items)) for items in packet[9:])
    return f"{MessageKind(packet.kind).name}.{packet.seq}.{packet.counter}.{item_counts}"


def override_faults(seed: int, changes: Mapping[str, str]) -> Faults:
    """Return the seed's faults with some values replaced."""
    faults = draw_faults(seed)
    kinds = {field.name: type(getattr(faults, field.name)) for field in fields(faults)}
    values = {
        name: bool(int(value)) if kinds[name] is bool else kinds[name](float(value))
        for name, value in changes.items()
    }
    return replace(faults, **values)


def _describe_failure(seed: int) -> str:
    try:
        run_seed(seed)
    except SeedError as failure:
        return str(failure)
    return ""


def main(args: list[str]) -> int:
    """Run the command line, and return the number of failed seeds."""
    parser = create_parser("tests.support.sim.gossip.seeds", "Rings with random faults.")
    parser.add_argument("--twice", action="store_true")
    parser.add_argument("changes", nargs="*", metavar="FAULT=VALUE")
    options = parser.parse_args(args)
    if options.seed is not None:
        faults = override_faults(
            options.seed, dict(change.split("=", 1) for change in options.changes)
        )
        print(f"faults: {faults}")
        try:
            runs = [run_seed(options.seed, faults) for _ in range(2 if options.twice else 1)]
        except SeedError as failure:
            print(failure)
            return 1
        for run in runs:
            print(
                f"trace {run.trace}, {run.events} events, "
                f"healed in {run.recovery_periods:g} periods"
            )
        return int(len({run.trace for run in runs}) > 1)
    return run_many(options, _describe_failure)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
