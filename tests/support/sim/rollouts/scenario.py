"""Run the scripted rollout scenarios in tests/scenarios/changes.

scenario_file.py describes the file format. To update the expected traces, run
`python -m tests.support.sim.rollouts.scenario --rewrite`. These examples show the commands.

Setup:
    group 5 k=1 canary=0 budget=0 absent=wait seed=1 alarms=errors,latency
                                     Create hosts h1 to h5 with release 0. `k` is max-unavailable.
    release 2 [crash|never-ready|hangs|sickens:4]
                                     Define a release, which is good by default.
    config 3 [crash|never-ready]     Define a version of the configuration.

Operator actions:
    start-change 2 [with 3] [at h1]  Roll out a release, a configuration (`- with 3`), or both.
    demote [at h1]                   Roll out the last good release.
    command pause|resume|now|abort|rollback|retry|skip:h3 [at h1]
    freeze, thaw                     Block or allow updates.

Faults:
    crash|shutdown|start|pause|go h2 Control a supervisor. `go` resumes a paused one.
    depart|return h2                 Leave or rejoin the ring.
    unload|load h2                   Unload or load the service.
    refuse h2 2                      Make the host unable to install release 2.
    join j1 2                        Add a host that has release 2.
    cut h1 h2 | h3 h4 h5, heal       Partition or heal the network.
    depot|cloudwatch down|up         Start or end an outage.
    alarm errors OK|ALARM|INSUFFICIENT_DATA|deleted

Time and inspection:
    run SECONDS
    until CONDITION within SECONDS
    status, history                  Print the members' progress, or the past rollouts.

The conditions are `open`, `done`, `rolled back`, `aborted`, `step h2 switching`, `all 2` (all hosts
run release 2), and `waits TEXT` (the status contains the text).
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
from tests.support.sim.rollouts.checkers import SafetyChecker
from tests.support.sim.rollouts.world import DEAD_S, Behavior, Fleet, Host, release

SCENARIO_DIR: Final = PROJECT / "tests/scenarios/changes"
HIDDEN_EVENTS: Final = (": acknowledge:", ": prepared:", "switches to")


class Scenario:
    """The simulated fleet of one scenario file."""

    def __init__(self) -> None:
        self.fleet = Fleet(1, 0, policy=Policy(), start=RolloutTarget(release(0), 0))

    def host(self, args: list[str]) -> Host:
        """Return the host named by `at HOST`, or the first host."""
        name = args[args.index("at") + 1] if "at" in args else next(iter(self.fleet.hosts))
        return self.fleet.hosts[name]

    def run_block(self, lines: list[str]) -> str:
        trace: list[str] = []
        for line in lines:
            trace += self.run_command(shlex.split(line))
        return "\n".join(trace)

    def run_command(self, args: list[str]) -> list[str]:
        before = len(self.fleet.lines)
        try:
            output = COMMANDS[args[0]](self, args[1:]) or []
        except SteadError as error:
            output = [f"refused: {error}"]
        events = [
            line.strip()
            for line in self.fleet.lines[before:]
            if not any(word in line for word in HIDDEN_EVENTS)
        ]
        return [*events, *output]


def parse_behavior(args: list[str]) -> Behavior:
    fails, _, after = (args[0] if args else "").partition(":")
    return Behavior(start_s=1.0, failure=fails.replace("-", " "), after_s=float(after or 0))


def _group(scenario: Scenario, args: list[str]) -> None:
    options = dict(word.split("=", 1) for word in args[1:])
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
    scenario.fleet = Fleet(
        int(options.get("seed", 1)),
        int(args[0]),
        policy=policy,
        start=RolloutTarget(release(0), 0),
    )
    scenario.fleet.alarms = {name: Alarm(name, AlarmState.OK) for name in policy.alarms}
    scenario.fleet.checkers.append(
        SafetyChecker(
            scenario.fleet, max_unavailable=policy.max_unavailable.count_for_group(int(args[0]))
        )
    )


def _release(scenario: Scenario, args: list[str]) -> None:
    scenario.fleet.behaviors[release(int(args[0])), None] = parse_behavior(args[1:])


def _config(scenario: Scenario, args: list[str]) -> None:
    scenario.fleet.behaviors[None, int(args[0])] = parse_behavior(args[1:])


def _propose(scenario: Scenario, args: list[str]) -> None:
    config = int(args[args.index("with") + 1]) if "with" in args else None
    scenario.host(args).requests.propose(
        RolloutTarget(None if args[0] == "-" else release(int(args[0])), config), why="a person"
    )


def _demote(scenario: Scenario, args: list[str]) -> None:
    host = scenario.host(args)
    assert host.rollout is not None
    host.requests.propose(host.rollout.base, why="the channel went back")


def _command(scenario: Scenario, args: list[str]) -> None:
    host = scenario.host(args)
    rollout = host.rollout
    assert rollout is not None
    verb, _, host_name = args[0].partition(":")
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
            skipped = scenario.fleet.hosts[host_name]
            is_absent = scenario.fleet.world.now - host.last_contact[skipped.id] >= DEAD_S
            host.write(
                rollout.with_member_skipped(skipped.id, "a person said so", absent=is_absent)
            )


def on_host(action: Callable[[Host], None]) -> Callable[[Scenario, list[str]], None]:
    """Create a command that applies `action` to each named host."""

    def call(scenario: Scenario, args: list[str]) -> None:
        for name in args:
            action(scenario.fleet.hosts[name])

    return call


def _pause(host: Host) -> None:
    host.paused = True


def _resume(host: Host) -> None:
    host.paused = False


def _unload(host: Host) -> None:
    host.should_run = False


def _load(host: Host) -> None:
    host.should_run, host.service.since = True, host.fleet.world.now


def _refuse(scenario: Scenario, args: list[str]) -> None:
    scenario.fleet.refusals[args[0], release(int(args[1]))] = "its configuration does not fit"


def _join(scenario: Scenario, args: list[str]) -> None:
    host = scenario.fleet.add(args[0], RolloutTarget(release(int(args[1])), 0))
    # The service starts once the group's records have arrived.
    host.service.since = scenario.fleet.world.now + 3.0


def _cut(scenario: Scenario, args: list[str]) -> None:
    side = 0
    for word in args:
        if word == "|":
            side += 1
        else:
            scenario.fleet.sides[word] = side


def _heal(scenario: Scenario, _: list[str]) -> None:
    scenario.fleet.sides.clear()


def _depot(scenario: Scenario, args: list[str]) -> None:
    scenario.fleet.depot_up = args[0] == "up"


def _freeze(scenario: Scenario, _: list[str]) -> None:
    scenario.fleet.frozen = "frozen by a person"


def _thaw(scenario: Scenario, _: list[str]) -> None:
    scenario.fleet.frozen = ""


def _alarm(scenario: Scenario, args: list[str]) -> None:
    state = AlarmState.MISSING if args[1] == "deleted" else AlarmState(args[1])
    scenario.fleet.alarms[args[0]] = Alarm(
        args[0], state, scenario.fleet.world.now, "12 > 5" if state is AlarmState.ALARM else ""
    )


def _cloudwatch(scenario: Scenario, args: list[str]) -> None:
    scenario.fleet.cloudwatch_error = (
        "" if args[0] == "up" else "AWS cloudwatch:DescribeAlarms: no answer"
    )


def _run(scenario: Scenario, args: list[str]) -> None:
    scenario.fleet.run(float(args[0]))


def _until(scenario: Scenario, args: list[str]) -> list[str]:
    """Run until a condition is met, and report the elapsed time or the timeout."""
    index = args.index("within")
    condition, limit = args[:index], float(args[index + 1])
    started_at = scenario.fleet.world.now
    while not is_condition_met(scenario.fleet, condition):
        if scenario.fleet.world.now - started_at >= limit:
            return [f"NOT {' '.join(condition)}"]
        scenario.fleet.run(0.5)
    return [f"{' '.join(condition)} after {scenario.fleet.world.now - started_at:g} s"]


def is_condition_met(fleet: Fleet, args: list[str]) -> bool:
    newest = fleet.newest
    match args:
        case ["step", host, *step]:
            return str(fleet.hosts[host].local_state.report.step) == " ".join(step)
        case ["all", number]:
            return all(
                host.service.running_state.release == release(int(number))
                for host in fleet.hosts.values()
                if not host.departed
            )
        case ["waits", *phrase]:
            return newest is not None and " ".join(phrase) in _describe_rollout(fleet)
        case ["open"]:
            return newest is not None and newest.open
        case _:
            return newest is not None and str(newest.result) == " ".join(args)


def _describe_rollout(fleet: Fleet) -> str:
    host = next(
        host for host in fleet.hosts.values() if host.up and not host.paused and not host.departed
    )
    if host.rollout is None:
        return "never changed"
    assessment = assess_rollout(host.rollout, host.view(), 0.0)
    return f"{assessment.state}: {assessment.reason}" if assessment.reason else assessment.state


def _status(scenario: Scenario, _: list[str]) -> list[str]:
    host = next(host for host in scenario.fleet.hosts.values() if host.up and not host.departed)
    assert host.rollout is not None
    lines = [_describe_rollout(scenario.fleet)]
    for row in build_member_rows(host.rollout, host.view()):
        state = next(
            member.service.running_state
            for member in scenario.fleet.hosts.values()
            if member.name == row.host
        )
        number = int(state.release.release[-4:]) if state.release is not None else 0
        lines.append(f"  {row.host} {row.step}, has {number} with {state.config}")
    return lines


def _history(scenario: Scenario, _: list[str]) -> list[str]:
    revisions = sorted(
        scenario.fleet.documents, key=lambda revision: revision.revision_id, reverse=True
    )
    return [f"{row.result}: to {row.to}" for row in build_history(revisions, str)]


COMMANDS: Final[dict[str, Callable[[Scenario, list[str]], list[str] | None]]] = {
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
    "go": on_host(_resume),
    "depart": on_host(Host.depart),
    "return": on_host(Host.rejoin),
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


def run_scenario(text: str) -> str:
    """Run a scenario file's text, and return it with the actual traces."""
    return scenario_file.play(text, Scenario().run_block)


if __name__ == "__main__":
    sys.exit(scenario_file.main(sys.argv[1:], SCENARIO_DIR, run_scenario))
