"""Rings with random faults: safety after every event, and liveness after healing.

    python -m tests.support.sim.gossip.seeds                    200 seeds from 0
    python -m tests.support.sim.gossip.seeds --from 1000 --count 20000 --jobs 2      many seeds
    python -m tests.support.sim.gossip.seeds --seed 17          one seed, its faults and its trace
    python -m tests.support.sim.gossip.seeds --seed 17 --twice  compare the traces of two runs
    python -m tests.support.sim.gossip.seeds --seed 17 loss=0 pause=3      the seed with other faults, to find the
        cause

A failure prints the seed, all its faults, the end of the trace and the command that repeats it.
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
from tests.support.sim.gossip.checkers import Broken, Safety, differences
from tests.support.sim.gossip.faults import FaultInjector, Faults, drawn
from tests.support.sim.gossip.host import Host
from tests.support.sim.gossip.ring import Ring
from tests.support.sim.seed_runner import arguments, run_many
from tests.support.sim.world import Trace

# deadline for one view and equal records: three push/pull periods and ten retries of dead members
HEALED_PERIODS: Final = 100
# time in which they must stay so; longer than the slowest probe at the end of the faults
SETTLED_PERIODS: Final = 12
JOINING_PERIODS: Final = 4  # before the faults begin; some hosts are still joining


class Failed(AssertionError):  # noqa: N818 - a finding, not an error of ours
    """A seed that violated a rule; `rule` is its name."""

    def __init__(self, seed: int, faults: Faults, rule: str, text: str, trace: Trace) -> None:
        lines = "\n  ".join(trace.lines)
        replay = f"python -m tests.support.sim.gossip.seeds --seed {seed}"
        if faults != drawn(seed):
            replay += "".join(
                f" {field.name}={getattr(faults, field.name):g}" for field in fields(faults)
            )
        super().__init__(
            f"seed {seed} broke: {text}\nfaults: {faults}\nreplay: {replay}\nlast events:\n"
            f"  {lines}"
        )
        self.rule = rule


@dataclass(frozen=True, slots=True)
class Run:
    """The result of a seed."""

    seed: int
    trace: str  # hash of the trace
    events: int
    healed: float  # periods until liveness


def run_seed(seed: int, faults: Faults | None = None) -> Run:
    """Run one seed. Raises Failed."""
    faults = drawn(seed) if faults is None else faults
    ring = Ring(seed=seed, plain=not faults.encrypted)
    safety, trace = Safety(ring), Trace()
    ring.listeners += [lambda *event: write(ring, trace, *event), safety]
    try:
        healed = _live(ring, faults, safety)
    except Broken as broken:
        raise Failed(seed, faults, broken.rule, str(broken), trace) from broken
    except Exception as error:
        raise Failed(
            seed, faults, "nothing raises", f"{type(error).__name__}: {error}", trace
        ) from error
    return Run(seed, trace.hash, safety.checked, healed)


def _live(ring: Ring, faults: Faults, safety: Safety) -> float:
    """Join, inject faults, heal. Returns the periods until liveness. Raises Broken."""
    chance = ring.world.chance
    for number in range(faults.members):
        others = list(ring.hosts.values())
        host = ring.add(
            chr(ord("a") + number), peers=[chance.choice(others).address] if others else []
        )
        if faults.drift:
            host.rate, host.zero = (
                1 + chance.uniform(-faults.drift, faults.drift),
                chance.uniform(0, 1e6),
            )
        ring.world.after(chance.random() * JOINING_PERIODS, host.start)
    ring.periods(JOINING_PERIODS)
    injector = FaultInjector(ring, faults, safety)
    injector.begin()
    ring.periods(faults.periods)
    safety.sweep()
    injector.end()
    healed = 0.0
    while missing := differences(ring):
        if healed >= HEALED_PERIODS:
            raise Broken(
                "liveness after healing", f"after {healed:g} periods: {'; '.join(missing)}"
            )
        ring.periods(1)
        healed += 1
    ring.periods(SETTLED_PERIODS)
    safety.sweep()
    if missing := differences(ring):
        raise Broken("peace stays", "; ".join(missing))
    return healed


def write(
    ring: Ring, trace: Trace, host: Host, verb: str, what: Any, effects: list[Effect]
) -> None:
    """One line of the trace: everything that a node did, independent of addresses in memory and of
    the order of sets.
    """
    words = [f"{ring.world.now:.6f}", host.name, verb]
    for effect in effects:
        match effect:
            case SendDatagram(to, data):
                words.append(f">{to[0]}:{_packet(data)}")
            case WriteFrame(stream, data):
                words.append(f"write {stream} {len(data)}")
            case OpenStream(stream, to):
                words.append(f"open {stream} {to[0]}")
            case MemberChanged(member, health, because):
                words.append(
                    f"seen {member.hex()[:8]} {'forgotten' if health is None else health.name} "
                    f"({because})"
                )
            case RecordAccepted(record):
                words.append(f"learned {record.key} {record.version.major}.{record.version.minor}")
            case JournalNote(_, because):
                words.append(f"noted {because}")
            case _:
                words.append(type(effect).__name__)
    trace.add(" ".join(words))


def _packet(packet: Any) -> str:
    if isinstance(packet, bytes):
        return f"{len(packet)} bytes {blake2b(packet, digest_size=4).hexdigest()}"
    carried = ".".join(str(len(items)) for items in packet[9:])
    return f"{MessageKind(packet.kind).name}.{packet.seq}.{packet.counter}.{carried}"


def altered(seed: int, changes: Mapping[str, str]) -> Faults:
    """The seed's faults with some values replaced."""
    faults = drawn(seed)
    kinds = {field.name: type(getattr(faults, field.name)) for field in fields(faults)}
    values = {
        name: bool(int(value)) if kinds[name] is bool else kinds[name](float(value))
        for name, value in changes.items()
    }
    return replace(faults, **values)


def _try(seed: int) -> str:
    try:
        run_seed(seed)
    except Failed as failed:
        return str(failed)
    return ""


def main(args: list[str]) -> int:
    """The number of seeds that failed."""
    parser = arguments("tests.support.sim.gossip.seeds", "Rings with random faults.")
    parser.add_argument("--twice", action="store_true")
    parser.add_argument("changes", nargs="*", metavar="FAULT=VALUE")
    asked = parser.parse_args(args)
    if asked.seed is not None:
        faults = altered(asked.seed, dict(each.split("=", 1) for each in asked.changes))
        print(f"faults: {faults}")
        try:
            runs = [run_seed(asked.seed, faults) for _ in range(2 if asked.twice else 1)]
        except Failed as failed:
            print(failed)
            return 1
        for run in runs:
            print(f"trace {run.trace}, {run.events} events, healed in {run.healed:g} periods")
        return int(len({run.trace for run in runs}) > 1)
    return run_many(asked, _try)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
