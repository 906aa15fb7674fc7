"""Run the scripted gossip scenarios in tests/scenarios.

    python -m tests.support.sim.gossip.scenario [FILE...]            Compare the traces.
    python -m tests.support.sim.gossip.scenario --rewrite [FILE...]  Update them; review the diff.

scenario_file.py describes the file format. The safety invariants are checked after every event.
In the commands below, X and Y are host names, and a list of hosts can usually be `all`.

Hosts:
    ring N [seed=N] [loss=P] [encrypted] [apart]
                                 Create hosts a, b, c and so on, each joining the previous one.
                                 With `apart`, they are not started.
    start X... [join=Y]          Start hosts.
    crash X [lost|silent]        Kill a process. `lost` wipes the disk, and `silent` powers off.
    pause|sleep|resume X...      Suspend or resume hosts. Sleeping hosts lose their datagrams.
    depart X                     Leave the ring.
    dismiss X by Y               Let Y remove X from the ring.
    slow X SECONDS               Delay each event by up to this time.
    starve X RUN_S STALL_S SECONDS [deaf]
                                 Stall repeatedly. With `deaf`, datagrams are lost during a stall.
    copy|restore X NAME          Back up the disk of X, or restart X from the backup.
    twin NEW NAME                Boot a backup as the additional host NEW.
    stranger NEW at X            Start a new member at the address of X.

Network:
    cut X... | Y...              Partition the network.
    cut X > Y, cut X - Y         Block a link in one direction, or in both.
    faults loss=P duplication=P reorder=P
    heal                         Remove all network faults.
    key add|use|remove NAME X... Change keyrings. The initial key is named `old`.

Records:
    publish X KEY TEXT           Publish a fact, which is a record that describes X.
    withdraw X KEY               Delete a fact.
    burst X COUNT                Publish many facts at once.
    forge X KEY by Y             Let Y forge a fact about X.
    apply X KEY TEXT [expect=N]  Write a document, which is a record that any host can change.
    large X KEY BYTES            Write a document of this size.
    remove X KEY                 Delete a document.

Inspection (each check covers the time since the previous one):
    view, record KEY, history KEY
                                 Print each host's member list, record or revisions.
    refused X                    Print the reasons why X has dropped packets.
    accused nobody|X...          Check that no other hosts were suspected or declared dead.
    unharmed X... | Y...         Check that no host was declared dead by its own side.
    spared X...                  Check that these hosts were not declared dead.

Time:
    run PERIODS
    until CONDITION within PERIODS

The conditions are `one view` (all hosts agree), `alive|suspect|dead|departed|forgotten X...`,
`record KEY everywhere|withdrawn`, `cloned X`, and `parted X... | Y...` (each side sees the other as
dead). `run` and `until` print each change with the members that observed it. They omit times, so
that a change in timing does not alter every trace.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable
from typing import Any, Final

from steadlib.errors import SteadError
from supervisor.gossip.keys.identity import sign_record
from supervisor.gossip.messages import (
    Effect,
    IdentityContested,
    IdentityLost,
    MemberChanged,
    MemberHealth,
    RecordAccepted,
    RecordVersion,
)
from tests.support.paths import PROJECT
from tests.support.sim import scenario_file
from tests.support.sim.gossip.checkers import (
    InvariantError,
    SafetyChecker,
    record_differences,
    view_differences,
)
from tests.support.sim.gossip.host import Disk, Host, ProcessState
from tests.support.sim.gossip.keyrings import with_key, with_primary_key, without_key
from tests.support.sim.gossip.ring import Ring

SCENARIO_DIR: Final = PROJECT / "tests/scenarios"
POLL_PERIODS: Final = 0.25  # The interval at which `until` checks its condition.


class Scenario:
    """The ring of one scenario file, and the changes that its members have observed."""

    def __init__(self) -> None:
        self.ring: Ring = None  # type: ignore[assignment]  # The `ring` command creates it.
        self.safety: SafetyChecker = None  # type: ignore[assignment]
        self.copies: dict[str, Disk] = {}
        self.keys: dict[str, bytes] = {}
        self.names: dict[bytes, str] = {}  # Host names by current or former member ID.
        # (subject, change) -> observers, since the last output
        self.changes: dict[tuple[str, str], list[str]] = {}
        self.suspected_by: dict[str, set[str]] = {}
        self.declared_dead_by: dict[str, set[str]] = {}

    # --- Blocks

    def run_block(self, commands: Iterable[str]) -> str:
        """Run a block's commands, and return their trace."""
        output: list[str] = []
        for line in commands:
            word, *args = line.split("#")[0].split()
            try:
                output += COMMANDS[word](self, args) or ()
            except SteadError as error:
                output.append(f"refused: {error}")
        return "\n".join(output + self._flush_changes())

    def _observe(self, host: Host, event: str, payload: Any, effects: list[Effect]) -> None:
        self.names[host.id] = host.name
        for effect in effects:
            match effect:
                case MemberChanged(member, health, _) if member != host.id:
                    word = "forgotten" if health is None else health.name.lower()
                    if host.node.members.get(member) is not None or health is None:
                        self._record_change(self.name(member), word, host.name)
                    if health in (MemberHealth.SUSPECT, MemberHealth.DEAD):
                        self.suspected_by.setdefault(self.name(member), set()).add(host.name)
                    if health is MemberHealth.DEAD:
                        self.declared_dead_by.setdefault(self.name(member), set()).add(host.name)
                case MemberChanged(_, _, reason) if (
                    event != "start" and "declared this host" in reason
                ):
                    self._record_change(host.name, "objects", host.name)
                case RecordAccepted(record) if not record.key.startswith("member/"):
                    version = record.version.major
                    self._record_change(
                        record.key,
                        f"revision {version}{'' if record.body is not None else ' withdrawn'}",
                        host.name,
                    )
                case IdentityLost():
                    self._record_change(host.name, "gives up its identity", host.name)
                case IdentityContested():
                    self._record_change(host.name, "counts on", host.name)
                case _:
                    pass

    def _record_change(self, subject: str, change: str, observer: str) -> None:
        observers = self.changes.setdefault((subject, change), [])
        if observer not in observers:
            observers.append(observer)

    def _flush_changes(self) -> list[str]:
        changes, self.changes = self.changes, {}
        lines = []
        for (subject, change), observers in changes.items():
            lines.append(
                f"{subject} {change}"
                if observers == [subject]
                else f"{subject} {change}: {' '.join(sorted(observers))}"
            )
        return lines

    def name(self, member: bytes) -> str:
        """Return the host name for a member ID, with an apostrophe for a former identity."""
        for name, host in self.ring.hosts.items():
            if host.node is not None and host.id == member:
                return name
        return f"{self.names[member]}'" if member in self.names else "somebody"

    def host(self, name: str) -> Host:
        return self.ring.hosts[name]

    def select_hosts(self, names: Iterable[str]) -> list[Host]:
        listed = list(names)
        return (
            list(self.ring.hosts.values())
            if listed == ["all"]
            else [self.host(name) for name in listed]
        )

    # --- Conditions

    def is_condition_met(self, words: list[str]) -> bool:
        up = [host for host in self.ring.up if host.state is ProcessState.UP]
        match words:
            case ["one", "view"]:
                return not [*view_differences(up), *record_differences(up)]
            case ["record", key, "withdrawn"]:
                heads = [host.node.records.get(key) for host in up]
                return all(record is not None and record.body is None for record in heads)
            case ["record", key, "everywhere"]:
                records = [host.node.records.get(key) for host in up]
                return records[0] is not None and all(record == records[0] for record in records)
            case ["parted", *names]:
                index = names.index("|")
                sides = [
                    {host.id for host in self.select_hosts(side)}
                    for side in (names[:index], names[index + 1 :])
                ]
                return all(
                    (self._get_health(host, other) == "alive")
                    == any({host.id, other.id} <= side for side in sides)
                    and self._get_health(host, other) in ("alive", "dead")
                    for host in up
                    for other in up
                    if host is not other
                )
            case ["cloned", *names]:
                return all(host.cloned for host in self.select_hosts(names))
            case [health, *names]:
                return all(
                    self._get_health(host, other) == health
                    for other in self.select_hosts(names)
                    for host in up
                    if host is not other
                )
            case _:
                raise ValueError(f"no such condition: {' '.join(words)}")

    def _get_health(self, host: Host, other: Host) -> str:
        member = host.node.members.get(other.id)
        return "forgotten" if member is None else member.health.name.lower()


def split_options(args: list[str]) -> tuple[list[str], dict[str, str]]:
    """Split arguments into positional ones and name=value options."""
    return [arg for arg in args if "=" not in arg], dict(
        arg.split("=", 1) for arg in args if "=" in arg
    )


# --- Commands. Each takes the scenario and its arguments, and may return lines for the trace.


def _ring(scenario: Scenario, args: list[str]) -> None:
    words, options = split_options(args)
    scenario.ring = ring = Ring(seed=int(options.get("seed", "1")), plain="encrypted" not in words)
    scenario.safety = SafetyChecker(ring)
    ring.listeners += [scenario.safety, scenario._observe]
    ring.network.loss = float(options.get("loss", "0"))
    previous: Host | None = None
    for number in range(int(words[0])):
        host = ring.add(
            chr(ord("a") + number), peers=[previous.address] if previous is not None else []
        )
        if "apart" not in words:
            host.start()
        previous = host


def _start(scenario: Scenario, args: list[str]) -> None:
    names, options = split_options(args)
    for host in scenario.select_hosts(names):
        if "join" in options:
            host.peers = {scenario.host(name).address for name in options["join"].split(",")}
        host.start()


def _crash(scenario: Scenario, args: list[str]) -> None:
    scenario.host(args[0]).crash(keep="lost" not in args, silent="silent" in args)


def _pause(scenario: Scenario, args: list[str]) -> None:
    for host in scenario.select_hosts(args):
        host.pause()


def _sleep(scenario: Scenario, args: list[str]) -> None:
    for host in scenario.select_hosts(args):
        host.pause(deaf=True)


def _resume(scenario: Scenario, args: list[str]) -> None:
    for host in scenario.select_hosts(args):
        host.resume()


def _slow(scenario: Scenario, args: list[str]) -> None:
    scenario.host(args[0]).slow_s = float(args[1])


def _starve(scenario: Scenario, args: list[str]) -> None:
    run_s, stall_s, seconds = (float(arg) for arg in args[1:4])
    scenario.host(args[0]).starve(run_s, stall_s, seconds, deaf="deaf" in args)


def _depart(scenario: Scenario, args: list[str]) -> None:
    scenario.host(args[0]).depart()


def _copy(scenario: Scenario, args: list[str]) -> None:
    scenario.copies[args[1]] = scenario.host(args[0]).copy_disk()


def _restore(scenario: Scenario, args: list[str]) -> None:
    host = scenario.host(args[0])
    scenario.safety.allow_clone(host.node.own_announcement.public_key)
    host.disk = scenario.copies[args[1]]
    host.start()


def _twin(scenario: Scenario, args: list[str]) -> None:
    peers = [host.address for host in scenario.ring.up]
    disk = scenario.copies[args[1]]
    for host in scenario.ring.up:
        if host.disk.seed == disk.seed:
            scenario.safety.allow_clone(host.node.own_announcement.public_key)
    scenario.ring.add(args[0], peers=peers, disk=disk).start()


def _stranger(scenario: Scenario, args: list[str]) -> None:
    former_host = scenario.host(args[2])
    peers = [host.address for host in scenario.ring.up if host.address != former_host.address]
    scenario.ring.add(args[0], peers=peers, at=former_host.address).start()


def _cut(scenario: Scenario, args: list[str]) -> None:
    network = scenario.ring.network
    if "|" in args:
        index = args.index("|")
        for side, names in enumerate((args[:index], args[index + 1 :])):
            for host in scenario.select_hosts(names):
                network.sides[host.address] = side
        return
    source, direction, other = args
    pair = scenario.host(source).address, scenario.host(other).address
    network.blocked.add(pair)
    if direction == "-":
        network.blocked.add((pair[1], pair[0]))


def _heal(scenario: Scenario, args: list[str]) -> None:
    scenario.ring.network.heal()


def _faults(scenario: Scenario, args: list[str]) -> None:
    for name, value in split_options(args)[1].items():
        setattr(scenario.ring.network, name, float(value))


def _publish(scenario: Scenario, args: list[str]) -> None:
    host = scenario.host(args[0])
    host.publish({**host.disk.facts, args[1]: " ".join(args[2:]).encode()})


def _withdraw(scenario: Scenario, args: list[str]) -> None:
    host = scenario.host(args[0])
    host.publish({key: body for key, body in host.disk.facts.items() if key != args[1]})


def _apply(scenario: Scenario, args: list[str]) -> None:
    expect = int(args.pop().removeprefix("expect=")) if args[-1].startswith("expect=") else None
    scenario.host(args[0]).apply(args[1], " ".join(args[2:]).encode(), expect=expect)


def _large(scenario: Scenario, args: list[str]) -> None:
    scenario.host(args[0]).apply(args[1], scenario.ring.world.rng.randbytes(int(args[2])))


def _burst(scenario: Scenario, args: list[str]) -> None:
    host = scenario.host(args[0])
    host.publish(
        {
            **host.disk.facts,
            **{f"burst/{number}": f"{number}".encode() * 20 for number in range(int(args[1]))},
        }
    )


def _dismiss(scenario: Scenario, args: list[str]) -> None:
    scenario.host(args[2]).dismiss(scenario.host(args[0]).id, "it does not come back")


def _forge(scenario: Scenario, args: list[str]) -> list[str]:
    """`forge X KEY by Y`: Y signs a fact about X and sends it to all known members."""
    victim, forger = scenario.host(args[0]), scenario.host(args[3])
    key = f"member/{victim.id.hex()}/{args[1]}"
    record = sign_record(
        forger.key,
        ring=scenario.ring.id,
        record_key=key,
        version=RecordVersion(1 << 20, 1),
        body=b"forged",
    )
    accepted_by = [host.name for host in scenario.ring.up if host.node.records.merge(record)]
    if accepted_by:
        raise InvariantError(
            "records are authentic",
            f"{' '.join(accepted_by)} accepted a fact that {forger.name} forged for {victim.name}",
        )
    return ["refused by all"]


def _key(scenario: Scenario, args: list[str]) -> None:
    change, name, *names = args
    ring = scenario.ring
    new_key = scenario.keys.setdefault(name, ring.world.rng.randbytes(32))
    key = ring.first_key if name == "old" else new_key
    assert key is not None
    for host in scenario.select_hosts(names):
        keyring = host.codec.keyring
        match change:
            case "add":
                host.codec.keyring = with_key(keyring, key)
            case "use":
                host.codec.keyring = with_primary_key(keyring, key)
            case _:
                host.codec.keyring = without_key(keyring, key)


def _run(scenario: Scenario, args: list[str]) -> None:
    scenario.ring.periods(float(args[0]))
    scenario.safety.sweep()


def _until(scenario: Scenario, args: list[str]) -> list[str]:
    index = args.index("within")
    deadline = scenario.ring.world.now + float(args[index + 1]) * scenario.ring.preset.period_s
    while not scenario.is_condition_met(args[:index]):
        if scenario.ring.world.now >= deadline:
            up = [host for host in scenario.ring.up if host.state is ProcessState.UP]
            reasons = [*view_differences(up), *record_differences(up)][:3]
            condition = " ".join(args[:index])
            return [f"NOT {condition} within {args[index + 1]} periods: {'; '.join(reasons)}"]
        scenario.ring.periods(POLL_PERIODS)
    scenario.safety.sweep()
    return [f"{' '.join(args[:index])}"]


def _view(scenario: Scenario, args: list[str]) -> list[str]:
    lines = []
    for host in scenario.ring.up:
        entries = sorted(
            f"{scenario.name(member.id)} {member.health.name.lower()}"
            for member in host.node.members
            if member.id != host.id
        )
        lines.append(f"{host.name} holds {', '.join(entries) or 'nobody'}")
    return lines


def _record(scenario: Scenario, args: list[str]) -> list[str]:
    key = args[0]
    if key.startswith("member/"):
        _, name, rest = key.split("/", 2)
        key = f"member/{scenario.host(name).id.hex()}/{rest}"
    hosts_by_value: dict[str, list[str]] = {}
    for host in scenario.ring.up:
        record = host.node.records.get(key)
        if record is None:
            text = "nothing"
        else:
            body = (
                "withdrawn"
                if record.body is None
                else record.body.decode()
                if len(record.body) < 60
                else f"{len(record.body)} bytes"
            )
            text = (
                body
                if args[0].startswith("member/")
                else f"revision {record.version.major}, {body}"
            )
        hosts_by_value.setdefault(text, []).append(host.name)
    return [
        f"{' '.join(names)} hold{'s' if len(names) == 1 else ''} {text}"
        for text, names in hosts_by_value.items()
    ]


def _history(scenario: Scenario, args: list[str]) -> list[str]:
    hosts_by_value: dict[str, list[str]] = {}
    for host in scenario.ring.up:
        history = [record.version.major for record in host.node.records.history(args[0])]
        hosts_by_value.setdefault(" ".join(map(str, history)), []).append(host.name)
    return [f"{' '.join(names)}: {text}" for text, names in hosts_by_value.items()]


def _refused(scenario: Scenario, args: list[str]) -> list[str]:
    counters = scenario.host(args[0]).node.counters
    words = sorted(
        name.removeprefix("refused ")
        for name, count in counters.items()
        if name.startswith("refused ") and count
    )
    return [f"{args[0]} has refused: {', '.join(words) or 'nothing'}"]


def _accused(scenario: Scenario, args: list[str]) -> list[str]:
    """Check that no other hosts were suspected or declared dead since the last check."""
    suspected_by, scenario.suspected_by = scenario.suspected_by, {}
    others = sorted(
        f"{name} by {' '.join(sorted(observers))}"
        for name, observers in suspected_by.items()
        if name not in args
    )
    if others:
        return [f"NOT accused {' '.join(args)}: doubted was {', '.join(others)}"]
    return [f"doubted: {', '.join(sorted(suspected_by)) or 'nobody'}"]


def _unharmed(scenario: Scenario, args: list[str]) -> list[str]:
    """Check that no member was declared dead by its own side of a partition."""
    declared_dead_by, scenario.declared_dead_by = scenario.declared_dead_by, {}
    index = args.index("|")
    sides = (set(args[:index]), set(args[index + 1 :]))
    violations = [
        f"{name} by {observer}"
        for name in sorted(declared_dead_by)
        for observer in sorted(declared_dead_by[name])
        if any({name, observer} <= side for side in sides)
    ]
    return [f"NOT unharmed: dead was {', '.join(violations)}"] if violations else ["unharmed"]


def _spared(scenario: Scenario, args: list[str]) -> list[str]:
    """Check that the named hosts were not declared dead since the last check."""
    declared_dead_by, scenario.declared_dead_by = scenario.declared_dead_by, {}
    violations = [
        f"{name} by {' '.join(sorted(declared_dead_by[name]))}"
        for name in args
        if name in declared_dead_by
    ]
    return [f"NOT spared: dead was {', '.join(violations)}"] if violations else ["spared"]


def _remove(scenario: Scenario, args: list[str]) -> None:
    scenario.host(args[0]).apply(args[1], None)


COMMANDS: Final[dict[str, Callable[[Scenario, list[str]], list[str] | None]]] = {
    "ring": _ring,
    "start": _start,
    "crash": _crash,
    "pause": _pause,
    "sleep": _sleep,
    "resume": _resume,
    "slow": _slow,
    "starve": _starve,
    "depart": _depart,
    "copy": _copy,
    "restore": _restore,
    "twin": _twin,
    "stranger": _stranger,
    "cut": _cut,
    "heal": _heal,
    "faults": _faults,
    "publish": _publish,
    "withdraw": _withdraw,
    "apply": _apply,
    "large": _large,
    "burst": _burst,
    "dismiss": _dismiss,
    "forge": _forge,
    "key": _key,
    "run": _run,
    "until": _until,
    "view": _view,
    "record": _record,
    "history": _history,
    "refused": _refused,
    "accused": _accused,
    "remove": _remove,
    "unharmed": _unharmed,
    "spared": _spared,
}


def run_scenario(text: str) -> str:
    """Run a scenario file's text, and return it with the actual traces."""
    return scenario_file.play(text, Scenario().run_block)


if __name__ == "__main__":
    sys.exit(scenario_file.main(sys.argv[1:], SCENARIO_DIR, run_scenario))
