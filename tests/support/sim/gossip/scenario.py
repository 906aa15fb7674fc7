"""Scenarios of rings as text: commands, `----`, and the expected trace.

    python -m tests.support.sim.gossip.scenario tests/scenarios/NAME.txt            compare
    python -m tests.support.sim.gossip.scenario --rewrite [tests/scenarios/*.txt]   update the traces; review the
        difference before committing it

A file has blocks with a blank line between; a block has one or more commands, a line `----`, and
the trace. Lines with `#` are comments. Safety (checkers.py) is checked after every event. Commands:

    ring N [seed=N] [loss=P] [encrypted] [apart]   N hosts a, b, c …, each joining the previous one;
        `apart`: none runs yet
    start X… [join=Y] · crash X [lost|silent] · pause X… · sleep X… · resume X… · depart X
    slow X SECONDS · starve X RUN_S STALL_S SECONDS [deaf]      deaf: datagrams are lost while it
        stalls
    copy X NAME · restore X NAME · twin NEW NAME       copy the disk of X; restart X from the copy;
        start the copy beside X as host NEW
    stranger NEW at X                                 a new member at the address of X
    cut X… | Y… · cut X > Y · cut X - Y · heal         partitions, one way, both ways
    publish X KEY TEXT · withdraw X KEY · apply X KEY TEXT [expect=N] · large X KEY BYTES · remove X
    KEY dismiss X by Y
    key add NAME X… · key use NAME X… · key remove NAME X…   `old` is the first key; X… may be `all`
    faults loss=P duplication=P reorder=P · forge X KEY by Y · burst X COUNT
    run PERIODS · until CONDITION within PERIODS       conditions: `one view`, `alive X…`, `suspect
        X…`, `dead X…`, `departed X…`,
                                                      `forgotten X…`, `record KEY everywhere |
                                                      withdrawn`, `cloned X`, `parted X… | Y…`: each
                                                      side sees the other as dead
    view · record KEY · history KEY · refused X        what all members hold; the reasons why X
        drops packets
    accused nobody · accused X…                       exactly these were suspect or dead to any
        member since the last time
    unharmed X… | Y…                                  no member was dead to its own side since the
        last time
    spared X…                                         these were dead to no member since the last
        time

`run` and `until` print the changes of members' views in their order, with the members that saw
them. They print no times, so that a change of the timing does not change every trace; `within`
limits the time.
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
from tests.support.sim.gossip.checkers import Broken, Safety, record_differences, view_differences
from tests.support.sim.gossip.host import Disk, Host, Life
from tests.support.sim.gossip.keyrings import using, with_key, without
from tests.support.sim.gossip.ring import Ring

FOLDER: Final = PROJECT / "tests/scenarios"
STEP: Final = 0.25  # periods between two checks of a condition


class Scenario:
    """The ring of one file."""

    def __init__(self) -> None:
        self.ring: Ring = None  # type: ignore[assignment]  # the first command makes it
        self.safety: Safety = None  # type: ignore[assignment]
        self.copies: dict[str, Disk] = {}
        self.keys: dict[str, bytes] = {}
        self.names: dict[bytes, str] = {}  # of every identity that a host has had
        # (subject, change) -> observers, since the last output
        self.changes: dict[tuple[str, str], list[str]] = {}
        self.doubted: dict[str, set[str]] = {}
        self.buried: dict[str, set[str]] = {}  # like `doubted`, but dead

    # --- blocks

    def block(self, commands: Iterable[str]) -> str:
        """The trace of some commands."""
        out: list[str] = []
        for line in commands:
            word, *args = line.split("#")[0].split()
            try:
                out += COMMANDS[word](self, args) or ()
            except SteadError as error:
                out.append(f"refused: {error}")
        return "\n".join(out + self._changes())

    def _observe(self, host: Host, verb: str, what: Any, effects: list[Effect]) -> None:
        self.names[host.id] = host.name
        for effect in effects:
            match effect:
                case MemberChanged(member, health, _) if member != host.id:
                    word = "forgotten" if health is None else health.name.lower()
                    if host.node.members.get(member) is not None or health is None:
                        self._note(self.name(member), word, host.name)
                    if health in (MemberHealth.SUSPECT, MemberHealth.DEAD):
                        self.doubted.setdefault(self.name(member), set()).add(host.name)
                    if health is MemberHealth.DEAD:
                        self.buried.setdefault(self.name(member), set()).add(host.name)
                case MemberChanged(_, _, because) if (
                    verb != "start" and "declared this host" in because
                ):
                    self._note(host.name, "objects", host.name)
                case RecordAccepted(record) if not record.key.startswith("member/"):
                    version = record.version.major
                    self._note(
                        record.key,
                        f"revision {version}{'' if record.body is not None else ' withdrawn'}",
                        host.name,
                    )
                case IdentityLost():
                    self._note(host.name, "gives up its identity", host.name)
                case IdentityContested():
                    self._note(host.name, "counts on", host.name)
                case _:
                    pass

    def _note(self, whom: str, what: str, by: str) -> None:
        seen = self.changes.setdefault((whom, what), [])
        if by not in seen:
            seen.append(by)

    def _changes(self) -> list[str]:
        changes, self.changes = self.changes, {}
        lines = []
        for (whom, what), by in changes.items():
            lines.append(
                f"{whom} {what}" if by == [whom] else f"{whom} {what}: {' '.join(sorted(by))}"
            )
        return lines

    def name(self, member: bytes) -> str:
        """The host's name for a present or former identity; a second identity has a prime."""
        for name, host in self.ring.hosts.items():
            if host.node is not None and host.id == member:
                return name
        return f"{self.names[member]}'" if member in self.names else "somebody"

    def host(self, name: str) -> Host:
        return self.ring.hosts[name]

    def some(self, names: Iterable[str]) -> list[Host]:
        listed = list(names)
        return (
            list(self.ring.hosts.values())
            if listed == ["all"]
            else [self.host(name) for name in listed]
        )

    # --- conditions

    def holds(self, words: list[str]) -> bool:
        up = [host for host in self.ring.up if host.life is Life.UP]
        match words:
            case ["one", "view"]:
                return not [*view_differences(up), *record_differences(up)]
            case ["record", key, "withdrawn"]:
                heads = [host.node.records.get(key) for host in up]
                return all(record is not None and record.body is None for record in heads)
            case ["record", key, "everywhere"]:
                held = [host.node.records.get(key) for host in up]
                return held[0] is not None and all(record == held[0] for record in held)
            case ["parted", *names]:
                place = names.index("|")
                sides = [
                    {host.id for host in self.some(side)}
                    for side in (names[:place], names[place + 1 :])
                ]
                return all(
                    (self._held(host, other) == "alive")
                    == any({host.id, other.id} <= side for side in sides)
                    and self._held(host, other) in ("alive", "dead")
                    for host in up
                    for other in up
                    if host is not other
                )
            case ["cloned", *names]:
                return all(host.cloned for host in self.some(names))
            case [word, *names]:
                return all(
                    self._held(host, other) == word
                    for other in self.some(names)
                    for host in up
                    if host is not other
                )
            case _:
                raise ValueError(f"no such condition: {' '.join(words)}")

    def _held(self, host: Host, other: Host) -> str:
        member = host.node.members.get(other.id)
        return "forgotten" if member is None else member.health.name.lower()


def options(args: list[str]) -> tuple[list[str], dict[str, str]]:
    """Arguments, and those of the form name=value."""
    return [each for each in args if "=" not in each], dict(
        each.split("=", 1) for each in args if "=" in each
    )


# --- commands: each takes the scenario and its words, and may print lines


def _ring(story: Scenario, args: list[str]) -> None:
    words, named = options(args)
    story.ring = ring = Ring(seed=int(named.get("seed", "1")), plain="encrypted" not in words)
    story.safety = Safety(ring)
    ring.listeners += [story.safety, story._observe]
    ring.network.loss = float(named.get("loss", "0"))
    before: Host | None = None
    for number in range(int(words[0])):
        host = ring.add(
            chr(ord("a") + number), peers=[before.address] if before is not None else []
        )
        if "apart" not in words:
            host.start()
        before = host


def _start(story: Scenario, args: list[str]) -> None:
    names, named = options(args)
    for host in story.some(names):
        if "join" in named:
            host.peers = {story.host(each).address for each in named["join"].split(",")}
        host.start()


def _crash(story: Scenario, args: list[str]) -> None:
    story.host(args[0]).crash(keep="lost" not in args, silent="silent" in args)


def _pause(story: Scenario, args: list[str]) -> None:
    for host in story.some(args):
        host.pause()


def _sleep(story: Scenario, args: list[str]) -> None:
    for host in story.some(args):
        host.pause(deaf=True)


def _resume(story: Scenario, args: list[str]) -> None:
    for host in story.some(args):
        host.resume()


def _slow(story: Scenario, args: list[str]) -> None:
    story.host(args[0]).slow_s = float(args[1])


def _starve(story: Scenario, args: list[str]) -> None:
    run_s, stall_s, seconds = (float(each) for each in args[1:4])
    story.host(args[0]).starve(run_s, stall_s, seconds, deaf="deaf" in args)


def _depart(story: Scenario, args: list[str]) -> None:
    story.host(args[0]).depart()


def _copy(story: Scenario, args: list[str]) -> None:
    story.copies[args[1]] = story.host(args[0]).copied_disk()


def _restore(story: Scenario, args: list[str]) -> None:
    host = story.host(args[0])
    story.safety.copied(host.node.own_announcement.public_key)
    host.disk = story.copies[args[1]]
    host.start()


def _twin(story: Scenario, args: list[str]) -> None:
    peers = [host.address for host in story.ring.up]
    disk = story.copies[args[1]]
    for host in story.ring.up:
        if host.disk.seed == disk.seed:
            story.safety.copied(host.node.own_announcement.public_key)
    story.ring.add(args[0], peers=peers, disk=disk).start()


def _stranger(story: Scenario, args: list[str]) -> None:
    there = story.host(args[2])
    peers = [host.address for host in story.ring.up if host.address != there.address]
    story.ring.add(args[0], peers=peers, at=there.address).start()


def _cut(story: Scenario, args: list[str]) -> None:
    network = story.ring.network
    if "|" in args:
        place = args.index("|")
        for side, names in enumerate((args[:place], args[place + 1 :])):
            for host in story.some(names):
                network.sides[host.address] = side
        return
    one, how, other = args
    pair = story.host(one).address, story.host(other).address
    network.blocked.add(pair)
    if how == "-":
        network.blocked.add((pair[1], pair[0]))


def _heal(story: Scenario, args: list[str]) -> None:
    story.ring.network.heal()


def _faults(story: Scenario, args: list[str]) -> None:
    for name, value in options(args)[1].items():
        setattr(story.ring.network, name, float(value))


def _publish(story: Scenario, args: list[str]) -> None:
    host = story.host(args[0])
    host.publish({**host.disk.facts, args[1]: " ".join(args[2:]).encode()})


def _withdraw(story: Scenario, args: list[str]) -> None:
    host = story.host(args[0])
    host.publish({key: body for key, body in host.disk.facts.items() if key != args[1]})


def _apply(story: Scenario, args: list[str]) -> None:
    expect = int(args.pop().removeprefix("expect=")) if args[-1].startswith("expect=") else None
    story.host(args[0]).apply(args[1], " ".join(args[2:]).encode(), expect=expect)


def _large(story: Scenario, args: list[str]) -> None:
    story.host(args[0]).apply(args[1], story.ring.world.chance.randbytes(int(args[2])))


def _burst(story: Scenario, args: list[str]) -> None:
    host = story.host(args[0])
    host.publish(
        {
            **host.disk.facts,
            **{f"burst/{number}": f"{number}".encode() * 20 for number in range(int(args[1]))},
        }
    )


def _dismiss(story: Scenario, args: list[str]) -> None:
    story.host(args[2]).dismiss(story.host(args[0]).id, "it does not come back")


def _forge(story: Scenario, args: list[str]) -> list[str]:
    """`forge X KEY by Y`: Y signs a fact about X and sends it to all known members."""
    victim, forger = story.host(args[0]), story.host(args[3])
    key = f"member/{victim.id.hex()}/{args[1]}"
    record = sign_record(
        forger.key,
        ring=story.ring.id,
        record_key=key,
        version=RecordVersion(1 << 20, 1),
        body=b"forged",
    )
    taken = [host.name for host in story.ring.up if host.node.records.merge(record)]
    if taken:
        raise Broken(
            "records are their author's",
            f"{' '.join(taken)} took what {forger.name} says about {victim.name}",
        )
    return ["refused by all"]


def _key(story: Scenario, args: list[str]) -> None:
    change, name, *names = args
    ring = story.ring
    raw = story.keys.setdefault(name, ring.world.chance.randbytes(32))
    known = ring.first_key if name == "old" else raw
    assert known is not None
    for host in story.some(names):
        keyring = host.codec.keyring
        match change:
            case "add":
                host.codec.keyring = with_key(keyring, known)
            case "use":
                host.codec.keyring = using(keyring, known)
            case _:
                host.codec.keyring = without(keyring, known)


def _run(story: Scenario, args: list[str]) -> None:
    story.ring.periods(float(args[0]))
    story.safety.sweep()


def _until(story: Scenario, args: list[str]) -> list[str]:
    place = args.index("within")
    end = story.ring.world.now + float(args[place + 1]) * story.ring.preset.period_s
    while not story.holds(args[:place]):
        if story.ring.world.now >= end:
            up = [host for host in story.ring.up if host.life is Life.UP]
            why = [*view_differences(up), *record_differences(up)][:3]
            return [
                f"NOT {' '.join(args[:place])} within {args[place + 1]} periods: {'; '.join(why)}"
            ]
        story.ring.periods(STEP)
    story.safety.sweep()
    return [f"{' '.join(args[:place])}"]


def _view(story: Scenario, args: list[str]) -> list[str]:
    lines = []
    for host in story.ring.up:
        held = sorted(
            f"{story.name(each.id)} {each.health.name.lower()}"
            for each in host.node.members
            if each.id != host.id
        )
        lines.append(f"{host.name} holds {', '.join(held) or 'nobody'}")
    return lines


def _record(story: Scenario, args: list[str]) -> list[str]:
    key = args[0]
    if key.startswith("member/"):
        _, name, rest = key.split("/", 2)
        key = f"member/{story.host(name).id.hex()}/{rest}"
    held: dict[str, list[str]] = {}
    for host in story.ring.up:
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
        held.setdefault(text, []).append(host.name)
    return [
        f"{' '.join(names)} hold{'s' if len(names) == 1 else ''} {text}"
        for text, names in held.items()
    ]


def _history(story: Scenario, args: list[str]) -> list[str]:
    held: dict[str, list[str]] = {}
    for host in story.ring.up:
        history = [record.version.major for record in host.node.records.history(args[0])]
        held.setdefault(" ".join(map(str, history)), []).append(host.name)
    return [f"{' '.join(names)}: {text}" for text, names in held.items()]


def _refused(story: Scenario, args: list[str]) -> list[str]:
    counted = story.host(args[0]).node.counters
    words = sorted(
        name.removeprefix("refused ")
        for name, count in counted.items()
        if name.startswith("refused ") and count
    )
    return [f"{args[0]} has refused: {', '.join(words) or 'nothing'}"]


def _accused(story: Scenario, args: list[str]) -> list[str]:
    """Check the hosts that were suspect or dead to any member since the last time."""
    doubted, story.doubted = story.doubted, {}
    others = sorted(
        f"{name} by {' '.join(sorted(by))}" for name, by in doubted.items() if name not in args
    )
    if others:
        return [f"NOT accused {' '.join(args)}: doubted was {', '.join(others)}"]
    return [f"doubted: {', '.join(sorted(doubted)) or 'nobody'}"]


def _unharmed(story: Scenario, args: list[str]) -> list[str]:
    """`unharmed X… | Y…`: no member was dead to its own side since the last time."""
    buried, story.buried = story.buried, {}
    place = args.index("|")
    sides = (set(args[:place]), set(args[place + 1 :]))
    wrong = [
        f"{name} by {by}"
        for name in sorted(buried)
        for by in sorted(buried[name])
        if any({name, by} <= side for side in sides)
    ]
    return [f"NOT unharmed: dead was {', '.join(wrong)}"] if wrong else ["unharmed"]


def _spared(story: Scenario, args: list[str]) -> list[str]:
    """`spared X…`: these were dead to no member since the last time."""
    buried, story.buried = story.buried, {}
    wrong = [f"{name} by {' '.join(sorted(buried[name]))}" for name in args if name in buried]
    return [f"NOT spared: dead was {', '.join(wrong)}"] if wrong else ["spared"]


def _remove(story: Scenario, args: list[str]) -> None:
    story.host(args[0]).apply(args[1], None)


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


def play(text: str) -> str:
    """The file with its present traces."""
    return scenario_file.play(text, Scenario().block)


if __name__ == "__main__":
    sys.exit(scenario_file.main(sys.argv[1:], FOLDER, play))
