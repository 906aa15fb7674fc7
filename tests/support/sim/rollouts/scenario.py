"""Scenarios of rollouts: commands, `----`, and their expected trace.

python -m tests.support.sim.rollouts.scenario --rewrite      update the traces

group 5 k=1 canary=0 budget=0 absent=wait seed=1   hosts h1…h5 with release 0; alarms=errors,latency
alarm errors OK|ALARM|INSUFFICIENT_DATA            CloudWatch's alarm goes to that state; deleted:
there is none of that name cloudwatch down|up                                 whether the alarms can
be read release 2 crash|never-ready|hangs|sickens:4        a faulty release; without a word a good
one config 3 crash|never-ready                         the same for a version of the configuration
start-change 2 [with 3] [at h1]     propose a release, a configuration (`- with 3`), or both demote
[at h1]                propose the last good release
command pause|resume|now|abort|rollback|retry|skip:h3 [at h1]
crash|shutdown|start|pause|go|depart|unload|load h2   of a host's supervisor, its membership, or its
service refuse h2 2                   this host cannot install that release
join j1 2                     a new host with that release
cut h1 h2 | h3 h4 h5 · heal · depot down|up · freeze · thaw
until CONDITION within S      done|rolled back|aborted|open · step h2 switching · all 2 · waits
WORDS run S · status · history
"""

from __future__ import annotations

import shlex
import sys
from collections.abc import Callable
from typing import Final

from steadlib.errors import SteadError
from supervisor.cluster.rollout.core.alarms import Alarm, AlarmState
from supervisor.cluster.rollout.core.document import Mode
from supervisor.cluster.rollout.core.status import assess_rollout, build_history, build_member_rows
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.model.spec.update_policy import AbsentPolicy, Amount, Policy
from tests.support.paths import PROJECT
from tests.support.sim import scenario_file
from tests.support.sim.rollouts.checkers import Safety
from tests.support.sim.rollouts.world import DEAD_S, Fleet, Host, Nature, release

FOLDER: Final = PROJECT / "tests/scenarios/changes"
QUIET: Final = (": acknowledge:", ": prepared:", "switches to")


class Story:
    """One fleet, and the lines of its trace."""

    def __init__(self) -> None:
        self.fleet = Fleet(1, 0, policy=Policy(), start=RolloutTarget(release(0), 0))
        self.printed = 0

    def host(self, words: list[str]) -> Host:
        name = words[words.index("at") + 1] if "at" in words else next(iter(self.fleet.hosts))
        return self.fleet.hosts[name]

    def block(self, lines: list[str]) -> str:
        trace: list[str] = []
        for line in lines:
            trace += self.command(shlex.split(line))
        return "\n".join(trace)

    def command(self, words: list[str]) -> list[str]:
        before = len(self.fleet.lines)
        try:
            said = COMMANDS[words[0]](self, words[1:]) or []
        except SteadError as error:
            said = [f"refused: {error}"]
        new = [
            line.strip()
            for line in self.fleet.lines[before:]
            if not any(word in line for word in QUIET)
        ]
        return [*new, *said]


def nature(words: list[str]) -> Nature:
    fails, _, after = (words[0] if words else "").partition(":")
    return Nature(start_s=1.0, fails=fails.replace("-", " "), after_s=float(after or 0))


def _group(story: Story, words: list[str]) -> None:
    options = dict(word.split("=", 1) for word in words[1:])
    policy = Policy(
        max_unavailable=Amount.parse(options.get("k", "1"), "k"),
        canary=int(options.get("canary", 0)),
        failure_budget=int(options.get("budget", 0)),
        absent=AbsentPolicy.parse(options["absent"].replace("_", " "), "absent")
        if "absent" in options
        else AbsentPolicy(),
        auto_rollback=options.get("back", "auto") == "auto",
        alarms=tuple(filter(None, options.get("alarms", "").split(","))),
        min_healthy_s=3.0,
        deadline_s=20.0,
    )
    story.fleet = Fleet(
        int(options.get("seed", 1)),
        int(words[0]),
        policy=policy,
        start=RolloutTarget(release(0), 0),
    )
    story.fleet.alarms = {name: Alarm(name, AlarmState.OK) for name in policy.alarms}
    story.fleet.checkers.append(
        Safety(story.fleet, most_away=policy.max_unavailable.count_for_group(int(words[0])))
    )


def _release(story: Story, words: list[str]) -> None:
    story.fleet.natures[release(int(words[0])), None] = nature(words[1:])


def _config(story: Story, words: list[str]) -> None:
    story.fleet.natures[None, int(words[0])] = nature(words[1:])


def _propose(story: Story, words: list[str]) -> None:
    config = int(words[words.index("with") + 1]) if "with" in words else None
    story.host(words).requests.propose(
        RolloutTarget(None if words[0] == "-" else release(int(words[0])), config), why="a person"
    )


def _demote(story: Story, words: list[str]) -> None:
    host = story.host(words)
    assert host.change is not None
    host.requests.propose(host.change.base, why="the channel went back")


def _command(story: Story, words: list[str]) -> None:
    host = story.host(words)
    change = host.change
    assert change is not None
    verb, _, whom = words[0].partition(":")
    match verb:
        case "pause":
            host.requests.command(mode=Mode.PAUSED)
        case "resume":
            host.requests.command(mode=Mode.FORWARD)
        case "now":
            host.requests.command(urgent=True)
        case "abort":
            host.requests.command(mode=Mode.BACK)
        case "rollback":
            host.requests.undo()
        case "retry":
            host.requests.retry()
        case _:
            passed = story.fleet.hosts[whom]
            silent = story.fleet.world.now - host.last_contact[passed.id] >= DEAD_S
            host.write(change.with_member_skipped(passed.id, "a person said so", absent=silent))


def on_host(act: Callable[[Host], None]) -> Callable[[Story, list[str]], None]:
    def call(story: Story, words: list[str]) -> None:
        for name in words:
            act(story.fleet.hosts[name])

    return call


def _pause(host: Host) -> None:
    host.paused = True


def _go(host: Host) -> None:
    host.paused = False


def _unload(host: Host) -> None:
    host.wanted = False


def _load(host: Host) -> None:
    host.wanted, host.service.since = True, host.fleet.world.now


def _refuse(story: Story, words: list[str]) -> None:
    story.fleet.refusals[words[0], release(int(words[1]))] = "its configuration does not fit"


def _join(story: Story, words: list[str]) -> None:
    host = story.fleet.add(words[0], RolloutTarget(release(int(words[1])), 0))
    # it starts after the group's records have arrived
    host.service.since = story.fleet.world.now + 3.0


def _cut(story: Story, words: list[str]) -> None:
    side = 0
    for word in words:
        if word == "|":
            side += 1
        else:
            story.fleet.sides[word] = side


def _heal(story: Story, _: list[str]) -> None:
    story.fleet.sides.clear()


def _depot(story: Story, words: list[str]) -> None:
    story.fleet.depot_up = words[0] == "up"


def _freeze(story: Story, _: list[str]) -> None:
    story.fleet.frozen = "frozen by a person"


def _thaw(story: Story, _: list[str]) -> None:
    story.fleet.frozen = ""


def _alarm(story: Story, words: list[str]) -> None:
    state = AlarmState.MISSING if words[1] == "deleted" else AlarmState(words[1])
    story.fleet.alarms[words[0]] = Alarm(
        words[0], state, story.fleet.world.now, "12 > 5" if state is AlarmState.ALARM else ""
    )


def _cloudwatch(story: Story, words: list[str]) -> None:
    story.fleet.cloudwatch_trouble = (
        "" if words[0] == "up" else "AWS cloudwatch:DescribeAlarms: no answer"
    )


def _run(story: Story, words: list[str]) -> None:
    story.fleet.run(float(words[0]))


def _until(story: Story, words: list[str]) -> list[str]:
    """Prints the time until the condition, or that it was not met."""
    place = words.index("within")
    what, limit = words[:place], float(words[place + 1])
    began = story.fleet.world.now
    while not met(story.fleet, what):
        if story.fleet.world.now - began >= limit:
            return [f"NOT {' '.join(what)}"]
        story.fleet.run(0.5)
    return [f"{' '.join(what)} after {story.fleet.world.now - began:g} s"]


def met(fleet: Fleet, words: list[str]) -> bool:
    newest = fleet.newest
    match words:
        case ["step", host, *step]:
            return str(fleet.hosts[host].mine.report.step) == " ".join(step)
        case ["all", number]:
            return all(
                host.service.runs.release == release(int(number))
                for host in fleet.hosts.values()
                if not host.departed
            )
        case ["waits", *said]:
            return newest is not None and " ".join(said) in _situation(fleet)
        case ["open"]:
            return newest is not None and newest.open
        case _:
            return newest is not None and str(newest.result) == " ".join(words)


def _situation(fleet: Fleet) -> str:
    host = next(
        host for host in fleet.hosts.values() if host.up and not host.paused and not host.departed
    )
    if host.change is None:
        return "never changed"
    stands = assess_rollout(host.change, host.view(), 0.0)
    return f"{stands.state}: {stands.reason}" if stands.reason else stands.state


def _status(story: Story, _: list[str]) -> list[str]:
    host = next(host for host in story.fleet.hosts.values() if host.up and not host.departed)
    assert host.change is not None
    lines = [_situation(story.fleet)]
    for row in build_member_rows(host.change, host.view()):
        runs = next(
            each.service.runs for each in story.fleet.hosts.values() if each.name == row.host
        )
        number = int(runs.release.release[-4:]) if runs.release is not None else 0
        lines.append(f"  {row.host} {row.step}, has {number} with {runs.config}")
    return lines


def _history(story: Story, _: list[str]) -> list[str]:
    found = sorted(story.fleet.documents, key=lambda each: each.revision_id, reverse=True)
    return [f"{row.result}: to {row.to}" for row in build_history(found, str)]


COMMANDS: Final[dict[str, Callable[[Story, list[str]], list[str] | None]]] = {
    "group": _group,
    "release": _release,
    "config": _config,
    "start-change": _propose,
    "demote": _demote,
    "command": _command,
    "crash": on_host(Host.crash),
    "shutdown": on_host(Host.shut_down),
    "start": on_host(Host.start),
    "pause": on_host(_pause),
    "go": on_host(_go),
    "depart": on_host(Host.depart),
    "return": on_host(Host.come_back),
    "unload": on_host(_unload),
    "load": on_host(_load),
    "refuse": _refuse,
    "join": _join,
    "cut": _cut,
    "heal": _heal,
    "depot": _depot,
    "freeze": _freeze,
    "thaw": _thaw,
    "alarm": _alarm,
    "cloudwatch": _cloudwatch,
    "run": _run,
    "until": _until,
    "status": _status,
    "history": _history,
}


def play(text: str) -> str:
    """The file with its present traces."""
    return scenario_file.play(text, Story().block)


if __name__ == "__main__":
    sys.exit(scenario_file.main(sys.argv[1:], FOLDER, play))
